//! Paged key scans: a listing of candidate keys, then an ordinary read of each.

mod range;

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use quorate_storage::Key;
use tokio::time::Instant;

pub use self::range::{KeyRange, RangePage};
use super::Consensus;
use super::commands::Command;
use super::crdt::{Counter, Map, Set, decode_state};
use super::handle::{Backend, Handle};
use super::remote::protocol::{Request, Response};
use super::{Causal, LastWriter, Register, Siblings, Store, StoreError};
use crate::replication::scan::listing::Keys;
use crate::types::crdt::{Fields, Members, count_from_bytes};
use crate::types::keyspace::Manner;
use crate::types::level::Level;
use crate::types::operation::{Action, Change, Done};

/// One page of a key scan.
///
/// A scan returns keys in byte order, each at most once. Each value is read as by a single read through the
/// same handle. It is not a snapshot: keys that are written or deleted meanwhile may or may not appear. A
/// session orders the values that a scan returns, but does not make it find keys that its consistency level
/// misses.
///
/// Any member may hold keys of any range, so a page needs answers from all members, except as many as the
/// read level lets a key's replicas be down. The zone levels count as `QUORUM` for that.
///
/// ```
#[doc = include_str!("doctest_setup.txt")]
/// let profiles = store.last_writer(PROFILES)?;
/// for name in ["carol", "alice", "bob"] {
///     profiles.put(name, "user").await?;
/// }
/// let mut names = Vec::new();
/// let mut next = Some("".into());
/// while let Some(from) = next {
///     let page = profiles.scan(from, 2).await?;
///     names.extend(page.entries.into_iter().map(|(name, _role)| name));
///     next = page.next;
/// }
/// assert_eq!(names, ["alice", "bob", "carol"]);
/// # Ok(()) }
/// ```
#[doc(alias("list keys", "range scan", "pagination"))]
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Page<V> {
    /// Keys and values. A page can be short or empty before the end, if it covers deleted keys or large
    /// values.
    pub entries: Vec<(Bytes, V)>,
    /// Where the next page starts, or `None` at the end of the keyspace.
    pub next: Option<Bytes>,
}

/// Generates a handle's `scan_range`.
macro_rules! scan_range {
    ($handle:ident, $value:ty, $found:expr) => {
        impl $handle {
            /// Returns up to `limit` keys of a range or prefix, and their values. `limit` is clamped to
            /// between 1 and 1,000. [`KeyRange`] has an example.
            ///
            /// # Errors
            ///
            /// As for a read. The timeout applies to the whole page, which is safe to request again.
            #[doc(alias = "scan_prefix")]
            pub async fn scan_range(
                &self,
                range: impl Into<KeyRange>,
                limit: usize,
            ) -> Result<RangePage<$value>, StoreError> {
                self.0.scan(range.into(), limit, $found).await
            }
        }
    };
}

/// Generates a handle's `scan` and `scan_range`.
macro_rules! scan {
    ($handle:ident, $value:ty, $found:expr) => {
        scan_range!($handle, $value, $found);

        impl $handle {
            /// Returns up to `limit` keys and their values, from `from` inclusive to the end of the keyspace.
            /// For a prefix, use [`scan_range`](Self::scan_range). `limit` is clamped to between 1 and 1,000.
            /// [`Page`] has an example and the guarantees.
            ///
            /// # Errors
            ///
            /// As for a read. The timeout applies to the whole page, which is safe to request again.
            pub async fn scan(
                &self,
                from: impl Into<Bytes>,
                limit: usize,
            ) -> Result<Page<$value>, StoreError> {
                let page = self.scan_range(from.into().., limit).await?;
                Ok(Page { entries: page.entries, next: page.rest.map(|rest| rest.start().clone()) })
            }
        }
    };
}

scan!(Causal, Siblings, |done| match done {
    Done::Read { values, context } if !values.is_empty() => Some(Siblings { values, context }),
    _ => None,
});
scan!(LastWriter, Bytes, only_value);
scan!(Register, Bytes, only_value);
scan!(Consensus, Bytes, only_value);
scan_range!(Set, Members, |done| Members::from_bytes(only_value(done)?).ok().filter(|set| !set.is_empty()));
scan_range!(Map, Fields, |done| Fields::from_bytes(only_value(done)?).ok().filter(|map| !map.is_empty()));
// A sum that does not fit fails only its own entry.
scan_range!(Counter, Result<i64, StoreError>, |done| {
    Some(decode_state(done, count_from_bytes)).filter(|count| *count != Ok(0))
});

fn only_value(done: Done) -> Option<Bytes> {
    done.single().unwrap_or_default()
}

impl Handle {
    /// `found` returns `None` for a key that has no value.
    async fn scan<V>(
        &self,
        range: KeyRange,
        limit: usize,
        found: fn(Done) -> Option<V>,
    ) -> Result<RangePage<V>, StoreError> {
        let started = Instant::now();
        let (mut keys, next) = self.list(range.start(), limit).await?;
        keys.retain(|key| range.contains(key));
        let read = match self.kind.manner() {
            Manner::Causal | Manner::LastWriter => Action::Read { level: self.read },
            Manner::Register => Action::ReadRegister,
            Manner::Consensus => Action::Change(Change::Read),
        };
        let mut entries = Vec::with_capacity(keys.len());
        for keys in keys.chunks(READS_MAX) {
            let handle = Self { within: self.within.saturating_sub(started.elapsed()), ..self.clone() };
            let reads = keys.iter().map(|key| Box::pin(handle.run(key.clone(), read.clone())));
            for (key, done) in keys.iter().zip(join(reads).await) {
                entries.extend(found(done?).map(|value| (key.clone(), value)));
            }
        }
        let next = next.filter(|next| range.contains(next));
        Ok(RangePage { entries, rest: next.map(|next| range.starting_at(next)) })
    }

    async fn list(&self, from: &Bytes, limit: usize) -> Result<Keys, StoreError> {
        // No key is longer, so the rest cannot affect the order.
        let from = Key::new(self.keyspace, from.slice(..from.len().min(Key::BYTES_MAX + 1)));
        match &self.backend {
            Backend::Local(store) => store.list(from, limit, self.read, self.within).await,
            Backend::Remote(client) => {
                let limit = u32::try_from(limit).unwrap_or(u32::MAX);
                let request = Request::List { kind: self.kind, from, limit, level: self.read };
                let extract = |response| match response {
                    Response::Listed { keys, next } => Some((keys, next)),
                    _ => None,
                };
                client.call(&request, self.within, extract).await.map_err(|failed| failed.error)
            }
        }
    }
}

impl Store {
    pub(super) async fn list(
        &self,
        from: Key,
        limit: usize,
        level: Level,
        within: Duration,
    ) -> Result<Keys, StoreError> {
        let (_, within) = self.running_within(within).await?;
        self.command(|reply| Command::List { from, limit, level, within, reply }).await
    }
}

/// Runs futures concurrently and returns their outputs in order.
async fn join<F: Future>(futures: impl Iterator<Item = Pin<Box<F>>>) -> Vec<F::Output> {
    let mut all: Vec<_> = futures.map(|future| (future, Poll::Pending)).collect();
    poll_fn(|cx| {
        for (future, output) in all.iter_mut().filter(|(_, output)| output.is_pending()) {
            *output = future.as_mut().poll(cx);
        }
        if all.iter().all(|(_, output)| output.is_ready()) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    all.into_iter()
        .filter_map(|(_, output)| if let Poll::Ready(output) = output { Some(output) } else { None })
        .collect()
}

/// How many of a page's reads run at once.
const READS_MAX: usize = 64;
