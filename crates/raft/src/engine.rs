//! The sans-IO protocol engine, for custom drivers and simulators. Most programs use `Node` instead.

mod admin;
mod admission;
mod applier;
mod bootstrap;
mod clocks;
mod command;
mod commit;
mod compaction;
mod contacts;
mod conversion;
mod dispatch;
mod download;
mod duplicates;
mod election;
pub(crate) mod event;
mod extended;
mod handover;
mod hello;
mod interface;
pub(crate) mod io;
mod lease;
mod log;
mod outbox;
mod progress;
mod proposals;
mod readiness;
mod reads;
mod reconfiguration;
mod replication;
mod sleep;
mod snapshots;
pub(crate) mod status;
mod takeover;
pub(crate) mod tasks;
mod transfer;
mod verification;
mod versions;

use std::hash::{Hash, Hasher};
use std::time::Duration;

use quorate_core::{BootId, Core, Fingerprint, NodeId, Rng, StoreId, Time};

pub use self::applier::{Answer, Applier, ApplyError, Checkpoint, SnapshotView};
pub use self::command::EncodedCommand;
pub(crate) use self::event::Event;
pub use self::extended::Proposal;
pub use self::interface::{AdminRequest, EngineInput, EngineOutput, ReadLevel};
pub(crate) use self::io::{Input, Output};
pub(crate) use self::status::Status;
pub use self::tasks::{SnapshotDone, SnapshotTask};
pub use crate::envelope::Envelope;
pub use crate::storage::streams::{SnapshotReader, Snapshots};

use self::admin::AdminCalls;
use self::clocks::Clocks;
use self::commit::Applying;
use self::compaction::Compaction;
use self::contacts::{Contacts, Problems};
use self::conversion::Conversion;
use self::download::Incoming;
use self::duplicates::Duplicates;
use self::election::{Leader, Role};
use self::log::LogView;
use self::outbox::Outbox;
use self::proposals::Proposals;
use self::readiness::Readiness;
use self::reads::Reads;
use self::sleep::Sleep;
use self::takeover::Takeover;
use self::verification::Verification;
use self::versions::Versions;
use crate::config::Config;
use crate::entry::{Entry, EntryId, Index, Term};
use crate::error::{ConfigError, Misconfiguration, StartError};
use crate::identity::Identity;
use crate::membership::{Configuration, Members};
use crate::storage::{HardState, Recovered, Standing};

/// One Raft node as a sans-IO state machine.
///
/// Drive it as [`Core`] describes. The driver has two more duties:
///
/// * Carry out [`Output::Persist`], [`Output::Load`] and [`Output::LoadSnapshot`] in order, and report a
///   write with [`Input::Persisted`] only once it is durable.
/// * Carry out [`Output::Apply`], [`Output::Restore`], [`Output::TakeSnapshot`] and [`Output::ReadReady`] in
///   order.
///
/// The engine never waits for the storage or the state machine.
///
/// For sessions, time, streamed snapshots and on-disk state machines, call [`attach`](Engine::attach), encode
/// proposals with [`EncodedCommand`], and carry out these outputs as `Node` does:
///
/// | Output | In order with the writes | In order with the applies | On any thread |
/// |---|---|---|---|
/// | [`Output::Apply`] | | [`Applier::apply`] | |
/// | [`Output::TakeSnapshot`] | | [`Applier::view`] | [`Snapshots::write`] |
/// | [`Output::Restore`] | [`Snapshots::open`] | [`Applier::restore`] | |
/// | [`EngineOutput::Snapshot`] | [`Snapshots::run`] | | |
/// | [`EngineOutput::SyncStateMachine`] | | [`Applier::sync`] | |
/// | [`EngineOutput::Digest`] | | [`Applier::digest`] | |
///
/// A single voter elects itself. This loop simulates five seconds and carries out only the writes. A real
/// driver carries out each output.
///
/// ```
/// use quorate_raft::engine::{Engine, EngineOutput};
/// use quorate_raft::{BootId, Config, Core, Input, Memory, Output, RoleKind, Storage, Time};
///
/// let (config, mut storage) = (Config::new(1).bootstrap([1]), Memory::new(1));
/// let mut engine = Engine::new(config, storage.recover()?, BootId::new(1), 7, Time::ZERO)?;
/// while let Some(now) = engine.deadline().filter(|at| *at < Time::from_millis(5_000)) {
///     engine.handle(now, Input::Deadline.into());
///     while let Some(output) = engine.poll() {
///         if let EngineOutput::Raft(Output::Persist(write)) = output {
///             storage.write(&write)?;
///             storage.sync()?;
///             engine.handle(now, Input::Persisted(write.id).into());
///         }
///     }
/// }
/// assert_eq!(engine.status().role, RoleKind::Leader);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Engine {
    config: Config,
    boot: BootId,
    disk: StoreId,
    identity: Identity,
    /// False behind [`Raft`](crate::Raft), whose outputs cannot express cluster management.
    managed: bool,
    stopped: bool,
    started: Time,
    now: Time,
    clocks: Clocks,
    rng: Rng,
    hard: HardState,
    role: Role,
    leader: Option<NodeId>,
    /// When the leader was last heard from: a vote is refused for a while after.
    leader_heard: Option<Time>,
    /// This node neither votes nor campaigns before then, except in a leadership transfer.
    lease_granted_until: Time,
    election_deadline: Time,
    /// The write that holds this node's vote for itself, until it is durable.
    own_vote: Option<u64>,
    log: LogView,
    /// The snapshot's configuration, or an empty one, and then those in the log.
    configurations: Vec<(Index, Configuration)>,
    /// The version of the last configuration that an event announced.
    announced: Index,
    /// The nodes that must all vote in a bootstrap election.
    electorate: Vec<NodeId>,
    contacts: Contacts,
    problems: Problems,
    duplicates: Duplicates,
    hello_deadline: Time,
    /// Since when a format 1 leader has claimed that this log holds an entry that it lacks.
    behind_since: Option<Time>,
    admin: AdminCalls,
    commit: Index,
    applying: Applying,
    compaction: Compaction,
    conversion: Conversion,
    verification: Verification,
    versions: Versions,
    proposals: Proposals,
    reads: Reads,
    readiness: Readiness,
    incoming: Option<Box<Incoming>>,
    sleep: Sleep,
    takeover: Takeover,
    outbox: Outbox,
    /// Something was handled since the last flush.
    dirty: bool,
}

impl Engine {
    /// Creates a node from its recovered state.
    ///
    /// `boot` must be new at each start. `seed` randomizes the timeouts and must differ between nodes.
    ///
    /// # Errors
    ///
    /// [`StartError::Config`] for an invalid config or inconsistent state, and [`StartError::Misconfigured`]
    /// for state that belongs to another node or to a fenced cluster.
    pub fn new(
        config: Config,
        recovered: Recovered,
        boot: BootId,
        seed: u64,
        now: Time,
    ) -> Result<Self, StartError> {
        let is_owner = Identity::check_owner(&recovered, config.node)?;
        let is_empty = recovered.latest_membership().is_none();
        let mut engine = Self::unmanaged(config, recovered, boot, seed, now)?;
        if engine.identity.fenced {
            return Err(Misconfiguration::Fenced.into());
        }
        engine.managed = true;
        if is_owner && Identity::read(&engine.hard).is_none() {
            // A storage may come back empty under its old ID, so an empty one always becomes a new store.
            if is_empty && engine.config.format_version >= 2 {
                engine.identity.salt = engine.unique();
            }
            engine.identity.write(&mut engine.hard);
            engine.outbox.hard_state(&engine.hard);
        }
        engine.publish_addresses();
        for (node, address) in engine.config.addresses.clone() {
            engine.set_address(node, 0, &address);
        }
        Ok(engine)
    }

    #[cfg(feature = "driver")]
    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    pub(crate) fn unmanaged(
        config: Config,
        recovered: Recovered,
        boot: BootId,
        seed: u64,
        now: Time,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        let covered = recovered.snapshot.as_ref().map_or(0, |snapshot| snapshot.last.index);
        if recovered.before_first.index > covered {
            let reason =
                "has a gap between the snapshot and the log; replace the disk while a majority works";
            return Err(ConfigError { field: "recovered", reason });
        }
        let snapshot = recovered.snapshot.unwrap_or_default();
        let later = recovered.memberships.into_iter().filter(|(index, _)| *index > covered);
        let configurations = std::iter::once((covered, snapshot.membership.clone()))
            .chain(later)
            .map(|(index, membership)| Some((index, Configuration::from_membership(&membership).ok()?)))
            .collect::<Option<_>>()
            .ok_or(ConfigError {
                field: "recovered",
                reason: "holds a damaged or newer configuration; use the release that wrote it or replace the disk",
            })?;
        let log =
            LogView::new(recovered.before_first, recovered.last, recovered.terms, config.tail_bytes_max);
        let takeover = Takeover::new(recovered.last > 0, recovered.hard_state.term, now);
        let mut raft = Self {
            boot,
            disk: recovered.store,
            identity: Identity::read(&recovered.hard_state)
                .unwrap_or(Identity { node: config.node, ..Identity::default() }),
            managed: false,
            stopped: false,
            started: now,
            now,
            clocks: Clocks::default(),
            rng: Rng::from_seed(seed),
            hard: recovered.hard_state,
            role: Role::Follower,
            leader: None,
            leader_heard: None,
            lease_granted_until: now,
            election_deadline: now,
            own_vote: None,
            log,
            configurations,
            announced: 0,
            electorate: Vec::new(),
            contacts: Contacts::default(),
            problems: Problems::default(),
            duplicates: Duplicates::default(),
            hello_deadline: now,
            behind_since: None,
            admin: AdminCalls::default(),
            commit: snapshot.last.index,
            applying: Applying::from(&snapshot),
            compaction: Compaction::default(),
            conversion: Conversion::default(),
            verification: Verification::default(),
            versions: Versions::default(),
            proposals: Proposals::new(),
            reads: Reads::new(),
            readiness: Readiness::default(),
            incoming: None,
            sleep: Sleep::default(),
            takeover,
            outbox: Outbox::new(boot),
            dirty: true,
            config,
        };
        raft.lease_granted_until += Duration::from_millis(raft.identity.lease_ms.into());
        if !raft.log.contains(snapshot.last) {
            // The crash came after the snapshot was durable and before the log began anew behind it.
            raft.outbox.restart(None, snapshot.last);
            raft.log.restart(snapshot.last);
            raft.configurations.truncate(1);
        }
        if snapshot.last != EntryId::ZERO {
            raft.outbox.push(Output::Restore(snapshot));
        }
        if raft.config.format_version == 1 {
            raft.bootstrap_format_1();
        }
        raft.reset_election_deadline();
        Ok(raft)
    }

    /// The node's current status.
    pub fn status(&self) -> Status {
        let committed = self.configuration_at(self.commit);
        Status {
            node: self.config.node,
            term: self.hard.term,
            role: self.role.kind(),
            leader: self.leader,
            commit: self.commit,
            applied: self.applying.applied,
            durable: self.log.stable(),
            first: self.log.first(),
            last: self.log.last_id(),
            snapshot: self.applying.snapshot,
            voter: self.has_vote_in(committed) && committed.is_full_voter(self.config.node, self.store()),
            format_version: if self.identity.instance.is_some() { 2 } else { 1 },
            format_revision: committed.revision.is_some().into(),
            application_version: committed.application_version(),
            has_bincode_data: self.has_bincode_data(),
        }
    }

    /// The member list as this node knows it. Only a leader knows the lag.
    pub fn members(&self) -> Members {
        let mut report = self.report();
        // The commit index is unknown after a restart, so a node without a leader shows its newest.
        if self.leader.is_none() {
            report.configuration = self.configuration().clone();
        }
        self.mark_duplicates(report.members(self.leader))
    }

    /// The instances that a cluster restored from this one replaces.
    pub(crate) fn lineage(&self) -> Vec<crate::identity::Instance> {
        self.configuration().predecessors.iter().copied().chain(self.identity.instance).collect()
    }

    fn store(&self) -> StoreId {
        self.identity.store(self.disk)
    }

    /// A random number that differs between starts even if the seed is reused.
    fn unique(&mut self) -> u64 {
        let mut hash = Fingerprint::default();
        (self.rng.next_u64(), self.boot, self.disk, self.config.node).hash(&mut hash);
        hash.finish()
    }

    fn append_entry(&mut self, entry: Entry) {
        self.append_entries(vec![entry]);
    }

    fn append_entries(&mut self, entries: Vec<Entry>) {
        self.clocks.entries_appended(&entries, self.now);
        self.log.extend(&entries);
        self.outbox.extend(entries);
    }

    fn has_vote_in(&self, configuration: &Configuration) -> bool {
        configuration.has_vote(self.config.node, self.store())
            && (!configuration.is_format_1() || self.hard.standing == Standing::Voter)
    }

    /// The other members or, before the cluster has started, the nodes that the config names.
    fn peers(&self) -> Vec<NodeId> {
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

    /// On a leader, the highest value that a quorum has reached.
    fn quorum_value(&self, own: u64, of_peer: impl Fn(&progress::Progress) -> u64) -> u64 {
        let Role::Leader(leader) = &self.role else { return 0 };
        self.configuration().quorum_value(|node| {
            if node == self.config.node {
                return Some((self.store(), own));
            }
            let peer = leader.peers.get(&node).filter(|peer| peer.counts)?;
            Some((peer.store?, of_peer(peer)))
        })
    }

    fn event(&mut self, event: Event) {
        self.outbox.push(Output::Event(event));
    }

    fn input(&mut self, input: Input) {
        match input {
            Input::Message { from, message } => self.receive(from, message.into()),
            Input::Deadline => self.check_deadlines(),
            Input::Propose { id, command } => {
                self.propose(id, EncodedCommand { bytes: command, conditions: None, growth: 0 })
            }
            Input::Read { id } => self.read(id, ReadLevel::Linearizable),
            Input::Persisted(id) => {
                if self.outbox.persisted(id) {
                    self.log.persisted(id.sequence);
                    self.release_backlog();
                    self.own_vote_persisted(id.sequence);
                    self.advance_commit();
                }
            }
            Input::Loaded { request, entries } => self.loaded(request, entries),
            Input::SnapshotLoaded { to, meta, total, offset, data } => {
                self.snapshot_loaded(to, meta, total, offset, data);
            }
            Input::Applied(index) => self.applied(index),
            Input::SnapshotTaken { last, data } => {
                let bytes = data.len() as u64;
                self.snapshot_taken(last, data, Some(bytes));
            }
        }
    }

    /// Gathers what was handled into outputs: one write, one broadcast, however many inputs came before.
    #[inline(never)]
    fn flush(&mut self) {
        self.stop_if_too_old();
        if self.stopped {
            return;
        }
        self.note_replay();
        self.announce_configuration();
        self.poll_admin();
        self.reconfigure();
        self.advance_handover();
        self.update_readiness();
        self.flush_proposals();
        self.flush_reads();
        self.seal_write();
        self.advance_verification();
        self.flush_appends();
        self.flush_applies();
        self.remove_bincode_data();
        self.serve_snapshot_requests();
        self.log.evict();
    }

    fn seal_write(&mut self) {
        if self.outbox.seal() {
            self.log.mark(self.outbox.sequence());
        }
    }

    fn leader_state(&mut self) -> Option<&mut Leader> {
        match &mut self.role {
            Role::Leader(leader) => Some(leader),
            _ => None,
        }
    }
}

impl Core for Engine {
    type Input = EngineInput;
    type Output = EngineOutput;

    fn handle(&mut self, now: Time, input: EngineInput) {
        self.now = self.now.max(now);
        self.dirty = true;
        if let EngineInput::Raft(Input::Propose { .. } | Input::Read { .. })
        | EngineInput::Propose { .. }
        | EngineInput::Read { .. }
        | EngineInput::Admin { .. } = input
        {
            self.wake(true);
        }
        match input {
            _ if self.stopped => {}
            EngineInput::Raft(input) => self.input(input),
            EngineInput::Received { from, envelope } => self.receive(from, envelope),
            EngineInput::DuplicateNode(node) => self.duplicate_seen(node),
            EngineInput::Unsent(envelope) => self.unsent(&envelope),
            EngineInput::Admin { id, request } => self.admin_requested(id, request),
            EngineInput::Stranger { dialled, found } => self.stranger_found(dialled, found),
            EngineInput::Propose { id, command } => self.propose(id, command),
            EngineInput::Read { id, level } => self.read(id, level),
            EngineInput::WallClock(time) => self.set_wall_clock(time),
            EngineInput::Snapshot(done) => self.snapshot_done(done),
            EngineInput::Liveness { node, is_up } => self.liveness_changed(node, is_up),
        }
    }

    #[inline]
    fn poll(&mut self) -> Option<EngineOutput> {
        while self.dirty && !self.stopped {
            self.dirty = false;
            self.flush();
        }
        self.outbox.pop()
    }

    fn deadline(&self) -> Option<Time> {
        let role = match &self.role {
            Role::Leader(leader) => Some(leader.deadline()),
            _ => self.has_election_timer().then_some(self.election_deadline),
        };
        let hello = self.sends_hellos().then_some(self.hello_deadline);
        let deadlines =
            [role, hello, self.proposals.deadline(), self.reads.deadline(), self.admin.deadline()];
        deadlines.into_iter().flatten().min().filter(|_| !self.stopped && !self.is_asleep())
    }

    fn fingerprint(&self) -> u64 {
        let mut state = Fingerprint::default();
        (self.hard.term, self.hard.vote, self.hard.standing, &self.hard.stores).hash(&mut state);
        (self.role.kind(), self.leader, self.commit, self.applying.applied, self.own_vote.is_some())
            .hash(&mut state);
        self.role.hash_votes_and_progress(&mut state);
        self.log.hash(&mut state);
        self.outbox.has_unpersisted().hash(&mut state);
        state.finish()
    }
}

/// No term is as high as this, so that counting up from one never overflows; a message that names one is
/// refused.
const TERM_MAX: Term = Term::MAX / 2;
