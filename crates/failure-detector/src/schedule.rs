//! Estimates the next arrival of a peer that sends on a fixed schedule.

use std::time::Duration;

use quorate_core::Time;

use crate::detector::{Beat, nanos};

/// When the next heartbeat is due, from the times of all those before it: Chen, Toueg and Aguilera, *On the
/// Quality of Service of Failure Detectors*, IEEE Trans. Computers 51(5), 2002, section 6.2.
///
/// Heartbeat i is sent at i intervals on the sender's clock. Its offset is its arrival time minus that time.
/// The mean of the last offsets places the sender's schedule on the local clock.
#[derive(Clone, Debug)]
pub(crate) struct Schedule {
    interval: u64,
    ring: Box<[i64]>,
    next: usize,
    len: usize,
    /// Offsets are kept relative to the first beat, so that they are small and their sum exact.
    origin: Option<Beat>,
    sum: i128,
    last_seq: u64,
    /// The average offset in nanoseconds, kept ready.
    offset: f64,
}

impl Schedule {
    pub(crate) fn new(interval: Duration, window: usize) -> Self {
        let ring = vec![0; window.clamp(1, crate::intervals::WINDOW_MAX)].into_boxed_slice();
        let interval = nanos(interval).max(1);
        Self { interval, ring, next: 0, len: 0, origin: None, sum: 0, last_seq: 0, offset: 0.0 }
    }

    /// Adds a heartbeat to the mean. Returns how late it was by the earlier estimate, in nanoseconds.
    pub(crate) fn push(&mut self, beat: Beat) -> f64 {
        let Some(due) = self.due(beat.seq) else {
            self.origin = Some(beat);
            self.insert(0, beat.seq);
            return 0.0;
        };
        let late = self.relative(beat.at) - due;
        let offset = self.relative(beat.at) - self.sent(beat.seq);
        self.insert(offset as i64, beat.seq);
        late
    }

    /// Counts the beat's number, but not its time.
    pub(crate) fn skip_sample(&mut self, beat: Beat) {
        self.last_seq = beat.seq;
    }

    /// When the next beat is due, in nanoseconds after `from`; may be negative.
    pub(crate) fn next_due(&self, from: Time) -> f64 {
        self.due(self.last_seq.saturating_add(1)).map_or(0.0, |due| due - self.relative(from))
    }

    pub(crate) fn interval(&self) -> f64 {
        self.interval as f64
    }

    fn due(&self, seq: u64) -> Option<f64> {
        self.origin.map(|_| self.sent(seq) + self.offset)
    }

    fn sent(&self, seq: u64) -> f64 {
        let first = self.origin.map_or(seq, |origin| origin.seq);
        seq.wrapping_sub(first) as i64 as f64 * self.interval as f64
    }

    fn relative(&self, at: Time) -> f64 {
        let origin = self.origin.map_or(at, |origin| origin.at);
        at.as_nanos().wrapping_sub(origin.as_nanos()) as i64 as f64
    }

    fn insert(&mut self, offset: i64, seq: u64) {
        if self.len == self.ring.len() {
            self.sum -= i128::from(self.ring[self.next]);
        } else {
            self.len += 1;
        }
        self.ring[self.next] = offset;
        self.next = (self.next + 1) % self.ring.len();
        self.sum += i128::from(offset);
        self.last_seq = seq;
        self.offset = self.sum as f64 / self.len as f64;
    }
}
