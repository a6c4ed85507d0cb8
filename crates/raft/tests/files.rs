//! A node and its files: one owner, moves and deletions, and backups.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on stops where it stands")]

mod backups;
#[cfg(target_os = "linux")]
mod memory;
mod shared_log;

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use quorate_raft::config::Draws;
use quorate_raft::engine::BootId;
use quorate_raft::error::StartError;
use quorate_raft::links::MemoryHub;
use quorate_raft::recovery::{RecoveryError, force_recover};
use quorate_raft::status::StopReason;
use quorate_raft::storage::{HealthCheck, Memory, Storage, StorageError};
use quorate_raft::{Log, Node, StateMachine};

use crate::driver::cluster::{Journal, command, config_alone, soon};

/// Starts a cluster of one node.
async fn start<S: StateMachine>(storage: impl Storage, machine: S) -> Result<Node<S>, StartError> {
    static BOOTS: AtomicU64 = AtomicU64::new(1);
    let draws = Draws { boot: BootId::new(BOOTS.fetch_add(1, Ordering::Relaxed)), seed: 1 };
    let mut config = config_alone(1);
    config.sleep_after = Some(Duration::from_secs(1));
    Node::start_with(config, storage, machine, Arc::new(MemoryHub::new().links(1)), draws).await
}

async fn written(storage: impl Storage) -> Node<Journal> {
    let node = start(storage, Journal::default()).await.unwrap();
    node.propose(command("x")).await.unwrap();
    node
}

async fn has_one_owner<S: Storage>(storage: impl Fn() -> S) {
    let first = written(storage()).await;
    let second = start(storage(), Journal::default()).await;
    assert!(matches!(second, Err(StartError::Storage(StorageError::Unavailable(_)))));
    let backup = first.backup().await.unwrap();
    for refused in [force_recover(storage(), 1).map(drop), backup.restore(storage(), 1)] {
        assert!(matches!(refused, Err(RecoveryError::Storage(StorageError::Unavailable(_)))));
    }
    first.propose(command("x")).await.unwrap();

    // Neither a stopped node's handle nor a dropped node's task keeps the storage.
    first.shutdown().await;
    drop(written(storage()).await);
    assert_eq!(written(storage()).await.read(|journal| journal.0.len()).await, Ok(4));
    force_recover(storage(), 1).unwrap();
}

#[tokio::test(start_paused = true)]
async fn storage_in_use_has_one_owner() {
    let (memory, directory) = (Memory::new(1), tempfile::tempdir().unwrap());
    has_one_owner(|| memory.clone()).await;
    let log = Log::open(directory.path()).unwrap();
    has_one_owner(|| log.group(7)).await;
}

#[tokio::test(start_paused = true)]
async fn a_running_group_is_not_removed() {
    let directory = tempfile::tempdir().unwrap();
    let log = Log::open(directory.path()).unwrap();
    let node = written(log.group(0)).await;
    assert!(matches!(log.remove_group(0), Err(StorageError::Unavailable(_))));
    assert!(matches!(log.group(0).recover(), Err(StorageError::Unavailable(_))));
    node.propose(command("x")).await.unwrap();
    node.shutdown().await;
    log.remove_group(0).unwrap();
}

#[test]
fn a_previous_owner_is_fenced_off() {
    fn check(mut old: impl Storage, mut new: impl Storage) {
        drop(old.claim().unwrap());
        let _claim = new.claim().unwrap();
        assert!(old.sync().is_err() && new.sync().is_ok());
        drop(new);
        assert!(old.sync().is_err());
    }
    let (memory, directory) = (Memory::new(1), tempfile::tempdir().unwrap());
    check(memory.clone(), memory);
    let log = Log::open(directory.path()).unwrap();
    check(log.group(0), log);
}

#[cfg(unix)]
#[tokio::test(start_paused = true)]
async fn a_moved_directory_keeps_every_acknowledged_write() {
    let parent = tempfile::tempdir().unwrap();
    let (path, moved) = (parent.path().join("data"), parent.path().join("data.old"));
    let node = written(Log::open(&path).unwrap()).await;
    fs::rename(&path, &moved).and_then(|()| fs::create_dir(&path)).unwrap();
    for _ in 0..8 {
        node.propose(command("x".repeat(200 << 10))).await.unwrap();
    }
    node.shutdown().await;
    assert_eq!(written(Log::open(moved).unwrap()).await.read(|journal| journal.0.len()).await, Ok(10));
}

#[cfg(unix)]
#[tokio::test(start_paused = true)]
async fn nodes_stop_when_their_directory_is_deleted() {
    for is_busy in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let log = Log::open(directory.path()).unwrap();
        let mut nodes = Vec::new();
        for group in 0..4 {
            nodes.push(written(log.group(group)).await);
        }
        // The first node ran the health check for all.
        nodes.remove(0).shutdown().await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        directory.close().unwrap();
        if is_busy {
            nodes[0].propose(command("x")).await.unwrap_err();
        }
        for node in nodes {
            let reason = tokio::time::timeout(Duration::from_secs(3), node.stopped()).await.unwrap();
            assert!(
                matches!(reason, StopReason::Storage(_)) && reason.to_string().contains("deleted"),
                "{reason}"
            );
        }
    }
}

/// A memory storage with a health check.
struct Checked(Memory, HealthCheck);

impl Storage for Checked {
    fn recover(&mut self) -> Result<quorate_raft::storage::Recovered, StorageError> {
        self.0.recover()
    }
    fn write(&mut self, write: &quorate_raft::storage::Write) -> Result<(), StorageError> {
        self.0.write(write)
    }
    fn sync(&mut self) -> Result<(), StorageError> {
        self.0.sync()
    }
    fn entries(
        &mut self,
        from: u64,
        to: u64,
        max: usize,
    ) -> Result<Vec<quorate_raft::storage::Entry>, StorageError> {
        self.0.entries(from, to, max)
    }
    fn snapshot(&mut self) -> Result<Option<quorate_raft::storage::Snapshot>, StorageError> {
        self.0.snapshot()
    }
    fn health_check(&self) -> Option<HealthCheck> {
        Some(self.1.clone())
    }
}

#[tokio::test(start_paused = true)]
async fn groups_share_one_health_check() {
    let runs = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&runs);
    let check = HealthCheck::new(move || match counter.fetch_add(1, Ordering::Relaxed) {
        ..10 => Ok(()),
        _ => Err(StorageError::Failed("gone".to_owned())),
    });
    let (mut nodes, began) = (Vec::new(), tokio::time::Instant::now());
    for group in 0..20 {
        nodes.push(start(Checked(Memory::new(group), check.clone()), Journal::default()).await.unwrap());
    }
    tokio::time::sleep(Duration::from_secs(19)).await;
    for node in nodes {
        assert!(matches!(soon(node.stopped()).await, StopReason::Storage(_)));
    }
    assert_eq!((runs.load(Ordering::Relaxed), began.elapsed().as_secs()), (11, 20));
}
