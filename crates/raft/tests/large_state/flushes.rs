//! A state machine on disk that flushes in the background.

#![allow(clippy::unwrap_used, reason = "test helpers")]

use std::io;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use quorate_raft::state_machine::{Bytes, Checkpoint, DiskStateMachine, Flush, OnDisk, SnapshotWriter};
use quorate_raft::storage::Memory;
use quorate_raft::{ApplyContext, Config, Node};
use quorate_transport::MemoryNetwork;
use quorate_transport::faulty::{Cut, Faults, Faulty};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::driver::cluster::config_alone;

/// The count and the checkpoint that would survive a crash.
type Stored = Arc<Mutex<Option<(u64, Checkpoint)>>>;

/// Ends a flush with this result.
type Finish = mpsc::Sender<io::Result<()>>;

/// Counts commands. The test decides when each flush ends, for as long as it keeps the receiver of `flushes`.
struct Counter {
    count: u64,
    stored: Stored,
    flushes: UnboundedSender<Finish>,
}

impl DiskStateMachine for Counter {
    type Command = Bytes;
    type Response = u64;

    fn checkpoint(&self) -> io::Result<Option<Checkpoint>> {
        Ok(self.stored.lock().unwrap().clone().map(|(_, checkpoint)| checkpoint))
    }

    fn apply(&mut self, batch: Vec<Bytes>, _: &[ApplyContext]) -> io::Result<Vec<u64>> {
        let first = self.count + 1;
        self.count += batch.len() as u64;
        Ok((first..=self.count).collect())
    }

    fn commit(&mut self, checkpoint: &Checkpoint, sync: bool) -> io::Result<()> {
        if sync {
            *self.stored.lock().unwrap() = Some((self.count, checkpoint.clone()));
        }
        Ok(())
    }

    fn start_flush(&mut self, checkpoint: &Checkpoint) -> io::Result<Flush> {
        let (finish, result) = mpsc::channel();
        if self.flushes.send(finish).is_err() {
            return self.commit(checkpoint, true).map(|()| Flush::done());
        }
        let (stored, written) = (self.stored.clone(), (self.count, checkpoint.clone()));
        Ok(Flush::new(move || {
            result.recv().map_err(io::Error::other)??;
            *stored.lock().unwrap() = Some(written);
            Ok(())
        }))
    }

    fn snapshot(&self) -> io::Result<SnapshotWriter> {
        let count = self.count;
        Ok(SnapshotWriter::new(move |out| out.write_all(&count.to_le_bytes())))
    }

    fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()> {
        let mut count = [0; 8];
        snapshot.read_exact(&mut count)?;
        self.count = u64::from_le_bytes(count);
        Ok(())
    }

    fn buffers_commits(&self) -> bool {
        true
    }

    fn may_block(&self) -> bool {
        false
    }

    fn size_bytes(&self) -> Option<u64> {
        Some(8)
    }
}

async fn launch(
    log: Memory,
    stored: Stored,
    tune: fn(&mut Config),
) -> (Node<OnDisk<Counter>>, UnboundedReceiver<Finish>) {
    let mut config = config_alone(1);
    tune(&mut config);
    let (flushes, started) = unbounded_channel();
    let count = stored.lock().unwrap().as_ref().map_or(0, |(count, _)| *count);
    let transport = Arc::new(MemoryNetwork::new(1.into()).join(1.into()));
    let node =
        Node::start(config, log, OnDisk::new(Counter { count, stored, flushes }), transport).await.unwrap();
    (node, started)
}

/// Starts a node on a new disk, and waits until it leads.
async fn start(
    log: Memory,
    stored: Stored,
    tune: fn(&mut Config),
) -> (Node<OnDisk<Counter>>, UnboundedReceiver<Finish>) {
    let (node, flushes) = launch(log, stored, tune).await;
    node.read(|_| ()).await.unwrap();
    (node, flushes)
}

fn often(config: &mut Config) {
    config.snapshot_after_entries = Some(20);
    config.snapshot_keep_entries = 0;
}

async fn propose(node: &Node<OnDisk<Counter>>, commands: usize, bytes: usize) {
    for _ in 0..commands {
        node.propose(vec![0; bytes]).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn calls_go_on_during_a_flush_and_the_log_is_compacted_only_up_to_it() {
    let stored = Stored::default();
    let (node, mut flushes) = start(Memory::new(1), stored.clone(), often).await;
    propose(&node, 30, 1).await;
    let finish = flushes.recv().await.unwrap();
    propose(&node, 100, 1).await;
    assert_eq!(node.read(|counter| counter.count).await, Ok(130));
    assert_eq!(node.status().first, 1);
    assert!(flushes.is_empty(), "one flush runs at a time");

    finish.send(Ok(())).unwrap();
    let status = node.wait(|status| status.first > 1).await.unwrap();
    let flushed = stored.lock().unwrap().clone().unwrap().1.index();
    assert!(flushed <= 30 && status.first == flushed + 1, "{flushed}, {status:?}");
}

#[tokio::test(start_paused = true)]
async fn a_crash_during_a_flush_loses_nothing() {
    for has_reached_disk in [false, true] {
        let (log, stored) = (Memory::new(1), Stored::default());
        let (node, mut flushes) = start(log.clone(), stored.clone(), often).await;
        propose(&node, 30, 1).await;
        flushes.recv().await.unwrap().send(Ok(())).unwrap();
        node.wait(|status| status.first > 1).await.unwrap();
        propose(&node, 40, 1).await;
        let finish = flushes.recv().await.unwrap();

        let log = log.crash();
        let earlier = stored.lock().unwrap().clone();
        if has_reached_disk {
            finish.send(Ok(())).unwrap();
        }
        drop((finish, flushes));
        node.shutdown().await;
        let survivor = stored.lock().unwrap().clone();
        assert_eq!(survivor.as_ref().unwrap().0 > earlier.unwrap().0, has_reached_disk);

        // A flush that the test held would stop the paused clock, and so the election.
        let (node, _) = launch(log, Arc::new(Mutex::new(survivor)), |_| {}).await;
        assert_eq!(node.read(|counter| counter.count).await, Ok(70));
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_flush_stops_the_node_and_keeps_the_log() {
    let (node, mut flushes) = start(Memory::new(1), Stored::default(), often).await;
    propose(&node, 30, 1).await;
    flushes.recv().await.unwrap().send(Err(io::Error::other("no space"))).unwrap();
    assert!(node.stopped().await.to_string().contains("no space"));
    assert_eq!(node.status().first, 1);
}

#[tokio::test(start_paused = true)]
async fn the_log_of_a_small_state_stays_small_unless_its_retention_is_set() {
    let keeps_much: fn(&mut Config) = |config| config.snapshot_keep_bytes = Some(20 << 20);
    for (tune, is_small) in [((|_| {}) as fn(&mut Config), true), (keeps_much, false)] {
        let (node, mut flushes) = start(Memory::new(1), Stored::default(), tune).await;
        for _ in 0..40 {
            propose(&node, 1, 512 << 10).await;
            // The read follows a flush that the proposal has started.
            node.read(|_| ()).await.unwrap();
            if let Ok(finish) = flushes.try_recv() {
                let before = node.status().snapshot.index;
                finish.send(Ok(())).unwrap();
                node.wait(|status| status.snapshot.index > before).await.unwrap();
            }
        }
        let status = node.status();
        assert_eq!(status.last.index - status.first <= 17, is_small, "{status:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_from_the_leader_waits_for_a_flush() {
    let network = MemoryNetwork::new(1.into());
    let mut members = Vec::new();
    for id in 1..=3_u64 {
        let mut config = Config::new(id).members([(1, ""), (2, ""), (3, "")]);
        often(&mut config);
        let (flushes, started) = unbounded_channel();
        let stored = Stored::default();
        let machine = OnDisk::new(Counter { count: 0, stored: stored.clone(), flushes });
        let transport = Arc::new(Faulty::new(Arc::new(network.join(id.into())), id));
        let node =
            Node::start(config, Memory::new(u128::from(id)), machine, transport.clone()).await.unwrap();
        members.push((node, stored, transport, started));
    }
    for (node, ..) in &members {
        node.read(|_| ()).await.unwrap();
    }
    members.sort_by_key(|(node, ..)| node.status().leader != Some(node.status().node));
    let (follower, stored, transport, mut flushes) = members.pop().unwrap();
    let others = Vec::from_iter(members.into_iter().map(|(node, ..)| node));
    propose(&others[0], 30, 1).await;
    let finish = flushes.recv().await.unwrap();
    drop(flushes);

    // The paused clock does not advance by itself while the flush blocks a thread.
    let clock = tokio::spawn(async {
        loop {
            tokio::time::advance(Duration::from_micros(100)).await;
        }
    });
    let mut faults = Faults::default();
    faults.cut = Cut::Both;
    transport.set(faults);
    propose(&others[0], 200, 1).await;
    transport.set(Faults::default());
    follower.wait(|status| status.snapshot.index > 100).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(follower.status().applied < 100, "the restore has overtaken the flush");

    finish.send(Ok(())).unwrap();
    clock.abort();
    follower.wait(|status| status.applied > 230).await.unwrap();
    assert!(stored.lock().unwrap().as_ref().unwrap().0 > 100);
}
