//! What Raft format 2.1 adds: application versions, self-describing values, and session tables 2 and 3.

use std::fs;
use std::path::Path;

use quorate_raft::{ApplyContext, Node, SerdeStateMachine};
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::raft_state::{database, start};
use crate::values::{Profile, profile};

/// Enough for the idle ones to move from the checkpoint to a file.
const SESSIONS: u8 = 70;

/// Each command with the application version at which it was applied, which is also the response.
#[derive(Default, Serialize, Deserialize)]
struct Versions<const VERSION: u32>(Vec<(u32, Profile)>);

impl<const VERSION: u32> SerdeStateMachine for Versions<VERSION> {
    type Command = Profile;
    type Response = u32;

    const APPLICATION_VERSION: u32 = VERSION;

    fn apply(&mut self, command: Profile, context: &ApplyContext) -> u32 {
        self.0.push((context.application_version(), command));
        context.application_version()
    }
}

async fn upgrade<const VERSION: u32>(log: &Path) -> Result<Node<Versions<VERSION>>> {
    let node = start(log.into(), Versions::default()).await?;
    node.wait(|status| status.application_version == VERSION).await?;
    Ok(node)
}

pub(crate) async fn write(data: &Path) -> Result {
    let node = upgrade::<5>(&data.join("raft-versions")).await?;
    let session = node.open_session().await?;
    fs::write(data.join("versions.session"), session.to_string())?;
    node.propose_once(session, 1, profile()).await?;
    node.snapshot().await?;
    node.propose(profile()).await?;
    node.shutdown().await;
    let node = upgrade::<6>(&data.join("raft-versions")).await?;
    node.reset_time().await?;
    node.propose(profile()).await?;
    node.backup_to(data.join("versions.backup")).await?;
    node.shutdown().await;

    let data = &data.join("idle-sessions");
    fs::create_dir(data)?;
    let (node, mut sessions) = (database(data).await?, Vec::new());
    for command in 0..SESSIONS {
        let session = node.open_session().await?;
        node.propose_once(session, 7, command).await?;
        sessions.push(session.to_string());
    }
    node.shutdown().await;
    Ok(fs::write(data.join("sessions"), sessions.join("\n"))?)
}
