//! How much log a node keeps, for a state machine on disk that claims any size.

#![expect(clippy::unwrap_used, reason = "a test helper panics as its test would")]

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_raft::config::Draws;
use quorate_raft::links::MemoryHub;
use quorate_raft::state_machine::{Bytes, Checkpoint, DiskStateMachine, OnDisk, SnapshotWriter};
use quorate_raft::{ApplyContext, Config, Log, Node};
use quorate_wal::SimulatedDisk;
use tokio::time::sleep;

use crate::driver::cluster::config_alone;
use crate::group::Group;

/// Counts its commands and its restores. It stores nothing.
#[derive(Default)]
struct Counter {
    commands: u64,
    restores: u64,
    size_bytes: u64,
}

impl DiskStateMachine for Counter {
    type Command = Bytes;
    type Response = ();

    fn checkpoint(&self) -> io::Result<Option<Checkpoint>> {
        Ok(None)
    }

    fn apply(&mut self, batch: Vec<Bytes>, _: &[ApplyContext]) -> io::Result<Vec<()>> {
        self.commands += batch.len() as u64;
        Ok(vec![(); batch.len()])
    }

    fn commit(&mut self, _: &Checkpoint, _: bool) -> io::Result<()> {
        Ok(())
    }

    fn snapshot(&self) -> io::Result<SnapshotWriter> {
        let commands = self.commands;
        Ok(SnapshotWriter::new(move |out| out.write_all(&commands.to_le_bytes())))
    }

    fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()> {
        let mut commands = [0; 8];
        snapshot.read_exact(&mut commands)?;
        self.commands = u64::from_le_bytes(commands);
        self.restores += 1;
        Ok(())
    }

    fn size_bytes(&self) -> Option<u64> {
        Some(self.size_bytes)
    }
}

fn counter(size_bytes: u64) -> OnDisk<Counter> {
    OnDisk::new(Counter { size_bytes, ..Counter::default() })
}

/// Writes enough small commands for one compaction, and lets that finish.
async fn write(node: &Node<OnDisk<Counter>>) {
    let command = Bytes::from(vec![0; COMMAND_BYTES as usize]);
    for _ in 0..WRITES / 1000 {
        for result in node.propose_batch(vec![command.clone(); 1000]).await {
            result.unwrap();
        }
    }
    sleep(Duration::from_secs(1)).await;
}

/// Node 3 has missed all writes.
async fn with_absent_member(tune: fn(&mut Config), size_bytes: u64) -> Group<OnDisk<Counter>> {
    let group = Group::new(tune, |_| counter(size_bytes)).await;
    group.hub.isolate(3);
    write(&group[1]).await;
    group
}

/// The number of entries that the log has behind its snapshot.
fn kept(node: &Node<OnDisk<Counter>>) -> u64 {
    let status = node.status();
    assert!(status.snapshot.index > 30_000, "{status:?}");
    status.snapshot.index + 1 - status.first
}

/// Lets node 3 catch up, and returns how many snapshots that took.
async fn snapshots_to_catch_up(group: &Group<OnDisk<Counter>>) -> u64 {
    group.hub.heal();
    group[3].wait(|status| status.applied > WRITES).await.unwrap();
    assert_eq!(group[3].local(|counter| counter.commands).await, Ok(WRITES));
    group[3].local(|counter| counter.restores).await.unwrap()
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn an_absent_member_of_a_large_state_catches_up_from_the_log_of_any_leader() {
    for leader in [1, 2] {
        let group = with_absent_member(|_| {}, 100 << 20).await;
        group[1].transfer_leadership(leader).await.unwrap();
        assert_eq!(snapshots_to_catch_up(&group).await, 0, "under node {leader}");

        write(&group[leader]).await;
        for id in 1..=3 {
            assert_eq!(kept(&group[id]), 10_000, "node {id}, once no member lacks entries");
        }
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn the_log_for_a_member_that_stays_away_is_at_most_an_eighth_of_the_state() {
    let size_bytes = 24 << 20;
    let group = with_absent_member(|_| {}, size_bytes).await;
    for _ in 0..2 {
        for id in 1..=2 {
            let kept = kept(&group[id]);
            assert!(kept > 10_000 && kept * COMMAND_BYTES <= size_bytes / 8, "node {id} keeps {kept}");
        }
        write(&group[1]).await;
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_configured_retention_also_holds_while_a_member_is_absent() {
    let tunes: [fn(&mut Config); 2] =
        [|config| config.snapshot_keep_entries = 9_000, |config| config.snapshot_keep_bytes = Some(64 << 20)];
    for tune in tunes {
        let group = with_absent_member(tune, 100 << 20).await;
        assert!(kept(&group[1]) <= 10_000 && kept(&group[2]) <= 10_000);
        assert_eq!(snapshots_to_catch_up(&group).await, 1);
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn the_files_of_a_log_shrink_after_a_burst_while_writes_go_on() {
    let disk = SimulatedDisk::new(1);
    // On a simulated disk, only a log that heals does background work.
    let log = Log::with_disk_healing(disk.clone(), quorate_wal::Config::default()).unwrap();
    let log = log.with_growing_segments().unwrap();
    let mut config = config_alone(1);
    // The log grows to 64 MiB, as it does in a burst that outruns the database's flushes.
    config.snapshot_keep_bytes = Some(4 << 20);
    let links = Arc::new(MemoryHub::new().links(1));
    let draws = Draws { boot: 1.into(), seed: 1 };
    let node = Node::start_with(config, log, counter(42_000), links, draws).await.unwrap();
    for _ in 0..130 {
        node.propose(vec![0; 512 << 10]).await.unwrap();
    }
    for second in 0..20 {
        if second == 10 {
            assert!(disk.used() >= 48 << 20, "the next burst may be near: {} bytes", disk.used());
        }
        for _ in 0..10 {
            node.propose("small").await.unwrap();
            sleep(Duration::from_millis(100)).await;
        }
    }
    assert!(disk.used() <= 21 << 20, "{} bytes", disk.used());
}

const WRITES: u64 = 35_000;
const COMMAND_BYTES: u64 = 100;
