//! Log replication on the leader: heartbeats, acknowledgements and the commit index (Raft, sections 5.3 and
//! 5.4).
//!
//! The leader keeps a [`Progress`] for each peer, in one of three [modes](Mode). It probes with one append at
//! a time until it has found where the peer's log matches its own. It then pipelines appends. A peer that
//! needs discarded entries gets a snapshot.
//!
//! [`append`] and [`snapshot`] send, this file handles the replies, and [`follower`] is the receiving side.

mod append;
mod backlog;
pub(crate) mod follower;
mod snapshot;

use std::hash::{Hash, Hasher};

use quorate_core::{NodeId, StoreId, Time};

pub(crate) use self::append::{entries_loaded, flush_appends};
use self::backlog::Backlog;
pub(crate) use self::snapshot::{
    Chunk, chunk_loaded, chunk_missing, rebuild_requested, resume_snapshots, snapshot_window_received,
};
use super::state::{Flags, Mode, Progress, State};
use super::{Hooks, lease};
use crate::engine::{Event, Priority};
use crate::types::entry::{EntryId, Index};
use crate::types::envelope::Pulse;
use crate::types::message::{Payload, SnapshotProgress};

/// The leader's replication state for one term. This module also maintains the
/// [`Leadership`](super::state::Leadership) in the shared state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Replication {
    heartbeat_deadline: Time,
    /// The number in the latest heartbeats. Replies return it, which confirms reads and dates lease grants.
    round: u64,
    backlog: Backlog,
}

impl Replication {
    pub(super) fn elected(&mut self, state: &State) {
        self.heartbeat_deadline = state.now + state.config.heartbeat_interval;
    }

    pub(crate) fn deadline(&self, state: &State) -> Option<Time> {
        state.is_leader().then_some(self.heartbeat_deadline)
    }

    /// Sends the heartbeats of the timer.
    pub(crate) fn heartbeat_due(&mut self, state: &mut State, pulse: Pulse) {
        self.heartbeat_deadline = state.now + state.config.heartbeat_interval;
        self.broadcast_heartbeat(state, pulse);
    }

    /// Starts a heartbeat round. A reply that names the returned number, or a higher one, was sent after this
    /// call.
    pub(super) fn start_round(&mut self, state: &mut State) -> u64 {
        self.round += 1;
        let round = self.round;
        self.broadcast_heartbeat(state, Pulse::None);
        round
    }

    pub(super) fn broadcast_heartbeat(&mut self, state: &mut State, pulse: Pulse) {
        if state.config.lease_drift_ppm.is_some() {
            // With leases, a round's number is the time at which it began. Any earlier time is safe too.
            self.round = self.round.max(state.now.as_nanos());
        }
        let flags = Flags { lease_ms: lease::request_ms(&state.config), pulse, ..Flags::default() };
        let commit = state.log.commit();
        let Some(leadership) = state.leadership_mut() else { return };
        let notify = |(node, peer): (&NodeId, &mut Progress)| {
            // Beyond `matched`, the peer's log may still hold other entries than the leader's.
            peer.commit_sent = commit.min(peer.matched);
            (*node, peer.commit_sent)
        };
        for (node, index) in Vec::from_iter(leadership.peers.iter_mut().map(notify)) {
            let commit = state.log.entry_id(index).unwrap_or(EntryId::ZERO);
            state.outbox.push(state.message(node, Payload::Heartbeat { commit, round: self.round }, flags));
        }
    }

    /// Resumes after a sleep that began at `since`, as if the peers that are up had been heard from
    /// meanwhile.
    pub(crate) fn wake(&mut self, state: &mut State, since: Time, is_up: impl Fn(NodeId) -> bool) {
        let now = state.now;
        self.heartbeat_deadline = now;
        let Some(leadership) = state.leadership_mut() else { return };
        for (_, peer) in leadership.peers.iter_mut().filter(|(node, _)| is_up(**node)) {
            peer.heard = peer.heard.map(|heard| now.min(heard + now.since(since)));
        }
    }

    /// Counts entries up to `last` against `uncommitted_bytes_max`. Returns false if they do not fit.
    pub(crate) fn reserve(&mut self, state: &State, last: Index, bytes: usize, priority: Priority) -> bool {
        self.backlog.reserve(last, bytes, priority.limit(state.config.uncommitted_bytes_max))
    }

    /// Frees the entries that are both committed and durable here, so that neither the followers nor this
    /// node's own disk can fall behind without bound.
    pub(super) fn release_backlog(&mut self, state: &State) {
        self.backlog.release(state.log.commit().min(state.log.stable()));
    }

    /// Commits what a quorum holds durably, if it ends in an entry of this term: entries of older terms are
    /// committed only with one of this term after them (Raft, section 5.4.2 and figure 8).
    pub(super) fn advance_commit(&mut self, state: &mut State) {
        let Some(leadership) = state.leadership() else { return };
        // The leader counts for the entries that its own disk has synced, like any other voter.
        let index = leadership.quorum_value(state, state.log.stable(), |peer| peer.matched);
        if index > state.log.commit() && state.log.term(index) == Some(state.term()) {
            state.commit_to(index);
            self.release_backlog(state);
        }
    }

    /// A peer's log matches the leader's up to `matched`, and is durable that far.
    pub(super) fn append_accepted(&mut self, state: &mut State, from: NodeId, matched: Index) {
        if matched > state.log.last() {
            return state.refuse(from, "an acknowledgement of entries that were never sent");
        }
        let before = state.log.before().index;
        let commit = state.log.commit();
        let Some(peer) = peer(state, from) else { return };
        peer.acknowledged(matched);
        let can_pipeline = match &peer.mode {
            Mode::Probe { .. } => true,
            Mode::Replicate => false,
            // A peer that holds all discarded entries no longer needs the snapshot.
            Mode::Snapshot(_) => peer.matched >= before,
        };
        if can_pipeline {
            peer.replicate();
        }
        if peer.matched > commit {
            self.advance_commit(state);
        }
    }

    /// Records the round that a peer has confirmed, and the lease that it has granted. `last` is the end of
    /// the peer's log.
    ///
    /// Returns false if the reply is invalid.
    pub(super) fn heartbeat_answered(
        &self,
        state: &mut State,
        hooks: &impl Hooks,
        from: NodeId,
        round: u64,
        last: Index,
        lease_ms: u32,
    ) -> bool {
        let lease_expiry = lease::grant_expiry(state, round, lease_ms);
        let Some(peer) = peer(state, from) else { return false };
        peer.lease_expiry = peer.lease_expiry.max(lease_expiry.unwrap_or(Time::ZERO));
        if round > self.round {
            state.refuse(from, "a reply to a heartbeat round that was not sent");
            return false;
        }
        peer.round = peer.round.max(round);
        append::check_for_loss(state, hooks, from, last);
        true
    }

    /// Returns whether the peer has installed the snapshot.
    pub(super) fn snapshot_answered(
        &mut self,
        state: &mut State,
        hooks: &impl Hooks,
        from: NodeId,
        last: EntryId,
        progress: SnapshotProgress,
    ) -> bool {
        let is_installed = snapshot::answered(state, hooks, from, last, progress);
        if is_installed {
            self.advance_commit(state);
        }
        is_installed
    }

    /// Adds what a model checker must tell apart. Times are left out.
    pub(crate) fn hash(&self, state: &State, hasher: &mut impl Hasher) {
        let Some(leadership) = state.leadership() else { return };
        for (node, peer) in leadership.peers.iter() {
            (node, peer.matched, peer.next, peer.round, peer.store.is_some()).hash(hasher);
        }
        self.round.hash(hasher);
    }
}

/// Notes a peer's reply. Returns false if this node is not the leader or the sender is not a peer.
pub(super) fn peer_heard(state: &mut State, from: NodeId, store: StoreId) -> bool {
    let now = state.now;
    let last = state.log.last();
    let Some(peer) = peer(state, from) else { return false };
    // A new store does not hold what the old one acknowledged.
    if peer.store.is_some_and(|known| known != store) {
        *peer = Progress::new(last);
    }
    let is_new = peer.store != Some(store);
    peer.store = Some(store);
    peer.heard = Some(now);
    peer.first_heard.get_or_insert(now);
    if !is_new {
        return true;
    }
    // The new store may need a membership change to get its vote.
    if let Some(leadership) = state.leadership_mut() {
        leadership.settled = None;
    }
    if let Some(known) = state.bound_store(from).filter(|known| *known != store) {
        state.event(Event::StoreChanged { node: from, known, now: store });
    }
    true
}

/// A peer lacks the entry at `previous`, so the leader probes further back. `hint` is the peer's last entry
/// that could match.
pub(super) fn append_rejected(state: &mut State, from: NodeId, previous: Index, hint: EntryId) {
    let possible = state.log.last_possible_match(hint.index, hint.term);
    let Some(peer) = peer(state, from) else { return };
    // A rejection can be delayed or repeated. Only one that answers an append in flight moves `next` back.
    let is_stale = match peer.mode {
        Mode::Probe { .. } => previous.checked_add(1) != Some(peer.next),
        Mode::Replicate => previous <= peer.matched || previous >= peer.next,
        Mode::Snapshot(_) => true,
    };
    if !is_stale && previous > peer.matched {
        if peer.mode == Mode::Replicate {
            peer.lost_appends();
        }
        peer.probe(possible.index.min(previous - 1) + 1);
    }
}

/// Notes that a peer has forwarded a call, so that its commit notices are not delayed for a while.
pub(crate) fn call_forwarded(state: &mut State, from: NodeId) {
    let until = state.now + state.config.election_timeout_max;
    if let Some(peer) = peer(state, from) {
        peer.callers_until = until;
    }
}

/// Notes that a peer may stop, or has a stalled disk. The mark outlasts the time for which a stopped peer
/// still counts as reachable.
pub(crate) fn peer_is_absent(state: &mut State, node: NodeId) {
    let until = state.now + state.config.election_timeout_max.saturating_mul(2);
    if let Some(peer) = peer(state, node) {
        peer.absent_until = until;
    }
}

/// Notes that a peer must not be asked to lead before `until`.
pub(crate) fn peer_is_damaged(state: &mut State, node: NodeId, until: Time) {
    if let Some(peer) = peer(state, node) {
        peer.damaged_until = until;
    }
}

fn peer(state: &mut State, node: NodeId) -> Option<&mut Progress> {
    state.leadership_mut()?.peers.get_mut(node)
}
