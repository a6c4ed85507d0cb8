//! Exactly-once commands, leader-stamped time and the serde state machine.

use std::time::Duration;

use proptest::prelude::*;
use quorate_raft::engine::Proposal;
use quorate_raft::error::Outcome;
use quorate_raft::session::SessionId;
use quorate_raft::state_machine::Bytes;
use quorate_raft::state_machine::Checkpoint;
use quorate_raft::{ApplyContext, Config, ProposeError, SerdeStateMachine};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::driver::cluster::Journal;
use crate::group::Group;

#[derive(Default, Serialize, Deserialize, Clone, PartialEq, Debug)]
struct Counter {
    total: u64,
    stamps: Vec<(std::time::SystemTime, Duration)>,
}

impl SerdeStateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, amount: u64, context: &ApplyContext) -> u64 {
        self.stamps.push((context.time(), context.lease_clock()));
        self.total += amount;
        self.total
    }
}

async fn counters(tune: fn(&mut Config)) -> Group<Counter> {
    Group::new(tune, |_| Counter::default()).await
}

fn compacting(config: &mut Config) {
    (config.snapshot_after_bytes, config.snapshot_keep_entries) = (1, 0);
}

#[tokio::test(start_paused = true)]
async fn a_retry_through_any_node_returns_the_first_answer() {
    let group = counters(|_| {}).await;
    let session = group[2].open_session().await.unwrap();
    assert_eq!(session.to_string().parse(), Ok(session));
    let once = |id: u64| group[id].propose_once(session, 1, 5);
    assert_eq!(tokio::join!(once(1), once(1), once(3)), (Ok(5), Ok(5), Ok(5)));
    assert_eq!(group[1].propose(1).await, Ok(6));
    assert_eq!(once(2).await, Ok(5));
    assert_eq!(group[3].propose_once(session, 7, 1).await, Ok(7));
    assert!(matches!(once(2).await, Err(ProposeError::Superseded { sequence: 1, latest: 7, .. })));
    group[1].close_session(session).await.unwrap();
    assert_eq!(group[3].propose_once(session, 7, 1).await, Err(ProposeError::SessionExpired));
    assert_eq!(group[3].propose_once(SessionId::from(9), 1, 1).await, Err(ProposeError::SessionExpired));
    assert_eq!(group[2].read(|counter| counter.total).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_caught_up_by_snapshot_and_restarted_knows_the_answer() {
    let mut group = counters(compacting).await;
    group.hub.isolate(3);
    let session = group[1].open_session().await.unwrap();
    assert_eq!(group[1].propose_once(session, 1, 5).await, Ok(5));
    for _ in 0..50 {
        group[1].propose(1).await.unwrap();
    }
    assert!(group[1].status().first > group[3].status().last.index + 3);
    group.hub.heal();
    assert_eq!(group[3].read(|counter| counter.total).await, Ok(55));
    group.stop(3).await;
    group.start(3, Counter::default()).await.unwrap();
    assert_eq!(group[3].propose_once(session, 1, 5).await, Ok(5));
    assert_eq!(group[3].read(Counter::clone).await, group[1].read(Counter::clone).await);
}

#[tokio::test(start_paused = true)]
async fn a_session_retries_when_the_answer_is_lost() {
    let group = counters(|_| {}).await;
    let mut session = group[2].session().await.unwrap();
    group.hub.cut(1, 2);
    let heal = async {
        sleep(Duration::from_secs(7)).await;
        assert_eq!(group[1].read(|counter| counter.total).await, Ok(5), "the first attempt was applied");
        group.hub.heal();
    };
    assert_eq!(tokio::join!(session.propose(5), heal).0, Ok(5));
    assert_eq!(session.retry(&group[3]).await, Ok(None));
    assert_eq!(group[1].read(|counter| counter.total).await, Ok(5));
}

#[tokio::test(start_paused = true)]
async fn an_unknown_outcome_is_resolved_through_another_node() {
    let group = counters(|_| {}).await;
    let mut session = group[2].session().await.unwrap();
    group.hub.cut(1, 2);
    assert_eq!(session.propose(5).await.unwrap_err().outcome(), Outcome::Unknown);
    assert_eq!(session.retry(&group[3]).await, Ok(Some(5)));

    group.hub.cut(1, 3);
    assert!(timeout(Duration::from_millis(100), session.propose(1)).await.is_err());
    group.hub.heal();
    assert_eq!(session.retry(&group[1]).await, Ok(Some(6)));
}

#[tokio::test(start_paused = true)]
async fn sessions_expire_when_idle_and_are_limited() {
    let group =
        counters(|config| (config.session_timeout, config.sessions_max) = (Duration::from_secs(10), 3)).await;
    let (busy, idle) = (group[1].open_session().await.unwrap(), group[2].open_session().await.unwrap());
    let mut handle = group[3].session().await.unwrap();
    assert_eq!(group[1].open_session().await, Err(ProposeError::Overloaded("sessions_max")));
    for sequence in 1..=3 {
        sleep(Duration::from_secs(6)).await;
        assert_eq!(group[2].propose_once(busy, sequence, 1).await, Ok(sequence));
    }
    assert_eq!(group[1].propose_once(idle, 1, 1).await, Err(ProposeError::SessionExpired));
    assert_eq!(handle.propose(1).await, Ok(4), "the handle opens a new session");
    group[3].open_session().await.unwrap();
    drop(handle);
    group[3].open_session().await.expect("a dropped handle frees its place");
}

#[tokio::test(start_paused = true)]
async fn an_idle_handle_survives_a_lost_first_attempt() {
    let group = counters(|config| config.session_timeout = Duration::from_secs(60)).await;
    let mut session = group[3].session().await.unwrap();
    // The session is about to expire, and then has expired.
    for (total, idle) in [(1, Duration::from_millis(59_990)), (2, Duration::from_secs(100))] {
        sleep(idle).await;
        group.hub.isolate(3);
        let heal = async {
            sleep(Duration::from_millis(50)).await;
            group.hub.heal();
        };
        assert_eq!(tokio::join!(session.propose(1), heal).0, Ok(total));
    }
}

#[tokio::test(start_paused = true)]
async fn all_nodes_see_the_leaders_time_and_lease_clock() {
    let group = counters(|_| {}).await;
    for change_leader in [false, false, true] {
        sleep(Duration::from_secs(100)).await;
        if change_leader {
            group[1].transfer_leadership(2).await.unwrap();
        }
        group[3].propose(1).await.unwrap();
    }
    let stamps = group[1].read(|counter| counter.stamps.clone()).await.unwrap();
    assert_eq!(group[2].read(|counter| counter.stamps.clone()).await.unwrap(), stamps);
    let elapsed: Vec<_> =
        stamps.iter().map(|(_, clock)| (*clock - stamps[0].1).as_secs_f64().round() as u64).collect();
    assert_eq!(elapsed, [0, 100, 200]);
    assert!(stamps[0].0 > std::time::UNIX_EPOCH + Duration::from_secs(1_700_000_000));
    assert_eq!(stamps[2].0.duration_since(stamps[0].0).unwrap().as_secs_f64().round(), 200.0);
}

#[tokio::test(start_paused = true)]
async fn a_simulation_can_fix_the_wall_clock() {
    let start = tokio::time::Instant::now();
    let group = counters(|config| config.start_time = Some(std::time::UNIX_EPOCH)).await;
    group[2].propose(1).await.unwrap();
    assert_eq!(
        group[2].read(|counter| counter.stamps[0].0).await,
        Ok(std::time::UNIX_EPOCH + start.elapsed())
    );
}

#[tokio::test(start_paused = true)]
async fn a_command_that_looks_like_a_session_request_stays_data() {
    let group = Group::new(|_| {}, |_| Journal::default()).await;
    assert!(matches!(group[1].open_session().await, Err(ProposeError::Unsupported(_))), "no response codec");
    let command = Proposal::CloseSession(1.into()).encode();
    for id in [1, 2] {
        group[id].propose(command.clone()).await.unwrap();
    }
    assert_eq!(group[3].read(|journal| journal.0.clone()).await.unwrap(), [command.clone(), command]);
}

proptest! {
    #[test]
    fn a_checkpoint_decodes_only_as_it_was_encoded(at in 0..61usize, byte: u8, tail: Vec<u8>) {
        let mut body = Checkpoint::default().to_bytes()[..61].to_vec();
        body[at] = byte;
        body.extend(&tail[..tail.len() * usize::from(at >= 57)]);
        let bytes = Bytes::from([&body[..], &crc32c::crc32c(&body).to_le_bytes()].concat());
        match Checkpoint::from_bytes(&bytes) {
            Ok(checkpoint) => prop_assert_eq!(checkpoint.to_bytes(), bytes.clone()),
            Err(_) => prop_assert!(at == 24 || at >= 57),
        }
        prop_assert!(Checkpoint::from_bytes(&bytes[1..]).is_err());
    }
}
