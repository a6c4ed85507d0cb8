//! Streamed snapshots, log retention, and calls behind a busy state machine.

mod downloads;
mod flushes;
mod on_disk;
mod own_files;
mod parallel_reads;
mod retention;

use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use quorate_raft::state_machine::{Bytes, RestoreError, SnapshotWriter};
use quorate_raft::status::Availability;
use quorate_raft::storage::Storage;
use quorate_raft::{Config, ProposeError, ReadError, StateMachine};
use quorate_wal::SimulatedDisk;
use tokio::task::yield_now;

use crate::driver::cluster::{Journal, soon};
use crate::group::{Group, open};

fn small_parts(config: &mut Config) {
    (config.snapshot_after_bytes, config.snapshot_keep_entries) = (20_000, 2);
    (config.snapshot_part_bytes, config.snapshot_chunk_bytes) = (2_000, 700);
}

fn parts(disk: &SimulatedDisk) -> Vec<String> {
    disk.names().into_iter().filter(|name| name.contains("-p-")).collect()
}

async fn fill(group: &Group<Journal>, commands: usize) {
    for number in 0..commands {
        group[1].propose(vec![number as u8; 1_000]).await.expect("the write succeeds");
    }
}

async fn contents(group: &Group<Journal>, id: u64) -> Vec<Bytes> {
    group[id].read(|journal| journal.0.clone()).await.expect("the read succeeds")
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_in_parts_is_sent_restored_and_replaced() {
    let mut group = Group::new(small_parts, |_| Journal::default()).await;
    group.hub.isolate(3);
    fill(&group, 100).await;
    group.hub.heal();
    assert_eq!(contents(&group, 3).await, contents(&group, 1).await);
    fill(&group, 200).await;
    for id in 1..=3 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        group.stop(id).await;
        let mut log = open(&group.disks[&id]);
        log.recover().unwrap();
        let whole = log.snapshot().unwrap().unwrap().data;
        let stored: usize = parts(&group.disks[&id]).len();
        assert!(
            (50..=whole.len().div_ceil(2_000)).contains(&stored),
            "{stored} parts of {} bytes",
            whole.len()
        );
        Journal::default().restore(whole).expect("the storage returns the state machine's own bytes");
        drop(log);
        group.start(id, Journal::default()).await.unwrap();
        assert_eq!(contents(&group, id).await.len(), 300);
    }
}

#[tokio::test(start_paused = true)]
async fn the_members_take_their_snapshots_of_a_large_state_at_different_entries() {
    let group = Group::new(|config| config.snapshot_after_bytes = 5 << 18, |_| Journal::default()).await;
    for _ in 0..150 {
        group[1].propose(vec![0; 20_000]).await.expect("the write succeeds");
        // The paused clock advances only when all threads have finished, so no member falls behind.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    let indexes = [1, 2, 3].map(|id| group[id].status().snapshot.index);
    assert!(indexes[0] > indexes[1] && indexes[1] > indexes[2] && indexes[2] > 100, "{indexes:?}");
}

#[tokio::test(start_paused = true)]
async fn a_download_resumes_after_a_restart_of_the_follower() {
    let mut group = Group::new(small_parts, |_| Journal::default()).await;
    group.stop(3).await;
    fill(&group, 200).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let total = parts(&group.disks[&1]).len();
    // The disk fills up after most of the snapshot.
    group.start(3, Journal::default()).await.unwrap();
    group.disks[&3].set_capacity(Some(group.disks[&3].used() + total as u64 * 1_600));
    soon(group[3].stopped()).await;
    group.stop(3).await;
    let before = parts(&group.disks[&3]).len();
    assert!((total / 2..total - 5).contains(&before), "{before} of {total}");

    group.disks[&3].set_capacity(None);
    let syncs = group.disks[&3].syncs();
    group.start(3, Journal::default()).await.unwrap();
    assert_eq!(contents(&group, 3).await, contents(&group, 1).await);
    assert!(group.disks[&3].syncs() - syncs < total as u64, "the stored parts were not written again");
}

#[tokio::test(start_paused = true)]
async fn a_damaged_or_missing_part_is_not_served_and_the_node_is_rebuilt() {
    let mut group = Group::new(small_parts, |_| Journal::default()).await;
    fill(&group, 30).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    for id in [2, 3] {
        group.stop(id).await;
        let (disk, part) = (&group.disks[&id], parts(&group.disks[&id]).remove(3));
        match id {
            2 => assert!(disk.flip_bit(&part, 8_000)),
            _ => quorate_wal::disk::Disk::remove(disk, &part).unwrap(),
        }
        group.start(id, Journal::default()).await.unwrap();
        assert_eq!(group[id].local(|_| ()).await, Err(quorate_raft::ReadError::Quarantined));
        soon(group[id].wait(|status| status.is_caught_up())).await.unwrap();
        assert_eq!(contents(&group, id).await, contents(&group, 1).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_group_leaves_no_data() {
    let mut group = Group::new(small_parts, |_| Journal::default()).await;
    fill(&group, 30).await;
    group.stop(1).await;
    let mut log = open(&group.disks[&1]);
    log.remove_group(0).unwrap();
    let found = log.recover().unwrap();
    assert_eq!((found.last, found.snapshot, found.hard_state.term), (0, None, 0));
    assert_eq!(parts(&group.disks[&1]), [""; 0]);
}

/// Keeps the last command. It blocks at the step that `waits_in` names, until the test drops the sender.
#[derive(Clone)]
struct Register {
    value: Bytes,
    waits_in: &'static str,
    gate: Arc<Mutex<mpsc::Receiver<()>>>,
}

impl Register {
    fn new(waits_in: &'static str) -> (Self, mpsc::Sender<()>) {
        let (sender, gate) = mpsc::channel();
        (Self { value: Bytes::new(), waits_in, gate: Arc::new(Mutex::new(gate)) }, sender)
    }

    fn wait(&self, step: &str) {
        if self.waits_in == step && self.value == "block" {
            let _ = self.gate.lock().expect("no panic").recv();
        }
    }
}

impl StateMachine for Register {
    type Command = Bytes;
    type Response = ();

    fn apply(&mut self, batch: Vec<Bytes>) -> Vec<()> {
        let set = |value| {
            self.value = value;
            self.wait("apply");
        };
        batch.into_iter().map(set).collect()
    }

    fn snapshot(&self) -> Bytes {
        self.value.clone()
    }

    fn snapshot_writer(&self) -> SnapshotWriter {
        self.wait("view");
        let view = self.clone();
        SnapshotWriter::new(move |out| {
            view.wait("write");
            out.write_all(&view.value)
        })
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        self.value = snapshot;
        Ok(())
    }
}

/// Runs a call while a blocked thread keeps the paused clock from advancing by itself.
async fn advancing<T>(call: impl Future<Output = T>) -> T {
    let clock = async {
        loop {
            tokio::time::advance(Duration::from_millis(10)).await;
            yield_now().await;
        }
    };
    tokio::select! { biased; result = call => result, never = clock => never }
}

fn single(config: &mut Config) {
    config.bootstrap = Some([config.node].into_iter().collect());
    config.bootstrap_wait = Duration::ZERO;
    (config.snapshot_after_entries, config.snapshot_keep_entries) = (Some(1), 0);
    config.disk_stall_max = Duration::MAX;
}

async fn alone(machine: Register, tune: fn(&mut Config)) -> quorate_raft::Node<Register> {
    let mut config = Config::new(1);
    single(&mut config);
    tune(&mut config);
    let (links, draws) = (
        Arc::new(quorate_raft::links::MemoryHub::new().links(1)),
        quorate_raft::config::Draws { boot: 1.into(), seed: 1 },
    );
    let node =
        quorate_raft::Node::start_with(config, quorate_raft::storage::Memory::new(1), machine, links, draws)
            .await
            .expect("the node runs");
    node.propose("first").await.expect("the node runs");
    tokio::time::sleep(Duration::from_secs(1)).await;
    node
}

#[tokio::test(start_paused = true)]
async fn commands_are_applied_while_a_snapshot_is_written() {
    let (machine, gate) = Register::new("write");
    let node = alone(machine, |_| {}).await;
    node.propose("block").await.unwrap();
    let blocked_at = node.status().commit;
    for _ in 0..10 {
        node.propose("next").await.unwrap();
    }
    assert!(node.status().snapshot.index < blocked_at);
    drop(gate);
    soon(node.wait(|status| status.snapshot.index == blocked_at)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn calls_time_out_behind_a_slow_snapshot_or_apply() {
    for step in ["view", "apply"] {
        let (machine, gate) = Register::new(step);
        let node = alone(machine, |config| config.apply_on_thread = true).await;
        let blocking = if step == "apply" {
            advancing(node.propose("block")).await
        } else {
            node.propose("block").await
        };
        assert_eq!(blocking.err(), (step == "apply").then_some(ProposeError::TimedOut));
        let start = tokio::time::Instant::now();
        let calls = async { tokio::join!(node.propose("late"), node.read(|_| ()), node.local(|_| ())) };
        let expected = (Err(ProposeError::TimedOut), Err(ReadError::TimedOut), Err(ReadError::TimedOut));
        assert_eq!(advancing(calls).await, expected);
        assert_eq!(start.elapsed().as_secs(), 5);
        advancing(node.wait(|status| status.availability == Availability::CatchingUp)).await.unwrap();
        drop(gate);
        assert_eq!(node.read(|register| register.value.clone()).await.unwrap(), "late");
        node.wait(|status| status.availability == Availability::Ready).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_log_is_bounded_in_bytes_and_in_entries() {
    let by_bytes = |config: &mut Config| {
        (config.snapshot_after_entries, config.snapshot_keep_entries) = (None, 10_000);
        (config.snapshot_after_bytes, config.snapshot_keep_bytes) = (20_000, Some(10_000));
    };
    let by_entries =
        |config: &mut Config| (config.snapshot_after_entries, config.snapshot_keep_entries) = (Some(20), 10);
    for tune in [by_bytes as fn(&mut Config), by_entries] {
        let node = alone(Register::new("").0, tune).await;
        for number in 0..200 {
            node.propose(vec![0; 1_000]).await.unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
            let held = node.status().last.index + 1 - node.status().first;
            assert!(held <= 30 && held >= number.min(8), "{held} entries");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_state_that_looks_like_a_header_or_marker_stays_data() {
    for state in
        [&b"\xffquorate-raft\x00\x9dSdatabase"[..], b"\xffquorate-raft\x00\x9dSfiles", b"\xffquorate", b""]
    {
        let tune = |config: &mut Config| config.snapshot_after_entries = Some(1);
        let mut group = Group::new(tune, |_| Register::new("").0).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        group[1].propose(state).await.unwrap();
        let index = group[1].status().commit;
        soon(group[2].wait(|status| status.snapshot.index == index)).await.unwrap();
        group.stop(2).await;
        group.start(2, Register { value: "initial".into(), ..Register::new("").0 }).await.unwrap();
        assert_eq!(group[2].local(|register| register.value.clone()).await.unwrap(), state);
    }
}
