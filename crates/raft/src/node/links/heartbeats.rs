//! Coalesces the periodic heartbeats of all Raft groups in a process into one message for each peer. An empty
//! batch still shows that the process is alive, so idle ("sleeping") groups need no heartbeats of their own.
//!
//! A batch is a tag byte and any number of records: a group (u64), a length (u32) and an envelope. An empty
//! envelope says that the sender has stopped that group.

#[cfg(test)]
mod frozen;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::NodeId;

use crate::types::wire::WireError;
use crate::types::wire::reader::{Reader, ReaderExt};

/// The first byte of a batch. An envelope starts with its format's version instead.
pub(super) const TAG: u8 = 0x80;
/// How many times in a heartbeat interval the batches are sent.
pub(super) const TICKS: u32 = 3;
/// Below the smallest message limit that a node accepts.
const BATCH_BYTES: usize = 15 << 10;
/// A peer that is down gets an empty batch this much less often.
const DOWN_BACKOFF: u32 = 16;

#[derive(Default)]
pub(super) struct Heartbeats(Mutex<BTreeMap<NodeId, Peer>>);

/// Time is counted in ticks, so that a stall of this process is not blamed on the peer.
#[derive(Default)]
struct Peer {
    batch: BytesMut,
    /// Ticks since the last batch to the peer.
    since_sent: u32,
    /// Ticks since the last batch from the peer.
    since_heard: u32,
    is_down: bool,
}

impl Peer {
    /// The batch, which gets its tag here if it is new.
    fn tagged_batch(&mut self) -> &mut BytesMut {
        if self.batch.is_empty() {
            self.batch.put_u8(TAG);
        }
        &mut self.batch
    }

    fn push(&mut self, group: u64, envelope: &[u8]) -> Option<Bytes> {
        let batch = self.tagged_batch();
        batch.put_u64_le(group);
        batch.put_u32_le(envelope.len() as u32);
        batch.put_slice(envelope);
        (batch.len() >= BATCH_BYTES).then(|| self.take())
    }

    fn take(&mut self) -> Bytes {
        self.since_sent = 0;
        std::mem::take(self.tagged_batch()).freeze()
    }
}

impl Heartbeats {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Peer>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues an envelope. Returns the batch if it is full.
    pub(super) fn push(&self, to: NodeId, group: u64, envelope: &[u8]) -> Option<Bytes> {
        self.lock().entry(to).or_default().push(group, envelope)
    }

    /// Tells all peers that a group has stopped. Returns the batches that are full.
    pub(super) fn stopped(&self, group: u64) -> Vec<(NodeId, Bytes)> {
        self.lock().iter_mut().filter_map(|(node, peer)| Some((*node, peer.push(group, &[])?))).collect()
    }

    /// Notes a batch from a peer, and returns whether the peer was down. An unknown peer gets batches from
    /// now on, because its sleeping groups would otherwise never learn that this node is back with an empty
    /// disk.
    pub(super) fn heard(&self, from: NodeId) -> bool {
        let mut peers = self.lock();
        let peer = peers.entry(from).or_default();
        peer.since_heard = 0;
        std::mem::take(&mut peer.is_down)
    }

    pub(super) fn down(&self) -> Vec<NodeId> {
        self.lock().iter().filter(|(_, peer)| peer.is_down).map(|(node, _)| *node).collect()
    }

    /// Returns the batches to send, and the peers that have now been silent for more than `timeout` ticks.
    pub(super) fn tick(&self, timeout: u32) -> (Vec<(NodeId, Bytes)>, Vec<NodeId>) {
        let mut batches = Vec::new();
        let mut silent = Vec::new();
        for (node, peer) in self.lock().iter_mut() {
            peer.since_sent += 1;
            peer.since_heard = peer.since_heard.saturating_add(1);
            let interval = if peer.is_down { TICKS * DOWN_BACKOFF } else { TICKS };
            if !peer.batch.is_empty() || peer.since_sent >= interval {
                batches.push((*node, peer.take()));
            }
            if peer.since_heard > timeout && !peer.is_down {
                peer.is_down = true;
                silent.push(*node);
            }
        }
        (batches, silent)
    }
}

/// Splits a batch into its groups and envelopes. The caller has recognized it by its [`TAG`].
pub(super) fn decode(batch: Bytes) -> Result<Vec<(u64, Bytes)>, WireError> {
    let mut reader = Reader::new(batch);
    let mut records = Vec::new();
    let _tag = reader.u8()?;
    while !reader.is_empty() {
        records.push((reader.u64()?, reader.counted_bytes()?));
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_batch_decodes_to_its_records_and_a_cut_one_is_refused(records: Vec<(u64, Vec<u8>)>, cut in 1..12usize) {
            let mut peer = super::Peer::default();
            for (group, envelope) in &records {
                prop_assert!(peer.push(*group, envelope).is_none());
            }
            let batch = peer.take();
            let decoded = super::decode(batch.clone()).unwrap();
            prop_assert_eq!(decoded.into_iter().map(|(group, bytes)| (group, bytes.into())).collect::<Vec<_>>(), records);
            prop_assert!(super::decode(batch.slice(..batch.len().saturating_sub(cut))).is_err());
        }
    }
}
