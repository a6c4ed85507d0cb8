use std::time::Duration;

use quorate_clocks::hybrid::HybridStamp;
use quorate_core::Time;

/// A sans-IO hybrid logical clock. Its timestamps increase, also across restarts, and stay close to the wall
/// clock.
///
/// It extrapolates between readings of the wall clock. Like `HybridClock`, it issues timestamps only up to a
/// durable bound.
#[derive(Clone, Debug)]
pub struct StampClock {
    /// The latest wall-clock reading, with the node's time.
    told: Option<(Time, Time)>,
    last: u64,
    /// The highest timestamp that may be issued.
    reserved: u64,
    reserving: u64,
    /// Whether a timestamp was requested since the last reservation. An idle clock reserves nothing.
    is_wanted: bool,
    drift_max: Duration,
    /// The highest timestamp that an earlier incarnation may have issued. It is usually far above those that
    /// it did.
    recovered: u64,
    /// No timestamp is issued before this time, because it would be too far ahead of the wall clock.
    held_until: Time,
    /// The last timestamp at the time when a peer rejected one as too far ahead.
    doubted: u64,
}

/// Why no timestamp can be issued.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoStamp {
    /// The wall clock is not known yet.
    Untold,
    /// A new bound must become durable first.
    Unreserved,
    /// The timestamp would be too far in the future.
    Drift,
    /// The timestamp would be so far ahead that replicas may refuse it. Retry after this delay.
    Ahead(Duration),
}

impl StampClock {
    /// Starts after the timestamps that earlier incarnations may have issued.
    pub fn new(reserved: u64, drift_max: Duration) -> Self {
        Self {
            told: None,
            last: reserved,
            reserved,
            reserving: reserved,
            is_wanted: false,
            drift_max,
            recovered: reserved,
            held_until: Time::MAX,
            doubted: 0,
        }
    }

    pub fn tell(&mut self, now: Time, wall: Time) {
        self.told = Some((now, wall));
        // The first timestamp follows the previous incarnation's whole reservation. Wait until the wall clock
        // reaches it, or it could win over another node's later write although all clocks are right. If it is
        // further ahead than a reservation can be, the wall clock was set back, and the wait would be as long
        // as that step. The wait happens only once.
        let ahead = HybridStamp::from_u64(self.recovered).time().since(wall);
        let ahead = ahead.min(self.drift_max + AHEAD);
        self.held_until = self.held_until.min(now + ahead);
    }

    /// Issues a timestamp above all earlier ones and above `after`.
    pub fn next(&mut self, now: Time, after: HybridStamp) -> Result<HybridStamp, NoStamp> {
        let wall = self.wall(now).ok_or(NoStamp::Untold)?;
        self.observe(now, after)?;
        self.is_wanted = true;
        if now < self.held_until {
            return Err(NoStamp::Ahead(self.held_until.since(now)));
        }
        let next = wall.as_u64().max(self.last.saturating_add(1)).max(after.as_u64().saturating_add(1));
        if next > self.reserved {
            return Err(NoStamp::Unreserved);
        }
        self.last = next;
        Ok(HybridStamp::from_u64(next))
    }

    /// Observes another clock's timestamp, so that later ones exceed it. Fails if it is too far ahead of the
    /// wall clock.
    pub fn observe(&mut self, now: Time, stamp: HybridStamp) -> Result<(), NoStamp> {
        self.admit(now, stamp)?;
        self.last = self.last.max(stamp.as_u64());
        Ok(())
    }

    /// Whether a stamp is not too far ahead of the wall clock.
    pub fn admit(&self, now: Time, stamp: HybridStamp) -> Result<(), NoStamp> {
        let wall = self.wall(now).ok_or(NoStamp::Untold)?;
        let limit = HybridStamp::at(wall.time() + self.drift_max);
        // This clock's own timestamps may be ahead, if the wall clock was set back.
        if stamp > limit && stamp.as_u64() > self.last { Err(NoStamp::Drift) } else { Ok(()) }
    }

    /// Records that a peer rejected a timestamp as too far ahead. The peer's clock may be the wrong one.
    pub fn doubt(&mut self) {
        self.doubted = self.last;
    }

    /// Returns whether the local wall clock now agrees that the rejected timestamp was too far ahead, so it
    /// has been corrected. Timestamps then follow it again, and the later ones that were issued become
    /// [void](Self::is_void).
    pub fn set_back(&mut self, now: Time) -> bool {
        let Some(wall) = self.wall(now) else { return false };
        if self.doubted <= HybridStamp::at(wall.time() + self.drift_max).as_u64() {
            return false;
        }
        self.doubted = 0;
        self.last = wall.as_u64();
        self.reserved = self.last;
        self.reserving = self.last;
        self.held_until = now;
        self.is_wanted = true;
        true
    }

    /// Whether this clock issued a timestamp while it was wrong, which shows in that it exceeds the
    /// reservation.
    pub fn is_void(&self, stamp: HybridStamp) -> bool {
        stamp.as_u64() > self.reserving
    }

    /// How far a stamp is ahead of the wall clock.
    pub fn ahead(&self, now: Time, stamp: HybridStamp) -> Duration {
        self.wall(now).map_or(Duration::ZERO, |wall| stamp.time().since(wall.time()))
    }

    /// The next bound to make durable, if one is due.
    pub fn reserve_next(&mut self, now: Time) -> Option<u64> {
        if !self.is_wanted {
            return None;
        }
        let wall = self.wall(now)?.time();
        let near = HybridStamp::at(wall + self.drift_max + AHEAD / 2).as_u64().max(self.last);
        if self.reserving > near {
            return None;
        }
        self.is_wanted = false;
        let far = HybridStamp::at(wall + self.drift_max + AHEAD).as_u64();
        self.reserving = far.max(self.last.saturating_add(LEAST_AHEAD));
        Some(self.reserving)
    }

    /// Records that a reservation is durable.
    pub fn reserved(&mut self, reserved: u64) {
        self.reserved = reserved;
    }

    /// The wall clock in seconds since the Unix epoch, if it is known.
    pub fn seconds(&self, now: Time) -> Option<u32> {
        self.wall(now).map(|wall| (wall.time().as_nanos() / 1_000_000_000).min(u32::MAX.into()) as u32)
    }

    /// The wall clock, if it is known.
    pub fn time(&self, now: Time) -> Option<Time> {
        self.wall(now).map(HybridStamp::time)
    }

    /// Requests a reservation up to the present, to cover stamps that an old copy of the storage does not
    /// know.
    pub fn catch_up(&mut self) {
        self.is_wanted = true;
    }

    fn wall(&self, now: Time) -> Option<HybridStamp> {
        let (at, wall) = self.told?;
        Some(HybridStamp::at(wall + now.since(at)))
    }
}

/// How far beyond the maximum drift timestamps are reserved. A restart waits until the wall clock has passed
/// the reservation.
const AHEAD: Duration = Duration::from_millis(200);
/// The minimum reservation, 4 ms, so that a clock that was set back still makes progress.
const LEAST_AHEAD: u64 = 4 << 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restarted_clock_gives_no_stamp_ahead_of_the_wall_clock() {
        let drift = Duration::from_millis(500);
        let start = Time::from_millis(1);
        let wall = Time::from_millis(1_700_000_000_000);
        let mut first = StampClock::new(0, drift);
        first.tell(start, wall);
        assert_eq!(first.reserve_next(start), None, "nobody has asked for a stamp");
        assert_eq!(first.next(start, HybridStamp::default()), Err(NoStamp::Unreserved));
        let reserved = first.reserve_next(start).expect("nothing is reserved yet");
        first.reserved(reserved);
        assert!(first.next(start, HybridStamp::default()).is_ok(), "a new clock need not wait");

        let mut second = StampClock::new(reserved, drift);
        second.tell(start, wall);
        let Err(NoStamp::Ahead(pause)) = second.next(start, HybridStamp::default()) else {
            panic!("a stamp that others would refuse")
        };
        assert!(pause <= drift + AHEAD + Duration::from_millis(1), "{pause:?}");
        let later = start + pause;
        assert_eq!(second.next(later, HybridStamp::default()), Err(NoStamp::Unreserved));
        let more = second.reserve_next(later).expect("all was given, as far as it knows");
        second.reserved(more);
        let stamp = second.next(later, HybridStamp::default()).expect("it has waited");
        assert!(stamp.as_u64() > reserved);
        assert_eq!(second.ahead(later, stamp), Duration::ZERO);
        let mut other = StampClock::new(0, drift);
        other.tell(later, wall + pause);
        assert_eq!(other.observe(later, stamp), Ok(()));
    }

    #[test]
    fn a_timestamp_exceeds_all_observed_ones() {
        let now = Time::from_millis(1);
        let wall = Time::from_millis(1_700_000_000_000);
        let mut clock = StampClock::new(0, Duration::from_millis(500));
        clock.tell(now, wall);
        clock.reserved(u64::MAX);
        let ahead = HybridStamp::at(wall + Duration::from_millis(20));
        clock.observe(now, ahead).expect("within the drift");
        assert!(clock.next(now, HybridStamp::default()).expect("reserved") > ahead);
        let wrong = HybridStamp::at(wall + Duration::from_secs(1));
        assert_eq!(clock.observe(now, wrong), Err(NoStamp::Drift));
        assert!(
            clock.next(now, HybridStamp::default()).expect("reserved") < wrong,
            "a broken clock moves no other"
        );
    }
}
