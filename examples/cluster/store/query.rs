//! Read-only queries.

use bytes::Bytes;

use super::keyspace::{Entry, NEVER};
use super::{Found, Store};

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
    /// The time until a key expires; -1 if it does not, and -2 if it is absent.
    TimeToLive(Bytes, Unit),
    /// The Unix time at which a key expires; -1 if it does not, and -2 if it is absent.
    ExpireTime(Bytes, Unit),
    /// How many keys there are, including expired ones that are not freed yet.
    Count,
    /// A page of the keys.
    Scan {
        /// The cursor to start from.
        cursor: u64,
        /// The approximate number of keys.
        count: usize,
        /// The pattern that keys must match.
        pattern: Option<Bytes>,
    },
}

/// The unit of a time in a command or reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Replies are rounded to the nearest second.
    Seconds,
    /// The store's resolution.
    Milliseconds,
}

impl Query {
    /// Whether the result depends on a key that has expired by `clock` (Unix milliseconds), but not yet by
    /// the store's clock. Only a log entry may expire it: another node's clock may be behind this one's.
    pub fn needs_fresh_time(&self, store: &Store, clock: u64) -> bool {
        let is_due = |entry: &Entry| (store.now..clock).contains(&entry.deadline);
        let key_is_due = |key: &Bytes| store.live(key).is_some_and(is_due);
        store.has_expired_keys(clock)
            && match self {
                Self::Value(key) | Self::Siblings(key) | Self::Length(key) => key_is_due(key),
                Self::TimeToLive(key, _) | Self::ExpireTime(key, _) => key_is_due(key),
                Self::Values(keys) | Self::Present(keys) => keys.iter().any(key_is_due),
                Self::Scan { .. } => true,
                Self::Count => false,
            }
    }

    /// Runs the query. The store's clock decides which keys exist. A time to live is counted from `clock`, if
    /// that is later.
    pub fn find(self, store: &Store, clock: u64) -> Found {
        let expiry = |key: &Bytes, since: u64, unit| {
            let millis = match store.live(key) {
                None => return Found::Integer(-2),
                Some(entry) if entry.deadline == NEVER => return Found::Integer(-1),
                Some(entry) => entry.deadline.saturating_sub(since),
            };
            Found::Integer(if unit == Unit::Seconds { (millis + 500) / 1000 } else { millis } as i64)
        };
        match self {
            Self::Value(key) => Found::Value(store.value(&key)),
            Self::Values(keys) => Found::Values(keys.iter().map(|key| store.value(key)).collect()),
            Self::Siblings(key) => Found::Values(store.value(&key).into_iter().map(Some).collect()),
            Self::Present(keys) => {
                Found::Integer(keys.iter().filter(|key| store.live(key).is_some()).count() as i64)
            }
            Self::Length(key) => {
                Found::Integer(store.live(&key).map_or(0, |entry| entry.value().len()) as i64)
            }
            Self::TimeToLive(key, unit) => expiry(&key, clock.max(store.now), unit),
            Self::ExpireTime(key, unit) => expiry(&key, 0, unit),
            Self::Count => Found::Integer(store.len() as i64),
            Self::Scan { cursor, count, pattern } => Found::Page(store.scan(cursor, count), pattern),
        }
    }
}
