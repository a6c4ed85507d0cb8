//! What answers the requests.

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

/// A question to the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    /// The value of a key.
    Value(Bytes),
    /// The values of several, in order.
    Values(Vec<Bytes>),
    /// All values that a key has: several, if they were written concurrently and the store keeps such.
    Siblings(Bytes),
    /// How many of these are there; one named twice counts twice.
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
    /// Several.
    Values(Vec<Option<Bytes>>),
    /// Several, some of which have an error in their place.
    Each(Vec<Result<Option<Bytes>, Refused>>),
    /// A number.
    Integer(i64),
    /// Keys, before the pattern was asked, which takes too long to do while the store stands still.
    Page(Page, Option<Bytes>),
}

impl Query {
    /// Looks it up.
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

/// A request that was not answered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Refused {
    /// Whether it took effect.
    pub outcome: Outcome,
    /// What stands in its way.
    pub obstacle: Obstacle,
    /// Why.
    pub text: String,
}

/// What stands in the way of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// There is no cluster to ask, or too little of it.
    Down,
    /// The cluster is busy or in change.
    Busy,
    /// The key has several values, and one was wanted.
    Conflict,
    /// The store does no such thing, now or later.
    Unsuited,
}

/// What a node knows of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// How many keys there are here, as far as it is known.
    pub keys: u64,
    /// What the store holds here, in bytes, as far as it is known.
    pub bytes: u64,
    /// What the section of the store's own is called.
    pub section: &'static str,
    /// What it tells.
    pub fields: Vec<(&'static str, String)>,
}
