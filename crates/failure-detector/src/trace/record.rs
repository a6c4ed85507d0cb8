use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::{NodeId, Time};

use super::Trace;
use crate::detector::nanos;
use crate::monitor::RUN_SHIFT;
use crate::{Beat, Error, Monitor, Watcher};

/// Keeps the last heartbeats that a monitor accepted.
///
/// A trace describes a live peer, so downtime is cut out. After a restart, sequence numbers continue and the first
/// heartbeat is placed one interval after the last.
#[derive(Clone, Debug)]
pub(crate) struct Recorder {
    interval: Duration,
    kept: VecDeque<Kept>,
    kept_max: usize,
    /// Time since the last beat that doesn't count.
    skipped: Duration,
    /// Whether the peer has restarted since the last beat.
    restarted: bool,
    /// What is taken off times and numbers, wrapping: it grows with each restart.
    ahead: (u64, u64),
}

#[derive(Clone, Copy, Debug)]
struct Kept {
    beat: Beat,
    /// Before it.
    skipped: Duration,
}

impl Recorder {
    pub(crate) fn new(interval: Duration, kept_max: usize) -> Self {
        let kept_max = kept_max.clamp(1, Trace::RECORDED_MAX);
        Self {
            interval,
            kept: VecDeque::new(),
            kept_max,
            skipped: Duration::ZERO,
            restarted: false,
            ahead: (0, 0),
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
        match self.kept.back().copied() {
            None => self.ahead = (0, beat.seq >> RUN_SHIFT << RUN_SHIFT),
            Some(last) if restarted => {
                let due = last.beat.at.as_nanos().wrapping_add(nanos(self.interval));
                self.ahead = (
                    beat.at.as_nanos().wrapping_sub(due),
                    beat.seq.wrapping_sub(last.beat.seq.wrapping_add(1)),
                );
                skipped = Duration::ZERO;
            }
            Some(_) => {}
        }
        if self.kept.len() == self.kept_max {
            self.kept.pop_front();
        }
        let at = Time::from_nanos(beat.at.as_nanos().wrapping_sub(self.ahead.0));
        let beat = Beat::new(at, beat.seq.wrapping_sub(self.ahead.1));
        self.kept.push_back(Kept { beat, skipped });
    }

    pub(crate) fn trace(&self) -> Trace {
        let mut trace = Trace::new(self.interval);
        trace.beats.reserve_exact(self.kept.len());
        for kept in &self.kept {
            trace.skip(kept.skipped);
            trace.record(kept.beat);
        }
        trace
    }
}

#[cfg_attr(docsrs, doc(cfg(feature = "trace")))]
impl Watcher {
    /// Starts recording the peer's last `beats_max` heartbeats for replay, discarding any earlier recording. The limit
    /// is capped at [`Trace::RECORDED_MAX`], and each heartbeat uses 32 bytes. Save the result with [`Trace::to_text`].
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
