//! The state that all parts of the engine share: the term, the role, the log and the outputs (Raft, figure 2).

mod clocks;
mod contacts;
mod log;
mod messages;
mod outbox;

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use bytes::Bytes;
use quorate_core::{BootId, ClusterId, Fingerprint, NodeId, Rng, StoreId, Time};

use self::clocks::Clocks;
use self::contacts::{Contacts, Problems};
use self::log::LogView;
pub(super) use self::messages::Flags;
use self::outbox::Outbox;
use super::replication::Leadership;
use super::trial::Trial;
use super::{EngineOutput, Event, Output, RoleKind};
use crate::storage::{HardState, Recovered, Snapshot, SnapshotMeta, Standing, WriteId};
use crate::types::config::Config;
use crate::types::entry::{Entry, EntryId, EntryPayload, Index, Term};
use crate::types::error::{ConfigError, Misconfiguration};
use crate::types::identity::Identity;
use crate::types::membership::Configuration;

/// Each method that changes the hard state or the log also stages the write, so memory and storage cannot differ.
#[derive(Clone, Debug)]
pub(super) struct State {
    pub(super) config: Config,
    pub(super) boot: BootId,
    /// False behind [`Raft`](crate::Raft), whose outputs cannot express cluster management.
    pub(super) managed: bool,
    pub(super) attachment: Attachment,
    pub(super) started: Time,
    pub(super) now: Time,
    pub(super) rng: Rng,
    pub(super) log: LogView,
    pub(super) contacts: Contacts,
    pub(super) clocks: Clocks,
    pub(super) outbox: Outbox,
    /// Whether the engine must flush before its next output.
    pub(super) dirty: bool,
    /// While a quarantined node waits for a snapshot: the lowest index of one that it takes although its log has the entries.
    pub(super) rebuild_from: Option<Index>,
    /// Corruption is found again after a restart, so only other causes are also recorded in the identity.
    pub(super) in_quarantine: bool,
    /// The stores whose digests differ from this node's, with no quorum known on either side.
    pub(super) dissent: BTreeMap<NodeId, StoreId>,
    /// Only replicas of other application versions were compared with this one since its start, and they differ.
    pub(super) is_unmatched: bool,
    #[cfg_attr(not(all(feature = "driver", feature = "typed")), allow(dead_code))]
    pub(super) has_formed_cluster: bool,
    /// Until when this node may stop without asking again.
    pub(super) reserved_until: Time,
    /// Whether the snapshot is being written again under the same index.
    pub(super) is_rewriting_snapshot: bool,
    role: Role,
    leader: Option<NodeId>,
    disk: StoreId,
    identity: Identity,
    hard: HardState,
    problems: Problems,
    stopped: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Role {
    Follower,
    PreCandidate,
    Candidate,
    Leader(Leadership),
}

/// What [`Engine::attach`](super::Engine::attach) has learned about the state machine and the storage.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Attachment {
    /// `None` for a driver that has attached no applier, and so runs no snapshot tasks.
    pub(super) application_version: Option<u32>,
    /// The end of the log at the start, until it is applied.
    pub(super) replaying: Option<Index>,
    pub(super) has_snapshot_files: bool,
    pub(super) is_on_disk: bool,
    /// The size that a state machine on disk reported at its last flush.
    pub(super) database_bytes: Option<u64>,
    pub(super) has_digest: bool,
    /// Whether the tags of digests tell the state's types apart.
    pub(super) has_type_layout: bool,
    /// Whether this node describes its command type to its peers.
    pub(super) has_vocabulary: bool,
    /// Whether its commands are marked while its application version is not committed.
    pub(super) marks_commands: bool,
    pub(super) tries_migrations: bool,
    pub(super) trial: Trial,
    /// When the last trial ended.
    pub(super) tried_at: Time,
    /// The state's application version at the trial. That of a restored backup can be ahead of the cluster's.
    pub(super) state_version: u32,
    /// This program, until the identity records that it has read the node's data.
    pub(super) unrecorded_program: Option<u32>,
    /// Recognizes a bincode command. `None` if the state machine's commands are not `Typed`.
    pub(super) is_bincode: Option<fn(&[u8]) -> bool>,
    /// Whether an entry leaves the cache once it is applied and, on a leader, replicated to all peers.
    pub(super) releases_entries: bool,
    /// Whether the driver can replace a corrupt log.
    pub(super) heals: bool,
    /// The transport's cluster ID, if it is named.
    pub(super) name: Option<ClusterId>,
}

impl Attachment {
    pub(super) fn runs_snapshot_tasks(&self) -> bool {
        self.application_version.is_some()
    }
}

impl State {
    /// Stages what recovery still needs: a restart of the log, and the restore of the snapshot.
    pub(super) fn new(
        config: Config,
        mut recovered: Recovered,
        boot: BootId,
        seed: u64,
        now: Time,
    ) -> Result<Self, ConfigError> {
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
            managed: false,
            attachment: Attachment::default(),
            started: now,
            now,
            rng: Rng::from_seed(seed),
            log,
            contacts: Contacts::default(),
            clocks: Clocks::default(),
            outbox,
            dirty: true,
            rebuild_from: None,
            in_quarantine: false,
            dissent: BTreeMap::new(),
            is_unmatched: false,
            has_formed_cluster: false,
            reserved_until: Time::ZERO,
            is_rewriting_snapshot: false,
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

    pub(super) fn node(&self) -> NodeId {
        self.config.node
    }

    pub(super) fn disk(&self) -> StoreId {
        self.disk
    }

    /// The store ID that peers see.
    pub(super) fn store(&self) -> StoreId {
        self.identity.store(self.disk)
    }

    pub(super) fn identity(&self) -> Identity {
        self.identity
    }

    pub(super) fn is_quarantined(&self) -> bool {
        self.in_quarantine
    }

    pub(super) fn record_quarantine(&mut self, quarantined: bool) {
        self.set_identity(Identity { quarantined, ..self.identity });
    }

    /// A leader's snapshot up to this index has nothing to add.
    #[inline]
    pub(super) fn useless_snapshot(&self) -> Index {
        self.rebuild_from.map_or(self.log.commit(), |from| self.log.commit().min(from - 1))
    }

    pub(super) fn set_identity(&mut self, identity: Identity) {
        if identity != self.identity {
            self.write_identity(identity);
        }
    }

    pub(super) fn write_identity(&mut self, identity: Identity) {
        self.identity = identity;
        identity.write(&mut self.hard);
        self.outbox.hard_state(&self.hard);
    }

    /// A random number that differs between starts even if the seed is reused.
    pub(super) fn unique(&mut self) -> u64 {
        let mut hash = Fingerprint::default();
        (self.rng.next_u64(), self.boot, self.disk, self.config.node).hash(&mut hash);
        hash.finish()
    }

    pub(super) fn hard(&self) -> &HardState {
        &self.hard
    }

    pub(super) fn term(&self) -> Term {
        self.hard.term
    }

    pub(super) fn enter_term(&mut self, term: Term) {
        assert!(term > self.hard.term, "terms only grow");
        self.hard.term = term;
        self.hard.vote = None;
        self.outbox.hard_state(&self.hard);
    }

    pub(super) fn vote_for(&mut self, candidate: NodeId) {
        self.hard.vote = Some(candidate);
        self.outbox.hard_state(&self.hard);
    }

    pub(super) fn set_standing(&mut self, standing: Standing) {
        self.hard.standing = standing;
        self.outbox.hard_state(&self.hard);
    }

    /// Stages a write that changes nothing, to show that the disk works.
    pub(super) fn rewrite_hard_state(&mut self) {
        self.outbox.note_in_hard_state(&self.hard);
    }

    /// Records a format 1 voter's store, unless one is known. Returns whether the record names this store.
    pub(super) fn trust_first_store(&mut self, node: NodeId, store: StoreId) -> bool {
        if let Some(known) = self.hard.stores.get(&node) {
            return *known == store;
        }
        self.hard.stores.insert(node, store);
        self.outbox.note_in_hard_state(&self.hard);
        true
    }

    pub(super) fn role(&self) -> RoleKind {
        match self.role {
            Role::Follower => RoleKind::Follower,
            Role::PreCandidate => RoleKind::PreCandidate,
            Role::Candidate => RoleKind::Candidate,
            Role::Leader(_) => RoleKind::Leader,
        }
    }

    pub(super) fn set_role(&mut self, role: Role) {
        let previous = self.role();
        self.role = role;
        if self.role() != previous {
            self.event(Event::RoleChanged { term: self.hard.term, role: self.role() });
        }
    }

    pub(super) fn is_leader(&self) -> bool {
        self.leadership().is_some()
    }

    pub(super) fn leadership(&self) -> Option<&Leadership> {
        if let Role::Leader(leadership) = &self.role { Some(leadership) } else { None }
    }

    pub(super) fn leadership_mut(&mut self) -> Option<&mut Leadership> {
        if let Role::Leader(leadership) = &mut self.role { Some(leadership) } else { None }
    }

    pub(super) fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Returns whether the leader changed.
    pub(super) fn set_leader(&mut self, leader: Option<NodeId>) -> bool {
        if self.leader == leader {
            return false;
        }
        self.clocks.leader_changes(self.leader.is_some(), self.now);
        self.leader = leader;
        self.problems.leader_changed(leader);
        // A name that only this node has finds no leader among several voters, and so can still be corrected.
        if leader.is_some() && self.attachment.name.is_some() {
            self.set_identity(Identity { name: self.attachment.name, ..self.identity });
        }
        self.event(Event::LeaderChanged { term: self.hard.term, leader });
        true
    }

    /// The configuration in force: the newest in the log, committed or not.
    pub(super) fn configuration(&self) -> &Configuration {
        self.log.configuration()
    }

    pub(super) fn is_member(&self, node: NodeId) -> bool {
        self.configuration().members.contains(node)
    }

    pub(super) fn has_vote_in(&self, configuration: &Configuration) -> bool {
        configuration.has_vote(self.config.node, self.store())
            && (!configuration.is_format_1() || self.hard.standing == Standing::Voter)
    }

    /// The store that may vote for a node.
    pub(super) fn bound_store(&self, node: NodeId) -> Option<StoreId> {
        let configuration = self.configuration();
        if configuration.is_format_1() {
            return self.hard.stores.get(&node).copied();
        }
        configuration.voters.get(node).copied().flatten()
    }

    /// The store that a node had in format 1.
    pub(super) fn format_1_store(&self, node: NodeId) -> Option<StoreId> {
        let recorded = self.configuration().format_1_stores.get(node).copied().flatten();
        recorded.or_else(|| self.hard.stores.get(&node).copied())
    }

    /// Whether a restore or forced recovery made this cluster, and it has never had a leader.
    pub(super) fn is_newly_recovered(&self) -> bool {
        let current = self.configuration();
        !current.predecessors.is_empty()
            && current.changes.is_empty()
            && current.version == self.log.last()
            && current.has_vote(self.config.node, self.store())
    }

    /// The other members or, before the cluster has started, the nodes that the config names.
    pub(super) fn peers(&self) -> Vec<NodeId> {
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

    pub(super) fn append(&mut self, entries: Vec<Entry>) {
        self.clocks.entries_appended(&entries, self.now);
        self.log.extend(&entries);
        self.outbox.extend(entries);
    }

    /// Appends one entry of the current term.
    pub(super) fn append_payload(&mut self, payload: EntryPayload) {
        self.append(vec![Entry { id: EntryId::new(self.hard.term, self.log.last() + 1), payload }]);
    }

    /// Drops the entry at `from` and all after it.
    pub(super) fn truncate(&mut self, from: Index) {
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

    /// Stores a local snapshot. The write also discards the log through `through`; follow with [`State::compact`].
    pub(super) fn store_snapshot(&mut self, last: EntryId, data: Bytes, through: Index) {
        self.log.set_snapshot(last);
        if let Role::Leader(leadership) = &mut self.role {
            leadership.uncompared_since = Some(self.now);
        }
        self.outbox.snapshot(Snapshot { meta: self.snapshot_meta(), data }, through + 1);
    }

    /// Forgets the entries that a staged write discards.
    pub(super) fn compact(&mut self, through: Index) {
        self.log.compact(through);
        self.event(Event::Compacted { first: self.log.first() });
    }

    /// Replaces the log with a leader's snapshot. Entries after it are kept if the log contains its last entry.
    pub(super) fn install_snapshot(&mut self, snapshot: Snapshot, configuration: Configuration) {
        let last = snapshot.meta.last;
        if self.log.contains(last) {
            self.outbox.snapshot(snapshot, last.index + 1);
        } else {
            self.outbox.restart(Some(snapshot), last);
            self.contacts.truncate(last.index + 1);
        }
        self.log.install(last, configuration);
        self.publish_addresses();
        self.clocks.command_appended(self.now);
    }

    pub(super) fn snapshot_meta(&self) -> SnapshotMeta {
        let last = self.log.snapshot();
        SnapshotMeta { last, membership: self.log.configuration_at(last.index).to_membership() }
    }

    /// Emits the staged write.
    #[inline]
    pub(super) fn seal_write(&mut self) {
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
    pub(super) fn event(&mut self, event: Event) {
        self.outbox.push(Output::Event(event));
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

    pub(super) fn not_member(&self) -> Misconfiguration {
        Misconfiguration::NotMember { node: self.config.node }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stopped
    }

    pub(super) fn stop(&mut self, reason: Misconfiguration) {
        self.stopped = true;
        self.outbox.push(EngineOutput::Stop(reason));
    }

    /// Stops the node, and keeps a supervisor from restarting it on this state.
    pub(super) fn fence(&mut self, reason: Misconfiguration) {
        self.set_identity(Identity { fenced: true, ..self.identity });
        self.outbox.seal();
        self.stop(reason);
    }
}
