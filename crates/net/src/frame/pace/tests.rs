//! Simulates paced connections in virtual time, on a link with one shared bottleneck queue.

use std::collections::BTreeMap;

use quorate_core::Rng;

use super::*;

#[derive(Clone, Copy)]
struct Link {
    bytes_per_second: f64,
    /// The base round-trip time, and the maximum jitter.
    way: Duration,
    jitter: Duration,
}

struct Outcome {
    /// Each connection's share of the link.
    shares: Vec<f64>,
    /// The round-trip times of heartbeats on other connections, sorted.
    beats: Vec<Duration>,
}

impl Outcome {
    fn used(&self) -> f64 {
        self.shares.iter().sum()
    }

    fn p99(&self) -> Duration {
        self.beats[self.beats.len() * 99 / 100]
    }
}

/// Simulates connections that start one after another and send as much as they may.
fn shared(link: Link, count: usize, seconds: f64) -> Outcome {
    let began = Instant::now();
    let mut rng = Rng::from_seed(7);
    let mut paces: Vec<_> = (0..count).map(|_| Pace::new(began)).collect();
    let mut taken = vec![0; count];
    let mut last = vec![Duration::ZERO; count];
    let mut free = Duration::ZERO;
    let mut beats = Vec::new();
    let mut number = 0;
    // The pending events: a connection's start or pong, or a heartbeat for `None`.
    let mut events = BTreeMap::from([((Duration::ZERO, u64::MAX), None)]);
    events
        .extend((0..count).map(|pace| ((Duration::from_millis(300 * pace as u64), pace as u64), Some(pace))));
    while let Some(((now, _), event)) = events.pop_first().filter(|((now, _), _)| now.as_secs_f64() < seconds)
    {
        let mut trip =
            |free: Duration| free.max(now) + link.way + link.jitter.mul_f64(rng.range(0..1000) as f64 / 1e3);
        let Some(index) = event else {
            beats.push(trip(free) - now);
            events.insert((now + Duration::from_millis(5), u64::MAX), None);
            continue;
        };
        let pace = &mut paces[index];
        pace.pong(began + now);
        while pace.room() >= FRAGMENT_MIN || pace.needs_ping() {
            let len = if pace.room() >= FRAGMENT_MIN { pace.room().min(pace.piece()) } else { 0 };
            taken[index] += len;
            free = free.max(now) + Duration::from_secs_f64(len as f64 / link.bytes_per_second);
            if pace.sent(len) || len == 0 {
                pace.ping(began + now);
                number += 1;
                // A connection delivers in order.
                last[index] = trip(free).max(last[index]);
                events.insert((last[index], number + count as u64), Some(index));
            }
        }
        assert!(!pace.pings.is_empty(), "what is held back waits for something");
    }
    beats.sort();
    let all = link.bytes_per_second * seconds;
    Outcome { shares: taken.into_iter().map(|taken| taken as f64 / all).collect(), beats }
}

const fn link(bytes_per_second: f64, way_us: u64, jitter_us: u64) -> Link {
    let way = Duration::from_micros(way_us);
    let jitter = Duration::from_micros(jitter_us);
    Link { bytes_per_second, way, jitter }
}

#[test]
fn pacing_saturates_any_link_without_filling_its_queue() {
    for (link, queue_ms) in [
        (link(50e6, 10_000, 100), 8),
        (link(50e6, 150, 50), 1),
        (link(1.2e9, 50, 20), 1),
        (link(12.5e6, 30_000, 1_000), 30),
        (link(1.25e6, 1_000, 100), 40),
    ] {
        let outcome = shared(link, 1, 5.0);
        let used = outcome.used();
        let p99 = outcome.p99();
        println!("{:.1} MB/s, {:?}: {used:.3} used, {p99:?}", link.bytes_per_second / 1e6, link.way);
        assert!(used > 0.9, "{used} of the link is used");
        assert!(p99 < link.way + Duration::from_millis(queue_ms), "heartbeats take {p99:?}");
    }
}

#[test]
fn competing_connections_converge_to_equal_shares_and_a_short_queue() {
    let outcome = shared(link(50e6, 10_000, 100), 4, 15.0);
    println!("{:?}, {:?}", outcome.shares, outcome.p99());
    assert!(outcome.used() > 0.9);
    assert!(outcome.shares.iter().all(|share| *share > 0.12), "{:?}", outcome.shares);
    assert!(outcome.p99() < Duration::from_millis(25), "{:?}", outcome.p99());
}
