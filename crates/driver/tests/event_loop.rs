use std::time::Duration;

use quorate_driver::{Builder, Error, Outcome, StopReason, Time};
use tokio::sync::oneshot;
use tokio::time::{Instant, advance, sleep};

use crate::probe::{Input, ProbeHost, Request, send, start, turn};

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(24 * 3600);

#[tokio::test(start_paused = true)]
async fn a_turn_handles_its_input_in_the_documented_order() {
    let (driver, log) = start(Builder::new());
    send(&driver, Input::Wake(Time::ZERO));
    send(&driver, Input::Store("output"));
    driver.send(Request::AtEndOfTurn(Input::Store("last"))).unwrap();
    send(&driver, Input::Note("request"));
    driver.send(Request::Priority("priority")).unwrap();
    driver.inbox().deliver(Input::Note("first"), 1).unwrap();
    driver.inbox().deliver(Input::Note("second"), 1).unwrap();
    driver.inbox().complete(Input::Note("completion"));
    assert_eq!(driver.shutdown().await, StopReason::Shutdown);
    assert_eq!(
        log.take(),
        [
            "completion",
            "first",
            "second",
            "priority",
            "request",
            "timer at 0ns",
            "shutdown",
            "output",
            "last"
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn full_request_queues_refuse_until_the_next_turn() {
    let (driver, _) = start(Builder::new().requests_max(1));
    send(&driver, Input::Note("fits"));
    let refused = driver.call(Request::Turns).await.unwrap_err();
    assert!(matches!(refused, Error::Full { limit: 1, .. }));
    assert_eq!(refused.outcome(), Outcome::NotDone);
    (0..256).for_each(|_| driver.send(Request::Priority("fits")).unwrap());
    assert!(matches!(driver.send(Request::Priority("over")), Err(Error::Full { limit: 256, .. })));
    sleep(SECOND).await;
    turn(&driver).await;
}

#[tokio::test(start_paused = true)]
async fn messages_are_bounded_by_count_and_bytes() {
    let (driver, log) = start(Builder::new().messages_max(2).message_bytes_max(100));
    let deliver = |note, bytes| driver.inbox().deliver(Input::Note(note), bytes);
    deliver("large", usize::MAX).unwrap();
    assert!(matches!(deliver("lost", 1), Err(Error::Full { limit: 100, .. })));
    turn(&driver).await;
    deliver("a", 1).and(deliver("b", 1)).unwrap();
    assert!(matches!(deliver("lost", 1), Err(Error::Full { limit: 2, .. })));
    turn(&driver).await;
    assert_eq!(log.take(), ["large", "a", "b"]);
    assert_eq!(driver.inbox().messages_dropped(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_moved_deadline_fires_on_time() {
    let (driver, log) = start(Builder::new());
    for seconds in [9, 2, 5] {
        send(&driver, Input::Wake(Time::ZERO + SECOND * seconds));
        turn(&driver).await;
    }
    sleep(DAY).await;
    assert_eq!(log.take(), ["timer at 5s"]);
}

#[tokio::test(start_paused = true)]
async fn the_driver_sleeps_after_400_days_of_uptime() {
    let (driver, log) = start(Builder::new());
    let due = DAY * 400 + SECOND;
    send(&driver, Input::Wake(Time::ZERO + due));
    sleep(due + SECOND).await;
    assert_eq!(log.take(), [format!("timer at {due:?}")]);
    send(&driver, Input::Wake(Time::MAX));
    sleep(DAY * 400).await;
    assert!(turn(&driver).await < 10);
}

#[tokio::test(start_paused = true)]
async fn missed_ticks_are_skipped() {
    let (_driver, log) = start(Builder::new().tick_interval(SECOND));
    sleep(SECOND * 3 / 2).await;
    advance(SECOND * 10).await;
    sleep(SECOND * 3 / 2).await;
    assert_eq!(log.take(), ["tick at 0ns", "tick at 1s", "tick at 11.5s", "tick at 12.5s"]);
}

#[tokio::test(start_paused = true)]
async fn a_zero_tick_interval_does_not_spin() {
    let (driver, _) = start(Builder::new().tick_interval(Duration::ZERO));
    sleep(Duration::from_millis(10)).await;
    assert!(turn(&driver).await <= 12);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_still_reaches_the_host() {
    let (driver, log) = start(Builder::new());
    tokio::select! {
        biased;
        _ = driver.call(Request::Hold) => unreachable!("the host has not run yet"),
        () = async {} => {}
    }
    turn(&driver).await;
    assert_eq!(log.take(), ["caller gone"]);
}

#[tokio::test(start_paused = true)]
async fn a_stop_makes_started_calls_unknown_and_later_ones_not_done() {
    let (driver, _) = start(Builder::new());
    let (held, _) = tokio::join!(driver.call(Request::Hold), driver.shutdown());
    assert_eq!(held.map_err(|error| (error, error.outcome())), Err((Error::Stopped, Outcome::Unknown)));
    assert_eq!(driver.call(Request::Turns).await, Err(Error::NotRunning));
    assert_eq!(driver.inbox().deliver(Input::Timer, 1), Err(Error::NotRunning));
}

#[tokio::test(start_paused = true)]
async fn a_graceful_shutdown_serves_peers_and_a_stuck_close_times_out() {
    let (driver, log) = start(Builder::new().stop_timeout(SECOND * 3));
    let began = Instant::now();
    driver.send(Request::Linger).unwrap();
    let peer = async {
        sleep(SECOND).await;
        assert_eq!(driver.send(Request::Linger), Err(Error::NotRunning));
        driver.inbox().deliver(Input::Store("stop"), 1).unwrap();
    };
    tokio::join!(driver.shutdown(), driver.shutdown(), peer);
    assert_eq!(began.elapsed(), SECOND * 4);
    assert_eq!(log.take(), ["shutdown"]);
}

#[tokio::test(start_paused = true)]
async fn dropping_the_driver_shuts_it_down() {
    let (driver, log) = start(Builder::new());
    let inbox = driver.inbox().clone();
    drop(driver);
    sleep(SECOND).await;
    assert_eq!(log.take(), ["shutdown"]);
    assert_eq!(inbox.deliver(Input::Timer, 1), Err(Error::NotRunning));
}

#[tokio::test(start_paused = true)]
async fn a_stop_skips_the_graceful_shutdown_and_keeps_the_first_reason() {
    let (driver, log) = start(Builder::new());
    driver.inbox().stop(StopReason::Failed("first"));
    driver.inbox().stop(StopReason::Failed("second"));
    assert_eq!(driver.shutdown().await, StopReason::Failed("first"));
    assert!(log.take().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_the_core_is_not_blamed_on_the_storage() {
    let (driver, _) = start(Builder::new());
    send(&driver, Input::Store("poison"));
    assert_eq!(driver.stopped().await, StopReason::Panic("poisoned core".to_owned()));
}

#[test]
fn a_runtime_shutdown_rejects_queued_requests() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let (reply, mut answer) = oneshot::channel();
    let first = runtime();
    let (driver, _) = first.block_on(async { start(Builder::new()) });
    driver.send(Request::Hold(reply)).unwrap();
    drop(first);
    assert_eq!(answer.try_recv(), Ok("rejected"));
    assert_eq!(runtime().block_on(driver.stopped()), StopReason::Runtime);
}

#[tokio::test(start_paused = true)]
async fn a_builders_inbox_works_before_the_start_and_closes_without_one() {
    let (used, unused) = (Builder::<ProbeHost>::new(), Builder::<ProbeHost>::new().inbox().clone());
    assert_eq!(unused.deliver(Input::Timer, 1), Err(Error::NotRunning));
    used.inbox().deliver(Input::Note("early"), 1).unwrap();
    let (driver, log) = start(used);
    turn(&driver).await;
    assert_eq!(log.take(), ["early"]);
}

#[tokio::test(start_paused = true)]
async fn limits_of_zero_admit_one_input() {
    let (driver, core) = start(Builder::new().requests_max(0).messages_max(0).message_bytes_max(0));
    assert_eq!(driver.inbox().deliver(Input::Note("message"), 100), Ok(()));
    send(&driver, Input::Note("request"));
    driver.shutdown().await;
    assert_eq!(core.take(), ["message", "request", "shutdown"]);
}

#[test]
#[should_panic = "timers are disabled"]
fn starting_without_a_timer_panics_in_the_caller() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(async { drop(start(Builder::new())) });
}

/// On this runtime a woken task runs next, so without a yield each request would get its own turn.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn concurrent_callers_share_turns_after_a_lone_caller() {
    let driver = std::sync::Arc::new(start(Builder::new()).0);
    let calls = tokio::spawn(async move {
        turn(&driver).await;
        turn(&driver).await;
        let before = turn(&driver).await;
        let callers = std::iter::repeat_n(driver, 100).map(|driver| async move { turn(&driver).await });
        let turns = tokio::task::JoinSet::from_iter(callers).join_all().await;
        turns.into_iter().max().unwrap() - before
    });
    let turns = calls.await.unwrap();
    assert!(turns < 30, "{turns} turns");
}

#[tokio::test(start_paused = true)]
async fn deferred_input_waits_for_the_next_turn() {
    let (driver, log) = start(Builder::new());
    let complete = async |note| {
        driver.inbox().complete(Input::Note(note));
        sleep(SECOND).await;
        log.take()
    };
    turn(&driver).await;
    assert_eq!(complete("deferred").await, ["deferred"], "without a deadline, no later turn is certain");

    send(&driver, Input::Wake(Time::ZERO + DAY));
    sleep(SECOND).await;
    assert!(complete("deferred").await.is_empty());
    assert_eq!(complete("urgent").await, ["deferred", "urgent"]);

    driver.send(Request::AtEndOfTurn(Input::Note("late"))).unwrap();
    turn(&driver).await;
    assert_eq!(complete("deferred").await, ["late", "deferred"], "the host decided before the last input");

    driver.inbox().deliver(Input::Note("deferred"), 1).unwrap();
    sleep(SECOND).await;
    assert!(log.take().is_empty());
    sleep(DAY).await;
    assert_eq!(log.take(), ["deferred", "timer at 86400s"]);
}
