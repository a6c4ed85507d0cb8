//! The queue of requests and replicated changes. They run in order, in batches that each take one storage
//! read and one write.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_core::NodeId;
use quorate_storage::Key;

use super::context::{Ctx, Deferred};
use super::error::Error;
use super::io::{RECORDS, Reply, Request, RequestId};
use super::message::Page;
use super::place::Place;
use super::purpose::Purpose;
use super::record::Record;

/// A step that reads or changes records.
#[derive(Clone, Debug)]
pub(crate) enum Job {
    /// A client's request.
    Request { id: RequestId, request: Request },
    /// Merges a peer's record.
    Merge { from: NodeId, key: Bytes, record: Record },
    /// Uses a peer's record to repair a corrupt one.
    Repair { from: NodeId, call: u64, key: Bytes, record: Record },
    /// Follows the merges of a peer's reply, and moves the link's checkpoint.
    Advance { from: NodeId, progress: Progress },
    /// Compares a range of records with a page of a resynchronization. It runs in a batch of its own.
    Page { from: NodeId, page: Box<Page> },
    /// Evicts the tombstone of this change.
    Evict { key: Bytes, change: u64 },
    /// Prunes the long context of this change.
    Prune { key: Bytes, change: u64 },
}

/// Where a link stands once the records of a reply are merged. The fields are those of
/// [`Changes`](super::message::Changes).
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    pub(crate) place: Place,
    pub(crate) behind: u64,
    pub(crate) known: Option<VersionVector>,
    pub(crate) ages: Vec<u64>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Jobs {
    queue: VecDeque<Job>,
    /// The jobs whose records are being read.
    batch: Vec<Job>,
    /// How many jobs in the queue and the batch are requests.
    requests: usize,
}

impl Job {
    pub(crate) fn key(&self) -> Option<&Bytes> {
        match self {
            Self::Request { request: Request::Write { key, .. } | Request::Read { key }, .. } => Some(key),
            Self::Merge { key, .. }
            | Self::Repair { key, .. }
            | Self::Evict { key, .. }
            | Self::Prune { key, .. } => Some(key),
            Self::Advance { .. } | Self::Page { .. } => None,
        }
    }
}

impl Jobs {
    /// Queues a client's request, or rejects it.
    pub(crate) fn submit(&mut self, cx: &mut Ctx, id: RequestId, request: Request) {
        let limit = cx.config.requests_max;
        let (Request::Write { key, .. } | Request::Read { key }) = &request;
        if self.requests >= limit {
            cx.reply(id, Err(Error::Overloaded { limit }));
        } else if key.len() > Key::BYTES_MAX {
            cx.reply(id, Err(Error::Invalid { field: "key", reason: "exceeds 4,096 bytes" }));
        } else {
            self.requests += 1;
            self.push(Job::Request { id, request });
        }
    }

    /// Replies to a request once all that it has read or written is durable.
    pub(crate) fn reply(&mut self, cx: &mut Ctx, id: RequestId, result: Result<Reply, Error>) {
        self.requests = self.requests.saturating_sub(1);
        cx.out.defer(Deferred::Reply { id, result });
    }

    pub(crate) fn push(&mut self, job: Job) {
        self.queue.push_back(job);
    }

    /// Queues the unfinished part of a job ahead of all others.
    pub(crate) fn resume(&mut self, job: Job) {
        self.queue.push_front(job);
    }

    pub(crate) fn is_reading(&self) -> bool {
        !self.batch.is_empty()
    }

    /// The lengths of the queue and the batch.
    pub(crate) fn lengths(&self) -> (usize, usize) {
        (self.queue.len(), self.batch.len())
    }

    /// Reads the records of the next batch, unless a read is in flight.
    pub(crate) fn start_batch(&mut self, cx: &mut Ctx) {
        if self.is_reading() || self.queue.is_empty() {
            return;
        }
        if let Some(Job::Page { page, .. }) = self.queue.front() {
            cx.scan(Purpose::Batch, RECORDS, page.from.clone(), cx.config.batch_bytes_max);
            return self.batch.extend(self.queue.pop_front());
        }
        let is_batched = |job: &&Job| !matches!(job, Job::Page { .. });
        let count = self.queue.iter().take(BATCH_JOBS_MAX).take_while(is_batched).count();
        self.batch.extend(self.queue.drain(..count));
        cx.read(Purpose::Batch, keys(&self.batch), BATCH_BYTES_MAX);
    }

    /// Takes the batch and its keys, after a read that returned `records` of them. The first job whose record
    /// was left out returns to the queue, with all later ones.
    pub(crate) fn take_batch(&mut self, records: usize) -> (Vec<Job>, Vec<Bytes>) {
        let mut jobs = std::mem::take(&mut self.batch);
        let keys = keys(&jobs);
        if let Some(left_out) = keys.get(records) {
            let done = jobs.iter().take_while(|job| job.key() != Some(left_out)).count();
            jobs.drain(done..).rev().for_each(|job| self.resume(job));
        }
        (jobs, keys)
    }
}

/// The distinct keys of some jobs, in order of first use.
fn keys(jobs: &[Job]) -> Vec<Bytes> {
    let mut seen = BTreeSet::new();
    jobs.iter().filter_map(Job::key).filter(|key| seen.insert(*key)).cloned().collect()
}

const BATCH_JOBS_MAX: usize = 1024;
/// A single larger record is read alone.
const BATCH_BYTES_MAX: usize = 16 << 20;
