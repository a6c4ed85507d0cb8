//! The state machine's task. It owns the state machine, so reads need no lock.
//!
//! The engine queues a confirmed read behind the applies that the read must see. The task keeps that order,
//! which is what makes the read linearizable.

mod slow_jobs;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_core::Time;
use quorate_driver::Inbox;
use quorate_driver::handle::Publisher;
use tokio::sync::oneshot;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, timeout};
use tracing::Span;

use super::integrity::{Policy, ScrubTimer};
use super::observer::publish;
use super::watchdog::{Reservation, Watchdog};
use super::work::{Job, Quota, Replies};
use super::{Findings, RaftHost, queue};
use crate::engine::status::Availability;
use crate::engine::{Answers, AnyApplier, ApplyError, Committed, Event, Input, Snapshots, Status};
use crate::node::feed::buffer::Buffer;
use crate::node::feed::emitted::{self, Emitted};
use crate::node::logging::{Origin, log};
use crate::node::stop::{Stop, StopReason, guarded, panicked};
use crate::storage::Damage;
use crate::types::entry::{EntryPayload, Index};
use crate::types::error::{ProposeError, ReadError};

/// Runs applies, reads, snapshots and restores in the engine's order.
///
/// Work that may take long moves the state machine to the blocking pool. Meanwhile the task fails the calls
/// that reach their deadline.
pub(super) struct Worker {
    pub(super) origin: Origin,
    pub(super) jobs: queue::Receiver<Job>,
    /// Jobs that were taken from the queue to look at their deadlines.
    pub(super) backlog: VecDeque<Job>,
    pub(super) inbox: Inbox<RaftHost>,
    /// Weak, so that a stuck state machine does not keep the watchers of a stopped node waiting.
    pub(super) publisher: Weak<Publisher<Status, Event>>,
    pub(super) quota: Arc<Quota>,
    pub(super) feed: Arc<Buffer>,
    pub(super) findings: Arc<Findings>,
    pub(super) snapshots: Snapshots,
    /// The snapshots and backups that are being serialized, and the flushes that are awaited.
    pub(super) writers: JoinSet<()>,
    /// Gets the report of the flush in progress.
    pub(super) flushed: Option<oneshot::Receiver<Input>>,
    /// Whether applies run on the blocking pool even if they wait for no disk.
    pub(super) on_thread: bool,
    /// Whether all work stays on this task, as a simulation needs.
    pub(super) inline: bool,
    /// The instant that deadlines count from.
    pub(super) start: Instant,
    /// How often to look for overdue calls while the state machine is busy.
    pub(super) check_interval: Duration,
    pub(super) policy: Policy,
    pub(super) scrub: Option<Box<ScrubTimer>>,
    /// Whether the state machine has reported corruption. It is then only restored.
    pub(super) is_damaged: bool,
    /// In a simulation, how long it takes to load a snapshot.
    pub(super) simulated_load_time: Duration,
}

impl Worker {
    /// Ends when the queue is closed and drained, or when the state machine fails.
    pub(super) async fn run(mut self, applier: Box<AnyApplier>) {
        let served = {
            let mut served = pin!(self.serve(applier));
            // Application destructors run in many places. An uncaught panic in one would end this task
            // silently and hang the node.
            poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| served.as_mut().poll(cx))) {
                Ok(poll) => poll,
                Err(payload) => Poll::Ready(Err(panicked(payload.as_ref()))),
            })
            .await
        };
        if let Err(reason) = served {
            self.inbox.stop(Stop::Failed(reason));
        }
        // The writers hold the storage open.
        while self.writers.join_next().await.is_some() {}
    }

    async fn serve(&mut self, mut applier: Box<AnyApplier>) -> Result<(), StopReason> {
        let inbox = self.inbox.clone();
        let watchdog = Watchdog::new(move || inbox.wake());
        let mut woke_engine = false;
        let span = self.origin.span();
        loop {
            let mut polls = 0;
            let job = poll_fn(|cx| {
                polls += 1;
                self.poll_job(cx)
            })
            .await;
            // If this task has not waited, the engine that the previous job woke is still waiting for this
            // thread.
            if polls == 1 && woke_engine {
                watchdog.release_woken_task();
            }
            woke_engine = !matches!(job, Some(Job::Read(..)));
            let Some(job) = job else { return Ok(()) };
            let reservation = self.reserve_worker(&job, &mut applier, &watchdog);
            match job {
                job if self.is_damaged && !matches!(job, Job::Restore(_)) => self.refuse(job),
                Job::Apply(batch, mut replies) => {
                    let version = applier.state_version();
                    let apply = applying(batch, &mut replies, span.clone());
                    let outcome;
                    if let Some(_reservation) = reservation {
                        let applied =
                            watchdog.run(|| guarded(|| self.policy.contain(apply(&mut applier))))?;
                        outcome = self.unless_damaged(applied);
                    } else {
                        (applier, outcome) =
                            Box::pin(self.run_blocking(applier, &mut replies, apply)).await?;
                    }
                    let Some((answers, events)) = outcome else {
                        self.refuse(Job::Apply(Vec::new(), replies));
                        continue;
                    };
                    if applier.state_version() > version {
                        log!(
                            info,
                            self.origin,
                            from = version,
                            to = applier.state_version(),
                            "migrated the state"
                        );
                    }
                    self.finish_batch(&mut applier, replies, answers, events)?;
                }
                Job::Read(read, _) if reservation.is_some() => {
                    watchdog.run(|| read(Ok((applier.machine(), applier.query_context()))));
                    drop(reservation);
                    if applier.is_on_disk() {
                        let checked = guarded(|| self.policy.contain(applier.check_damage()))?;
                        self.unless_damaged(checked);
                    }
                }
                // Boxed, to keep the task of an idle group small.
                job => applier = Box::pin(self.run_slow(applier, job)).await?,
            }
            // Yield to the engine's task, which may share this thread.
            tokio::task::consume_budget().await;
        }
    }

    /// Decides where a job runs. With a reservation it stays on this task, and otherwise it moves to the
    /// blocking pool.
    fn reserve_worker(
        &self,
        job: &Job,
        applier: &mut AnyApplier,
        watchdog: &Watchdog,
    ) -> Option<Reservation> {
        let may_block = match job {
            Job::Apply(..) => self.on_thread || applier.may_block(),
            Job::Read(..) => applier.may_block(),
            _ => true,
        };
        if may_block {
            return None;
        }
        // Application code may run on this worker only if the runtime keeps another one free, or if it may
        // use no pool.
        watchdog.reserve().or_else(|| self.inline.then(Reservation::uncounted))
    }

    /// The next job, or `None` once the queue is closed and empty. The scrub and a finished flush go first,
    /// so that a busy queue cannot starve them.
    fn poll_job(&mut self, cx: &mut Context<'_>) -> Poll<Option<Job>> {
        if !self.is_damaged && self.scrub.as_mut().is_some_and(|scrub| scrub.poll(cx)) {
            return Poll::Ready(Some(Job::Scrub));
        }
        if let Some(report) = self.poll_flushed(cx) {
            return Poll::Ready(Some(Job::Flushed(Box::new(report))));
        }
        match self.backlog.pop_front() {
            Some(job) => Poll::Ready(Some(job)),
            None => self.jobs.poll_next(cx),
        }
    }

    /// Publishes what a batch has changed, and answers its callers.
    fn finish_batch(
        &self,
        applier: &mut AnyApplier,
        replies: Replies,
        answers: Answers,
        events: Emitted,
    ) -> Result<(), StopReason> {
        debug_assert!(!self.is_damaged, "a corrupt state answers no caller");
        let applied = applier.applied().index;
        if let Some(dropped) = applier.state.drops.take() {
            if let Some(report) = self.findings.dropped(dropped, applied, None) {
                self.inbox.complete(report);
            }
        }
        // A caller may read the status or propose again as soon as it has its answer.
        self.publish_applied(applied);
        self.quota.release(replies.iter().flatten());
        answer(replies, answers)?;
        self.feed.publish(events, applied);
        self.inbox.complete(Input::Applied(applied));
        Ok(())
    }

    /// The report of a flush that has finished. A flush that fails reports that itself.
    fn poll_flushed(&mut self, cx: &mut Context<'_>) -> Option<Input> {
        let Poll::Ready(report) = Pin::new(self.flushed.as_mut()?).poll(cx) else { return None };
        self.flushed = None;
        report.ok()
    }

    /// Fails the callers of a job that a corrupt state machine cannot run.
    fn refuse(&self, job: Job) {
        match job {
            Job::Apply(_, replies) => {
                for reply in replies.into_iter().flatten() {
                    self.quota.fail(reply, ProposeError::Overtaken);
                }
            }
            Job::Read(read, _) => read(Err(ReadError::Quarantined)),
            Job::Backup(lineage, _, job) => {
                job(lineage, Err(StopReason::StateMachine("it is corrupt".to_owned())))
            }
            _ => {}
        }
    }

    /// Passes a result on, or has the engine quarantine the node.
    fn unless_damaged<R>(&mut self, result: Result<R, String>) -> Option<R> {
        self.is_damaged = result.is_err();
        match result {
            Ok(value) => Some(value),
            Err(cause) => {
                self.inbox.complete(Damage::State(cause).into());
                None
            }
        }
    }

    /// The engine of an available node may not take a turn for the new index. Otherwise it publishes the
    /// index itself, together with the availability that follows from it.
    fn publish_applied(&self, index: Index) {
        if let Some(publisher) = self.publisher.upgrade() {
            publish(&publisher, |status| {
                status.availability == Availability::Ready
                    && std::mem::replace(&mut status.applied, index) != index
            });
        }
    }

    /// Runs `write` beside the applies. Its failure stops or quarantines the node.
    fn spawn_writer(&mut self, write: impl FnOnce() -> Result<(), ApplyError> + Send + 'static) {
        while self.writers.try_join_next().is_some() {}
        let inbox = self.inbox.clone();
        let policy = self.policy;
        let write = move || match guarded(|| policy.contain(write())) {
            Ok(Ok(())) => {}
            Ok(Err(cause)) => inbox.complete(Damage::State(cause).into()),
            Err(reason) => inbox.stop(Stop::Failed(reason)),
        };
        if self.inline {
            write();
            return;
        }
        self.writers.spawn_blocking(write);
    }

    /// Moves the state machine to the blocking pool for one operation, which `replies` wait for. After
    /// corruption there is no result.
    async fn run_blocking<R: Send + 'static>(
        &mut self,
        mut applier: Box<AnyApplier>,
        replies: &mut Replies,
        work: impl FnOnce(&mut AnyApplier) -> Result<R, ApplyError> + Send + 'static,
    ) -> Result<(Box<AnyApplier>, Option<R>), StopReason> {
        let policy = self.policy;
        let work = move || guarded(|| policy.contain(work(&mut applier))).map(|result| (applier, result));
        let ended =
            if self.inline { Ok(work()) } else { self.wait_and_expire(spawn_blocking(work), replies).await };
        let (applier, result) = ended.unwrap_or_else(|error| {
            // `guarded` does not cover the destructor of a failed state machine.
            Err(error.try_into_panic().map_or(StopReason::Runtime, |payload| panicked(payload.as_ref())))
        })?;
        Ok((applier, self.unless_damaged(result)))
    }

    /// Waits for `work`, and meanwhile fails the calls whose deadline passes.
    async fn wait_and_expire<F: Future + Unpin>(&mut self, mut work: F, replies: &mut Replies) -> F::Output {
        loop {
            if let Ok(output) = timeout(self.check_interval, &mut work).await {
                return output;
            }
            let now = Time::ZERO + self.start.elapsed();
            self.fill_backlog();
            expire(&self.quota, replies, now);
            for job in std::mem::take(&mut self.backlog) {
                match job {
                    Job::Read(read, deadline) if deadline <= now => read(Err(ReadError::TimedOut)),
                    Job::Apply(batch, mut replies) => {
                        expire(&self.quota, &mut replies, now);
                        self.backlog.push_back(Job::Apply(batch, replies));
                    }
                    job => self.backlog.push_back(job),
                }
            }
        }
    }

    fn fill_backlog(&mut self) {
        self.backlog.extend(self.jobs.take_all());
    }
}

/// The work of applying a batch. It takes the callers' slots, and collects the events that the state machine
/// emits.
fn applying(
    batch: Vec<Committed>,
    replies: &mut Replies,
    span: Span,
) -> impl FnOnce(&mut AnyApplier) -> Result<(Answers, Emitted), ApplyError> + Send + use<> {
    let commands = || batch.iter().filter(|entry| matches!(entry.payload, EntryPayload::Command(_))).count();
    debug_assert!(
        replies.is_empty() || replies.len() == commands(),
        "each command has a place for its caller"
    );
    let slots = Vec::from_iter(replies.iter_mut().map(|reply| reply.as_mut()?.slot.take()));
    move |applier: &mut AnyApplier| span.in_scope(|| emitted::collect(|| applier.apply(batch, slots)))
}

fn expire(quota: &Quota, replies: &mut [Option<super::Reply>], now: Time) {
    for reply in replies.iter_mut().filter_map(|reply| reply.take_if(|reply| reply.deadline <= now)) {
        quota.fail(reply, ProposeError::TimedOut);
    }
}

fn answer(replies: Replies, Answers { answers, panic }: Answers) -> Result<(), StopReason> {
    debug_assert_eq!(replies.len(), answers.len(), "each caller gets the answer at its own position");
    let mut failure = panic.map(StopReason::StateMachine);
    for (reply, answer) in replies.into_iter().zip(answers) {
        // A response whose caller has left is dropped here, one at a time, because a double panic would abort
        // the process.
        let send = || match reply {
            Some(reply) => reply.send(answer),
            None => drop(answer),
        };
        if let Err(payload) = catch_unwind(AssertUnwindSafe(send)) {
            failure.get_or_insert_with(|| panicked(payload.as_ref()));
        }
    }
    failure.map_or(Ok(()), Err)
}
