//! The in-memory index of the embedded stores.

use std::collections::BTreeMap;

use crate::{Commit, StreamId};

/// The version of each stream and the positions of its commits.
#[derive(Debug, Default)]
pub(super) struct Index {
    streams: BTreeMap<StreamId, Stream>,
    head: u64,
}

#[derive(Debug, Default)]
struct Stream {
    version: u64,
    positions: Vec<u64>,
}

impl Index {
    pub(super) fn head(&self) -> u64 {
        self.head
    }

    pub(super) fn version(&self, stream: &StreamId) -> u64 {
        self.streams.get(stream).map_or(0, |stream| stream.version)
    }

    /// Adds a commit and returns its position.
    pub(super) fn push(&mut self, commit: &Commit) -> u64 {
        self.head += 1;
        let stream = self.streams.entry(commit.stream().clone()).or_default();
        stream.version = commit.version();
        stream.positions.push(self.head);
        self.head
    }

    pub(super) fn positions(&self, stream: &StreamId, from: u64) -> impl Iterator<Item = u64> {
        let positions = self.streams.get(stream).map_or(&[][..], |stream| &stream.positions);
        positions[positions.partition_point(|&position| position < from)..].iter().copied()
    }
}
