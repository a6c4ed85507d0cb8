//! The jobs of the state machine's task that may block: flushes, snapshots, restores, backups, checks and
//! cold reads.
//!
//! Each takes the state machine, because that may move to the blocking pool, and gives it back. A job that
//! meets corruption has no result, and [`Worker::run_blocking`] has then reported the damage.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_driver::parallel::{pipeline, run_on_threads};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::Worker;
use crate::engine::streams::{PartSink, Splitter};
use crate::engine::{AnyApplier, ApplyError, History, Input, SnapshotReader, SnapshotView};
use crate::node::driver::diverged::{self, back_up_contradicted, back_up_overruled};
use crate::node::driver::integrity::STEP_BYTES;
use crate::node::driver::work::{BackupJob, Job, ReadJob, ViewUse};
use crate::node::feed::buffer::Buffer;
use crate::node::logging::log;
use crate::node::recovery::spool;
use crate::node::stop::{StopReason, guarded};
use crate::storage::SnapshotFiles;
use crate::types::identity::Instance;

/// The state machine after a job, or the reason why the node must stop.
type AfterJob = Result<Box<AnyApplier>, StopReason>;

impl Worker {
    /// Runs any job other than an apply or a read that stays on this task.
    pub(super) async fn run_slow(&mut self, mut applier: Box<AnyApplier>, job: Job) -> AfterJob {
        debug_assert!(!self.is_damaged || matches!(job, Job::Restore(_)), "a corrupt state is only restored");
        match job {
            Job::Apply(..) => unreachable!("`serve` runs the applies"),
            Job::Read(read, _) => self.read_batch(applier, read).await,
            Job::Sync => self.start_flush(applier).await,
            Job::Flushed(report) => self.finish_flush(applier, report).await,
            Job::TakeSnapshot => self.take_snapshot(applier).await,
            Job::Restore(snapshot) => self.restore(applier, snapshot).await,
            Job::Backup(lineage, usage, job) => self.back_up(applier, lineage, usage, job).await,
            Job::BackUpContradicted(lineage) => self.keep_contradicted(applier, lineage).await,
            Job::BackUpOverruled(lineage) => self.keep_overruled(applier, lineage).await,
            Job::Digest => self.digest(applier).await,
            Job::Scrub => self.scrub(applier).await,
            Job::TryMigration => self.try_migration(applier).await,
            // The others never block. They are jobs only to keep their order with the applies.
            Job::DropEvents => {
                self.feed.restart(applier.applied().index);
                Ok(applier)
            }
            Job::RewriteSessions => {
                applier.rewrite_sessions();
                Ok(applier)
            }
            #[cfg(feature = "typed")]
            Job::StampedTerm(reply) => {
                let _ = reply.send(applier.stamped_term());
                Ok(applier)
            }
        }
    }

    /// Runs a read and those queued directly behind it, which share a trip to the blocking pool. They all see
    /// the same state, so they can overlap while they wait for a disk.
    async fn read_batch(&mut self, mut applier: Box<AnyApplier>, first: ReadJob) -> AfterJob {
        let reads = self.take_read_batch(first);
        let threads = if self.inline { 1 } else { applier.read_threads() };
        let runtime = Handle::current();
        let work = move |applier: &mut AnyApplier| {
            let machine = applier.machine();
            let reads = Vec::from_iter(reads.into_iter().map(|read| (read, applier.query_context())));
            run_on_threads(threads, reads, |(read, context)| {
                // The caller's closure may use the runtime, on whichever thread it runs.
                let _entered = runtime.enter();
                read(Ok((machine, context)));
            });
            applier.check_damage()
        };
        let (applier, _) = self.run_blocking(applier, &mut Vec::new(), work).await?;
        Ok(applier)
    }

    /// It stops at the first other job, because a later read may have to see that.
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

    /// Starts to make the database durable. The applies go on while a writer waits for that.
    async fn start_flush(&mut self, applier: Box<AnyApplier>) -> AfterJob {
        let (applier, flushing) =
            self.run_blocking(applier, &mut Vec::new(), AnyApplier::start_flush).await?;
        match flushing {
            Some(flushing) if flushing.flush.is_done() => self.inbox.complete(flushing.wait()?),
            Some(flushing) => {
                let (sender, flushed) = oneshot::channel();
                self.flushed = Some(flushed);
                self.spawn_writer(move || flushing.wait().map(|report| drop(sender.send(report))));
            }
            None => {}
        }
        Ok(applier)
    }

    /// Reports a finished flush, after which the engine discards the log behind it.
    async fn finish_flush(&mut self, applier: Box<AnyApplier>, report: Box<Input>) -> AfterJob {
        // An idle node has no other commit in which the state machine could free what it has flushed.
        let (applier, committed) = self.run_blocking(applier, &mut Vec::new(), AnyApplier::commit).await?;
        if committed.is_some() {
            self.inbox.complete(*report);
        }
        Ok(applier)
    }

    /// Takes a view between two applies, and writes it beside the later ones.
    async fn take_snapshot(&mut self, applier: Box<AnyApplier>) -> AfterJob {
        let (applier, view) = self.run_blocking(applier, &mut Vec::new(), AnyApplier::view).await?;
        let Some(view) = view else { return Ok(applier) };
        let snapshots = self.snapshots.clone();
        if snapshots.is_ready(&view) {
            self.inbox.complete(snapshots.write(view)?);
        } else {
            let inbox = self.inbox.clone();
            let is_inline = self.inline;
            let feed = Arc::clone(&self.feed);
            self.spawn_writer(move || {
                let taken = if is_inline {
                    snapshots.write(view)?
                } else {
                    snapshots.write_with(view, |splitter, store| store_beside(splitter, store, &feed))?
                };
                inbox.complete(taken);
                Ok(())
            });
        }
        Ok(applier)
    }

    /// Replaces the state with a snapshot, once the storage's thread has opened it.
    async fn restore(
        &mut self,
        applier: Box<AnyApplier>,
        snapshot: oneshot::Receiver<Result<SnapshotReader, ApplyError>>,
    ) -> AfterJob {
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
        debug_assert!(!self.is_damaged, "a restore replaces a corrupt state");
        if let Some(report) = dropped_fields {
            self.inbox.complete(report);
        }
        let applied = applier.applied().index;
        self.feed.restart(applied);
        self.inbox.complete(Input::Applied(applied));
        Ok(applier)
    }

    /// Takes a view for an operator's backup, which is written beside the applies.
    async fn back_up(
        &mut self,
        applier: Box<AnyApplier>,
        lineage: Vec<Instance>,
        usage: ViewUse,
        job: BackupJob,
    ) -> AfterJob {
        let (history, is_spooled) = match usage {
            ViewUse::Read => (History::Included, false),
            ViewUse::Stream(history) => (history, applier.is_on_disk()),
        };
        // A view changes nothing, so its failure fails only the backup.
        let take_view = move |applier: &mut AnyApplier| Ok(guarded(|| applier.view_with(history)));
        let (applier, view) = self.run_blocking(applier, &mut Vec::new(), take_view).await?;
        let Some(view) = view else { return Ok(applier) };
        let snapshots = is_spooled.then(|| self.snapshots.clone());
        self.spawn_writer(move || {
            let scratch = snapshots.and_then(|it| it.files().and_then(SnapshotFiles::scratch_file));
            let view = view.map(|view| match scratch {
                Some(file) => SnapshotView { writer: spool(view.writer, file), ..view },
                None => view,
            });
            job(lineage, view);
            Ok(())
        });
        Ok(applier)
    }

    /// Backs up a state that a majority contradicts. The task waits, because the rebuild is queued behind
    /// this job.
    async fn keep_contradicted(&mut self, applier: Box<AnyApplier>, lineage: Vec<Instance>) -> AfterJob {
        let snapshots = self.snapshots.clone();
        let back_up = move |applier: &mut AnyApplier| back_up_contradicted(applier, &lineage, &snapshots);
        let (applier, event) = self.run_blocking(applier, &mut Vec::new(), back_up).await?;
        if let Some(event) = event.flatten() {
            self.inbox.complete(diverged::report(event));
        }
        Ok(applier)
    }

    /// Backs up a state that an operator has decided against. The leader orders the rebuild only after the
    /// report.
    async fn keep_overruled(&mut self, applier: Box<AnyApplier>, lineage: Vec<Instance>) -> AfterJob {
        let snapshots = self.snapshots.clone();
        let back_up = move |applier: &mut AnyApplier| back_up_overruled(applier, &lineage, &snapshots);
        let (applier, reports) = self.run_blocking(applier, &mut Vec::new(), back_up).await?;
        for report in reports.into_iter().flatten() {
            self.inbox.complete(report);
        }
        Ok(applier)
    }

    async fn digest(&mut self, applier: Box<AnyApplier>) -> AfterJob {
        let (applier, digest) = self.run_blocking(applier, &mut Vec::new(), AnyApplier::digest).await?;
        if let Some(digest) = digest {
            self.inbox.complete(digest);
        }
        Ok(applier)
    }

    /// Looks for damage that another thread has found, and then verifies the next part of the database if a
    /// pass is due.
    async fn scrub(&mut self, mut applier: Box<AnyApplier>) -> AfterJob {
        debug_assert!(self.scrub.is_some(), "only the scrub's timer asks for a step");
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

    async fn try_migration(&mut self, applier: Box<AnyApplier>) -> AfterJob {
        let (applier, tried) = self.run_blocking(applier, &mut Vec::new(), AnyApplier::try_migration).await?;
        if let Some(result) = tried {
            if result.is_ok() {
                log!(info, self.origin, "the trial of this program's migration has passed");
            }
            self.inbox.complete(self.findings.tried(result));
        }
        Ok(applier)
    }
}

/// Stores each part on another thread, while the next is serialized.
///
/// After a part, it leaves the disk to the log for as long as it has just used it. It makes no pause if no
/// entry has been applied since the part before.
#[expect(clippy::disallowed_methods, reason = "it runs on the blocking pool, and times a real disk")]
fn store_beside(splitter: Splitter, store: PartSink<'_>, feed: &Buffer) -> io::Result<Vec<u8>> {
    let mut applied = feed.applied();
    let runtime = Handle::current();
    let store_and_pause = |part| {
        // The storage may use the runtime, as it can on the blocking pool.
        let _entered = runtime.enter();
        let start = std::time::Instant::now();
        let takes_more = store(part);
        let earlier = std::mem::replace(&mut applied, feed.applied());
        if applied != earlier {
            std::thread::sleep(start.elapsed().min(PAUSE_MAX));
        }
        takes_more
    };
    pipeline(|sink| splitter.run(sink), store_and_pause)
}

/// The most reads that share one trip to the blocking pool.
const READ_BATCH_MAX: usize = 64;
/// The longest pause between two parts of a snapshot.
const PAUSE_MAX: Duration = Duration::from_millis(250);
