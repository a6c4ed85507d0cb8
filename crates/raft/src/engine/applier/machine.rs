//! Erases the type of a state machine.

#[cfg(feature = "driver")]
use std::any::Any;
use std::io::{self, Read};
use std::ops::RangeInclusive;
use std::panic::AssertUnwindSafe;
#[cfg(feature = "driver")]
use std::path::PathBuf;
use std::sync::Arc;

use quorate_core::Schema;
use quorate_core::schema::{Dropped, Vocabulary};

use super::ApplyError;
#[cfg(feature = "driver")]
use super::{Answers, ApplyState, Committed, Slot};
use crate::engine::transcoder::Transcoder;
use crate::engine::vocabularies::Described;
use crate::types::entry::Index;
use crate::types::state_machine::interceptor::Interceptor;
use crate::types::state_machine::ledger::Ledger;
use crate::types::state_machine::{
    ApplyContext, Checkpoint, Command, Flush, ResponseCodec, RestoreError, SnapshotWriter, StateMachine,
};

/// A state machine of any type, in memory or on disk. For a state machine in memory, the methods about a
/// database do nothing.
pub(crate) trait AnyMachine: Send + Sync {
    fn facts(&mut self) -> Facts;
    fn digest(&mut self) -> io::Result<Option<u64>>;
    /// The state at this moment.
    fn snapshot(&mut self) -> io::Result<SnapshotWriter>;
    /// `None` if the state has no history to leave out.
    fn snapshot_without_history(&self) -> Option<io::Result<SnapshotWriter>>;
    /// Replaces the state. A state machine in memory notes the fields that it drops in `dropped`.
    fn restore(&mut self, snapshot: &mut dyn Read, dropped: &mut Dropped) -> Result<(), ApplyError>;
    /// Reports to the interceptor that the state is now the snapshot of this index.
    fn note_restored(&self, index: Index);
    fn migrate(&mut self, versions: RangeInclusive<u32>, context: &ApplyContext) -> io::Result<()>;
    /// Converts the sessions' stored responses from bincode.
    fn convert_responses(&self, ledger: &mut Ledger);

    fn checkpoint(&mut self) -> io::Result<Option<Checkpoint>>;
    fn commit(&mut self, checkpoint: &Checkpoint, sync: bool) -> io::Result<()>;
    fn start_flush(&mut self, checkpoint: &Checkpoint) -> io::Result<Flush>;
    fn buffers_commits(&mut self) -> bool;
    fn size_bytes(&mut self) -> Option<u64>;

    /// The user's state machine, for reads.
    #[cfg(feature = "driver")]
    fn state(&self) -> &(dyn Any + Sync);
    /// Applies a batch for a `Node`. `slots` has an item for each command, or is empty if no caller waits on
    /// this node.
    #[cfg(feature = "driver")]
    fn apply(
        &mut self,
        state: &mut ApplyState,
        batch: Vec<Committed>,
        slots: Vec<Option<Slot>>,
    ) -> Result<Answers, ApplyError>;
    /// The methods that the trial of a migration needs, which bypass the interceptor.
    fn as_trial(&mut self) -> &mut dyn Trial;
    /// Whether the next apply or read may wait for a disk.
    #[cfg(feature = "driver")]
    fn may_block(&mut self) -> bool;
    #[cfg(feature = "driver")]
    fn read_threads(&mut self) -> usize;
    #[cfg(feature = "driver")]
    fn scrub(&mut self, bytes: usize) -> io::Result<bool>;
    #[cfg(feature = "driver")]
    fn check_damage(&mut self) -> io::Result<()>;
    #[cfg(feature = "driver")]
    fn diverged_backup_path(&mut self, index: Index) -> io::Result<Option<PathBuf>>;
    #[cfg(feature = "driver")]
    fn is_at_known_path(&mut self) -> bool;
}

/// The methods of [`StateMachine`] with which a migration is tried and undone.
pub(crate) trait Trial {
    fn try_migrate(
        &self,
        versions: RangeInclusive<u32>,
        context: &ApplyContext,
    ) -> Option<Result<(), String>>;
    fn migrate(&mut self, versions: RangeInclusive<u32>, context: &ApplyContext);
    fn snapshot_writer(&self) -> SnapshotWriter;
    fn restore_from(&mut self, snapshot: &mut dyn Read) -> Result<(), RestoreError>;
}

/// What a state machine declares once, at the start.
pub(crate) struct Facts {
    pub(crate) is_on_disk: bool,
    pub(crate) uses_time: bool,
    #[cfg(feature = "driver")]
    pub(crate) has_response_codec: bool,
    pub(crate) application_version: u32,
    pub(crate) type_layout: Option<u64>,
    pub(crate) schema: Schema,
    /// Recognizes a command in bincode, if the command type is `Typed`.
    pub(crate) is_bincode: Option<fn(&[u8]) -> bool>,
    pub(crate) transcoder: Option<Transcoder>,
    pub(crate) vocabulary: Option<Arc<Described>>,
}

/// The user's state machine, and the values that name its types.
pub(super) struct Machine<S: StateMachine> {
    pub(super) inner: S,
    pub(super) codec: Option<ResponseCodec<S::Response>>,
    pub(super) interceptor: AssertUnwindSafe<Option<Box<dyn Interceptor<S>>>>,
}

impl<S: StateMachine> Machine<S> {
    pub(super) fn new(inner: S) -> Self {
        let codec = inner.response_codec();
        Self { inner, codec, interceptor: AssertUnwindSafe(None) }
    }
}

impl<S: StateMachine> AnyMachine for Machine<S> {
    fn facts(&mut self) -> Facts {
        let application_version = self.inner.application_version();
        let schema = self.inner.schema();
        // A type may panic when it is inspected. A build that would then abort can avoid that with a
        // lenient schema.
        let may_inspect = cfg!(panic = "unwind") || schema.is_exact();
        let shapes = if may_inspect { S::Command::SHAPES } else { None };
        let version = self.inner.program_version();
        Facts {
            transcoder: S::Command::TRANSCODE.map(|transcode| Transcoder { transcode, schema, version }),
            vocabulary: shapes
                .and_then(|shapes| Described::share(Vocabulary::new(version, schema, shapes()))),
            is_on_disk: self.inner.as_disk().is_some(),
            #[cfg(feature = "driver")]
            has_response_codec: self.codec.is_some(),
            uses_time: self.inner.uses_time(),
            application_version,
            type_layout: self.inner.type_layout(),
            schema,
            is_bincode: S::Command::IS_BINCODE,
        }
    }

    fn digest(&mut self) -> io::Result<Option<u64>> {
        match self.inner.as_disk() {
            Some(disk) => disk.state_digest(),
            None => Ok(self.inner.state_digest()),
        }
    }

    fn snapshot(&mut self) -> io::Result<SnapshotWriter> {
        match self.inner.as_disk() {
            Some(disk) => disk.snapshot(),
            None => Ok(self.inner.snapshot_writer()),
        }
    }

    fn snapshot_without_history(&self) -> Option<io::Result<SnapshotWriter>> {
        self.inner.snapshot_without_history()
    }

    fn restore(&mut self, snapshot: &mut dyn Read, dropped: &mut Dropped) -> Result<(), ApplyError> {
        match self.inner.as_disk() {
            Some(disk) => disk.restore(snapshot).map_err(database_not_restored),
            None => self.inner.restore_noting(snapshot, dropped).map_err(ApplyError::machine),
        }
    }

    fn note_restored(&self, index: Index) {
        if let Some(interceptor) = &*self.interceptor {
            interceptor.restored(&self.inner, index);
        }
    }

    fn migrate(&mut self, versions: RangeInclusive<u32>, context: &ApplyContext) -> io::Result<()> {
        if let Some(disk) = self.inner.as_disk() {
            return disk.migrate(versions, context);
        }
        match &*self.interceptor {
            Some(interceptor) => interceptor.migrate(&mut self.inner, versions, context),
            None => self.inner.migrate(versions, context),
        }
        Ok(())
    }

    fn convert_responses(&self, ledger: &mut Ledger) {
        if let Some(ResponseCodec { encode, decode, reads_bincode: true }) = &self.codec {
            ledger.convert_responses(&|bytes| encode(&decode(bytes).ok()?).ok());
        }
    }

    fn checkpoint(&mut self) -> io::Result<Option<Checkpoint>> {
        match self.inner.as_disk() {
            Some(disk) => disk.checkpoint(),
            None => Ok(None),
        }
    }

    fn commit(&mut self, checkpoint: &Checkpoint, sync: bool) -> io::Result<()> {
        match self.inner.as_disk() {
            Some(disk) => disk.commit(checkpoint, sync),
            None => Ok(()),
        }
    }

    fn start_flush(&mut self, checkpoint: &Checkpoint) -> io::Result<Flush> {
        match self.inner.as_disk() {
            Some(disk) => disk.start_flush(checkpoint),
            None => Ok(Flush::done()),
        }
    }

    fn size_bytes(&mut self) -> Option<u64> {
        self.inner.as_disk()?.size_bytes()
    }

    fn buffers_commits(&mut self) -> bool {
        match self.inner.as_disk() {
            Some(disk) => disk.buffers_commits(),
            None => false,
        }
    }

    #[cfg(feature = "driver")]
    fn state(&self) -> &(dyn Any + Sync) {
        &self.inner
    }

    #[cfg(feature = "driver")]
    fn apply(
        &mut self,
        state: &mut ApplyState,
        batch: Vec<Committed>,
        mut slots: Vec<Option<Slot>>,
    ) -> Result<Answers, ApplyError> {
        let decoded = Slot::take_commands::<S::Command, S::Response>(&mut slots);
        let answers = self.apply_batch(state, batch, decoded)?;
        Ok(Slot::fill::<S::Command, S::Response>(slots, answers))
    }

    fn as_trial(&mut self) -> &mut dyn Trial {
        self
    }

    #[cfg(feature = "driver")]
    fn may_block(&mut self) -> bool {
        match self.inner.as_disk() {
            // Otherwise a commit may write the file of idle sessions.
            Some(disk) => disk.may_block() || !disk.buffers_commits(),
            None => false,
        }
    }

    #[cfg(feature = "driver")]
    fn read_threads(&mut self) -> usize {
        self.inner.as_disk().map_or(1, |disk| disk.read_threads())
    }

    #[cfg(feature = "driver")]
    fn scrub(&mut self, bytes: usize) -> io::Result<bool> {
        match self.inner.as_disk() {
            Some(disk) => disk.scrub(bytes),
            None => Ok(true),
        }
    }

    #[cfg(feature = "driver")]
    fn check_damage(&mut self) -> io::Result<()> {
        match self.inner.as_disk() {
            Some(disk) => disk.check_damage(),
            None => Ok(()),
        }
    }

    #[cfg(feature = "driver")]
    fn diverged_backup_path(&mut self, index: Index) -> io::Result<Option<PathBuf>> {
        match self.inner.as_disk() {
            Some(disk) => disk.diverged_backup_path(index),
            None => Ok(None),
        }
    }

    #[cfg(feature = "driver")]
    fn is_at_known_path(&mut self) -> bool {
        match self.inner.as_disk() {
            Some(disk) => disk.is_at_known_path(),
            None => false,
        }
    }
}

impl<S: StateMachine> Trial for Machine<S> {
    fn try_migrate(
        &self,
        versions: RangeInclusive<u32>,
        context: &ApplyContext,
    ) -> Option<Result<(), String>> {
        self.inner.try_migrate(versions, context)
    }

    fn migrate(&mut self, versions: RangeInclusive<u32>, context: &ApplyContext) {
        self.inner.migrate(versions, context);
    }

    fn snapshot_writer(&self) -> SnapshotWriter {
        self.inner.snapshot_writer()
    }

    fn restore_from(&mut self, snapshot: &mut dyn Read) -> Result<(), RestoreError> {
        self.inner.restore_from(snapshot)
    }
}

fn database_not_restored(error: io::Error) -> ApplyError {
    ApplyError::corruption(&error).unwrap_or_else(|| ApplyError::machine(RestoreError::from(error)))
}
