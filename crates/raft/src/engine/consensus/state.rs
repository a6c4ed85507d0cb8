//! The state that all of Raft's rules share: the term, the vote, the role, the log and the outputs (Raft,
//! figure 2).
//!
//! The operational parts read it and send messages through it. Only the [`consensus`](super) module can enter
//! a term, vote, truncate the log or install a snapshot.

mod contacts;
mod leadership;
mod log;
mod messages;
mod outbox;
mod progress;
mod transfer;

use std::hash::{Hash, Hasher};

use bytes::Bytes;
use quorate_core::{BootId, Fingerprint, NodeId, Rng, StoreId, Time};

use self::contacts::{Contacts, Problems};
pub(crate) use self::leadership::Leadership;
use self::log::LogView;
pub(crate) use self::messages::Flags;
use self::outbox::Outbox;
pub(crate) use self::progress::Progress;
pub(super) use self::progress::{Mode, Rebuild};
pub(super) use self::transfer::Transfer;
use crate::engine::{Event, Output, RoleKind};
use crate::storage::{HardState, Recovered, Snapshot, SnapshotMeta, StorageError, WriteId};
use crate::types::config::Config;
use crate::types::entry::{Entry, EntryId, EntryPayload, Index, Term};
use crate::types::error::Misconfiguration;
use crate::types::identity::Identity;
use crate::types::membership::Configuration;

/// Each method that changes the hard state or the log also stages the write, so memory and storage cannot
/// differ.
#[derive(Clone, Debug)]
pub(crate) struct State {
    /// `currentTerm` and `votedFor` in the paper.
    hard: HardState,
    /// `log[]` and `commitIndex` in the paper.
    pub(crate) log: LogView,
    /// A leader's role holds `nextIndex[]` and `matchIndex[]`.
    role: Role,
    /// The leader of the current term, if it is known.
    leader: Option<NodeId>,

    pub(crate) config: Config,
    /// This process incarnation.
    pub(crate) boot: BootId,
    /// The ID that the storage reports. Peers see [`State::store`] instead.
    disk: StoreId,
    /// The node and the cluster that the storage belongs to. It is stored inside the hard state.
    identity: Identity,
    pub(crate) driver: Driver,

    pub(crate) started: Time,
    pub(crate) now: Time,
    pub(super) rng: Rng,

    pub(crate) outbox: Outbox,
    /// Whether the engine must flush before its next output.
    pub(crate) dirty: bool,
    /// The peers' addresses and stores, which the headers of messages need.
    pub(crate) contacts: Contacts,
    problems: Problems,
    stopped: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum Role {
    Follower,
    /// It asks whether it could win the next term, without entering that term.
    PreCandidate,
    Candidate,
    Leader(Leadership),
}

/// How the driver stores snapshots and the state machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Driver {
    /// Whether a snapshot can be stored in parts, outside the log.
    pub(crate) has_snapshot_files: bool,
    /// Whether the state machine is a database on disk.
    pub(crate) is_on_disk: bool,
    /// The size that a state machine on disk reported at its last flush.
    pub(crate) database_bytes: Option<u64>,
}

impl State {
    /// Stages what recovery still needs: a restart of the log, and the restore of the snapshot.
    pub(crate) fn new(
        config: Config,
        mut recovered: Recovered,
        driver: Driver,
        boot: BootId,
        seed: u64,
        now: Time,
    ) -> Result<Self, StorageError> {
        let snapshot = recovered.snapshot.take().unwrap_or_default();
        let disk = recovered.store;
        let hard = std::mem::take(&mut recovered.hard_state);
        let mut log = LogView::new(recovered, &snapshot, config.tail_bytes_max)?;
        let mut outbox = Outbox::new(boot);
        if !log.contains(snapshot.last) {
            // The crash came after the snapshot was durable and before the log was restarted behind it.
            outbox.restart(None, snapshot.last);
            log.restart_at_snapshot();
        }
        if snapshot.last != EntryId::ZERO {
            outbox.push(Output::Restore(snapshot));
        }
        Ok(Self {
            boot,
            driver,
            started: now,
            now,
            rng: Rng::from_seed(seed),
            log,
            contacts: Contacts::default(),

            outbox,
            dirty: true,
            role: Role::Follower,
            leader: None,
            disk,
            identity: Identity::read(&hard).unwrap_or(Identity { node: config.node, ..Identity::default() }),
            hard,
            problems: Problems::default(),
            stopped: false,
            config,
        })
    }

    pub(crate) fn node(&self) -> NodeId {
        self.config.node
    }

    pub(crate) fn disk(&self) -> StoreId {
        self.disk
    }

    /// The store ID that peers see.
    pub(crate) fn store(&self) -> StoreId {
        self.identity.store(self.disk)
    }

    pub(crate) fn identity(&self) -> Identity {
        self.identity
    }

    pub(crate) fn set_identity(&mut self, identity: Identity) {
        if identity != self.identity {
            self.write_identity(identity);
        }
    }

    /// Stages the identity, even if it is unchanged.
    pub(crate) fn write_identity(&mut self, identity: Identity) {
        self.identity = identity;
        identity.write(&mut self.hard);
        self.outbox.hard_state(&self.hard);
    }

    /// A random number that differs between starts even if the seed is reused.
    pub(crate) fn unique(&mut self) -> u64 {
        let mut hash = Fingerprint::default();
        (self.rng.next_u64(), self.boot, self.disk, self.config.node).hash(&mut hash);
        hash.finish()
    }

    /// The term and the vote. Their newest values may not be durable yet.
    pub(crate) fn hard(&self) -> &HardState {
        &self.hard
    }

    pub(crate) fn term(&self) -> Term {
        self.hard.term
    }

    /// Moves to a newer term, in which this node has not voted yet.
    pub(super) fn enter_term(&mut self, term: Term) {
        assert!(term > self.hard.term, "terms only grow");
        self.hard.term = term;
        self.hard.vote = None;
        self.outbox.hard_state(&self.hard);
    }

    /// Stages a vote. Send what depends on it with [`State::send_after_hard_state`].
    pub(super) fn vote_for(&mut self, candidate: NodeId) {
        debug_assert_eq!(self.hard.vote, None, "a node votes once in a term");
        self.hard.vote = Some(candidate);
        self.outbox.hard_state(&self.hard);
    }

    /// Stages a write that changes nothing, to show that the disk works.
    pub(crate) fn rewrite_hard_state(&mut self) {
        self.outbox.note_in_hard_state(&self.hard);
    }

    pub(crate) fn role(&self) -> RoleKind {
        match self.role {
            Role::Follower => RoleKind::Follower,
            Role::PreCandidate => RoleKind::PreCandidate,
            Role::Candidate => RoleKind::Candidate,
            Role::Leader(_) => RoleKind::Leader,
        }
    }

    pub(crate) fn set_role(&mut self, role: Role) {
        let previous = self.role();
        self.role = role;
        if self.role() != previous {
            self.event(Event::RoleChanged { term: self.hard.term, role: self.role() });
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.leadership().is_some()
    }

    pub(crate) fn leadership(&self) -> Option<&Leadership> {
        if let Role::Leader(leadership) = &self.role { Some(leadership) } else { None }
    }

    pub(super) fn leadership_mut(&mut self) -> Option<&mut Leadership> {
        if let Role::Leader(leadership) = &mut self.role { Some(leadership) } else { None }
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Returns whether the leader changed.
    pub(crate) fn set_leader(&mut self, leader: Option<NodeId>) -> bool {
        if self.leader == leader {
            return false;
        }

        self.leader = leader;
        self.problems.leader_changed(leader);
        self.event(Event::LeaderChanged { term: self.hard.term, leader });
        true
    }

    /// The configuration in force: the newest in the log, committed or not.
    pub(crate) fn configuration(&self) -> &Configuration {
        self.log.configuration()
    }

    pub(crate) fn is_member(&self, node: NodeId) -> bool {
        self.configuration().members.contains(node)
    }

    /// Whether the configuration gives this node a vote on its present store.
    pub(crate) fn has_vote_in(&self, configuration: &Configuration) -> bool {
        configuration.has_vote(self.config.node, self.store())
    }

    /// The store that may vote for a node.
    pub(crate) fn bound_store(&self, node: NodeId) -> Option<StoreId> {
        self.configuration().voters.get(node).copied().flatten()
    }

    /// Whether a restore or forced recovery made this cluster, and it has never had a leader.
    pub(crate) fn is_newly_recovered(&self) -> bool {
        let current = self.configuration();
        !current.predecessors.is_empty()
            && current.changes.is_empty()
            && current.version == self.log.last()
            && current.has_vote(self.config.node, self.store())
    }

    /// The other members or, before the cluster has started, the nodes that the config names.
    pub(crate) fn peers(&self) -> Vec<NodeId> {
        let mut peers: Vec<_> = self.configuration().members.keys().copied().collect();
        if peers.is_empty() || (self.is_newly_recovered() && matches!(self.role, Role::Follower)) {
            peers = self.config.initial_members();
            peers.extend(self.config.addresses.keys());
            peers.sort_unstable();
            peers.dedup();
        }
        peers.retain(|node| *node != self.config.node);
        peers
    }

    /// Appends entries that follow the last one, and stages their write.
    pub(crate) fn append(&mut self, entries: Vec<Entry>) {
        debug_assert!(
            entries.last().is_none_or(|entry| entry.id.term <= self.hard.term),
            "no entry is from a future term"
        );
        self.log.extend(&entries);
        self.outbox.extend(entries);
    }

    /// Appends one entry of the current term.
    pub(crate) fn append_payload(&mut self, payload: EntryPayload) {
        self.append(vec![Entry { id: EntryId::new(self.hard.term, self.log.last() + 1), payload }]);
    }

    /// Drops the entry at `from` and all after it.
    pub(super) fn truncate(&mut self, from: Index) {
        debug_assert!(!self.is_leader(), "a leader only appends to its log (Leader Append-Only)");
        self.outbox.truncate(from);
        if self.log.truncate(from) {
            self.contacts.truncate(from);
            self.publish_addresses();
        }
    }

    /// Raises the commit index to an entry that is known to be in the leader's log.
    pub(super) fn commit_to(&mut self, index: Index) {
        if index > self.log.commit() {
            self.log.set_commit(index);
            self.event(Event::Committed { index });
        }
    }

    /// Stores a local snapshot. The write also discards the log through `through`; follow with
    /// [`State::compact`].
    pub(super) fn store_snapshot(&mut self, last: EntryId, data: Bytes, through: Index) {
        debug_assert!(through <= last.index, "only entries that the snapshot covers are discarded");
        self.log.set_snapshot(last);
        self.outbox.snapshot(Snapshot { meta: self.snapshot_meta(), data }, through + 1);
    }

    /// Forgets the entries that a staged write discards.
    pub(super) fn compact(&mut self, through: Index) {
        self.log.compact(through);
        self.event(Event::Compacted { first: self.log.first() });
    }

    /// Replaces the log with a leader's snapshot. Entries after it are kept if the log contains its last
    /// entry.
    pub(super) fn install_snapshot(&mut self, snapshot: Snapshot, configuration: Configuration) {
        debug_assert!(!self.is_leader(), "a leader only appends to its log (Leader Append-Only)");
        let last = snapshot.meta.last;
        if self.log.contains(last) {
            self.outbox.snapshot(snapshot, last.index + 1);
        } else {
            self.outbox.restart(Some(snapshot), last);
            self.contacts.truncate(last.index + 1);
        }
        self.log.install(last, configuration);
        self.publish_addresses();
    }

    pub(super) fn snapshot_meta(&self) -> SnapshotMeta {
        let last = self.log.snapshot();
        SnapshotMeta { last, membership: self.log.configuration_at(last.index).to_membership() }
    }

    /// Emits the staged write.
    #[inline]
    pub(crate) fn seal_write(&mut self) {
        if self.outbox.is_staged() && self.outbox.seal() {
            self.log.mark(self.outbox.sequence());
        }
    }

    /// Returns false if this process did not issue the write.
    pub(super) fn persisted(&mut self, id: WriteId) -> bool {
        let is_own = self.outbox.persisted(id);
        if is_own {
            self.log.persisted(id.sequence);
        }
        is_own
    }

    #[inline]
    pub(crate) fn event(&mut self, event: Event) {
        self.outbox.push(Output::Event(event));
    }

    /// Emits a problem, at a limited rate, and keeps it to explain calls that find no leader.
    pub(crate) fn report_problem(&mut self, problem: Misconfiguration) {
        if self.problems.note(&problem, self.now) {
            self.event(Event::Misconfigured(problem));
        }
    }

    /// The likely reason why no leader is known.
    pub(crate) fn problem(&self) -> Option<Misconfiguration> {
        if self.leader.is_some() {
            return None;
        }
        self.problems.latest(self.now, self.config.election_timeout_max.saturating_mul(3))
    }

    pub(crate) fn not_member(&self) -> Misconfiguration {
        Misconfiguration::NotMember { node: self.config.node }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// Stops the node. The engine handles no further input.
    pub(crate) fn stop(&mut self, reason: Misconfiguration) {
        self.stopped = true;
        self.outbox.push(Output::Stop(reason));
    }

    /// Stops the node, and keeps a supervisor from restarting it on this state.
    pub(crate) fn fence(&mut self, reason: Misconfiguration) {
        self.set_identity(Identity { fenced: true, ..self.identity });
        self.outbox.seal();
        self.stop(reason);
    }
}
