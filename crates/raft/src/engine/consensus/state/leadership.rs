//! What a leader knows about its term and its peers. Other parts can read a peer's progress, but not change
//! it.

use quorate_core::{NodeId, Time};

use super::State;
use super::progress::{Mode, Progress};
use crate::types::entry::Index;
use crate::types::node_map::NodeMap;

#[derive(Clone, Debug)]
pub(crate) struct Leadership {
    pub(in crate::engine::consensus) peers: NodeMap<Progress>,
    elected: Time,
    /// The index of the term's first entry.
    first: Index,
    /// The leader holds no lease before this index is committed.
    lease_from: Index,
    /// The commit index at the last quorum check. A peer that holds it has caught up.
    catch_up_index: Index,
    /// The same at the check before.
    keep_up_index: Index,
    /// The version of a configuration that needs no further step. It is cleared when a peer's store changes.
    pub(crate) settled: Option<Index>,
}

impl Leadership {
    /// For a term whose first entry is appended next. Probes start after `last`.
    pub(crate) fn new(state: &State, last: Index) -> Self {
        let first = state.log.last() + 1;
        Self {
            peers: state.peers().into_iter().map(|node| (node, Progress::new(last))).collect(),
            elected: state.now,
            first,
            lease_from: first,
            catch_up_index: first,
            keep_up_index: first,
            settled: None,
        }
    }

    pub(crate) fn elected(&self) -> Time {
        self.elected
    }

    /// Whether the leader has yet to learn which peers are down.
    pub(crate) fn is_new(&self, state: &State) -> bool {
        state.now.since(self.elected) <= state.config.election_timeout_max
    }

    /// Until an entry of its own term is committed, a leader may not know all that its predecessor committed.
    pub(crate) fn has_committed_in_term(&self, state: &State) -> bool {
        state.log.commit() >= self.first
    }

    pub(crate) fn peers(&self) -> &NodeMap<Progress> {
        &self.peers
    }

    pub(crate) fn peer(&self, node: NodeId) -> Option<&Progress> {
        self.peers.get(node)
    }

    /// Starts to replicate to a node after `last`, unless it is a peer already.
    pub(crate) fn add_peer(&mut self, node: NodeId, last: Index) {
        self.peers.get_or_insert_with(node, || Progress::new(last));
    }

    /// Drops the peers that were also removed at the previous call. The delay lets their open calls be
    /// answered.
    pub(crate) fn drop_removed_peers(&mut self, is_removed: impl Fn(NodeId) -> bool) {
        self.peers.retain(|node, peer| {
            let was_removed = peer.removed;
            peer.removed = is_removed(*node);
            !(was_removed && peer.removed)
        });
    }

    /// The highest value that a quorum has reached, such as a matched index or a heartbeat round. `own` is
    /// the leader's value.
    pub(crate) fn quorum_value(&self, state: &State, own: u64, of_peer: impl Fn(&Progress) -> u64) -> u64 {
        state.configuration().quorum_value(|node| {
            if node == state.node() {
                return Some((state.store(), own));
            }
            let peer = self.peers.get(node)?;
            Some((peer.store?, of_peer(peer)))
        })
    }

    /// Whether a quorum has answered within the last election timeout.
    pub(crate) fn reaches_quorum(&self, state: &State) -> bool {
        self.quorum_value(state, 1, |peer| peer.is_reachable(state).into()) == 1
    }

    /// Whether nothing can be committed until a peer has installed a snapshot. A new leader first gives all
    /// peers time to answer.
    pub(crate) fn quorum_needs_snapshot(&self, state: &State) -> bool {
        state.now.since(self.elected) >= state.config.election_timeout_max
            && self.reaches_quorum(state)
            && self
                .quorum_value(state, 1, |peer| (peer.is_reachable(state) && !peer.receives_snapshot()).into())
                == 0
    }

    pub(crate) fn raise_catch_up_index(&mut self, commit: Index) {
        self.keep_up_index = self.catch_up_index;
        self.catch_up_index = self.catch_up_index.max(commit);
    }

    /// Unlike [`is_caught_up`](Self::is_caught_up), it holds for a distant peer also just after a quorum
    /// check.
    pub(crate) fn keeps_up(&self, state: &State, peer: &Progress) -> bool {
        peer.is_reachable(state) && !peer.receives_snapshot() && peer.matched >= self.keep_up_index
    }

    /// Whether the peer is at most one election timeout behind (Ongaro's thesis, section 4.2.1).
    pub(crate) fn is_caught_up(&self, state: &State, peer: &Progress) -> bool {
        let needed = self.catch_up_index.max(state.log.committed_configuration().version);
        peer.is_reachable(state) && peer.mode == Mode::Replicate && peer.matched >= needed
    }

    /// Until when a quorum has promised to elect no other leader.
    pub(crate) fn lease_expiry(&self, state: &State) -> Option<Time> {
        if state.config.lease_drift_ppm.is_none() || state.log.commit() < self.lease_from {
            return None;
        }
        let expiry = self.quorum_value(state, u64::MAX, |peer| peer.lease_expiry.as_nanos());
        (expiry > 0).then_some(Time::from_nanos(expiry))
    }

    /// Gives up the lease until an entry after `last` is committed.
    pub(crate) fn suspend_lease(&mut self, last: Index) {
        self.lease_from = last + 1;
    }

    /// Whether the lease waits for an entry that the log does not have yet.
    pub(crate) fn lease_needs_entry(&self, state: &State) -> bool {
        state.config.lease_drift_ppm.is_some() && self.lease_from > state.log.last()
    }
}
