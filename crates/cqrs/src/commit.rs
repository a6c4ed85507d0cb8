//! The unit of storage: the events of one append, and their JSON format.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_core::Outcome;
use quorate_messaging::internal::{decode_json, encode_json};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::command_index::digest;
use crate::upcast::upcast;
use crate::{Aggregate, BoxError, Error, Event};

/// Names the event stream of one aggregate instance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StreamId {
    aggregate: String,
    id: String,
}

impl StreamId {
    /// The stream of instance `id` of the aggregate with this [`NAME`](crate::Aggregate::NAME).
    ///
    /// # Errors
    /// [`Error::Invalid`] unless each has 1 to 256 bytes. Any characters are allowed.
    pub fn new(aggregate: &str, id: &str) -> Result<Self, Error> {
        Error::check_name("aggregate", aggregate)?;
        Error::check_name("id", id)?;
        Ok(Self { aggregate: aggregate.to_owned(), id: id.to_owned() })
    }

    /// The name of the kind of aggregate.
    pub fn aggregate(&self) -> &str {
        &self.aggregate
    }

    /// The instance's ID.
    pub fn id(&self) -> &str {
        &self.id
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}", self.aggregate, self.id)
    }
}

/// The events of one append. They are stored, read and projected together or not at all. Clones are cheap.
#[derive(Clone, Debug)]
#[doc(alias("envelope", "recorded event"))]
pub struct Commit {
    position: u64,
    body: Arc<Body>,
}

/// A reader ignores unknown fields, so an optional one needs no new format version.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Body {
    format: u32,
    id: u64,
    #[serde(with = "StreamIdV1")]
    stream: StreamId,
    expected_version: u64,
    event_version: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    command_id: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    metadata: BTreeMap<String, String>,
    events: Vec<Box<RawValue>>,
    /// Microseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    time_us: Option<u64>,
    /// Format 2: the number of events that were erased from this commit. An erasure counts as one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    erased: Option<u64>,
    /// Format 2.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_erasure: bool,
    /// Format 2: the [`digest`] of the erased command ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    command_digest: Option<String>,
}

/// The stored layout of a [`StreamId`]. It is frozen, so a new field there fails to compile here.
#[derive(Serialize, Deserialize)]
#[serde(remote = "StreamId")]
struct StreamIdV1 {
    aggregate: String,
    id: String,
}

impl Commit {
    /// Also returns the events as a later load will decode them.
    pub(crate) fn new<E: Event>(
        stream: &StreamId,
        expected_version: u64,
        events: &[E],
        command_id: Option<String>,
        metadata: BTreeMap<String, String>,
    ) -> Result<(Self, Vec<E>), Error> {
        if events.is_empty() {
            return Err(Error::Invalid { field: "events", reason: "the list is empty".to_owned() });
        }
        // An event that cannot be read back would block its aggregate and every projection permanently.
        let encode = |event: &E| {
            let json = RawValue::from_string(encode_json(event)?)?;
            decode_json::<E>(json.get().as_bytes(), E::SCHEMA).map(|decoded| (json, decoded))
        };
        let (events, decoded) = events.iter().map(encode).collect::<Result<_, _>>().map_err(Error::encode)?;
        let body = Body {
            format: FORMAT,
            id: random_id()?,
            stream: stream.clone(),
            expected_version,
            event_version: E::VERSION,
            command_id,
            metadata,
            events,
            time_us: None,
            erased: None,
            is_erasure: false,
            command_digest: None,
        };
        Ok((Self { position: 0, body: Arc::new(body) }, decoded))
    }

    /// Encodes events as [`EventStore::append`](crate::EventStore::append) does, for a backend that also
    /// appends in other ways, such as inside a database transaction. The position is 0.
    ///
    /// # Errors
    /// [`Error::Invalid`] without events, [`Error::Encode`] or [`Error::TooLarge`].
    pub fn prepare<E: Event>(stream: &StreamId, expected_version: u64, events: &[E]) -> Result<Self, Error> {
        Self::new(stream, expected_version, events, None, BTreeMap::new())?.0.checked_and_timed()
    }

    pub(crate) fn checked_and_timed(self) -> Result<Self, Error> {
        // The time does not count towards the limit, so that a commit from before that field still fits.
        crate::store::check_size(&self.to_bytes())?;
        #[expect(clippy::disallowed_methods, reason = "the time is only recorded; nothing is decided by it")]
        Ok(self.or_time(SystemTime::now()))
    }

    /// The commit that tells projections of an erasure.
    pub(crate) fn erasure(stream: &StreamId, expected_version: u64) -> Result<Self, Error> {
        let body = Body { is_erasure: true, ..Body::erased(random_id()?, stream, expected_version, 1) };
        Self { position: 0, body: Arc::new(body) }.checked_and_timed()
    }

    /// This commit without its events, command ID, metadata and time. Its checkpoint, its versions and a
    /// digest of the ID stay.
    pub(crate) fn erased(&self) -> Self {
        let count = self.version() - self.expected_version();
        let body = Body::erased(self.body.id, self.stream(), self.expected_version(), count);
        let command_digest = self.command_key().map(|key| digest(self.stream(), key));
        let body = Body { is_erasure: self.is_erasure(), command_digest, ..body };
        Self { position: self.position, body: Arc::new(body) }
    }

    /// The command's ID, or its [`digest`] once it is erased.
    pub(crate) fn command_key(&self) -> Option<&str> {
        self.command_id().or(self.body.command_digest.as_deref())
    }

    /// Whether this commit says that its stream's earlier events were [erased](crate::EventStore::erase). A
    /// projection must then delete what it took from them. The commit has no events, and adds one to the
    /// version.
    pub fn is_erasure(&self) -> bool {
        self.body.is_erasure
    }

    pub(crate) fn is_erasure_of<A: Aggregate>(&self) -> bool {
        self.is_erasure() && self.stream().aggregate() == A::NAME
    }

    /// Whether an [erasure](crate::EventStore::erase) has deleted this commit's events, or this commit
    /// announces one.
    pub fn is_erased(&self) -> bool {
        self.body.erased.is_some()
    }

    /// The commit's place among all commits of the store. Positions count from 1, without gaps.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// The stream that the events belong to.
    pub fn stream(&self) -> &StreamId {
        &self.body.stream
    }

    /// The number of events in the stream before this commit.
    pub fn expected_version(&self) -> u64 {
        self.body.expected_version
    }

    /// The number of events in the stream after this commit.
    pub fn version(&self) -> u64 {
        self.expected_version().saturating_add(self.body.erased.unwrap_or(self.body.events.len() as u64))
    }

    /// The [ID of the command](crate::CommandOptions::with_id) that caused the events.
    pub fn command_id(&self) -> Option<&str> {
        self.body.command_id.as_deref()
    }

    /// The command's [metadata](crate::CommandOptions::with_metadata).
    pub fn metadata(&self) -> &BTreeMap<String, String> {
        &self.body.metadata
    }

    /// When the commit was appended, by the writer's wall clock, to the microsecond.
    ///
    /// Clocks differ and can step back, so order commits by [`position`](Self::position). A commit that
    /// an early release wrote has no time, unless its backend [supplies one](Self::or_time).
    #[doc(alias("timestamp", "created_at"))]
    pub fn time(&self) -> Option<SystemTime> {
        UNIX_EPOCH.checked_add(Duration::from_micros(self.body.time_us?))
    }

    /// Sets the [time](Self::time) if the commit has none, for a [`Backend`](crate::store::Backend) that
    /// knows when it stored each record. A time before 1970 is ignored.
    #[must_use]
    pub fn or_time(mut self, time: SystemTime) -> Self {
        if self.body.time_us.is_none() {
            let since_epoch = time.duration_since(UNIX_EPOCH).ok();
            Arc::make_mut(&mut self.body).time_us =
                since_epoch.and_then(|since| since.as_micros().try_into().ok());
        }
        self
    }

    /// The checkpoint of a projection that has applied this commit last.
    pub fn checkpoint(&self) -> Checkpoint {
        Checkpoint::new(self.position, self.body.id)
    }

    /// Decodes the events, [upcasting](Event::upcast) them if they are old.
    ///
    /// # Errors
    /// [`Error::Decode`] if an event does not fit `E` or has a newer schema version.
    pub fn events<E: Event>(&self) -> Result<Vec<E>, Error> {
        let decode = |(json, number): (&RawValue, u64)| {
            self.decode(json).map_err(|source| Error::Decode {
                stream: self.stream().clone(),
                version: self.expected_version().saturating_add(number),
                source: source.into(),
            })
        };
        self.body.events.iter().map(Box::as_ref).zip(1..).map(decode).collect()
    }

    /// Like [`events`](Self::events), but returns none for a commit of another kind of aggregate.
    pub fn events_of<A: Aggregate>(&self) -> Result<Vec<A::Event>, Error> {
        if self.stream().aggregate() == A::NAME { self.events() } else { Ok(Vec::new()) }
    }

    /// Encodes everything but the position, for a [`Backend`](crate::store::Backend) to store.
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(&*self.body).expect("numbers, strings and valid JSON can be serialized")
    }

    /// Decodes the result of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    /// [`Error::Corrupt`] for other bytes or an unknown format version.
    pub fn from_bytes(position: u64, bytes: &[u8]) -> Result<Self, Error> {
        let reason = match serde_json::from_slice::<Body>(bytes) {
            Ok(body) if body.format == if body.erased.is_some() { FORMAT_ERASED } else { FORMAT } => {
                return Ok(Self { position, body: Arc::new(body) });
            }
            Ok(body) => format!("has format version {}, but this build reads {FORMAT}", body.format),
            Err(error) => format!("is not a commit of format version {FORMAT}: {error}"),
        };
        Err(Error::Corrupt { reason: format!("the record at position {position} {reason}") })
    }

    /// Whether its position is [provisional](crate::store::PROVISIONAL).
    pub(crate) fn is_provisional(&self) -> bool {
        self.position >= crate::store::PROVISIONAL
    }

    pub(crate) fn at(self, position: u64) -> Self {
        Self { position, ..self }
    }

    /// Fails unless a stream with version `actual` can take this commit.
    pub(crate) fn check_version(&self, actual: u64) -> Result<(), Error> {
        if actual == self.expected_version() { Ok(()) } else { Err(self.conflict(actual)) }
    }

    pub(crate) fn conflict(&self, actual: u64) -> Error {
        Error::Conflict { stream: self.stream().clone(), expected: self.expected_version(), actual }
    }

    /// Fails unless this stored commit continues a stream with this version.
    pub(crate) fn check_follows(&self, version: u64) -> Result<(), Error> {
        if version == self.expected_version() {
            return Ok(());
        }
        let position = self.position;
        let stream = self.stream();
        let expected = self.expected_version();
        let reason =
            format!("commit {position} continues version {expected} of {stream}, not version {version}");
        Err(Error::Corrupt { reason })
    }

    fn decode<E: Event>(&self, json: &RawValue) -> Result<E, BoxError> {
        let stored = self.body.event_version;
        if stored > E::VERSION {
            return Err(
                format!("it has schema version {stored}, but this build reads up to {}", E::VERSION).into()
            );
        }
        if stored == E::VERSION {
            decode_json(json.get().as_bytes(), E::SCHEMA)
        } else {
            decode_json(&upcast::<E>(json.get(), stored)?, E::SCHEMA)
        }
    }
}

/// The last commit that a projection has applied. The default is the start of the store.
///
/// It includes the commit's random ID, so that it matches no commit of a wiped, swapped or rewound store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    position: u64,
    commit_id: u64,
}

impl Checkpoint {
    /// Restores a checkpoint from its stored parts.
    pub fn new(position: u64, commit_id: u64) -> Self {
        Self { position, commit_id }
    }

    /// The commit's position, or 0 at the start.
    pub fn position(self) -> u64 {
        self.position
    }

    /// The commit's ID.
    pub fn commit_id(self) -> u64 {
        self.commit_id
    }
}

/// A [`Checkpoint`] in a snapshot, or as a relay's position.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct StoredCheckpoint(#[serde(with = "CheckpointV1")] pub(crate) Checkpoint);

/// The stored layout of a [`Checkpoint`]. It is frozen, so a new field there fails to compile here.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Checkpoint")]
struct CheckpointV1 {
    position: u64,
    commit_id: u64,
}

impl Body {
    fn erased(id: u64, stream: &StreamId, expected_version: u64, count: u64) -> Self {
        Self {
            format: FORMAT_ERASED,
            id,
            stream: stream.clone(),
            expected_version,
            event_version: 0,
            command_id: None,
            metadata: BTreeMap::new(),
            events: Vec::new(),
            time_us: None,
            erased: Some(count),
            is_erasure: false,
            command_digest: None,
        }
    }
}

fn random_id() -> Result<u64, Error> {
    getrandom::u64().map_err(|error| Error::storage(Outcome::NotDone, error))
}

const FORMAT: u32 = 1;
const FORMAT_ERASED: u32 = 2;
