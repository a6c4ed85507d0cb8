//! The replicated state machine.
//!
//! From the top: `Machine` adapts it to Raft. `state`, `leases` and `reads` implement the commands and
//! queries on the `rows` of one ordered map, `tables`. That map is a `buffer` in memory, alone or in front of
//! a file (`disk`).

mod ages;
mod buffer;
mod damage;
#[cfg(feature = "redb")]
pub(crate) mod disk;
mod exemption;
mod history;
mod leases;
#[cfg(feature = "metrics")]
mod metrics;
mod pacing;
#[cfg(feature = "sharded")]
pub(crate) mod range;
mod reads;
mod row_key;
mod rows;
mod snapshot;
mod state;
mod tables;
mod tombstones;

use std::ops::RangeInclusive;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, io};

use bytes::{Buf, Bytes};
use quorate_raft::client::Queryable;
use quorate_raft::feed::Source;
use quorate_raft::state_machine::hooks::MachineHooks;
use quorate_raft::state_machine::{
    Checkpoint, Command as _, DiskStateMachine, Flush, ResponseCodec, RestoreError, SnapshotWriter,
};
use quorate_raft::{ApplyContext, StateMachine};
use tokio::sync::{oneshot, watch};

pub(crate) use self::ages::SAMPLES_PER_AGE;
use self::damage::Damage;
pub(crate) use self::leases::Expiry;
use self::row_key::RowKey;
use self::rows::Record;
use self::state::{State, Written};
use self::tables::{Tables, View};
use crate::types::error::Refusal;
use crate::types::message::{
    BATCH_CALLS_MAX, Command, Event, Reply, StoreCommand, StoreEvent, StoreQuery, StoreReply,
};
use crate::{Txn, Usage};

/// Where a [`Member`](crate::Member) keeps its copy of the data. It is the Raft state machine. Pass it to
/// [`Member::start_with`](crate::Member::start_with).
///
/// | For | Use |
/// |---|---|
/// | data that fits in memory | [`in_memory`](Self::in_memory) |
/// | data on disk, in a cluster | `open_healing` (feature `redb`) |
/// | data on disk, on a single node | `open` (feature `redb`) |
///
/// The Raft log makes writes durable in each case. Members of one cluster may differ, and a backup restores
/// to memory or to disk.
pub struct Store {
    machine: Machine,
    pub(crate) options: Options,
}

/// What a member does for its store.
#[derive(Clone, Copy, Default)]
pub(crate) struct Options {
    pub(crate) history_age: Option<Duration>,
    pub(crate) history_bytes_max: Option<u64>,
}

/// The result of a rewrite of the file, which has started.
pub(crate) type Rewrite = oneshot::Receiver<io::Result<()>>;

/// The store as a `DiskStateMachine`. It is a private type, so that users cannot call those methods on a
/// [`Store`].
struct Machine {
    state: State,
    is_restoring: bool,
    is_at_known_path: bool,
    /// How much data counts as cached.
    cache_bytes: u64,
    next_expiry: watch::Sender<Option<Expiry>>,
    /// Changes each time that a command is refused because the store is full.
    refusals: watch::Sender<()>,
    /// Asks the next commit to rewrite the file.
    rewrite: Mutex<Option<oneshot::Sender<Rewrite>>>,
    #[cfg(feature = "metrics")]
    metrics: Option<metrics::Metrics>,
}

impl Store {
    /// For data that fits in memory: an empty store, which a restart rebuilds from the log's snapshot and
    /// entries.
    pub fn in_memory() -> Self {
        Self::on(Tables::default())
    }

    /// For a single node: opens or creates a store in a redb file, which can be larger than memory. The call
    /// blocks.
    ///
    /// `cache_bytes` is the memory to spend on caching. redb gets an eighth of it, because per-thread
    /// allocator arenas multiply its cache. The file belongs to one Raft log: keep, move and delete them
    /// together.
    ///
    /// A file of version 1 is verified and converted.
    ///
    /// # Errors
    ///
    /// If the file cannot be read or written, is open in another process, is found to be corrupt, or is not
    /// such a store.
    #[cfg(feature = "redb")]
    #[cfg_attr(docsrs, doc(cfg(feature = "redb")))]
    pub fn open(path: impl AsRef<std::path::Path>, cache_bytes: usize) -> io::Result<Self> {
        Self::on_disk(path.as_ref(), cache_bytes, false)
    }

    /// For a member of a cluster: like [`open`](Self::open), but a member whose file is corrupt or lost
    /// starts, and [copies the data from a peer](crate::manual::operations#damage).
    ///
    /// Both forms keep a file `NAME.marker` beside the store. Without it, a missing file counts as a wrong
    /// path.
    ///
    /// # Errors
    ///
    /// If the file cannot be read or written, is open in another process, or belongs to another program or a
    /// newer release.
    #[cfg(feature = "redb")]
    #[cfg_attr(docsrs, doc(cfg(feature = "redb")))]
    pub fn open_healing(path: impl AsRef<std::path::Path>, cache_bytes: usize) -> io::Result<Self> {
        Self::on_disk(path.as_ref(), cache_bytes, true)
    }

    #[cfg(feature = "redb")]
    fn on_disk(path: &std::path::Path, cache_bytes: usize, heals: bool) -> io::Result<Self> {
        let named = |error: io::Error| {
            io::Error::new(error.kind(), format!("cannot open the store {}: {error}", path.display()))
        };
        let (disk, digest) = disk::Disk::open(path, cache_bytes).map_err(named)?;
        let is_at_known_path = heals && disk.has_held_data();
        let mut store = Self::on(Tables::on(disk, digest));
        store.machine.is_at_known_path = is_at_known_path;
        store.machine.cache_bytes = cache_bytes as u64;
        match (store.machine.load(), store.machine.check_damage()) {
            (_, Err(damage)) if !heals => Err(damage),
            (Err(error), Ok(())) => Err(named(error)),
            _ => Ok(store),
        }
    }

    fn on(tables: Tables) -> Self {
        let machine = Machine {
            state: State::new(tables),
            is_restoring: false,
            is_at_known_path: false,
            cache_bytes: 0,
            next_expiry: watch::Sender::new(None),
            refusals: watch::Sender::new(()),
            rewrite: Mutex::default(),
            #[cfg(feature = "metrics")]
            metrics: None,
        };
        Self { machine, options: Options::default() }
    }

    /// Returns the store unchanged. Revisions, and so fencing tokens, always keep growing after a
    /// [restore](crate::manual::operations#back-up-and-restore) or a forced recovery.
    #[must_use]
    #[doc(alias("bump revision", "mark compacted"))]
    pub fn with_monotonic_revisions(self) -> Self {
        self
    }

    /// Keeps the history for `age`, and drops it soon after.
    /// [`Limits::history_bytes_max`](crate::Limits::history_bytes_max) still bounds it, so raise that to hold
    /// the writes of this time.
    ///
    /// The leader's value counts, so set it on all members. In an upgraded cluster that has not committed the store's
    /// version 2, a restart keeps revisions longer.
    #[must_use]
    #[doc(alias("retention", "auto compaction", "periodic"))]
    pub fn with_history_age(mut self, age: Duration) -> Self {
        self.options.history_age = Some(age);
        self
    }

    /// Has this member set [`Limits::history_bytes_max`](crate::Limits::history_bytes_max) each time that it
    /// becomes the leader.
    ///
    /// Give all members the same value. A limit that is set through a call then lasts only until the next
    /// election.
    #[must_use]
    pub fn with_history_bytes_max(mut self, bytes: u64) -> Self {
        self.options.history_bytes_max = Some(bytes);
        self
    }

    #[cfg(feature = "metrics")]
    pub(crate) fn with_metrics(mut self, config: &quorate_raft::Config) -> Self {
        self.machine.metrics = Some(metrics::Metrics::new(config));
        self.machine.publish();
        self
    }

    pub(crate) fn usage(&self) -> Usage {
        self.machine.state.visible_usage()
    }

    /// Returns `None` in memory. The receiver gets its value before the next command is answered.
    pub(crate) fn request_rewrite(&self) -> Option<oneshot::Receiver<Rewrite>> {
        self.machine.state.tables.database.as_ref()?;
        let (request, started) = oneshot::channel();
        *self.machine.rewrite_request() = Some(request);
        Some(started)
    }

    pub(crate) fn next_expiry(&self) -> watch::Receiver<Option<Expiry>> {
        self.machine.next_expiry.subscribe()
    }

    pub(crate) fn refusals(&self) -> watch::Receiver<()> {
        self.machine.refusals.subscribe()
    }
}

impl Machine {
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

    /// Version 2 lets the file take format 3.
    fn raise_version(&mut self, versions: &RangeInclusive<u32>) -> io::Result<()> {
        if versions.contains(&VERSION_2) {
            self.state.tables.set(rows::VALUE_LOG.into(), Some(Bytes::new()))?;
            self.state.tables.keep();
        }
        Ok(())
    }

    fn load(&mut self) -> io::Result<()> {
        self.state.load()?;
        self.publish();
        Ok(())
    }

    /// Updates the metrics and the next expiry of a lease. It wakes the member's clock task only if the
    /// expiry has come closer.
    fn publish(&self) {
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

    fn rewrite_request(&self) -> MutexGuard<'_, Option<oneshot::Sender<Rewrite>>> {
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
        Store::emit_on_demand(changes, bytes, describe);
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

/// In memory, no method can fail. A node does not call these for a store on disk.
impl StateMachine for Store {
    type Command = StoreCommand;
    type Response = StoreReply;

    fn is_administrative(StoreCommand(command): &StoreCommand) -> bool {
        matches!(
            command,
            Command::SetLimits(_)
                | Command::ChangeLimits { .. }
                | Command::Compact(_)
                | Command::SampleRevision(_)
                | Command::Advance { .. }
        )
    }

    fn application_version(&self) -> u32 {
        VERSION_2
    }

    fn required_version(StoreCommand(command): &StoreCommand) -> u32 {
        match command {
            Command::Compact(_)
            | Command::Advance { .. }
            | Command::ChangeLimits { .. }
            | Command::Batch(_) => VERSION_1,
            Command::ExemptTxn(_) | Command::ExemptGrant(_) | Command::SampleRevision(_) => VERSION_2,
            _ => 0,
        }
    }

    fn migrate(&mut self, versions: RangeInclusive<u32>, _: &ApplyContext) {
        self.machine.raise_version(&versions).expect("the rows in memory are intact");
    }

    fn try_migrate(&self, _: RangeInclusive<u32>, _: &ApplyContext) -> Option<Result<(), String>> {
        Some(Ok(()))
    }

    fn apply(&mut self, batch: Vec<StoreCommand>) -> Vec<StoreReply> {
        let context = vec![ApplyContext::default(); batch.len()];
        self.apply_with(batch, &context)
    }

    fn apply_with(&mut self, batch: Vec<StoreCommand>, context: &[ApplyContext]) -> Vec<StoreReply> {
        self.machine.apply(batch, context).expect("the rows in memory are intact")
    }

    fn snapshot(&self) -> Bytes {
        self.snapshot_writer().into_bytes().expect("the rows in memory are intact")
    }

    fn snapshot_writer(&self) -> SnapshotWriter {
        self.machine.state.tables.snapshot()
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        self.restore_from(&mut snapshot.reader())
    }

    fn restore_from(&mut self, snapshot: &mut dyn io::Read) -> Result<(), RestoreError> {
        self.machine.state.tables.restore(snapshot)?;
        Ok(self.machine.load()?)
    }

    fn state_digest(&self) -> Option<u64> {
        Some(self.machine.state.tables.digest())
    }

    fn uses_time(&self) -> bool {
        true
    }

    fn response_codec(&self) -> Option<ResponseCodec<StoreReply>> {
        Some(ResponseCodec::new(StoreReply::encode, StoreReply::decode))
    }

    fn hooks() -> MachineHooks<Self> {
        MachineHooks {
            database: |store| {
                if store.machine.state.tables.database.is_some() { Some(&mut store.machine) } else { None }
            },
            snapshot_without_history: Self::snapshot_without_history,
            ..MachineHooks::PLAIN
        }
    }
}

impl Store {
    fn snapshot_without_history(&self) -> Option<io::Result<SnapshotWriter>> {
        // The history always has the current revision.
        let history = snapshot::History::From(self.machine.state.usage.revision);
        Some(self.machine.check_damage().map(|()| self.machine.state.tables.snapshot_with(history)))
    }
}

impl Queryable for Store {
    type Query = StoreQuery;
    type Answer = StoreReply;

    fn query(&self, StoreQuery(query): StoreQuery) -> StoreReply {
        let answer = self
            .machine
            .check_damage()
            .map_err(Refusal::from)
            .and_then(|()| self.machine.state.answer(query));
        StoreReply(answer.unwrap_or_else(Reply::Refused))
    }
}

impl Source for Store {
    type Event = StoreEvent;
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Store").field(&self.machine.state.usage).finish()
    }
}

/// The application version that adds `Command::Compact`, `Command::Advance`, `Command::ChangeLimits` and
/// `Command::Batch`.
pub(crate) const VERSION_1: u32 = 1;
/// The application version that adds `Command::ExemptTxn`, `Command::ExemptGrant`, `Command::SampleRevision`
/// and the file's format 3.
pub(crate) const VERSION_2: u32 = 2;

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::Op;

    #[test]
    fn the_history_of_a_revision_is_sorted_and_a_refused_one_leaves_none() {
        let mut store = Store::in_memory();
        let put = |keys: &[&str]| keys.iter().fold(Txn::new(), |txn, key| txn.then(Op::put(key, "v")));
        let delete = Txn::new().then(Op::delete(crate::Keys::prefix("z"))).then(Op::delete("a"));
        let refused = delete.clone().then(Op::put_with_lease("b", "v", 7.into()));
        store.apply(
            [put(&["z2", "a", "z1"]), refused, delete].map(|txn| StoreCommand(Command::Txn(txn))).into(),
        );
        let rows =
            store.machine.state.tables.range(b"h", b"i").unwrap().map(|row| row.unwrap().0[8..].to_vec());
        let expected = ["\x02a", "\x02z1", "\x02z2", "\x03a", "\x03z1", "\x03z2"];
        assert_eq!(Vec::from_iter(rows), expected.map(str::as_bytes));
    }

    #[test]
    fn the_layouts_of_rows_and_replies_are_frozen() {
        let mut store = Store::in_memory();
        let put = Txn::new().then(Op::put_with_lease("a", "v", 1.into()));
        let commands = [Command::Grant(Duration::from_secs(1)), Command::Txn(put.then(Op::get("a")))];
        let context = [ApplyContext::new(1, SystemTime::UNIX_EPOCH, Duration::from_nanos(5)); 2];
        let replies = store.apply_with(commands.map(StoreCommand).into(), &context);
        let replies = Vec::from_iter(replies.iter().map(|reply| reply.encode().unwrap()));
        assert_eq!(
            replies,
            [
                &b"\x01\x03\x01\x80\x94\xeb\xdc\x03"[..],
                b"\x01\x02\x01\x02\x02\0\x01\x01\x01a\x01v\x02\x02\x01\x01\x01\x01"
            ]
        );
        let row = |key: &[u8], value: &[u8]| {
            [&[key.len() as u8, 0, 0, 0], key, &[value.len() as u8, 0, 0, 0], value].concat()
        };
        let snapshot = [
            b"quorate-kv\x01".to_vec(),
            row(b"a\0\0\0\0\0\0\0\x01a", b""),
            row(b"h\0\0\0\0\0\0\0\x02a", b"\x01\x02\x02\x01\x01\x01\x01v\0"),
            row(b"ka", b"\x01\x02\x02\x01\x01\x01\x01v"),
            row(b"l\0\0\0\0\0\0\0\x01", b"\x01\x80\x94\xeb\xdc\x03\x85\x94\xeb\xdc\x03\x82\x01"),
            row(b"m", b"\x01\x02\x01\x01\x01\x82\x02\x93\x01\x80\x80\x80\x80\x08\x80\x80\x80\x20\x01\x05"),
            vec![0; 4],
        ];
        assert_eq!(store.snapshot(), snapshot.concat());
        assert!(Store::in_memory().restore(store.snapshot().slice(..40)).is_err());
    }
}
