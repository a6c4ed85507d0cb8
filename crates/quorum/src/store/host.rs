//! Connects the leaderless state machine to the transport, the storage and its callers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_clocks::source::TimeSource;
use quorate_core::{NodeId, Time};
use quorate_driver::network::Network;
use quorate_driver::{Context, Host};
use quorate_storage::StorageError;
use quorate_storage::error::StopReason;
use quorate_storage::internal::LOG_TARGET;
use quorate_storage::internal::driver::alarms::{Alarm, Events};
use quorate_storage::internal::driver::cluster_name::ClusterName;
use quorate_storage::internal::driver::health::HealthChecks;
use quorate_storage::internal::driver::stop_checks::StopChecks;
use quorate_storage::internal::driver::{self, Stop};
use quorate_storage::internal::keys::NumberMap;
use quorate_transport::Registration;
use tokio::sync::oneshot;

use super::Detector;
use super::address_book::AddressBook;
use super::commands::{Command, Commands};
use super::disk::{self, Disk, Job, SharedHintCounts};
use super::outage::{NO_QUORUM, Outage};
use super::outlets::Outlets;
use crate::node::fitness::{JOINING, NEEDS_OPERATOR};
use crate::node::{Node, Status};
use crate::replication::scan::agreed::Agreed;
use crate::types::error::{Error, OUTDATED, Refusal, remedy_for_mismatch};
use crate::types::io::{Event, Input, Output};
use crate::types::message::Epoch;
use crate::types::operation::{Failure, Operation, OperationId, Success};
use crate::types::progress::Progress;
use crate::types::wire::Encoder;

/// A caller's request.
pub(crate) enum Request {
    /// The operation's deadline is set when it starts.
    Operate {
        operation: Operation,
        within: Duration,
        /// For the read of a key that a scan has listed.
        agreed: Option<Box<Agreed>>,
        reply: Reply,
    },
    /// Reads a key's whole record for a backup.
    Export {
        key: quorate_storage::Key,
        agreed: Option<Box<Agreed>>,
        reply: Reply,
    },
    /// It is answered once the node has drained. It has no priority, so it follows the operations that were
    /// accepted.
    Drain(oneshot::Sender<()>),
    Command(Command),
}

type Reply = oneshot::Sender<Result<Success, Failure>>;

/// What a node has registered on its transport.
pub(super) struct Protocols {
    pub(super) network: Network,
    pub(super) stop_checks: StopChecks,
    pub(super) clients: Option<Registration>,
}

pub(crate) struct StoreHost {
    network: Network,
    /// The handler of clients' calls. It ends with the node, so that another can start on the same transport.
    _clients: Option<Registration>,
    pub(super) stop_checks: StopChecks,
    name: ClusterName,
    addresses: AddressBook,
    encoder: Encoder,
    events: Events<Event>,
    wall: Box<dyn TimeSource + Send>,
    liveness: Option<Detector>,
    suspected: BTreeMap<NodeId, bool>,
    waiting: NumberMap<OperationId, Reply>,
    operations: u64,
    /// The callers that wait for the drain, once it has begun.
    draining: Option<Vec<oneshot::Sender<()>>>,
    commands: Commands,
    health: HealthChecks,
    outage: Outage,
    disk: disk::Shared,
    /// When the hint queue was last given the time.
    hints_timed: Option<Time>,
    #[cfg(feature = "metrics")]
    metrics: super::metrics::Metrics,
    outlets: Outlets,
    published: Milestones,
    /// Whether this turn began with a tick.
    ticked: bool,
    stall: Stall,
    /// The last reason for failing the health check that was logged.
    logged: Option<&'static str>,
}

/// The parts of the status that callers can wait for. A change is published at once, and not at the next
/// tick.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Milestones {
    epoch: Epoch,
    is_caught_up: bool,
    transferred_epoch: u64,
    is_ready: bool,
}

impl Milestones {
    fn new(status: &Status, is_ready: bool) -> Self {
        Self { epoch: status.epoch, is_caught_up: status.is_full, transferred_epoch: status.filled, is_ready }
    }
}

/// The last progress of state transfer.
struct Stall {
    /// The count of transferred records.
    transferred: u64,
    /// When that count last changed.
    since: Time,
    /// How long the stall must last for the next warning.
    warn_after: Duration,
}

impl StoreHost {
    #[expect(clippy::too_many_arguments, reason = "each is a component of its own type")]
    pub(super) fn new(
        core: &Node,
        Protocols { network, stop_checks, clients }: Protocols,
        name: ClusterName,
        addresses: AddressBook,
        events: Events<Event>,
        wall: Box<dyn TimeSource + Send>,
        liveness: Option<Detector>,
        disk: disk::Shared,
        outlets: Outlets,
    ) -> Self {
        let status = core.status();
        outlets.progress.send_replace(progress(core, &disk.hints));
        outlets.view.send_replace(core.view().clone());
        outlets.unfit.send_replace(core.unfit());
        outlets.publisher.set_status(status.clone());
        Self {
            network,
            _clients: clients,
            stop_checks,
            name,
            addresses,
            encoder: Encoder::default(),
            events,
            wall,
            liveness,
            suspected: BTreeMap::new(),
            waiting: NumberMap::default(),
            operations: 0,
            draining: None,
            commands: Commands::default(),
            health: HealthChecks::default(),
            outage: Outage::default(),
            hints_timed: None,
            published: Milestones::new(&status, false),
            #[cfg(feature = "metrics")]
            metrics: super::metrics::Metrics::new(status.node),
            outlets,
            disk,
            ticked: false,
            stall: Stall { transferred: 0, since: Time::ZERO, warn_after: STALL },
            logged: None,
        }
    }

    fn await_reply(&mut self, reply: Reply) -> OperationId {
        self.operations += 1;
        let id = OperationId(self.operations);
        self.waiting.insert(id, reply);
        id
    }

    /// The node's own operations end first, because they may need its replica to apply them.
    fn continue_drain(&mut self, core: &mut Node, now: Time) {
        let Some(callers) = &mut self.draining else { return };
        if self.waiting.is_empty() && core.drain(now) {
            for caller in callers.drain(..) {
                let _ = caller.send(());
            }
        }
    }

    /// Tells the core whose liveness has changed.
    fn poll_liveness(&mut self, cx: &mut Context<'_, Self>) {
        let Some(liveness) = &self.liveness else { return };
        let nodes = cx.core().view().nodes();
        self.suspected.retain(|node, _| {
            let is_listed = nodes.binary_search(node).is_ok();
            if !is_listed {
                liveness.forget(*node);
            }
            is_listed
        });
        for node in nodes {
            if !self.suspected.contains_key(&node) {
                liveness.watch(node);
            }
            let suspected = liveness.is_suspected(node);
            if self.suspected.insert(node, suspected).unwrap_or(false) != suspected {
                cx.handle(Input::Suspicion { node, suspected });
            }
        }
    }

    /// Logs a state transfer, or the merge after a restore, that makes no progress. It does so at doubling
    /// intervals.
    fn warn_of_stall(&mut self, now: Time, status: &Status) {
        let progress = self.outlets.progress.borrow();
        let is_waiting = !status.lacks.is_empty() || !progress.unmerged.is_empty();
        if !is_waiting || progress.transferred != self.stall.transferred {
            self.stall = Stall { transferred: progress.transferred, since: now, warn_after: STALL };
            return;
        }
        if now.since(self.stall.since) < self.stall.warn_after {
            return;
        }
        self.stall.warn_after = self.stall.warn_after.saturating_mul(2);
        if status.lacks.is_empty() {
            tracing::warn!(
                target: LOG_TARGET,
                node = %status.node, unmerged = ?progress.unmerged,
                "this restored node refuses updates of sets, maps and counters until it has merged those of the other \
                 members; start them, or remove them"
            );
        } else {
            tracing::warn!(
                target: LOG_TARGET,
                node = %status.node, lacks = ?status.lacks,
                "state transfer is waiting for nodes that are down or also catching up; start them, or see \
                 `Store::forsake`; a new or restored cluster needs `Start::Found` on its first start"
            );
        }
    }

    /// Logs why the node does not serve, if the operator may have to act. A node that is being added gets
    /// some time.
    fn warn_if_unfit(&mut self, now: Time, node: NodeId) {
        let is_due = |reason: &&str| {
            (NEEDS_OPERATOR.contains(reason) || *reason == JOINING) && now >= Time::ZERO + STALL
        };
        let reason = self.outlets.unfit.borrow().filter(is_due);
        match reason {
            Some(reason) if Some(reason) != self.logged => {
                tracing::warn!(target: LOG_TARGET, %node, "{reason}")
            }
            _ => {}
        }
        self.logged = reason;
    }

    /// Answers the peers' questions whether this node works, and follows its own reservation of a stop.
    fn answer_stop_checks(&mut self, cx: &mut Context<'_, Self>) {
        let is_healthy = || why_unfit(cx.core(), &self.health, &self.outage, cx.now()).is_none();
        if let Some(write) = self.stop_checks.turn(cx.core(), cx.now(), is_healthy) {
            cx.submit(Job::Write(write));
        }
        cx.core_mut().may_stop = self.stop_checks.mailbox().may_stop();
    }

    /// Publishes the node's state to its handles. The counts of work in flight change in each turn, so they
    /// wait for a tick.
    ///
    /// The progress comes first, and the status last: a caller that sees a new view must also see the work
    /// that it has caused.
    fn publish(&mut self, core: &Node, now: Time) {
        let status = core.status();
        let ticked = std::mem::take(&mut self.ticked);
        let milestones = Milestones::new(&status, core.is_ready());
        let is_due = milestones != self.published || ticked;
        if is_due {
            let fault_tolerance = self.stop_checks.mailbox().fault_tolerance();
            self.outlets
                .progress
                .send_replace(Progress { fault_tolerance, ..progress(core, &self.disk.hints) });
        }
        if milestones.epoch.view != self.published.epoch.view {
            self.outlets.view.send_replace(core.view().clone());
        }
        if ticked {
            self.warn_of_stall(now, &status);
            self.warn_if_unfit(now, status.node);
            #[cfg(feature = "metrics")]
            self.metrics.sample(&status, &self.outlets.progress.borrow());
        }
        if is_due {
            self.published = milestones;
            self.publish_status(core, now, status);
            self.outlets.is_ready.send_replace(milestones.is_ready);
        }
    }

    fn publish_status(&mut self, core: &Node, now: Time, status: Status) {
        // The peers do not get this reason. It depends on their health, so two nodes could keep each other
        // unhealthy. With a majority, the failures are those of single keys, which no other node serves better.
        let levels = [None, self.outage.expected_level(now)];
        let is_failing =
            self.outage.is_failing(now) && levels.into_iter().any(|level| !core.has_working_majority(level));
        let unfit = why_unfit(core, &self.health, &self.outage, now).or(is_failing.then_some(NO_QUORUM));
        // A change of health wakes the watchers too.
        let has_health_changed = self.outlets.unfit.send_replace(unfit) != unfit;
        self.outlets
            .publisher
            .update_status(|old| std::mem::replace(old, status) != *old || has_health_changed);
    }

    /// Gives the hint queue the time, at which it replays the hints that are due.
    fn time_hints(&mut self, wall: Time, cx: &mut Context<'_, Self>) {
        self.hints_timed = Some(cx.now());
        cx.submit(Job::Hints { now: cx.now(), wall });
    }
}

impl Host for StoreHost {
    type Core = Node;
    type Request = Request;
    type Job = Job;
    type Error = Arc<StorageError>;

    fn timer() -> Input {
        Input::Deadline
    }

    fn is_priority(request: &Request) -> bool {
        matches!(request, Request::Command(_))
    }

    fn request(&mut self, request: Request, cx: &mut Context<'_, Self>) {
        let now = cx.now();
        match request {
            Request::Command(command) => self.commands.start(cx.core_mut(), now, command),
            // The caller has gone, and nothing was started.
            Request::Operate { reply, .. } if reply.is_closed() => {}
            // Its caller has passed the gate just before the drain began.
            Request::Operate { reply, .. } if self.draining.is_some() => {
                let _ = reply.send(Err(Error::Refused(Refusal::Overloaded).into()));
            }
            Request::Operate { mut operation, within, agreed, reply } => {
                let id = self.await_reply(reply);
                operation.deadline = now + within;
                self.outage.started(&operation.action);
                #[cfg(feature = "metrics")]
                self.metrics.started(id, now);
                match agreed {
                    Some(agreed) => cx.core_mut().read_listed(now, id, operation, *agreed),
                    None => cx.handle(Input::Operate { id, operation }),
                }
            }
            Request::Export { key, agreed, reply } => {
                let id = self.await_reply(reply);
                cx.core_mut().export(now, id, key, agreed);
            }
            Request::Drain(reply) => {
                let callers = self.draining.get_or_insert_default();
                callers.retain(|caller| !caller.is_closed());
                callers.push(reply);
            }
        }
    }

    fn output(&mut self, output: Output, cx: &mut Context<'_, Self>) {
        match output {
            Output::Send { to, message, urgency } => {
                let (head, slices) = self.encoder.encode(&message);
                if !driver::send(&self.network, to, head, slices, urgency) {
                    self.addresses.restore(to);
                }
            }
            Output::Reply { id, result } => {
                #[cfg(feature = "metrics")]
                self.metrics.finished(id, cx.now(), &result);
                self.outage.finished(result.as_ref().err(), cx.now());
                if let Some(reply) = self.waiting.remove(&id) {
                    let _ = reply.send(result);
                }
            }
            Output::Event(event) => {
                self.events.emit(&event, alarm(&event));
                self.outlets.publisher.emit(event);
            }
            output => {
                // A hint's age counts from now.
                if matches!(output, Output::KeepHint { .. }) && self.hints_timed != Some(cx.now()) {
                    let wall = self.wall.reading();
                    self.time_hints(wall, cx);
                }
                cx.submit(Job::Output(output));
            }
        }
    }

    fn tick(&mut self, cx: &mut Context<'_, Self>) {
        if let Some(write) = self.name.due(|| self.stop_checks.is_isolated(cx.core())) {
            cx.submit(Job::Write(write));
        }
        self.stop_checks.tick(cx.core(), cx.now(), self.outlets.unfit.borrow().is_none());
        self.ticked = true;
        let wall = self.wall.reading();
        cx.handle(Input::Wall(wall));
        // It may send a hello, which must carry the wall clock.
        cx.core_mut().report_working(self.stop_checks.working());
        if *self.outlets.times.borrow() != *cx.core().answer_times() {
            self.outlets.times.send_modify(|published| published.clone_from(cx.core().answer_times()));
        }
        self.addresses.update(cx.core_mut().addresses());
        let queued = self.disk.hints.get().queued;
        cx.core_mut().report_hints(queued);
        if queued > 0 {
            self.time_hints(wall, cx);
        }
        if let Some(check) = self.health.due(cx.now()) {
            cx.submit(Job::Check(check));
        }
        let is_stalled = self.health.responsive(cx.now()).is_err();
        cx.core_mut().report_storage(is_stalled);
        self.poll_liveness(cx);
    }

    fn end_turn(&mut self, cx: &mut Context<'_, Self>) {
        if let Some(sync) = self.disk.due_sync() {
            cx.submit(sync);
        }
        self.answer_stop_checks(cx);
        let now = cx.now();
        // A caller whose command has ended must see the status that it has caused.
        self.publish(cx.core(), now);
        self.commands.finish(cx.core_mut());
        self.continue_drain(cx.core_mut(), now);
    }

    fn shutdown(&mut self, cx: &mut Context<'_, Self>) {
        cx.core_mut().shut_down();
        cx.submit(Job::Sync);
        cx.stop(Stop::Shutdown);
    }

    fn close(mut self, stop: &Stop) -> impl Future<Output = ()> + Send {
        StopReason::of(stop.clone()).log(self.events.node);
        self.stop_checks.close()
    }
}

impl quorate_driver::Storage<StoreHost> for Disk {
    fn run(
        &mut self,
        jobs: impl Iterator<Item = Job>,
        done: impl FnMut(Input),
    ) -> Result<(), Arc<StorageError>> {
        self.run_jobs(jobs, done)
    }

    fn blocks(&self) -> bool {
        self.may_block()
    }
}

/// Why the node is unhealthy, for its clients, its peers and its operator alike.
fn why_unfit(core: &Node, storage: &HealthChecks, outage: &Outage, now: Time) -> Option<&'static str> {
    let lacks_quorum = || (!core.reaches_enough(outage.expected_level(now)?)).then_some(NO_QUORUM);
    storage.responsive(now).err().or_else(|| core.unfit()).or_else(lacks_quorum)
}

fn progress(core: &Node, hints: &SharedHintCounts) -> Progress {
    let hints = hints.get();
    Progress {
        // A hint may be on its way to the queue.
        hints_queued: hints.queued + core.unstored_hints(),
        hints_delivered: hints.delivered,
        hints_expired: hints.expired,
        hints_rejected: hints.rejected,
        ..core.progress()
    }
}

fn alarm(event: &Event) -> Option<Alarm> {
    Some(match event {
        Event::Damaged { key } => Alarm::Error(format!(
            "a record in {} is corrupt or has a wrong timestamp; check the disk and the clock",
            key.keyspace
        )),
        Event::Lost { key } => Alarm::Error(format!(
            "a key in {} may have lost its latest write, because of corrupt records or a wrong clock; \
             `Event::Lost` and `Completed::lost_keys` name it",
            key.keyspace
        )),
        Event::Unmerged { key } => Alarm::Error(format!("the merge function of {} panicked", key.keyspace)),
        Event::Mismatch { peer, field: "cluster", .. } => Alarm::Error(format!(
            "rejected node {peer}: its storage belongs to another cluster; check the peer addresses and the volumes"
        )),
        Event::Mismatch { peer, field: OUTDATED, .. } => {
            Alarm::Error(format!("rejected node {peer}: {}", remedy_for_mismatch(OUTDATED)))
        }
        Event::Mismatch { peer, field, is_rejected: true } => Alarm::Error(format!(
            "rejected node {peer}: its `Config::{field}` differs; use the same on all nodes"
        )),
        Event::Mismatch { peer, field, .. } => Alarm::Warning(format!(
            "node {peer} has a different `Config::{field}`; use the same on all nodes"
        )),
        Event::RolledBack { peer } => Alarm::Error(format!(
            "this node's storage is out of date: node {peer} has seen a later state; its old records will be replaced \
             by those of the other replicas"
        )),
        Event::Refused { from, reason } => {
            Alarm::Warning(format!("dropped a message from node {from}: {reason}"))
        }
        _ => return None,
    })
}

/// How long a state transfer may stall before that is logged.
const STALL: Duration = Duration::from_secs(10);
