//! Whether a node says that it may stop.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_driver::simulation::{self, DiskStall};
use quorate_raft::handle::{Handle, Replicated};
use quorate_raft::status::Availability;
use quorate_raft::{Change, Config};

use super::fleet::{Fleet, pass, three};

const SECOND: Duration = Duration::from_secs(1);

async fn refusal(fleet: &Fleet, id: u64) -> String {
    fleet[id].safe_to_stop().await.expect_err("it is not safe").to_string()
}

#[tokio::test(start_paused = true)]
async fn each_may_stop_until_another_has_also_in_a_sleeping_group() {
    let sleeping = |id| {
        let mut config = three(id);
        config.sleep_after = Some(SECOND);
        config
    };
    for (config, role) in [three, sleeping].into_iter().flat_map(|config| [(config, 0), (config, 1)]) {
        let mut fleet = Fleet::formed(1, config).await;
        pass(5).await;
        let roles = fleet.roles();
        assert_eq!(roles.map(|id| fleet[id].status().fault_tolerance), [Some(1), None, None]);
        assert_eq!(join_all(roles.map(|id| fleet[id].safe_to_stop())).await, [Ok(()), Ok(()), Ok(())]);
        fleet.kill(roles[role]);
        for reason in join_all(fleet.nodes.keys().map(|id| refusal(&fleet, *id))).await {
            assert!(reason.contains(&format!("node {} does not answer", roles[role])), "{reason}");
        }
        assert!(fleet[roles[2]].until_safe_to_stop(5 * SECOND).await.is_err());
        assert_eq!(fleet[fleet.roles()[0]].status().fault_tolerance, Some(0));
        fleet.start([roles[role]]).await;
        fleet[roles[2]].until_safe_to_stop(5 * SECOND).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn of_all_that_ask_at_once_only_a_minority_stops() {
    let five = |id| Config::new(id).bootstrap(1..=5);
    for (seed, (size, config)) in (0..8).zip([(3, three as fn(_) -> _), (5, five)].into_iter().cycle()) {
        let mut fleet = Fleet::new(seed, config);
        fleet.start(1..=size).await;
        pass(5).await;
        let stops = join_all(fleet.nodes.values().map(|node| node.shutdown_when_safe(10 * SECOND))).await;
        assert_eq!(stops.iter().flatten().count() as u64, size / 2, "{stops:?}");
        fleet.write(1 + stops.iter().position(Result::is_err).unwrap() as u64).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_reservation_holds_the_others_for_its_time() {
    let fleet = Fleet::formed(1, three).await;
    fleet[1].reserve_stop(10 * SECOND).await.unwrap();
    assert!(refusal(&fleet, 2).await.contains("node 1 is about to stop"));
    fleet.write(1).await;
    fleet[2].until_safe_to_stop(10 * SECOND).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_leader_stays_while_its_followers_cannot_elect_another() {
    let fleet = Fleet::formed(1, three).await;
    let [leader, a, b] = fleet.roles();
    fleet.network.cut_one_way(a.into(), b.into());
    assert!(refusal(&fleet, leader).await.contains("do not reach each other"));
    fleet.network.mend_all();
    fleet[leader].safe_to_stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn only_the_node_whose_disk_has_stalled_may_stop_also_in_an_idle_cluster() {
    let (_seeded, stall, mut fleet) =
        (simulation::enter(1), DiskStall::default(), Fleet::formed(1, three).await);
    fleet.kill(3);
    stall.scope(fleet.start([3])).await;
    pass(5).await;
    stall.set(true);
    assert!(refusal(&fleet, 1).await.contains("node 3"));
    fleet[3].safe_to_stop().await.unwrap();
    stall.set(false);
    fleet[1].safe_to_stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_learner_may_stop_and_one_of_two_voters_may_not() {
    let fleet = Fleet::formed(1, three).await;
    fleet[3].change_members(Change::new().add_learner(3, "")).await.unwrap();
    pass(1).await;
    assert!(refusal(&fleet, 1).await.contains("too few"));
    fleet[3].shutdown_when_safe(Duration::ZERO).await.unwrap();
    fleet[3].safe_to_stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_its_leader_does_not_hear_is_unhealthy() {
    let fleet = Fleet::formed(1, three).await;
    let [leader, follower, _] = fleet.roles();
    fleet.network.cut_one_way(follower.into(), leader.into());
    pass(7).await;
    assert_eq!(fleet[follower].status().availability, Availability::LeaderUnreachable);
    fleet.network.mend_all();
    pass(1).await;
    assert_eq!(fleet[follower].health(), Ok(()));
}
