//! The replicated state machine.
//!
//! From the top: `Store` and `machine` adapt it to Raft. `state`, `leases` and `reads` implement the commands and
//! queries on the `rows` of one ordered map, `tables`. That map is a `buffer` in memory, alone or in front of
//! a file (`disk`).

mod ages;
mod buffer;
pub(crate) mod compat;
mod count;
mod damage;
#[cfg(feature = "redb")]
pub(crate) mod disk;
mod exemption;
mod history;
mod leases;
mod machine;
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
mod view;

use std::ops::RangeInclusive;
use std::time::Duration;
use std::{fmt, io};

use bytes::{Buf, Bytes};
use quorate_raft::client::Queryable;
use quorate_raft::feed::Source;
use quorate_raft::state_machine::hooks::MachineHooks;
use quorate_raft::state_machine::{
    Command as _, DiskStateMachine, ResponseCodec, RestoreError, SnapshotWriter,
};
use quorate_raft::{ApplyContext, StateMachine};
use tokio::sync::{oneshot, watch};

pub(crate) use self::ages::SAMPLES_PER_AGE;
pub(crate) use self::leases::Expiry;
use self::machine::{Machine, Rewrite, VERSION_3};
pub(crate) use self::machine::{VERSION_1, VERSION_2};
use self::tables::Tables;
use crate::Usage;
use crate::types::error::Refusal;
use crate::types::message::{Command, Reply, StoreCommand, StoreEvent, StoreQuery, StoreReply};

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
        Self { machine: Machine::new(tables), options: Options::default() }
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
        VERSION_3
    }

    fn required_version(StoreCommand(command): &StoreCommand) -> u32 {
        match command {
            Command::Compact(_)
            | Command::Advance { .. }
            | Command::ChangeLimits { .. }
            | Command::Batch(_) => VERSION_1,
            Command::ExemptTxn(_) | Command::ExemptGrant(_) | Command::SampleRevision(_) => VERSION_2,
            Command::RenewEach(_) => VERSION_3,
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

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::view::View;
    use super::*;
    use crate::{Op, Txn};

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
