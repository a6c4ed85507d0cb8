//! Keeps logs of different origin apart, and detects a disk that has lost acknowledged entries.

use quorate_core::{NodeId, StoreId};

use super::{Engine, EngineOutput, Event, Role};
use crate::entry::{EntryId, Index};
use crate::envelope::{Header, Hello, LogState};
use crate::error::Misconfiguration;
use crate::identity::{Identity, Instance};
use crate::storage::Standing;

impl Engine {
    pub(super) fn header(&self, to: NodeId) -> Header {
        let progress = match &self.role {
            Role::Leader(leader) => leader.peers.get(&to),
            _ => None,
        };
        let matched = progress.map_or(0, |peer| peer.matched);
        let heard = progress.and_then(|peer| peer.store).or_else(|| Some(self.contacts.get(to)?.store));
        Header {
            instance: self.identity.instance,
            log: match (self.log.last(), self.log.stable()) {
                (0, _) => LogState::Empty,
                (_, 0) => LogState::Unsynced,
                _ => LogState::Durable,
            },
            receiver: heard.or_else(|| self.format_1_store(to)),
            acknowledged: EntryId::new(self.log.term(matched).unwrap_or(0), matched),
            transfer: false,
            lease_ms: 0,
            pulse: crate::envelope::Pulse::None,
        }
    }

    /// The header of a Raft message. A leader's durable log fences a single-node cluster, so the leader does not
    /// claim one towards a new member that has never answered. Its hellos still tell the two clusters apart.
    pub(super) fn raft_header(&self, to: NodeId) -> Header {
        let header = self.header(to);
        let Role::Leader(leader) = &self.role else { return header };
        let is_unconfirmed = leader.peers.get(&to).is_some_and(|peer| peer.store.is_none())
            && !self.configuration().voters.contains_key(&to);
        if is_unconfirmed && header.log == LogState::Durable {
            Header { log: LogState::Unsynced, ..header }
        } else {
            header
        }
    }

    /// The store that may vote for a node.
    pub(super) fn bound_store(&self, node: NodeId) -> Option<StoreId> {
        let configuration = self.configuration();
        if configuration.is_format_1() {
            return self.hard.stores.get(&node).copied();
        }
        configuration.voters.get(&node).copied().flatten()
    }

    fn format_1_store(&self, node: NodeId) -> Option<StoreId> {
        let recorded = self.configuration().format_1_stores.get(&node).copied().flatten();
        recorded.or_else(|| self.hard.stores.get(&node).copied())
    }

    /// Whether the sender's log has the same origin as this node's. An empty log fits any.
    pub(super) fn shares_origin(&self, from: NodeId, store: StoreId, header: &Header) -> bool {
        let (ours, theirs) = (self.identity.instance, header.instance);
        if (ours.is_some() && ours == theirs) || self.log.last() == 0 || header.log == LogState::Empty {
            return true;
        }
        if !ours.into_iter().chain(theirs).all(Instance::is_upgraded) {
            return false;
        }
        if theirs.is_none() && self.configuration().is_format_1() {
            return self.configuration().members.contains_key(&from);
        }
        // During an upgrade from format 1 the nodes agree on no instance yet, but know each other's stores.
        self.format_1_store(from) == Some(store) || header.receiver == Some(self.store())
    }

    /// Whether a restore or forced recovery made this cluster, and it has never had a leader.
    pub(super) fn is_newly_recovered(&self) -> bool {
        let current = self.configuration();
        !current.predecessors.is_empty()
            && current.changes.is_empty()
            && current.version == self.log.last()
            && current.has_vote(self.config.node, self.store())
    }

    /// Decides which of two clusters stops. A recovery wins, unless it turns out to be a mistake in time.
    pub(super) fn foreign_hello(&mut self, peer: NodeId, header: &Header, hello: &Hello) {
        let current = self.configuration();
        let is_predecessor = header.instance.is_none_or(|theirs| current.predecessors.contains(&theirs));
        if self.is_newly_recovered() && (hello.has_leader || !is_predecessor) {
            return self.fence(Misconfiguration::RecoveryConflict { peer });
        }
        // Only a voter's reply shows that the recovered node has taken its place. A copy that was restored
        // elsewhere, or added as a new member, must not stop the original.
        let replaced = self.identity.instance.is_some_and(|ours| hello.predecessors.contains(&ours));
        let took_over = hello.is_reply && current.voters.contains_key(&peer);
        if replaced && took_over && (hello.has_leader || self.leader.is_none()) {
            return self.fence(Misconfiguration::Fenced);
        }
        // After a restore the old nodes are added while they still hold their logs, and are then fenced and emptied.
        let is_replacing = header.instance.is_some_and(|theirs| current.predecessors.contains(&theirs));
        if !replaced && !is_replacing && header.log == LogState::Durable {
            self.refuse_to_add(peer);
        }
        self.foreign_message(peer, header, false);
        if replaced && hello.has_leader {
            self.successor_heard(peer, hello);
        }
    }

    pub(super) fn foreign_message(&mut self, peer: NodeId, header: &Header, from_leader: bool) {
        // The winner of a bootstrap election may have crashed before its first entry was durable.
        if header.log != LogState::Durable {
            return;
        }
        if from_leader && self.is_newly_recovered() {
            return self.fence(Misconfiguration::RecoveryConflict { peer });
        }
        self.report_problem(Misconfiguration::ForeignCluster { peer });
        // A single initial member whose disk was lost bootstraps again if it hears nothing in time. An
        // upgraded cluster did not start that way, and may still get late messages from its own past.
        let configuration = self.configuration();
        let bootstrapped = self.identity.instance.is_some_and(|ours| !ours.is_upgraded())
            && configuration.predecessors.is_empty();
        if from_leader && bootstrapped && configuration.members.len() == 1 {
            self.fence(Misconfiguration::ForeignCluster { peer });
        }
    }

    /// Takes the leader's instance, and checks that this disk still holds what it acknowledged.
    pub(super) fn leader_header_received(&mut self, header: &Header) {
        if header.instance.is_some() || self.log.last() == 0 {
            self.set_identity(Identity { instance: header.instance, ..self.identity });
        }
        let EntryId { term, index } = header.acknowledged;
        let differs = term > 0 && self.log.term(index).is_some_and(|held| held != term);
        if header.receiver == Some(self.store()) && (index > self.log.last() || differs) {
            self.rolled_back(index);
        }
    }

    /// A format 1 heartbeat does not say which store acknowledged `commit`. The leader corrects a mix-up at
    /// the next reply, so only a claim that persists shows a rollback.
    pub(super) fn check_format_1_rollback(&mut self, commit: EntryId) {
        if commit.index <= self.commit || self.log.contains(commit) {
            self.behind_since = None;
        } else if self.now.since(*self.behind_since.get_or_insert(self.now)) >= self.config.disk_stall_max {
            self.behind_since = None;
            self.rolled_back(commit.index);
        }
    }

    /// The disk may have forgotten votes too, so it continues as a new store without a vote.
    fn rolled_back(&mut self, acknowledged: Index) {
        self.hard.standing = Standing::Standby;
        let salt = self.unique();
        self.set_identity(Identity { salt, ..self.identity });
        self.event(Event::RollbackDetected { acknowledged, last: self.log.last() });
    }

    pub(super) fn set_identity(&mut self, identity: Identity) {
        if identity != self.identity {
            self.identity = identity;
            identity.write(&mut self.hard);
            self.outbox.hard_state(&self.hard);
        }
    }

    /// Emits a problem, at a limited rate, and keeps it to explain calls that find no leader.
    pub(super) fn report_problem(&mut self, problem: Misconfiguration) {
        if self.problems.note(&problem, self.now) {
            self.event(Event::Misconfigured(problem));
        }
    }

    /// The likely reason why no leader is known.
    pub(super) fn problem(&self) -> Option<Misconfiguration> {
        let window = self.config.election_timeout_max.saturating_mul(3);
        self.problems.latest(self.now, window).filter(|_| self.leader.is_none())
    }

    /// Stops the node, and keeps a supervisor from restarting it on this state.
    pub(super) fn fence(&mut self, reason: Misconfiguration) {
        self.set_identity(Identity { fenced: true, ..self.identity });
        self.stopped = true;
        self.outbox.seal();
        self.outbox.push(EngineOutput::Stop(reason));
    }
}
