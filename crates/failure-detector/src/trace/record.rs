//! Records a live peer's heartbeats as a trace.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::{NodeId, Time};

use super::Trace;
use crate::detector::{Beat, nanos};
use crate::monitor::RUN_SHIFT;
use crate::{Error, Monitor, Watcher};

/// Keeps the last heartbeats that a monitor accepted.
///
/// A trace describes a live peer, so downtime is cut out. After a restart, sequence numbers continue and the
/// first heartbeat is placed one interval after the last.
#[derive(Clone, Debug)]
pub(crate) struct Recorder {
    interval: Duration,
    recorded: VecDeque<Recorded>,
    beats_max: usize,
    /// Time since the last beat that doesn't count.
    skipped: Duration,
    /// Whether the peer has restarted since the last beat.
    restarted: bool,
    /// What is subtracted from each arrival time and sequence number, with wrapping. Each restart changes
    /// both.
    nanos_offset: u64,
    seq_offset: u64,
}

#[derive(Clone, Copy, Debug)]
struct Recorded {
    beat: Beat,
    /// The time before this heartbeat that does not count.
    skipped: Duration,
}

impl Recorder {
    pub(crate) fn new(interval: Duration, beats_max: usize) -> Self {
        let beats_max = beats_max.clamp(1, Trace::RECORDED_MAX);
        Self {
            interval,
            recorded: VecDeque::new(),
            beats_max,
            skipped: Duration::ZERO,
            restarted: false,
            nanos_offset: 0,
            seq_offset: 0,
        }
    }

    pub(crate) fn skip(&mut self, by: Duration) {
        self.skipped = self.skipped.saturating_add(by);
    }

    pub(crate) fn restart(&mut self) {
        self.restarted = true;
    }

    pub(crate) fn hear(&mut self, beat: Beat) {
        let mut skipped = std::mem::take(&mut self.skipped);
        let restarted = std::mem::take(&mut self.restarted);
        match self.recorded.back().copied() {
            // A trace's sequence numbers have no run.
            None => self.seq_offset = beat.seq >> RUN_SHIFT << RUN_SHIFT,
            Some(last) if restarted => {
                let due = last.beat.at.as_nanos().wrapping_add(nanos(self.interval));
                self.nanos_offset = beat.at.as_nanos().wrapping_sub(due);
                self.seq_offset = beat.seq.wrapping_sub(last.beat.seq.wrapping_add(1));
                skipped = Duration::ZERO;
            }
            Some(_) => {}
        }
        if self.recorded.len() == self.beats_max {
            self.recorded.pop_front();
        }
        let at = Time::from_nanos(beat.at.as_nanos().wrapping_sub(self.nanos_offset));
        let beat = Beat::new(at, beat.seq.wrapping_sub(self.seq_offset));
        self.recorded.push_back(Recorded { beat, skipped });
    }

    pub(crate) fn trace(&self) -> Trace {
        let mut trace = Trace::new(self.interval);
        trace.beats.reserve_exact(self.recorded.len());
        for recorded in &self.recorded {
            trace.skip(recorded.skipped);
            trace.record(recorded.beat);
        }
        trace
    }
}

impl Watcher {
    /// Starts recording the peer's last `beats_max` heartbeats for replay, discarding any earlier recording.
    /// The limit is capped at [`Trace::RECORDED_MAX`], and each heartbeat uses 32 bytes. Save the result with
    /// [`Trace::to_text`].
    ///
    /// # Errors
    ///
    /// [`Error::NotWatched`] if the peer is not watched.
    pub fn record(&mut self, node: NodeId, beats_max: usize) -> Result<(), Error> {
        let monitor = self.monitor_mut(node).ok_or(Error::NotWatched(node))?;
        monitor.record(beats_max);
        Ok(())
    }

    /// Returns a copy of the recording, or `None` if no recording is active.
    pub fn recording(&self, node: NodeId) -> Option<Trace> {
        self.monitor(node).and_then(Monitor::recording)
    }

    /// Stops recording and returns the trace, or `None` if no recording was active.
    pub fn stop_recording(&mut self, node: NodeId) -> Option<Trace> {
        self.monitor_mut(node).and_then(Monitor::stop_recording)
    }
}
