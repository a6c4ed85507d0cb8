//! Connects the engine to the links, the storage and the state machine, on `quorate-driver`'s event loop. It
//! makes no protocol decisions.

mod applier;
mod disk;
#[cfg(feature = "metrics")]
mod metrics;
mod observer;
mod stop;
mod work;

use std::sync::Arc;

use quorate_driver::{Builder, Context, Driver, Host};
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use self::disk::{Disk, DiskJob};
use self::observer::Observer;
pub(crate) use self::stop::Stop;
pub use self::stop::StopReason;
use self::work::{AdminReply, Job, Waiting};
pub(crate) use self::work::{Gauge, ReadJob, Reply, Request};
use crate::config::Config;
use crate::engine::io::{ProposalId, ReadId};
use crate::engine::{AdminRequest, Engine, EngineInput, EngineOutput, Event, Input, Output, Status};
use crate::error::{AdminError, ProposeError, ReadError, StartError};
use crate::links::{Inbox, Links};
use crate::read_token::ReadToken;
use crate::state_machine::StateMachine;
use crate::storage::Storage;

/// Executes the engine's outputs, and holds the calls that wait for them.
pub(crate) struct RaftHost<S: StateMachine> {
    links: Arc<dyn Links>,
    applier: JoinHandle<()>,
    jobs: mpsc::UnboundedSender<Job<S>>,
    proposals: Waiting<Reply<S::Response>>,
    reads: Waiting<ReadJob<S>>,
    /// `None` stands for the leadership transfer before a shutdown.
    admin: Waiting<Option<AdminReply>>,
    observer: Observer,
}

/// A started node, and the channels through which handles observe it.
pub(crate) struct Running<S: StateMachine> {
    pub(crate) driver: Driver<RaftHost<S>>,
    pub(crate) status: watch::Receiver<Status>,
    pub(crate) token: watch::Receiver<ReadToken>,
    pub(crate) events: broadcast::Receiver<Event>,
}

/// Starts the links and the tasks of a node on the current runtime.
pub(crate) fn start<S: StateMachine>(
    config: &Config,
    core: Engine,
    storage: Box<dyn Storage>,
    machine: S,
    links: Arc<dyn Links>,
) -> Result<Running<S>, StartError> {
    let requests_max = config.proposals_max.saturating_add(config.reads_max);
    let builder = Builder::new().name(config.node).requests_max(requests_max);
    links.start(Inbox::new(builder.inbox().clone()))?;
    let observer = Observer::new(config, core.status(), core.read_token());
    let token = observer.token.subscribe();
    let (status, events) = (observer.status.subscribe(), observer.events.subscribe());
    let (jobs, queue) = mpsc::unbounded_channel();
    let host = RaftHost {
        links,
        applier: tokio::spawn(applier::run(machine, queue, builder.inbox().clone())),
        jobs,
        proposals: Waiting::new(),
        reads: Waiting::new(),
        admin: Waiting::new(),
        observer,
    };
    Ok(Running { driver: builder.start(core, host, Disk(storage)), status, token, events })
}

impl<S: StateMachine> Host for RaftHost<S> {
    type Core = Engine;
    type Request = Request<S>;
    type Job = DiskJob;
    type Error = StopReason;

    fn timer() -> EngineInput {
        Input::Deadline.into()
    }

    fn request(&mut self, request: Request<S>, cx: &mut Context<'_, Self>) {
        match request {
            Request::Propose { command, reply } => {
                #[cfg(feature = "metrics")]
                self.observer.metrics.proposals.increment(1);
                let id = ProposalId(self.proposals.insert(reply));
                cx.handle(Input::Propose { id, command }.into());
            }
            Request::Read(level, job) => {
                let id = ReadId(self.reads.insert(job));
                cx.handle(EngineInput::Read { id, level });
            }
            Request::Local(job) => self.ask(Job::Read(job)),
            Request::Admin(request, reply) => {
                let id = self.admin.insert(Some(reply));
                cx.handle(EngineInput::Admin { id, request });
            }
            Request::LocalMembers(reply) => drop(reply.send(cx.core().members())),
            Request::Backup(reply, permit) => self.ask(Job::Backup(cx.core().lineage(), reply, permit)),
        }
    }

    fn output(&mut self, output: EngineOutput, cx: &mut Context<'_, Self>) {
        // Before the state machine can answer anyone from what this output hands it.
        self.observer.token(cx.core().read_token());
        match output {
            EngineOutput::Raft(output) => self.raft_output(output, cx),
            EngineOutput::Send { to, envelope } => {
                if let Err(unsent) = self.links.send_envelope(to, envelope) {
                    cx.handle(EngineInput::Unsent(*unsent));
                }
            }
            EngineOutput::SetAddress { node, address } => self.links.set_address(node, &address),
            EngineOutput::AdminDone { id, result } => match self.admin.remove(id) {
                Some(Some(reply)) => {
                    // The caller may read the status as soon as it has the answer.
                    self.observer.status(cx.core().status());
                    let _ = reply.send(result);
                }
                Some(None) => cx.stop(Stop::Shutdown),
                None => {}
            },
            EngineOutput::Stop(problem) => cx.stop(Stop::Failed(StopReason::Misconfigured(problem))),
        }
    }

    fn end_turn(&mut self, cx: &mut Context<'_, Self>) {
        self.observer.status(cx.core().status());
    }

    fn shutdown(&mut self, cx: &mut Context<'_, Self>) {
        cx.handle(EngineInput::Admin { id: self.admin.insert(None), request: AdminRequest::StepDown });
    }

    fn reject(request: Request<S>) {
        match request {
            Request::Propose { reply, .. } => reply.send(Err(ProposeError::NotRunning)),
            Request::Read(_, job) | Request::Local(job) => job(Err(ReadError::Stopped)),
            Request::Admin(_, reply) => drop(reply.send(Err(AdminError::NotRunning))),
            Request::LocalMembers(_) | Request::Backup(..) => {}
        }
    }

    fn close(self, stop: &Stop) -> impl Future<Output = ()> + Send {
        let node = self.observer.node;
        match StopReason::of(stop.clone()) {
            StopReason::Shutdown => tracing::info!(%node, "Raft node is shutting down"),
            reason => tracing::error!(%node, %reason, "Raft node is stopping after a failure"),
        }
        self.links.stop();
        // The other fields are dropped now, which wakes pending callers and ends the applier's queue.
        let applier = self.applier;
        async { drop(applier.await) }
    }
}

impl<S: StateMachine> RaftHost<S> {
    fn raft_output(&mut self, output: Output, cx: &mut Context<'_, Self>) {
        match output {
            Output::Send { to, message } => self.links.send(to, message),
            Output::Persist(write) => cx.submit(DiskJob::Write(write)),
            Output::Load(request) => cx.submit(DiskJob::Load(request)),
            Output::LoadSnapshot { to, offset, max_bytes } => {
                cx.submit(DiskJob::LoadSnapshot { to, offset, max_bytes });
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
                cx.submit(DiskJob::Restore(reply));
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
