//! For custom drivers and simulators: the sans-IO protocol engine. Most programs use `Node` instead.

// To read Raft itself, start at `consensus`. `parts` lists the operational parts around it. `Engine` passes
// each input to one of the two (this file and `dispatch`), and turns the result into outputs (`flush`).
mod admin;
mod admission;
mod applier;

mod clocks;
pub(crate) mod command;
pub(crate) mod compat;
mod consensus;
mod deadlines;
#[cfg(feature = "driver")]
pub(crate) mod deferral;
mod dispatch;
#[cfg(feature = "driver")]
mod driven;
mod member_list;
mod panics;
mod parts;

pub(crate) mod event;
mod flush;
mod greeting;
mod handshake;
mod interface;

mod proposals;
mod readiness;

mod repair;
mod report;

#[cfg(feature = "driver")]
mod seeded;
mod sender;
mod setup;
#[cfg(feature = "driver")]
pub(crate) mod silence;
#[cfg(all(feature = "driver", feature = "typed"))]
pub(crate) mod sizes;
mod sleep;

mod stamped;
mod start;

pub(crate) mod status;
mod stop_checks;
pub(crate) mod streams;
pub(crate) mod tasks;
mod transcoder;

mod verification;
mod versions;
mod vocabularies;
mod waking;

use std::hash::{Hash, Hasher};

use bytes::Bytes;
use quorate_core::Fingerprint;
#[doc(no_inline)]
pub use quorate_core::{BootId, Core, Time};

pub(crate) use self::applier::AnyApplier;
#[cfg(feature = "driver")]
pub(crate) use self::applier::History;
#[cfg(feature = "driver")]
pub(crate) use self::applier::framing::application_version_of;
pub use self::applier::{Answer, Applier, ApplyError, SnapshotView};
#[cfg(feature = "driver")]
pub(crate) use self::applier::{Answers, Slot, recorded_poison};
pub use self::command::EncodedCommand;
pub(crate) use self::command::Priority;
pub(crate) use self::event::{Event, RoleKind};
pub use self::interface::{
    AdminRequest, Committed, Input, LoadPurpose, LoadRequest, Output, ProposalId, ReadId, ReadLevel,
};
#[cfg(feature = "driver")]
pub(crate) use self::panics::panic_text;
#[cfg(feature = "driver")]
pub(crate) use self::seeded::{Formation, Overview};
#[cfg(feature = "driver")]
pub(crate) use self::setup::Setup;
pub use self::stamped::Proposal;
#[cfg(feature = "driver")]
pub(crate) use self::stamped::without_command;
pub(crate) use self::status::Status;
pub use self::streams::{SnapshotReader, Snapshots};
pub use self::tasks::{SnapshotDone, SnapshotTask};
pub use crate::types::envelope::Envelope;

use self::consensus::replication::{self, Chunk};
use self::consensus::{Consensus, Hooks, State};
use self::deadlines::earliest;
use self::parts::Parts;
use self::sleep::Wake;
use self::status::{Availability, Awaited};
use self::tasks::{Completion, Task};
use crate::storage::streams::IN_DATABASE;
use crate::types::entry::EntryId;
use crate::types::error::ReadError;
use crate::types::identity::Instance;
use crate::types::membership::Members;
use crate::types::read_token::ReadToken;

/// One Raft node as a sans-IO state machine.
///
/// `Node` runs the same engine. Drive it as [`Core`] describes, and encode proposals with [`EncodedCommand`].
/// The engine never waits for the storage or the state machine, but the outputs for each must keep their
/// order:
///
/// | Output | In order with the writes | In order with the applies | On any thread |
/// |---|---|---|---|
/// | [`Output::Persist`] | `Storage::write`, then `sync` | | |
/// | [`Output::Load`] | `Storage::entries` | | |
/// | [`Output::Snapshot`] | [`Snapshots::run`] | | |
/// | [`Output::Restore`] | [`Snapshots::open`] | [`Applier::restore`] | |
/// | [`Output::Apply`] | | [`Applier::apply`] | |
/// | [`Output::ReadReady`] | | [`Applier::machine`] | |
/// | [`Output::TakeSnapshot`] | | [`Applier::view`] | [`Snapshots::write`] |
/// | [`Output::SyncStateMachine`] | | [`Applier::sync`] | |
/// | [`Output::Digest`] | | [`Applier::digest`] | |
/// | [`Output::TryMigration`] | | [`Applier::try_migration`] | |
///
/// A single voter elects itself. This loop simulates five seconds, and carries out only the writes and the
/// applies. A real driver carries out each output.
///
/// ```
/// use quorate_raft::config::Draws;
/// use quorate_raft::engine::{Applier, BootId, Core, Engine, Input, Output, Time};
/// use quorate_raft::status::RoleKind;
/// use quorate_raft::storage::{Memory, Storage};
/// use quorate_raft::Config;
/// # use quorate_raft::state_machine::{Bytes, RestoreError};
/// # #[derive(Default)]
/// # struct Register(Bytes);
/// # impl quorate_raft::StateMachine for Register {
/// #     type Command = Bytes;
/// #     type Response = Bytes;
/// #     fn apply(&mut self, batch: Vec<Bytes>) -> Vec<Bytes> {
/// #         batch.into_iter().map(|value| std::mem::replace(&mut self.0, value)).collect()
/// #     }
/// #     fn snapshot(&self) -> Bytes { self.0.clone() }
/// #     fn restore(&mut self, data: Bytes) -> Result<(), RestoreError> { self.0 = data; Ok(()) }
/// # }
///
/// let config = Config::new(1).members([(1, "db1:7000")]);
/// let mut storage = Memory::new(1);
/// let mut applier = Applier::new(Register::default())?;
/// let draws = Draws { boot: BootId::new(1), seed: 7 };
/// let (mut engine, _snapshots) =
///     Engine::new(config, storage.recover()?, &storage, &mut applier, draws, Time::ZERO)?;
/// while let Some(now) = engine.deadline().filter(|at| *at < Time::from_millis(5_000)) {
///     engine.handle(now, Input::Deadline);
///     while let Some(output) = engine.poll() {
///         match output {
///             Output::Persist(write) => {
///                 storage.write(&write)?;
///                 storage.sync()?;
///                 engine.handle(now, Input::Persisted(write.id));
///             }
///             Output::Apply(batch) => {
///                 applier.apply(batch)?;
///                 engine.handle(now, Input::Applied(applier.applied().index));
///             }
///             _ => {}
///         }
///     }
/// }
/// assert_eq!(engine.status().role, RoleKind::Leader);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Engine {
    state: State,
    consensus: Consensus,
    parts: Parts,
}

impl Engine {
    /// The node's current status.
    pub fn status(&self) -> Status {
        let state = &self.state;
        let log = &self.state.log;
        let committed = log.committed_configuration();
        let availability = self.availability();
        Status {
            node: state.node(),
            term: state.term(),
            role: state.role(),
            leader: state.leader(),
            commit: log.commit(),
            applied: self.consensus.applying.applied(),
            durable: log.stable(),
            first: log.first(),
            last: log.last_id(),
            snapshot: log.snapshot(),
            voter: state.has_vote_in(committed) && committed.is_full_voter(state.node(), state.store()),
            format_version: if state.identity().instance.is_some() { 2 } else { 1 },
            format_revision: committed.revision.is_some().into(),
            application_version: committed.application_version(),
            has_bincode_data: self.parts.conversion.has_bincode_data(state),
            has_failed_migration: self.parts.versions.has_failed_migration(state),
            has_damaged_log: self.parts.repairs.has_damaged_log(),
            is_disputed: self.is_disputed(),
            is_unconfirmed: self.parts.verification.is_unmatched(state),
            fault_tolerance: self.parts.member_list.fault_tolerance(),
            availability,
            awaited: (availability == Availability::CatchingUp).then(|| self.awaited()),
        }
    }

    /// The member list as this node knows it. Only a leader knows the lag.
    pub fn members(&self) -> Members {
        self.parts.members(&self.state)
    }

    /// A token that covers all entries and snapshots handed to the state machine so far. Give it to a client
    /// with the answer to its proposal or read.
    pub fn read_token(&self) -> ReadToken {
        self.consensus.applying.read_token(&self.state)
    }

    /// When this node's leader lease ends, or `None` if it holds none. The time may have passed.
    ///
    /// Before then, a [`ReadLevel::Lease`] read on this node sends no message.
    pub fn lease_expiry(&self) -> Option<Time> {
        self.state.leadership()?.lease_expiry(&self.state)
    }

    /// Whether the node has stopped its timers; see [`Config::sleep_after`](crate::Config::sleep_after).
    pub fn is_asleep(&self) -> bool {
        self.parts.sleep.is_asleep()
    }

    /// The instances that a cluster restored from this one replaces.
    pub(crate) fn lineage(&self) -> Vec<Instance> {
        let predecessors = &self.state.configuration().predecessors;
        predecessors.iter().copied().chain(self.state.identity().instance).collect()
    }

    /// A node needs the log before anything else, so that cause comes first.
    fn awaited(&self) -> Awaited {
        let Self { state, consensus, parts } = self;
        if consensus.snapshots.download_progress().is_some() {
            Awaited::Snapshot
        } else if parts.readiness.is_catching_up(state, None) {
            Awaited::Entries
        } else if parts.versions.is_trial_pending() {
            Awaited::Trial
        } else if readiness::awaits_vote(state) {
            Awaited::Vote
        } else if parts.verification.is_starting() {
            Awaited::Comparison
        } else {
            Awaited::Entries
        }
    }

    fn availability(&self) -> Availability {
        let Self { state, consensus, parts } = self;
        if parts.repairs.is_quarantined() {
            return Availability::Quarantined;
        }
        let download = consensus.snapshots.download_progress();
        match parts.readiness.availability(state, &parts.versions, download, self.is_asleep()) {
            Availability::Ready | Availability::CommitStalled
                if parts.verification.is_starting() || parts.versions.is_trial_pending() =>
            {
                Availability::CatchingUp
            }
            Availability::Ready if self.is_disputed() => Availability::Disputed,
            Availability::Ready if parts.proposals.keep_timing_out(state) => Availability::CommitStalled,
            availability => availability,
        }
    }

    /// Whether a proposal or a read of this node is pending.
    #[inline]
    fn has_calls(&self) -> bool {
        self.parts.proposals.deadline().is_some() || self.consensus.reads.deadline().is_some()
    }

    fn read(&mut self, id: ReadId, level: ReadLevel) {
        let Self { state, consensus, parts } = self;
        if parts.repairs.is_quarantined() {
            return state.outbox.push(Output::ReadFailed { id, error: ReadError::Quarantined });
        }
        if let Some(error) = parts.read_refusal(state, level) {
            return state.outbox.push(Output::ReadFailed { id, error });
        }
        consensus.reads.read(state, &consensus.applying, id, level);
    }

    fn admin_request(&mut self, id: u64, request: AdminRequest) {
        let Self { state, consensus, parts } = self;
        // Some requests have a part of their own. The others become calls that `Admin` follows up with the
        // leader.
        match request {
            AdminRequest::Snapshot => return consensus.snapshots.request(state, id),
            AdminRequest::KeepReplica => return self.keep_replica(id),
            AdminRequest::ReserveStop(time) => {
                let is_removed = parts.readiness.is_removed(state);
                return parts.stop_checks.request(state, &parts.versions, id, time, is_removed);
            }
            AdminRequest::StepDown => parts.stop_checks.stepping_down(state),
            AdminRequest::CommitVersion(_) => parts.versions.repeat_trial(state),
            _ => {}
        }
        let (admin, mut context) = parts.admin_with_context(&mut consensus.transfer);
        admin.request(state, &mut context, id, request);
    }

    fn task_done(&mut self, SnapshotDone(completion): SnapshotDone) {
        let Self { state, consensus, parts } = self;
        match completion {
            Completion::Taken { last, data, bytes } => {
                self.snapshot_taken(last, data, Some(bytes));
                self.finish_rewrite();
            }
            Completion::Loaded { to, meta, total, offset, data } => {
                replication::chunk_loaded(state, parts, to, Chunk { meta, total, offset, data });
            }
            Completion::Synced { last, size_bytes } => {
                state.driver.database_bytes = size_bytes;
                self.snapshot_taken(last, IN_DATABASE, None);
            }
            Completion::Damage(damage) => self.damage_found(damage),
            Completion::NoData(to) => {
                replication::chunk_missing(state, to);
                consensus.snapshots.want_data();
            }
            Completion::Stored(download, bytes) => {
                consensus.snapshot_part_stored(state, parts, download, bytes)
            }
            Completion::Garbage => state.outbox.push(Task::Remove),
            Completion::Failed(reason) => {
                parts.repairs.abort_rewrite();
                consensus.snapshots.failed(state, reason);
            }
            Completion::Tried(result) => {
                parts.versions.trial_ended(state, result);
                self.announce_version();
            }
            Completion::BackedUp(has_succeeded) => self.backup_ended(has_succeeded),
            Completion::Report(event) => state.event(*event),
            Completion::Digest(index, digest) => parts.verification.digest_computed(state, index, digest),
        }
    }

    fn snapshot_taken(&mut self, last: EntryId, data: Bytes, bytes: Option<u64>) {
        let Self { state, consensus, parts } = self;
        // The snapshot of a state that awaits its rebuild would preserve the damage.
        if parts.repairs.rebuild_from().is_none() && consensus.snapshots.taken(state, last, data, bytes) {
            parts.verification.require_comparison(state.now);
            // A peer waits for this copy of the database. If a comparison is needed, its end resumes the peer.
            if state.driver.is_on_disk && bytes.is_some() && parts.may_send_snapshot(state) {
                replication::resume_snapshots(state);
            }
        }
    }

    /// Exchanges hellos at once, because the application version that this node declares may have changed.
    fn announce_version(&mut self) {
        self.wake(Wake::AndTellLeader);
        let Parts { handshake, admin, versions, clocks, .. } = &mut self.parts;
        handshake.announce_version(&mut self.state, admin, versions, clocks);
    }

    fn check_deadlines(&mut self) {
        let now = self.state.now;
        self.consensus.check_election_deadline(&mut self.state, &mut self.parts);
        if self.consensus.replication.deadline(&self.state).is_some_and(|deadline| deadline <= now) {
            self.heartbeat_due();
        }
        let Self { state, consensus, parts } = self;
        let download = consensus.snapshots.download_progress();
        parts.proposals.check_deadline(state, |state| {
            parts.verification.is_starting() || parts.readiness.is_catching_up(state, download)
        });
        parts.stop_checks.check_deadline(state, &parts.versions);
        if parts.proposals.awaits_leader(state) || consensus.reads.awaits_leader(state) {
            parts.readiness.doubt_link(state);
        }
        consensus.reads.check_deadline(state, &consensus.applying, |state| {
            parts.readiness.read_refusal(state, &parts.repairs, download)
        });
        if !parts.sleep.is_asleep() {
            parts.handshake.check_deadline(state, &parts.admin, &parts.versions, &parts.clocks);
        }
        if self.repair_deadline().is_some_and(|deadline| deadline <= now) {
            self.continue_repair();
        }
    }

    /// On a leader: sends the heartbeats, after the periodic work that needs no timer of its own.
    fn heartbeat_due(&mut self) {
        let Self { state, consensus, parts } = self;
        parts.member_list.measure_tolerance(state, &parts.sleep, &parts.repairs);
        // No other node may stop while the leader has a reservation.
        if parts.stop_checks.is_reserved(state) || parts.verification.needs_other_leader(state) {
            consensus.transfer.begin_to_any(state);
        }
        let pulse = self.sleep_if_idle();
        self.consensus.replication.heartbeat_due(&mut self.state, pulse);
    }
}

impl Core for Engine {
    type Input = Input;
    type Output = Output;

    fn handle(&mut self, now: Time, input: Input) {
        self.state.now = self.state.now.max(now);
        self.state.dirty = true;
        if let Input::Propose { .. } | Input::Read { .. } | Input::Admin { .. } = input {
            self.wake(Wake::AndTellLeader);
        }
        let Self { state, consensus, parts } = self;
        match input {
            _ if state.is_stopped() => {}
            Input::Deadline if parts.sleep.is_asleep() => {}
            Input::Deadline => self.check_deadlines(),
            Input::Persisted(id) => consensus.persisted(state, parts, id),
            Input::Loaded { request, entries } => match request.purpose {
                LoadPurpose::Send(to) => replication::entries_loaded(state, to, request, entries),
                LoadPurpose::Apply => {
                    if let Some(batch) = consensus.applying.loaded(state, request, &entries) {
                        self.apply(batch);
                    }
                }
            },
            Input::Applied(index) => consensus.applying.report(index),
            Input::Received { from, envelope } => self.receive(from, envelope),
            Input::Propose { id, command } => {
                parts.proposals.propose(state, &parts.vocabularies, id, command)
            }
            Input::Unsent(envelope) => parts.proposals.unsent(state, &envelope),
            Input::Read { id, level } => self.read(id, level),
            Input::Admin { id, request } => self.admin_request(id, request),
            Input::DuplicateNode(node) => parts.member_list.duplicates.observed(state, node),
            Input::Stranger { dialled, found } => {
                let Parts { handshake, admin, versions, clocks, .. } = parts;
                handshake.stranger_found(state, admin, versions, clocks, dialled, found);
            }
            Input::WallClock(time) => parts.clocks.set_wall_clock(state, time),
            Input::Snapshot(done) => self.task_done(done),
            Input::Liveness { node, is_up } => {
                if parts.sleep.liveness_changed(state, node, is_up) {
                    self.wake(Wake::Alone);
                }
            }
        }
        self.consensus.snapshots.abandon_redundant_download(&self.state, &self.parts);
    }

    #[inline]
    fn poll(&mut self) -> Option<Output> {
        while self.state.dirty && !self.state.is_stopped() {
            self.state.dirty = false;
            self.flush();
        }
        self.state.outbox.pop()
    }

    fn deadline(&self) -> Option<Time> {
        let Self { state, consensus, parts } = self;
        if state.is_stopped() || self.is_asleep() {
            return None;
        }
        let timers = [
            consensus.election.deadline(state),
            consensus.replication.deadline(state),
            Some(parts.handshake.deadline()),
        ];
        let calls = [parts.proposals.deadline(), consensus.reads.deadline(), parts.admin.deadline()];
        earliest([earliest(timers), earliest(calls), self.repair_deadline(), parts.stop_checks.deadline()])
    }

    fn fingerprint(&self) -> u64 {
        let Self { state, consensus, .. } = self;
        let hard = state.hard();
        let mut hasher = Fingerprint::default();
        (hard.term, hard.vote, &hard.stores).hash(&mut hasher);
        (state.role(), state.leader(), state.log.commit(), consensus.applying.applied()).hash(&mut hasher);
        consensus.election.hash(state, &mut hasher);
        consensus.replication.hash(state, &mut hasher);
        state.log.hash(&mut hasher);
        state.outbox.has_unpersisted().hash(&mut hasher);
        hasher.finish()
    }
}
