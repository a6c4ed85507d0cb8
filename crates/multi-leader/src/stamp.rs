//! Last-writer-wins with wrong clocks.
//!
//! Sites converge because all pick the greatest timestamp, and a write's timestamp exceeds those it replaces.
//! To replace a timestamp that is far ahead without inheriting its time, a write increments a generation in
//! the top six bits. The remaining bits hold the real time, up to the year 2109.
//!
//! If the greatest timestamp of a conflict is not the latest write, the site that sees both
//! [rewrites](super::rewrite) the latest one.

use std::time::Duration;

use quorate_clocks::hybrid::HybridStamp;

use super::version::Version;

/// The clocks of both ends of a link, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clocks {
    pub(crate) wall: u64,
    /// How far the peer's clock is ahead; zero if that is within `tolerance`.
    pub(crate) skew: i64,
    pub(crate) tolerance: u64,
}

impl Clocks {
    /// Orders versions by when they were written. A timestamp is read on the clock that makes it most recent
    /// without being in the future. One that is in the future on both clocks comes first.
    pub(crate) fn rank(self, version: &Version) -> (bool, i128) {
        let time = i128::from(time_of(version.stamp).as_u64());
        let limit = i128::from(self.wall.saturating_add(self.tolerance)) << 16;
        let readings = [time, time - (i128::from(self.skew) << 16)];
        readings.into_iter().filter(|time| *time <= limit).max().map_or((false, time), |time| (true, time))
    }
}

/// Returns the clock error, in milliseconds, beyond which timestamps are not taken at face value.
pub(crate) fn tolerance(drift_max: Duration) -> u64 {
    u64::try_from(drift_max.max(TOLERANCE_MIN).as_millis()).unwrap_or(u64::MAX)
}

/// Removes the generation.
pub(crate) fn time_of(stamp: HybridStamp) -> HybridStamp {
    HybridStamp::from_u64(stamp.as_u64() % GENERATION)
}

/// Returns the least timestamp above `floor` that has the time of `time`, unless the generations are used up.
pub(crate) fn lift(time: HybridStamp, floor: HybridStamp) -> Option<HybridStamp> {
    let same = floor.as_u64() - time_of(floor).as_u64() + time_of(time).as_u64();
    let lifted = if same > floor.as_u64() { same } else { same.checked_add(GENERATION)? };
    Some(HybridStamp::from_u64(lifted))
}

/// Returns the timestamp of a write at `now` that replaces `latest`.
pub(crate) fn successor(latest: HybridStamp, now: HybridStamp, tolerance: u64) -> Option<HybridStamp> {
    let time = time_of(latest);
    let now = time_of(now);
    if time >= now && time.millis() - now.millis() <= tolerance {
        return latest.next();
    }
    lift(now, latest).or_else(|| latest.next())
}

const GENERATION: u64 = 1 << 58;
const TOLERANCE_MIN: Duration = Duration::from_secs(60);
