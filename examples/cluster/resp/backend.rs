//! The interface between the Redis server and the store.

use std::future::Future;

use bytes::Bytes;
use quorate_core::Outcome;

use super::Token;
use crate::store::{Answer, Batch, Page, Store};

/// Where writes and reads go: the replicated store in a node, a plain one in tests.
pub trait Backend: Send + Sync + 'static {
    /// Carries the operations out, those on one key in order, and gives an answer for each.
    fn write(&self, batch: Batch) -> impl Future<Output = Vec<Result<Answer, Refused>>> + Send;

    /// Answers the queries.
    fn read(&self, queries: Vec<Query>) -> impl Future<Output = Vec<Result<Found, Refused>>> + Send;

    /// What INFO tells: the node's own view, which may be behind.
    fn report(&self) -> impl Future<Output = Report> + Send;

    /// Answers the `RAFT` administration command.
    fn raft(&self, _words: &[Bytes]) -> impl Future<Output = Token> + Send {
        async { Token::Error("ERR this store does not use Raft".into()) }
    }
}

/// A read-only query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    /// The value of a key.
    Value(Bytes),
    /// The values of several, in order.
    Values(Vec<Bytes>),
    /// All concurrent values (siblings) of a key.
    Siblings(Bytes),
    /// The number of these keys that exist, counting duplicates.
    Present(Vec<Bytes>),
    /// How long a value is; zero if it is not there.
    Length(Bytes),
    /// How many keys there are.
    Count,
    /// A page of the keys.
    Scan {
        /// Where it begins.
        cursor: u64,
        /// About how many.
        count: usize,
        /// Which to show.
        pattern: Option<Bytes>,
    },
}

/// What a query found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// A value, if there is one.
    Value(Option<Bytes>),
    /// Several values.
    Values(Vec<Option<Bytes>>),
    /// A value or an error for each key.
    Each(Vec<Result<Option<Bytes>, Refused>>),
    /// A number.
    Integer(i64),
    /// Unfiltered keys and the pattern. Matching happens later, so that it does not block the store.
    Page(Page, Option<Bytes>),
}

impl Query {
    /// Runs the query.
    pub fn find(self, store: &Store) -> Found {
        match self {
            Self::Value(key) => Found::Value(store.value(&key)),
            Self::Values(keys) => Found::Values(keys.iter().map(|key| store.value(key)).collect()),
            Self::Siblings(key) => Found::Values(store.value(&key).into_iter().map(Some).collect()),
            Self::Present(keys) => {
                Found::Integer(keys.iter().filter(|key| store.value(key).is_some()).count() as i64)
            }
            Self::Length(key) => Found::Integer(store.value(&key).map_or(0, |value| value.len()) as i64),
            Self::Count => Found::Integer(store.len() as i64),
            Self::Scan { cursor, count, pattern } => Found::Page(store.scan(cursor, count), pattern),
        }
    }
}

/// A failed request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Refused {
    /// Whether it took effect.
    pub outcome: Outcome,
    /// The failure category.
    pub obstacle: Obstacle,
    /// The error message.
    pub text: String,
}

/// The category of a request failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Too few nodes are reachable.
    Down,
    /// The cluster is overloaded or in transition.
    Busy,
    /// The key has several values, and one was wanted.
    Conflict,
    /// The store does not support the request.
    Unsuited,
}

/// Node status for INFO.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// How many keys there are here, as far as it is known.
    pub keys: u64,
    /// What the store holds here, in bytes, as far as it is known.
    pub bytes: u64,
    /// The name of the store-specific section.
    pub section: &'static str,
    /// The fields of that section.
    pub fields: Vec<(&'static str, String)>,
}
