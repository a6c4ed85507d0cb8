use quorate_raft::error::Misconfiguration;
use quorate_raft::members::{Change, MemberRole};
use quorate_raft::status::{Event, StopReason};
use quorate_raft::storage::Memory;
use quorate_raft::{Config, ProposeError};

use super::fleet::{Fleet, command, listed, pass, soon, three};
use crate::driver::cluster::config_alone;

async fn problem(fleet: &Fleet, id: u64) -> Misconfiguration {
    match fleet[id].propose(command("x")).await {
        Err(ProposeError::Misconfigured(problem)) => problem,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_wiped_node_and_a_stale_one_elect_no_leader() {
    for (seed, config) in (0..50).flat_map(|seed| [three, listed].map(|config| (seed, config))) {
        let mut fleet = Fleet::formed(seed, config).await;
        let [leader, a, b] = fleet.roles();
        fleet.kill(b);
        fleet.write(leader).await;
        fleet.kill(leader);
        fleet.wipe(a);
        fleet.start([a, b]).await;
        pass(10).await;
        assert!(fleet.has_no_leader(), "seed {seed}");
        fleet.start([leader]).await;
        fleet.all_hold(2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_edited_list_starts_no_second_cluster() {
    let mut fleet = Fleet::new(0, |id| Config::new(id).members([(1, "")]));
    fleet.start([1]).await;
    fleet.write(1).await;
    fleet.kill(1);
    fleet.config = three;
    fleet.start([2, 3, 1]).await;
    assert!(matches!(problem(&fleet, 2).await, Misconfiguration::NotMember { .. }));
    (1..=3).for_each(|id| fleet.kill(id));
    fleet.start([2, 3]).await;
    pass(10).await;
    assert!(fleet.has_no_leader(), "they remember that a cluster exists");
    fleet.start([1]).await;
    fleet[1].change_members(Change::new().add_voter(2, "").add_voter(3, "")).await.unwrap();
    fleet.all_hold(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_directory_of_another_cluster_is_left_untouched() {
    let (mut fleet, mut other) = (Fleet::formed(1, three).await, Fleet::formed(2, three).await);
    let [leader, a, _] = fleet.roles();
    let last = other[a].status().last;
    fleet.wipe(a);
    fleet.disks.insert(a, other.wipe(a));
    fleet.start([a]).await;
    fleet.write(leader).await;
    assert!(matches!(problem(&fleet, a).await, Misconfiguration::ForeignCluster { .. }));
    assert_eq!(fleet[a].status().last, last);
}

#[tokio::test(start_paused = true)]
async fn a_single_node_stops_when_another_cluster_claims_it() {
    let mut single = Fleet::new(1, config_alone);
    single.start([1]).await;
    single.write(1).await;
    let mut fleet = Fleet::formed(0, three).await;
    fleet.wipe(1);
    pass(3).await;
    fleet.write(2).await;
    fleet.disks.insert(1, single.wipe(1));
    fleet.config = config_alone;
    fleet.start([1]).await;
    let reason = soon(fleet[1].stopped()).await;
    assert!(matches!(reason, StopReason::Misconfigured(Misconfiguration::ForeignCluster { .. })));
    fleet.kill(1);
    assert!(fleet.try_start(1).await.is_err(), "a supervisor cannot restart it");
    (2..=3).for_each(|id| fleet.kill(id));
    quorate_raft::recovery::force_recover(fleet.disks[&1].clone(), 1).unwrap();
    fleet.start([1]).await;
    fleet.all_hold(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_forms_only_with_all_initial_members() {
    fn without_addresses(id: u64) -> Config {
        let mut config = Config::new(id);
        config.bootstrap = Some([1u64, 2, 3].into_iter().collect());
        config
    }
    for config in [listed, without_addresses] {
        let mut fleet = Fleet::new(0, config);
        fleet.start([1, 2]).await;
        pass(30).await;
        assert!(fleet.has_no_leader());
        assert!(matches!(problem(&fleet, 1).await, Misconfiguration::InitialMembersMissing { .. }));
        fleet.start([3]).await;
        pass(3).await;
        fleet.write(1).await;
        fleet.all_hold(1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn different_lists_form_no_cluster() {
    let mut fleet =
        Fleet::new(0, |id| if id == 3 { Config::new(3).members([(2, ""), (3, "")]) } else { three(id) });
    fleet.start([1, 2, 3]).await;
    assert!(matches!(problem(&fleet, 2).await, Misconfiguration::BootstrapMismatch { .. }));
    assert!(fleet.has_no_leader());
}

#[tokio::test(start_paused = true)]
async fn two_unmounted_volumes_lose_nothing() {
    let mut fleet = Fleet::formed(0, listed).await;
    fleet.kill(3);
    let volumes = [1, 2].map(|id| (id, fleet.wipe(id)));
    fleet.start([1, 2]).await;
    assert!(matches!(problem(&fleet, 1).await, Misconfiguration::InitialMembersMissing { .. }));
    fleet.start([3]).await;
    pass(10).await;
    assert!(fleet.has_no_leader());
    assert!(matches!(problem(&fleet, 3).await, Misconfiguration::MajorityLost { .. }));
    (1..=2).for_each(|id| fleet.kill(id));
    fleet.disks.extend(volumes);
    fleet.start([1, 2]).await;
    fleet.all_hold(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_majority_is_reported_after_the_new_disks_have_copied_the_log() {
    let mut fleet = Fleet::formed(0, listed).await;
    let [leader, a, b] = fleet.roles();
    let volumes = [a, b].map(|id| (id, fleet.wipe(id)));
    fleet.start([a, b]).await;
    pass(3).await;
    assert!(fleet.has_no_leader() && fleet[a].status().last.index > 0);
    for id in [leader, a, b] {
        let Misconfiguration::MajorityLost { wiped, .. } = problem(&fleet, id).await else { panic!("{id}") };
        assert_eq!(wiped, [a.min(b).into(), a.max(b).into()]);
    }
    [a, b].into_iter().for_each(|id| fleet.kill(id));
    fleet.disks.extend(volumes);
    fleet.start([a, b]).await;
    fleet.all_hold(1).await;
}

#[tokio::test(start_paused = true)]
async fn every_disk_is_replaced_in_turn() {
    let mut fleet = Fleet::formed(0, three).await;
    for id in [1, 2, 3, 1, 2, 3] {
        fleet.wipe(id);
        // The second round reuses the storage IDs of the first.
        fleet.disks.insert(id, Memory::new(7));
        fleet.start([id]).await;
        assert!(!fleet[id].status().voter);
        fleet.until_voter(id).await;
        fleet.write(id).await;
    }
    fleet.all_hold(7).await;
}

#[tokio::test(start_paused = true)]
async fn promotion_of_a_replaced_disk_can_be_left_to_the_operator() {
    let manual = |id| {
        let mut config = three(id);
        config.promote_replaced_disks = false;
        config
    };
    let mut fleet = Fleet::formed(0, manual).await;
    let [leader, a, _] = fleet.roles();
    let mut events = fleet[leader].events();
    fleet.wipe(a);
    fleet.start([a]).await;
    pass(5).await;
    assert_eq!(fleet[a].members().await.unwrap().get(a).unwrap().role, MemberRole::Learner);
    assert_eq!(fleet[a].change_members(Change::new().add_voter(a, "")).await.unwrap().voters().count(), 3);
    pass(2).await;
    let unavailable = std::iter::from_fn(|| events.try_recv().ok()).filter_map(|event| match event {
        Event::FaultToleranceChanged { unavailable, .. } => Some(unavailable),
        _ => None,
    });
    assert_eq!(unavailable.collect::<Vec<_>>(), [vec![a.into()], vec![]]);
}

#[tokio::test(start_paused = true)]
async fn another_nodes_directory_is_refused() {
    let mut fleet = Fleet::formed(0, three).await;
    fleet.kill(2);
    let disk = fleet.wipe(1);
    fleet.disks.insert(2, disk);
    let error = fleet.try_start(2).await.unwrap_err().to_string();
    assert!(error.starts_with("node 2 was given the storage of node 1;"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_follower_restored_from_a_copy_is_detected_and_catches_up() {
    let mut fleet = Fleet::formed(0, three).await;
    let [leader, a, _] = fleet.roles();
    let copy = fleet.disks[&a].fork();
    fleet.write(leader).await;
    pass(1).await;
    fleet.wipe(a);
    fleet.disks.insert(a, copy);
    fleet.start([a]).await;
    let mut events = fleet[a].events();
    while !matches!(soon(events.recv()).await.unwrap(), Event::RollbackDetected { .. }) {}
    fleet.all_hold(2).await;
    pass(2).await;
    assert!(fleet[a].status().voter);
}

#[tokio::test(start_paused = true)]
async fn an_unmounted_volume_keeps_its_vote_when_another_voter_has_just_died() {
    let mut fleet = Fleet::formed(0, listed).await;
    let [_, a, b] = fleet.roles();
    fleet.kill(a);
    let volume = fleet.wipe(b);
    fleet.start([b]).await;
    pass(4).await;
    fleet.wipe(b);
    fleet.disks.insert(b, volume);
    fleet.start([b]).await;
    fleet.all_hold(1).await;
}
