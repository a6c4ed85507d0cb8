use quorate_driver::simulation::{self, DiskStall};
use quorate_raft::Handle;
use quorate_raft::error::Outcome;
use quorate_raft::handle::Replicated;
use quorate_raft::seed::{Action, Reason, WaitReason};
use tokio::time::{sleep, timeout};

use super::cluster::SeededGroup;
use super::{SECOND, until};

#[tokio::test(start_paused = true)]
async fn a_spare_takes_the_vote_of_a_dead_node_which_is_then_removed_and_can_return() {
    let mut cluster = SeededGroup::formed().await;
    cluster.list(1..=4);
    cluster.start([4]).await;
    sleep(30 * SECOND).await;
    cluster.expect(0, &[1, 2, 3], &[4]).await;
    assert_eq!(cluster.decisions(), [(Action::Add(4.into(), "memory:4".into()), Reason::Joined)]);

    cluster.crash(3);
    sleep(50 * SECOND).await;
    cluster.expect(0, &[1, 2, 4], &[3]).await;
    cluster.expect(20, &[1, 2, 4], &[]).await;
    let decisions = cluster.decisions();
    assert!(matches!(decisions[0], (Action::Swap { .. }, Reason::Unavailable)), "{decisions:?}");
    assert_eq!(decisions[1..], [(Action::Remove(3.into()), Reason::Dead)]);

    cluster.start([3]).await;
    cluster.expect(10, &[1, 2, 4], &[3]).await;
    cluster.expect_data().await;
}

#[tokio::test(start_paused = true)]
async fn a_dead_voter_stays_until_another_process_can_replace_it() {
    let mut cluster = SeededGroup::formed().await;
    cluster.wipe(3);
    sleep(600 * SECOND).await;
    cluster.expect(0, &[1, 2, 3], &[]).await;
    assert_eq!(cluster.decisions(), [(Action::Keep(3.into()), Reason::QuorumAtRisk)]);
    // A new node gets the dead one's address.
    cluster.start_at(4, "3", cluster.seed.clone()).await;
    cluster.expect(30, &[1, 2, 4], &[]).await;
    cluster.expect_data().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_on_a_new_disk_gets_its_vote_back() {
    let mut cluster = SeededGroup::formed().await;
    for node in 1..=3 {
        cluster.wipe(node);
        cluster.start([node]).await;
        sleep(30 * SECOND).await;
        cluster.expect(0, &[1, 2, 3], &[]).await;
    }
    cluster.expect_data().await;
}

#[tokio::test(start_paused = true)]
async fn a_learner_that_keeps_failing_gets_no_vote() {
    let mut cluster = SeededGroup::formed().await;
    cluster.crash(3);
    cluster.list(1..=4);
    for _ in 0..10 {
        cluster.start([4]).await;
        sleep(6 * SECOND).await;
        cluster.crash(4);
        sleep(3 * SECOND).await;
    }
    cluster.expect(0, &[1, 2, 3], &[4]).await;
}

#[tokio::test(start_paused = true)]
async fn voters_spread_over_zones_and_the_highest_priority_leads() {
    let mut cluster = SeededGroup::listing(1..=3);
    for (node, zone, priority) in [(1, "a", 0), (2, "a", 1), (3, "a", 0), (4, "b", 0), (5, "c", 9)] {
        cluster.list(1..=node.max(3));
        let seed = cluster.seed.clone().with_zone(zone).with_leader_priority(priority);
        cluster.start_at(node, &node.to_string(), seed).await;
        sleep(5 * SECOND).await;
    }
    cluster.expect(60, &[2, 4, 5], &[1, 3]).await;
    until(30, async || cluster.leader() == Some(5)).await;
    assert!(cluster.decisions().iter().any(|decision| decision.1 == Reason::Zones));
    sleep(600 * SECOND).await;
    assert_eq!(cluster.decisions(), []);
}

#[tokio::test(start_paused = true)]
async fn a_learner_that_may_stop_gets_no_vote_while_a_stopped_voter_is_unnoticed() {
    for (quarters, follower) in (40..52).flat_map(|quarters| [(quarters, 0), (quarters, 1)]) {
        let mut cluster = SeededGroup::formed().await;
        let leader = cluster.leader().unwrap();
        cluster.list(1..=4);
        cluster.start_at(4, "4", cluster.seed.clone().with_leader_priority(1)).await;
        sleep(quarters * SECOND / 4).await;
        cluster.crash((1..=3).filter(|node| *node != leader).nth(follower).unwrap());
        if cluster.nodes[&4].safe_to_stop().await.is_ok() {
            sleep(2 * SECOND).await;
            cluster.crash(4);
        }
        until(10, async || cluster.nodes[&leader].propose(7u64).await.is_ok()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_has_just_recovered_keeps_its_vote_once_a_stop_check_counts_on_it() {
    let (_seeded, mut stops) = (simulation::enter(1), 0);
    for quarters in 40..64 {
        let (mut cluster, stall) = (SeededGroup::formed().await, DiskStall::default());
        let leader = cluster.leader().unwrap();
        let [recovering, stopping] = [leader % 3 + 1, (leader + 1) % 3 + 1];
        cluster.crash(recovering);
        stall.scope(cluster.start([recovering])).await;
        cluster.list(1..=4);
        cluster.start([4]).await;
        sleep(15 * SECOND).await;
        stall.set(true);
        cluster.nodes[&leader].propose(7u64).await.unwrap();
        sleep(quarters * SECOND / 4).await;
        stall.set(false);
        if cluster.nodes[&stopping].safe_to_stop().await.is_err() {
            continue;
        }
        cluster.crash(stopping);
        if cluster.nodes[&4].safe_to_stop().await.is_ok() {
            sleep(2 * SECOND).await;
            cluster.crash(4);
            stops += 1;
        }
        until(10, async || cluster.nodes[&leader].propose(7u64).await.is_ok()).await;
    }
    assert!(stops > 0);
}

#[tokio::test(start_paused = true)]
async fn a_vote_moves_for_priority_only_a_while_after_a_node_was_told_that_it_may_stop() {
    let mut cluster = SeededGroup::formed().await;
    cluster.list(1..=4);
    cluster.start_at(4, "4", cluster.seed.clone().with_leader_priority(1)).await;
    sleep(8 * SECOND).await;
    cluster.nodes[&1].safe_to_stop().await.unwrap();
    sleep(10 * SECOND).await;
    cluster.expect(0, &[1, 2, 3], &[4]).await;
    until(30, async || cluster.leader() == Some(4)).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_leaves_is_not_added_again() {
    let mut cluster = SeededGroup::formed().await;
    cluster.list(1..=4);
    cluster.start([4]).await;
    cluster.expect(10, &[1, 2, 3], &[4]).await;
    let leader = cluster.leader().unwrap();
    let leaving = cluster.nodes.remove(&leader).unwrap();
    leaving.leave().await.unwrap();
    sleep(120 * SECOND).await;
    cluster.expect(0, &Vec::from_iter((1..=4).filter(|node| *node != leader)), &[]).await;
    assert_eq!(leaving.doubt(), Some(WaitReason::Left));
    leaving.leave().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn it_is_safe_to_lose_the_next_node_as_soon_as_a_replacement_is_healthy() {
    for offset in [0, 10] {
        let mut cluster = SeededGroup::formed().await;
        for node in 1..=3 {
            cluster.wipe(node);
            cluster.start_at(node + offset, &node.to_string(), cluster.seed.clone()).await;
            let healthy = async {
                while cluster.nodes[&(node + offset)].health().is_err() {
                    sleep(SECOND / 1000).await;
                }
            };
            timeout(30 * SECOND, healthy).await.unwrap();
        }
        cluster.expect_data().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_leaves_hands_its_vote_to_a_spare() {
    let mut cluster = SeededGroup::formed().await;
    cluster.list(1..=6);
    for node in 1..=3 {
        cluster.start([node + 3]).await;
        until(30, async || cluster.nodes[&(node + 3)].health().is_ok()).await;
        cluster.nodes[&node].leave().await.unwrap();
        cluster.wipe(node);
        cluster.expect(2, &[node + 1, node + 2, node + 3], &[]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_leave_has_no_later_effect() {
    let mut cluster = SeededGroup::formed().await;
    cluster.crash(3);
    sleep(5 * SECOND).await;
    assert_eq!(cluster.nodes[&2].leave().await.unwrap_err().outcome(), Outcome::NotDone);
    cluster.list(1..=4);
    cluster.start([3, 4]).await;
    cluster.network.isolate(2.into());
    cluster.expect(120, &[1, 3, 4], &[]).await;
    cluster.network.heal_all();
    cluster.expect(30, &[1, 3, 4], &[2]).await;
}
