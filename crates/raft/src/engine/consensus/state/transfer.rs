//! The leader's window of snapshot chunks for one follower.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::Time;

use crate::storage::SnapshotMeta;

/// A snapshot in flight to a peer.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(in crate::engine::consensus) struct Transfer {
    /// The snapshot's metadata, unknown until the first chunk has been read.
    pub(in crate::engine::consensus) meta: Option<SnapshotMeta>,
    /// Its size in bytes, once known.
    pub(in crate::engine::consensus) total: u64,
    /// The number of bytes that the peer has acknowledged.
    pub(in crate::engine::consensus) offset: u64,
    /// The offset of the next chunk to send.
    pub(in crate::engine::consensus) next: u64,
    /// Whether that chunk is being read.
    pub(in crate::engine::consensus) is_loading: bool,
    /// Since when an acknowledgement is awaited.
    pub(in crate::engine::consensus) since: Time,
    /// How long the last acknowledged chunk took.
    pub(in crate::engine::consensus) round_trip: Duration,
    /// The most bytes in flight that the peer accepts. Zero allows one chunk at a time.
    pub(in crate::engine::consensus) peer_window: u64,
    /// The bytes that the link carries in the target time, as last measured.
    window: u64,
    /// A limit that halves on a loss, for transports with short queues.
    loss_window: Option<u64>,
    inflight: VecDeque<Chunk>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Chunk {
    end: u64,
    sent: Time,
    /// The bytes in flight once it was sent.
    flight: u64,
}

impl Transfer {
    pub(in crate::engine::consensus) fn new(now: Time) -> Self {
        Self { since: now, ..Self::default() }
    }

    /// Whether to read another chunk now.
    pub(in crate::engine::consensus) fn has_room(&self, messages_max: usize, bytes_max: usize) -> bool {
        let window = self.window.min(self.peer_window).min(self.loss_window.unwrap_or(u64::MAX));
        let fits =
            self.next - self.offset < window.min(bytes_max as u64) && self.inflight.len() < messages_max;
        !self.is_loading && (self.inflight.is_empty() || (fits && self.next < self.total))
    }

    pub(in crate::engine::consensus) fn sent(&mut self, bytes: u64, now: Time) {
        if self.inflight.is_empty() {
            self.since = now;
        }
        self.next += bytes;
        self.is_loading = false;
        self.inflight.push_back(Chunk { end: self.next, sent: now, flight: self.next - self.offset });
    }

    /// Records progress, and sizes the window so that a chunk is acknowledged within about `target`.
    pub(in crate::engine::consensus) fn acknowledged(&mut self, offset: u64, target: Duration, now: Time) {
        while let Some(chunk) = self.inflight.front().copied().filter(|chunk| chunk.end <= offset) {
            self.inflight.pop_front();
            self.round_trip = now.since(chunk.sent);
            let window = u128::from(chunk.flight) * target.as_micros() / self.round_trip.as_micros().max(1);
            self.window = window.try_into().unwrap_or(u64::MAX);
        }
        self.loss_window = self.loss_window.map(|limit| limit.saturating_add((offset - self.offset) / 32));
        self.offset = offset;
        self.since = now;
        if offset > self.next {
            self.next = offset;
            self.is_loading = false;
        }
    }

    /// Continues at `offset` with a single chunk. Its answer shows which later ones the peer has kept.
    pub(in crate::engine::consensus) fn rewind(&mut self, offset: u64, now: Time) {
        if self.inflight.len() > 1 {
            self.loss_window = Some((self.next - self.offset) / 2);
        }
        self.inflight.clear();
        self.offset = offset;
        self.next = offset;
        self.since = now;
        self.window = 0;
        self.is_loading = false;
    }
}
