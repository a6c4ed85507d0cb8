//! The health of a node that was removed or is far behind, and calls on it.

use std::time::Duration;

use quorate_raft::error::{AdminError, Misconfiguration, Outcome};
use quorate_raft::members::Change;
use quorate_raft::status::Availability;
use quorate_raft::{Config, Handle, ProposeError, ReadError};
use quorate_transport::faulty::{Faults, LinkQueue};
use tokio::time::{sleep, timeout};

use super::fleet::{Fleet, command, pass, soon, three};

async fn within<T>(millis: u64, call: impl Future<Output = T>) -> T {
    timeout(Duration::from_millis(millis), call).await.expect("a prompt answer")
}

#[tokio::test(start_paused = true)]
async fn a_change_gets_an_exact_answer_when_another_removes_its_caller() {
    for seed in 0..24 {
        let fleet = Fleet::formed(seed, three).await;
        let mut roles = fleet.roles();
        roles.rotate_left(seed as usize % 3);
        let [first, second, third] = roles;
        let mut faults = Faults::default();
        faults.delay = Duration::from_millis(2);
        fleet.links.values().for_each(|links| links.faulty.set(faults));
        let (removal, other) = tokio::join!(
            within(3_000, fleet[first].change_members(Change::new().remove(second))),
            within(3_000, async {
                sleep(Duration::from_millis(seed / 3 * 4)).await;
                fleet[second].change_members(Change::new().remove(first)).await
            })
        );
        pass(2).await;
        let members = fleet[third].members().await.unwrap();
        for (result, removed) in [(removal, second), (other, first)] {
            assert!(
                result.as_ref().err().is_none_or(|error| error.outcome() == Outcome::NotDone),
                "{result:?}"
            );
            assert_eq!(members.get(removed).is_none(), result.is_ok(), "seed {seed}: {result:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_caller_learns_that_its_pending_change_has_finished() {
    let mut fleet = Fleet::formed(0, three).await;
    let [leader, a, b] = fleet.roles();
    let caller = fleet[a].clone();
    let (added, ()) =
        tokio::join!(within(8_000, caller.change_members(Change::new().add_voter(4, ""))), async {
            pass(1).await;
            fleet[b].change_members(Change::new().remove(a)).await.unwrap();
            pass(3).await;
            fleet[leader].transfer_leadership(b).await.unwrap();
            fleet.start([4]).await;
        });
    assert_eq!(added.unwrap().voters().count(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_refuses_calls_promptly_until_it_is_added_again() {
    for (was_down, wait) in [(false, 0), (false, 1), (false, 10), (true, 3)] {
        let mut fleet = Fleet::formed(0, three).await;
        let [leader, a, _] = fleet.roles();
        if was_down {
            fleet.kill(a);
        }
        fleet[leader].change_members(Change::new().remove(a)).await.unwrap();
        pass(wait).await;
        fleet.start(was_down.then_some(a)).await;
        let proposed = within(700, fleet[a].propose(command("x"))).await;
        assert!(matches!(proposed, Err(ProposeError::Misconfigured(Misconfiguration::NotMember { .. }))));
        let changed = within(700, fleet[a].change_members(Change::new().add_learner(9, ""))).await;
        assert!(matches!(changed, Err(AdminError::Misconfigured(Misconfiguration::NotMember { .. }))));
        let read = within(200, fleet[a].read(|_| ())).await;
        assert!(read == Err(ReadError::Misconfigured) || (read.is_ok() && wait <= 1), "{read:?}");
        fleet[leader].change_members(Change::new().add_voter(a, "")).await.unwrap();
        fleet.write(a).await;
        fleet.all_hold(2).await;
    }
}

fn compacting(id: u64) -> Config {
    let mut config = three(id);
    (config.snapshot_after_bytes, config.snapshot_keep_entries) = (1 << 19, 0);
    (config.snapshot_chunk_bytes, config.append_bytes_max) = (1 << 13, 1 << 13);
    config
}

/// Restarts a follower that lacks 512 KiB, behind a link with this many bytes per second.
async fn behind(config: fn(u64) -> Config, is_wiped: bool, bandwidth: u64) -> (Fleet, u64) {
    let mut fleet = Fleet::formed(0, config).await;
    let [leader, a, _] = fleet.roles();
    if is_wiped {
        drop(fleet.wipe(a))
    } else {
        fleet.kill(a)
    }
    for _ in 0..64 {
        fleet[leader].propose(vec![0; 1 << 13]).await.expect("the write succeeds");
    }
    pass(1).await;
    let mut faults = Faults::default();
    (faults.bandwidth, faults.queue) = (Some(bandwidth), LinkQueue::ByLane);
    fleet.links[&leader].faulty.set_peer(a.into(), faults);
    fleet.start([a]).await;
    (fleet, a)
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_far_behind_refuses_calls_as_not_done() {
    for (config, is_wiped) in
        [false, true].into_iter().flat_map(|it| [three, compacting].map(|config| (config, it)))
    {
        let (fleet, a) = behind(config, is_wiped, 40_000).await;
        assert_eq!(within(2_000, fleet[a].propose(command("x"))).await, Err(ProposeError::CatchingUp));
        assert_eq!(within(200, fleet[a].read(|_| ())).await, Err(ReadError::CatchingUp));
        if config(a).append_bytes_max == 1 << 13 {
            within(500, fleet[a].members()).await.unwrap();
        }
        soon(fleet[a].wait(|status| status.applied > 66)).await.unwrap();
        fleet.all_hold(65).await;
    }
}

#[tokio::test(start_paused = true)]
async fn calls_wait_for_a_node_that_catches_up_soon() {
    for (config, is_wiped) in
        [false, true].into_iter().flat_map(|it| [three, compacting].map(|config| (config, it)))
    {
        let (fleet, a) = behind(config, is_wiped, 350_000).await;
        let (written, read) = tokio::join!(fleet[a].propose(command("x")), fleet[a].read(|_| ()));
        assert_eq!((written, read), (Ok(66), Ok(())));
    }
}

async fn until(fleet: &Fleet, id: u64, availability: Availability) {
    soon(fleet[id].wait(|status| status.availability == availability)).await.expect("the node runs");
    let is_stopped = fleet[id].health().map_err(|why| why.is_stopped());
    assert_eq!(is_stopped, if availability == Availability::Ready { Ok(()) } else { Err(false) });
}

#[tokio::test(start_paused = true)]
async fn a_node_is_unhealthy_without_a_majority() {
    for survivor in 0..2 {
        let mut fleet = Fleet::formed(0, three).await;
        let mut roles = fleet.roles();
        roles.swap(0, survivor);
        let [survivor, a, b] = roles;
        until(&fleet, survivor, Availability::Ready).await;
        fleet.kill(a);
        fleet.kill(b);
        until(&fleet, survivor, Availability::NoLeader).await;
        fleet.start([a]).await;
        until(&fleet, survivor, Availability::Ready).await;
        until(&fleet, a, Availability::Ready).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_removed_node_is_unhealthy_until_it_is_added_as_a_learner() {
    let fleet = Fleet::formed(0, three).await;
    let [leader, a, _] = fleet.roles();
    fleet[leader].change_members(Change::new().remove(a)).await.unwrap();
    until(&fleet, a, Availability::NotMember).await;
    pass(60).await;
    assert_eq!(fleet[a].status().availability, Availability::NotMember);
    fleet[leader].change_members(Change::new().add_learner(a, "")).await.unwrap();
    until(&fleet, a, Availability::Ready).await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_node_is_unhealthy_until_it_has_caught_up() {
    for (config, is_wiped) in
        [false, true].into_iter().flat_map(|it| [three, compacting].map(|config| (config, it)))
    {
        let (fleet, a) = behind(config, is_wiped, 40_000).await;
        until(&fleet, a, Availability::Ready).await;
        assert!(fleet[a].status().commit > 64, "wiped: {is_wiped}, {:?}", fleet[a].status());
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_stay_healthy_under_load() {
    let fleet = Fleet::formed(0, three).await;
    pass(1).await;
    for id in (1..=3).cycle().take(90) {
        fleet[id].propose(command("x")).await.unwrap();
        fleet.nodes.values().for_each(|node| assert_eq!(node.health(), Ok(())));
    }
}
