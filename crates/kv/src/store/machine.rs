//! Applies batches of commands to the state, and commits them to the file.

use std::io;
use std::ops::RangeInclusive;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_raft::ApplyContext;
use quorate_raft::feed::Source;
use quorate_raft::state_machine::{Checkpoint, DiskStateMachine, Flush, SnapshotWriter};
use tokio::sync::{oneshot, watch};

use super::Store;
use super::damage::Damage;
use super::leases::{self, Expiry};
use super::row_key::RowKey;
use super::rows::{self, Record};
use super::state::{State, Written};
use super::tables::Tables;
use super::view::View;
use crate::Txn;
use crate::types::error::Refusal;
use crate::types::message::{BATCH_CALLS_MAX, Command, Event, Reply, StoreCommand, StoreEvent, StoreReply};

/// The result of a rewrite of the file, which has started.
pub(crate) type Rewrite = oneshot::Receiver<io::Result<()>>;

/// The store as a `DiskStateMachine`. It is a private type, so that users cannot call those methods on a
/// `Store`.
pub(super) struct Machine {
    pub(super) state: State,
    is_restoring: bool,
    pub(super) is_at_known_path: bool,
    /// How much data counts as cached.
    pub(super) cache_bytes: u64,
    pub(super) next_expiry: watch::Sender<Option<Expiry>>,
    /// Changes each time that a command is refused because the store is full.
    pub(super) refusals: watch::Sender<()>,
    /// Asks the next commit to rewrite the file.
    rewrite: Mutex<Option<oneshot::Sender<Rewrite>>>,
    #[cfg(feature = "metrics")]
    pub(super) metrics: Option<super::metrics::Metrics>,
}

impl Machine {
    pub(super) fn new(tables: Tables) -> Self {
        Self {
            state: State::new(tables),
            is_restoring: false,
            is_at_known_path: false,
            cache_bytes: 0,
            next_expiry: watch::Sender::new(None),
            refusals: watch::Sender::new(()),
            rewrite: Mutex::default(),
            #[cfg(feature = "metrics")]
            metrics: None,
        }
    }

    fn execute(&mut self, command: Command, context: &ApplyContext) -> Result<Reply, Refusal> {
        let state = &mut self.state;
        state.advance(context)?;
        match command {
            Command::Txn(txn) => state.transact(txn).map(Reply::Txn),
            Command::Batch(txns) => state.transact_each(txns).map(Reply::Batch),
            Command::Grant(ttl) => state.grant(ttl, context),
            Command::ExemptTxn(txn) => state.transact_exempt(txn),
            Command::ExemptGrant(ttl) => state.grant_exempt(ttl, context),
            Command::SampleRevision(age) => Ok(Reply::Revision(state.sample_revision(age)?)),
            Command::Renew(lease) => state.renew(lease),
            Command::RenewEach(leases) => state.renew_each(leases).map(Reply::Batch),
            Command::Inspect(lease) => state.inspect(lease),
            Command::Revoke(lease) => state.revoke(lease).map(|_| Reply::Done),
            Command::SetLimits(limits) => {
                state.usage.limits = limits;
                Ok(Reply::Done)
            }
            Command::ChangeLimits { bytes_max, history_bytes_max } => {
                let limits = &mut state.usage.limits;
                limits.bytes_max = bytes_max.unwrap_or(limits.bytes_max);
                limits.history_bytes_max = history_bytes_max.unwrap_or(limits.history_bytes_max);
                Ok(Reply::Usage(state.visible_usage()))
            }
            Command::Tick => Ok(Reply::Done),
            Command::Compact(before) => {
                state.compact_before(before)?;
                Ok(Reply::Done)
            }
            Command::Advance { recovery, keeps_leases } => {
                state.advance_revision(recovery, keeps_leases, leases::unix_micros(context))?;
                Ok(Reply::Done)
            }
        }
    }

    /// Version 2 lets the file take format 3, and version 3 lets it take format 4.
    pub(super) fn raise_version(&mut self, versions: &RangeInclusive<u32>) -> io::Result<()> {
        for (version, row) in [(VERSION_2, rows::VALUE_LOG), (VERSION_3, rows::HEADS)] {
            if versions.contains(&version) {
                self.state.tables.set(row.into(), Some(Bytes::new()))?;
                self.state.tables.keep();
            }
        }
        Ok(())
    }

    pub(super) fn load(&mut self) -> io::Result<()> {
        self.state.load()?;
        self.publish();
        Ok(())
    }

    /// Updates the metrics and the next expiry of a lease. It wakes the member's clock task only if the
    /// expiry has come closer.
    pub(super) fn publish(&self) {
        #[cfg(feature = "metrics")]
        if let Some(metrics) = &self.metrics {
            metrics.set(&self.state.visible_usage());
        }
        let next = self.state.next_expiry();
        self.next_expiry.send_if_modified(|known| match (std::mem::replace(known, next), next) {
            (Some(known), Some(next)) => next.deadline < known.deadline,
            (None, Some(_)) => true,
            (_, None) => false,
        });
    }

    pub(super) fn rewrite_request(&self) -> MutexGuard<'_, Option<oneshot::Sender<Rewrite>>> {
        self.rewrite.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The rows that the commands will look up. For a range of keys, that is only the first.
fn rows_to_read(batch: &[StoreCommand]) -> Vec<RowKey> {
    let mut rows = Vec::new();
    let mut add = |txn: &Txn| rows.extend(txn.keys().map(|keys| rows::key_row(keys.start())));
    for StoreCommand(command) in batch {
        match command {
            Command::Txn(txn) => add(txn),
            Command::Batch(txns) => {
                for txn in txns.clone().values().take(BATCH_CALLS_MAX) {
                    add(&txn);
                }
            }
            _ => {}
        }
    }
    rows
}

/// The key and the event of a change.
fn describe(Written { row, record }: Written) -> (Bytes, StoreEvent) {
    let key = Bytes::copy_from_slice(&row[1..]);
    let record = rows::decode::<Record>(record).expect("this process has encoded the record");
    (key.clone(), StoreEvent(Event::Change(record.change(key))))
}

impl DiskStateMachine for Machine {
    type Command = StoreCommand;
    type Response = StoreReply;

    fn checkpoint(&self) -> io::Result<Option<Checkpoint>> {
        self.check_damage()?;
        self.state.tables.database.as_ref().map_or(Ok(None), |database| database.checkpoint())
    }

    fn apply(&mut self, batch: Vec<StoreCommand>, context: &[ApplyContext]) -> io::Result<Vec<StoreReply>> {
        self.check_damage()?;
        self.state.tables.prefetch(|| rows_to_read(&batch));
        let mut replies = Vec::with_capacity(batch.len());
        let before = self.state.usage.revision;
        let mut changes = Vec::with_capacity(batch.len());
        for (StoreCommand(command), context) in batch.into_iter().zip(context) {
            let reply = match self.execute(command, context) {
                Ok(reply) => reply,
                // The other replicas apply this command, so a local failure must stop the node instead of
                // becoming a reply.
                Err(Refusal::Storage(cause)) => {
                    self.check_damage()?;
                    return Err(io::Error::other(cause));
                }
                Err(refusal) => Reply::Refused(refusal),
            };
            if matches!(reply, Reply::Refused(Refusal::Full { .. })) {
                self.refusals.send_replace(());
            }
            replies.push(StoreReply(reply));
            changes.extend(self.state.changes.drain(..).map(|change| (context.index(), change)));
        }
        let bytes = changes.iter().map(|(_, change)| 2 * change.row.len() + change.record.len()).sum();
        Store::emit_on_demand(changes, bytes, |change| &change.row[1..], describe);
        let revision = self.state.usage.revision;
        if revision > before {
            if let Some(context) = context.last() {
                Store::emit_progress(context, &StoreEvent(Event::Progress(revision)));
            }
        }
        self.state.changes.shrink_to(BATCH_CALLS_MAX);
        self.state.save()?;
        self.publish();
        Ok(replies)
    }

    fn commit(&mut self, checkpoint: &Checkpoint, sync: bool) -> io::Result<()> {
        let is_restoring = std::mem::take(&mut self.is_restoring);
        if !is_restoring {
            self.check_damage()?;
        }
        let request = self.rewrite_request().take();
        let mut report = None;
        if let Some(request) = request {
            let (sender, result) = oneshot::channel();
            // The file is rewritten only if the caller still waits.
            if request.send(result).is_ok() {
                report = Some(sender);
            }
        }
        if sync || is_restoring || report.is_some() {
            self.state.tables.sync(checkpoint)?;
        } else {
            self.state.tables.commit(checkpoint, self.state.usage.bytes)?;
        }
        if let Some((report, database)) = report.zip(self.state.tables.database.as_mut()) {
            let _ = report.send(database.rewrite()?);
        }
        if is_restoring { self.load() } else { Ok(()) }
    }

    fn start_flush(&mut self, checkpoint: &Checkpoint) -> io::Result<Flush> {
        debug_assert!(!self.is_restoring, "a commit follows a restore");
        self.check_damage()?;
        self.state.tables.start_flush(checkpoint)
    }

    fn may_block(&self) -> bool {
        let usage = &self.state.usage;
        let is_cached = usage.bytes.saturating_add(usage.history_bytes) <= self.cache_bytes;
        !is_cached
            || self.read_threads() > 1
            || self.state.tables.must_wait
            || self.rewrite_request().is_some()
    }

    fn read_threads(&self) -> usize {
        self.state.tables.read_threads()
    }

    fn migrate(&mut self, versions: RangeInclusive<u32>, _: &ApplyContext) -> io::Result<()> {
        self.check_damage()?;
        self.raise_version(&versions)
    }

    /// A flush rewrites the pages of the keys, but only appends to the history.
    fn size_bytes(&self) -> Option<u64> {
        Some(self.state.usage.bytes)
    }

    fn snapshot(&self) -> io::Result<SnapshotWriter> {
        self.check_damage()?;
        Ok(self.state.tables.snapshot())
    }

    fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()> {
        self.state.tables.restore(snapshot)?;
        self.is_restoring = true;
        Ok(())
    }

    fn state_digest(&self) -> io::Result<Option<u64>> {
        self.check_damage()?;
        Ok(Some(self.state.tables.digest()))
    }

    fn scrub(&mut self, bytes: usize) -> io::Result<bool> {
        self.check_damage()?;
        self.state.tables.scrub(bytes)
    }

    fn check_damage(&self) -> io::Result<()> {
        self.state.tables.damage().map_or(Ok(()), Damage::check)
    }

    fn diverged_backup_path(&self, index: u64) -> io::Result<Option<std::path::PathBuf>> {
        self.state.tables.database.as_ref().map(|database| database.diverged_backup_path(index)).transpose()
    }

    fn is_at_known_path(&self) -> bool {
        self.is_at_known_path
    }

    fn buffers_commits(&self) -> bool {
        true
    }
}

/// The application version that adds `Command::Compact`, `Command::Advance`, `Command::ChangeLimits` and
/// `Command::Batch`.
pub(crate) const VERSION_1: u32 = 1;
/// The application version that adds `Command::ExemptTxn`, `Command::ExemptGrant`, `Command::SampleRevision`
/// and the file's format 3.
pub(crate) const VERSION_2: u32 = 2;
/// The application version that adds `Command::RenewEach` and the file's format 4.
pub(super) const VERSION_3: u32 = 3;
