//! Connects the engine to the links, the storage and the state machine, on `quorate-driver`'s event loop. It
//! makes no protocol decisions.
//!
//! | Runs | Where | Module |
//! |---|---|---|
//! | the engine | the event loop, which must not block | this one, set up by `start` |
//! | writes, syncs and reads of the log | the storage's thread | `disk` |
//! | applies, reads, snapshots and restores | the state machine's task | `applier` |
//! | the storage's health check and scrub | a task of its own | `monitor` |
//! | discovery and the autopilot | a task of its own | `seed` |

mod applier;
mod disk;
mod disk_job;
mod diverged;
mod integrity;
#[cfg(feature = "metrics")]
mod metrics;
mod monitor;
mod observer;
mod queue;
pub(crate) mod seed;
mod start;
mod upgrade;
mod watchdog;
mod work;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate_core::Time;
use quorate_driver::{Context, Host, simulation};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::disk_job::DiskJob;
use self::observer::Observer;
use self::seed::{FailureNotice, SeedRequest};
pub(crate) use self::start::{Opened, start};
pub(crate) use self::upgrade::Findings;
use self::work::{AdminReply, Job, Replies, Waiting};
pub(crate) use self::work::{Pending, Quota, ReadJob, ReadLimit, Reply, Request, ViewUse};
use crate::engine::status::Availability;
use crate::engine::tasks::{HealStep, SnapshotTask, Task};
use crate::engine::{
    AdminRequest, Committed, EncodedCommand, Engine, Event, Input, Output, ProposalId, ReadId, Snapshots,
    deferral,
};
use crate::node::feed::buffer::Buffer;
use crate::node::links::{Links, addresses};
use crate::node::logging::log;
use crate::node::no_leader::NoLeaderProbe;
use crate::node::stop::{Stop, StopReason};
use crate::types::entry::EntryPayload;
use crate::types::error::{AdminError, ProposeError, ReadError};

/// Executes the engine's outputs, and holds the calls that wait for them.
pub(crate) struct RaftHost {
    links: Arc<dyn Links>,
    /// Whether the storage's thread sends a follower's acknowledgements.
    disk_acknowledges: bool,
    applier: JoinHandle<()>,
    /// The task of a node with a seed.
    seeding: Option<JoinHandle<()>>,
    failure_notice: Option<FailureNotice>,
    no_leader: NoLeaderProbe,
    jobs: queue::Sender<Job>,
    proposals: Waiting<Reply>,
    quota: Arc<Quota>,
    feed: FeedGuard,
    /// The reads that the engine has yet to confirm, with their deadlines.
    reads: Waiting<(ReadJob, Time)>,
    /// `None` stands for the leadership transfer before a shutdown.
    admin: Waiting<Option<AdminReply>>,
    observer: Observer,
    snapshots: Snapshots,
    proposal_timeout: Duration,
    read_timeout: Duration,
    /// When to ask the links for duplicate node IDs and failed connections again.
    next_links_poll: Time,
    links_poll_interval: Duration,
    /// When to read the wall clock again.
    next_clock: Time,
    /// In a simulation, the wall clock at the start.
    start_time: Option<SystemTime>,
}

impl Host for RaftHost {
    type Core = Engine;
    type Request = Request;
    type Job = DiskJob;
    type Error = StopReason;

    fn timer() -> Input {
        Input::Deadline
    }

    fn request(&mut self, request: Request, cx: &mut Context<'_, Self>) {
        if matches!(request, Request::Admin(..) | Request::LocalMembers(_)) {
            // A sleeping group has not polled since its last turn.
            self.poll_links(cx);
        }
        match request {
            Request::Propose(command, reply) => self.propose(command, reply, cx),
            Request::ProposeBatch(batch) => {
                for (command, reply) in batch {
                    self.propose(command, reply, cx);
                }
            }
            Request::Read(level, job) => {
                let id = ReadId(self.reads.insert((job, cx.now() + self.read_timeout)));
                cx.handle(Input::Read { id, level });
            }
            Request::Local(job) | Request::Inspect(job) if cx.core().is_quarantined() => {
                job(Err(ReadError::Quarantined))
            }
            Request::Local(job) if cx.core().is_disputed() => job(Err(ReadError::Disputed)),
            Request::Backup(_, job) if cx.core().is_quarantined() => {
                job(Vec::new(), Err(StopReason::StateMachine("it is quarantined".to_owned())))
            }
            Request::Local(job) | Request::Inspect(job) => {
                self.queue_job(Job::Read(job, cx.now() + self.read_timeout))
            }
            Request::Admin(mut request, reply) => {
                if let AdminRequest::Change(change) = &mut request {
                    if let Err(error) = addresses::check_change(&*self.links, cx.core().config(), change) {
                        let _ = reply.send(Err(error.into()));
                        return;
                    }
                }
                let id = self.admin.insert(Some(reply));
                cx.handle(Input::Admin { id, request });
            }
            Request::LocalMembers(reply) => drop(reply.send(cx.core().members())),
            #[cfg(feature = "typed")]
            Request::Lineage(reply) => {
                drop(reply.send((cx.core().lineage(), cx.core().has_formed_cluster())))
            }
            #[cfg(feature = "typed")]
            Request::Sizes(reply) => drop(reply.send(cx.core().sizes())),
            #[cfg(feature = "typed")]
            Request::StampedTerm(reply) => self.queue_job(Job::StampedTerm(reply)),
            Request::Backup(usage, job) => self.queue_job(Job::Backup(cx.core().lineage(), usage, job)),
            Request::Seed(request) => self.seed_request(request, cx),
        }
    }

    fn output(&mut self, output: Output, cx: &mut Context<'_, Self>) {
        // The read token must cover this output before the state machine responds to a caller. A quarantined
        // node's log may have been replaced by an empty one, and its token must not move back.
        let token = cx.core().read_token();
        if !cx.core().is_quarantined() || token.index > self.observer.published_token.index {
            self.observer.token(token);
        }
        match output {
            Output::Persist(write) => {
                // The storage's thread sends the acknowledgement only after its sync, so it still follows the
                // durable write.
                let acknowledgement =
                    if self.disk_acknowledges { cx.core_mut().take_acknowledgement(write.id) } else { None };
                cx.submit(DiskJob::Write(write, acknowledgement.map(Box::new)));
            }
            Output::Load(request) => cx.submit(DiskJob::Load(request)),
            Output::Apply(batch) => self.apply(batch, cx),
            Output::Restore(meta) => {
                let (reply, snapshot) = oneshot::channel();
                cx.submit(DiskJob::Restore(meta, reply));
                self.queue_job(Job::Restore(snapshot));
            }
            Output::TakeSnapshot { .. } => self.queue_job(Job::TakeSnapshot),
            Output::ProposalFailed { id, error } => self.proposal_failed(id, error, cx),
            Output::ReadReady { id } => {
                if let Some((job, deadline)) = self.reads.remove(id.0) {
                    self.queue_job(Job::Read(job, deadline));
                }
            }
            Output::ReadFailed { id, error } => {
                if let Some((job, _)) = self.reads.remove(id.0) {
                    job(Err(error));
                }
            }
            Output::Event(event) => self.event(event),
            Output::Send { to, envelope } => {
                if let Err(unsent) = self.links.send(to, envelope) {
                    cx.handle(Input::Unsent(*unsent));
                }
            }
            Output::SetAddress { node, address } => {
                self.observer.origin.span().in_scope(|| self.links.set_address(node, &address));
            }
            Output::AdminDone { id, result } => match self.admin.remove(id) {
                Some(Some(reply)) => {
                    // The caller may read the status as soon as it has the answer.
                    self.observer.status(cx.core().status());
                    let _ = reply.send(result);
                }
                Some(None) => cx.stop(Stop::Shutdown),
                None => {}
            },
            Output::Stop(problem) => cx.stop(Stop::Failed(StopReason::Misconfigured(problem))),
            Output::Snapshot(task) => self.route_task(task, cx),
            Output::SyncStateMachine => self.queue_job(Job::Sync),
            Output::Digest => self.queue_job(Job::Digest),
            Output::TryMigration => self.queue_job(Job::TryMigration),
        }
    }

    fn end_turn(&mut self, cx: &mut Context<'_, Self>) {
        self.poll_links(cx);
        if self.next_clock <= cx.now() {
            self.next_clock = cx.now() + Duration::from_secs(1);
            let simulated = self.start_time.and_then(|start| start.checked_add(cx.now().since(Time::ZERO)));
            cx.handle(Input::WallClock(simulated.unwrap_or_else(wall_clock)));
        }
        let engine = cx.core();
        let status = engine.status();
        self.observer.status(status);
        if engine.is_asleep() {
            self.proposals.free_if_empty();
            self.reads.free_if_empty();
            self.admin.free_if_empty();
            self.jobs.free_buffer();
            cx.core_mut().free_buffers();
            cx.free_buffers();
            return;
        }
        if status.availability == Availability::Ready {
            cx.defer(engine.deferral_key());
        }
    }

    fn is_deferred(input: &Input, key: u64) -> bool {
        deferral::is_deferred(input, key)
    }

    fn shutdown(&mut self, cx: &mut Context<'_, Self>) {
        cx.handle(Input::Admin { id: self.admin.insert(None), request: AdminRequest::StepDown });
    }

    fn reject(request: Request) {
        match request {
            Request::Propose(_, reply) => reply.send(Err(ProposeError::NotRunning)),
            Request::ProposeBatch(batch) => {
                for (_, reply) in batch {
                    reply.send(Err(ProposeError::NotRunning));
                }
            }
            Request::Read(_, job) | Request::Local(job) | Request::Inspect(job) => {
                job(Err(ReadError::Stopped))
            }
            Request::Admin(_, reply) => drop(reply.send(Err(AdminError::NotRunning))),
            Request::Seed(SeedRequest::Own(task, _)) => task.abort(),
            #[cfg(feature = "typed")]
            Request::Lineage(_) | Request::Sizes(_) | Request::StampedTerm(_) => {}
            Request::LocalMembers(_) | Request::Backup(..) | Request::Seed(_) => {}
        }
    }

    fn close(self, stop: &Stop) -> impl Future<Output = ()> + Send {
        let origin = &self.observer.origin;
        let reason = StopReason::of(stop.clone());
        match &reason {
            StopReason::Shutdown => log!(info, origin, "Raft node is shutting down"),
            reason => log!(error, origin, %reason, "Raft node is stopping after a failure"),
        }
        let notice = self.failure_notice.and_then(|notice| notice.send(&reason));
        self.links.stop();
        self.snapshots.close();
        // The other fields are dropped now, which wakes pending callers and ends the applier's queue.
        let applier = self.applier;
        let seeding = self.seeding.inspect(JoinHandle::abort);
        let feed = self.feed;
        async {
            for task in seeding.into_iter().chain([applier]) {
                drop(task.await);
            }
            drop(feed);
            if let Some(notice) = notice {
                notice.await;
            }
        }
    }
}

impl RaftHost {
    fn propose(&mut self, command: EncodedCommand, mut reply: Reply, cx: &mut Context<'_, Self>) {
        reply.deadline = cx.now() + self.proposal_timeout;
        #[cfg(feature = "metrics")]
        self.observer.metrics.proposals.increment(1);
        let id = ProposalId(self.proposals.insert(reply));
        cx.handle(Input::Propose { id, command });
    }

    fn seed_request(&mut self, request: SeedRequest, cx: &mut Context<'_, Self>) {
        match request {
            SeedRequest::Own(task, notice) => {
                self.seeding = Some(task);
                self.failure_notice = Some(*notice);
            }
            SeedRequest::Overview(reply) => drop(reply.send(cx.core().overview())),
            SeedRequest::Form(formation) => cx.core_mut().form(formation),
            SeedRequest::ClusterMissing(processes) => cx.core_mut().cluster_is_missing(processes),
            SeedRequest::Unsettled(is_unsettled) => cx.core_mut().set_unsettled(is_unsettled),
            SeedRequest::Emit(event) => self.observer.event(event),
        }
    }

    /// Passes a task to the state machine's task if it needs the state, and otherwise to the storage's
    /// thread.
    fn route_task(&mut self, task: SnapshotTask, cx: &mut Context<'_, Self>) {
        match task {
            SnapshotTask(Task::KeepState) => self.queue_job(Job::BackUpContradicted(cx.core().lineage())),
            SnapshotTask(Task::BackUpState) => self.queue_job(Job::BackUpOverruled(cx.core().lineage())),
            SnapshotTask(Task::Heal(step)) => {
                if let HealStep::Suspend = step {
                    self.fail_calls(cx);
                }
                cx.submit(DiskJob::Heal(step));
            }
            task => cx.submit(DiskJob::Snapshot(task)),
        }
    }

    fn apply(&mut self, batch: Vec<Committed>, cx: &mut Context<'_, Self>) {
        // The state machine's task publishes its progress, which must not pass the published commit
        // index.
        self.observer.status(cx.core().status());
        let replies = self.replies(&batch);
        #[cfg(feature = "metrics")]
        for reply in replies.iter().flatten() {
            let waited = (cx.now() + self.proposal_timeout).since(reply.deadline);
            self.observer.metrics.commit_duration.record(waited);
        }
        self.queue_job(Job::Apply(batch, replies));
    }

    fn proposal_failed(&mut self, id: ProposalId, mut error: ProposeError, cx: &mut Context<'_, Self>) {
        if let ProposeError::VersionRequired { is_manual, .. } = &mut error {
            *is_manual = cx.core().config().manual_version_commit;
        }
        #[cfg(feature = "metrics")]
        self.observer.metrics.proposals_failed.increment(1);
        if let Some(reply) = self.proposals.remove(id.0) {
            self.quota.fail(reply, error);
        }
    }

    fn event(&mut self, event: Event) {
        match event {
            Event::Damaged { .. } => self.queue_job(Job::RewriteSessions),
            Event::Quarantined { .. } => self.queue_job(Job::DropEvents),
            _ => {}
        }
        self.observer.event(event);
    }

    /// Ends the calls that the engine has forgotten.
    fn fail_calls(&mut self, cx: &mut Context<'_, Self>) {
        for reply in self.proposals.remove_all() {
            self.quota.fail(reply, ProposeError::Overtaken);
        }
        for (job, _) in self.reads.remove_all() {
            job(Err(ReadError::Quarantined));
        }
        for reply in self.admin.remove_all() {
            match reply {
                Some(reply) => drop(reply.send(Err(AdminError::TimedOut))),
                None => cx.stop(Stop::Shutdown),
            }
        }
    }

    fn poll_links(&mut self, cx: &mut Context<'_, Self>) {
        if self.next_links_poll <= cx.now() {
            self.next_links_poll = cx.now() + self.links_poll_interval;
            for node in self.links.duplicate_nodes() {
                cx.handle(Input::DuplicateNode(node));
            }
            self.no_leader.update(cx.core(), &*self.links, cx.now());
        }
    }

    /// Takes the callers that wait on this node for the commands of a batch.
    fn replies(&mut self, batch: &[Committed]) -> Replies {
        if batch.iter().all(|entry| entry.proposal.is_none()) {
            return Vec::new();
        }
        let commands = batch.iter().filter(|entry| matches!(entry.payload, EntryPayload::Command(_)));
        let mut replies = Vec::with_capacity(batch.len());
        replies.extend(commands.map(|entry| self.proposals.remove(entry.proposal?.0)));
        replies
    }

    /// Queues a job for the state machine. If its task has ended, the node is already stopping, and dropping
    /// the job wakes its callers.
    fn queue_job(&self, job: Job) {
        self.jobs.send(job);
    }
}

/// Ends the change feed after the last apply, or when the driver gives up waiting for that.
struct FeedGuard(Arc<Buffer>);

impl Drop for FeedGuard {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// The system's wall clock, moved by as much as a test has paused or advanced Tokio's clock.
#[expect(clippy::disallowed_methods, reason = "this is where the wall clock enters")]
fn wall_clock() -> SystemTime {
    if let Some(simulated) = simulation::wall_clock() {
        return simulated;
    }
    let tokio = Instant::now().into_std();
    let real = std::time::Instant::now();
    let wall = SystemTime::now();
    let ahead = wall.checked_add(tokio.saturating_duration_since(real));
    ahead.and_then(|wall| wall.checked_sub(real.saturating_duration_since(tokio))).unwrap_or(wall)
}
