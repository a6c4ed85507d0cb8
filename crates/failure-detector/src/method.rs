use std::fmt;
use std::time::Duration;

use quorate_core::Time;

use crate::{Adaptive, Beat, Bertier, Chen, Custom, Detector, Fixed, Longest, Model, Phi, PhiConfig};

/// Every detector of this crate by name, for configuration and comparison.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub enum Method {
    /// [`Adaptive`]: near the best of the others on every network.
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
    /// All of them, ours first.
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

    /// A detector of a peer that sends each `interval`, to be asked for its deadline at `level`; with windows
    /// of 1,000 beats.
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

    /// The lowest and the highest level that make sense for a peer that sends each `interval`, in the detector's unit.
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

/// One of the detectors of this crate, or any other, chosen while the program runs.
#[derive(Clone, Debug)]
pub enum AnyDetector {
    /// Ours.
    Adaptive(Adaptive),
    /// A timeout.
    Fixed(Fixed),
    /// φ accrual, in any of its models.
    Phi(Phi),
    /// Chen's, with one window or two.
    Chen(Chen),
    /// Bertier's.
    Bertier(Bertier),
    /// A multiple of the longest interval.
    Longest(Longest),
    /// One from outside this crate.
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
