//! Phi accrual for one peer, with a clock and a threshold, in the form that Akka's users know.

use std::time::{Duration, Instant};

use quorate_core::Time;

use crate::detector::{Beat, Detector};
use crate::phi::{Phi, PhiConfig};
use crate::{Aim, Config, Error};

/// A phi accrual failure detector for one peer, on [`Instant`], like Akka's `PhiAccrualFailureDetector`.
///
/// Call [`heartbeat`](Self::heartbeat) when the peer is heard from, and ask
/// [`is_available`](Self::is_available) or [`phi`](Self::phi) at any time. The `_at` methods take the time,
/// for tests and other clocks.
///
/// The defaults are [Akka's](PhiConfig::akka): a threshold of 8, a 3 s acceptable pause and a 100 ms minimum
/// deviation. A peer that beats once a second is unavailable after about 4.5 s of silence. An outage is not
/// sampled, so it does not slow later detections. Unlike in Akka, three late heartbeats in a row restart the
/// history at their pace, so a slower peer is not suspected forever. Ten in a row at more than twice that
/// pace restart it again, so a peer that was restarted several times is not trusted for too long afterwards.
///
/// A pause of the local process counts as silence of the peer. Use a [`Monitor`](crate::Monitor) to discount
/// pauses and to handle duplicates and restarts.
///
/// ```
/// use std::time::{Duration, Instant};
/// use quorate_failure_detector::PhiAccrual;
///
/// let mut peer = PhiAccrual::new();
/// peer.heartbeat();
/// assert!(!peer.is_available_at(Instant::now() + Duration::from_secs(10)));
/// ```
#[doc(alias("PhiAccrualFailureDetector"))]
#[derive(Clone, Debug)]
pub struct PhiAccrual {
    config: PhiConfig,
    threshold: f64,
    detector: Phi,
    /// `None` before the first heartbeat.
    arrivals: Option<Arrivals>,
    /// The intervals of the current run of late heartbeats.
    late: Vec<Duration>,
    /// The interval with which the history was last started.
    pace: Duration,
    /// The intervals of the current run of heartbeats that came in under half of a slowed `pace`.
    early: Vec<Duration>,
}

#[derive(Clone, Copy, Debug)]
struct Arrivals {
    /// The origin of the detector's time.
    first: Instant,
    last: Instant,
}

impl PhiAccrual {
    /// Creates a detector that initially expects one heartbeat per second.
    pub fn new() -> Self {
        Self::validated(PhiConfig::akka(), THRESHOLD)
    }

    /// Records a heartbeat that arrived now.
    ///
    /// ```
    /// use quorate_failure_detector::PhiAccrual;
    ///
    /// let mut peer = PhiAccrual::new();
    /// assert!(!peer.is_monitoring());
    /// peer.heartbeat(); // Call it for each heartbeat from the peer.
    /// assert!(peer.is_monitoring());
    /// ```
    pub fn heartbeat(&mut self) {
        self.heartbeat_at(now());
    }

    /// Whether φ is below the threshold.
    ///
    /// As in Akka, this is true before the first heartbeat. To also detect a peer that never sends one, call
    /// [`heartbeat`](Self::heartbeat) once when you start watching it.
    ///
    /// ```
    /// use std::time::{Duration, Instant};
    /// use quorate_failure_detector::PhiAccrual;
    ///
    /// let mut peer = PhiAccrual::new();
    /// peer.heartbeat();
    /// println!("available now: {}", peer.is_available());
    /// // After a minute of silence:
    /// assert!(!peer.is_available_at(Instant::now() + Duration::from_secs(60)));
    /// ```
    pub fn is_available(&self) -> bool {
        self.is_available_at(now())
    }

    /// The current suspicion level φ: finite, non-negative, and zero before the first heartbeat.
    ///
    /// ```
    /// use std::time::{Duration, Instant};
    /// use quorate_failure_detector::PhiAccrual;
    ///
    /// let mut peer = PhiAccrual::new();
    /// assert_eq!(peer.phi(), 0.0);
    /// peer.heartbeat();
    /// // The level grows with the silence. The default threshold is 8.
    /// assert!(peer.phi_at(Instant::now() + Duration::from_secs(10)) > 8.0);
    /// ```
    pub fn phi(&self) -> f64 {
        self.phi_at(now())
    }

    /// Creates a detector that initially expects one heartbeat per `interval`.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] unless `interval` is from 1 ms to 1 hour.
    pub fn every(interval: Duration) -> Result<Self, Error> {
        Self::with_config(PhiConfig { first_interval: interval, ..PhiConfig::akka() }, THRESHOLD)
    }

    /// Creates a detector that reports the peer as unavailable from φ = `threshold`. Set
    /// [`first_interval`](PhiConfig::first_interval) to the heartbeat interval.
    ///
    /// # Errors
    ///
    /// The errors of [`Config::validate`], which calls the threshold `aim` and the first interval `interval`.
    pub fn with_config(config: PhiConfig, threshold: f64) -> Result<Self, Error> {
        Config { aim: Aim::Phi(config, threshold), ..Config::default() }
            .every(config.first_interval)
            .validate()?;
        Ok(Self::validated(config.with_threshold(threshold), threshold))
    }

    /// Records a heartbeat that arrived `at`. It is ignored unless it is later than the previous one.
    pub fn heartbeat_at(&mut self, at: Instant) {
        let Arrivals { first, last } = self.arrivals.unwrap_or(Arrivals { first: at, last: at });
        if self.is_monitoring() && at <= last {
            return;
        }
        if self.is_available_at(at) {
            self.late.clear();
        } else {
            self.late.push(at - last);
        }
        if self.pace > self.config.first_interval && at - last < self.pace / 2 {
            self.early.push(at - last);
        } else {
            self.early.clear();
        }
        // Late intervals are not sampled, so without a restart the detector would never learn a slower pace.
        if self.late.len() == LATE_MAX {
            self.restart(self.late.iter().copied().fold(Duration::MAX, Duration::min));
        } else if self.early.len() == EARLY_MAX {
            self.restart(self.early.iter().copied().fold(self.config.first_interval, Duration::max));
        }
        // `Phi` does not use sequence numbers.
        self.detector.heartbeat(Beat::new(Time::ZERO + (at - first), 0));
        self.arrivals = Some(Arrivals { first, last: at });
    }

    /// Like [`is_available`](Self::is_available), at the given time.
    pub fn is_available_at(&self, at: Instant) -> bool {
        self.phi_at(at) < self.threshold
    }

    /// Like [`phi`](Self::phi), at the given time.
    pub fn phi_at(&self, at: Instant) -> f64 {
        let Some(Arrivals { first, .. }) = self.arrivals else { return 0.0 };
        self.detector.suspicion(Time::ZERO + at.saturating_duration_since(first))
    }

    /// Whether a heartbeat has been recorded.
    pub fn is_monitoring(&self) -> bool {
        self.arrivals.is_some()
    }

    fn restart(&mut self, pace: Duration) {
        self.detector = Phi::new(PhiConfig { first_interval: pace, ..self.config });
        self.pace = pace;
        self.late = Vec::new();
        self.early = Vec::new();
    }

    fn validated(config: PhiConfig, threshold: f64) -> Self {
        let detector = Phi::new(config);
        let pace = config.first_interval;
        Self { config, threshold, detector, arrivals: None, late: Vec::new(), pace, early: Vec::new() }
    }
}

impl Default for PhiAccrual {
    fn default() -> Self {
        Self::new()
    }
}

#[expect(clippy::disallowed_methods, reason = "the `_at` methods take the time instead")]
fn now() -> Instant {
    Instant::now()
}

const THRESHOLD: f64 = 8.0;
/// This many late heartbeats in a row are a slower pace, not an outage.
const LATE_MAX: usize = 3;
/// This many early heartbeats in a row are a faster pace, not a burst after a delay.
const EARLY_MAX: usize = 10;
