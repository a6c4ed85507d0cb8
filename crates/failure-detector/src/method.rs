//! Choosing a built-in algorithm at run time.

use std::fmt;
use std::time::Duration;

use quorate_core::Time;

use crate::adaptive::Adaptive;
use crate::classical::{Bertier, Chen, Fixed, Longest};
use crate::detector::{Beat, Custom, Detector};
use crate::phi::{Model, Phi, PhiConfig};

/// The built-in detection algorithms, for configuration and comparison.
#[doc(alias("algorithm"))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(rename_all = "kebab-case"))]
pub enum Method {
    /// [`Adaptive`]: targets a false positive rate.
    Adaptive,
    /// [`Fixed`]: a timeout.
    Fixed,
    /// [`Phi`] with the normal model.
    Phi,
    /// [`Phi`] with the exponential model.
    Exponential,
    /// [`Chen`] with one window.
    Chen,
    /// [`Chen`] with two windows.
    TwoWindow,
    /// [`Bertier`].
    Bertier,
    /// [`Longest`]: a multiple of the longest interval.
    Longest,
}

impl Method {
    /// All algorithms, starting with `Adaptive`.
    pub const ALL: [Self; 8] = [
        Self::Adaptive,
        Self::Fixed,
        Self::Phi,
        Self::Exponential,
        Self::Chen,
        Self::TwoWindow,
        Self::Bertier,
        Self::Longest,
    ];

    /// Creates a detector for heartbeats sent every `interval` and the threshold `level`. Windows hold 1,000
    /// heartbeats.
    pub fn build(self, interval: Duration, level: f64) -> AnyDetector {
        let phi = |model| {
            Phi::new(PhiConfig { model, window: WINDOW, first_interval: interval, ..PhiConfig::default() })
        };
        match self {
            Self::Adaptive => AnyDetector::Adaptive(Adaptive::new(interval, level)),
            Self::Fixed => AnyDetector::Fixed(Fixed::new()),
            Self::Phi => AnyDetector::Phi(phi(Model::Normal).prepared_for(level)),
            Self::Exponential => AnyDetector::Phi(phi(Model::Exponential)),
            Self::Chen => AnyDetector::Chen(Chen::new(interval, WINDOW)),
            Self::TwoWindow => AnyDetector::Chen(Chen::two_window(interval, WINDOW)),
            Self::Bertier => AnyDetector::Bertier(Bertier::new(interval, WINDOW)),
            Self::Longest => AnyDetector::Longest(Longest::new(interval, WINDOW)),
        }
    }

    /// The lowest and highest useful thresholds for this heartbeat interval, in the detector's unit.
    pub const fn levels(self, interval: Duration) -> (f64, f64) {
        let seconds = interval.as_secs_f64();
        match self {
            Self::Adaptive => (0.5, 8.0),
            Self::Fixed | Self::Chen | Self::TwoWindow => (seconds / 1e3, seconds * 1e3),
            Self::Phi => (0.1, 1e5),
            Self::Exponential | Self::Bertier | Self::Longest => (1e-2, 1e4),
        }
    }
}

impl fmt::Display for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Adaptive => "adaptive",
            Self::Fixed => "fixed",
            Self::Phi => "phi",
            Self::Exponential => "exponential",
            Self::Chen => "chen",
            Self::TwoWindow => "two-window",
            Self::Bertier => "bertier",
            Self::Longest => "longest",
        })
    }
}

/// A [`Detector`] chosen at run time.
#[derive(Clone, Debug)]
pub enum AnyDetector {
    /// The self-tuning detector.
    Adaptive(Adaptive),
    /// A timeout.
    Fixed(Fixed),
    /// φ accrual, in any of its models.
    Phi(Phi),
    /// Chen's detector, with one or two windows.
    Chen(Chen),
    /// Bertier's detector.
    Bertier(Bertier),
    /// A multiple of the longest interval.
    Longest(Longest),
    /// A user-defined detector.
    Custom(Box<dyn Custom>),
}

impl AnyDetector {
    fn inner(&self) -> &dyn Detector {
        match self {
            Self::Adaptive(detector) => detector,
            Self::Fixed(detector) => detector,
            Self::Phi(detector) => detector,
            Self::Chen(detector) => detector,
            Self::Bertier(detector) => detector,
            Self::Longest(detector) => detector,
            Self::Custom(detector) => detector,
        }
    }

    fn inner_mut(&mut self) -> &mut dyn Detector {
        match self {
            Self::Adaptive(detector) => detector,
            Self::Fixed(detector) => detector,
            Self::Phi(detector) => detector,
            Self::Chen(detector) => detector,
            Self::Bertier(detector) => detector,
            Self::Longest(detector) => detector,
            Self::Custom(detector) => detector,
        }
    }
}

impl Detector for AnyDetector {
    fn heartbeat(&mut self, beat: Beat) {
        self.inner_mut().heartbeat(beat);
    }

    fn suspicion(&self, now: Time) -> f64 {
        self.inner().suspicion(now)
    }

    fn deadline(&self, level: f64) -> Option<Time> {
        self.inner().deadline(level)
    }

    fn skip(&mut self, by: Duration) {
        self.inner_mut().skip(by);
    }
}

const WINDOW: usize = 1_000;
