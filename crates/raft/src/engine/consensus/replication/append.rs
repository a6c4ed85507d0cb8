//! Sends entries and commit notices to each peer, within its flow control limits.

use bytes::Bytes;
use quorate_core::NodeId;

use super::{peer, snapshot};
use crate::engine::consensus::state::{Mode, Progress, Transfer};
use crate::engine::consensus::{Hooks, State};
use crate::engine::{LoadPurpose, LoadRequest, Output};
use crate::types::entry::{Entry, EntryId, Index};
use crate::types::message::Payload;

/// Sends each peer the entries from its `next` index on, and the commit index.
pub(crate) fn flush_appends(state: &mut State, hooks: &impl Hooks) {
    let mut served = None;
    while let Some(node) = next_peer_to_serve(state, served) {
        while send_append(state, hooks, node) {}
        send_commit(state, node);
        served = Some(node);
    }
}

/// The first peer after `served` that is not known to have all entries and the commit index.
fn next_peer_to_serve(state: &State, served: Option<NodeId>) -> Option<NodeId> {
    let is_current = |peer: &Progress| {
        matches!(peer.mode, Mode::Replicate)
            && peer.next > state.log.last()
            && peer.commit_sent >= state.log.commit().min(peer.matched)
    };
    let mut peers = state.leadership()?.peers.iter();
    peers.find(|(node, peer)| Some(**node) > served && !is_current(peer)).map(|(node, _)| *node)
}

/// Sends at most one append. Returns whether another may follow now.
fn send_append(state: &mut State, hooks: &impl Hooks, to: NodeId) -> bool {
    let messages_max = state.config.inflight_messages_max;
    let bytes_max = state.config.inflight_bytes_max;
    let now = state.now;
    let last = state.log.last();
    let before = state.log.before();
    let Some(peer) = peer(state, to) else { return false };
    let is_probe = match &peer.mode {
        Mode::Probe { sent: Some(_) } | Mode::Snapshot(_) => return false,
        Mode::Probe { sent: None } => true,
        Mode::Replicate if !peer.has_room(messages_max, bytes_max) || peer.next > last => return false,
        Mode::Replicate => false,
    };
    let next = peer.next;
    // The entries that the peer needs are discarded (Raft, section 7).
    if next <= before.index {
        peer.mode = Mode::Snapshot(Transfer::new(now));
        peer.rebuild = None;
        peer.answered();
        snapshot::load_chunk(state, hooks, to);
        return false;
    }
    let Some(entries) = state.log.slice(next, last + 1, state.config.append_bytes_max) else {
        load_entries(state, to, next, last + 1);
        return false;
    };
    let has_more = next + entries.len() as u64 <= last;
    let entries = entries.cloned().collect();
    send_entries(state, to, next, entries);
    has_more && !is_probe
}

/// Asks the storage for entries that are no longer in memory.
fn load_entries(state: &mut State, to: NodeId, from: Index, end: Index) {
    let truncation = state.outbox.truncation();
    let max_bytes = state.config.append_bytes_max;
    if let Some(peer) = peer(state, to).filter(|peer| !peer.loading) {
        peer.loading = true;
        let purpose = LoadPurpose::Send(to);
        state.outbox.push(Output::Load(LoadRequest { purpose, from, to: end, max_bytes, truncation }));
    }
}

/// Sends the entries that the storage has read, unless the log or the peer has moved on meanwhile.
pub(crate) fn entries_loaded(state: &mut State, to: NodeId, request: LoadRequest, entries: Vec<Entry>) {
    let is_current = request.truncation == state.outbox.truncation();
    let Some(peer) = peer(state, to) else { return };
    peer.loading = false;
    let wanted =
        peer.next == request.from && matches!(peer.mode, Mode::Replicate | Mode::Probe { sent: None });
    if is_current && wanted && !entries.is_empty() {
        send_entries(state, to, request.from, entries);
    }
}

/// Sends one append. It names the entry before `next`, which the peer must have to accept it.
fn send_entries(state: &mut State, to: NodeId, next: Index, mut entries: Vec<Entry>) {
    let Some(term) = state.log.term(next - 1) else { return };
    let now = state.now;
    let commit = state.log.commit();
    let Some(peer) = peer(state, to) else { return };
    debug_assert!(peer.matched < next, "a peer is not sent what it has acknowledged");
    if peer.mode != Mode::Replicate && entries.iter().map(Entry::cost).sum::<usize>() > PROBE_BYTES_MAX {
        entries.clear();
    }
    peer.commit_sent = commit.min(next - 1 + entries.len() as u64).max(peer.commit_sent);
    if let Mode::Probe { sent } = &mut peer.mode {
        *sent = Some(now);
    } else if let Some(last) = entries.last() {
        peer.sent(last.id.index, entries.iter().map(Entry::cost).sum(), now);
    }
    state.send(to, Payload::Append { previous: EntryId::new(term, next - 1), commit, entries });
}

/// Sends the commit index, if no append has carried it and the peer cannot wait for the next.
fn send_commit(state: &mut State, to: NodeId) {
    let now = state.now;
    let commit = state.log.commit();
    let piggyback = state.config.piggyback_commits;
    let Some(peer) = peer(state, to) else { return };
    if piggyback && peer.callers_until <= now {
        return;
    }
    let index = commit.min(peer.matched);
    if index > peer.commit_sent && peer.mode == Mode::Replicate {
        peer.commit_sent = index;
        if let Some(id) = state.log.entry_id(index) {
            state.send(to, Payload::Commit { id });
        }
    }
}

/// Asks whether overdue data has arrived. A timer cannot tell a slow link from a loss, so the question is
/// an empty message that queues behind the data. Only its answer causes a resend.
pub(super) fn check_for_loss(state: &mut State, hooks: &impl Hooks, to: NodeId, peer_last: Index) {
    let now = state.now;
    let timeout = state.config.election_timeout_min / 2;
    let before = state.log.before();
    let Some(peer) = peer(state, to) else { return };
    let (since, timeout) = match &peer.mode {
        Mode::Probe { sent } => (*sent, timeout),
        Mode::Replicate => match peer.oldest_inflight_beyond(peer_last) {
            Some(since) => (Some(since), timeout),
            // The entries arrived, so the peer is still syncing or its answer was lost.
            None => (peer.oldest_inflight(), timeout.saturating_mul(4)),
        },
        // Answers to checks of the previous chunk look like a loss of this one, so they must arrive first.
        Mode::Snapshot(transfer) => {
            (Some(transfer.since), timeout + transfer.round_trip.min(timeout.saturating_mul(16)))
        }
    };
    if !since.is_some_and(|since| peer.check_is_due(since, timeout, now)) {
        return;
    }
    let next = peer.next;
    match peer.mode.clone() {
        Mode::Snapshot(Transfer { meta: Some(meta), total, offset, .. }) => {
            state.send(to, Payload::Snapshot { meta, total, offset, data: Bytes::new() });
        }
        Mode::Snapshot(_) => snapshot::load_chunk(state, hooks, to),
        Mode::Probe { .. } => peer.mode = Mode::Probe { sent: None },
        Mode::Replicate if peer.has_little_in_flight() => peer.probe(peer.matched + 1),
        Mode::Replicate if next <= before.index => peer.probe(next),
        Mode::Replicate => send_entries(state, to, next, Vec::new()),
    }
}

/// A probe may be rejected, so one that would be larger than this is sent empty.
const PROBE_BYTES_MAX: usize = 1 << 10;
