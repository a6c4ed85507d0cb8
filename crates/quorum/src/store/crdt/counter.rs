//! The handle for counters.

use std::time::Duration;

use bytes::Bytes;

use crate::store::StoreError;
use crate::store::handle::Handle;
use crate::types::crdt::{Update, count_from_bytes};
use crate::types::level::Level;

/// A handle to a keyspace of signed counters. Cloning is cheap.
///
/// Any replica can apply an increment, so concurrent increments do not wait for each other. A counter cannot
/// enforce a limit, such as a stock that must not fall below zero; use compare-and-set for that.
///
/// ```
#[doc = include_str!("../doctest_setup.txt")]
/// let views = store.counter("views")?;
/// views.increment("home", 5).await?;
/// views.increment("home", -2).await?;
/// assert_eq!(views.get("home").await?, 3);
/// # Ok(()) }
/// ```
///
/// # Cancel safety
///
/// An increment that has started continues if its future is dropped, so its outcome is unknown.
#[derive(Clone, Debug)]
pub struct Counter(pub(crate) Handle);

impl Counter {
    /// Returns the sum of the key's increments. It is zero for a key that was never written.
    ///
    /// # Errors
    ///
    /// [`StoreError::Codec`] while the sum does not fit an `i64`. Any failed read is safe to retry.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<i64, StoreError> {
        self.0.read_state(key.into(), count_from_bytes).await
    }

    /// Adds `amount`, which may be negative. Each call counts at most once.
    ///
    /// # Errors
    ///
    /// If [`StoreError::outcome`] is `NotDone`, the increment does not count, and a retry is safe. If it is
    /// `Unknown`, the increment counts once or not at all, and no read can tell which. A retry may then count
    /// it twice.
    #[doc(alias("add", "decrement"))]
    pub async fn increment(&self, key: impl Into<Bytes>, amount: i64) -> Result<(), StoreError> {
        self.0.update(key.into(), Update::increment(amount)).await
    }
}

how!(Counter, levels);
