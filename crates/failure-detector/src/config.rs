use std::time::Duration;

use crate::detector::SECOND;
use crate::monitor::EARLY_PARTS;
use crate::{Adaptive, AnyDetector, Custom, Error, Method, Phi, PhiConfig};

/// How peers are watched, in the terms in which one chooses: how many false alarms one can live with, or how
/// soon a failure must be known. The other of the two follows, and is reported ([`Quality`](crate::Quality)).
///
/// ```
/// use std::time::Duration;
/// use quorate_failure_detector::Config;
/// // A false alarm moves a leader: once an hour is enough. Detection is as quick as the network allows.
/// let leaders = Config::for_mistakes_per_hour(1.0);
/// // A lease must have ended after three seconds: suspicion comes within them, at whatever rate of mistakes.
/// let leases = Config::for_detection_within(Duration::from_secs(3));
/// assert!(leases.interval < leaders.interval);
/// ```
#[derive(Clone, PartialEq, Debug)]
pub struct Config {
    /// How often heartbeats are sent, 1 ms to 1 hour; the same on every node. 1 s by default. Detection takes at
    /// least one interval, and mostly little more on a good network; each halving doubles the traffic, a
    /// datagram of some 60 bytes a peer.
    pub interval: Duration,
    /// What to hold to. One mistake an hour and peer by default.
    pub aim: Aim,
    /// How long to wait for the first heartbeat of a peer from when it is watched; at least `interval`. 10 s by default,
    /// and three intervals or the time to detect if that is more: peers start together and find each other slowly.
    pub first_wait: Duration,
    /// The longest wait for a heartbeat, whatever the aim; above `interval`. 60 s by default, and five intervals if that is
    /// more. With it, every crash is detected, however bad the network was before.
    pub detection_max: Duration,
    /// A pause that is allowed for until history speaks. 3 s by default: a garbage collector's, or a virtual machine's
    /// that moves. It fades with the beats that come without one. Only for [`Adaptive`], which aims in mistakes take.
    pub pause: Duration,
    /// By how much more than an interval every heartbeat is waited for at least, up to `detection_max`. 5 ms by default: what
    /// timers and schedulers of healthy machines are late by at either end. On a network that keeps its time to microseconds,
    /// all the mistakes that are allowed would else be made to know of a crash a few milliseconds sooner. Only where the aim is in
    /// mistakes: a level is taken as it is.
    pub margin_min: Duration,
    /// How late this process may be woken before it counts as paused itself, above zero. 250 ms by default, and never
    /// more than half an interval, or 5 ms if that is more. A paused process suspects nobody for its own pause: every peer
    /// is waited for anew. Too small, and a busy machine suspects late. After a shorter stall, of more than 2 ms, a peer that
    /// is due is given as long again, so that what came meanwhile can be read.
    pub local_pause: Duration,
    /// Peers that can be watched, 1 to a million. 10,000 by default. Each takes some 10 kB.
    pub peers_max: usize,
}

/// What a [`Config`] holds to.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Aim {
    /// At most so many wrong suspicions an hour of each peer, in the long run: above zero, and no more than there are heartbeats in
    /// an hour. Fewer than one in a billion heartbeats count as that. Detection is as quick as that allows ([`Adaptive`]).
    MistakesPerHour(f64),
    /// Suspicion within this time of the arrival of the last heartbeat: within this time of a crash, plus the way of
    /// that heartbeat. All of it is used, since to wait for less would only add mistakes.
    DetectWithin(Duration),
    /// A detector by name, at a level in its own unit.
    Level(Method, f64),
    /// φ accrual with every knob, at this φ: `Aim::Phi(PhiConfig::akka(), 8.0)` is Akka's, `PhiConfig::cassandra()` Cassandra's. Its
    /// first estimate of the interval is the [`PhiConfig`]'s own.
    Phi(PhiConfig, f64),
    /// A detector of your own, at a level in its own unit: this makes one for a peer that sends each interval, at first and
    /// whenever the peer restarts.
    Custom(fn(Duration) -> Box<dyn Custom>, f64),
}

impl PartialEq for Aim {
    /// [`Aim::Custom`] goes by the function's address, which may differ for the same function in another part of a program.
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::MistakesPerHour(one), Self::MistakesPerHour(other)) => one == other,
            (Self::DetectWithin(one), Self::DetectWithin(other)) => one == other,
            (Self::Level(one, level), Self::Level(other, at)) => (one, level) == (other, at),
            (Self::Phi(one, level), Self::Phi(other, at)) => (one, level) == (other, at),
            (Self::Custom(one, level), Self::Custom(other, at)) => {
                std::ptr::fn_addr_eq(*one, *other) && level == at
            }
            _ => false,
        }
    }
}

impl Config {
    /// At most `mistakes` wrong suspicions an hour of each peer.
    pub fn for_mistakes_per_hour(mistakes: f64) -> Self {
        Self { aim: Aim::MistakesPerHour(mistakes), ..Self::default() }
    }

    /// Suspicion within `time` of a crash. The interval is a fifth of it, so that several heartbeats have to be lost before a
    /// live peer is suspected.
    pub fn for_detection_within(time: Duration) -> Self {
        let interval = (time / 5).clamp(INTERVAL_MIN, INTERVAL_MAX);
        let default = Self::default();
        Self {
            interval,
            aim: Aim::DetectWithin(time),
            first_wait: default.first_wait.max(time),
            detection_max: time,
            local_pause: half(interval),
            ..default
        }
    }

    /// The same with another interval. What the interval bounds goes with it: `first_wait` becomes at least three
    /// intervals, `local_pause` at most half of one (or 5 ms), and `detection_max` at least five, unless the
    /// time to detect is prescribed.
    #[must_use]
    pub fn every(mut self, interval: Duration) -> Self {
        self.interval = interval;
        self.first_wait = self.first_wait.max(interval.saturating_mul(3));
        self.local_pause = self.local_pause.min(half(interval));
        if !matches!(self.aim, Aim::DetectWithin(_)) {
            self.detection_max = self.detection_max.max(interval.saturating_mul(5));
        }
        self
    }

    /// Checks all fields.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] with the first field beyond its range.
    pub fn validate(&self) -> Result<(), Error> {
        let check =
            |held: bool, field, reason| if held { Ok(()) } else { Err(Error::Config { field, reason }) };
        let interval = self.interval;
        check((INTERVAL_MIN..=INTERVAL_MAX).contains(&interval), "interval", "must be from 1 ms to 1 hour")?;
        match self.aim {
            Aim::MistakesPerHour(mistakes) => {
                check(
                    mistakes > 0.0 && mistakes <= self.beats_per_hour(),
                    "aim",
                    "must be a number of mistakes above zero, and no more than heartbeats in an hour",
                )?;
            }
            Aim::DetectWithin(time) => check(time > interval, "aim", "must be a time above the interval")?,
            Aim::Level(_, level) | Aim::Phi(_, level) | Aim::Custom(_, level) => {
                check(level > 0.0 && level.is_finite(), "aim", "must be a level above zero")?;
            }
        }
        check(self.first_wait >= interval, "first_wait", "must be at least the interval")?;
        check(self.detection_max > interval, "detection_max", "must be above the interval")?;
        check(!self.local_pause.is_zero(), "local_pause", "must be above zero")?;
        check((1..=1_000_000).contains(&self.peers_max), "peers_max", "must be from 1 to 1,000,000")
    }

    /// The detector of one peer, and the level to ask it for.
    pub(crate) fn detector(&self) -> (AnyDetector, f64) {
        match self.aim {
            Aim::MistakesPerHour(mistakes) => {
                let level = self.level(mistakes);
                (self.adaptive(level), level)
            }
            Aim::DetectWithin(time) => (Method::Fixed.build(self.interval, 0.0), time.as_secs_f64()),
            Aim::Level(Method::Adaptive, level) => (self.adaptive(level), level),
            Aim::Level(method, level) => (method.build(self.interval, level), level),
            Aim::Phi(config, level) => (AnyDetector::Phi(Phi::new(config).prepared_for(level)), level),
            Aim::Custom(build, level) => (AnyDetector::Custom(build(self.interval)), level),
        }
    }

    fn adaptive(&self, level: f64) -> AnyDetector {
        let detector = Adaptive::new(self.interval, level);
        AnyDetector::Adaptive(detector.with_pause(self.pause).with_detection_max(self.detection_max))
    }

    /// The shortest wait for a heartbeat.
    pub(crate) fn wait_min(&self) -> Duration {
        match self.aim {
            Aim::MistakesPerHour(_) => self.interval.saturating_add(self.margin_min).min(self.detection_max),
            _ => Duration::ZERO,
        }
    }

    /// The longest wait, from when a heartbeat came.
    pub(crate) fn wait_max(&self) -> Duration {
        match self.aim {
            Aim::DetectWithin(time) => time.min(self.detection_max),
            _ => self.detection_max,
        }
    }

    /// How long before it is due a heartbeat may be sent: the next one has to come before the longest wait is over.
    pub(crate) fn early_max(&self) -> Duration {
        (self.interval / EARLY_PARTS).min(self.wait_max().saturating_sub(self.interval) / 2)
    }

    /// Whether the detector has nothing to learn.
    pub(crate) const fn is_fixed(&self) -> bool {
        matches!(self.aim, Aim::DetectWithin(_) | Aim::Level(Method::Fixed, _))
    }

    /// How late this process may be woken. On a good network a deadline lies little more than an interval after the
    /// last heartbeat, so a longer pause that isn't seen could be taken for the silence of every peer.
    pub(crate) fn local_pause_max(&self) -> Duration {
        self.local_pause.min(half(self.interval))
    }

    /// φ for so many mistakes an hour, at this interval, between the levels that make sense.
    fn level(&self, mistakes: f64) -> f64 {
        libm::log10(self.beats_per_hour() / mistakes).clamp(0.1, 9.0)
    }

    fn beats_per_hour(&self) -> f64 {
        3_600.0 * SECOND / self.interval.as_nanos() as f64
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(1),
            aim: Aim::MistakesPerHour(1.0),
            first_wait: Duration::from_secs(10),
            detection_max: Duration::from_secs(60),
            pause: Duration::from_secs(3),
            margin_min: LATENESS_MIN,
            local_pause: Duration::from_millis(250),
            peers_max: 10_000,
        }
    }
}

/// Half an interval, but no less than a healthy machine's timers are late.
fn half(interval: Duration) -> Duration {
    (interval / 2).max(LATENESS_MIN)
}

const LATENESS_MIN: Duration = Duration::from_millis(5);
const INTERVAL_MIN: Duration = Duration::from_millis(1);
const INTERVAL_MAX: Duration = Duration::from_secs(3_600);
