//! The thread that writes buffers to the file, one after the other.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use quorate_raft::state_machine::Flush;

use super::files::Files;
use super::layout::Redb;
use crate::store::buffer::Buffer;
use crate::store::damage::Damage;
use crate::store::view::View;

/// One durable transaction.
pub(super) struct Write {
    pub(super) file: Arc<Redb>,
    pub(super) changes: Arc<Buffer>,
    pub(super) digest: u64,
    pub(super) checkpoint: Bytes,
}

/// The result of a write: the file's rows after it.
pub(super) type Written = io::Result<Arc<dyn View>>;

/// The caller bounds the writes that are queued. Dropping the writer waits for them.
pub(super) struct Writer {
    /// `None` only during the drop.
    jobs: Option<Sender<Job>>,
    /// One for each write, in order.
    pub(super) results: Receiver<Written>,
    thread: Option<JoinHandle<()>>,
}

enum Job {
    Write(Write, Sender<io::Result<()>>),
    Free(Arc<dyn View>),
}

impl Writer {
    pub(super) fn start(files: Arc<Files>) -> io::Result<Self> {
        let (jobs, queue) = channel();
        let (reports, results) = channel();
        let thread = thread::Builder::new().name("kv-writer".to_owned());
        let thread = thread.spawn(move || run(&queue, &reports, &files))?;
        Ok(Self { jobs: Some(jobs), results, thread: Some(thread) })
    }

    pub(super) fn write(&self, write: Write) -> Flush {
        let damage = write.file.damage.clone();
        let (report, result) = channel();
        self.send(Job::Write(write, report));
        Flush::new(move || result.recv().unwrap_or_else(|_| Err(stopped(&damage))))
    }

    /// Drops a view on the thread, because freeing a full buffer takes milliseconds.
    pub(super) fn free(&self, view: Arc<dyn View>) {
        self.send(Job::Free(view));
    }

    /// A thread that has ended drops the job, and so closes its channel.
    fn send(&self, job: Job) {
        if let Some(jobs) = &self.jobs {
            let _ = jobs.send(job);
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(thread) = self.thread.take() {
            // The log still has what a failed write held.
            let _ = thread.join();
        }
    }
}

/// It ends at the first failure, because a later write would store a checkpoint without the failed changes.
fn run(queue: &Receiver<Job>, reports: &Sender<Written>, files: &Files) {
    for job in queue {
        let (write, flush) = match job {
            Job::Write(write, flush) => (write, flush),
            Job::Free(view) => {
                drop(view);
                continue;
            }
        };
        let damage = write.file.damage.clone();
        let written = perform(write, files);
        let outcome = match &written {
            Ok(_) => Ok(()),
            Err(error) => damage.check().and(Err(io::Error::new(error.kind(), error.to_string()))),
        };
        let has_failed = outcome.is_err();
        // The store can take the result as soon as the flush has returned.
        let _ = reports.send(written);
        let _ = flush.send(outcome);
        if has_failed {
            return;
        }
    }
}

/// It drops the write's share of the file, so that the store can close that once it has the result.
fn perform(write: Write, files: &Files) -> Written {
    write.file.write(&write.changes, write.digest, Some(&write.checkpoint))?;
    files.mark()?;
    write.file.view()
}

/// The error of a write that the thread has not performed.
pub(super) fn stopped(damage: &Damage) -> io::Error {
    damage.explain(io::Error::other("the database's writer has stopped after a failure or a panic"))
}
