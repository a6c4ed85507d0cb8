//! Two clusters that meet: which one stops, if any.

use quorate_raft::Config;
use quorate_raft::error::{AdminError, Misconfiguration};
use quorate_raft::members::Change;
use quorate_raft::status::StopReason;
use quorate_raft::storage::Memory;

use super::fleet::{Fleet, pass, soon, three};

fn new_list(id: u64) -> Config {
    Config::new(id).members([(2, "b:1"), (3, "c:1"), (4, "d:1")])
}

fn alone(id: u64) -> Config {
    Config::new(id).members([(id, "")])
}

/// A running cluster of three, with its backup on the disk of node 4.
async fn with_copy(seed: u64) -> Fleet {
    let mut fleet = Fleet::formed(seed, three).await;
    let backup = fleet[1].backup().await.expect("a backup");
    backup.restore(fleet.disks.entry(4).or_insert(Memory::new(99)).clone(), 4).expect("the disk is empty");
    fleet
}

async fn start(fleet: &mut Fleet, config: fn(u64) -> Config, ids: impl IntoIterator<Item = u64>) {
    fleet.config = config;
    fleet.start(ids).await;
}

async fn assert_fenced(fleet: &Fleet, ids: &[u64]) {
    for id in ids {
        assert!(matches!(
            soon(fleet[*id].stopped()).await,
            StopReason::Misconfigured(Misconfiguration::Fenced)
        ));
    }
    fleet.write(4).await;
}

#[tokio::test(start_paused = true)]
async fn old_nodes_that_return_to_a_restore_under_a_new_id_are_fenced() {
    type Listing = fn(u64) -> Config;
    let lists: [(Listing, Listing); 4] =
        [(new_list, new_list), (new_list, three), (alone, new_list), (alone, three)];
    for (seed, (restored, old)) in (0..8).zip(lists.into_iter().cycle()) {
        let mut fleet = with_copy(seed).await;
        (1..=3).for_each(|id| fleet.kill(id));
        start(&mut fleet, restored, [4]).await;
        fleet.write(4).await;
        if seed % 4 == 3 {
            fleet[4].change_members(Change::new().add_learner(2, "").add_learner(3, "")).await.unwrap();
        }
        start(&mut fleet, old, [2, 3]).await;
        let last = [2, 3].map(|id| fleet[id].status().last);
        assert_fenced(&fleet, &[2, 3]).await;
        assert_eq!([2, 3].map(|id| fleet[id].status().last), last, "seed {seed}: they took no write");
    }
}

#[tokio::test(start_paused = true)]
async fn a_partitioned_old_majority_is_fenced_by_a_restore_under_a_new_id() {
    let mut fleet = with_copy(0).await;
    fleet.kill(1);
    fleet.network.isolate(4.into());
    start(&mut fleet, new_list, [4]).await;
    pass(20).await;
    fleet.network.heal_all();
    assert_fenced(&fleet, &[2, 3]).await;
}

#[tokio::test(start_paused = true)]
async fn a_rehearsal_does_not_stop_the_original_during_restarts_or_a_failure() {
    let mut fleet = with_copy(0).await;
    start(&mut fleet, alone, [4]).await;
    let all = (1..=3).fold(Change::new(), |change, id| change.add_learner(id, ""));
    fleet[4].change_members(all).await.unwrap();
    for id in [1, 2, 3, 1, 2, 3] {
        fleet.kill(id);
        pass(id - 1).await;
        start(&mut fleet, three, [id]).await;
        pass(2).await;
    }
    fleet.kill(fleet.roles()[0]);
    pass(20).await;
    fleet.kill(4);
    fleet.all_hold(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_was_added_as_a_member_does_not_stop_the_original() {
    let mut fleet = with_copy(0).await;
    fleet.network.isolate(4.into());
    start(&mut fleet, new_list, [4]).await;
    fleet.write(4).await;
    fleet[1].change_members(Change::new().add_learner(4, "")).await.unwrap();
    pass(1).await;
    (1..=3).for_each(|id| fleet.kill(id));
    fleet.network.heal_all();
    start(&mut fleet, three, [2, 3]).await;
    pass(20).await;
    fleet.kill(4);
    fleet.all_hold(1).await;
}

#[tokio::test(start_paused = true)]
async fn an_empty_node_cannot_add_the_node_that_holds_the_data() {
    let mut fleet = Fleet::new(0, alone);
    fleet.start([1]).await;
    fleet.write(1).await;
    fleet.start([2]).await;
    for change in [Change::new().add_voter(1, "a:1"), Change::new().add_learner(1, "a:1")] {
        let error = fleet[2].change_members(change).await.unwrap_err();
        assert!(
            matches!(error, AdminError::Misconfigured(Misconfiguration::ForeignCluster { .. })),
            "{error}"
        );
    }
    assert_eq!(fleet[2].members().await.unwrap().nodes.len(), 1);
    fleet.write(1).await;

    // A node that is down cannot be checked, and is not harmed when it returns.
    fleet.kill(1);
    fleet[2].change_members(Change::new().add_learner(1, "a:1")).await.unwrap();
    fleet.start([1]).await;
    pass(10).await;
    fleet.kill(2);
    fleet.all_hold(2).await;
}
