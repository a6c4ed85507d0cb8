//! The Tokio driver. It connects the state machine to the transport, storage and callers, and makes no protocol
//! decision.

pub(crate) mod alarms;
mod commands;
mod disk;
pub(crate) mod host;
pub(crate) mod inbox;
mod stop;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use quorate_clocks::TimeSource;
use quorate_core::{Core as _, NodeId, Time};
use quorate_transport::{Body, Lane, Message as Carried, ProtocolId, Registration, SendError, Transport};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, Sleep, timeout};

use self::alarms::{Alarm, Alarms};
use self::commands::Commands;
pub(crate) use self::disk::Devices;
use self::disk::{Disk, Job};
use self::inbox::Batch;
pub(crate) use self::inbox::{Inbox, Request};
pub use self::stop::StopReason;
use self::stop::panic_text;
use crate::io::Urgency;
use crate::leaderless::io::{Event, Input, Output};
use crate::leaderless::node::{Node, Status};
use crate::leaderless::operation::{Failure, OperationId, Success};
use crate::leaderless::store::Detector;
use crate::leaderless::view::View;
use crate::{AnswerTimes, Epoch, Progress, wire};

/// What a driver works with, beside the core and its storage.
pub(crate) struct Surroundings {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) protocol: ProtocolId,
    pub(crate) _registration: Registration,
    pub(crate) wall: Box<dyn TimeSource + Send>,
    pub(crate) liveness: Option<Detector>,
    pub(crate) observer: Box<dyn FnMut(&Event) + Send>,
}

struct Driver {
    core: Node,
    start: Instant,
    now: Time,
    inbox: Arc<Inbox>,
    disk: Disk,
    /// What the storage has done in place.
    done: Vec<Input>,
    around: Surroundings,
    waiting: BTreeMap<OperationId, oneshot::Sender<Result<Success, Failure>>>,
    operations: u64,
    commands: Commands,
    progress: watch::Sender<Progress>,
    /// When the wall clock and the liveness of the others are looked at next.
    look: Time,
    /// When the shelf of hints was told the time last.
    told_shelf: Option<Time>,
    suspected: BTreeMap<NodeId, bool>,
    status: watch::Sender<Status>,
    view: watch::Sender<View>,
    /// What was told of it last that somebody may wait for.
    told: (Epoch, bool, u64),
    times: watch::Sender<AnswerTimes>,
    /// How many messages were too long for the transport.
    too_long: u64,
    /// The count of transferred records, when it last changed, and how long a stall must last to be logged.
    stall: (u64, Time, Duration),
    alarms: Alarms<Event>,
}

/// What the handles of a node see of its task.
pub(crate) struct Seen {
    pub(crate) status: watch::Receiver<Status>,
    pub(crate) view: watch::Receiver<View>,
    /// As of the last tenth of a second.
    pub(crate) times: watch::Receiver<AnswerTimes>,
    pub(crate) progress: watch::Receiver<Progress>,
    /// Why it has stopped, once it has let go of everything.
    pub(crate) ended: watch::Receiver<Option<StopReason>>,
}

/// Starts a node's task on the current runtime.
pub(crate) fn spawn(core: Node, devices: Devices, inbox: Arc<Inbox>, around: Surroundings) -> Seen {
    let first = core.status();
    let told = (first.epoch, first.is_full, first.filled);
    let (status, status_seen) = watch::channel(first);
    let (view, view_seen) = watch::channel(core.view().clone());
    let (ended, ended_seen) = watch::channel(None);
    let (times, times_seen) = watch::channel(AnswerTimes::default());
    let disk = Disk::new(devices, Arc::clone(&inbox));
    let (progress, progress_seen) = watch::channel(progress(&core, &disk));
    let end = End { inbox: Arc::clone(&inbox), ended };
    let driver = Driver {
        core,
        start: Instant::now(),
        now: Time::ZERO,
        disk,
        commands: Commands::default(),
        progress,
        done: Vec::new(),
        inbox,
        around,
        waiting: BTreeMap::new(),
        operations: 0,
        look: Time::ZERO,
        told_shelf: None,
        suspected: BTreeMap::new(),
        status,
        view,
        told,
        times,
        too_long: 0,
        stall: (0, Time::ZERO, STALL),
        alarms: Alarms::new(),
    };
    tokio::spawn(driver.run(end));
    Seen {
        status: status_seen,
        view: view_seen,
        times: times_seen,
        progress: progress_seen,
        ended: ended_seen,
    }
}

fn progress(core: &Node, disk: &Disk) -> Progress {
    let hints = disk.hints();
    Progress {
        hints_queued: hints.queued,
        hints_delivered: hints.delivered,
        hints_expired: hints.expired,
        hints_rejected: hints.rejected,
        ..core.progress()
    }
}

impl Driver {
    async fn run(mut self, end: End) {
        let reason = self.turns().await;
        let node = self.core.status().node;
        match &reason {
            StopReason::Shutdown => tracing::info!(%node, "node stopping"),
            reason => tracing::error!(%node, %reason, "node stopping"),
        }
        end.inbox.close();
        let Self { disk, around, waiting, commands, status, .. } = self;
        // Who waits for an operation hears of the end by the loss of its sender.
        drop((around, waiting, commands, status));
        if timeout(STOP_WAIT_MAX, disk.release()).await.is_err() {
            tracing::error!(
                %node,
                "timed out waiting for a storage call during shutdown; the storage may still be open"
            );
        }
        end.ended.send_replace(Some(reason));
    }

    /// Turns until there is a reason to stop: take all that has come in, carry out all that comes of it.
    async fn turns(&mut self) -> StopReason {
        let mut batch = Batch::default();
        let mut alarm = pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            match catch_unwind(AssertUnwindSafe(|| self.turn(&mut batch))) {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(reason)) => return reason,
                Err(payload) => return StopReason::Bug(panic_text(payload.as_ref())),
            }
            self.sleep(alarm.as_mut()).await;
            // Whoever is about to put something in, too, does so before the batch is taken: larger batches cost less than
            // the yield.
            tokio::task::yield_now().await;
            self.inbox.take(&mut batch);
        }
    }

    /// Until something has come in, or there is something to do.
    async fn sleep(&mut self, mut alarm: Pin<&mut Sleep>) {
        let deadline = self.core.deadline().map_or(self.look, |deadline| deadline.min(self.look));
        let deadline = self.start + deadline.since(Time::ZERO);
        // An alarm that is early does no harm, and setting one costs more.
        if alarm.is_elapsed() || deadline < alarm.deadline() {
            alarm.as_mut().reset(deadline);
        }
        poll_fn(|cx| match self.inbox.poll_ready(cx) {
            Poll::Ready(()) => Poll::Ready(()),
            Poll::Pending => alarm.as_mut().poll(cx),
        })
        .await;
    }

    fn turn(&mut self, batch: &mut Batch) -> ControlFlow<StopReason> {
        self.now = self.now.max(Time::ZERO + self.start.elapsed());
        let looked = self.look_around();
        for input in batch.completions.drain(..) {
            self.core.handle(self.now, input);
        }
        for (from, message) in batch.messages.drain(..) {
            self.core.handle(self.now, Input::Message { from, message });
        }
        for command in batch.commands.drain(..) {
            self.commands.start(&mut self.core, self.now, command);
        }
        for request in batch.requests.drain(..) {
            self.operate(request);
        }
        // Last: an answer that waited in the inbox while the process was stalled still counts.
        if self.core.deadline().is_some_and(|deadline| deadline <= self.now) {
            self.core.handle(self.now, Input::Deadline);
        }
        if matches!(batch.stop, Some(StopReason::Shutdown)) {
            self.core.flush_marks();
        }
        self.outputs()?;
        let status = self.core.status();
        let telling = (status.epoch, status.is_full, status.filled);
        // Counts of what is under way change with every turn: they are told when the node looks around.
        if telling.0.view != self.told.0.view {
            self.view.send_replace(self.core.view().clone());
        }
        if telling != self.told || looked {
            self.told = telling;
            self.status.send_replace(status);
        }
        if looked {
            self.progress.send_replace(progress(&self.core, &self.disk));
            self.warn_of_stall();
        }
        self.commands.finish(&mut self.core, self.now);
        batch.stop.take().map_or(ControlFlow::Continue(()), ControlFlow::Break)
    }

    /// Tells the core the wall clock, and whose liveness has changed. Whether it was time for that.
    fn look_around(&mut self) -> bool {
        if self.now < self.look {
            return false;
        }
        self.look = self.now + LOOK_EACH;
        let wall = self.around.wall.reading();
        self.core.handle(self.now, Input::Wall(wall));
        self.times.send_if_modified(|told| {
            let is_news = told != self.core.answer_times();
            if is_news {
                told.clone_from(self.core.answer_times());
            }
            is_news
        });
        if self.disk.hints().queued > 0 {
            self.tell_shelf(wall);
        }
        let Some(liveness) = &self.around.liveness else { return true };
        let nodes = self.core.view().nodes();
        self.suspected
            .retain(|node, _| nodes.binary_search(node).inspect_err(|_| liveness.forget(*node)).is_ok());
        for node in nodes {
            if !self.suspected.contains_key(&node) {
                liveness.watch(node);
            }
            let suspected = liveness.is_suspected(node);
            if self.suspected.insert(node, suspected).unwrap_or(false) != suspected {
                self.core.handle(self.now, Input::Suspicion { node, suspected });
            }
        }
        true
    }

    /// Logs a state transfer that makes no progress, at doubling intervals.
    fn warn_of_stall(&mut self) {
        let (status, transferred) = (self.status.borrow(), self.progress.borrow().transferred);
        if status.lacks.is_empty() || transferred != self.stall.0 {
            self.stall = (transferred, self.now, STALL);
        } else if self.now.since(self.stall.1) >= self.stall.2 {
            self.stall.2 = self.stall.2.saturating_mul(2);
            tracing::warn!(
                node = %status.node, lacks = ?status.lacks,
                "state transfer is waiting for nodes that are down or also catching up; start them, or see \
                 `Store::forsake`; a new or restored cluster needs `Start::Found` on its first start"
            );
        }
    }

    fn tell_shelf(&mut self, wall: Time) {
        self.told_shelf = Some(self.now);
        self.disk.push(Job::Hints { now: self.now, wall });
    }

    fn operate(&mut self, request: Request) {
        let Request { mut operation, within, reply } = request;
        // The caller has gone, and nothing was begun.
        if reply.is_closed() {
            return;
        }
        self.operations += 1;
        let id = OperationId(self.operations);
        operation.deadline = self.now + within;
        self.waiting.insert(id, reply);
        self.core.handle(self.now, Input::Operate { id, operation });
    }

    /// Carries out all that the core wants, and what comes of it in place.
    fn outputs(&mut self) -> ControlFlow<StopReason> {
        loop {
            while let Some(output) = self.core.poll() {
                self.output(output);
            }
            // The core takes it in afterwards: what goes wrong there is no fault of the storage.
            if let Err(reason) = self.disk.flush(|input| self.done.push(input)) {
                return ControlFlow::Break(reason);
            }
            if self.done.is_empty() {
                return ControlFlow::Continue(());
            }
            for input in self.done.drain(..) {
                self.core.handle(self.now, input);
            }
        }
    }

    fn output(&mut self, output: Output) {
        match output {
            Output::Send { to, message, urgency } => {
                let (head, slices) = wire::encode(&message);
                let lane = match urgency {
                    Urgency::Normal => Lane::Normal,
                    Urgency::Bulk => Lane::Bulk,
                };
                let carried =
                    Carried::new(self.around.protocol, Body::with_slices(head, slices)).on_lane(lane);
                // A message that isn't taken is lost, as messages may be: the core sends again what still matters.
                let sent = self.around.transport.try_send(to, carried);
                if let Err(SendError::TooLarge { message, max }) = sent {
                    self.too_long += 1;
                    // Once for each power of two.
                    if self.too_long.is_power_of_two() {
                        let bytes = message.body.len();
                        tracing::error!(
                            peer = %to, bytes, max,
                            "dropped an oversized message; raise the transport's `body_max`"
                        );
                    }
                }
            }
            Output::Reply { id, result } => {
                if let Some(reply) = self.waiting.remove(&id) {
                    let _ = reply.send(result);
                }
            }
            Output::Event(event) => {
                let node = self.around.transport.local().node;
                tracing::debug!(%node, ?event);
                self.alarms.hear(node, &event, alarm(&event));
                (self.around.observer)(&event);
            }
            output => {
                if let Output::KeepHint { .. } = &output {
                    // Its age counts from now.
                    if self.told_shelf != Some(self.now) {
                        let wall = self.around.wall.reading();
                        self.tell_shelf(wall);
                    }
                }
                self.disk.push(Job::Output(output));
            }
        }
    }
}

fn alarm(event: &Event) -> Option<Alarm> {
    Some(match event {
        Event::Damaged { key } => Alarm::Error(format!(
            "a record in {} is corrupt or has a wrong timestamp; check the disk and the clock",
            key.keyspace
        )),
        Event::Unmerged { key } => Alarm::Error(format!("the merge function of {} panicked", key.keyspace)),
        Event::Mismatch { peer, field: "cluster", .. } => Alarm::Error(format!(
            "rejected node {peer}: its storage belongs to another cluster; check the peer addresses and the volumes"
        )),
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

/// Says how a node ended, however it does.
struct End {
    inbox: Arc<Inbox>,
    ended: watch::Sender<Option<StopReason>>,
}

impl Drop for End {
    fn drop(&mut self) {
        if self.ended.borrow().is_none() {
            self.inbox.close();
            self.ended.send_replace(Some(StopReason::Runtime));
        }
    }
}

/// How often the wall clock and the liveness of the others are looked at.
const LOOK_EACH: Duration = Duration::from_millis(100);
/// How long a state transfer may stall before that is logged.
const STALL: Duration = Duration::from_secs(10);
/// How long a node that stops waits for a call of the storage to come to an end.
const STOP_WAIT_MAX: Duration = Duration::from_secs(10);
