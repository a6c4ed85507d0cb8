//! Synthetic heartbeat traces.

use std::f64::consts::PI;
use std::fmt;
use std::time::Duration;

use quorate_core::{Rng, Time};

use super::Trace;
use crate::detector::Beat;

/// Synthetic network models for generating traces, each with a 100 ms heartbeat interval.
///
/// No single classical detector is best on all five.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub enum Kind {
    /// A LAN: sub-millisecond delay, one heartbeat in 1,000 up to a few milliseconds late, and almost no
    /// loss.
    Lan,
    /// An intercontinental link: 140 ms delay with a heavy tail, and 0.4% loss in bursts. Modelled on the
    /// Japan-Switzerland measurements of Hayashibara et al. 2004.
    Wan,
    /// A LAN whose sender pauses about 60 times per hour, for a median of 300 ms and sometimes many seconds.
    /// Overdue heartbeats are then sent in a burst.
    Gc,
    /// Latency and jitter change abruptly about every ten minutes, as after a route change.
    Shift,
    /// Gossip: independent, exponentially distributed intervals with a mean of 100 ms.
    Gossip,
}

impl Kind {
    /// All network models.
    pub const ALL: [Self; 5] = [Self::Lan, Self::Wan, Self::Gc, Self::Shift, Self::Gossip];

    /// Generates the arrivals of `count` sent heartbeats. A seed gives the same trace on any machine.
    pub fn generate(self, seed: u64, count: u64) -> Trace {
        let mut random = Sampler(Rng::from_seed(seed ^ ((self as u64 + 1) << 56)));
        let mut trace = Trace::new(INTERVAL);
        match self {
            Self::Lan => lan(&mut random, count, &mut trace),
            Self::Wan => wan(&mut random, count, &mut trace),
            Self::Gc => gc(&mut random, count, &mut trace),
            Self::Shift => shift(&mut random, count, &mut trace),
            Self::Gossip => gossip(&mut random, count, &mut trace),
        }
        trace
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lan => "lan",
            Self::Wan => "wan",
            Self::Gc => "gc",
            Self::Shift => "shift",
            Self::Gossip => "gossip",
        })
    }
}

fn lan(random: &mut Sampler, count: u64, trace: &mut Trace) {
    for seq in 1..=count {
        let delay = random.lan_delay();
        if !random.chance(1e-6) {
            arrive(trace, seq, seq as f64 * MS_INTERVAL + delay);
        }
    }
}

fn wan(random: &mut Sampler, count: u64, trace: &mut Trace) {
    let mut burst = 0u64;
    let mut last = 0.0f64;
    for seq in 1..=count {
        let jitter = random.log_normal(5.0, 0.9);
        let spike = if random.chance(4e-3) { random.log_normal(120.0, 0.9).min(60_000.0) } else { 0.0 };
        // The path keeps the order, so that a spike holds up what comes after it.
        let at = (seq as f64 * MS_INTERVAL + 140.0 + jitter + spike).max(last);
        if burst > 0 {
            burst -= 1;
            continue;
        }
        if random.chance(2.5e-3) {
            burst = (random.pareto(1.0, 2.2).min(1_000.0) as u64).saturating_sub(1);
            continue;
        }
        last = at;
        arrive(trace, seq, at);
    }
}

fn gc(random: &mut Sampler, count: u64, trace: &mut Trace) {
    let mut pause_at = random.exponential(60_000.0);
    let mut pause_end = 0.0;
    for seq in 1..=count {
        let due = seq as f64 * MS_INTERVAL;
        while due > pause_at {
            pause_end = pause_at + random.log_normal(300.0, 1.05).min(60_000.0);
            pause_at = pause_end + random.exponential(60_000.0);
        }
        let delay = random.lan_delay();
        arrive(trace, seq, due.max(pause_end) + delay);
    }
}

fn shift(random: &mut Sampler, count: u64, trace: &mut Trace) {
    let mut latency = 60.0;
    let mut jitter = 8.0;
    let mut until = 0.0;
    for seq in 1..=count {
        let due = seq as f64 * MS_INTERVAL;
        if due > until {
            latency = 20.0 + 130.0 * random.uniform();
            jitter = random.log_normal(9.0, 0.7).min(30.0);
            until = due + random.exponential(600_000.0);
        }
        let at = due + (latency + jitter * random.normal()).max(1.0);
        if !random.chance(1e-6) {
            arrive(trace, seq, at);
        }
    }
}

fn gossip(random: &mut Sampler, count: u64, trace: &mut Trace) {
    let mut at = 0.0;
    for seq in 1..=count {
        at += random.exponential(MS_INTERVAL);
        arrive(trace, seq, at);
    }
}

/// The trace drops an arrival that a later heartbeat has overtaken, as a monitor does.
fn arrive(trace: &mut Trace, seq: u64, at_ms: f64) {
    trace.record(Beat::new(Time::from_nanos((at_ms * 1e6) as u64), seq));
}

/// Samples the distributions with `libm`, so that a seed gives the same numbers on each platform.
struct Sampler(Rng);

impl Sampler {
    /// Above zero, at most one.
    fn uniform(&mut self) -> f64 {
        ((self.0.next_u64() >> 11) + 1) as f64 / (1u64 << 53) as f64
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.uniform() <= probability
    }

    fn exponential(&mut self, mean: f64) -> f64 {
        -mean * libm::log(self.uniform())
    }

    fn normal(&mut self) -> f64 {
        libm::sqrt(-2.0 * libm::log(self.uniform())) * libm::cos(2.0 * PI * self.uniform())
    }

    fn log_normal(&mut self, median: f64, sigma: f64) -> f64 {
        median * libm::exp(sigma * self.normal())
    }

    fn pareto(&mut self, least: f64, exponent: f64) -> f64 {
        least * libm::pow(self.uniform(), -1.0 / exponent)
    }

    /// Milliseconds.
    fn lan_delay(&mut self) -> f64 {
        let hiccup = if self.chance(1e-3) { self.exponential(0.8) } else { 0.0 };
        self.log_normal(0.25, 0.25) + hiccup
    }
}

const MS_INTERVAL: f64 = 100.0;
const INTERVAL: Duration = Duration::from_millis(100);
