//! A hybrid clock that loads, stores and renews its own bound.

use core::time::Duration;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::{format, io};

use super::{AHEAD_MIN, HybridClock, HybridConfig, stamp_distance};
use crate::hybrid::HybridStamp;
use crate::hybrid::bound_file::BoundFile;
use crate::source::TimeSource;
use crate::sync::Ordering;
use crate::{Error, WallSource};

impl HybridClock<WallSource> {
    /// Opens a clock whose timestamps keep increasing across restarts, even if the wall clock steps back.
    ///
    /// The clock keeps an upper bound of its timestamps in the file `path`, and starts above that bound. A
    /// missing file means a first start, and is created with its directory. The clock also uses `PATH.lock`
    /// and `PATH.partial`. It needs no shutdown.
    ///
    /// ```
    /// use quorate_clocks::HybridClock;
    /// # let directory = tempfile::tempdir()?;
    /// # let data = directory.path();
    ///
    /// let clock = HybridClock::open(data.join("clock"))?;
    /// let before = clock.now()?;
    /// drop(clock);
    ///
    /// let restarted = HybridClock::open(data.join("clock"))?;
    /// assert!(restarted.now()? > before);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Cost
    ///
    /// A bound lasts for half of [`HybridConfig::drift_max`], which is 250 ms by default. On a slow disk it
    /// lasts for twice the time of a write, and it never lasts for more than 1 s.
    /// The call of [`now`](Self::now) or [`receive`](Self::receive) that reaches the bound stores the next one.
    /// That call, and any concurrent one, blocks its thread for two syncs. An idle clock writes nothing.
    ///
    /// A restart can put the clock ahead by as long as a bound lasts. Peers with the same `drift_max` accept
    /// that, if the wall clocks differ by less than the other half.
    ///
    /// # Errors
    ///
    /// The file cannot be read or written, is damaged, or is in use by another clock. Or the wall clock is more
    /// than [`HybridConfig::leap_max`] past the bound, which is a week by default. If the clock really was unused
    /// for that long, delete the file, or give [`open_with`](Self::open_with) a larger `leap_max`.
    #[doc(alias("persistent", "restart"))]
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        Self::open_with(path, WallSource::new(), HybridConfig::default())
    }
}

impl<S: TimeSource> HybridClock<S> {
    /// Like [`open`](HybridClock::open), with your time source and limits.
    ///
    /// # Errors
    ///
    /// Those of [`open`](HybridClock::open).
    pub fn open_with(path: impl AsRef<Path>, source: S, config: HybridConfig) -> io::Result<Self> {
        let path = path.as_ref();
        let failed = |error: io::Error| {
            io::Error::new(error.kind(), format!("cannot open the clock's file {}: {error}", path.display()))
        };
        let (mut file, stored) = BoundFile::open(path).map_err(failed)?;
        let clock = Self::durable(source, config, stored);
        let wall = clock.wall();
        clock.check_leap(wall, Duration::ZERO).map_err(|_| failed(io::Error::other(LEAP)))?;
        // A disk that cannot be written must fail the start, not the first request.
        clock.store_bound(&mut file, wall).map_err(failed)?;
        Ok(Self { file: Some(Mutex::new(file)), ..clock })
    }

    /// Stores a bound for the timestamp `wanted`, unless another thread has just done so.
    pub(super) fn renew(&self, file: &Mutex<BoundFile>, floor: u64, wanted: u64) -> Result<(), Error> {
        let mut file = file.lock().unwrap_or_else(PoisonError::into_inner);
        if wanted <= self.bound.load(Ordering::Acquire) {
            return Ok(());
        }
        // The bound falls behind while the clock is idle, which is no jump of the wall clock.
        let wall = self.wall();
        self.check_leap(wall, file.idle_time())?;
        self.store_bound(&mut file, floor.max(wall))
            .map_err(|error| Error::BoundNotStored { kind: error.kind() })
    }

    /// Stores a bound that the caller has proposed. After a failure, the next timestamp tries again.
    pub(super) fn store_proposal(&self, file: &Mutex<BoundFile>, bound: HybridStamp) {
        let mut file = file.lock().unwrap_or_else(PoisonError::into_inner);
        if bound > self.bound() && file.write(bound).is_ok() {
            self.bound.fetch_max(bound.as_u64(), Ordering::AcqRel);
        }
    }

    /// `floor` is the wall clock or a received timestamp. Counting from it, and not from the last timestamp,
    /// keeps quick restarts from adding up their leads.
    fn store_bound(&self, file: &mut BoundFile, floor: u64) -> io::Result<()> {
        // A bound that runs out while it is written would make each call wait for the disk.
        let ahead =
            (self.drift / 2).max(stamp_distance(2 * file.write_time())).min(stamp_distance(AHEAD_MAX));
        let least = floor.max(self.bound.load(Ordering::Acquire)).saturating_add(AHEAD_MIN);
        let bound = floor.saturating_add(ahead).max(least).min(u64::MAX - 1);
        file.write(HybridStamp::from_u64(bound))?;
        self.bound.fetch_max(bound, Ordering::AcqRel);
        Ok(())
    }
}

const AHEAD_MAX: Duration = Duration::from_secs(1);
const LEAP: &str = "the wall clock is more than `leap_max` past the stored bound; correct the wall clock or, if it is \
                    right, delete the file or raise `leap_max`";
