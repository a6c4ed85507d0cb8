//! Forms a new cluster, and upgrades one from format 1.
//!
//! The first election is the bootstrap. A candidate with an empty log needs the vote of every initial member
//! that takes part, and a node with any entry refuses it. The winner records their stores in the first entry.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use quorate_core::{Fingerprint, NodeId, StoreId};

use super::{Engine, Role};
use crate::entry::{Entry, EntryId, EntryPayload};
use crate::envelope::{Header, LogState};
use crate::error::Misconfiguration;
use crate::identity::{Identity, Instance};
use crate::membership::Configuration;
use crate::message::{Message, Payload};
use crate::storage::Standing;

impl Engine {
    pub(super) fn may_bootstrap(&self) -> bool {
        let configured = self.config.bootstrap.is_some() && self.config.format_version >= 2;
        configured && self.log.last() == 0 && !self.identity.joining
    }

    pub(super) fn note_existing_cluster(&mut self, header: &Header) {
        if self.log.last() == 0 && header.log == LogState::Durable {
            self.set_identity(Identity { joining: true, ..self.identity });
        }
    }

    /// The nodes that must all vote to form the cluster, or `None` if it must not form now.
    pub(super) fn bootstrap_electorate(&mut self) -> Option<Vec<NodeId>> {
        let ours = self.config.initial_members();
        let hellos: Vec<_> =
            ours.iter().filter_map(|node| Some((*node, self.recent_hello(*node)?))).collect();
        if hellos.iter().any(|(_, hello)| hello.joining) {
            return None;
        }
        let rival = hellos.iter().find(|(_, hello)| !hello.bootstrap.is_empty() && hello.bootstrap != ours);
        if let Some((peer, theirs)) = rival.map(|(peer, hello)| (*peer, hello.bootstrap.clone())) {
            self.report_problem(Misconfiguration::BootstrapMismatch { peer, ours, theirs });
            return None;
        }
        let (present, missing): (Vec<_>, Vec<_>) =
            ours.iter().partition(|node| **node == self.config.node || self.recent_hello(**node).is_some());
        let waited = self.now.since(self.started) >= self.config.bootstrap_wait;
        let strict = self.config.bootstrap_requires_all;
        if missing.is_empty() {
            // A single initial member has no peer to ask, so it listens for a cluster that has grown.
            return (present.len() > 1 || !strict || waited).then_some(present);
        }
        let mut votes = hellos.iter().filter_map(|(_, hello)| hello.awaits).chain(self.hard.vote);
        let may_exist = votes.any(|candidate| !present.contains(&candidate));
        if waited && !strict && !may_exist && present.len() > missing.len() {
            return Some(present);
        }
        if waited && (strict || may_exist) {
            self.report_problem(Misconfiguration::InitialMembersMissing { missing });
        }
        None
    }

    /// Appends the first entry, as the winner of the first election.
    pub(super) fn form_cluster(&mut self, votes: &BTreeMap<NodeId, StoreId>) {
        let Some(first) = self.config.bootstrap.as_ref().map(Configuration::of_voters) else { return };
        let instance = Instance::fresh(self.unique());
        let revision = self.first_revision(votes.keys().copied());
        self.append_first_configuration(Configuration { revision, ..first }, instance, votes);
    }

    /// Moves a format 1 cluster to format 2 once every member has said that it is ready.
    pub(super) fn upgrade_if_ready(&mut self) {
        let Role::Leader(leader) = &self.role else { return };
        let ready = |node: &NodeId| self.recent_hello(*node).is_some_and(|hello| hello.format >= 2);
        let all_ready = leader.peers.iter().all(|(node, peer)| ready(node) && self.is_reachable(peer));
        let fits = self.configuration().stored_bytes_max() <= self.config.configuration_bytes_max;
        if !self.sends_hellos() || !all_ready || !fits {
            return;
        }
        let counted = leader.peers.iter().filter(|(_, peer)| peer.counts);
        let mut stores: BTreeMap<_, _> =
            counted.filter_map(|(node, peer)| Some((*node, peer.store?))).collect();
        stores.insert(self.config.node, self.store());
        if !self.configuration().has_quorum(|node| stores.get(&node).copied()) {
            return;
        }
        // Leaders that each attempt the upgrade should arrive at the same instance.
        let mut hash = Fingerprint::default();
        stores.hash(&mut hash);
        let instance = self.identity.instance.unwrap_or(Instance::upgraded(hash.finish()));
        let peers = leader.peers.iter().map(|(node, peer)| (*node, peer.store));
        let format_1_stores = peers.chain([(self.config.node, Some(self.store()))]).collect();
        self.append_first_configuration(
            Configuration { format_1_stores, ..self.configuration().clone() },
            instance,
            &stores,
        );
    }

    fn append_first_configuration(
        &mut self,
        mut first: Configuration,
        instance: Instance,
        stores: &BTreeMap<NodeId, StoreId>,
    ) {
        first.instance = Some(instance);
        for (node, member) in &mut first.members {
            first.voters.insert(*node, stores.get(node).copied());
            self.contacts.address(*node).clone_into(&mut member.address);
        }
        self.set_identity(Identity { instance: Some(instance), ..self.identity });
        self.append_configuration(first);
    }

    /// Bootstraps in format 1, where each initial member writes the same first entry without an election.
    pub(super) fn bootstrap_format_1(&mut self) {
        let is_empty = self.log.last() == 0 && self.hard.term == 0 && self.hard.vote.is_none();
        let Some(first) = self.config.bootstrap.clone().filter(|_| is_empty) else { return };
        self.hard.standing = Standing::Voter;
        self.outbox.hard_state(&self.hard);
        self.configurations.push((1, Configuration::of_voters(&first)));
        self.append_entry(Entry { id: FORMAT_1_FIRST, payload: EntryPayload::Membership(first) });
        self.commit = 1;
    }

    /// Screens a format 1 message on a node that has never had a term. Returns false to drop it.
    pub(super) fn screen_format_1(&mut self, from: NodeId, message: &Message) -> bool {
        match message.payload {
            Payload::PreVote { last } | Payload::Vote { last } => {
                if last == FORMAT_1_FIRST && self.config.initial_members().contains(&from) {
                    self.bootstrap_format_1();
                }
                // The candidate's cluster is older than this disk, which may have replaced a lost one.
                last == FORMAT_1_FIRST
            }
            Payload::PreVoteReply { granted, .. } => granted,
            _ => true,
        }
    }
}

const FORMAT_1_FIRST: EntryId = EntryId::new(0, 1);
