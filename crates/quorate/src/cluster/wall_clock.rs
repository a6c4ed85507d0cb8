//! A node's wall clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use quorate_driver::simulation;
use tokio::time::Instant;

/// The system's clock, unless a `TestCluster` has replaced it.
#[derive(Clone, Default)]
pub(super) struct WallClock(Option<Arc<TestClock>>);

/// It follows Tokio's clock, which a test may have paused.
struct TestClock {
    origin: SystemTime,
    began: Instant,
    ahead_micros: AtomicU64,
}

impl WallClock {
    #[expect(clippy::disallowed_methods, reason = "this is where the wall clock enters")]
    pub(super) fn now(&self) -> SystemTime {
        match &self.0 {
            Some(clock) => clock.origin + clock.began.elapsed() + self.ahead(),
            None => simulation::wall_clock().unwrap_or_else(SystemTime::now),
        }
    }

    /// How far a test has set this clock ahead of the other nodes' clocks.
    pub(super) fn ahead(&self) -> Duration {
        let micros = self.0.as_ref().map_or(0, |clock| clock.ahead_micros.load(Ordering::Relaxed));
        Duration::from_micros(micros)
    }
}

#[cfg(feature = "cluster-testing")]
impl WallClock {
    /// A clock of its own for a node of a test, which shows the same time as this one.
    pub(super) fn for_test(&self) -> Self {
        let clock = TestClock { origin: self.now(), began: Instant::now(), ahead_micros: AtomicU64::new(0) };
        Self(Some(Arc::new(clock)))
    }

    pub(super) fn set_ahead(&self, time: Duration) {
        let clock = self.0.as_ref().expect("a test's node has a clock of its own");
        clock.ahead_micros.store(u64::try_from(time.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }
}
