//! The sans-IO protocol engine, for custom drivers and simulators. Most programs use `Node` instead.

// `Engine` only dispatches. Each part below owns its state, and works on the shared `State`.
mod admin;
mod admission;
mod applier;
mod applying;
pub(crate) mod command;
mod compat;
#[cfg(feature = "driver")]
pub(crate) mod deferral;
mod dispatch;
#[cfg(feature = "driver")]
mod driven;
mod election;
pub(crate) mod event;
mod flush;
mod handshake;
mod interface;
pub(crate) mod io;
mod lease;
mod membership;
mod proposals;
mod readiness;
mod reads;
mod repair;
mod replication;
#[cfg(feature = "driver")]
mod seeded;
mod sleep;
mod snapshots;
mod stamped;
mod state;
pub(crate) mod status;
mod stop_checks;
pub(crate) mod streams;
pub(crate) mod tasks;
mod transitions;
mod trial;
mod verification;
mod versions;

use std::hash::{Hash, Hasher};

use quorate_core::Fingerprint;
#[doc(no_inline)]
pub use quorate_core::{BootId, Core, Time};

pub use self::applier::{Answer, Applier, ApplyError, SnapshotView};
#[cfg(feature = "driver")]
pub(crate) use self::applier::{panic_text, recorded_poison};
pub use self::command::EncodedCommand;
pub(crate) use self::event::{Event, RoleKind};
pub use self::interface::{AdminRequest, EngineInput, EngineOutput, ReadLevel};
pub use self::io::{Committed, Input, LoadPurpose, LoadRequest, Output, ProposalId, ReadId};
#[cfg(feature = "driver")]
pub(crate) use self::seeded::{Formation, Overview};
pub use self::stamped::Proposal;
#[cfg(feature = "driver")]
pub(crate) use self::stamped::without_command;
pub(crate) use self::status::Status;
pub use self::streams::{SnapshotReader, Snapshots};
pub use self::tasks::{SnapshotDone, SnapshotTask};
pub use crate::types::envelope::Envelope;
pub use crate::types::state_machine::Checkpoint;

use self::admin::Admin;
use self::applying::Applying;
use self::compat::format_1;
use self::election::Election;
use self::handshake::Handshake;
use self::membership::Membership;
use self::proposals::Proposals;
use self::readiness::Readiness;
use self::reads::Reads;
use self::repair::Repairs;
use self::replication::{Chunk, Replication};
use self::sleep::Sleep;
use self::snapshots::Snapshotting;
use self::state::{Attachment, State};
use self::status::Availability;
use self::stop_checks::StopChecks;
use self::tasks::{Completion, Task};
use self::trial::Trial;
use self::verification::Verification;
use crate::storage::streams::IN_DATABASE;
use crate::storage::{Recovered, Storage};
use crate::types::config::Config;
use crate::types::entry::{EntryId, Term};
use crate::types::error::{ConfigError, Misconfiguration, StartError};
use crate::types::identity::{Identity, Instance};
use crate::types::membership::Members;
use crate::types::read_token::ReadToken;
use crate::types::state_machine::{Command, StateMachine};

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
/// use quorate_raft::engine::{BootId, Core, Engine, EngineOutput, Input, Output, Time};
/// use quorate_raft::status::RoleKind;
/// use quorate_raft::storage::{Memory, Storage};
/// use quorate_raft::Config;
///
/// let (config, mut storage) = (Config::new(1).bootstrap([1]), Memory::new(1)); // Superseded, but it needs no wait for peers.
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
    state: State,
    election: Election,
    replication: Replication,
    membership: Membership,
    snapshots: Snapshotting,
    applying: Applying,
    proposals: Proposals,
    reads: Reads,
    admin: Admin,
    stop_checks: StopChecks,
    handshake: Handshake,
    readiness: Readiness,
    verification: Verification,
    sleep: Sleep,
    rollback: format_1::Rollback,
    repairs: Option<Box<Repairs>>,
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
        let state = &mut engine.state;
        if state.identity().fenced {
            return Err(match state.is_newly_recovered() {
                true => Misconfiguration::RecoveryAbandoned.into(),
                false => Misconfiguration::Fenced.into(),
            });
        }
        if is_empty && state.identity().restored {
            return Err(Misconfiguration::RestoreInterrupted.into());
        }
        state.managed = true;
        if is_owner && Identity::read(state.hard()).is_none() {
            let mut identity = state.identity();
            // A storage may come back empty under its old ID, so an empty one always becomes a new store.
            if is_empty && state.config.format_version >= 2 {
                identity.salt = state.unique();
            }
            state.write_identity(identity);
        }
        state.publish_addresses();
        for (node, address) in state.config.addresses.clone() {
            state.set_address(node, 0, &address);
        }
        Ok(engine)
    }

    pub(crate) fn unmanaged(
        config: Config,
        recovered: Recovered,
        boot: BootId,
        seed: u64,
        now: Time,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        let has_log = recovered.last > 0;
        let mut state = State::new(config, recovered, boot, seed, now)?;
        if state.config.format_version == 1 {
            format_1::form_cluster(&mut state);
        }
        Ok(Self {
            election: Election::new(&mut state),
            replication: Replication::default(),
            membership: Membership::default(),
            snapshots: Snapshotting::default(),
            applying: Applying::new(state.log.snapshot().index),
            proposals: Proposals::default(),
            reads: Reads::default(),
            admin: Admin::default(),
            stop_checks: StopChecks::default(),
            handshake: Handshake::new(&state, has_log),
            readiness: Readiness::default(),
            verification: Verification::default(),
            sleep: Sleep::default(),
            rollback: format_1::Rollback::default(),
            repairs: None,
            state,
        })
    }

    /// Turns on streamed snapshots and on-disk state machines. Call it before any other method.
    ///
    /// The engine resumes after the state machine's checkpoint. The driver must then carry out the state machine's
    /// outputs with `applier`, and [`EngineOutput::Snapshot`] with the returned
    /// value.
    ///
    /// # Errors
    ///
    /// [`Misconfiguration`] if the checkpoint is ahead of the log or from another cluster, or if the state machine's
    /// application version is older than the log's.
    pub fn attach<S: StateMachine>(
        &mut self,
        applier: &mut Applier<S>,
        storage: &dyn Storage,
    ) -> Result<Snapshots, Misconfiguration> {
        let (state, files) = (&mut self.state, storage.snapshot_files());
        state.attachment = Attachment {
            application_version: Some(applier.application_version),
            replaying: Some(state.log.last()).filter(|end| *end > 0),
            has_snapshot_files: files.is_some(),
            is_on_disk: applier.on_disk,
            has_digest: applier.has_digest,
            has_type_layout: applier.type_layout.is_some(),
            is_bincode: S::Command::IS_BINCODE,
            ..Attachment::default()
        };
        if applier.machine().uses_time() {
            state.clocks.enable();
        }
        versions::check_own(state)?;
        self.verification.start(state);
        self.resume(applier)?;
        applier.keep_files_in(files.clone());
        Ok(Snapshots::new(files, self.state.boot, self.state.config.snapshot_part_bytes))
    }

    /// Checks that the state machine belongs to the log, and continues after its checkpoint or in quarantine.
    fn resume<S: StateMachine>(&mut self, applier: &mut Applier<S>) -> Result<(), Misconfiguration> {
        let (applied, lineage) = (applier.applied(), self.lineage());
        let (state, snapshot) = (&mut self.state, self.applying.dispatched());
        let has_data = applied.index > 0 || applier.damage.is_some();
        let is_from_backup = state.is_newly_recovered() && snapshot == state.log.last();
        if is_from_backup && has_data && applier.instance() != state.identity().instance {
            return Err(Misconfiguration::RestoreOverStateMachine);
        }
        if applier.on_disk && !has_data && snapshot == 0 && state.log.last() > 0 {
            // A new database replays the whole log. An empty log stays in quarantine, which binds it to its cluster.
            state.record_quarantine(false);
        }
        let is_behind = applied.index < snapshot;
        let is_related = applier.instance().is_none_or(|instance| lineage.contains(&instance));
        let fits_log = is_behind || state.log.contains(applied) || state.identity().quarantined;
        if !is_related || !applier.bind(state.disk()) || !fits_log {
            return Err(Misconfiguration::ForeignStateMachine { applied, last: state.log.last_id() });
        }
        match applier.damage.clone() {
            Some(damage) if !state.config.quarantine => {
                return Err(Misconfiguration::Unrepairable {
                    damage: format!("`quarantine` is off; {damage}"),
                });
            }
            cause if state.identity().quarantined => {
                // The other cause of a recorded quarantine is a replaced log.
                let is_replaced = state.configuration().is_replaced(state.node(), state.store());
                if has_data && cause.is_none() && state.log.contains(applied) && !is_replaced {
                    state.outbox.push(Task::KeepState);
                }
                self.quarantine(
                    cause.unwrap_or_else(|| "its state was not rebuilt before it stopped".to_owned()),
                );
                self.repairs.get_or_insert_default().database = applied.index;
            }
            // If the stored snapshot has no data, its restore leads to the quarantine.
            Some(cause) if snapshot > 0 => state.event(Event::Damaged { cause }),
            Some(cause) => self.quarantine(cause),
            None if is_behind => {}
            None => {
                state.outbox.cancel_restore();
                state.log.set_commit(applied.index);
                self.applying.resume(applied.index);
                if applied.index > snapshot {
                    self.snapshots.resume(state);
                }
            }
        }
        Ok(())
    }

    /// The node's current status.
    pub fn status(&self) -> Status {
        let (state, log) = (&self.state, &self.state.log);
        let committed = log.committed_configuration();
        Status {
            node: state.node(),
            term: state.term(),
            role: state.role(),
            leader: state.leader(),
            commit: log.commit(),
            applied: self.applying.applied(),
            durable: log.stable(),
            first: log.first(),
            last: log.last_id(),
            snapshot: log.snapshot(),
            voter: state.has_vote_in(committed) && committed.is_full_voter(state.node(), state.store()),
            format_version: if state.identity().instance.is_some() { 2 } else { 1 },
            format_revision: committed.revision.is_some().into(),
            application_version: committed.application_version(),
            has_bincode_data: self.snapshots.has_bincode_data(state),
            has_failed_migration: state.attachment.trial == Trial::Failed && trial::is_upgrading(state),
            has_damaged_log: self.has_damaged_log(),
            is_disputed: self.is_disputed() || verification::dispute::is_unmatched(state),
            fault_tolerance: self.membership.fault_tolerance,
            availability: match self.readiness.availability(
                state,
                self.snapshots.download_progress(),
                self.is_asleep(),
            ) {
                Availability::Ready | Availability::CommitStalled
                    if self.verification.is_starting() || state.attachment.trial.is_pending() =>
                {
                    Availability::CatchingUp
                }
                Availability::Ready if self.proposals.keep_timing_out(state) => Availability::CommitStalled,
                availability => availability,
            },
        }
    }

    /// The member list as this node knows it. Only a leader knows the lag.
    pub fn members(&self) -> Members {
        self.membership.members(&self.state)
    }

    /// A token that covers all entries and snapshots handed to the state machine so far. Give it to a client
    /// with the answer to its proposal or read.
    pub fn read_token(&self) -> ReadToken {
        self.applying.read_token(&self.state)
    }

    /// When this node's leader lease ends, or `None` if it holds none. The time may have passed.
    ///
    /// Before then, a [`ReadLevel::Lease`] read on this node sends no message.
    pub fn lease_expiry(&self) -> Option<Time> {
        self.state.leadership()?.lease_expiry(&self.state)
    }

    /// Whether the node has stopped its timers; see [`Config::sleep_after`].
    pub fn is_asleep(&self) -> bool {
        self.sleep.is_asleep()
    }

    /// The instances that a cluster restored from this one replaces.
    pub(crate) fn lineage(&self) -> Vec<Instance> {
        self.state
            .configuration()
            .predecessors
            .iter()
            .copied()
            .chain(self.state.identity().instance)
            .collect()
    }

    fn input(&mut self, input: Input) {
        let state = &mut self.state;
        match input {
            Input::Message { from, message } => self.receive(from, message.into()),
            Input::Deadline if self.sleep.is_asleep() => {}
            Input::Deadline => self.check_deadlines(),
            Input::Propose { id, command } => {
                self.proposals.propose(
                    state,
                    id,
                    EncodedCommand { bytes: command, conditions: None, growth: 0 },
                );
            }
            Input::Read { id } => self.reads.read(state, &self.applying, id, ReadLevel::Linearizable),
            Input::Persisted(id) => {
                if state.persisted(id) {
                    self.replication.release_backlog(state);
                    if self.election.persisted(state, id.sequence) {
                        self.lead();
                    }
                    self.replication.advance_commit(&mut self.state);
                }
            }
            Input::Loaded { request, entries } => match request.purpose {
                LoadPurpose::Send(to) => replication::entries_loaded(state, to, request, entries),
                LoadPurpose::Apply => {
                    if let Some(batch) = self.applying.loaded(state, request, &entries) {
                        self.apply(batch);
                    }
                }
            },
            Input::SnapshotLoaded { to, meta, total, offset, data } => {
                replication::chunk_loaded(state, to, Chunk { meta, total, offset, data });
            }
            Input::Applied(index) => self.applying.report(index),
            Input::SnapshotTaken { last, data } => {
                let bytes = data.len() as u64;
                self.snapshots.taken(state, last, data, Some(bytes));
            }
        }
    }

    fn task_done(&mut self, SnapshotDone(completion): SnapshotDone) {
        let state = &mut self.state;
        match completion {
            Completion::Taken { last, data, bytes } => {
                self.snapshots.taken(state, last, data, Some(bytes));
                self.finish_rewrite();
            }
            Completion::Synced(last) => self.snapshots.taken(state, last, IN_DATABASE, None),
            Completion::Damage(damage) => self.damage_found(damage),
            Completion::NoData => self.snapshots.want_data(),
            Completion::Stored(download, bytes) => {
                let installed = self.snapshots.part_stored(state, download, bytes);
                self.snapshot_installed(installed);
            }
            Completion::Garbage => state.outbox.push(Task::Remove),
            Completion::Failed(reason) => {
                state.is_rewriting_snapshot = false;
                self.snapshots.failed(state, reason);
            }
            Completion::Tried(result) => self.trial_ended(result),
            Completion::Report(event) => state.event(*event),
            Completion::Digest(index, digest) => self.verification.digest_computed(state, index, digest),
        }
    }

    fn snapshot_installed(&mut self, last: Option<EntryId>) {
        let Some(last) = last else { return };
        self.applying.restore(last.index);
        self.state_replaced(last.index);
        self.proposals.overtaken(&mut self.state, last.index);
        self.state.event(Event::SnapshotInstalled { last });
    }

    fn check_deadlines(&mut self) {
        let now = self.state.now;
        if self.election.deadline(&self.state).is_some_and(|deadline| deadline <= now) {
            if self.state.is_leader() { self.check_quorum() } else { self.election_timeout() }
        }
        if self.replication.deadline(&self.state).is_some_and(|deadline| deadline <= now) {
            self.membership.measure_tolerance(&self.state, |node| self.sleep.is_up(node));
            // No other node may stop while the leader has a reservation.
            if now < self.state.reserved_until || verification::dispute::needs_other_leader(&self.state) {
                self.membership.transfer.begin_to_any(&mut self.state);
            }
            let pulse = self.sleep_if_idle();
            self.replication.heartbeat_due(&mut self.state, pulse);
        }
        let (state, download) = (&mut self.state, self.snapshots.download_progress());
        self.proposals.check_deadline(state, |state| {
            self.verification.is_starting() || self.readiness.is_catching_up(state, download)
        });
        self.stop_checks.check_deadline(state);
        if self.proposals.awaits_leader(state) || self.reads.awaits_leader(state) {
            self.readiness.doubt_link(state);
        }
        self.reads
            .check_deadline(state, &self.applying, |state| self.readiness.read_refusal(state, download));
        if !self.sleep.is_asleep() {
            self.handshake.check_deadline(state, &self.admin);
        }
        if self.repair_deadline().is_some_and(|deadline| deadline <= now) {
            self.continue_repair();
        }
    }
}

impl Core for Engine {
    type Input = EngineInput;
    type Output = EngineOutput;

    fn handle(&mut self, now: Time, input: EngineInput) {
        self.state.now = self.state.now.max(now);
        self.state.dirty = true;
        if let EngineInput::Raft(Input::Propose { .. } | Input::Read { .. })
        | EngineInput::Propose { .. }
        | EngineInput::Read { .. }
        | EngineInput::Admin { .. } = input
        {
            self.wake(true);
        }
        let state = &mut self.state;
        match input {
            _ if state.is_stopped() => {}
            EngineInput::Raft(input) => self.input(input),
            EngineInput::Received { from, envelope } => self.receive(from, envelope),
            EngineInput::Propose { id, command } => self.proposals.propose(state, id, command),
            EngineInput::Unsent(envelope) => self.proposals.unsent(state, &envelope),
            EngineInput::Read { id, level } => self.reads.read(state, &self.applying, id, level),
            EngineInput::Admin { id, request: AdminRequest::Snapshot } => self.snapshots.request(state, id),
            EngineInput::Admin { id, request: AdminRequest::ReserveStop(time) } => {
                let is_removed = self.readiness.is_removed(state);
                self.stop_checks.request(state, id, time, is_removed)
            }
            EngineInput::Admin { id, request } => {
                match request {
                    AdminRequest::StepDown => self.stop_checks.stepping_down(state),
                    AdminRequest::CommitVersion(_) => trial::repeat(state),
                    _ => {}
                }
                self.admin.request(state, &mut self.membership, id, request)
            }
            EngineInput::DuplicateNode(node) => self.membership.duplicates.observed(state, node),
            EngineInput::Stranger { dialled, found } => {
                self.handshake.stranger_found(state, &self.admin, dialled, found)
            }
            EngineInput::WallClock(time) => state.set_wall_clock(time),
            EngineInput::Snapshot(done) => self.task_done(done),
            EngineInput::Liveness { node, is_up } => {
                if self.sleep.liveness_changed(state, node, is_up) {
                    self.wake(false);
                }
            }
        }
        self.snapshots.committed(self.state.useless_snapshot());
    }

    #[inline]
    fn poll(&mut self) -> Option<EngineOutput> {
        while self.state.dirty && !self.state.is_stopped() {
            self.state.dirty = false;
            self.flush();
        }
        self.state.outbox.pop()
    }

    fn deadline(&self) -> Option<Time> {
        let state = &self.state;
        let timers =
            [self.election.deadline(state), self.replication.deadline(state), self.handshake.deadline(state)];
        let calls = [self.proposals.deadline(), self.reads.deadline(), self.admin.deadline()];
        earliest([earliest(timers), earliest(calls), self.repair_deadline(), self.stop_checks.deadline()])
            .filter(|_| !state.is_stopped() && !self.is_asleep())
    }

    fn fingerprint(&self) -> u64 {
        let (state, hard, mut hasher) = (&self.state, self.state.hard(), Fingerprint::default());
        (hard.term, hard.vote, hard.standing, &hard.stores).hash(&mut hasher);
        (state.role(), state.leader(), state.log.commit(), self.applying.applied()).hash(&mut hasher);
        self.election.hash(state, &mut hasher);
        self.replication.hash(state, &mut hasher);
        state.log.hash(&mut hasher);
        state.outbox.has_unpersisted().hash(&mut hasher);
        hasher.finish()
    }
}

/// Compiles to much less than `flatten().min()`.
#[inline(always)]
fn earliest<const N: usize>(times: [Option<Time>; N]) -> Option<Time> {
    times.iter().fold(None, |earliest, time| match (earliest, *time) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (a, b) => a.or(b),
    })
}

/// Messages with this term or a higher one are refused, so that incrementing a term cannot overflow.
const TERM_MAX: Term = Term::MAX / 2;
