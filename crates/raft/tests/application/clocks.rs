//! The replicated clocks under wrong wall clocks and frequent leader changes.

use std::time::{Duration, SystemTime};

use quorate_raft::coordination::{Coordinator, LockTable};
use quorate_raft::state_machine::QueryContext;
use quorate_raft::status::Event;
use quorate_raft::{ApplyContext, Config, SerdeStateMachine};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{drain, pass};
use crate::group::Group;

#[derive(Serialize, Deserialize)]
struct Clock;

impl SerdeStateMachine for Clock {
    type Command = ();
    type Response = (SystemTime, Duration);
    fn apply(&mut self, (): (), context: &ApplyContext) -> Self::Response {
        (context.time(), context.lease_clock())
    }
}

impl quorate_raft::client::Queryable for Clock {
    type Query = ();
    type Answer = Option<SystemTime>;

    fn query(&self, (): ()) -> Option<SystemTime> {
        None
    }

    fn query_with_context(&self, (): (), context: &QueryContext) -> Option<SystemTime> {
        Some(context.time())
    }
}

const YEAR: Duration = Duration::from_secs(365 * 86_400);

fn start_at(config: &mut Config, years: u32) {
    config.start_time = Some(SystemTime::UNIX_EPOCH + YEAR * years);
}

/// The replicated time, as years and seconds.
async fn time(group: &Group<Clock>, id: u64) -> (u64, u64) {
    let seconds =
        group[id].propose(()).await.unwrap().0.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    (seconds / YEAR.as_secs(), seconds % YEAR.as_secs())
}

#[tokio::test(start_paused = true)]
async fn one_wrong_clock_neither_freezes_nor_delays_the_time() {
    for years in [51, 1] {
        let mut group = Group::new(|config| start_at(config, 50), |_| Clock).await;
        group.stop(3).await;
        let wrong = group.launch(3, Clock, |config| start_at(config, years)).await.unwrap();
        let mut events = wrong.events();
        wrong.read(|_| ()).await.unwrap();
        group.nodes.insert(3, wrong);
        pass(1).await;
        group[1].transfer_leadership(3).await.unwrap();
        assert!(time(&group, 3).await.0 <= 50);
        pass(1).await;
        let is_reported = drain(&mut events).iter().any(|event| matches!(event, Event::ClockAhead { .. }));
        assert_eq!(is_reported, years > 50);

        group[1].transfer_leadership(2).await.unwrap();
        let (year, before) = time(&group, 1).await;
        pass(10).await;
        assert_eq!((year, time(&group, 1).await), (50, (50, before + 10)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_in_an_idle_cluster_sees_the_leaders_time_which_does_not_go_back() {
    let mut group = Group::new(|config| start_at(config, 50), |_| Clock).await;
    let stamped = group[1].propose(()).await.unwrap().0;
    pass(600).await;
    let last = group[1].status().last;
    group[2].read_with_context(|_, _| ()).await.unwrap();
    assert_eq!(group[1].status().last, last);

    let seen = group[2].read_with_context(|_, context| context.time()).await.unwrap();
    assert_eq!(seen.duration_since(stamped).unwrap().as_secs(), 600);
    assert_eq!(group[2].read_with_context(|_, context| context.time()).await, Ok(seen));
    assert_eq!(group[2].status().last.index, last.index + 1);

    pass(60).await;
    let queried = quorate_raft::client::Client::local(&group[3]).query(()).await.unwrap().unwrap();
    assert_eq!(queried.duration_since(seen).unwrap().as_secs(), 60);

    // The next leader's clock is a year behind.
    group.stop(3).await;
    let behind = group.launch(3, Clock, |config| start_at(config, 49)).await.unwrap();
    behind.read(|_| ()).await.unwrap();
    pass(1).await;
    behind.transfer_leadership(3).await.unwrap();
    assert!(behind.read_with_context(|_, context| context.time()).await.unwrap() >= queried);
    assert!(behind.propose(()).await.unwrap().0 >= queried);
}

#[tokio::test(start_paused = true)]
async fn concurrent_reads_of_the_time_share_one_entry() {
    let group = Group::new(|config| start_at(config, 50), |_| Clock).await;
    pass(60).await;
    let last = group[1].status().last.index;
    let reads = (0..100).map(|_| group[2].read_with_context(|_, context| context.time()));
    futures_util::future::try_join_all(reads).await.unwrap();
    pass(1).await;
    assert_eq!(group[1].status().last.index, last + 1);
}

#[tokio::test(start_paused = true)]
async fn an_operator_resets_a_time_from_the_future() {
    let mut group = Group::new(|config| start_at(config, 51), |_| Clock).await;
    assert_eq!(time(&group, 1).await.0, 51);
    group.tune = |config| start_at(config, 50);
    for id in 1..=3 {
        group.stop(id).await;
    }
    for id in 1..=3 {
        group.start(id, Clock).await.unwrap();
    }
    assert_eq!(time(&group, 2).await.0, 51);
    group[2].reset_time().await.unwrap();
    assert_eq!(time(&group, 3).await.0, 50);
}

#[tokio::test(start_paused = true)]
async fn the_lease_clock_runs_across_leader_changes_but_not_without_a_leader() {
    let group = Group::new(|_| {}, |_| Clock).await;
    let before = group[1].propose(()).await.unwrap().1;
    for leader in [2, 3, 1] {
        pass(10).await;
        group[1].transfer_leadership(leader).await.unwrap();
    }
    (1..=3).for_each(|id| group.hub.isolate(id));
    pass(100).await;
    group.hub.heal();
    let passed = group[1].propose(()).await.unwrap().1 - before;
    assert!((30..32).contains(&passed.as_secs()), "{passed:?}");
}

#[tokio::test(start_paused = true)]
async fn a_dead_holders_lock_expires_although_the_leader_keeps_changing() {
    for term in [1_500, 200].map(Duration::from_millis) {
        let mut group = Group::new(|_| {}, |_| LockTable::default()).await;
        let members = [1, 2, 3].map(|id| Coordinator::new(group[id].clone()));
        let _lease = members[2].lock("job", Duration::from_secs(10)).await.unwrap();
        let granted = Instant::now();
        group.stop(3).await;
        for leader in [2, 1].into_iter().cycle().take(200) {
            if members[0].holder("job").await.unwrap().is_none() {
                break;
            }
            group[1].transfer_leadership(leader).await.unwrap();
            sleep(term).await;
        }
        assert!((10..13).contains(&granted.elapsed().as_secs()), "{:?}", granted.elapsed());
    }
}
