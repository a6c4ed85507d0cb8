//! What each `Handle` must do.

use std::time::Duration;

use futures_util::FutureExt;
use quorate_driver::Handle;
use quorate_driver::handle::{Events, Stop};
use tokio::time::{sleep, timeout};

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
    until_healthy(handle).await;
    // Once the status has settled, only the transport can wake the watch.
    sleep(Duration::from_secs(5)).await;
    let mut changes = handle.watch();
    assert!(changes.next().now_or_never().flatten().is_some());
    soon("the transport's shutdown", close()).await;
    assert!(changes.next().now_or_never().flatten().is_some(), "a watch yields for the change of health");
    for _ in 0..2 {
        let why = handle.health().expect_err("the transport is gone");
        assert!(why.is_stopped() && why.to_string() == "the transport has shut down", "{why:?}");
        sleep(PATIENCE).await;
    }
    assert!(matches!(soon("the shutdown", handle.shutdown()).await, Stop::Shutdown));
    while soon("the end of the watch", changes.next()).await.is_some() {}
}

/// Checks that a reader that falls behind learns how many events it missed. Each `stimulate` must cause an event.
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
