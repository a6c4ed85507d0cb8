//! What each `Handle` must do.

use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use quorate_driver::Handle;
use quorate_driver::handle::{Events, Stop};
use tokio::time::{Instant, sleep, timeout};

/// Checks a running handle and shuts it down. `stimulate` must cause an event and a change of status.
pub(crate) async fn check(handle: &impl Handle, stimulate: impl AsyncFnOnce()) {
    until_healthy(handle).await;
    let (mut changes, mut events) = (handle.watch(), handle.events());
    let first = changes.next().now_or_never().flatten().expect("a watch yields the current status at once");
    assert_eq!(format!("{first:?}"), format!("{:?}", handle.status()));
    assert!(handle.stopped().now_or_never().is_none(), "a running handle has no stop reason");

    soon("the stimulus", stimulate()).await;
    assert!(matches!(soon("an event", events.next()).await, Some(Ok(_))));
    assert!(soon("a change of status", changes.next()).await.is_some());
    check_shutdown(handle).await;
}

/// Checks the rows about stopping.
pub(crate) async fn check_shutdown(handle: &impl Handle) {
    until_healthy(handle).await;
    let (mut changes, mut events, mut last) = (handle.watch(), handle.events(), None);

    // One poll starts a shutdown that continues by itself.
    let _ = handle.shutdown().now_or_never();
    assert!(handle.health().is_err_and(|why| why.is_stopped()), "a stopping handle is not ready");
    let concurrent = async { tokio::join!(handle.stopped(), handle.shutdown(), handle.shutdown()) };
    let (waited, first, second) = soon("concurrent shutdowns", concurrent).await;
    let (repeated, late) =
        soon("a repeated shutdown", async { (handle.shutdown().await, handle.stopped().await) }).await;
    for reason in [waited, first, second, repeated, late] {
        assert!(matches!(reason, Stop::Shutdown), "{reason:?}");
    }

    assert!(handle.health().is_err_and(|why| why.is_stopped()), "a stopped handle is not ready");
    while soon("the end of the events", events.next()).await.is_some() {}
    while let Some(status) = soon("the end of the watch", changes.next()).await {
        last = Some(status);
    }
    let status = format!("{:?}", Some(handle.status()));
    assert_eq!(format!("{last:?}"), status, "a watch ends with the last status");

    let (mut changes, mut events) = (handle.watch(), handle.events());
    assert_eq!(format!("{:?}", soon("the last status", changes.next()).await), status);
    assert!(soon("the end of a late watch", changes.next()).await.is_none());
    assert!(soon("the end of late events", events.next()).await.is_none());
}

/// Checks a handle whose transport `close` shuts down, and then shuts the handle down.
pub(crate) async fn check_closed_transport(handle: &impl Handle, close: impl AsyncFnOnce()) {
    let reason = check_stop(handle, close).await;
    assert!(matches!(reason, Stop::TransportClosed), "{reason:?}");
    assert_eq!(handle.health().unwrap_err().to_string(), "the transport has shut down");
}

/// Checks that a handle stops in each way once `cause` makes its health say so. Shuts it down and returns the
/// reason.
pub(crate) async fn check_stop(handle: &impl Handle, cause: impl AsyncFnOnce()) -> Stop {
    until_healthy(handle).await;
    // Once the status has settled, only the stop can wake the readers.
    sleep(Duration::from_secs(5)).await;
    let (changes, events) = (tokio::spawn(handle.watch().count()), tokio::spawn(handle.events().count()));
    let cause = async {
        sleep(Duration::from_millis(1)).await;
        cause().await;
        while !handle.health().is_err_and(|why| why.is_stopped()) {
            sleep(Duration::from_millis(10)).await;
        }
        Instant::now()
    };
    let ended = async { tokio::join!(handle.stopped(), changes, events) };
    let ((reason, changes, events), unhealthy_at) =
        soon("the stop", async { tokio::join!(ended, cause) }).await;
    assert!(changes.unwrap() > 0 && events.is_ok());
    assert!(unhealthy_at.elapsed() < Duration::from_secs(1), "the stop follows the health closely");

    sleep(PATIENCE).await;
    assert!(handle.health().is_err_and(|why| why.is_stopped()), "the stop is permanent");
    assert_eq!(soon("the end of a late watch", handle.watch().count()).await, 1);
    assert_eq!(soon("the end of late events", handle.events().count()).await, 0);
    let later = async { [handle.stopped().await, handle.shutdown().await, handle.stopped().await] };
    for later in soon("the shutdown", later).await {
        assert_eq!(format!("{later:?}"), format!("{reason:?}"), "the first reason is kept");
    }
    reason
}

/// Checks that a reader that falls behind learns how many events it missed. Each `stimulate` must cause an
/// event.
pub(crate) async fn check_lag(handle: &impl Handle, mut stimulate: impl AsyncFnMut()) {
    until_healthy(handle).await;
    let (mut prompt, mut slow, mut emitted) = (handle.events(), handle.events(), 0);
    while emitted <= BUFFERED_MAX {
        soon("the stimulus", stimulate()).await;
        assert!(matches!(soon("an event", prompt.next()).await, Some(Ok(_))));
        emitted += 1 + count_ready(&mut prompt);
    }
    let Some(Err(lagged)) = soon("the lag", slow.next()).await else {
        panic!("no lag after {emitted} events")
    };
    assert_eq!(lagged.missed + count_ready(&mut slow), emitted);
}

fn count_ready<E>(events: &mut Events<E>) -> u64 {
    let mut count = 0;
    while let Some(event) = tokio::task::unconstrained(events.next()).now_or_never().flatten() {
        assert!(event.is_ok(), "a second lag");
        count += 1;
    }
    count
}

async fn until_healthy(handle: &impl Handle) {
    let healthy = async {
        while handle.health().is_err() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(timeout(PATIENCE, healthy).await.is_ok(), "not healthy: {:?}", handle.health());
}

async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    timeout(PATIENCE, future).await.unwrap_or_else(|_| panic!("timed out waiting for {what}"))
}

/// On the paused clock.
const PATIENCE: Duration = Duration::from_secs(120);
/// The most events that a handle may hold for a slow reader.
const BUFFERED_MAX: u64 = 4096;
