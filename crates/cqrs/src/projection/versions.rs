//! Checks that the commits for a projection continue their streams' versions.

use std::collections::BTreeMap;

use crate::{Commit, Error, EventStore, StreamId};

/// The versions of recently seen streams. A commit of any other stream is accepted.
#[derive(Default)]
pub(super) struct Versions {
    streams: BTreeMap<StreamId, u64>,
    /// The last checked position.
    position: u64,
    /// Whether `streams` lacks a stream that has commits up to `position`.
    is_partial: bool,
}

impl Versions {
    pub(super) async fn check(&mut self, store: &EventStore, commits: &[Commit]) -> Result<(), Error> {
        if let Some(first) = commits.first().filter(|_| self.position == 0) {
            // An earlier projector may have stopped at this commit.
            first.check_follows(version_before(store, first).await?)?;
        }
        commits.iter().try_for_each(|commit| self.push(commit))
    }

    fn push(&mut self, commit: &Commit) -> Result<(), Error> {
        if commit.position() <= self.position {
            return Ok(());
        }
        if commit.position() > self.position + 1 || self.streams.len() >= STREAMS_MAX {
            self.streams.clear();
            self.is_partial = true;
        }
        if let Some(version) = self.streams.get_mut(commit.stream()) {
            commit.check_follows(*version)?;
            *version = commit.version();
        } else {
            commit.check_follows(if self.is_partial { commit.expected_version() } else { 0 })?;
            self.streams.insert(commit.stream().clone(), commit.version());
        }
        self.position = commit.position();
        Ok(())
    }
}

/// Finds the stream's previous commit by bisection, because a store reads only forwards.
async fn version_before(store: &EventStore, commit: &Commit) -> Result<u64, Error> {
    let mut low = 1;
    let mut high = commit.position();
    let mut version = 0;
    while low < high {
        let middle = low.midpoint(high);
        match store.read_stream(commit.stream(), middle, 1).await?.pop() {
            Some(found) if (middle..high).contains(&found.position()) => {
                low = found.position() + 1;
                version = found.version();
            }
            _ => high = middle,
        }
    }
    Ok(version)
}

const STREAMS_MAX: usize = 10_000;
