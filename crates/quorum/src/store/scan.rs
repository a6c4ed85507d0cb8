//! Paged key scans: a listing of candidate keys, then a read of each. The listing has the replicas' small
//! records, so those reads send no message unless the replicas differ.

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
use super::remote::protocol::{PageEntry, Request, Response, encoded_len};
use super::{Causal, LastWriter, Register, Siblings, Store, StoreError};
use crate::replication::scan::listing::{Candidate, Keys, Wanted};
use crate::types::crdt::{Fields, Members, count_from_bytes};
use crate::types::keyspace::Manner;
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

/// The keys of a page, and the start of the next one.
type ReadPage = (Vec<PageEntry>, Option<Bytes>);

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
        let (page, next) = match self.ask_for_page(&range, limit).await? {
            Some(page) => page,
            None => self.after(started).read_page(&range, limit, None).await?,
        };
        let unread = Vec::from_iter(
            page.iter().filter(|(_, done)| done.is_none()).map(|(key, _)| (key.clone(), None)),
        );
        let mut unread = unread.into_iter();
        let mut read = Vec::new();
        while unread.len() > 0 {
            read.extend(self.after(started).read_some(&mut unread).await?);
        }
        let mut read = read.into_iter().map(|(_, done)| done);
        let mut entries = Vec::with_capacity(page.len());
        for (key, done) in page {
            let done = done.or_else(|| read.next());
            entries.extend(done.and_then(found).map(|value| (key, value)));
        }
        let next = next.filter(|next| range.contains(next));
        Ok(RangePage { entries, rest: next.map(|next| range.starting_at(next)) })
    }

    /// Has a node read a client's page. Returns `None` for a local handle, if the node cannot do that, and in a
    /// session, whose token each read needs and advances.
    async fn ask_for_page(&self, range: &KeyRange, limit: usize) -> Result<Option<ReadPage>, StoreError> {
        let (Backend::Remote(client), None) = (&self.backend, &self.session) else { return Ok(None) };
        let request = Request::Page {
            kind: self.kind,
            from: Key::new(self.keyspace, shortened(range.start())),
            end: range.end.as_ref().map(shortened),
            limit: u32::try_from(limit).unwrap_or(u32::MAX),
            level: self.read,
        };
        let extract = |response| match response {
            Response::Page { entries, next } => Some((entries, next)),
            _ => None,
        };
        client.call_if_known(&request, self.within, extract).await
    }

    /// Lists a page, and reads its keys.
    ///
    /// A client's page has a `bytes_max`. Its reads end when the results fill that, or when they have taken half
    /// of their time. The client reads the rest, and may have more time than it gave this call.
    pub(super) async fn read_page(
        &self,
        range: &KeyRange,
        limit: usize,
        bytes_max: Option<usize>,
    ) -> Result<ReadPage, StoreError> {
        let started = Instant::now();
        let (mut keys, next) = self.list(range, limit).await?;
        keys.retain(|(key, _)| range.contains(key));
        let mut entries = Vec::with_capacity(keys.len());
        let mut keys = keys.into_iter();
        let mut bytes = 0;
        let mut is_full = false;
        let mut is_late = false;
        let listed = Instant::now();
        let patience = self.after(started).within / 2;
        while keys.len() > 0 && !is_full && !is_late {
            for (key, done) in self.after(started).read_some(&mut keys).await? {
                if let Some(bytes_max) = bytes_max {
                    bytes += key.len() + encoded_len(&done);
                    is_full = bytes > bytes_max;
                }
                entries.push((key, (!is_full).then_some(done)));
            }
            is_late = bytes_max.is_some() && listed.elapsed() >= patience;
        }
        entries.extend(keys.map(|(key, _)| (key, None)));
        Ok((entries, next))
    }

    /// This handle, with the part of the page's timeout that remains.
    fn after(&self, started: Instant) -> Self {
        Self { within: self.within.saturating_sub(started.elapsed()), ..self.clone() }
    }

    /// Reads the next [`READS_MAX`] keys.
    async fn read_some(
        &self,
        keys: &mut impl Iterator<Item = Candidate>,
    ) -> Result<Vec<(Bytes, Done)>, StoreError> {
        let read = match self.kind.manner() {
            Manner::Causal | Manner::LastWriter => Action::Read { level: self.read },
            Manner::Register => Action::ReadRegister,
            Manner::Consensus => Action::Change(Change::Read),
        };
        let mut reads = Vec::new();
        for (key, agreed) in keys.take(READS_MAX) {
            let reading = self.run_with(key.clone(), read.clone(), agreed);
            reads.push(Box::pin(async move { Ok((key, reading.await?)) }));
        }
        join(reads.into_iter()).await.into_iter().collect()
    }

    async fn list(&self, range: &KeyRange, limit: usize) -> Result<Keys, StoreError> {
        let from = Key::new(self.keyspace, shortened(range.start()));
        match &self.backend {
            Backend::Local(store) => {
                let reads_end = range.end.as_ref().map(shortened);
                store.list(Wanted { from, limit, reads_end, level: self.read }, self.within).await
            }
            Backend::Remote(client) => {
                let limit = u32::try_from(limit).unwrap_or(u32::MAX);
                let request = Request::List { kind: self.kind, from, limit, level: self.read };
                let extract = |response| match response {
                    Response::Listed { keys, next } => {
                        Some((keys.into_iter().map(|key| (key, None)).collect(), next))
                    }
                    _ => None,
                };
                client.call(&request, self.within, extract).await.map_err(|failed| failed.error)
            }
        }
    }
}

impl Store {
    pub(super) async fn list(&self, wanted: Wanted, within: Duration) -> Result<Keys, StoreError> {
        let (_, within) = self.running_within(within).await?;
        self.command(|reply| Command::List { wanted, within, reply }).await
    }
}

/// Cuts the bound of a range. No key is longer, so the rest cannot affect the order.
fn shortened(bound: &Bytes) -> Bytes {
    bound.slice(..bound.len().min(Key::BYTES_MAX + 1))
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
