//! What Raft format 2 keeps for state machines: sessions, stamps, streamed snapshots, backups, checkpoints
//! and locks. Each log has a snapshot and entries after it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use quorate_raft::coordination::{Coordinator, LockTable};
use quorate_raft::state_machine::{
    Checkpoint, DiskStateMachine, OnDisk, ResponseCodec, SnapshotWriter, Typed,
};
use quorate_raft::{ApplyContext, Config, Log, Node, SerdeStateMachine, StateMachine};
use quorate_transport::MemoryNetwork;
use serde::{Deserialize, Serialize};

use crate::Result;

const COMMANDS: u8 = 30;
const TTL: Duration = Duration::from_secs(3600);
/// The first session's command is in the snapshot, and the second's in the log.
const SESSIONS: [(&str, u8); 2] = [("early.session", 0), ("late.session", COMMANDS - 1)];
/// The first lock is in the snapshot, and the second in the log.
const LOCKS: [&str; 2] = ["early", "late"];

/// Each command with its stamp. The response is the number of commands.
#[derive(Default, Serialize, Deserialize)]
struct History(Vec<(u8, SystemTime)>);

impl SerdeStateMachine for History {
    type Command = u8;
    type Response = usize;

    fn apply(&mut self, command: u8, context: &ApplyContext) -> usize {
        self.0.push((command, context.time()));
        self.0.len()
    }
}

/// Each command, in a file. A second file has the checkpoint, which is safe only because nothing crashes
/// here.
pub(crate) struct Database {
    file: PathBuf,
    pub(crate) commands: Vec<u8>,
}

impl DiskStateMachine for Database {
    type Command = Typed<u8>;
    type Response = ();

    fn checkpoint(&self) -> io::Result<Option<Checkpoint>> {
        fs::read(self.file.with_extension("checkpoint"))
            .ok()
            .map(|bytes| Checkpoint::from_bytes(&bytes))
            .transpose()
    }

    fn apply(&mut self, batch: Vec<Typed<u8>>, _: &[ApplyContext]) -> io::Result<Vec<()>> {
        Ok(batch.into_iter().map(|Typed(command)| self.commands.push(command)).collect())
    }

    fn commit(&mut self, checkpoint: &Checkpoint, _sync: bool) -> io::Result<()> {
        fs::write(&self.file, &self.commands)?;
        fs::write(self.file.with_extension("checkpoint"), checkpoint.to_bytes())
    }

    fn response_codec(&self) -> Option<ResponseCodec<()>> {
        Some(ResponseCodec::new(|()| Ok(bytes::Bytes::new()), |_| Ok(())))
    }

    fn snapshot(&self) -> io::Result<SnapshotWriter> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn restore(&mut self, _: &mut dyn io::Read) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// A cluster of one node, which takes a snapshot after 20 entries.
pub(crate) fn config() -> Config {
    let mut config = Config::new(1).members([(1, "memory:1")]);
    (config.snapshot_after_entries, config.snapshot_keep_entries) = (Some(20), 0);
    config.snapshot_part_bytes = 128;
    config.bootstrap_wait = Duration::from_millis(10);
    config
}

pub(crate) async fn start<S: StateMachine>(log: PathBuf, machine: S) -> Result<Node<S>> {
    let transport = Arc::new(MemoryNetwork::new(1.into()).join(1.into()));
    let node = Node::start(config(), Log::open(log)?, machine, transport).await?;
    node.wait(|status| status.leader.is_some() && status.format_version == 2).await?;
    Ok(node)
}

pub(crate) async fn database(data: &Path) -> Result<Node<OnDisk<Database>>> {
    let file = data.join("raft-database.commands");
    let database = Database { commands: fs::read(&file).unwrap_or_default(), file };
    start(data.join("raft-database"), OnDisk::new(database)).await
}

pub(crate) async fn write(data: &Path) -> Result {
    let history = start(data.join("raft-sessions"), History::default()).await?;
    let database = database(data).await?;
    for command in 0..COMMANDS {
        database.propose(command).await?;
        if let Some((file, _)) = SESSIONS.iter().find(|(_, own)| *own == command) {
            let session = history.open_session().await?;
            fs::write(data.join(file), session.to_string())?;
            history.propose_once(session, 7, command).await?;
        } else {
            history.propose(command).await?;
        }
    }
    fs::write(data.join("stamps"), history.read(|history| stamps(&history.0)).await?)?;
    history.backup().await?.save(data.join("raft.backup"))?;
    history.wait(|status| status.snapshot.index > 0).await?;
    database.wait(|status| status.snapshot.index > 0).await?;
    tokio::join!(history.shutdown(), database.shutdown());

    let locks = Coordinator::new(start(data.join("raft-locks"), LockTable::default()).await?);
    let mut leases = Vec::new();
    for name in LOCKS {
        let lease = locks.campaign(name, &format!("{name} holder"), TTL).await?;
        fs::write(data.join(format!("{name}.token")), lease.token().to_string())?;
        leases.push(lease);
        for _ in 0..if name == LOCKS[0] { 11 } else { 1 } {
            locks.lock("released", TTL).await?.release().await?;
        }
    }
    locks.node().wait(|status| status.snapshot.index > 0).await?;
    locks.shutdown().await;
    Ok(())
}

fn stamps(history: &[(u8, SystemTime)]) -> String {
    let line = |(command, time): &(u8, SystemTime)| {
        format!("{command} {}\n", time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos())
    };
    history.iter().map(line).collect()
}
