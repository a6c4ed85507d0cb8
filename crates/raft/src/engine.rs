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
mod start;
mod state;
pub(crate) mod status;
mod stop_checks;
pub(crate) mod streams;
pub(crate) mod tasks;
mod transitions;
mod trial;
mod verification;
mod versions;
mod vocabularies;

use std::hash::{Hash, Hasher};

use quorate_core::Fingerprint;
#[doc(no_inline)]
pub use quorate_core::{BootId, Core, Time};

pub(crate) use self::applier::AnyApplier;
#[cfg(feature = "driver")]
pub(crate) use self::applier::History;
pub use self::applier::{Answer, Applier, ApplyError, SnapshotView};
#[cfg(feature = "driver")]
pub(crate) use self::applier::{Answers, Slot, panic_text, recorded_poison};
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
use self::state::State;
use self::status::Availability;
use self::stop_checks::StopChecks;
use self::tasks::{Completion, Task};
use self::trial::Trial;
use self::verification::Verification;
use crate::storage::streams::IN_DATABASE;
use crate::types::entry::{EntryId, Term};
use crate::types::identity::Instance;
use crate::types::membership::Members;
use crate::types::read_token::ReadToken;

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
/// let config = Config::new(1).bootstrap([1]); // Superseded, but it waits for no peers.
/// let mut storage = Memory::new(1);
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
    vocabularies: vocabularies::Vocabularies,
    readiness: Readiness,
    verification: Verification,
    sleep: Sleep,
    rollback: format_1::Rollback,
    repairs: Option<Box<Repairs>>,
}

impl Engine {
    /// The node's current status.
    pub fn status(&self) -> Status {
        let state = &self.state;
        let log = &self.state.log;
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

    /// Whether the node has stopped its timers; see [`Config::sleep_after`](crate::Config::sleep_after).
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
            Completion::Synced { last, size_bytes } => {
                state.attachment.database_bytes = size_bytes;
                self.snapshots.taken(state, last, IN_DATABASE, None);
            }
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
            Completion::BackedUp(has_succeeded) => self.backup_ended(has_succeeded),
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
        let state = &mut self.state;
        let download = self.snapshots.download_progress();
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
            EngineInput::Admin { id, request: AdminRequest::KeepReplica } => self.keep_replica(id),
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
        let state = &self.state;
        let hard = self.state.hard();
        let mut hasher = Fingerprint::default();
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
