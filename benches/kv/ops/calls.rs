//! Times the calls of one turn, and makes their keys.

use std::cell::{Cell, RefCell};
use std::fmt::Debug;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use quorate_benches::{Better, setting};
use quorate_core::Rng;
use tokio::time::{Instant, sleep};

use crate::load::CLIENTS;

/// The results of one turn.
#[derive(Clone)]
pub(super) struct Sample {
    pub(super) figures: Vec<Figure>,
}

#[derive(Clone, Copy)]
pub(super) struct Figure {
    pub(super) name: &'static str,
    pub(super) unit: &'static str,
    pub(super) better: Better,
    pub(super) value: f64,
}

impl Sample {
    /// The time of a turn that is one operation.
    pub(super) fn since(start: Instant) -> Self {
        Self { figures: Vec::new() }.with_time("time", start.elapsed())
    }

    pub(super) fn with_time(self, name: &'static str, time: Duration) -> Self {
        self.with_cost(name, "ms", time.as_secs_f64() * 1e3)
    }

    pub(super) fn with_cost(mut self, name: &'static str, unit: &'static str, value: f64) -> Self {
        self.figures.push(Figure { name, unit, better: Better::Lower, value });
        self
    }

    /// Turns the rate of calls into one of keys.
    pub(super) fn with_keys_per_call(mut self, keys: usize) -> Self {
        self.figures[0].value *= keys as f64;
        self.figures[0].unit = "keys/s";
        self
    }
}

/// Has each caller repeat `call` for the time of a turn, and at least once.
pub(super) async fn repeat<T>(callers: impl IntoIterator<Item = T>, call: impl AsyncFn(&mut T)) -> Sample {
    let end = Instant::now() + Duration::from_millis(setting("MILLIS_PER_TURN", 2000));
    repeat_until(callers, || Instant::now() >= end, call).await
}

/// Calls random numbers below `count`, from [`CLIENTS`] callers, for the time of a turn.
pub(super) async fn at_random(count: usize, call: impl AsyncFn(usize)) -> Sample {
    repeat(generators(CLIENTS), async |rng| call(rng.index(count)).await).await
}

/// Calls each number once, with at most `callers` calls in flight.
pub(super) async fn for_each(numbers: Range<usize>, callers: usize, call: impl AsyncFn(usize)) -> Sample {
    let callers = 0..callers.min(numbers.len());
    let numbers = RefCell::new(numbers);
    let call_next = async |_: &mut usize| {
        let number = numbers.borrow_mut().next();
        if let Some(number) = number {
            call(number).await;
        }
    };
    repeat_until(callers, || numbers.borrow().is_empty(), call_next).await
}

/// Returns the rate and the longest call. Each caller has one call in flight.
pub(super) async fn repeat_until<T>(
    callers: impl IntoIterator<Item = T>,
    is_done: impl Fn() -> bool,
    call: impl AsyncFn(&mut T),
) -> Sample {
    let start = Instant::now();
    let count = Cell::new(0);
    let longest = Cell::new(Duration::ZERO);
    let run = async |mut caller| {
        loop {
            let sent = Instant::now();
            call(&mut caller).await;
            longest.set(longest.get().max(sent.elapsed()));
            count.set(count.get() + 1);
            if is_done() {
                break;
            }
        }
    };
    join_all(callers.into_iter().map(&run)).await;
    let value = f64::from(count.get()) / start.elapsed().as_secs_f64();
    let rate = Figure { name: "rate", unit: "ops/s", better: Better::Higher, value };
    Sample { figures: vec![rate] }.with_time("longest", longest.get())
}

/// Repeats `attempt` until it succeeds. Panics if that takes five minutes.
pub(super) async fn eventually<T, E: Debug>(attempt: impl AsyncFn() -> Result<T, E>) -> T {
    let deadline = Instant::now() + Duration::from_secs(300);
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "a call keeps failing: {error:?}"),
        }
        sleep(Duration::from_millis(10)).await;
    }
}

/// Ascending numbers give keys in random order.
pub(super) fn key(prefix: &str, number: usize) -> String {
    format!("{prefix}{:016x}", Rng::from_seed(number as u64).next_u64())
}

/// A prefix that no other turn has.
pub(super) fn new_prefix() -> String {
    format!("turn/{}/", next_number())
}

/// Random bytes, which no store can compress.
pub(super) fn value(number: usize, bytes: usize) -> Vec<u8> {
    let mut rng = Rng::from_seed(number as u64);
    let mut value = vec![0; bytes];
    for word in value.chunks_exact_mut(8) {
        word.copy_from_slice(&rng.next_u64().to_le_bytes());
    }
    value
}

/// One generator for each caller. No two turns repeat each other's choices.
pub(super) fn generators(callers: usize) -> impl Iterator<Item = Rng> {
    (0..callers).map(|_| Rng::from_seed(next_number() as u64))
}

fn next_number() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

pub(super) const VALUE_BYTES: usize = 256;
/// No lease expires during a later row.
pub(super) const TTL: Duration = Duration::from_secs(3600);
