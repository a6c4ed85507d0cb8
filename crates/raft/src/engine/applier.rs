//! Applies committed entries to a state machine, with the clocks and client sessions.

mod drops;
mod framing;
mod migration;
mod poison;
mod session_file;

use std::fmt;
use std::io::{self, Read};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::StoreId;
use quorate_core::schema::Dropped;

use self::drops::Drops;
use self::poison::Poison;
#[cfg(feature = "driver")]
pub(crate) use self::poison::{panic_text, recorded_poison};
use self::session_file::SessionFile;
use super::io::Committed;
use super::stamped::{Proposal, is_stamped, split_stamped};
use super::tasks::{Completion, SnapshotDone};
use super::verification::digest_tag;
use super::{EngineInput, SnapshotReader};
use crate::storage::{SnapshotFiles, StorageError};
use crate::types::entry::{EntryId, EntryPayload, Membership};
use crate::types::error::{Misconfiguration, ProposeError};
#[cfg(feature = "driver")]
use crate::types::identity::Identity;
use crate::types::identity::Instance;
use crate::types::membership::Configuration;
use crate::types::session_id::SessionId;
use crate::types::state_machine::interceptor::Interceptor;
use crate::types::state_machine::{
    ApplyContext, Checkpoint, Command, ResponseCodec, RestoreError, SnapshotWriter, StateMachine, nanos,
};

/// A [`StateMachine`] with its replicated clocks and client sessions. It carries out the engine's outputs for the
/// state machine. It does no I/O of its own, except to store the sessions of a state machine on disk and to record a panic.
pub struct Applier<S: StateMachine> {
    machine: S,
    checkpoint: Checkpoint,
    codec: Option<ResponseCodec<S::Response>>,
    session_file: SessionFile,
    pub(crate) session_bytes_max: usize,
    poison: Poison,
    pub(crate) drops: Drops,
    pub(crate) interceptor: AssertUnwindSafe<Option<Box<dyn Interceptor<S>>>>,
    pub(super) on_disk: bool,
    pub(super) has_digest: bool,
    pub(super) type_layout: Option<u64>,
    pub(super) application_version: u32,
    /// The corruption that was found at the start.
    pub(crate) damage: Option<String>,
}

/// The answer to a proposal: a response, or `None` for opening and closing a session.
pub type Answer<R> = Result<Option<R>, ProposeError>;

/// A failure of the state machine or of its snapshots. The node must stop.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ApplyError {
    /// The state machine failed, or a command or snapshot did not decode.
    #[error("{0}")]
    StateMachine(String),
    /// A snapshot could not be written or read.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The state machine's database does not belong to the log.
    #[error(transparent)]
    Misconfigured(#[from] Misconfiguration),
}

impl ApplyError {
    pub(crate) fn machine(error: impl fmt::Display) -> Self {
        Self::StateMachine(error.to_string())
    }

    pub(crate) fn database(error: io::Error) -> Self {
        Self::corruption(&error).unwrap_or_else(|| Self::machine(error))
    }

    fn corruption(error: &io::Error) -> Option<Self> {
        error
            .get_ref()?
            .downcast_ref::<StorageError>()
            .filter(|error| error.is_corruption())
            .cloned()
            .map(Self::Storage)
    }

    pub(crate) fn corrupt_data(&self) -> Option<&str> {
        if let Self::Storage(error) = self { error.corrupt_data() } else { None }
    }
}

/// Commands that are collected for one call of the state machine.
struct Pending<S: StateMachine> {
    commands: Vec<S::Command>,
    contexts: Vec<ApplyContext>,
    /// The commands that belong to sessions, by position.
    once: Vec<(usize, SessionId, u64)>,
    /// The current entry's command, if it is known.
    decoded: Option<S::Command>,
    answers: Vec<Answer<S::Response>>,
}

impl<S: StateMachine> Applier<S> {
    /// Wraps a state machine, and loads its checkpoint if it is on disk.
    ///
    /// # Errors
    ///
    /// [`ApplyError::StateMachine`] if the checkpoint cannot be read. Corruption is left to
    /// [`Engine::attach`](super::Engine::attach).
    pub fn new(mut machine: S) -> Result<Self, ApplyError> {
        let (on_disk, codec) = (machine.as_disk().is_some(), machine.response_codec());
        let stored =
            machine.as_disk().map_or(Ok(None), |disk| disk.checkpoint().map_err(ApplyError::database));
        let (stored, has_digest, damage) = match stored.and_then(|stored| Ok((stored, digest(&mut machine)?)))
        {
            Ok((stored, digest)) => (stored, digest.is_some(), None),
            Err(error) => (None, true, Some(error.corrupt_data().map(str::to_owned).ok_or(error)?)),
        };
        Ok(Self {
            has_digest,
            damage,
            application_version: machine.application_version(),
            type_layout: machine.type_layout(),
            poison: Poison::default(),
            drops: Drops::new(machine.schema()),
            machine,
            checkpoint: stored.unwrap_or_default(),
            codec,
            session_file: SessionFile::default(),
            session_bytes_max: usize::MAX,
            interceptor: AssertUnwindSafe(None),
            on_disk,
        })
    }

    /// The state machine, for reads.
    pub fn machine(&self) -> &S {
        &self.machine
    }

    /// The last applied entry.
    pub fn applied(&self) -> EntryId {
        self.checkpoint.applied
    }

    /// Whether the state machine is a [`DiskStateMachine`](crate::DiskStateMachine), whose calls block.
    pub fn is_on_disk(&self) -> bool {
        self.on_disk
    }

    #[cfg(all(feature = "driver", feature = "typed"))]
    pub(crate) fn stamped_term(&self) -> crate::types::entry::Term {
        self.checkpoint.ledger.stamped.0
    }

    pub(super) fn instance(&self) -> Option<Instance> {
        self.checkpoint.instance
    }

    /// The stored fields that the state machine has dropped since the last call, because its types lack them. Report them.
    #[inline]
    pub fn take_dropped_fields(&mut self) -> Option<Vec<String>> {
        self.drops
            .take()
            .filter(|dropped| !dropped.is_empty())
            .map(|dropped| dropped.fields.into_iter().collect())
    }

    /// Under a strict schema: a nonzero hash of 24 bits that tells this program from its other versions.
    #[cfg(feature = "driver")]
    pub(super) fn program(&self) -> Option<u32> {
        self.drops.schema.is_strict().then(|| {
            let types = self.type_layout.unwrap_or(0) ^ S::Command::type_layout().rotate_left(32);
            ((types as u32).wrapping_add(self.application_version) % (Identity::ANY_PROGRAM - 1)) + 1
        })
    }

    pub(super) fn keep_files_in(&mut self, files: Option<Arc<dyn SnapshotFiles>>) {
        self.poison = Poison::load(files.clone());
        let stores_each_checkpoint = self.machine.as_disk().is_some_and(|disk| !disk.buffers_commits());
        self.session_file.files = files.filter(|_| stores_each_checkpoint).map(AssertUnwindSafe);
    }

    /// Binds a database in format 1 to a log's storage. Returns false if it belongs to another.
    pub(super) fn bind(&mut self, store: StoreId) -> bool {
        self.checkpoint.bind(store)
    }

    /// Carries out [`Output::Apply`](crate::Output::Apply). Returns one answer for each
    /// [`EntryPayload::Command`], in order.
    ///
    /// # Errors
    ///
    /// [`ApplyError::StateMachine`] if a command does not decode or the state machine fails, or
    /// [`ApplyError::Storage`] if the file of idle sessions cannot be read or written.
    pub fn apply(&mut self, batch: Vec<Committed>) -> Result<Vec<Answer<S::Response>>, ApplyError> {
        self.apply_decoded(batch, Vec::new())
    }

    /// `decoded` has an item for each [`EntryPayload::Command`], or is empty. The commands that it lacks are decoded here.
    pub(crate) fn apply_decoded(
        &mut self,
        batch: Vec<Committed>,
        decoded: Vec<Option<S::Command>>,
    ) -> Result<Vec<Answer<S::Response>>, ApplyError> {
        self.session_file.load(&mut self.checkpoint.ledger)?;
        let (count, instance, mut decoded) = (batch.len(), self.instance(), decoded.into_iter());
        let mut pending = Pending {
            commands: Vec::with_capacity(count),
            contexts: Vec::with_capacity(count),
            once: Vec::new(),
            decoded: None,
            answers: Vec::with_capacity(count),
        };
        for Committed { id, payload, .. } in batch {
            if matches!(payload, EntryPayload::Command(_)) {
                pending.decoded = decoded.next().flatten();
            }
            match payload {
                EntryPayload::Command(bytes) if is_stamped(&bytes) && self.instance().is_some() => {
                    self.stamped(id, bytes, &mut pending)?;
                }
                EntryPayload::Command(bytes) => self.collect(id, &bytes, 0, &mut pending)?,
                EntryPayload::Membership(membership) => {
                    self.run(&mut pending)?;
                    self.configure(id, &configuration(&membership)?)?;
                }
                EntryPayload::Blank => {}
            }
            if self.poison.ends_batch(id.index) {
                self.run(&mut pending)?;
            }
            self.checkpoint.applied = id;
        }
        self.run(&mut pending)?;
        // Only the log knows a recovered cluster's predecessors, and it may be lost.
        self.commit(instance.is_some() && instance != self.instance())?;
        self.poison.passed(self.applied().index)?;
        Ok(pending.answers)
    }

    /// Adopts a configuration's format and application version, and converts the state to them.
    fn configure(&mut self, id: EntryId, configuration: &Configuration) -> Result<(), ApplyError> {
        self.checkpoint.instance = configuration.instance;
        let (Some(revision), ledger) = (configuration.revision, &mut self.checkpoint.ledger) else {
            return Ok(());
        };
        if let (None, Some(ResponseCodec { encode_self_describing: Some(encode), decode, .. })) =
            (ledger.application, &self.codec)
        {
            ledger.convert_responses(|bytes| decode(bytes).and_then(|response| encode(&response)).ok());
        }
        // A state from a backup can be ahead of its new cluster.
        let (from, to) = (ledger.application.unwrap_or(0), revision.application);
        ledger.application = Some(from.max(to));
        self.check_version()?;
        if from < to { self.migrate(from + 1..=to, id.index) } else { Ok(()) }
    }

    fn check_version(&self) -> Result<(), Misconfiguration> {
        let (own, cluster) = (self.application_version, self.checkpoint.ledger.application.unwrap_or(0));
        if own < cluster { Err(Misconfiguration::ApplicationTooOld { own, cluster }) } else { Ok(()) }
    }

    fn stamped(&mut self, id: EntryId, bytes: Bytes, pending: &mut Pending<S>) -> Result<(), ApplyError> {
        if let Some((stamp, command)) = split_stamped(&bytes) {
            self.checkpoint.ledger.advance(id.term, stamp);
            return self.collect(id, &bytes, bytes.len() - command.len(), pending);
        }
        let (stamp, proposal) = Proposal::decode(bytes).map_err(|error| at(id, error))?;
        let ledger = &mut self.checkpoint.ledger;
        ledger.advance(id.term, stamp);
        self.session_file.requests += 1;
        let retried = match proposal {
            Proposal::Command(command) | Proposal::Stamped(command) => {
                return self.collect(id, &command, 0, pending);
            }
            Proposal::Once { session, sequence, command } => match ledger.admit(session, sequence) {
                Ok(true) => {
                    pending.once.push((pending.commands.len(), session, sequence));
                    return self.collect(id, &command, 0, pending);
                }
                admitted => admitted.map(|_| Some(session)),
            },
            Proposal::OpenSession { session, timeout, sessions_max } => {
                ledger.open(session, nanos(timeout), sessions_max).map(|()| None)
            }
            Proposal::CloseSession(session) => {
                ledger.close(session);
                Ok(None)
            }
            Proposal::ResetTime => ledger.reset_time(stamp).map(|()| None),
        };
        // The answers stay in order, and a retry may need the response of a collected command.
        self.run(pending)?;
        pending.answers.push(retried.and_then(|session| session.map(|id| self.response(id)).transpose()));
        Ok(())
    }

    fn response(&self, session: SessionId) -> Result<S::Response, ProposeError> {
        let stored = self.codec.as_ref().zip(self.checkpoint.ledger.response(session));
        stored.and_then(|(codec, bytes)| (codec.decode)(bytes).ok()).ok_or(ProposeError::ResponseLost)
    }

    /// Decodes the command that `payload` has from `start` on.
    fn collect(
        &mut self,
        id: EntryId,
        payload: &Bytes,
        start: usize,
        pending: &mut Pending<S>,
    ) -> Result<(), ApplyError> {
        let (bytes, mut dropped) = (&payload[start..], Dropped::new(self.drops.schema));
        let command = if let Some(command) = pending.decoded.take() {
            Ok(command)
        } else if S::Command::IS_SHORT_LIVED {
            S::Command::decode(payload.slice(start..))
        } else {
            S::Command::decode_noting(bytes, &mut dropped)
        };
        let command = command.map_err(|error| at(id, error))?;
        let context = self.checkpoint.ledger.context(id.index);
        if !dropped.is_empty() {
            dropped.is_upgrade = self.application_version > context.application_version;
            self.drops.admit(dropped).map_err(|error| at(id, error))?;
        }
        let is_too_new = S::required_version(&command) > context.application_version;
        if is_too_new && S::Command::IS_BINCODE.is_some_and(|is_bincode| is_bincode(bytes)) {
            let text = "it is bincode and decodes as a command that did not exist yet; run the older types until \
                        `Status::has_bincode_data` is false";
            return Err(at(id, text));
        }
        pending.commands.push(command);
        pending.contexts.push(context);
        Ok(())
    }

    fn run(&mut self, pending: &mut Pending<S>) -> Result<(), ApplyError> {
        let commands = std::mem::take(&mut pending.commands);
        let count = commands.len();
        if count == 0 {
            return Ok(());
        }
        let contexts = &pending.contexts;
        let apply = || match (self.machine.as_disk(), &*self.interceptor) {
            (Some(disk), _) => disk.apply(commands, contexts).map_err(ApplyError::database),
            (None, Some(interceptor)) => Ok(interceptor.apply(&mut self.machine, commands, contexts)),
            (None, None) => Ok(self.machine.apply_with(commands, contexts)),
        };
        let responses = self.poison.guard((contexts[0].index, contexts[count - 1].index), apply)??;
        if responses.len() != count {
            let responses = responses.len();
            return Err(ApplyError::machine(format!(
                "apply returned {responses} responses for {count} commands"
            )));
        }
        let is_revised = self.checkpoint.ledger.application.is_some();
        let encode = self
            .codec
            .as_ref()
            .map(|codec| codec.encode_self_describing.filter(|_| is_revised).unwrap_or(codec.encode));
        for (position, session, sequence) in pending.once.drain(..) {
            let index = pending.contexts[position].index;
            let encoded = self.poison.guard((index, index), || encode?(&responses[position]).ok())?;
            self.checkpoint.ledger.record(session, sequence, encoded);
        }
        self.checkpoint.ledger.limit_responses(self.session_bytes_max);
        pending.contexts.clear();
        pending.answers.extend(responses.into_iter().map(|response| Ok(Some(response))));
        Ok(())
    }

    fn commit(&mut self, sync: bool) -> Result<(), ApplyError> {
        let Some(disk) = self.machine.as_disk() else { return Ok(()) };
        let (index, ledger) = (self.checkpoint.applied.index, &mut self.checkpoint.ledger);
        self.session_file.load(ledger)?;
        let is_stored = self.session_file.store_if_due(ledger, index)?;
        disk.commit(&self.checkpoint, sync || is_stored).map_err(ApplyError::database)?;
        if is_stored {
            self.session_file.remove_others(index)?;
        }
        Ok(())
    }

    /// Carries out [`EngineOutput::SyncStateMachine`](super::EngineOutput::SyncStateMachine), and returns the input
    /// that reports it.
    ///
    /// # Errors
    ///
    /// [`ApplyError::StateMachine`] if the state machine fails.
    pub fn sync(&mut self) -> Result<EngineInput, ApplyError> {
        self.commit(true)?;
        Ok(EngineInput::Snapshot(SnapshotDone(Completion::Synced(self.applied()))))
    }

    /// Carries out [`EngineOutput::Digest`](super::EngineOutput::Digest), and returns the input that reports it.
    ///
    /// # Errors
    ///
    /// [`ApplyError::StateMachine`] if the state machine fails.
    pub fn digest(&mut self) -> Result<EngineInput, ApplyError> {
        let digest = digest(&mut self.machine)?;
        let digest = digest.map(|digest| (digest_tag(self.application_version, self.type_layout), digest));
        Ok(EngineInput::Snapshot(SnapshotDone(Completion::Digest(self.applied().index, digest))))
    }

    /// Starts [`Output::TakeSnapshot`](crate::Output::TakeSnapshot). Pass the view to
    /// [`Snapshots::write`](super::Snapshots::write), on any thread.
    ///
    /// # Errors
    ///
    /// [`ApplyError::StateMachine`] if the state machine fails.
    pub fn view(&mut self) -> Result<SnapshotView, ApplyError> {
        self.session_file.load(&mut self.checkpoint.ledger)?;
        let is_revised = self.checkpoint.ledger.application.is_some();
        let state = match self.machine.as_disk() {
            Some(disk) => disk.snapshot().map_err(ApplyError::database)?,
            None if is_revised => self.machine.self_describing_snapshot(),
            None => self.machine.snapshot_writer(),
        };
        let format_2 = self.instance().is_some();
        let writer = if format_2 { framing::frame(self.checkpoint.ledger.clone(), state) } else { state };
        Ok(SnapshotView { last: self.applied(), format_2, writer })
    }

    /// Carries out [`Output::Restore`](crate::Output::Restore), with the reader from
    /// [`Snapshots::open`](super::Snapshots::open).
    ///
    /// # Errors
    ///
    /// [`ApplyError`] if the snapshot cannot be read or the state machine fails.
    pub fn restore(&mut self, mut snapshot: SnapshotReader) -> Result<(), ApplyError> {
        self.checkpoint = Checkpoint { log: self.checkpoint.log, ..Checkpoint::default() };
        let configuration = configuration(&snapshot.meta.membership)?;
        (self.checkpoint.applied, self.checkpoint.instance) = (snapshot.meta.last, configuration.instance);
        let version = configuration.revision.map(|revision| revision.application);
        let restored = self.read(&mut snapshot, configuration.instance.is_some(), version);
        // A storage failure is the cause of the state machine's error, and must not pass if that ignored it.
        snapshot.finish()?;
        restored?;
        if let Some(interceptor) = &*self.interceptor {
            interceptor.restored(&self.machine, self.applied().index);
        }
        self.commit(true)
    }

    /// `version` is the application version in the snapshot's configuration.
    fn read(
        &mut self,
        snapshot: &mut dyn Read,
        is_format_2: bool,
        version: Option<u32>,
    ) -> Result<(), ApplyError> {
        let (ledger, mut first) = (&mut self.checkpoint.ledger, Vec::new());
        if is_format_2 {
            let header = framing::read_header(snapshot).map_err(RestoreError::from);
            (*ledger, first) = header.map_err(ApplyError::machine)?;
        }
        // A snapshot may have no header.
        ledger.application = ledger.application.max(version);
        self.check_version()?;
        let mut state = first.as_slice().chain(snapshot);
        match self.machine.as_disk() {
            Some(disk) => disk.restore(&mut state).map_err(|error| {
                ApplyError::corruption(&error)
                    .unwrap_or_else(|| ApplyError::machine(RestoreError::from(error)))
            }),
            None => {
                let is_upgrade = self.application_version > self.checkpoint.ledger.application.unwrap_or(0);
                let mut dropped = Dropped { is_upgrade, ..Dropped::new(self.drops.schema) };
                self.machine.restore_noting(&mut state, &mut dropped).map_err(ApplyError::machine)?;
                self.drops.admit(dropped).map_err(|error| ApplyError::machine(RestoreError(error)))
            }
        }
    }
}

/// What `Node` needs to find and repair corruption.
#[cfg(feature = "driver")]
impl<S: StateMachine> Applier<S> {
    pub(crate) fn scrub(&mut self, bytes: usize) -> Result<bool, ApplyError> {
        self.machine.as_disk().map_or(Ok(true), |disk| disk.scrub(bytes).map_err(ApplyError::database))
    }

    pub(crate) fn check_damage(&mut self) -> Result<(), ApplyError> {
        self.machine.as_disk().map_or(Ok(()), |disk| disk.check_damage().map_err(ApplyError::database))
    }

    pub(crate) fn diverged_backup_path(&mut self) -> Result<Option<std::path::PathBuf>, ApplyError> {
        let index = self.applied().index;
        self.machine
            .as_disk()
            .map_or(Ok(None), |disk| disk.diverged_backup_path(index).map_err(ApplyError::database))
    }

    pub(crate) fn has_known_path(&mut self) -> bool {
        self.machine.as_disk().is_some_and(|disk| disk.is_at_known_path())
    }

    /// Has the next commit write the file of idle sessions again, if there is one.
    pub(crate) fn rewrite_sessions(&mut self) {
        self.session_file.is_suspect = self.checkpoint.ledger.delta.is_some();
    }
}

impl<S: StateMachine> fmt::Debug for Applier<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Applier").field("applied", &self.applied()).finish_non_exhaustive()
    }
}

/// The state of an [`Applier`] at one entry, not yet serialized.
#[derive(Debug)]
pub struct SnapshotView {
    pub(crate) last: EntryId,
    pub(crate) format_2: bool,
    pub(crate) writer: SnapshotWriter,
}

fn configuration(membership: &Membership) -> Result<Configuration, StorageError> {
    Configuration::from_membership(membership)
        .map_err(|error| StorageError::Damaged(format!("a configuration: {error}")))
}

fn digest(machine: &mut impl StateMachine) -> Result<Option<u64>, ApplyError> {
    match machine.as_disk() {
        Some(disk) => disk.state_digest().map_err(ApplyError::database),
        None => Ok(machine.state_digest()),
    }
}

fn at(id: EntryId, error: impl fmt::Display) -> ApplyError {
    ApplyError::machine(format!("entry {id}: {error}"))
}
