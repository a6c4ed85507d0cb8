//! Sends a snapshot to a follower that is too far behind (Raft, section 7).

use bytes::Bytes;
use quorate_core::NodeId;

use super::peer;
use crate::engine::Event;
use crate::engine::consensus::state::{Rebuild, Transfer};
use crate::engine::consensus::{Hooks, State};
use crate::engine::tasks::Task;
use crate::storage::SnapshotMeta;
use crate::types::entry::{EntryId, Index};
use crate::types::message::{Payload, SnapshotProgress};

/// The bytes at `offset` of a snapshot of `total` bytes.
pub(crate) struct Chunk {
    pub(crate) meta: SnapshotMeta,
    pub(crate) total: u64,
    pub(crate) offset: u64,
    pub(crate) data: Bytes,
}

fn transfer(state: &mut State, to: NodeId) -> Option<&mut Transfer> {
    peer(state, to)?.transfer()
}

/// Starts to send a snapshot from index `floor` on to a quarantined peer, once there is one. A repeated
/// request checks for loss.
pub(crate) fn rebuild_requested(state: &mut State, hooks: &impl Hooks, to: NodeId, floor: Index) {
    let now = state.now;
    let timeout = state.config.election_timeout_min;
    let is_ready = state.log.snapshot().index >= floor;
    let Some(peer) = peer(state, to).filter(|peer| is_ready && !peer.receives_snapshot()) else { return };
    let start = || Box::new(Rebuild { transfer: Transfer::new(now), is_checking: false });
    let Rebuild { transfer, is_checking } = &mut **peer.rebuild.get_or_insert_with(start);
    match transfer.meta.clone() {
        None if transfer.since <= now => load_chunk(state, hooks, to),
        Some(meta) if now.since(transfer.since) >= timeout + transfer.round_trip => {
            *is_checking = true;
            let check = Payload::Snapshot {
                meta,
                total: transfer.total,
                offset: transfer.offset,
                data: Bytes::new(),
            };
            state.send(to, check);
        }
        _ => {}
    }
}

/// Asks the storage for the chunk that a peer needs next, unless snapshots are held back.
pub(super) fn load_chunk(state: &mut State, hooks: &impl Hooks, to: NodeId) {
    if hooks.may_send_snapshot(state) {
        request_chunk(state, to);
    }
}

/// Continues the transfers that were held back. Call it only if [`Hooks::may_send_snapshot`] holds.
pub(crate) fn resume_snapshots(state: &mut State) {
    for to in state.peers() {
        if has_room(state, to) {
            request_chunk(state, to);
        }
    }
}

fn request_chunk(state: &mut State, to: NodeId) {
    let Some(transfer) = transfer(state, to) else { return };
    transfer.is_loading = true;
    let offset = transfer.next;
    let max_bytes = state.config.snapshot_chunk_bytes;
    state.outbox.push(Task::Load { to, meta: state.snapshot_meta(), offset, max_bytes });
}

/// Chunks are read one after another, because one ends early at the end of a part.
fn fill_window(state: &mut State, hooks: &impl Hooks, to: NodeId) {
    if has_room(state, to) {
        load_chunk(state, hooks, to);
    }
}

fn has_room(state: &mut State, to: NodeId) -> bool {
    let messages_max = state.config.inflight_messages_max;
    let bytes_max = state.config.inflight_bytes_max;
    transfer(state, to).is_some_and(|transfer| transfer.has_room(messages_max, bytes_max))
}

/// A follower gets one chunk at a time until it has said how many bytes it can take.
pub(crate) fn snapshot_window_received(state: &mut State, from: NodeId, bytes: u64) {
    if let Some(transfer) = transfer(state, from) {
        transfer.peer_window = bytes;
    }
}

/// The storage had no data to read. The transfer is held back until [`resume_snapshots`] or a loss check.
pub(crate) fn chunk_missing(state: &mut State, to: NodeId) {
    if let Some(transfer) = transfer(state, to) {
        transfer.is_loading = false;
    }
}

/// Sends a chunk that the storage has read, if the peer still needs it.
pub(crate) fn chunk_loaded(
    state: &mut State,
    hooks: &impl Hooks,
    to: NodeId,
    Chunk { meta, total, offset, data }: Chunk,
) {
    let now = state.now;
    let Some(transfer) = transfer(state, to) else { return };
    transfer.total = total;
    // A newer snapshot may be shorter than the requested offset, so this comes before the offset is compared.
    if transfer.meta.as_ref().is_some_and(|sent| sent.last != meta.last) && transfer.next > 0 {
        *transfer = Transfer::new(now);
        return load_chunk(state, hooks, to);
    }
    if transfer.next != offset {
        return;
    }
    transfer.meta = Some(meta.clone());
    transfer.sent(data.len() as u64, now);
    state.send(to, Payload::Snapshot { meta, total, offset, data });
    fill_window(state, hooks, to);
}

/// Returns whether the peer has installed the snapshot.
pub(super) fn answered(
    state: &mut State,
    hooks: &impl Hooks,
    from: NodeId,
    last: EntryId,
    progress: SnapshotProgress,
) -> bool {
    let now = state.now;
    let timeout = state.config.election_timeout_max;
    let log_last = state.log.last();
    let Some(peer) = peer(state, from) else { return false };
    let is_checking = peer.is_checking();
    let Some(transfer) = peer.transfer() else { return false };
    if transfer.meta.as_ref().is_none_or(|meta| meta.last != last) {
        return false;
    }
    match progress {
        SnapshotProgress::Installed => {
            // A rebuild replaces only the peer's state. Its entries have been replicated all along.
            if peer.rebuild.take().is_some() {
                return false;
            }
            let matched = last.index.min(log_last);
            peer.acknowledged(matched);
            peer.probe(matched + 1);
            return true;
        }
        SnapshotProgress::Received(next) if next > transfer.total => {
            state.refuse(from, "an acknowledgement beyond the end of the snapshot");
        }
        SnapshotProgress::Received(next) => {
            if next > transfer.offset {
                transfer.acknowledged(next, timeout, now);
            } else if is_checking || (next < transfer.offset && transfer.peer_window == 0) {
                transfer.rewind(next, now);
            } else {
                // With several chunks in flight, this may only be reordering. A loss check decides.
                return false;
            }
            peer.transfer_answered();
            fill_window(state, hooks, from);
        }
        SnapshotProgress::Refused => {
            // An immediate retry would not help: the peer's limit must be raised first.
            *transfer = Transfer::new(now + timeout.saturating_mul(TIMEOUTS_AFTER_REFUSAL));
            peer.transfer_answered();
            state.event(Event::SnapshotRefused { node: from, last });
        }
    }
    false
}

/// How many election timeouts a leader waits before it offers a refused snapshot again.
const TIMEOUTS_AFTER_REFUSAL: u32 = 16;
