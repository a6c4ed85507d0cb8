//! Runs the engine on Tokio, and connects it to the links, the storage and the state machine. The driver
//! makes no protocol decisions.

mod applier;
mod clock;
mod disk;
mod mailbox;
#[cfg(feature = "metrics")]
mod metrics;
mod observer;
mod stop;
mod work;

use std::future::poll_fn;
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use quorate_core::Core as _;
use tokio::runtime::Handle;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Sleep, timeout};

use self::clock::Clock;
use self::disk::{Disk, DiskJob};
use self::mailbox::Batch;
pub(crate) use self::mailbox::{Mailbox, PushError};
use self::observer::Observer;
pub use self::stop::StopReason;
use self::stop::panic_text;
use self::work::{AdminReply, Job, Waiting};
pub(crate) use self::work::{Gauge, ReadJob, Reply, Request};
use crate::config::Config;
use crate::engine::io::{ProposalId, ReadId};
use crate::engine::{AdminRequest, Engine, EngineInput, EngineOutput, Event, Input, Output, Status};
use crate::error::{AdminError, ProposeError, ReadError};
use crate::links::Links;
use crate::state_machine::StateMachine;
use crate::storage::Storage;

/// The state of the engine's task.
struct Driver<S: StateMachine> {
    core: Engine,
    clock: Clock,
    mailbox: Arc<Mailbox<S>>,
    links: Arc<dyn Links>,
    disk: Disk<S>,
    jobs: mpsc::UnboundedSender<Job<S>>,
    proposals: Waiting<Reply<S::Response>>,
    reads: Waiting<ReadJob<S>>,
    /// `None` stands for the leadership transfer before a shutdown.
    admin: Waiting<Option<AdminReply>>,
    observer: Observer,
}

/// The channels through which handles observe the node.
pub(crate) struct Seen {
    pub(crate) status: watch::Receiver<Status>,
    pub(crate) events: broadcast::Receiver<Event>,
    /// The stop reason, set after resources are released.
    pub(crate) ended: watch::Receiver<Option<StopReason>>,
}

/// Starts the tasks of a node on the current runtime.
pub(crate) fn spawn<S: StateMachine>(
    config: &Config,
    core: Engine,
    storage: Box<dyn Storage>,
    machine: S,
    links: Arc<dyn Links>,
    mailbox: Arc<Mailbox<S>>,
) -> Seen {
    let observer = Observer::new(config, core.status());
    let (status, events) = (observer.status.subscribe(), observer.events.subscribe());
    let (ended, ended_seen) = watch::channel(None);
    let (jobs, queue) = mpsc::unbounded_channel();
    let applier = tokio::spawn(applier::run(machine, queue, Arc::clone(&mailbox)));
    let end = End { mailbox: Arc::clone(&mailbox), ended };
    let driver = Driver {
        core,
        clock: Clock::start(),
        disk: Disk::new(storage, Arc::clone(&mailbox), Handle::current()),
        mailbox,
        links,
        jobs,
        proposals: Waiting::new(),
        reads: Waiting::new(),
        admin: Waiting::new(),
        observer,
    };
    tokio::spawn(driver.run(applier, end));
    Seen { status, events, ended: ended_seen }
}

impl<S: StateMachine> Driver<S> {
    async fn run(mut self, applier: JoinHandle<()>, end: End<S>) {
        let reason = self.turns().await;
        let node = self.core.status().node;
        match &reason {
            StopReason::Shutdown => tracing::info!(%node, "Raft node is shutting down"),
            reason => tracing::error!(%node, %reason, "Raft node is stopping after a failure"),
        }
        end.close();
        self.links.stop();
        // Dropping the senders wakes pending callers.
        let Self { disk, links, jobs, proposals, reads, admin, observer, .. } = self;
        drop((links, jobs, proposals, reads, admin, observer));
        let released = disk.release();
        let settled = async {
            let _ = applier.await;
            let _ = released.await;
        };
        if timeout(STOP_WAIT_MAX, settled).await.is_err() {
            tracing::error!(
                %node, waited = ?STOP_WAIT_MAX,
                "the storage or the state machine is still busy after the stop; the log may stay locked"
            );
        }
        end.tell(reason);
    }

    /// Processes batches of input until the node stops.
    async fn turns(&mut self) -> StopReason {
        let mut batch = Batch::default();
        let mut alarm = pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            let turn = catch_unwind(AssertUnwindSafe(|| self.turn(&mut batch)));
            match turn {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(reason)) => return reason,
                Err(payload) => return StopReason::Bug(panic_text(payload.as_ref())),
            }
            self.sleep(alarm.as_mut()).await;
            // Let other tasks add to the batch. Batching saves more than the yield costs.
            tokio::task::yield_now().await;
            self.mailbox.take(&mut batch);
        }
    }

    /// Waits for input or for the engine's deadline.
    async fn sleep(&mut self, mut alarm: Pin<&mut Sleep>) {
        let deadline = self.core.deadline().map(|deadline| self.clock.instant(deadline));
        // An early wake-up is cheaper than resetting the timer at each heartbeat, so a later deadline waits
        // until the timer fires.
        if let Some(deadline) = deadline {
            if alarm.is_elapsed() || deadline < alarm.deadline() {
                alarm.as_mut().reset(deadline);
            }
        }
        poll_fn(|cx| {
            if self.mailbox.poll_ready(cx).is_ready() {
                return Poll::Ready(());
            }
            if deadline.is_none() { Poll::Pending } else { alarm.as_mut().poll(cx) }
        })
        .await;
    }

    fn turn(&mut self, batch: &mut Batch<S>) -> ControlFlow<StopReason> {
        let now = self.clock.now();
        for input in batch.completions.drain(..) {
            self.core.handle(now, input.into());
        }
        for (from, envelope) in batch.messages.drain(..) {
            self.core.handle(now, EngineInput::Received { from, envelope });
        }
        for request in batch.requests.drain(..) {
            self.request(request);
        }
        // Last: a heartbeat that waited in the inbox while the process was stalled still counts.
        if self.core.deadline().is_some_and(|deadline| deadline <= now) {
            self.core.handle(now, Input::Deadline.into());
        }
        self.outputs()?;
        self.observer.status(self.core.status());
        batch.stop.take().map_or(ControlFlow::Continue(()), ControlFlow::Break)
    }

    fn request(&mut self, request: Request<S>) {
        let now = self.clock.last();
        match request {
            Request::Propose { command, reply } => {
                #[cfg(feature = "metrics")]
                self.observer.metrics.proposals.increment(1);
                let id = ProposalId(self.proposals.insert(reply));
                self.core.handle(now, Input::Propose { id, command }.into());
            }
            Request::Read(job) => {
                let id = ReadId(self.reads.insert(job));
                self.core.handle(now, Input::Read { id }.into());
            }
            Request::Local(job) => self.ask(Job::Read(job)),
            Request::Admin(request, reply) => {
                let id = self.admin.insert(Some(reply));
                self.core.handle(now, EngineInput::Admin { id, request });
            }
            Request::Shutdown => {
                let id = self.admin.insert(None);
                self.core.handle(now, EngineInput::Admin { id, request: AdminRequest::StepDown });
            }
            Request::LocalMembers(reply) => drop(reply.send(self.core.members())),
            Request::Backup(reply, permit) => self.ask(Job::Backup(self.core.lineage(), reply, permit)),
        }
    }

    /// Executes the engine's outputs, including those caused by inline storage completions.
    fn outputs(&mut self) -> ControlFlow<StopReason> {
        loop {
            while let Some(output) = self.core.poll() {
                self.engine_output(output);
            }
            let (core, now, mut done) = (&mut self.core, self.clock.last(), false);
            let flushed = self.disk.flush(|input| {
                core.handle(now, input.into());
                done = true;
            });
            if let Err(reason) = flushed {
                return ControlFlow::Break(reason);
            }
            if !done {
                return ControlFlow::Continue(());
            }
        }
    }

    fn engine_output(&mut self, output: EngineOutput) {
        match output {
            EngineOutput::Raft(output) => self.output(output),
            EngineOutput::Send { to, envelope } => {
                if let Err(unsent) = self.links.send_envelope(to, envelope) {
                    self.core.handle(self.clock.last(), EngineInput::Unsent(*unsent));
                }
            }
            EngineOutput::SetAddress { node, address } => self.links.set_address(node, &address),
            EngineOutput::AdminDone { id, result } => match self.admin.remove(id) {
                Some(Some(reply)) => {
                    // The caller may read the status as soon as it has the answer.
                    self.observer.status(self.core.status());
                    let _ = reply.send(result);
                }
                Some(None) => self.mailbox.stop(StopReason::Shutdown),
                None => {}
            },
            EngineOutput::Stop(problem) => self.mailbox.stop(StopReason::Misconfigured(problem)),
        }
    }

    fn output(&mut self, output: Output) {
        match output {
            Output::Send { to, message } => self.links.send(to, message),
            Output::Persist(write) => self.disk.push(DiskJob::Write(write)),
            Output::Load(request) => self.disk.push(DiskJob::Load(request)),
            Output::LoadSnapshot { to, offset, max_bytes } => {
                self.disk.push(DiskJob::LoadSnapshot { to, offset, max_bytes });
            }
            Output::Apply(batch) => {
                let answerable = batch.into_iter().map(|committed| {
                    let reply = committed.proposal.and_then(|id| self.proposals.remove(id.0));
                    (committed, reply)
                });
                let job = Job::Apply(answerable.collect());
                self.ask(job);
            }
            Output::Restore(meta) => {
                let (reply, snapshot) = oneshot::channel();
                self.disk.push(DiskJob::Restore(reply));
                self.ask(Job::Restore(meta, snapshot));
            }
            Output::TakeSnapshot { last } => self.ask(Job::TakeSnapshot(last)),
            Output::ProposalFailed { id, error } => {
                #[cfg(feature = "metrics")]
                self.observer.metrics.proposals_failed.increment(1);
                if let Some(reply) = self.proposals.remove(id.0) {
                    reply.send(Err(error));
                }
            }
            Output::ReadReady { id } => {
                if let Some(job) = self.reads.remove(id.0) {
                    self.ask(Job::Read(job));
                }
            }
            Output::ReadFailed { id, error } => {
                if let Some(job) = self.reads.remove(id.0) {
                    job(Err(error));
                }
            }
            Output::Event(event) => self.observer.event(event),
        }
    }

    /// Queues a job for the state machine. If its task has ended, the node is already stopping, and dropping
    /// the job wakes its callers.
    fn ask(&self, job: Job<S>) {
        let _ = self.jobs.send(job);
    }
}

/// Publishes the stop reason, even if the task is dropped.
struct End<S: StateMachine> {
    mailbox: Arc<Mailbox<S>>,
    ended: watch::Sender<Option<StopReason>>,
}

impl<S: StateMachine> End<S> {
    /// Closes the mailbox, and fails queued requests as not done.
    fn close(&self) {
        for request in self.mailbox.close().requests {
            match request {
                Request::Propose { reply, .. } => reply.send(Err(ProposeError::NotRunning)),
                Request::Read(job) | Request::Local(job) => job(Err(ReadError::Stopped)),
                Request::Admin(_, reply) => drop(reply.send(Err(AdminError::NotRunning))),
                Request::LocalMembers(_) | Request::Backup(..) | Request::Shutdown => {}
            }
        }
    }

    fn tell(&self, reason: StopReason) {
        self.ended.send_replace(Some(reason));
    }
}

impl<S: StateMachine> Drop for End<S> {
    fn drop(&mut self) {
        if self.ended.borrow().is_none() {
            self.close();
            self.tell(StopReason::Runtime);
        }
    }
}

/// How long a stopping node waits for a running storage call or apply.
pub(crate) const STOP_WAIT_MAX: Duration = Duration::from_secs(10);
