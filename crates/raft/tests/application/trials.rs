//! A migration is tried before its version is declared, and an operator can be the one to commit that.

use std::ops::RangeInclusive;

use quorate_raft::error::AdminError;
use quorate_raft::recovery::RecoveryError;
use quorate_raft::state_machine::{Bytes, RestoreError, Typed};
use quorate_raft::{ApplyContext, Config, Handle, Node, SerdeStateMachine, StateMachine};
use serde::{Deserialize, Serialize};

use super::{pass, until};
use crate::group::{Group, open};

/// Its migration doubles the total, and panics halfway if that is odd.
#[derive(Default, Debug, Serialize, Deserialize)]
struct Sum<const VERSION: u32> {
    total: u64,
}

impl<const VERSION: u32> SerdeStateMachine for Sum<VERSION> {
    type Command = u64;
    type Response = u64;
    const APPLICATION_VERSION: u32 = VERSION;

    fn apply(&mut self, amount: u64, _: &ApplyContext) -> u64 {
        self.total += amount;
        self.total
    }

    fn migrate(&mut self, _: RangeInclusive<u32>, _: &ApplyContext) {
        self.total *= 2;
        assert!(self.total % 4 == 0, "an odd total");
    }
}

/// The same without a way to copy it.
#[derive(Default)]
struct ByHand(Sum<1>);

impl StateMachine for ByHand {
    type Command = Typed<u64>;
    type Response = u64;

    fn apply(&mut self, batch: Vec<Typed<u64>>) -> Vec<u64> {
        StateMachine::apply(&mut self.0, batch)
    }

    fn snapshot(&self) -> Bytes {
        self.0.snapshot()
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        self.0.restore(snapshot)
    }

    fn application_version(&self) -> u32 {
        1
    }

    fn migrate(&mut self, versions: RangeInclusive<u32>, context: &ApplyContext) {
        StateMachine::migrate(&mut self.0, versions, context);
    }
}

async fn deploy<T: StateMachine + Default>(group: &mut Group<Sum<0>>, id: u64) -> Node<T> {
    if group.nodes.contains_key(&id) {
        group.stop(id).await;
    }
    let node = group.launch(id, T::default(), |_| {}).await.unwrap();
    until(&node, |status| status.availability == quorate_raft::status::Availability::Ready).await;
    node
}

async fn fail_and_roll_back<T: StateMachine<Command = Typed<u64>, Response = u64> + Default>(
    on_new_disks: bool,
) {
    let (mut group, mut nodes) = (Group::new(|_| {}, |_| Sum::<0>::default()).await, Vec::new());
    group[1].propose(7).await.unwrap();
    for id in 1..=3 {
        group.stop(id).await;
        if on_new_disks {
            group.disks.remove(&id);
        }
        nodes.push(deploy::<T>(&mut group, id).await);
        let problem = nodes[nodes.len() - 1].health().unwrap_err().to_string();
        assert!(problem.contains("an odd total"), "{problem}");
        pass(2).await;
    }
    assert_eq!((nodes[0].propose(1).await, nodes[0].status().application_version), (Ok(8), 0));
    for (id, node) in (1..).zip(nodes) {
        node.shutdown().await;
        let old = deploy::<Sum<0>>(&mut group, id).await;
        assert_eq!((old.health(), old.propose(0).await), (Ok(()), Ok(8)));
        group.nodes.insert(id, old);
    }
    let nodes = [deploy::<T>(&mut group, 1).await, deploy(&mut group, 2).await, deploy(&mut group, 3).await];
    for node in &nodes {
        until(node, |status| status.application_version == 1).await;
        assert_eq!(node.propose(0).await, Ok(16));
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_canary_reports_a_migration_that_panics_and_all_nodes_can_go_back() {
    fail_and_roll_back::<Sum<1>>(false).await;
    fail_and_roll_back::<Sum<1>>(true).await;
    fail_and_roll_back::<ByHand>(false).await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_repeats_an_old_trial_before_it_commits() {
    let mut group = Group::new(|_| {}, |_| Sum::<0>::default()).await;
    let nodes = [deploy::<Sum<1>>(&mut group, 1).await, deploy(&mut group, 2).await];
    nodes[0].propose(7).await.unwrap();
    group.stop(3).await;
    pass(3).await;
    nodes[0].change_members(quorate_raft::members::Change::new().remove(3)).await.unwrap();
    pass(10).await;
    assert_eq!((nodes[0].propose(0).await, nodes[0].status().application_version), (Ok(7), 0));
    assert!(nodes.iter().any(|node| node.status().has_failed_migration));
}

fn manual(config: &mut Config) {
    config.manual_version_commit = true;
}

#[tokio::test(start_paused = true)]
async fn an_operator_commits_only_a_version_that_all_members_can_reach() {
    let is_held_by = |result, id: u64| matches!(result, Err(AdminError::VersionNotDeclared { node, version: 1, .. }) if node.get() == id);
    let mut group = Group::new(manual, |_| Sum::<0>::default()).await;
    let (one, two) = (deploy::<Sum<1>>(&mut group, 1).await, deploy::<Sum<1>>(&mut group, 2).await);
    assert!(is_held_by(one.commit_version(1).await, 3));
    let three = deploy::<Sum<1>>(&mut group, 3).await;
    pass(5).await;
    assert_eq!(one.status().application_version, 0);
    // The state has changed since the trials.
    one.propose(1).await.unwrap();
    assert!(is_held_by(two.commit_version(1).await, 2) && two.status().has_failed_migration);
    one.propose(1).await.unwrap();
    assert_eq!((two.commit_version(1).await, three.commit_version(1).await), (Ok(()), Ok(())));
    assert_eq!((two.health(), three.propose(0).await), (Ok(()), Ok(4)));
}

#[tokio::test(start_paused = true)]
async fn a_restored_backup_needs_no_commit_of_its_own_version() {
    let mut group = Group::new(manual, |_| Sum::<1>::default()).await;
    let backup = group[1].backup().await.unwrap();
    for id in 1..=3 {
        group.stop(id).await;
    }
    backup.restore(open(group.disks.entry(4).or_insert(quorate_wal::SimulatedDisk::new(4))), 4).unwrap();
    let node = group.launch(4, Sum::<2>::default(), |_| {}).await.unwrap();
    pass(10).await;
    assert_eq!(node.status().application_version, 1);
}

#[tokio::test(start_paused = true)]
async fn a_backup_is_checked_against_a_new_program() {
    let group = Group::new(|_| {}, |_| Sum::<0>::default()).await;
    group[1].propose(3).await.unwrap();
    let error = group[1].backup().await.unwrap().check(Sum::<1>::default()).unwrap_err();
    assert!(
        matches!(&error, RecoveryError::Incompatible(why) if why.contains("an odd total, in the migration")),
        "{error}"
    );
    group[1].propose(1).await.unwrap();
    assert_eq!(group[1].backup().await.unwrap().check(Sum::<1>::default()).unwrap().total, 8);
}
