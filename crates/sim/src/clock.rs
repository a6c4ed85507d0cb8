use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate_core::{Rng, Time};

/// A node's simulated wall clock, which can jump in either direction.
///
/// Use it to timestamp data. For timeouts, use the monotonic time passed to
/// [`Node::handle`](crate::Node::handle), which can drift and jump forward but not backward. Clones share the
/// clock.
#[derive(Clone, Debug, Default)]
pub struct WallClock(Rc<Cell<Time>>);

impl WallClock {
    /// Returns the wall time at the start of the event that the node is handling.
    pub fn now(&self) -> Time {
        self.0.get()
    }

    pub(crate) fn set(&self, time: Time) {
        self.0.set(time);
    }
}

/// The mapping from global time to a node's clocks.
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    // A reference point: a global time, and the node's monotonic time at that instant.
    world: Time,
    local: Time,
    drift_ppm: i64,
    // The wall clock's offset from the monotonic clock, in nanoseconds.
    wall_ahead: i64,
    // The bound on the wall clock's error, in nanoseconds.
    wall_error_max: Option<i64>,
    wall: WallClock,
    is_true: bool,
}

impl Clock {
    pub(crate) fn new() -> Self {
        Self {
            world: Time::ZERO,
            local: Time::ZERO,
            drift_ppm: 0,
            wall_ahead: WALL_START.as_nanos() as i64,
            wall_error_max: None,
            wall: WallClock::default(),
            is_true: true,
        }
    }

    pub(crate) fn wall(&self) -> WallClock {
        self.wall.clone()
    }

    /// Returns the node's monotonic time at global time `now`, and updates its wall clock.
    pub(crate) fn read(&self, now: Time) -> Time {
        let local = self.local(now);
        let mut wall = i128::from(local.as_nanos()) + i128::from(self.wall_ahead);
        if let Some(most) = self.wall_error_max.map(i128::from) {
            let right = i128::from(now.as_nanos()) + WALL_START.as_nanos() as i128;
            wall = wall.clamp(right - most, right + most);
        }
        self.wall.set(Time::from_nanos(wall.clamp(0, i128::from(u64::MAX)) as u64));
        local
    }

    pub(crate) fn local(&self, now: Time) -> Time {
        if self.is_true {
            return now;
        }
        let passed = i128::from(now.since(self.world).as_nanos() as u64);
        let run = passed + passed * i128::from(self.drift_ppm) / 1_000_000;
        self.local + Duration::from_nanos(run.clamp(0, i128::from(u64::MAX)) as u64)
    }

    /// Converts the node's monotonic time to global time.
    pub(crate) fn world(&self, local: Time) -> Time {
        if self.is_true || local == Time::MAX {
            return local;
        }
        let run = i128::from(local.since(self.local).as_nanos() as u64);
        let rate = i128::from(1_000_000 + self.drift_ppm);
        // Round up, because a timer that fires early would have to be set again.
        let passed = (run * 1_000_000 + rate - 1) / rate;
        let at = self.world + Duration::from_nanos(passed.clamp(0, i128::from(u64::MAX)) as u64);
        if self.local(at) < local { at + Duration::from_nanos(1) } else { at }
    }

    /// Sets the drift from `now` on, in parts per million.
    pub(crate) fn set_drift(&mut self, now: Time, drift_ppm: i64) {
        self.local = self.local(now);
        self.world = now;
        // A stopped clock would never reach its deadlines.
        self.drift_ppm = drift_ppm.clamp(-DRIFT_MAX_PPM, DRIFT_MAX_PPM);
        self.is_true = self.drift_ppm == 0 && self.local == self.world;
    }

    /// Advances the monotonic clock, as after a machine resumes from suspend.
    pub(crate) fn leap(&mut self, now: Time, by: Duration) {
        self.local = self.local(now) + by;
        self.world = now;
        self.is_true = false;
    }

    /// Bounds the wall clock's error.
    pub(crate) fn bound(&mut self, nanos: i64) {
        self.wall_error_max = Some(nanos);
    }

    /// Raises the bound on the wall clock's error.
    pub(crate) fn widen(&mut self, nanos: i64) {
        self.wall_error_max = self.wall_error_max.map(|most| most.saturating_add(nanos));
    }

    /// Removes the bound on the wall clock's error.
    pub(crate) fn unbind(&mut self) {
        self.wall_error_max = None;
    }

    /// Sets the wall clock's offset from the true time.
    pub(crate) fn set_wall_error(&mut self, now: Time, nanos: i64) {
        let monotonic_error = i128::from(self.local(now).as_nanos()) - i128::from(now.as_nanos());
        let ahead = WALL_START.as_nanos() as i128 + i128::from(nanos) - monotonic_error;
        self.wall_ahead = ahead.clamp(i64::MIN.into(), i64::MAX.into()) as i64;
    }

    /// Steps the wall clock forward or backward.
    pub(crate) fn set_wall(&mut self, by_nanos: i64) {
        self.wall_ahead = self.wall_ahead.saturating_add(by_nanos);
    }
}

/// The initial wall-clock time. It is far enough from zero to be set back.
const WALL_START: Duration = Duration::from_secs(1 << 30);
const DRIFT_MAX_PPM: i64 = 500_000;

/// A random number from `-most` to `most`.
pub(crate) fn random_offset(rng: &mut Rng, most: i64) -> i64 {
    let most = most.unsigned_abs();
    rng.range(0..most.saturating_mul(2).saturating_add(1)).wrapping_sub(most) as i64
}

pub(crate) fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}
