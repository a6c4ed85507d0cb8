use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// Delay-based congestion control for bulk connections, as a sans-IO state machine.
///
/// TCP alone fills the bottleneck queue, which delays heartbeats even on other connections. Pings interleaved with the
/// data measure queueing delay, and the window shrinks when it rises. This follows LEDBAT (RFC 6817) with the
/// multiplicative decrease of LEDBAT++. The decrease empties the queue, so competing flows can measure the base delay
/// and converge to equal shares. The delay target is a fraction of the round trip.
pub(crate) struct Pace {
    window: usize,
    /// How many bytes were handed to the stream, how many of those before the last ping, and before the last pong.
    sent: u64,
    pinged: u64,
    heard: u64,
    pings: VecDeque<Ping>,
    /// The least round trip of this period and of the one before.
    least: [Duration; 2],
    period: Instant,
    round: Round,
    phase: Phase,
    /// The last round trips, of which the shortest counts: a busy processor delays single ones.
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
    /// Whether the window held anything back.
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
    /// The window was cut, which this round can't show yet.
    Cut,
}

impl Pace {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            window: WINDOW_FIRST,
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

    /// How many bytes may be handed to the stream.
    pub(crate) fn room(&self) -> usize {
        self.window.saturating_sub((self.sent - self.heard) as usize)
    }

    /// Notes that bytes were handed to the stream. Says whether a ping has to follow them.
    #[must_use]
    pub(crate) fn sent(&mut self, len: usize) -> bool {
        self.sent += len as u64;
        let is_full = self.room() < CRUMB;
        self.round.was_full |= is_full;
        is_full || self.sent - self.pinged >= self.piece() as u64
    }

    /// How many bytes go at once at most, with a ping behind them: a part of the window, so that there is always some on its
    /// way while the next are handed over.
    pub(crate) fn piece(&self) -> usize {
        (self.window / 4).clamp(CRUMB, PIECE_MAX)
    }

    /// Whether data is in flight without an outstanding ping, which can happen after the window shrinks.
    pub(crate) fn needs_ping(&self) -> bool {
        self.pings.is_empty() && self.sent > self.heard
    }

    /// Notes that a ping was handed to the stream.
    pub(crate) fn ping(&mut self, now: Instant) {
        self.pinged = self.sent;
        self.pings.push_back(Ping { sent: self.sent, at: now });
    }

    /// The oldest ping was answered: says how long that took, or `None` if there is none.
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

    /// The round trip above which the queue is too long.
    fn longest(&self) -> Duration {
        let way = self.way();
        way.saturating_add((way / 3).clamp(QUEUE_LEAST, QUEUE_MOST))
    }

    /// A round is over.
    fn turn(&mut self) {
        let Round { least, was_full, .. } = std::mem::replace(&mut self.round, Round::after(self.sent));
        if self.phase == Phase::Cut {
            self.phase = Phase::Steady;
        } else if least > self.longest() {
            // Slightly below the bandwidth-delay product, so that the queue empties.
            let part = 0.9 * self.way().as_secs_f64() / least.as_secs_f64();
            self.window = ((self.window as f64 * part.max(0.5)) as usize).max(WINDOW_LEAST);
            self.phase = Phase::Cut;
        } else if was_full && self.phase == Phase::Steady {
            self.window = self.window.saturating_add((self.window / 16).max(2 * CRUMB));
        }
    }
}

/// Initial and minimum window in bytes. On very slow links, a heartbeat waits behind the minimum.
const WINDOW_FIRST: usize = 32 << 10;
const WINDOW_LEAST: usize = 16 << 10;
/// Minimum fragment size.
pub(super) const CRUMB: usize = 4 << 10;
/// The most bytes between two pings.
const PIECE_MAX: usize = 64 << 10;
/// Bounds of the queueing delay target. The minimum exceeds scheduler wake-up latency.
const QUEUE_LEAST: Duration = Duration::from_micros(250);
const QUEUE_MOST: Duration = Duration::from_millis(25);
/// The base round-trip time expires after one to two periods, because routes change.
const PERIOD: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
