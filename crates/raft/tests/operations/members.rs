use std::time::Duration;

use quorate_raft::error::{AdminError, Misconfiguration};
use quorate_raft::members::{Change, MemberRole, Members};
use quorate_raft::{Config, NodeId, ProposeError};
use quorate_transport::faulty::Faults;
use tokio::time::Instant;

use super::fleet::{Fleet, command, listed, pass, three};

fn voters(members: &Members) -> Vec<u64> {
    members.voters().map(NodeId::get).collect()
}

#[tokio::test(start_paused = true)]
async fn a_cluster_grows_and_shrinks_with_one_config() {
    let mut fleet = Fleet::new(0, |id| Config::new(id).members([(1, "a:1")]));
    fleet.start(1..=5).await;
    fleet.write(1).await;
    for (caller, a, b) in [(1, 2, 3), (3, 4, 5)] {
        let grown = fleet[caller].change_members(Change::new().add_voter(a, "").add_voter(b, "")).await;
        assert_eq!(voters(&grown.unwrap()), Vec::from_iter(1..=b));
    }
    fleet.wipe(1);
    fleet.start([1]).await;
    fleet.until_voter(1).await;
    fleet.all_hold(1).await;
    fleet[5].transfer_leadership(1).await.unwrap();
    let shrunk = fleet[1].change_members(Change::new().remove(1).remove(2)).await.unwrap();
    assert_eq!((voters(&shrunk), shrunk.nodes.len()), (vec![3, 4, 5], 3));
    assert!(shrunk.leader.unwrap().get() >= 3, "the leader handed over first");
    pass(3).await;
    let refused = fleet[2].propose(command("x")).await;
    assert!(matches!(refused, Err(ProposeError::Misconfigured(Misconfiguration::NotMember { .. }))));
    assert_eq!(fleet[3].members().await.unwrap(), shrunk);
}

#[tokio::test(start_paused = true)]
async fn a_dead_node_is_replaced_in_one_call() {
    let mut fleet = Fleet::formed(0, three).await;
    let [leader, a, b] = fleet.roles();
    fleet.kill(b);
    fleet.start([4]).await;
    let members = fleet[a].change_members(Change::new().add_voter(4, "").remove(b)).await.unwrap();
    assert_eq!(voters(&members), [leader.min(a), leader.max(a), 4]);
    fleet.kill(leader);
    fleet.all_hold(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_voter_that_never_starts_costs_nothing_and_can_be_cancelled() {
    let fleet = Fleet::formed(0, three).await;
    let replace = Change::new().add_voter(9, "typo:1").remove(2);
    assert_eq!(fleet[1].change_members(replace.clone()).await, Err(AdminError::TimedOut));
    let waiting = fleet[1].members().await.unwrap().get(9).unwrap().clone();
    assert_eq!((waiting.role, waiting.lag, waiting.changing), (MemberRole::Learner, None, true));
    let (retried, cancelled) = tokio::join!(fleet[1].change_members(replace), async {
        pass(1).await;
        fleet[3].change_members(Change::new().remove(9)).await
    });
    assert_eq!(retried, Err(AdminError::Superseded));
    assert_eq!(voters(&cancelled.unwrap()), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn of_two_changes_on_one_version_one_wins() {
    let fleet = Fleet::formed(0, three).await;
    let version = fleet[1].members().await.unwrap().version;
    let add = |id| fleet[id].change_members(Change::new().add_learner(id + 5, "").if_version(version));
    match tokio::join!(add(1), add(2)) {
        (Ok(_), Err(error)) | (Err(error), Ok(_)) => {
            assert!(matches!(error, AdminError::VersionMismatch { .. }))
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(fleet[1].members().await.unwrap().nodes.len(), 4);
}

#[tokio::test(start_paused = true)]
async fn invalid_changes_are_refused_and_change_nothing() {
    let mut fleet = Fleet::formed(0, listed).await;
    let [leader, a, b] = fleet.roles();
    fleet.kill(b);
    pass(2).await;
    let before = fleet[a].members().await.unwrap();
    for (change, expected) in [
        (Change::new().remove(9), "node 9 is not a member"),
        (Change::new().set_address(9, "x:1"), "node 9 is not a member"),
        (Change::new().add_voter(2, "x:1"), "node 2 is already a voter"),
        (Change::new().add_voter(4, "b:1"), "node 2 already has that address"),
        (Change::new().add_voter(4, "x\ny"), "control characters"),
        (Change::new().remove(2).add_voter(2, ""), "two roles"),
        (Change::new().remove(leader), "1 healthy voters of 2"),
        (Change::new().remove(1).remove(2).remove(3), "0 healthy voters of 0"),
        ((4..400).fold(Change::new(), |change, id| change.add_learner(id, "")), "fewer members"),
    ] {
        let error = fleet[a].change_members(change).await.unwrap_err().to_string();
        assert!(error.starts_with("not done") && error.contains(expected), "{error}");
    }
    assert_eq!(fleet[a].transfer_leadership(b).await, Err(AdminError::CannotLead(b.into())));
    assert_eq!(fleet[a].members().await.unwrap(), before);
}

#[tokio::test(start_paused = true)]
async fn a_changed_address_reaches_the_transport_and_outlasts_a_stale_config() {
    let mut fleet = Fleet::formed(0, listed).await;
    fleet[1].change_members(Change::new().set_address(2, " moved:1\n")).await.unwrap();
    fleet.all_hold(1).await;
    fleet.kill(3);
    fleet.config = |id| Config::new(id).members([(1, "edited:1"), (2, "b:1"), (3, "c:1")]);
    fleet.start([3]).await;
    fleet.all_hold(1).await;
    let addresses = fleet.links[&3].addresses.lock().unwrap().clone();
    assert_eq!((&*addresses[&1], &*addresses[&2]), ("edited:1", "moved:1"));
    (1..=2).for_each(|id| fleet.kill(id));
    for expected in ["b:1", "moved:1"] {
        tokio::time::sleep(Duration::from_millis(3_900)).await;
        assert_eq!(fleet.links[&3].addresses.lock().unwrap()[&2], expected, "a silent peer is tried at both");
    }
}

#[tokio::test(start_paused = true)]
async fn transfers_and_a_shutdown_fail_no_write_and_need_no_timeout() {
    let fleet = Fleet::formed(0, three).await;
    let mut faults = Faults::default();
    faults.delay = Duration::from_millis(1);
    fleet.links.values().for_each(|links| links.faulty.set(faults));
    let writers = [2, 2, 3, 3].map(|id| {
        let node = fleet[id].clone();
        tokio::spawn(async move {
            for _ in 0..500 {
                let began = Instant::now();
                node.propose(command("x")).await.unwrap();
                assert!(began.elapsed() < Duration::from_millis(100));
            }
        })
    });
    for target in [1, 2, 3, 2, 1] {
        tokio::time::sleep(Duration::from_millis(50)).await;
        fleet[3].transfer_leadership(target).await.unwrap();
        assert_eq!(fleet[target].status().leader, Some(target.into()));
    }
    fleet[1].shutdown().await;
    for writer in writers {
        writer.await.unwrap();
    }
    assert_eq!(fleet[2].read(|journal| journal.0.len()).await, Ok(2_001));
}

#[tokio::test(start_paused = true)]
async fn a_failed_transfer_lets_writes_resume() {
    let mut fleet = Fleet::formed(0, three).await;
    let [leader, a, b] = fleet.roles();
    pass(1).await;
    fleet.kill(b);
    let (result, ()) = tokio::join!(fleet[leader].transfer_leadership(b), fleet.write(a));
    assert_eq!(result, Err(AdminError::TimedOut));
    fleet.write(a).await;
    fleet.all_hold(3).await;
}

#[tokio::test(start_paused = true)]
async fn a_removal_waits_for_a_remaining_voter_that_has_just_died() {
    let mut fleet = Fleet::formed(0, three).await;
    let [leader, a, b] = fleet.roles();
    fleet.kill(a);
    assert_eq!(fleet[leader].change_members(Change::new().remove(b)).await, Err(AdminError::TimedOut));
    fleet.write(b).await;
}
