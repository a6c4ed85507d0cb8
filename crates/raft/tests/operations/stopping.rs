//! Whether a node says that it may stop.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_driver::simulation::{self, DiskStall};
use quorate_raft::handle::{Handle, Replicated};
use quorate_raft::members::Change;
use quorate_raft::state_machine::RestoreError;
use quorate_raft::status::Availability;
use quorate_raft::storage::Memory;
use quorate_raft::{Config, Node, StateMachine};
use quorate_transport::MemoryNetwork;
use quorate_transport::faulty::Faults;
use tokio::time::{advance, sleep, timeout};

use super::fleet::{Fleet, command, pass, three};

const SECOND: Duration = Duration::from_secs(1);

fn sleeping(id: u64) -> Config {
    let mut config = three(id);
    config.sleep_after = Some(SECOND);
    config
}

async fn refusal(fleet: &Fleet, id: u64) -> String {
    fleet[id].safe_to_stop().await.expect_err("it is not safe").to_string()
}

#[tokio::test(start_paused = true)]
async fn each_may_stop_until_another_has_also_in_a_sleeping_group() {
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
    let five = |id| Config::new(id).members((1..=5).map(|id| (id, "")));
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
    fleet.network.heal_all();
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
    pass(5).await;
    assert_eq!(fleet[fleet.roles()[0]].status().fault_tolerance, Some(0));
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
    fleet.network.heal_all();
    pass(1).await;
    assert_eq!(fleet[follower].health(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn health_fails_steadily_while_calls_do_not_reach_a_sleeping_leader() {
    let fleet = Fleet::formed(1, sleeping).await;
    let [leader, follower, _] = fleet.roles();
    pass(3).await;
    fleet.network.cut_one_way(follower.into(), leader.into());
    for tenths in 0..300 {
        assert!(!matches!(timeout(SECOND / 10, fleet[follower].read(|_| ())).await, Ok(Ok(()))));
        assert!(tenths < 62 || fleet[follower].health().is_err(), "{tenths}");
    }
}

#[tokio::test(start_paused = true)]
async fn health_fails_while_proposals_time_out_although_the_link_works_between_them() {
    let fleet = Fleet::formed(1, three).await;
    let [leader, follower, _] = fleet.roles();
    for second in 0..20 {
        fleet.links[&follower].faulty.partition([leader.into()]);
        let node = fleet[follower].clone();
        tokio::spawn(async move { node.propose(command("lost")).await });
        sleep(SECOND / 10).await;
        fleet.links[&follower].faulty.heal();
        sleep(9 * SECOND / 10).await;
        assert_eq!(fleet[follower].health().is_err(), second >= 5, "{second}");
    }
    fleet.write(follower).await;
    assert_eq!(fleet[follower].health(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_change_that_needs_a_reserved_node_waits() {
    for (config, role) in [three, sleeping].into_iter().flat_map(|config| [(config, 0), (config, 1)]) {
        let mut fleet = Fleet::formed(1, config).await;
        let roles = fleet.roles();
        fleet[roles[role]].reserve_stop(60 * SECOND).await.unwrap();
        pass(5).await;
        assert_ne!(fleet.roles()[0], roles[role]);
        assert!(timeout(5 * SECOND, fleet[1].change_members(Change::new().remove(roles[2]))).await.is_err());
        fleet.kill(roles[role]);
        fleet.write(roles[1 - role]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_reserved_learner_is_promoted_only_afterwards() {
    let fleet = Fleet::formed(1, three).await;
    fleet[3].change_members(Change::new().add_learner(3, "")).await.unwrap();
    pass(1).await;
    fleet[3].reserve_stop(6 * SECOND).await.unwrap();
    assert!(timeout(5 * SECOND, fleet[1].change_members(Change::new().add_voter(3, ""))).await.is_err());
    fleet.until_voter(3).await;
}

#[tokio::test(start_paused = true)]
async fn a_distant_voter_counts_and_one_far_behind_does_not() {
    let (fleet, mut faults) = (Fleet::formed(1, three).await, Faults::default());
    let [leader, near, far] = fleet.roles();
    pass(1).await;
    faults.delay = SECOND / 10;
    fleet.links[&leader].faulty.set_peer(far.into(), faults);
    for _ in 0..100 {
        fleet.write(leader).await;
        sleep(SECOND / 50).await;
        assert_eq!(fleet[leader].status().fault_tolerance, Some(1));
    }
    fleet[near].safe_to_stop().await.unwrap();
    faults.bandwidth = Some(100_000);
    fleet.links[&leader].faulty.set_peer(far.into(), faults);
    for _ in 0..100 {
        fleet[leader].propose(vec![0; 16_000]).await.unwrap();
    }
    assert!(refusal(&fleet, near).await.contains("catching up"));
    assert!(fleet[far].propose("").await.is_err());
    pass(1).await;
    assert!(fleet[far].health().is_err());
}

/// Each command waits for the lock.
struct Gated(Arc<Mutex<()>>);

impl StateMachine for Gated {
    type Command = Bytes;
    type Response = ();

    fn apply(&mut self, batch: Vec<Bytes>) -> Vec<()> {
        batch.iter().map(|_| drop(self.0.lock())).collect()
    }

    fn snapshot(&self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: Bytes) -> Result<(), RestoreError> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
#[expect(clippy::await_holding_lock, reason = "the lock stalls the state machine's thread")]
async fn a_voter_whose_state_machine_has_stalled_does_not_count() {
    let (network, gate, mut nodes) = (MemoryNetwork::new(1.into()), Arc::new(Mutex::new(())), Vec::new());
    for id in 1..=3u64 {
        let (mut config, machine) = (three(id), Gated(if id == 3 { gate.clone() } else { Arc::default() }));
        config.apply_on_thread = id == 3;
        let transport = Arc::new(network.join(id.into()));
        nodes.push(Node::start(config, Memory::new(u128::from(id)), machine, transport).await.unwrap());
    }
    pass(5).await;
    nodes[0].transfer_leadership(1).await.unwrap();
    let stall = gate.lock().unwrap();
    // A blocked thread keeps a paused clock from advancing by itself.
    let clock = tokio::spawn(async {
        loop {
            advance(SECOND / 200).await;
        }
    });
    nodes[0].propose("").await.unwrap();
    pass(1).await;
    let reason = nodes[0].safe_to_stop().await.unwrap_err().to_string();
    assert!(reason.contains("node 3 has not applied"), "{reason}");
    clock.abort();
    drop(stall);
    nodes[0].until_safe_to_stop(10 * SECOND).await.unwrap();
}
