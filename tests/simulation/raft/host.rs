mod apply;
mod calls;
mod start;
mod transfers;

use std::collections::VecDeque;
use std::fmt::Display;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use quorate_core::{Core, NodeId, Outcome, Rng, StoreId, Time};
use quorate_raft::ReadError;
use quorate_raft::engine::{AdminRequest, Applier, Engine, Envelope, Input, Output, SnapshotView};
use quorate_raft::error::Misconfiguration;
use quorate_raft::members::Members;
use quorate_raft::status::{RoleKind, Status};
use quorate_raft::storage::{EntryId, EntryPayload, Index, WriteId};
use quorate_raft::wire::Payload;
use quorate_sim::faults::DiskPromise;
use quorate_sim::node::WallClock;
use quorate_sim::traces::Trace;
use quorate_sim::world::Allowance;
use quorate_sim::{Action, Event, Node, Violation};
use quorate_wal::simulated::{Chances, CrashFates};

use self::apply::Apply;
use self::transfers::Transfers;
use super::clients::{Level, OperationId, Request};
use super::disk::{Disk, Job, Ledger};
use super::lines;
use super::machine::{Machine, Registers};
use super::operator::Directory;
use super::options::{Options, promise};
use super::programs::Program;
use super::seen::{Answer, Seen};
use super::shadow::{Shadow, Written};
use super::uplink::Uplink;

/// A simulated node: the core, and a driver with simulated delays.
pub struct Host {
    id: NodeId,
    raft: Engine,
    now: Time,
    store: StoreId,
    /// What its earlier disks held when they were lost.
    lost: Vec<Shadow>,
    uplink: Uplink,
    open_requests: usize,
    /// The latest request that succeeded.
    pub(super) succeeded: u64,
    inbox: Vec<Input>,
    waking: bool,
    disk: Disk,
    application: Box<Applier<Registers>>,
    /// What the application held after its last task.
    machine: Machine,
    transfers: Transfers,
    /// The first entry that it had to apply after its start.
    pub(crate) first_to_apply: Index,
    wall: WallClock,
    /// When the engine is next told the wall clock.
    next_wall: Time,
    was_asleep: bool,
    applier: VecDeque<Apply>,
    applying: bool,
    actions: VecDeque<Action<Self>>,
    seen: Vec<Seen>,
    memory: Shadow,
    recovery: Option<Recovery>,
    allowance: Allowance,
    wiped: bool,
    options: Rc<Options>,
    rng: Rng,
    trace: Trace,
}

/// A storage's state after a crash.
#[derive(Debug)]
pub struct Recovery {
    /// The writes that the storage had been given.
    pub ledger: Ledger,
    /// The state that it recovered.
    pub recovered: Shadow,
}

/// A host's delayed work, or a client's request.
#[derive(Debug)]
pub enum Task {
    /// The driver takes the inputs that wait.
    Wake,
    /// The storage writes what is queued.
    Write,
    /// The storage has synced what it wrote.
    Sync,
    /// The storage's completion notice arrives.
    Told(WriteId),
    /// The state machine runs its oldest queued job.
    Apply,
    /// A view of the state machine is serialized.
    WriteSnapshot(Box<SnapshotView>),
    /// A client with a session makes an attempt.
    Session(OperationId, Request),
    /// The links report whether a peer is up.
    Liveness(NodeId, bool),
    /// A client proposes a command.
    Propose(OperationId),
    /// A client reads.
    Read(OperationId, Level),
    /// The operator makes a request.
    Admin(u64, AdminRequest),
    /// A message has passed a slow link.
    Transmit(NodeId, Box<Envelope>),
}

impl Host {
    /// What the host did in its last event.
    pub fn seen(&self) -> &[Seen] {
        &self.seen
    }

    /// The core's status.
    pub fn status(&self) -> Status {
        self.raft.status()
    }

    /// What it has written, durable or not.
    pub fn memory(&self) -> &Shadow {
        &self.memory
    }

    /// The state that definitely survives a crash.
    pub fn durable(&self) -> &Shadow {
        &self.disk.ledger.durable
    }

    /// The recovery of its storage, if it has just restarted.
    pub fn recovery(&self) -> Option<&Recovery> {
        self.recovery.as_ref()
    }

    /// Its state machine.
    pub fn machine(&self) -> Machine {
        self.machine
    }

    /// Whether its disk was lost, which takes its vote until it has caught up.
    pub fn is_wiped(&self) -> bool {
        self.wiped
    }

    /// Whether this disk holds the entry durably, or a lost one did.
    pub fn has_stored(&self, id: EntryId) -> bool {
        self.durable().holds(id) || self.lost.iter().any(|disk| disk.holds(id))
    }

    /// What may vote once a term: the disk.
    pub fn voter_identity(&self) -> StoreId {
        if self.wiped { self.store } else { StoreId::new(self.id.get().into()) }
    }

    pub(super) fn members(&self) -> Members {
        self.raft.members()
    }

    /// When its lease ends by its own clock, if it has one and the clocks keep to their bounds.
    pub fn lease_expiry(&self) -> Option<Time> {
        self.raft.lease_expiry().filter(|_| self.options.features.clocks_are_bounded)
    }

    pub(super) fn has_open_requests(&self) -> bool {
        self.open_requests > 0
    }

    /// The run's options.
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// Its files as a crash would leave them now.
    pub(super) fn copy_directory(&self) -> Directory {
        let disk = self.disk.medium.disk.fork(self.machine.state.history);
        disk.set_chances(Chances::none());
        disk.crash(CrashFates::Random);
        let mut rng = Rng::from_seed(self.machine.state.history);
        Directory { disk, database: self.application.machine().shared.crash(&mut rng) }
    }

    /// Whether nothing is queued in it.
    pub fn is_idle(&self) -> bool {
        !self.disk.busy && !self.disk.has_work() && self.applier.is_empty() && self.inbox.is_empty()
    }

    fn input(&mut self, now: Time, input: Input) {
        if self.options.wake_delay.is_zero() {
            self.raft.handle(now, input);
            return self.drain();
        }
        self.inbox.push(input);
        if !self.waking {
            self.waking = true;
            self.later(self.options.wake_delay, Task::Wake);
        }
    }

    fn task(&mut self, now: Time, task: Task) -> Result<(), Violation> {
        match task {
            Task::Wake => {
                self.waking = false;
                for input in std::mem::take(&mut self.inbox) {
                    self.raft.handle(now, input);
                }
                self.drain();
            }
            Task::Write => {
                let chances = self.arm_disk_faults();
                let mut answers = Vec::new();
                let must_sync = match self.disk.write(&mut answers) {
                    Ok(must_sync) => must_sync,
                    Err(error) => return self.storage_failed(chances, &error),
                };
                self.disk.busy = must_sync;
                if must_sync {
                    let delay = self.rng.duration(self.options.sync_delay.clone());
                    self.later(delay, Task::Sync);
                }
                for answer in answers {
                    self.input(now, answer);
                }
            }
            Task::Sync => {
                self.disk.busy = false;
                let chances = self.arm_disk_faults();
                match self.disk.sync() {
                    Ok(Some(newest)) => {
                        if self.durable().last() > 0 {
                            self.options.deployment.borrow_mut().with_log.insert(self.id);
                        }
                        let late = self.options.faults.disks.completion_delay_max;
                        if late.is_zero() {
                            self.input(now, Input::Persisted(newest));
                        } else {
                            let delay = self.rng.duration(Duration::ZERO..late);
                            self.later(delay, Task::Told(newest));
                        }
                    }
                    Ok(None) => {}
                    Err(error) => return self.storage_failed(chances, &error),
                }
            }
            Task::Told(newest) => self.input(now, Input::Persisted(newest)),
            Task::Apply => {
                self.applying = false;
                if let Some(apply) = self.applier.pop_front() {
                    self.apply(now, apply)?;
                }
            }
            Task::WriteSnapshot(view) => self.write_snapshot(now, *view)?,
            Task::Propose(operation) => self.propose(now, operation),
            Task::Session(operation, request) => self.attempt(now, operation, request),
            Task::Liveness(node, is_up) => {
                if !is_up {
                    let delay = self.rng.duration(Duration::ZERO..Duration::from_secs(3));
                    self.later(delay, Task::Liveness(node, true));
                }
                self.input(now, Input::Liveness { node, is_up });
            }
            Task::Admin(id, request) => {
                self.open_requests += 1;
                self.input(now, Input::Admin { id, request });
            }
            Task::Transmit(to, envelope) => self.actions.push_back(Action::Send { to, message: *envelope }),
            Task::Read(operation, level) => self.read(now, operation, level),
        }
        self.go_on();
        Ok(())
    }

    fn count(&mut self, name: &'static str) {
        self.seen.push(Seen::Counted(name));
    }

    /// Enables random disk failures for the next operation, if fault injection is on and the failure budget
    /// allows it.
    fn arm_disk_faults(&mut self) -> Chances {
        let chances = if self.may_stop() { self.disk_chances() } else { Chances::none() };
        self.disk.medium.disk.set_chances(chances);
        chances
    }

    fn disk_chances(&self) -> Chances {
        let faults = &self.options.faults.disks;
        Chances { failures: faults.failures, full: faults.full, ..Chances::none() }
    }

    /// A node whose storage has failed must stop.
    fn storage_failed(&mut self, chances: Chances, error: &dyn Display) -> Result<(), Violation> {
        if !chances.may_fail() {
            return Err(Violation::new("storage works", format!("n{}: {error}", self.id)));
        }
        self.trace.line(|| format!("n{}        stops     {error}", self.id));
        self.stop();
        Ok(())
    }

    fn may_stop(&self) -> bool {
        self.options.in_chaos.get() && self.allowance.one_more()
    }

    fn stop(&mut self) {
        let lasting = self.rng.duration(Duration::from_millis(1)..Duration::from_millis(500));
        self.actions.push_front(Action::Crash { lasting });
    }

    fn drain(&mut self) {
        while let Some(output) = self.raft.poll() {
            match output {
                Output::Send { to, envelope } => self.send(to, envelope),
                Output::AdminDone { id, result } => {
                    self.open_requests -= 1;
                    if result.is_ok() {
                        self.succeeded = id;
                    }
                    self.trace.line(|| format!("n{}        request   #{id}: {result:?}", self.id));
                    if result.is_err_and(|error| error.outcome() == Outcome::NotDone) {
                        self.seen.push(Seen::RequestRefused(id));
                    }
                }
                Output::Stop(Misconfiguration::ApplicationTooOld { .. })
                    if self.options.features.deploys_programs =>
                {
                    self.count("older programs stopped");
                    self.options.deployment.borrow_mut().programs.insert(self.id, Program::LATEST);
                    self.stop();
                }
                Output::Digest => self.applier.push_back(Apply::Digest),
                Output::Stop(problem) => self.false_alarm(&problem),
                Output::Snapshot(task) => self.disk.push(Job::Snapshot(task)),
                Output::SyncStateMachine => self.applier.push_back(Apply::Sync),
                Output::TryMigration => self.applier.push_back(Apply::TryMigration),
                output => self.output(output),
            }
        }
        let is_asleep = self.raft.is_asleep();
        if std::mem::replace(&mut self.was_asleep, is_asleep) != is_asleep {
            self.count(if is_asleep { "nodes fell asleep" } else { "nodes woke" });
        }
        self.go_on();
    }

    fn false_alarm(&mut self, alarm: &dyn std::fmt::Debug) {
        self.actions
            .push_front(Action::Fail(Violation::new("no false alarm", format!("n{}: {alarm:?}", self.id))));
    }

    fn output(&mut self, output: Output) {
        match output {
            Output::Persist(write) => {
                for entry in &write.entries {
                    if let EntryPayload::Membership(membership) = &entry.payload {
                        self.seen.push(Seen::Configured {
                            id: entry.id,
                            voters: membership.voters.keys().copied().collect(),
                        });
                        let newest = &mut self.options.deployment.borrow_mut().newest_configuration;
                        *newest = entry.id.index.max(*newest);
                    }
                }
                let written = Written::of(&write);
                self.memory.write(&written);
                if let Some(from) = written.first() {
                    self.seen.push(Seen::Wrote { from });
                }
                self.trace.line(|| format!("n{}        persist   {}", self.id, lines::outline(&write)));
                self.disk.push(Job::Write(Box::new(write), written));
            }
            Output::Load(request) => self.disk.push(Job::Load(request)),
            Output::Apply(batch) => self.applier.push_back(Apply::Batch(batch)),
            Output::Restore(meta) => self.queue_restore(meta),
            Output::TakeSnapshot { last } => self.applier.push_back(Apply::Snapshot(last)),
            Output::ReadReady { id } => self.applier.push_back(Apply::Read(id)),
            Output::ProposalFailed { id, error } => {
                self.trace.line(|| format!("n{}        failed    #{}: {error}", self.id, id.0));
                if let quorate_raft::ProposeError::VersionRequired { .. } = error {
                    self.count("commands refused for their version");
                }
                self.answer(OperationId(id.0), Answer::Failed(error.outcome()));
            }
            Output::ReadFailed { id, error: ReadError::ForeignToken } => {
                self.answer(OperationId(id.0), Answer::TokenRefused)
            }
            Output::ReadFailed { id, error } => {
                self.answer(OperationId(id.0), Answer::Failed(error.outcome()))
            }
            Output::Event(event) => {
                self.trace.line(|| format!("n{}        event     {event:?}", self.id));
                let is_false = match event {
                    quorate_raft::status::Event::Misconfigured(Misconfiguration::ForeignCluster {
                        ..
                    }) => true,
                    quorate_raft::status::Event::RollbackDetected { .. } => {
                        self.options.deployment.borrow().restored != Some(self.id)
                    }
                    quorate_raft::status::Event::Diverged { .. } => true,
                    _ => false,
                };
                match event {
                    quorate_raft::status::Event::MembersChanged(_) => self.count("configurations learned"),
                    quorate_raft::status::Event::SnapshotInstalled { .. } => self.snapshot_installed(),
                    quorate_raft::status::Event::Compacted { .. } => self.count("compactions"),
                    _ => {}
                }
                if is_false {
                    self.false_alarm(&event);
                }
                self.seen.push(Seen::Told(event));
            }
            _ => {}
        }
    }

    fn send(&mut self, to: NodeId, envelope: Envelope) {
        envelope.message().into_iter().for_each(|message| self.watch_reply(&message.payload));
        self.seen.extend(envelope.message().and_then(|message| {
            let term = message.term;
            match message.payload {
                Payload::VoteReply { granted: true } => Some(Seen::Voted { term, candidate: to }),
                Payload::Vote { .. } => Some(Seen::Voted { term, candidate: self.id }),
                Payload::AppendAccepted { matched } => Some(Seen::Accepted { term, matched }),
                _ => None,
            }
        }));
        let message = match if self.options.wire { lines::through_the_wire(envelope) } else { Ok(envelope) } {
            Ok(message) => message,
            Err(violation) => return self.actions.push_back(Action::Fail(violation)),
        };
        let rate = Some(self.options.bandwidth).filter(|rate| *rate > 0 && self.options.in_chaos.get());
        match rate.map_or(Some(Duration::ZERO), |rate| self.uplink.delay(to, &message, rate, self.now)) {
            Some(Duration::ZERO) => self.actions.push_back(Action::Send { to, message }),
            Some(delay) => self.later(delay, Task::Transmit(to, Box::new(message))),
            None => self.raft.handle(self.now, Input::Unsent(message)),
        }
    }

    fn go_on(&mut self) {
        if self.disk.has_work() {
            self.disk.busy = true;
            let delay = self.rng.duration(self.options.write_delay.clone());
            self.later(delay, Task::Write);
        }
        let is_ready = match self.applier.front() {
            None => false,
            Some(Apply::Restore(_)) => !self.disk.opened.is_empty(),
            Some(_) => true,
        };
        if !self.applying && is_ready {
            self.applying = true;
            let delay = match self.applier.front() {
                Some(Apply::Read(_)) => Duration::ZERO,
                _ => self.rng.duration(self.options.apply_delay.clone()),
            };
            self.later(delay, Task::Apply);
        }
    }

    fn later(&mut self, delay: Duration, task: Task) {
        self.actions.push_back(Action::After { delay, task });
    }
}

impl Node for Host {
    type Message = Envelope;
    type Task = Task;

    fn handle(&mut self, now: Time, event: Event<Self>) {
        self.now = now;
        self.seen.clear();
        self.recovery = None;
        if self.next_wall <= now {
            self.next_wall = now + Duration::from_secs(1);
            let wall = SystemTime::UNIX_EPOCH + self.wall.now().since(Time::ZERO);
            self.raft.handle(now, Input::WallClock(wall));
        }
        match event {
            Event::Message { message, .. }
                if message.message().is_some_and(|message| self.crashes_in_transfer(&message.payload)) => {}
            Event::Message { from, message } => self.input(now, Input::Received { from, envelope: message }),
            Event::Deadline => self.input(now, Input::Deadline),
            Event::Task(task) => {
                if let Err(violation) = self.task(now, task) {
                    self.actions.push_front(Action::Fail(violation));
                }
            }
        }
    }

    fn poll(&mut self) -> Option<Action<Self>> {
        self.actions.pop_front()
    }

    /// There is no deadline while a wake-up is already scheduled.
    fn deadline(&self) -> Option<Time> {
        if self.waking { None } else { self.raft.deadline() }
    }

    fn fingerprint(&self) -> u64 {
        self.raft.fingerprint() ^ self.machine.state.history
    }

    fn prominent(&self) -> bool {
        self.raft.status().role == RoleKind::Leader
    }

    fn role(&self) -> &'static str {
        match self.raft.status().role {
            RoleKind::Leader => "leader",
            RoleKind::Candidate => "candidate",
            RoleKind::PreCandidate => "pre-candidate",
            _ => "",
        }
    }

    fn is_disk_task(task: &Task) -> bool {
        matches!(task, Task::Write | Task::Sync | Task::WriteSnapshot(_))
    }

    fn disk_faults() -> DiskPromise {
        promise().disks
    }

    /// The frame's checksum would detect this, but the decoder must tolerate it too.
    fn corrupt(message: &Envelope, rng: &mut Rng) -> Option<Envelope> {
        lines::damaged_on_the_wire(message, rng);
        None
    }

    fn describe(message: &Envelope) -> String {
        lines::describe(message)
    }

    fn digest(message: &Envelope) -> Option<u64> {
        Some(lines::digest(message))
    }
}
