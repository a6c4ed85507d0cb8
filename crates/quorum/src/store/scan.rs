//! Paged key scans: a listing of candidate keys, then an ordinary read of each.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use bytes::Bytes;
use quorate_storage::Key;
use tokio::time::Instant;

#[cfg(feature = "consensus")]
use super::Consensus;
use super::commands::Command;
use super::handle::Handle;
use super::{Causal, LastWriter, Register, Siblings, StoreError};
use crate::{Action, Context, Done};

/// One page of a key scan.
///
/// A scan returns keys in byte order, each at most once. Each value is read as by a single read through the same handle.
/// It is not a snapshot: keys that are written or deleted meanwhile may or may not appear. A session orders the values
/// that a scan returns, but does not make it find keys that its consistency level misses.
///
/// Any member may hold keys of any range, so a page needs answers from all members, except as many as the read level
/// lets a key's replicas be down. The zone levels count as `QUORUM` for that.
///
/// ```
#[doc = include_str!("doctest_setup.txt")]
/// let profiles = store.last_writer(PROFILES)?;
/// for name in ["carol", "alice", "bob"] {
///     profiles.put(name, "user").await?;
/// }
/// let (mut names, mut next) = (Vec::new(), Some("".into()));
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
    /// Keys and values. A page can be short or empty before the end, if it covers deleted keys or large values.
    pub entries: Vec<(Bytes, V)>,
    /// Where the next page starts, or `None` at the end of the keyspace.
    pub next: Option<Bytes>,
}

/// Generates a handle's `scan`.
macro_rules! scan {
    ($handle:ident, $value:ty, $read:expr, $found:expr) => {
        impl $handle {
            /// Returns up to `limit` keys and their values, starting at `from` inclusive. `limit` is clamped to between
            /// 1 and 1,000. [`Page`] has an example and the guarantees.
            ///
            /// # Errors
            ///
            /// As for a read. The timeout applies to the whole page, which is safe to request again.
            pub async fn scan(
                &self,
                from: impl Into<Bytes>,
                limit: usize,
            ) -> Result<Page<$value>, StoreError> {
                self.0.scan(from.into(), limit, $read(self.0.read), $found).await
            }
        }
    };
}

scan!(Causal, Siblings, |level| Action::Read { level }, |values: Vec<_>, context| {
    (!values.is_empty()).then_some(Siblings { values, context })
});
scan!(LastWriter, Bytes, |level| Action::Read { level }, |mut values, _| values.pop());
scan!(Register, Bytes, |_| Action::ReadRegister, |mut values, _| values.pop());
#[cfg(feature = "consensus")]
scan!(Consensus, Bytes, |_| Action::Change(crate::Change::Read), |mut values, _| values.pop());

impl Handle {
    async fn scan<V>(
        &self,
        from: Bytes,
        limit: usize,
        read: Action,
        found: fn(Vec<Bytes>, Context) -> Option<V>,
    ) -> Result<Page<V>, StoreError> {
        let started = Instant::now();
        // No key is longer, so the rest cannot affect the order.
        let from = Key::new(self.keyspace, from.slice(..from.len().min(Key::BYTES_MAX + 1)));
        let list = |reply| Command::List { from, limit, level: self.read, within: self.within, reply };
        let (keys, next) = self.store.command(list).await?;
        let mut entries = Vec::with_capacity(keys.len());
        for keys in keys.chunks(READS_MAX) {
            let handle = Self { within: self.within.saturating_sub(started.elapsed()), ..self.clone() };
            let reads = keys.iter().map(|key| Box::pin(handle.run(key.clone(), read.clone())));
            for (key, done) in keys.iter().zip(join(reads).await) {
                let value = match done? {
                    Done::Read { values, context } => found(values, context),
                    done => found(done.single().into_iter().flatten().collect(), Context::default()),
                };
                entries.extend(value.map(|value| (key.clone(), value)));
            }
        }
        Ok(Page { entries, next })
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
