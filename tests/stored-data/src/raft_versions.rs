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

#[tokio::test]
async fn a_released_log_and_backup_keep_the_application_version_of_each_command() -> Result {
    crate::since("f24fc02", async |data| {
        let [log, backup, restored] =
            ["raft-versions", "versions.backup", "restored"].map(|name| data.join(name));
        crate::raft_state::check_format(&log)?;
        assert!(crate::occurrences(&log, b"quorate-config\x03")? > 0, "the configuration has layout 3");
        let bytes = fs::read(&backup)?;
        // The session table's version follows a magic prefix and a 64-bit length.
        let header = bytes.windows(25).find(|header| header.starts_with(b"\xffquorate-raft\0\x9dS"));
        assert_eq!(header.map(|header| header[24]), Some(2));
        // A backup has the application version only in its session table.
        quorate_raft::recovery::Backup::restore_file(
            &backup,
            quorate_raft::Log::open(data.join("refused"))?,
            1,
        )?;
        let refusal =
            upgrade::<5>(&data.join("refused")).await.err().ok_or("an older program has started")?;
        assert!(refusal.to_string().contains("application version"), "{refusal}");
        quorate_raft::recovery::Backup::restore_file(backup, quorate_raft::Log::open(&restored)?, 1)?;
        let session = fs::read_to_string(data.join("versions.session"))?.parse()?;
        for log in [log, restored] {
            let node = upgrade::<7>(&log).await?;
            assert_eq!(node.propose_once(session, 1, profile()).await?, 5, "the first response");
            node.propose(profile()).await?;
            assert_eq!(
                node.read(|state| state.0.clone()).await?,
                [5, 5, 6, 7].map(|version| (version, profile()))
            );
            node.shutdown().await;
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_released_checkpoint_finds_its_idle_sessions_in_their_file() -> Result {
    crate::since("f24fc02", async |data| {
        let table_version =
            |data: &Path| fs::read(data.join("raft-database.checkpoint")).map(|bytes| bytes[24]);
        let idle = &data.join("idle-sessions");
        assert_eq!((table_version(data)?, table_version(idle)?), (2, 3));
        let node = database(idle).await?;
        for session in fs::read_to_string(idle.join("sessions"))?.lines() {
            node.propose_once(session.parse()?, 7, u8::MAX).await?;
        }
        assert_eq!(node.read(|database| database.commands.clone()).await?, Vec::from_iter(0..SESSIONS));
        node.shutdown().await;
        Ok(())
    })
    .await
}
