//! The comparison after a restart, with lost messages and slow digests.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::{Buf, Bytes};
use quorate_raft::config::Draws;
use quorate_raft::error::ReadError;
use quorate_raft::links::TransportGroups;
use quorate_raft::state_machine::RestoreError;
use quorate_raft::status::Availability;
use quorate_raft::storage::Memory;
use quorate_raft::{Config, Node, StateMachine};
use quorate_transport::MemoryNetwork;
use quorate_transport::faulty::{Faults, Faulty};
use tokio::time::{advance, sleep, timeout};

use super::SECOND;

/// Counts commands. The digest of a state that has any waits for the lock. From version 2 on, it has another
/// form.
struct Counter(u64, Option<Arc<Mutex<()>>>, u32);

impl StateMachine for Counter {
    type Command = Bytes;
    type Response = ();

    fn apply(&mut self, batch: Vec<Bytes>) -> Vec<()> {
        batch.iter().map(|_| self.0 += 1).collect()
    }

    fn snapshot(&self) -> Bytes {
        self.0.to_be_bytes().to_vec().into()
    }

    fn restore(&mut self, mut snapshot: Bytes) -> Result<(), RestoreError> {
        self.0 = snapshot.get_u64();
        Ok(())
    }

    fn application_version(&self) -> u32 {
        self.2
    }

    fn state_digest(&self) -> Option<u64> {
        drop(self.1.as_ref().filter(|_| self.0 % WRONG > 0).map(|gate| gate.lock()));
        Some(self.0 + u64::from(self.2 / 2))
    }
}

const WRONG: u64 = 1000;

/// Five voters under leader 1, which have counted one command.
struct Group {
    network: MemoryNetwork,
    members: BTreeMap<u64, (Node<Counter>, Arc<Faulty>, Memory)>,
    seed: u64,
}

impl Group {
    async fn formed(seed: u64) -> Self {
        let mut group =
            Self { network: MemoryNetwork::new(1.into()), members: BTreeMap::new(), seed: seed << 8 };
        for id in 1..=5 {
            group.restart(id, Counter(0, None, 0)).await;
        }
        sleep(3 * SECOND).await;
        group.members[&1].0.transfer_leadership(1).await.unwrap();
        group.members[&1].0.propose("").await.unwrap();
        sleep(SECOND).await;
        group
    }

    async fn restart(&mut self, id: u64, counter: Counter) -> Node<Counter> {
        self.seed += 1;
        self.network.crash(id.into());
        let disk = self.members.remove(&id).map_or(Memory::new(u128::from(id)), |(.., disk)| disk.crash());
        let mut config = Config::new(id).members((1..=5).map(|id| (id, "")));
        (config.apply_on_thread, config.snapshot_on_thread) = (counter.1.is_some(), false);
        config.snapshot_keep_entries = 0;
        let transport = Arc::new(Faulty::new(Arc::new(self.network.join(id.into())), self.seed));
        let links = Arc::new(TransportGroups::new(transport.clone()).unwrap().links(0));
        let draws = Draws { boot: self.seed.into(), seed: self.seed };
        let node = Node::start_with(config, disk.clone(), counter, links, draws).await.unwrap();
        self.members.insert(id, (node.clone(), transport, disk));
        node
    }
}

/// A blocked thread keeps a paused clock from advancing by itself.
async fn pass(seconds: u32) {
    for _ in 0..seconds * 200 {
        advance(SECOND / 200).await;
    }
}

async fn first_answer(node: &Node<Counter>) -> Result<u64, ReadError> {
    for _ in 0..200 {
        match node.read(|counter| counter.0).await {
            Err(_) => sleep(SECOND / 10).await,
            answer => return answer,
        }
    }
    node.read(|counter| counter.0).await
}

#[tokio::test(start_paused = true)]
async fn lost_messages_do_not_end_the_wait() {
    for seed in 0..8 {
        let (mut group, mut faults) = (Group::formed(seed).await, Faults::default());
        let node = group.restart(3, Counter(WRONG, None, 0)).await;
        (faults.loss, faults.duplication) = (200_000, 200_000);
        (faults.reordering, faults.reorder_by) = (300_000, SECOND / 10);
        group.members.values().for_each(|(_, transport, _)| transport.set(faults));
        if seed % 2 == 1 {
            group.network.cut_one_way(3.into(), 1.into());
            sleep(4 * SECOND).await;
            assert_ne!(node.status().availability, Availability::Ready);
            group.network.heal_all();
        }
        assert_eq!(first_answer(&node).await, Ok(1), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
#[expect(clippy::await_holding_lock, reason = "the lock stalls the state machine's thread")]
async fn a_slow_digest_gets_its_verdict_and_holds_up_no_other_node() {
    for start in [0, WRONG] {
        let (mut group, gate) = (Group::formed(0).await, Arc::new(Mutex::new(())));
        let stall = gate.lock().unwrap();
        let slow = group.restart(5, Counter(start, Some(gate.clone()), 0)).await;
        slow.wait(|status| status.leader.is_some() && status.commit == status.last.index).await.unwrap();
        let other = group.restart(4, Counter(WRONG, None, 0)).await;
        pass(15).await;
        let statuses = [&other, &slow].map(|node| node.status().availability);
        assert_eq!(statuses, [Availability::Ready, Availability::CatchingUp]);
        // Now only the slow voter can complete a quorum against a wrong one.
        let mut last = other.clone();
        if start == 0 {
            group.network.isolate(2.into());
            // The open round still has its digest.
            pass(5).await;
            last = group.restart(3, Counter(WRONG, None, 0)).await;
            pass(8).await;
            assert_eq!(last.status().availability, Availability::CatchingUp);
            let problem = quorate_raft::Handle::health(&last).unwrap_err().to_string();
            assert!(problem.contains("waits for the comparison of its state"), "{problem}");
        }
        drop(stall);
        assert_eq!(first_answer(&last).await, Ok(1));
        assert_eq!((first_answer(&slow).await, first_answer(&other).await), (Ok(1), Ok(1)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_with_another_application_version_is_rebuilt_unless_its_digest_agrees() {
    for (start, version, is_rebuilt) in [(0, 1, false), (WRONG, 1, true), (0, 2, true), (WRONG, 2, true)] {
        let mut group = Group::formed(0).await;
        let node = group.restart(3, Counter(start, None, version)).await;
        assert_eq!(first_answer(&node).await, Ok(1));
        let snapshot = node.status().snapshot.index;
        sleep(60 * SECOND).await;
        assert_eq!((snapshot > 0, node.status().snapshot.index), (is_rebuilt, snapshot));
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_cancelled_during_the_wait_holds_up_no_other() {
    let mut group = Group::formed(0).await;
    group.network.cut_one_way(3.into(), 1.into());
    let node = group.restart(3, Counter(0, None, 0)).await;
    assert!(timeout(SECOND, async { tokio::join!(node.propose(""), node.read(|_| ())) }).await.is_err());
    group.network.heal_all();
    node.propose("").await.unwrap();
    assert!(matches!(first_answer(&node).await, Ok(2 | 3)));
    assert_eq!(node.waiting(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_canary_that_no_other_confirms_says_so_and_stops_no_node() {
    for id in [1, 3] {
        let mut group = Group::formed(0).await;
        [4, 5].into_iter().for_each(|id| group.network.isolate(id.into()));
        let node = group.restart(id, Counter(WRONG, None, 1)).await;
        sleep(10 * SECOND).await;
        node.transfer_leadership(1).await.unwrap();
        sleep(10 * SECOND).await;
        assert!(node.status().is_unconfirmed && !group.members[&2].0.status().is_unconfirmed);
        for id in 1..=3 {
            let node = &group.members[&id].0;
            assert!(!node.status().is_disputed && node.read(|_| ()).await.is_ok());
        }
        group.network.heal_all();
        sleep(10 * SECOND).await;
        assert_eq!((first_answer(&node).await, node.status().is_unconfirmed), (Ok(1), false));
    }
}

#[tokio::test(start_paused = true)]
async fn followers_of_a_new_version_that_differ_are_a_dispute() {
    let mut group = Group::formed(0).await;
    for (id, start) in [(5, 0), (4, 0), (3, WRONG)] {
        group.restart(id, Counter(start, None, 2)).await;
        sleep(10 * SECOND).await;
    }
    for (node, ..) in group.members.values() {
        assert_eq!(node.read(|_| ()).await, Err(ReadError::Disputed));
    }
    group.restart(2, Counter(0, None, 2)).await;
    group.restart(1, Counter(0, None, 2)).await;
    sleep(10 * SECOND).await;
    assert_eq!(first_answer(&group.members[&3].0).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn an_unconfirmed_leader_leaves_the_snapshots_to_another() {
    let mut group = Group::formed(0).await;
    [4, 5].into_iter().for_each(|id| group.network.isolate(id.into()));
    let node = group.restart(3, Counter(WRONG, None, 1)).await;
    sleep(10 * SECOND).await;
    node.transfer_leadership(3).await.unwrap();
    node.propose("").await.unwrap();
    node.snapshot().await.unwrap();
    group.network.heal_all();
    [1, 2].into_iter().for_each(|id| group.network.isolate(id.into()));
    sleep(20 * SECOND).await;
    group.network.heal_all();
    sleep(20 * SECOND).await;
    for (node, ..) in group.members.values() {
        assert_eq!(first_answer(node).await, Ok(2));
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_hears_its_slow_peers_before_it_opens_a_dispute() {
    let log = quorate_test_support::warnings::Warnings::capture();
    let mut group = Group { network: MemoryNetwork::new(1.into()), members: BTreeMap::new(), seed: 0 };
    let mut slow = Faults::default();
    slow.delay = SECOND / 20;
    for id in 1..=5 {
        group.restart(id, Counter(if id == 3 { WRONG } else { 0 }, None, 0)).await;
        if id > 3 {
            group.members[&id].1.set(slow);
        }
    }
    sleep(10 * SECOND).await;
    assert_eq!(first_answer(&group.members[&3].0).await, Ok(0));
    assert!(!log.contains("no majority has the same one"), "{:#?}", log.messages());
}
