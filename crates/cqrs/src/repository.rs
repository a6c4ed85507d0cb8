//! Loads aggregates and runs commands against them.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

use quorate_core::internal::with_sources;
use quorate_core::{Backoff, Jitter, Rng};
use quorate_messaging::internal::encode_json;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::command_index::{CommandIndex, RECENT_IDS, digest, has_key};
use crate::commit::StoredCheckpoint;
use crate::compat::omits_erased_ids;
use crate::snapshot::decode_state;
use crate::store::PROVISIONAL;
use crate::{Aggregate, Checkpoint, CommandError, Commit, Error, EventStore, StreamId};

/// Runs commands with optimistic concurrency: it loads the aggregate, lets it decide, and appends the events
/// with the loaded version as the expected one. After a conflict it starts again.
///
/// It caches nothing, so any number of repositories and processes can share a store. Clones are cheap.
///
/// Commands for one aggregate that use clones of one [`EventStore`] run in turn, so they do not conflict. A
/// command stops waiting once its queue has not moved for a second.
#[doc(alias("command handler", "command bus"))]
pub struct Repository<A> {
    store: EventStore,
    attempts_max: u32,
    snapshots: Option<Snapshots<A>>,
}

/// An aggregate's state at one version.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Versioned<A> {
    /// The result of applying the events.
    pub state: A,
    /// The number of events. It is 0 for an aggregate that has none.
    pub version: u64,
    /// The position of the last commit, or 0. A view that has [reached](crate::Projector::wait_for) it
    /// includes all of these events. It is also 0 inside a database transaction, while that commit has no
    /// position yet.
    pub position: u64,
}

/// Options for [`Repository::execute_with`].
#[derive(Clone, Debug, Default)]
pub struct CommandOptions {
    id: Option<String>,
    expected_version: Option<u64>,
    metadata: BTreeMap<String, String>,
}

impl CommandOptions {
    /// No ID, no expected version and no metadata.
    pub fn new() -> Self {
        Self::default()
    }

    /// Makes the command idempotent. An ID has 1 to 256 bytes.
    ///
    /// The ID is stored in the same commit as the events. If any commit of the aggregate has it, however old,
    /// the command is skipped and the current state is returned. A command that was rejected or caused no
    /// events stores no ID.
    ///
    /// A snapshot holds the last 1,000 IDs. Older ones are found through an index, which has one stored value
    /// for each ID and costs a command up to four more reads.
    #[must_use]
    #[doc(alias("idempotency key", "inbox"))]
    pub fn with_id(self, id: impl Into<String>) -> Self {
        Self { id: Some(id.into()), ..self }
    }

    /// Fails with [`Error::Conflict`] unless the aggregate has this version, like HTTP's `If-Match`.
    #[must_use]
    pub fn with_expected_version(self, version: u64) -> Self {
        Self { expected_version: Some(version), ..self }
    }

    /// Stores a value with the events, such as a user, a time or a correlation ID.
    #[must_use]
    pub fn with_metadata(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.metadata.insert(key.into(), value.into());
        self
    }
}

impl<A: Aggregate> Repository<A> {
    /// A repository without snapshots.
    pub fn new(store: &EventStore) -> Self {
        Self { store: store.clone(), attempts_max: 50, snapshots: None }
    }

    /// Sets how often a command is tried before its conflict is returned. Default: 50; 0 and 1 mean no retry.
    ///
    /// The pause between attempts is random, and grows to at most 100 ms.
    #[must_use]
    pub fn with_attempts_max(self, attempts_max: u32) -> Self {
        Self { attempts_max, ..self }
    }

    /// Saves a snapshot after a command once `interval` events have followed the last one, so that a load
    /// reads only the events since then. A short interval makes loads cheaper and costs more writes.
    ///
    /// Change `schema_version` whenever [`Aggregate::apply`] changes. A snapshot is only a cache: it is ignored
    /// if it has another schema version, cannot be read, or does not have the same fields as `A`. A failure to
    /// save one is logged as a warning, as is a state that JSON would change, such as `Some(f64::NAN)`. A
    /// snapshot lacks the fields that serde skips, so `decide` and `apply` must not depend on those.
    #[must_use]
    pub fn with_snapshots(self, interval: u64, schema_version: u32) -> Self
    where
        A: Serialize + DeserializeOwned,
    {
        let encode = |state: &A| RawValue::from_string(encode_json(state)?);
        Self { snapshots: Some(Snapshots { interval, schema_version, encode, decode: decode_state }), ..self }
    }

    /// For `quorate-postgres`: the same settings on another store.
    #[doc(hidden)]
    #[must_use]
    pub fn on_store(&self, store: EventStore) -> Self {
        Self { store, ..self.clone() }
    }

    /// Returns an aggregate's current state. An unknown ID gives the default state and version 0.
    ///
    /// # Errors
    /// [`Error::Invalid`] unless `id` has 1 to 256 bytes, [`Error::Decode`], [`Error::Corrupt`] if events are
    /// missing, or an error of the store.
    pub async fn load(&self, id: &str) -> Result<Versioned<A>, Error> {
        Ok(self.replay(&StreamId::new(A::NAME, id)?, None).await?.0.into_versioned())
    }

    /// Runs a command, and returns the new state once its events are stored.
    ///
    /// If the command may be retried, give it an ID with [`execute_with`](Self::execute_with), so that it
    /// runs once.
    ///
    /// # Errors
    /// [`CommandError::Rejected`] from the aggregate, or as [`load`](Self::load) and [`EventStore::append`].
    ///
    /// # Cancel safety
    /// A cancelled command appends all of its events or none.
    pub async fn execute(
        &self,
        id: &str,
        command: A::Command,
    ) -> Result<Versioned<A>, CommandError<A::Error>> {
        self.execute_with(id, command, CommandOptions::new()).await
    }

    /// Like [`execute`](Self::execute), with a command ID, an expected version or metadata.
    pub async fn execute_with(
        &self,
        id: &str,
        command: A::Command,
        options: CommandOptions,
    ) -> Result<Versioned<A>, CommandError<A::Error>> {
        let stream = StreamId::new(A::NAME, id)?;
        options.id.as_ref().map_or(Ok(()), |id| Error::check_name("command ID", id))?;
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX, Jitter::Full, Rng::from_seed(0));
        let mut attempts = 0;
        let _turn = self.store.turns.wait(&stream).await;
        loop {
            let (mut replay, is_repeat) = self.replay(&stream, options.id.as_deref()).await?;
            if is_repeat {
                self.store.confirm().await?;
                return Ok(replay.into_versioned());
            }
            if let Some(expected) = options.expected_version.filter(|&expected| expected != replay.version) {
                return Err(
                    Error::Conflict { stream: stream.clone(), expected, actual: replay.version }.into()
                );
            }
            let events = replay.state.decide(&command).map_err(CommandError::Rejected)?;
            if events.is_empty() {
                return Ok(replay.into_versioned());
            }
            let (commit, events) =
                Commit::new(&stream, replay.version, &events, options.id.clone(), options.metadata.clone())?;
            let random = commit.checkpoint().commit_id();
            attempts += 1;
            match self.store.append_commit(commit).await {
                Ok(commit) => {
                    // A snapshot names its last commit by position, which this one lacks. The append has
                    // ruled out an erasure.
                    if commit.is_provisional() {
                        self.save_snapshot(&stream, &mut replay).await;
                    }
                    replay.advance(&commit, &events);
                    self.save_snapshot(&stream, &mut replay).await;
                    return Ok(replay.into_versioned());
                }
                Err(Error::Conflict { .. }) if attempts < self.attempts_max => {}
                Err(error) => return Err(error.into()),
            }
            tokio::time::sleep(backoff.next_at(random)).await;
        }
    }

    /// Loads an aggregate, and finds out whether it has run the command with this ID.
    async fn replay(&self, stream: &StreamId, command_id: Option<&str>) -> Result<(Replay<A>, bool), Error> {
        let mut replay = self.load_snapshot(stream).await?.unwrap_or_default();
        let has_older_ids = replay.command_ids.len() >= RECENT_IDS;
        let mut keys = Vec::from_iter(command_id.map(str::to_owned));
        keys.extend(command_id.filter(|_| self.store.can_erase()).map(|id| digest(stream, id)));
        let mut is_repeat = replay.command_ids.iter().any(|id| keys.contains(id));
        loop {
            let commits = self.store.read_stream(stream, replay.last.position() + 1, PAGE).await?;
            for commit in &commits {
                commit.check_follows(replay.version)?;
                replay.advance(commit, &commit.events()?);
                is_repeat |= has_key(commit, &keys);
            }
            if commits.len() < PAGE {
                break;
            }
        }
        if command_id.is_some() && has_older_ids && !is_repeat {
            is_repeat = CommandIndex { store: &self.store, stream }.contains(&keys, replay.version).await?;
        }
        Ok((replay, is_repeat))
    }

    async fn load_snapshot(&self, stream: &StreamId) -> Result<Option<Replay<A>>, Error> {
        let Some(snapshots) = &self.snapshots else { return Ok(None) };
        let ignore =
            |error: &Error| tracing::warn!(%stream, error = %with_sources(error), "ignoring a snapshot");
        let Ok(Some(snapshot)) = self.store.get(&snapshot_key(stream)).await.inspect_err(ignore) else {
            return Ok(None);
        };
        let Snapshot { schema_version, last: StoredCheckpoint(last), command_ids, has_erased_ids, state } =
            snapshot;
        // Even a snapshot of another schema version shows that its commit existed.
        let commit = self.store.find(stream, last).await?;
        let Some(commit) = commit.filter(|it| schema_version == snapshots.schema_version && !it.is_erased())
        else {
            return Ok(None);
        };
        if !has_erased_ids && omits_erased_ids(&self.store, stream).await? {
            return Ok(None);
        }
        let state = (snapshots.decode)(state.get()).map_err(Error::encode).inspect_err(ignore).ok();
        let version = commit.version();
        Ok(state.map(|state| Replay { state, version, snapshot_version: version, last, command_ids }))
    }

    // The reference is unique so that the future is `Send` for a state that is not `Sync`.
    async fn save_snapshot(&self, stream: &StreamId, replay: &mut Replay<A>) {
        if let Err(error) = self.try_save_snapshot(stream, replay).await {
            tracing::warn!(%stream, error = %with_sources(&error), "cannot save a snapshot");
        }
    }

    async fn try_save_snapshot(&self, stream: &StreamId, replay: &mut Replay<A>) -> Result<(), Error> {
        let age = replay.version - replay.snapshot_version;
        let is_due = |snapshots: &&Snapshots<A>| age >= snapshots.interval && replay.position() > 0;
        let Some(snapshots) = self.snapshots.as_ref().filter(is_due) else {
            return Ok(());
        };
        let snapshot = Snapshot {
            schema_version: snapshots.schema_version,
            last: StoredCheckpoint(replay.last),
            command_ids: replay.command_ids.clone(),
            has_erased_ids: self.store.can_erase(),
            state: (snapshots.encode)(&replay.state).map_err(Error::encode)?,
        };
        self.store.put(&snapshot_key(stream), &snapshot).await?;
        // An erasure that came after the load has deleted only the previous snapshot.
        if self.store.can_erase()
            && self.store.find(stream, replay.last).await?.is_some_and(|last| last.is_erased())
        {
            self.store.put(&snapshot_key(stream), &()).await?;
        }
        Ok(())
    }
}

impl<A> Clone for Repository<A> {
    fn clone(&self) -> Self {
        let snapshots = self.snapshots.as_ref().map(|snapshots| Snapshots { ..*snapshots });
        Self { store: self.store.clone(), attempts_max: self.attempts_max, snapshots }
    }
}

impl<A: Aggregate> fmt::Debug for Repository<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Repository").field("aggregate", &A::NAME).finish_non_exhaustive()
    }
}

/// The snapshot settings. The function pointers spare aggregates without snapshots the serde bounds.
struct Snapshots<A> {
    interval: u64,
    schema_version: u32,
    encode: fn(&A) -> serde_json::Result<Box<RawValue>>,
    decode: fn(&str) -> serde_json::Result<A>,
}

#[derive(Serialize, Deserialize)]
struct Snapshot {
    schema_version: u32,
    last: StoredCheckpoint,
    command_ids: VecDeque<String>,
    /// An older snapshot leaves out the IDs from before an erasure.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_erased_ids: bool,
    state: Box<RawValue>,
}

/// An aggregate while its commits are applied.
#[derive(Default)]
struct Replay<A> {
    state: A,
    version: u64,
    snapshot_version: u64,
    last: Checkpoint,
    command_ids: VecDeque<String>,
}

impl<A: Aggregate> Replay<A> {
    fn advance(&mut self, commit: &Commit, events: &[A::Event]) {
        if commit.is_erasure() {
            // The erased events may have been read just before.
            let command_ids = self.command_ids.iter().map(|id| digest(commit.stream(), id)).collect();
            *self = Self { command_ids, ..Self::default() };
        }
        events.iter().for_each(|event| self.state.apply(event));
        self.version = commit.version();
        self.last = commit.checkpoint();
        self.command_ids.extend(commit.command_key().map(str::to_owned));
        if self.command_ids.len() > RECENT_IDS {
            self.command_ids.pop_front();
        }
    }

    fn into_versioned(self) -> Versioned<A> {
        Versioned { position: self.position(), state: self.state, version: self.version }
    }

    fn position(&self) -> u64 {
        Some(self.last.position()).filter(|position| *position < PROVISIONAL).unwrap_or(0)
    }
}

/// The length makes the key unambiguous. The `1` is the format version.
pub(crate) fn snapshot_key(stream: &StreamId) -> String {
    format!("snapshot1/{}/{}/{}", stream.aggregate().len(), stream.aggregate(), stream.id())
}

const PAGE: usize = 128;
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
