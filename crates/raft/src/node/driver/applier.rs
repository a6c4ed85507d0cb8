//! The state machine's task. It owns the state machine, so reads need no lock.
//!
//! The engine queues a confirmed read behind the applies that the read must see. The task keeps that order, which is what
//! makes the read linearizable.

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

use super::diverged::{self, back_up_contradicted, back_up_overruled};
use super::integrity::{Policy, STEP_BYTES, ScrubTimer};
use super::observer::publish;
use super::watchdog::Watchdog;
use super::work::{Job, Quota, ReadJob, Replies};
use super::{Findings, RaftHost, queue};
use crate::engine::status::Availability;
use crate::engine::streams::Pace;
use crate::engine::{
    Answers, AnyApplier, ApplyError, EngineInput, Event, Input, SnapshotReader, Snapshots, Status,
};
use crate::node::feed::buffer::{self, Buffer, Emitted};
use crate::node::logging::{Origin, log};
use crate::node::stop::{Stop, StopReason, guarded, panicked};
use crate::storage::{Damage, StorageError};
use crate::types::entry::Index;
use crate::types::error::{ProposeError, ReadError};

/// Runs applies, reads, snapshots and restores in the engine's order.
///
/// Work that may take long moves the state machine to the blocking pool. Meanwhile the task fails the calls that
/// reach their deadline.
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
    pub(super) flushed: Option<oneshot::Receiver<EngineInput>>,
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
            // Application destructors run in many places. An uncaught panic in one would end this task silently
            // and hang the node.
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
            // If this task has not waited, the engine that the previous job woke is still waiting for this thread.
            if polls == 1 && woke_engine {
                watchdog.release_woken_task();
            }
            woke_engine = !matches!(job, Some(Job::Read(..)));
            let on_pool = match &job {
                Some(Job::Apply(..)) => self.on_thread || applier.may_block(),
                Some(Job::Read(..)) => applier.may_block(),
                _ => true,
            };
            // Application code may run on this worker only if the runtime keeps another one free.
            let reservation = if on_pool { None } else { watchdog.reserve() };
            let on_pool = on_pool || (reservation.is_none() && !self.inline);
            match job {
                None => return Ok(()),
                Some(job) if self.is_damaged && !matches!(job, Job::Restore(_)) => self.refuse(job),
                Some(Job::Apply(batch, mut replies)) => {
                    let outcome;
                    let version = applier.state_version();
                    let slots = Vec::from_iter(replies.iter_mut().map(|reply| reply.as_mut()?.slot.take()));
                    let span = span.clone();
                    let apply = move |applier: &mut AnyApplier| {
                        span.in_scope(|| buffer::collect(|| applier.apply(batch, slots)))
                    };
                    if on_pool {
                        (applier, outcome) =
                            Box::pin(self.run_blocking(applier, &mut replies, apply)).await?;
                    } else {
                        let applied =
                            watchdog.run(|| guarded(|| self.policy.contain(apply(&mut applier))))?;
                        outcome = self.unless_damaged(applied);
                    }
                    drop(reservation);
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
                Some(Job::Read(read, _)) if !on_pool => {
                    watchdog.run(|| read(Ok((applier.machine(), applier.query_context()))));
                    drop(reservation);
                    if applier.is_on_disk() {
                        let checked = guarded(|| self.policy.contain(applier.check_damage()))?;
                        self.unless_damaged(checked);
                    }
                }
                // Boxed, to keep the task of an idle group small.
                Some(job) => applier = Box::pin(self.run_slow(applier, job)).await?,
            }
            // Yield to the engine's task, which may share this thread.
            tokio::task::consume_budget().await;
        }
    }

    /// The next job, or `None` once the queue is closed and empty. The scrub and a finished flush go first, so that a busy
    /// queue cannot starve them.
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
        self.inbox.complete(Input::Applied(applied).into());
        Ok(())
    }

    /// The report of a flush that has finished. A flush that fails reports that itself.
    fn poll_flushed(&mut self, cx: &mut Context<'_>) -> Option<EngineInput> {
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

    async fn scrub(&mut self, mut applier: Box<AnyApplier>) -> Result<Box<AnyApplier>, StopReason> {
        let checked = guarded(|| self.policy.contain(applier.check_damage()))?;
        let mut has_ended = None;
        if self.unless_damaged(checked).is_some()
            && self.scrub.as_ref().is_some_and(|scrub| scrub.is_in_pass())
        {
            (applier, has_ended) =
                self.run_blocking(applier, &mut Vec::new(), |applier| applier.scrub(STEP_BYTES)).await?;
        }
        if let Some(scrub) = &mut self.scrub {
            scrub.schedule(has_ended == Some(true));
        }
        Ok(applier)
    }

    /// The engine of an available node may not take a turn for the new index. Otherwise it publishes the index itself,
    /// together with the availability that follows from it.
    fn publish_applied(&self, index: Index) {
        if let Some(publisher) = self.publisher.upgrade() {
            publish(&publisher, |status| {
                status.availability == Availability::Ready
                    && std::mem::replace(&mut status.applied, index) != index
            });
        }
    }

    /// Runs any job other than an apply or a read that stays on this task.
    async fn run_slow(
        &mut self,
        mut applier: Box<AnyApplier>,
        job: Job,
    ) -> Result<Box<AnyApplier>, StopReason> {
        let inbox = self.inbox.clone();
        let no_replies = &mut Vec::new();
        Ok(match job {
            Job::Apply(..) => applier,
            Job::Scrub => self.scrub(applier).await?,
            Job::BackUpContradicted(lineage) => {
                let snapshots = self.snapshots.clone();
                let back_up =
                    move |applier: &mut AnyApplier| back_up_contradicted(applier, &lineage, &snapshots);
                let (applier, event) = self.run_blocking(applier, no_replies, back_up).await?;
                if let Some(event) = event.flatten() {
                    inbox.complete(diverged::report(event));
                }
                applier
            }
            Job::BackUpOverruled(lineage) => {
                let snapshots = self.snapshots.clone();
                let back_up =
                    move |applier: &mut AnyApplier| back_up_overruled(applier, &lineage, &snapshots);
                let (applier, reports) = self.run_blocking(applier, no_replies, back_up).await?;
                for report in reports.into_iter().flatten() {
                    inbox.complete(report);
                }
                applier
            }
            Job::DropEvents => {
                self.feed.restart(applier.applied().index);
                applier
            }
            #[cfg(feature = "typed")]
            Job::StampedTerm(reply) => {
                let _ = reply.send(applier.stamped_term());
                applier
            }
            Job::NoteDataRead => {
                applier.state.drops.has_read_data = true;
                applier
            }
            Job::TryMigration => {
                let (applier, tried) =
                    self.run_blocking(applier, no_replies, AnyApplier::try_migration).await?;
                if let Some(result) = tried {
                    if result.is_ok() {
                        log!(info, self.origin, "the trial of this program's migration has passed");
                    }
                    inbox.complete(self.findings.tried(result));
                }
                applier
            }
            Job::RewriteSessions => {
                applier.rewrite_sessions();
                applier
            }
            Job::Read(read, _) => {
                let reads = self.take_read_batch(read);
                let work = |applier: &mut AnyApplier| {
                    for read in reads {
                        read(Ok((applier.machine(), applier.query_context())));
                    }
                    applier.check_damage()
                };
                self.run_blocking(applier, no_replies, work).await?.0
            }
            Job::Sync => {
                let (applier, flushing) =
                    self.run_blocking(applier, no_replies, AnyApplier::start_flush).await?;
                match flushing {
                    Some(flushing) if flushing.flush.is_done() => inbox.complete(flushing.wait()?),
                    Some(flushing) => {
                        let (sender, flushed) = oneshot::channel();
                        self.flushed = Some(flushed);
                        self.spawn_writer(move || flushing.wait().map(|report| drop(sender.send(report))));
                    }
                    None => {}
                }
                applier
            }
            Job::Flushed(report) => {
                // An idle node has no other commit in which the state machine could free what it has flushed.
                let (applier, committed) = self.run_blocking(applier, no_replies, AnyApplier::commit).await?;
                if committed.is_some() {
                    inbox.complete(*report);
                }
                applier
            }
            Job::Digest => {
                let (applier, digest) = self.run_blocking(applier, no_replies, AnyApplier::digest).await?;
                if let Some(digest) = digest {
                    inbox.complete(digest);
                }
                applier
            }
            Job::TakeSnapshot => {
                let (applier, view) = self.run_blocking(applier, no_replies, AnyApplier::view).await?;
                let Some(view) = view else { return Ok(applier) };
                let snapshots = self.snapshots.clone();
                if snapshots.is_ready(&view) {
                    inbox.complete(snapshots.write(view)?);
                } else {
                    let pace: Pace = if self.inline { |store_part| store_part() } else { at_half_speed };
                    self.spawn_writer(move || {
                        snapshots.write_paced(view, pace).map(|taken| inbox.complete(taken))
                    });
                }
                applier
            }
            Job::Backup(lineage, history, job) => {
                // A view changes nothing, so its failure fails only the backup.
                let (applier, view) = self
                    .run_blocking(applier, no_replies, move |applier| {
                        Ok(guarded(|| applier.view_with(history)))
                    })
                    .await?;
                self.spawn_writer(move || {
                    if let Some(view) = view {
                        job(lineage, view);
                    }
                    Ok(())
                });
                applier
            }
            Job::Restore(snapshot) => self.restore(applier, snapshot).await?,
        })
    }

    /// Replaces the state with a snapshot, once the storage's thread has opened it.
    async fn restore(
        &mut self,
        applier: Box<AnyApplier>,
        snapshot: oneshot::Receiver<Result<SnapshotReader, ApplyError>>,
    ) -> Result<Box<AnyApplier>, StopReason> {
        // A flush that ended later would overwrite the snapshot's state with an older one.
        if let Some(flushed) = self.flushed.take() {
            match self.wait_and_expire(flushed, &mut Vec::new()).await {
                Ok(report) if !self.is_damaged => self.inbox.complete(report),
                _ => {}
            }
        }
        // A storage that has failed stops the node itself.
        let Ok(snapshot) = self.wait_and_expire(snapshot, &mut Vec::new()).await else {
            self.jobs.close();
            self.backlog.clear();
            return Ok(applier);
        };
        if !self.simulated_load_time.is_zero() {
            let loaded = Box::pin(tokio::time::sleep(self.simulated_load_time));
            self.wait_and_expire(loaded, &mut Vec::new()).await;
        }
        let findings = Arc::clone(&self.findings);
        let snapshots = self.snapshots.clone();
        let restore = move |applier: &mut AnyApplier| findings.restore(applier, snapshot?, &snapshots);
        let (applier, restored) = self.run_blocking(applier, &mut Vec::new(), restore).await?;
        let Some(dropped_fields) = restored else { return Ok(applier) };
        if let Some(report) = dropped_fields {
            self.inbox.complete(report);
        }
        let applied = applier.applied().index;
        self.feed.restart(applied);
        self.inbox.complete(Input::Applied(applied).into());
        Ok(applier)
    }

    /// A read and those queued directly behind it, which can share a trip to the blocking pool.
    fn take_read_batch(&mut self, first: ReadJob) -> Vec<ReadJob> {
        self.fill_backlog();
        let count = self
            .backlog
            .iter()
            .take(READ_BATCH_MAX - 1)
            .take_while(|job| matches!(job, Job::Read(..)))
            .count();
        let rest = self.backlog.drain(..count).filter_map(|job| match job {
            Job::Read(read, _) => Some(read),
            _ => None,
        });
        std::iter::once(first).chain(rest).collect()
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

    /// Moves the state machine to the blocking pool for one operation, which `replies` wait for. After corruption
    /// there is no result.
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

/// Leaves the disk to the log for as long as the snapshot has just used it.
#[expect(clippy::disallowed_methods, reason = "it runs on the blocking pool, and times a real disk")]
fn at_half_speed(store_part: &mut dyn FnMut() -> Result<(), StorageError>) -> Result<(), StorageError> {
    let start = std::time::Instant::now();
    store_part()?;
    std::thread::sleep(start.elapsed().min(PAUSE_MAX));
    Ok(())
}

fn expire(quota: &Quota, replies: &mut [Option<super::Reply>], now: Time) {
    for reply in replies.iter_mut().filter_map(|reply| reply.take_if(|reply| reply.deadline <= now)) {
        quota.fail(reply, ProposeError::TimedOut);
    }
}

fn answer(replies: Replies, Answers { answers, panic }: Answers) -> Result<(), StopReason> {
    debug_assert_eq!(replies.len(), answers.len());
    let mut failure = panic.map(StopReason::StateMachine);
    for (reply, answer) in replies.into_iter().zip(answers) {
        // A response whose caller has left is dropped here, one at a time, because a double panic would abort the process.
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

/// The most reads that share one trip to the blocking pool.
const READ_BATCH_MAX: usize = 64;
/// The longest pause between two parts of a snapshot.
const PAUSE_MAX: Duration = Duration::from_millis(250);
