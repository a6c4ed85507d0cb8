use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::SystemTime;

use quorate_raft::state_machine::QueryContext;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Schema;
use crate::types::span::Span;
use bytes::Bytes;

/// The state of one range of keys. Each range is a Raft group with its own value of this type.
///
/// All methods must be deterministic: no clocks, randomness or `HashMap` iteration order. A panic in `apply`,
/// `split` or `merge` stops that range's replica, and one in `query` fails that query. The state, commands
/// and answers are encoded with the names of their fields and variants, so the types
/// [may gain both](quorate_raft::manual::changing_the_state_machine) later. The first range starts as
/// `Self::default()`. See the [example](crate#example).
#[doc(alias("state machine", "tablet", "region"))]
pub trait Shard: Default + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// A change to the state.
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// The result of a command.
    type Response: Serialize + DeserializeOwned + Send + 'static;
    /// A read of the state.
    type Query: Serialize + DeserializeOwned + Send + 'static;
    /// The result of a query.
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// Applies a committed command for `key`, which the range serves. Before it touches any other key, it
    /// must check [`Context::contains`].
    fn apply(&mut self, key: &[u8], command: Self::Command, context: &Context<'_>) -> Self::Response;

    /// Answers a query for `key`, which the range serves.
    fn query(&self, key: &[u8], query: Self::Query, context: &Context<'_>) -> Self::Answer;

    /// Removes and returns the state of the keys from `at` on, in bytewise order. `at` can be any byte
    /// string.
    ///
    /// The leader first tries splits and merges on a copy. If [`sizes`](Self::sizes) then shows a key that is
    /// lost or on the wrong side, the range does not split, and the server emits
    /// [`SplitRefused`](crate::Event::SplitRefused).
    fn split(&mut self, at: &[u8]) -> Self;

    /// Takes over the state of the range that follows this one.
    fn merge(&mut self, right: Self);

    /// Lists the keys with their sizes in bytes, in any order. A range splits at the key that halves them.
    fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)>;

    /// The sum of [`sizes`](Self::sizes). The leader calls it each [`interval`](crate::Config::interval) in
    /// which the range has changed, so keep a running total if ranges have many keys.
    fn bytes(&self) -> u64 {
        self.sizes().fold(0, |sum, (_, bytes)| sum.saturating_add(bytes))
    }

    /// What happens to the fields that the state, a command or a query lacks. By default, the server stops at
    /// a stored one instead of losing it, and refuses a call with one. Set it to declare
    /// [removed](Schema::removed) fields.
    const SCHEMA: Schema = Schema::exact();

    /// The version of this program's commands. Raise it with each new command and each change of `apply`. A
    /// range commits the lowest of its replicas' versions.
    const APPLICATION_VERSION: u32 = 0;

    /// The lowest [`APPLICATION_VERSION`](Self::APPLICATION_VERSION) that can apply `command`. The command is
    /// refused until its range has that version, so it cannot stop a server that is not upgraded yet.
    fn required_version(command: &Self::Command) -> u32 {
        let _ = command;
        0
    }

    /// Converts the state when its range's version rises through `versions`, and a restored or merged state
    /// of an older version. The first range rises from version 0.
    ///
    /// A server first tries it on a copy. If that panics, the range keeps its version, the server is
    /// unhealthy, and it can go back to the older program.
    fn migrate(&mut self, versions: RangeInclusive<u32>, context: &Context<'_>) {
        let _ = (versions, context);
    }

    /// Reads the ranges of the example store from which this crate grew. Leave it unset for any other state.
    const RELEASED: Option<Released<Self>> = None;
}

/// The keys that a range serves, and its time. For a command, it is the same on all replicas.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    start: &'a [u8],
    end: Option<&'a [u8]>,
    pub(crate) time: SystemTime,
    /// Only a query has one.
    query: Option<&'a QueryContext>,
    pub(crate) application_version: u32,
}

impl<'a> Context<'a> {
    /// Creates a context, to test a [`Shard`] without a cluster.
    pub fn new(start: &'a [u8], end: Option<&'a [u8]>, time: SystemTime) -> Self {
        Self { start, end, time, query: None, application_version: 0 }
    }

    /// Sets the application version, for a test.
    #[must_use]
    pub fn with_application_version(self, application_version: u32) -> Self {
        Self { application_version, ..self }
    }

    pub(crate) fn of(keys: &'a Span, time: SystemTime, application_version: u32) -> Self {
        Self { start: &keys.start, end: keys.end.as_deref(), time, query: None, application_version }
    }

    pub(crate) fn for_query(self, query: &'a QueryContext) -> Self {
        Self { query: Some(query), ..self }
    }

    /// Whether the range serves the key.
    pub fn contains(&self, key: impl AsRef<[u8]>) -> bool {
        self.start <= key.as_ref() && self.end.is_none_or(|end| key.as_ref() < end)
    }

    /// The range's first key. It is empty for the first range.
    pub fn start(&self) -> &'a [u8] {
        self.start
    }

    /// The start of the next range, where a scan continues. `None` for the last range.
    pub fn end(&self) -> Option<&'a [u8]> {
        self.end
    }

    /// The leader's wall clock at this command or query. For one key it does not go back, also across splits
    /// and merges.
    ///
    /// A query's time is at most one `raft.heartbeat_interval` old. If it would be older, the range commits
    /// an empty entry and runs the query again. A query that does not call this method writes nothing.
    pub fn time(&self) -> SystemTime {
        // The keys may have come from a range whose clock is ahead of this group's.
        self.query.map_or(self.time, |query| query.time().max(self.time))
    }

    /// The [`Shard::APPLICATION_VERSION`] that the range has committed. Let it decide between old and new
    /// behaviour.
    pub fn application_version(&self) -> u32 {
        self.application_version
    }
}

/// Runs a method of the user's that changes no replica.
pub(crate) fn catch_panic<T>(method: &str, call: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(call)).map_err(|payload| {
        let text = payload.downcast_ref::<String>().map(String::as_str);
        format!("`{method}` panicked: {}", text.or(payload.downcast_ref().copied()).unwrap_or("no message"))
    })
}

pub(crate) type Entries = Vec<(Bytes, Bytes)>;
pub(crate) type Writes = Vec<(Bytes, Option<Bytes>)>;

/// Converts the data of the example store from which this crate grew to a [`Shard`]'s types.
pub struct Released<S: Shard> {
    /// A state with these keys and values.
    pub state: fn(Entries) -> S,
    /// A command that sets or deletes keys, and stops at the first that the range does not serve.
    pub write: fn(Writes) -> S::Command,
}
