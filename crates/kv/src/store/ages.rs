//! Remembers when revisions were current, on the replicated clock, so that the history's age outlasts
//! restarts.

use std::io;
use std::time::Duration;

use super::rows::SAMPLES;
use super::state::State;
use crate::Revision;
use crate::types::wire::{self, Reader, Wire, wire_struct};

struct Sample {
    at: Duration,
    revision: Revision,
}

wire_struct!(Sample { at, revision });

impl State {
    /// Notes the current revision. Returns the newest revision that was already current `age` ago, or 0.
    pub(super) fn sample_revision(&mut self, age: Duration) -> io::Result<Revision> {
        let mut samples = self.get::<Vec<Sample>>(SAMPLES)?.unwrap_or_default();
        let age_of = |sample: &Sample| self.now.saturating_sub(sample.at);
        if samples.last().is_none_or(|last| age_of(last) >= age / SAMPLES_PER_AGE) {
            samples.push(Sample { at: self.now, revision: self.usage.revision });
        }
        let mut revision = 0;
        if let Some(newest_expired) = samples.iter().rposition(|sample| age_of(sample) >= age) {
            revision = samples[newest_expired].revision;
            // That sample stays, in case the leader fails before it has dropped the history.
            samples.drain(..newest_expired);
        }
        self.tables.set(SAMPLES.into(), Some(wire::encode(&samples)))?;
        self.tables.keep();
        Ok(revision)
    }
}

/// Replicas replay their logs with it, so it cannot change.
pub(crate) const SAMPLES_PER_AGE: u32 = 16;
