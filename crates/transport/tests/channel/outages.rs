//! A channel whose sends fail, at a round trip of 2 ms.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_transport::channel::ChannelTransport;
use quorate_transport::error::Reason;
use quorate_transport::{CallError, Transport};
use tokio::time::{Instant, sleep};

use super::bus::{Bus, is_greeting};
use super::{ONE, SECOND, TWO, message, serve};

const MILLISECOND: Duration = Duration::from_millis(1);

struct Pair {
    bus: Bus,
    one: ChannelTransport,
    _two: ChannelTransport,
}

impl Pair {
    /// Two connected nodes, whose next heartbeat is over 400 ms away.
    async fn connected() -> Self {
        let mut bus = Bus::default();
        bus.delay = MILLISECOND;
        let one = bus.start(ONE, |config| config.peers.extend([TWO]));
        let two = bus.start(TWO, |config| config.peers.extend([ONE]));
        serve(&two);
        one.call(TWO, message(0)).await.expect("node 2 echoes");
        sleep(20 * MILLISECOND).await;
        Self { bus, one, _two: two }
    }

    async fn time_until_answered(&self) -> Duration {
        let began = Instant::now();
        while self.one.call(TWO, message(0)).await.is_err() {
            sleep(MILLISECOND).await;
        }
        began.elapsed()
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_send_fails_only_the_calls_in_flight_however_often_it_happens() {
    let pair = Pair::connected().await;
    for _ in 0..20 {
        let mut is_first = true;
        pair.bus.fail_if(move |frame| frame.len() > 1000 && std::mem::take(&mut is_first));
        let failed = pair.one.call(TWO, message(1000)).await;
        assert_eq!(failed, Err(CallError::Indeterminate(Reason::Disconnected)));
        let began = Instant::now();
        pair.one.call(TWO, message(0)).await.unwrap();
        assert!(began.elapsed() <= 10 * MILLISECOND, "{:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_outage_is_followed_by_a_shorter_wait() {
    let pair = Pair::connected().await;
    let end = Instant::now() + 100 * MILLISECOND;
    pair.bus.fail_if(move |_| Instant::now() < end);
    let took = pair.time_until_answered().await;
    assert!((100 * MILLISECOND..150 * MILLISECOND).contains(&took), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_handshake_that_is_lost_without_an_error_is_repeated_with_backoff() {
    let pair = Pair::connected().await;
    let mut is_first = true;
    pair.bus.fail_if(move |_| std::mem::take(&mut is_first));
    let end = Instant::now() + 100 * MILLISECOND;
    pair.bus.filter(move |frame| (Instant::now() >= end).then_some(frame));
    let took = pair.time_until_answered().await;
    assert!((100 * MILLISECOND..150 * MILLISECOND).contains(&took), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lasting_failure_slows_the_retries_to_the_heartbeats() {
    for carries_pings in [false, true] {
        let pair = Pair::connected().await;
        let failures = Arc::new(AtomicUsize::new(0));
        let counted = failures.clone();
        pair.bus.fail_if(move |frame| {
            let fails = !carries_pings || frame.len() > 1000 || is_greeting(frame);
            counted.fetch_add(usize::from(fails), Ordering::Relaxed);
            fails
        });
        pair.one.call(TWO, message(1000)).await.unwrap_err();
        sleep(10 * SECOND).await;
        // Each node has 20 heartbeats and 8 retries.
        let failures = failures.load(Ordering::Relaxed);
        assert!((20..=60).contains(&failures), "{failures}");
        pair.bus.fail_if(|_| false);
        assert!(pair.time_until_answered().await <= SECOND / 2 + 10 * MILLISECOND);
    }
}
