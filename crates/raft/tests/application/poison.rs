//! A command that panics is named, and can be skipped.

use quorate_raft::members::Change;
use quorate_raft::recovery::{RecoveryError, force_recover, skip_command};
use quorate_raft::state_machine::{Bytes, RestoreError, Typed};
use quorate_raft::{ApplyContext, Node, ProposeError, SerdeStateMachine, StateMachine};
use serde::{Deserialize, Serialize};

use super::pass;
use crate::driver::cluster::soon;
use crate::group::{Group, open};

#[derive(Default, Serialize, Deserialize)]
struct Numbers<const IS_FIXED: bool> {
    all: Vec<u64>,
}

impl<const IS_FIXED: bool> SerdeStateMachine for Numbers<IS_FIXED> {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, number: u64, context: &ApplyContext) -> u64 {
        self.all.push(number);
        assert!(IS_FIXED || number != 13, "unlucky");
        context.index()
    }
}

/// It takes a batch as a whole.
#[derive(Default)]
struct Batched;

impl StateMachine for Batched {
    type Command = Typed<u64>;
    type Response = ();

    fn apply(&mut self, batch: Vec<Typed<u64>>) -> Vec<()> {
        assert!(!batch.contains(&Typed(13)), "unlucky");
        vec![(); batch.len()]
    }

    fn snapshot(&self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: Bytes) -> Result<(), RestoreError> {
        Ok(())
    }
}

async fn assert_stops(node: &Node<impl StateMachine>, words: &str) {
    let reason = soon(node.stopped()).await.to_string();
    assert!(reason.contains("unlucky") && reason.contains(words), "{reason}");
}

async fn stop_all(group: &mut Group<impl StateMachine>) {
    for id in Vec::from_iter(group.nodes.keys().copied()) {
        group.stop(id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_skip_keeps_all_other_commands_and_no_replica_applies_the_poison() {
    let mut group = Group::new(|_| {}, |_| Numbers::<false>::default()).await;
    let session = group[1].open_session().await.unwrap();
    let index = group[1].propose(1).await.unwrap() + 2;
    let leader = &group[1];
    let _ = tokio::join!(
        leader.propose(2),
        leader.propose_once(session, 1, 13),
        leader.propose_once(session, 1, 13),
        leader.propose(3)
    );
    assert_stops(&group[1], &format!("at entry {index};")).await;
    stop_all(&mut group).await;

    let refused = skip_command(open(&group.disks[&1]), 1, index - 2);
    assert!(matches!(refused, Err(RecoveryError::NotSkipped { .. })), "{refused:?}");
    for _ in 0..2 {
        skip_command(open(&group.disks[&1]), 1, index).unwrap();
    }
    group.start(1, Numbers::default()).await.unwrap();
    pass(5).await;
    assert_eq!(group[1].propose_once(session, 1, 13).await, Err(ProposeError::SessionExpired));

    // A program that could apply it must not get a copy of the old log into the cluster.
    let stale = group.launch(2, Numbers::<true>::default(), |_| {}).await.unwrap();
    soon(stale.stopped()).await;
    group.disks.remove(&2);
    let fresh = group.launch(2, Numbers::<true>::default(), |_| {}).await.unwrap();
    group[1].change_members(Change::new().add_voter(2, "")).await.unwrap();
    assert_eq!(group[1].read(|it| it.all.clone()).await, Ok(vec![1, 2, 3]));
    assert_eq!(fresh.read(|it| it.all.clone()).await, Ok(vec![1, 2, 3]));

    stop_all(&mut group).await;
    assert!(skip_command(open(&group.disks[&1]), 1, index).is_err(), "the record is gone");
}

#[tokio::test(start_paused = true)]
async fn a_restart_names_each_poison_command_of_a_batch() {
    let mut group = Group::new(|_| {}, |_| Batched).await;
    let first = group[1].status().last.index + 1;
    group[1].propose_batch([1u64].into_iter().chain([13; 10]).chain([2])).await;
    assert_stops(&group[1], &format!("one of the entries {first} to {}", first + 11)).await;
    stop_all(&mut group).await;
    assert!(skip_command(open(&group.disks[&1]), 1, first + 1).is_err());
    force_recover(open(&group.disks[&1]), 1).unwrap();
    for index in first + 1..=first + 10 {
        for words in ["entr", &format!("at entry {index};")] {
            group.start(1, Batched).await.unwrap();
            assert_stops(&group[1], words).await;
            group.stop(1).await;
        }
        skip_command(open(&group.disks[&1]), 1, index).unwrap();
    }
    group.start(1, Batched).await.unwrap();
    assert_eq!(group[1].propose(4).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_panic_while_a_response_is_stored_names_the_entry() {
    #[derive(Default, Deserialize)]
    struct Echo(u64);
    impl Serialize for Echo {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            assert!(self.0 != 13, "unlucky");
            self.0.serialize(serializer)
        }
    }
    impl SerdeStateMachine for Echo {
        type Command = u64;
        type Response = Self;
        fn apply(&mut self, number: u64, _: &ApplyContext) -> Self {
            Self(number)
        }
    }
    let group = Group::new(|_| {}, |_| Echo::default()).await;
    let session = group[1].open_session().await.unwrap();
    assert!(group[1].propose_once(session, 1, 13).await.is_err());
    assert_stops(&group[1], &format!("at entry {};", group[1].status().last.index)).await;
}
