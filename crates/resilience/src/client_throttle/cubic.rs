//! The CUBIC send rate, without locks or I/O.

#[cfg(test)]
mod tests;

use std::time::Duration;

use quorate_core::Time;

use crate::clock::step::SteadyTime;

/// An adaptive client-side send rate: CUBIC (RFC 9438) applied to requests, as in the AWS SDKs' adaptive
/// mode.
///
/// It delays nothing until the server first throttles the client. [`CubicLimiter`](crate::client_throttle::CubicLimiter) is
/// the thread-safe form. The arithmetic uses `libm`, so results match across platforms. See
/// [`Clock`](crate::clock::Clock) for clock steps.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct CubicRate {
    time: SteadyTime,
    throttled: bool,
    fill_rate: f64,
    capacity: f64,
    /// Negative while reservations are waiting.
    tokens: f64,
    filled_at: Time,
    measured: f64,
    /// The half second that is measured, and the requests in it.
    bucket: u64,
    requests: f64,
    last_max: f64,
    last_throttle: Time,
}

const BETA: f64 = 0.7;
const SCALE: f64 = 0.4;
const SMOOTH: f64 = 0.8;
const FILL_MIN: f64 = 0.5;
const CAPACITY_MIN: f64 = 1.0;
const HALF_SECOND: u64 = 500_000_000;

impl CubicRate {
    /// Creates the state of a client that has not been throttled.
    pub(crate) fn new(now: Time) -> Self {
        let time = SteadyTime::starting_at(now);
        let now = time.newest();
        Self {
            time,
            throttled: false,
            fill_rate: 0.0,
            capacity: 0.0,
            tokens: 0.0,
            filled_at: now,
            measured: 0.0,
            bucket: now.as_nanos() / HALF_SECOND,
            requests: 0.0,
            last_max: 0.0,
            last_throttle: now,
        }
    }

    /// Reserves one request and returns how long to wait before sending it. Reservations are served in order.
    pub(crate) fn acquire(&mut self, now: Time) -> Duration {
        if !self.throttled {
            return Duration::ZERO;
        }
        let now = self.time.pass(now);
        self.refill(now);
        self.tokens -= 1.0;
        let nanos = libm::ceil(-self.tokens / self.fill_rate * 1e9);
        if nanos <= 0.0 { Duration::ZERO } else { Duration::from_nanos((nanos as u64).max(1)) }
    }

    /// Returns an unused reservation.
    pub(crate) fn give_back(&mut self) {
        self.tokens = (self.tokens + 1.0).min(self.capacity);
    }

    /// Records a response and whether it was a throttling response.
    pub(crate) fn response(&mut self, now: Time, throttling: bool) {
        let now = self.time.pass(now);
        self.measure(now);
        let wanted = if throttling {
            let rate = if self.throttled { self.measured.min(self.fill_rate) } else { self.measured };
            self.last_max = rate;
            self.last_throttle = now;
            self.throttled = true;
            rate * BETA
        } else {
            Self::curve(self.last_max, now.since(self.last_throttle))
        };
        self.refill(now);
        let rate = wanted.min(2.0 * self.measured);
        self.fill_rate = rate.max(FILL_MIN);
        self.capacity = rate.max(CAPACITY_MIN);
        self.tokens = self.tokens.min(self.capacity);
    }

    /// Returns the allowed requests per second, or `None` before the first throttling response.
    pub(crate) fn per_second(&self) -> Option<f64> {
        self.throttled.then_some(self.fill_rate)
    }

    /// Evaluates the CUBIC curve at time `since` after throttling at `last_max` requests per second.
    ///
    /// It starts at `0.7 * last_max`, regains `last_max` after `cbrt(0.75 * last_max)` seconds, and then
    /// accelerates.
    pub(crate) fn curve(last_max: f64, since: Duration) -> f64 {
        let recovery_seconds = libm::cbrt(last_max * (1.0 - BETA) / SCALE);
        let since_recovery = since.as_secs_f64() - recovery_seconds;
        SCALE * since_recovery * since_recovery * since_recovery + last_max
    }

    fn refill(&mut self, now: Time) {
        let new_tokens = now.since(self.filled_at).as_secs_f64() * self.fill_rate;
        self.tokens = (self.tokens + new_tokens).min(self.capacity);
        self.filled_at = now;
    }

    fn measure(&mut self, now: Time) {
        let bucket = now.as_nanos() / HALF_SECOND;
        self.requests += 1.0;
        if bucket > self.bucket {
            let rate = self.requests / ((bucket - self.bucket) as f64 / 2.0);
            self.measured = rate * SMOOTH + self.measured * (1.0 - SMOOTH);
            self.requests = 0.0;
            self.bucket = bucket;
        }
    }
}
