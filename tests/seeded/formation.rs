use std::time::Duration;

use quorate_raft::error::Misconfiguration;
use quorate_raft::members::Change;
use quorate_raft::seed::WaitReason;
use quorate_raft::status::Event;
use quorate_raft::storage::Memory;
use quorate_raft::{Handle, Seed};
use tokio::time::sleep;

use super::cluster::SeededGroup;
use super::{SECOND, SEED, until};

#[tokio::test(start_paused = true)]
async fn processes_form_one_cluster_in_any_order() {
    for order in [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]] {
        let mut cluster = SeededGroup::listing(1..=3);
        for node in order {
            assert_eq!(cluster.leader(), None);
            cluster.start([node]).await;
            sleep(20 * SECOND).await;
        }
        cluster.expect(0, &[1, 2, 3], &[]).await;
        assert!(cluster.nodes.values().all(|node| node.doubt().is_none() && node.health().is_ok()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_start_takes_little_more_than_the_bootstrap_wait() {
    for stagger in [Duration::ZERO, Duration::from_millis(7), Duration::from_millis(400)] {
        for order in [[1, 2, 3], [3, 2, 1]] {
            let mut cluster = SeededGroup::listing(1..=3);
            for node in order {
                sleep(stagger).await;
                cluster.start([node]).await;
            }
            sleep(Duration::from_millis(2490)).await;
            assert_eq!(cluster.leader(), None, "the last node still listens for another cluster");
            sleep(Duration::from_millis(160)).await;
            for node in cluster.nodes.values() {
                assert!(node.health().is_ok(), "{stagger:?}, {order:?}: {:?}", node.health());
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn one_process_is_a_cluster_that_grows() {
    let mut cluster = SeededGroup::listing([1]);
    cluster.seed.size = 1;
    cluster.seed.autopilot = cluster.seed.autopilot.map(|autopilot| autopilot.with_voters(3));
    cluster.start([1]).await;
    cluster.expect(10, &[1], &[]).await;
    cluster.list(1..=3);
    cluster.start([2, 3]).await;
    cluster.expect(30, &[1, 2, 3], &[]).await;
}

#[tokio::test(start_paused = true)]
async fn two_sides_that_are_each_large_enough_wait_and_then_form_one_cluster() {
    let mut cluster = SeededGroup::listing(1..=6);
    for (a, b) in (1..=3).flat_map(|a| (4..=6).map(move |b| (a, b))) {
        cluster.network.cut(a.into(), b.into());
    }
    cluster.start(1..=6).await;
    sleep(600 * SECOND).await;
    assert_eq!(cluster.leader(), None);
    assert!(
        matches!(cluster.doubt(1), Some(WaitReason::Unreachable { address, .. }) if address == "memory:4")
    );
    assert!(cluster.nodes[&4].health().unwrap_err().to_string().contains("memory:1 has not answered"));
    cluster.network.heal_all();
    until(30, async || cluster.roles().await.is_some_and(|roles| roles.map(|nodes| nodes.len()) == [3, 3]))
        .await;
}

#[tokio::test(start_paused = true)]
async fn new_processes_form_no_cluster_beside_one_that_is_down() {
    let mut cluster = SeededGroup::formed().await;
    (1..=3).for_each(|node| cluster.crash(node));
    cluster.list(1..=6);
    cluster.start(4..=6).await;
    sleep(600 * SECOND).await;
    assert_eq!(cluster.leader(), None);
    cluster.start(1..=3).await;
    cluster.expect(30, &[1, 2, 3], &[4, 5, 6]).await;
    cluster.expect_data().await;
}

#[tokio::test(start_paused = true)]
async fn a_majority_on_new_disks_forms_no_cluster_even_after_the_last_member_is_gone() {
    let mut cluster = SeededGroup::formed().await;
    (1..=2).for_each(|node| cluster.wipe(node));
    // If node 3 still led, it would copy its log to the new disks.
    until(5, async || cluster.leader().is_none()).await;
    cluster.start(1..=2).await;
    sleep(600 * SECOND).await;
    assert!(cluster.nodes[&1].propose(1u64).await.is_err());
    assert!(matches!(cluster.doubt(1), Some(WaitReason::NoLeader(node)) if node.get() == 3));

    cluster.wipe(3);
    cluster.crash(1);
    cluster.start([1, 3]).await;
    sleep(600 * SECOND).await;
    assert!((1..=3).all(|node| matches!(cluster.doubt(node), Some(WaitReason::ClusterMissing(_)))));
}

#[tokio::test(start_paused = true)]
async fn each_misconfiguration_is_named() {
    let doubt = async |listed: &[u64], change: fn(&mut Seed)| {
        let (mut cluster, mut seed) =
            (SeededGroup::listing(listed.iter().copied()), Seed::new(SEED, 3).with_may_bootstrap(true));
        change(&mut seed);
        cluster.start_at(1, "1", seed).await;
        cluster.start(listed.iter().copied().filter(|node| *node != 1)).await;
        sleep(60 * SECOND).await;
        assert_eq!(cluster.leader(), None);
        cluster.doubt(1).unwrap()
    };
    assert!(matches!(doubt(&[1, 2], |_| {}).await, WaitReason::TooFew { found: 2, size: 3, .. }));
    assert!(matches!(doubt(&[2, 3], |_| {}).await, WaitReason::NotListed));
    assert!(matches!(doubt(&[1, 2, 3], |seed| seed.size = 1).await, WaitReason::OtherSize { size: 3, .. }));
    assert!(matches!(doubt(&[1, 2, 3], |seed| seed.may_bootstrap = false).await, WaitReason::BootstrapOff));
    assert!(matches!(doubt(&Vec::from_iter(1..=32), |_| {}).await, WaitReason::TooMany));
}

#[tokio::test(start_paused = true)]
async fn an_address_counts_until_its_removal_cannot_be_stale() {
    let mut cluster = SeededGroup::listing(1..=4);
    cluster.start(1..=3).await;
    sleep(5 * SECOND).await;
    cluster.list(1..=3);
    sleep(25 * SECOND).await;
    assert_eq!(cluster.leader(), None);
    cluster.expect(20, &[1, 2, 3], &[]).await;
}

#[tokio::test(start_paused = true)]
async fn all_members_can_restart_at_new_addresses() {
    let mut cluster = SeededGroup::formed().await;
    (1..=3).for_each(|node| cluster.crash(node));
    cluster.network.set_seed(SEED, ["memory:2", "memory:3", "memory:4"]);
    for node in 1..=3 {
        cluster.start_at(node, &(node + 1).to_string(), Seed::new(SEED, 3).with_may_bootstrap(true)).await;
    }
    cluster.expect_data().await;
    let addresses =
        async || cluster.nodes[&1].local_members().await.unwrap().nodes.into_iter().map(|it| it.address);
    until(10, async || addresses().await.eq(["memory:2", "memory:3", "memory:4"])).await;
}

#[tokio::test(start_paused = true)]
async fn without_the_autopilot_a_new_process_waits_for_an_operator() {
    let mut cluster = SeededGroup::listing(1..=3);
    cluster.seed.autopilot = None;
    cluster.start(1..=3).await;
    cluster.expect(10, &[1, 2, 3], &[]).await;
    cluster.list(1..=4);
    cluster.start([4]).await;
    cluster.crash(3);
    sleep(600 * SECOND).await;
    cluster.expect(0, &[1, 2, 3], &[]).await;
    assert!(matches!(cluster.doubt(4), Some(WaitReason::NotAdded(_))));
    cluster.nodes[&1].change_members(Change::new().add_voter(4, "memory:4").remove(3)).await.unwrap();
    until(5, async || cluster.nodes[&4].health().is_ok()).await;
}

#[tokio::test(start_paused = true)]
async fn a_restore_under_a_new_id_stops_the_old_nodes_that_return() {
    for returning in [&[2, 3][..], &[1, 2, 3]] {
        let mut cluster = SeededGroup::formed().await;
        let (backup, disk) = (cluster.nodes[&1].backup().await.unwrap(), Memory::new(99));
        (1..=3).for_each(|node| cluster.crash(node));
        backup.restore(disk.clone(), 9).unwrap();
        cluster.disks.insert(9, disk);
        cluster.list([1, 2, 3, 9]);
        cluster.start([9]).await;
        sleep(60 * SECOND).await;
        cluster.start(returning.iter().copied()).await;
        sleep(20 * SECOND).await;
        for node in returning {
            assert!(cluster.nodes[node].propose(1u64).await.is_err());
        }
        (1..=3).for_each(|node| cluster.wipe(node));
        cluster.start(1..=2).await;
        cluster.expect(30, &[1, 2, 9], &[]).await;
        cluster.expect_data().await;
    }
}

#[tokio::test(start_paused = true)]
async fn two_working_clusters_behind_one_name_report_each_other() {
    let mut cluster = SeededGroup::formed().await;
    cluster.network.set_seed("memory:other", ["memory:4"]);
    cluster.start_at(4, "4", Seed::new("memory:other", 1).with_may_bootstrap(true)).await;
    sleep(10 * SECOND).await;
    let events = [cluster.leader().unwrap(), 4].map(|node| cluster.nodes[&node].events());
    cluster.list(1..=4);
    sleep(40 * SECOND).await;
    for mut events in events {
        let mut events = std::iter::from_fn(|| events.try_recv().ok());
        assert!(
            events
                .any(|event| matches!(event, Event::Misconfigured(Misconfiguration::ForeignCluster { .. })))
        );
    }
    assert!(cluster.nodes.values().all(|node| node.health().is_ok()));
}

#[tokio::test(start_paused = true)]
async fn a_majority_on_new_disks_gets_no_votes_from_the_last_leader() {
    let mut cluster = SeededGroup::formed().await;
    let leader = cluster.leader().unwrap();
    let others = Vec::from_iter((1..=3).filter(|node| *node != leader));
    others.iter().for_each(|node| cluster.wipe(*node));
    cluster.start(others).await;
    sleep(600 * SECOND).await;
    assert_eq!(cluster.leader(), None);
    assert!(cluster.nodes.values().all(|node| node.health().is_err()));
}
