//! Lease reads and sequential reads.

use std::time::Duration;

use proptest::prelude::*;
use quorate_raft::members::Change;
use quorate_raft::recovery::force_recover;
use quorate_raft::session::ReadToken;
use quorate_raft::state_machine::{Command, Typed};
use quorate_raft::{Config, Node, ReadError};
use tokio::time::{Instant, sleep};

use super::fleet::{Fleet, Journal, pass, three};

fn leased(id: u64) -> Config {
    let mut config = three(id);
    config.lease_drift_ppm = Some(50_000);
    config
}

async fn lease_read(node: &Node<Journal>) -> Result<usize, ReadError> {
    node.lease_read(|journal| journal.0.len()).await
}

async fn read_at(node: &Node<Journal>, token: &mut ReadToken) -> Result<usize, ReadError> {
    node.sequential_read(token, |journal| journal.0.len()).await
}

/// Stops both followers, and returns what the leader then answers.
async fn read_alone(fleet: &mut Fleet) -> Result<usize, ReadError> {
    let [leader, a, b] = fleet.roles();
    fleet.kill(a);
    fleet.kill(b);
    lease_read(&fleet[leader]).await
}

#[tokio::test(start_paused = true)]
async fn a_leader_answers_alone_until_its_lease_ends() {
    let mut fleet = Fleet::formed(1, leased).await;
    let [leader, ..] = fleet.roles();
    assert_eq!(read_alone(&mut fleet).await, Ok(1));
    sleep(Duration::from_millis(286)).await;
    assert_eq!(lease_read(&fleet[leader]).await, Err(ReadError::TimedOut));
}

#[tokio::test(start_paused = true)]
async fn piggybacked_commits_wait_for_a_heartbeat_unless_a_follower_has_callers() {
    let piggybacking = |id| {
        let mut config = leased(id);
        config.piggyback_commits = true;
        config
    };
    let fleet = Fleet::formed(1, piggybacking).await;
    let [leader, a, b] = fleet.roles();
    let length = async |id: u64| fleet[id].local(|journal| journal.0.len()).await.unwrap();
    pass(1).await;
    let start = Instant::now();
    fleet[leader].propose("x").await.unwrap();
    assert_eq!((length(a).await, lease_read(&fleet[a]).await), (1, Ok(2)));
    fleet[b].propose("y").await.unwrap();
    assert_eq!(start.elapsed(), Duration::ZERO);

    pass(1).await;
    fleet[leader].propose("z").await.unwrap();
    sleep(Duration::from_millis(1)).await;
    assert_eq!(length(b).await, 3);
    sleep(three(1).heartbeat_interval).await;
    assert_eq!(length(b).await, 4);
}

#[tokio::test(start_paused = true)]
async fn a_linearizable_read_does_not_use_the_lease() {
    let mut fleet = Fleet::formed(1, leased).await;
    let [leader, ..] = fleet.roles();
    assert_eq!(read_alone(&mut fleet).await, Ok(1));
    assert_eq!(fleet[leader].read(|_| ()).await, Err(ReadError::TimedOut));
}

#[tokio::test(start_paused = true)]
async fn without_grants_a_lease_read_needs_a_quorum() {
    let only_node_1: fn(u64) -> Config = |id| if id == 1 { leased(id) } else { three(id) };
    for config in [three, only_node_1] {
        let mut fleet = Fleet::formed(2, config).await;
        fleet[1].transfer_leadership(1).await.unwrap();
        pass(1).await;
        for id in 1..=3 {
            assert_eq!(lease_read(&fleet[id]).await, Ok(1));
        }
        assert_eq!(read_alone(&mut fleet).await, Err(ReadError::TimedOut));
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_uses_the_lease_of_its_leader() {
    let mut fleet = Fleet::formed(3, leased).await;
    let [leader, a, b] = fleet.roles();
    fleet.start([4]).await;
    fleet[leader].change_members(Change::new().add_learner(4, "")).await.unwrap();
    fleet.all_hold(1).await;
    fleet.kill(a);
    fleet.kill(b);
    assert_eq!(lease_read(&fleet[4]).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn restarted_voters_keep_their_grants_under_a_new_config() {
    let mut fleet = Fleet::formed(4, |id| {
        let mut config = leased(id);
        config.election_timeout_min = Duration::from_secs(2);
        config.election_timeout_max = Duration::from_secs(3);
        config
    })
    .await;
    let ([leader, a, b], granted) = (fleet.roles(), Instant::now());
    [leader, a, b].into_iter().for_each(|id| fleet.kill(id));
    fleet.config = three;
    fleet.start([a, b]).await;
    fleet[a].wait(|status| status.leader.is_some()).await.unwrap();
    assert!(granted.elapsed() >= Duration::from_secs(2), "{:?}", granted.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_transfer_does_not_wait_for_the_lease() {
    let mut fleet = Fleet::formed(5, leased).await;
    let ([leader, target, _], began) = (fleet.roles(), Instant::now());
    fleet[leader].transfer_leadership(target).await.unwrap();
    assert!(began.elapsed() < Duration::from_millis(200), "{:?}", began.elapsed());
    fleet.write(target).await;
    assert_eq!(lease_read(&fleet[leader]).await, Ok(2));
    assert_eq!(read_alone(&mut fleet).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_token_makes_a_stale_node_wait_and_needs_no_leader() {
    let mut fleet = Fleet::formed(6, three).await;
    let [leader, writer, stale] = fleet.roles();
    let old = fleet[stale].read_token();
    fleet.kill(stale);
    fleet.write(writer).await;
    let mut token: ReadToken = fleet[writer].read_token().to_string().parse().unwrap();
    assert!(ReadToken::default() < old && old < token);

    fleet.kill(leader);
    pass(2).await;
    assert_eq!(read_at(&fleet[writer], &mut token).await, Ok(2));
    fleet.kill(writer);
    fleet.start([stale]).await;
    let before = token;
    assert_eq!(read_at(&fleet[stale], &mut token).await, Err(ReadError::TimedOut));
    assert_eq!(token, before);
    fleet.start([writer]).await;
    assert_eq!(read_at(&fleet[stale], &mut token).await, Ok(2));

    let mut new = ReadToken::default();
    assert_eq!(read_at(&fleet[stale], &mut new).await, Ok(2));
    assert!(new >= before);
}

#[tokio::test(start_paused = true)]
async fn a_token_from_the_future_delays_no_other_read() {
    let fleet = Fleet::formed(7, three).await;
    let mut future = format!("{}ffff", fleet[1].read_token()).parse().unwrap();
    let began = Instant::now();
    let (waiting, ()) = tokio::join!(read_at(&fleet[1], &mut future), async {
        fleet.all_hold(1).await;
        assert!(began.elapsed() < Duration::from_secs(1));
    });
    assert_eq!(waiting, Err(ReadError::TimedOut));
}

#[tokio::test(start_paused = true)]
async fn another_cluster_and_a_recovered_one_refuse_a_token() {
    let (mut fleet, other) = (Fleet::formed(8, three).await, Fleet::formed(9, three).await);
    let mut token = fleet[1].read_token();
    assert_eq!(read_at(&other[1], &mut token).await, Err(ReadError::ForeignToken));
    assert_eq!(token.partial_cmp(&other[1].read_token()), None);

    (1..=3).for_each(|id| fleet.kill(id));
    force_recover(fleet.disks[&1].clone(), 1).unwrap();
    fleet.start([1]).await;
    assert_eq!(read_at(&fleet[1], &mut token).await, Err(ReadError::ForeignToken));
}

#[tokio::test(start_paused = true)]
async fn a_token_serializes() {
    let token = Fleet::formed(10, three).await[1].read_token();
    assert_eq!(Typed::<ReadToken>::decode(Typed(token).encode().unwrap()).unwrap().0, token);
}

#[test]
fn a_drift_bound_out_of_range_is_refused() {
    let mut config = Config::new(1);
    config.lease_drift_ppm = Some(250_001);
    assert_eq!(
        config.check().unwrap_err().to_string(),
        "invalid config: `lease_drift_ppm` is 250001; allowed: at most 250000"
    );
}

proptest! {
    #[test]
    fn only_the_text_of_a_token_parses(text in "[012]?-[+0-9a-gA]{0,17}-[+0-9a-g]{0,17}|\\PC*") {
        if let Ok(token) = text.parse::<ReadToken>() {
            prop_assert_eq!(token.to_string(), text);
        }
    }

    #[test]
    fn a_token_of_any_position_parses(instance: u64, index in 1u64..) {
        let text = format!("1-{instance:x}-{index:x}");
        prop_assert_eq!(text.parse::<ReadToken>().unwrap().to_string(), text);
    }
}
