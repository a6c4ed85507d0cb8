//! The trait for a state machine that keeps its state in a database, and its adapter to `StateMachine`.

use std::io;
use std::ops::{Deref, RangeInclusive};

use bytes::{Buf, Bytes};
use quorate_core::Schema;

use super::hooks::MachineHooks;
use super::{
    ApplyContext, Checkpoint, Command, Flush, ResponseCodec, RestoreError, SnapshotWriter, StateMachine,
};

/// A state machine that keeps its state in a database. Pass it to a node inside [`OnDisk`].
///
/// The database stores a [`Checkpoint`], which holds the applied index, in the same transaction as the
/// commands' changes. After a restart the node replays only the later entries. It copies the database only
/// when a follower needs a snapshot. `examples/redb_store` is a complete implementation.
///
/// The methods may block. An error stops the node. Verify what you read from the database, and report damage
/// as `io::Error::other(StorageError::corruption(..))`. The node is then
/// [quarantined](crate::manual::repair#quarantine): it keeps its vote, and next calls [`restore`](Self::restore) with a peer's snapshot.
#[doc(alias("persistent state machine", "applied index", "IOnDiskStateMachine"))]
pub trait DiskStateMachine: Send + Sync + 'static {
    /// The command type.
    type Command: Command;
    /// The result of a command.
    type Response: Send + 'static;

    /// Returns the checkpoint of the last [`commit`](Self::commit) that survived, or `None` for a new
    /// database.
    fn checkpoint(&self) -> io::Result<Option<Checkpoint>>;

    /// Applies commands in an open transaction, as [`StateMachine::apply_with`] does. It may be called
    /// several times before a commit.
    fn apply(
        &mut self,
        batch: Vec<Self::Command>,
        context: &[ApplyContext],
    ) -> io::Result<Vec<Self::Response>>;

    /// Stores `checkpoint` atomically with all changes since the last commit, which may be none.
    ///
    /// If `sync` is true, the commit must be durable on return. Otherwise a crash may undo it.
    fn commit(&mut self, checkpoint: &Checkpoint, sync: bool) -> io::Result<()>;

    /// Like a [`commit`](Self::commit) with `sync`, but it need not wait for the disk. The node calls it
    /// before it compacts its log, keeps applying commands, and compacts the log up to `checkpoint` once the
    /// [`Flush`] has finished. A commit without `sync` then follows, in which the state machine can free its
    /// buffers.
    ///
    /// The node starts no other flush and no [`restore`](Self::restore) until the flush has finished. It does
    /// call `commit` meanwhile, so your writes must become durable in the order of the calls.
    ///
    /// The default calls `commit` and waits, so applies and reads pause meanwhile.
    fn start_flush(&mut self, checkpoint: &Checkpoint) -> io::Result<Flush> {
        self.commit(checkpoint, true).map(|()| Flush::done())
    }

    /// Returns a view of the committed state, such as a read transaction.
    fn snapshot(&self) -> io::Result<SnapshotWriter>;

    /// Replaces the state with a snapshot from any node. A commit follows.
    ///
    /// If the snapshot is too large for one transaction, first delete the checkpoint durably. The node then
    /// repeats an interrupted restore.
    ///
    /// After corruption, discard any open transaction. If the database is unusable, set its file aside and
    /// create another.
    fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()>;

    /// Whether commits without `sync` mostly stay in memory, and encode no checkpoint. Idle sessions then
    /// stay in the checkpoint, because moving them out would cost syncs and save nothing. The default is
    /// `false`. Once a database has been used, it must not change to `true`.
    fn buffers_commits(&self) -> bool {
        false
    }

    /// Whether the next read, or the next `apply` with its commit, may wait for the disk. The default is
    /// `true`.
    ///
    /// While it is `false` and the state machine [buffers its commits](Self::buffers_commits), the node runs
    /// those calls on its own task, as for a state in memory. That saves two thread switches for each batch.
    /// This method must not block.
    fn may_block(&self) -> bool {
        true
    }

    /// How many threads may run the reads that are waiting. The default is 1.
    ///
    /// Return more while reads wait for the disk, so that their waits overlap. The node starts the threads
    /// for each batch of reads, which costs more than a read from a cache. It asks only while
    /// [`may_block`](Self::may_block) is `true`. This method must not block.
    fn read_threads(&self) -> usize {
        1
    }

    /// About how many bytes the state has. The default is `None`.
    ///
    /// With a size below [`snapshot_after_bytes`](crate::Config::snapshot_after_bytes), the node
    /// [keeps a shorter log](crate::Config::snapshot_keep_bytes). This method must not block.
    fn size_bytes(&self) -> Option<u64> {
        None
    }

    /// As [`StateMachine::uses_time`].
    fn uses_time(&self) -> bool {
        false
    }

    /// As [`StateMachine::response_codec`].
    fn response_codec(&self) -> Option<ResponseCodec<Self::Response>> {
        None
    }

    /// As [`StateMachine::application_version`].
    fn application_version(&self) -> u32 {
        0
    }

    /// As [`StateMachine::is_administrative`].
    fn is_administrative(command: &Self::Command) -> bool
    where
        Self: Sized,
    {
        let _ = command;
        false
    }

    /// As [`StateMachine::required_version`].
    fn required_version(command: &Self::Command) -> u32
    where
        Self: Sized,
    {
        let _ = command;
        0
    }

    /// As [`StateMachine::migrate`], in the open transaction.
    fn migrate(&mut self, versions: RangeInclusive<u32>, context: &ApplyContext) -> io::Result<()> {
        let _ = (versions, context);
        Ok(())
    }

    /// As [`StateMachine::try_migrate`], for example in a transaction that is then aborted. The default tries
    /// nothing, so implement it with `migrate`.
    fn try_migrate(&self, versions: RangeInclusive<u32>, context: &ApplyContext) -> io::Result<()> {
        let _ = (versions, context);
        Ok(())
    }

    /// As [`StateMachine::schema`].
    fn schema(&self) -> Schema {
        Schema::exact()
    }

    /// As [`StateMachine::state_digest`]. It is also called at the start, so keep a running hash of a large
    /// state.
    fn state_digest(&self) -> io::Result<Option<u64>> {
        Ok(None)
    }

    /// Rereads and verifies about `bytes` more of the database. Returns `true` at the end of a pass; the next
    /// call starts another. Applies wait for it. The default verifies nothing.
    fn scrub(&mut self, bytes: usize) -> io::Result<bool> {
        let _ = bytes;
        Ok(true)
    }

    /// Returns the corruption that a read or a snapshot has met, since those cannot tell the node. It is
    /// called after reads and once a second, and must not block. The default finds nothing.
    fn check_damage(&self) -> io::Result<()> {
        Ok(())
    }

    /// Where to write a backup of the state at `index`, which a majority contradicts, before the rebuild
    /// overwrites it. The majority can be wrong. An existing file counts as that backup. By default, none is
    /// written.
    fn diverged_backup_path(&self, index: u64) -> io::Result<Option<std::path::PathBuf>> {
        let _ = index;
        Ok(None)
    }

    /// Whether the database is known to have been at this path before, so that an empty or outdated one is
    /// damage and not a wrong path. The default is `false`. Called once.
    fn is_at_known_path(&self) -> bool {
        false
    }
}

/// Makes a [`DiskStateMachine`] usable as a node's [`StateMachine`]. Reads reach it through `Deref`.
///
/// A node calls the fallible methods of the inner type. If you call the methods of `StateMachine` yourself,
/// an I/O error panics.
#[derive(Debug)]
pub struct OnDisk<T>(T);

impl<T: DiskStateMachine> OnDisk<T> {
    /// Wraps a state machine.
    pub fn new(machine: T) -> Self {
        Self(machine)
    }
}

impl<T> Deref for OnDisk<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: DiskStateMachine> StateMachine for OnDisk<T> {
    type Command = T::Command;
    type Response = T::Response;

    fn apply(&mut self, batch: Vec<T::Command>) -> Vec<T::Response> {
        let context = vec![ApplyContext::default(); batch.len()];
        self.0.apply(batch, &context).expect("the database failed")
    }

    fn snapshot(&self) -> Bytes {
        self.0.snapshot().and_then(SnapshotWriter::into_bytes).expect("the database failed")
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        self.0.restore(&mut snapshot.reader()).map_err(|error| RestoreError(error.to_string()))
    }

    fn uses_time(&self) -> bool {
        self.0.uses_time()
    }

    fn response_codec(&self) -> Option<ResponseCodec<T::Response>> {
        self.0.response_codec()
    }

    fn application_version(&self) -> u32 {
        self.0.application_version()
    }

    fn is_administrative(command: &T::Command) -> bool {
        T::is_administrative(command)
    }

    fn required_version(command: &T::Command) -> u32 {
        T::required_version(command)
    }

    fn try_migrate(
        &self,
        versions: RangeInclusive<u32>,
        context: &ApplyContext,
    ) -> Option<Result<(), String>> {
        Some(self.0.try_migrate(versions, context).map_err(|error| error.to_string()))
    }

    fn schema(&self) -> Schema {
        self.0.schema()
    }

    fn hooks() -> MachineHooks<Self> {
        MachineHooks { database: |machine| Some(&mut machine.0), ..MachineHooks::PLAIN }
    }
}
