use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// Delay-based congestion control for bulk connections, as a sans-IO state machine.
///
/// TCP alone fills the bottleneck queue, which delays heartbeats even on other connections. Pings interleaved
/// with the data measure queueing delay, and the window shrinks when it rises. This follows LEDBAT (RFC 6817)
/// with the multiplicative decrease of LEDBAT++. The decrease empties the queue, so competing flows can
/// measure the base delay and converge to equal shares. The delay target is a fraction of the round trip.
pub(crate) struct Pace {
    window: usize,
    /// Byte counts: sent in total, sent before the last ping, and acknowledged by the last pong.
    sent: u64,
    pinged: u64,
    heard: u64,
    pings: VecDeque<Ping>,
    /// The minimum round-trip times of this period and the previous one.
    least: [Duration; 2],
    period: Instant,
    round: Round,
    phase: Phase,
    /// The latest round-trip times. Their minimum is used, because a busy CPU delays individual samples.
    lately: [Duration; 3],
}

struct Ping {
    sent: u64,
    at: Instant,
}

/// One round trip's measurements.
struct Round {
    until: u64,
    least: Duration,
    /// Whether the window limited sending.
    was_full: bool,
}

impl Round {
    const fn after(sent: u64) -> Self {
        Self { until: sent + 1, least: Duration::MAX, was_full: false }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The window doubles with each round.
    Starting,
    Steady,
    /// The window was just reduced, which this round's samples do not reflect yet.
    Cut,
}

impl Pace {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            window: WINDOW_INITIAL,
            sent: 0,
            pinged: 0,
            heard: 0,
            pings: VecDeque::new(),
            least: [Duration::MAX; 2],
            period: now,
            round: Round::after(0),
            phase: Phase::Starting,
            lately: [Duration::ZERO; 3],
        }
    }

    /// The free space in the window, in bytes.
    pub(crate) fn room(&self) -> usize {
        self.window.saturating_sub((self.sent - self.heard) as usize)
    }

    /// Records sent bytes. Returns whether a ping must follow them.
    #[must_use]
    pub(crate) fn sent(&mut self, len: usize) -> bool {
        self.sent += len as u64;
        let is_full = self.room() < FRAGMENT_MIN;
        self.round.was_full |= is_full;
        is_full || self.sent - self.pinged >= self.piece() as u64
    }

    /// The maximum bytes between pings. It is a fraction of the window, so that some data is always in
    /// flight.
    pub(crate) fn piece(&self) -> usize {
        (self.window / 4).clamp(FRAGMENT_MIN, PIECE_MAX)
    }

    /// Whether data is in flight without an outstanding ping, which can happen after the window shrinks.
    pub(crate) fn needs_ping(&self) -> bool {
        self.pings.is_empty() && self.sent > self.heard
    }

    /// Records a sent ping.
    pub(crate) fn ping(&mut self, now: Instant) {
        self.pinged = self.sent;
        self.pings.push_back(Ping { sent: self.sent, at: now });
    }

    /// Records the pong for the oldest ping. Returns its round-trip time, or `None` if no ping is
    /// outstanding.
    pub(crate) fn pong(&mut self, now: Instant) -> Option<Duration> {
        let ping = self.pings.pop_front()?;
        let took = now.duration_since(ping.at);
        if now.duration_since(self.period) >= PERIOD {
            self.period = now;
            self.least = [Duration::MAX, self.least[0]];
        }
        self.least[0] = self.least[0].min(took);
        self.round.least = self.round.least.min(took);
        self.lately = [took, self.lately[0], self.lately[1]];
        let came = ping.sent - self.heard;
        self.heard = ping.sent;
        if self.phase == Phase::Starting {
            let standing = self.lately.into_iter().min().unwrap_or(took);
            if standing > self.longest() {
                self.round.least = standing;
                self.turn();
                return Some(took);
            }
            if self.round.was_full {
                self.window = self.window.saturating_add(came as usize);
            }
        }
        if ping.sent >= self.round.until {
            self.turn();
        }
        Some(took)
    }

    /// The base round-trip time, without queueing.
    fn way(&self) -> Duration {
        self.least[0].min(self.least[1])
    }

    /// The round-trip time above which the queueing delay exceeds its target.
    fn longest(&self) -> Duration {
        let way = self.way();
        way.saturating_add((way / 3).clamp(QUEUE_DELAY_MIN, QUEUE_DELAY_MAX))
    }

    /// Ends a round and adjusts the window.
    fn turn(&mut self) {
        let Round { least, was_full, .. } = std::mem::replace(&mut self.round, Round::after(self.sent));
        if self.phase == Phase::Cut {
            self.phase = Phase::Steady;
        } else if least > self.longest() {
            // Slightly below the bandwidth-delay product, so that the queue empties.
            let part = 0.9 * self.way().as_secs_f64() / least.as_secs_f64();
            self.window = ((self.window as f64 * part.max(0.5)) as usize).max(WINDOW_MIN);
            self.phase = Phase::Cut;
        } else if was_full && self.phase == Phase::Steady {
            self.window = self.window.saturating_add((self.window / 16).max(2 * FRAGMENT_MIN));
        }
    }
}

/// Initial and minimum window in bytes. On very slow links, a heartbeat waits behind the minimum.
const WINDOW_INITIAL: usize = 32 << 10;
const WINDOW_MIN: usize = 16 << 10;
/// Minimum fragment size.
pub(super) const FRAGMENT_MIN: usize = 4 << 10;
/// The most bytes between two pings.
const PIECE_MAX: usize = 64 << 10;
/// Bounds of the queueing delay target. The minimum exceeds scheduler wake-up latency.
const QUEUE_DELAY_MIN: Duration = Duration::from_micros(250);
const QUEUE_DELAY_MAX: Duration = Duration::from_millis(25);
/// The base round-trip time expires after one to two periods, because routes change.
const PERIOD: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
