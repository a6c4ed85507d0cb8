//! A state machine on disk whose reads overlap.

#![allow(clippy::unwrap_used, reason = "test helpers")]

use std::io;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use quorate_raft::state_machine::{Bytes, Checkpoint, DiskStateMachine, OnDisk, SnapshotWriter};
use quorate_raft::storage::Memory;
use quorate_raft::{ApplyContext, Node};
use quorate_transport::MemoryNetwork;

use crate::driver::cluster::config_alone;

/// A read ends only once a second read has begun.
#[derive(Default)]
struct ColdStore {
    reads: Mutex<usize>,
    changed: Condvar,
}

impl ColdStore {
    fn has_met_another_read(&self) -> bool {
        let mut reads = self.reads.lock().unwrap();
        *reads += 1;
        self.changed.notify_all();
        let waited = self.changed.wait_timeout_while(reads, Duration::from_secs(60), |reads| *reads < 2);
        !waited.unwrap().1.timed_out()
    }
}

impl DiskStateMachine for ColdStore {
    type Command = Bytes;
    type Response = ();

    fn checkpoint(&self) -> io::Result<Option<Checkpoint>> {
        Ok(None)
    }

    fn apply(&mut self, batch: Vec<Bytes>, _: &[ApplyContext]) -> io::Result<Vec<()>> {
        Ok(vec![(); batch.len()])
    }

    fn commit(&mut self, _: &Checkpoint, _: bool) -> io::Result<()> {
        Ok(())
    }

    fn snapshot(&self) -> io::Result<SnapshotWriter> {
        Ok(SnapshotWriter::new(|_| Ok(())))
    }

    fn restore(&mut self, _: &mut dyn io::Read) -> io::Result<()> {
        Ok(())
    }

    fn read_threads(&self) -> usize {
        4
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_reads_run_at_the_same_time_and_can_use_the_runtime() {
    let transport = Arc::new(MemoryNetwork::new(1.into()).join(1.into()));
    let store = OnDisk::new(ColdStore::default());
    let node = Node::start(config_alone(1), Memory::new(1), store, transport).await.unwrap();
    node.propose(Bytes::new()).await.unwrap();
    let read = || {
        node.local(|store| {
            let has_met = store.has_met_another_read();
            tokio::spawn(async move { has_met })
        })
    };
    let (first, second) = tokio::join!(read(), read());
    assert!(first.unwrap().await.unwrap() && second.unwrap().await.unwrap());
}
