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

fn stamps(history: &[(u8, SystemTime)]) -> String {
    let line = |(command, time): &(u8, SystemTime)| {
        format!("{command} {}\n", time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos())
    };
    history.iter().map(line).collect()
}

/// Checks that the log is in format 2 and has entries after a snapshot. Returns the number of the snapshot's
/// parts.
pub(crate) fn check_format(directory: &Path) -> Result<usize> {
    use quorate_raft::storage::Storage;

    let recovered = Log::open(directory)?.recover()?;
    assert!(recovered.last > recovered.snapshot.ok_or("the snapshot is missing")?.last.index + 1);
    let log = quorate_wal::Log::open(directory)?;
    assert_eq!(log.state(0.into()).ok_or("the hard state is missing")?[0], 2);
    Ok(log.list_sealed()?.iter().filter(|name| name.starts_with("parts-0-p-")).count())
}

pub(crate) async fn check_history(data: &Path, log: PathBuf) -> Result {
    let node = start(log, History::default()).await?;
    for (file, command) in SESSIONS {
        let session = fs::read_to_string(data.join(file))?.parse()?;
        assert_eq!(
            node.propose_once(session, 7, command).await?,
            usize::from(command) + 1,
            "the first response"
        );
    }
    assert_eq!(node.read(|history| stamps(&history.0)).await?, fs::read_to_string(data.join("stamps"))?);
    let session = fs::read_to_string(data.join(SESSIONS[0].0))?.parse()?;
    assert_eq!(node.propose_once(session, 8, COMMANDS).await?, usize::from(COMMANDS) + 1);
    node.shutdown().await;
    Ok(())
}

#[tokio::test]
async fn a_released_streamed_snapshot_and_log_keep_sessions_and_stamps() -> Result {
    crate::since("82db914", async |data| {
        assert!(check_format(&data.join("raft-sessions"))? > 1, "the snapshot has several parts");
        check_history(data, data.join("raft-sessions")).await
    })
    .await
}

#[tokio::test]
async fn a_released_backup_restores_commands_and_sessions() -> Result {
    crate::since("82db914", async |data| {
        assert!(fs::read(data.join("raft.backup"))?.starts_with(b"quorate-raft-backup\0\x01"));
        quorate_raft::recovery::Backup::load(data.join("raft.backup"))?
            .restore(Log::open(data.join("restored"))?, 1)?;
        check_history(data, data.join("restored")).await
    })
    .await
}

#[tokio::test]
async fn a_released_checkpoint_resumes_a_database_without_repeating_commands() -> Result {
    crate::since("82db914", async |data| {
        assert_eq!(check_format(&data.join("raft-database"))?, 0, "the database is the snapshot");
        let node = database(data).await?;
        node.propose(COMMANDS).await?;
        assert_eq!(node.read(|database| database.commands.clone()).await?, Vec::from_iter(0..=COMMANDS));
        node.shutdown().await;
        Ok(())
    })
    .await
}

#[tokio::test]
async fn released_locks_keep_their_holders_and_tokens() -> Result {
    crate::since("82db914", async |data| {
        check_format(&data.join("raft-locks"))?;
        let locks = Coordinator::new(start(data.join("raft-locks"), LockTable::default()).await?);
        let new = locks.try_lock("released", TTL).await?.ok_or("a released lock is held")?;
        for name in LOCKS {
            let holder = locks.holder(name).await?.ok_or("a held lock is free")?;
            assert_eq!(holder.value, format!("{name} holder"));
            assert_eq!(holder.token.to_string(), fs::read_to_string(data.join(format!("{name}.token")))?);
            assert!(new.token() > holder.token && locks.try_lock(name, TTL).await?.is_none());
        }
        locks.shutdown().await;
        Ok(())
    })
    .await
}
