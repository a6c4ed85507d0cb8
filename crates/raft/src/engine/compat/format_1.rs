//! The rules of format 1, which release 0.1.0 speaks, and the upgrade from it. Its configuration is fixed and
//! records neither a cluster instance nor the voters' stores, and its messages have no header.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use quorate_core::{Fingerprint, NodeId, StoreId, Time};

use crate::engine::admission::rolled_back;
use crate::engine::consensus::State;
use crate::engine::consensus::bootstrap::append_first_configuration;
use crate::engine::consensus::election::VoteRequest;
use crate::engine::handshake;
use crate::storage::Standing;
use crate::types::entry::{EntryId, EntryPayload};
use crate::types::envelope::Header;
use crate::types::identity::Instance;
use crate::types::membership::Configuration;
use crate::types::message::Payload;

/// Bootstraps in format 1, where each initial member writes the same first entry without an election.
pub(crate) fn form_cluster(state: &mut State) {
    let is_empty = state.log.last() == 0 && state.term() == 0 && state.hard().vote.is_none();
    if !is_empty {
        return;
    }
    let Some(first) = state.config.bootstrap.clone() else { return };
    state.set_standing(Standing::Voter);
    state.log.push_configuration(FIRST.index, Configuration::of_voters(&first));
    state.append_payload(EntryPayload::Membership(first));
    state.log.set_commit(FIRST.index);
}

/// Screens a format 1 message on a node that has never had a term. Returns false to drop it.
pub(crate) fn screen(state: &mut State, from: NodeId, payload: &Payload) -> bool {
    match *payload {
        Payload::PreVote { last } | Payload::Vote { last } => {
            if last == FIRST && state.config.initial_members().contains(&from) {
                form_cluster(state);
            }
            // The candidate's cluster is older than this disk, which may have replaced a lost one.
            last == FIRST
        }
        Payload::PreVoteReply { granted, .. } => granted,
        _ => true,
    }
}

/// Moves a format 1 cluster to format 2 once every member has said that it is ready. Returns whether it has.
pub(crate) fn upgrade_if_ready(state: &mut State) -> bool {
    let Some(leadership) = state.leadership() else { return false };
    let current = state.configuration();
    let peers = leadership.peers().iter();
    let ready = |node: &NodeId| state.recent_hello(*node).is_some_and(|hello| hello.format >= 2);
    let all_ready = peers.clone().all(|(node, peer)| ready(node) && peer.is_reachable(state));
    let fits = current.stored_bytes_max() <= state.config.configuration_bytes_max;
    if !handshake::is_enabled(state) || !all_ready || !fits {
        return false;
    }
    let counted = peers.clone().filter(|(_, peer)| peer.counts);
    let mut stores: BTreeMap<_, _> = counted.filter_map(|(node, peer)| Some((*node, peer.store?))).collect();
    stores.insert(state.node(), state.store());
    if !current.has_quorum(|node| stores.get(&node).copied()) {
        return false;
    }
    // Leaders that each attempt the upgrade should arrive at the same instance.
    let mut hash = Fingerprint::default();
    stores.hash(&mut hash);
    let instance = state.identity().instance.unwrap_or(Instance::upgraded(hash.finish()));
    let own = (state.node(), Some(state.store()));
    let format_1_stores = peers.map(|(node, peer)| (*node, peer.store)).chain([own]).collect();
    let first = Configuration { format_1_stores, ..current.clone() };
    append_first_configuration(state, first, instance, &stores);
    true
}

/// Whether a peer's answers may count. Format 1 records no stores in the log, so there the first store
/// heard from is trusted. In format 2 the quorum calculation compares stores.
pub(crate) fn counts(state: &mut State, from: NodeId, store: StoreId, standing: Standing) -> bool {
    let current = state.configuration();
    if !current.is_format_1() || state.log.last() == 0 {
        return true;
    }
    standing != Standing::Standby && current.voters.contains(from) && state.trust_first_store(from, store)
}

/// Whether two logs with different instances both began in the same format 1 cluster.
pub(crate) fn shares_origin(state: &State, from: NodeId, store: StoreId, header: &Header) -> bool {
    let ours = state.identity().instance;
    let theirs = header.instance;
    if !ours.into_iter().chain(theirs).all(Instance::is_upgraded) {
        return false;
    }
    if theirs.is_none() && state.configuration().is_format_1() {
        return state.is_member(from);
    }
    // During an upgrade from format 1 the nodes agree on no instance yet, but know each other's stores.
    state.format_1_store(from) == Some(store) || header.receiver == Some(state.store())
}

/// Reads a request for a vote. In format 2 any node votes and the candidate's configuration decides whether
/// that counts, because a learner may not have heard of its promotion. In format 1 the voter checks both
/// stores.
pub(crate) fn vote_request(
    state: &State,
    candidate: NodeId,
    store: StoreId,
    last: EntryId,
    header: Option<Header>,
) -> VoteRequest {
    let is_known = state.hard().stores.get(&candidate).is_none_or(|known| *known == store);
    let is_admitted = header.is_some() || (is_known && state.hard().standing == Standing::Voter);
    VoteRequest { candidate, store, last, is_admitted, has_known_store: header.is_none() }
}

/// Whether a leader is known that cannot append stamped entries.
pub(crate) fn is_used_by_leader(state: &State) -> bool {
    match state.leader() {
        Some(leader) if leader == state.node() => state.configuration().is_format_1(),
        Some(leader) => {
            state.log.committed_configuration().is_format_1()
                && state.contacts.get(leader).is_none_or(|contact| contact.format_1)
        }
        None => false,
    }
}

/// Detects a rollback in format 1, whose heartbeats do not say which store acknowledged the commit index. The
/// leader corrects a mix-up at the next reply, so only a claim that persists shows a rollback.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rollback {
    /// Since when the leader has claimed that this log holds an entry that it lacks.
    behind_since: Option<Time>,
}

impl Rollback {
    pub(crate) fn check(&mut self, state: &mut State, commit: EntryId) {
        if commit.index <= state.log.commit() || state.log.contains(commit) {
            self.behind_since = None;
        } else if state.now.since(*self.behind_since.get_or_insert(state.now)) >= state.config.disk_stall_max
        {
            self.behind_since = None;
            rolled_back(state, commit.index);
        }
    }
}

/// The entry that each initial member writes.
const FIRST: EntryId = EntryId::new(0, 1);
