//! The handle for compare-and-set.

use std::time::Duration;

use bytes::Bytes;
use quorate_storage::KeyspaceId;

use super::Handle;
use crate::store::{KeyspaceError, Store, StoreError};
use crate::types::keyspace::{Kind, Manner};
use crate::types::operation::{Action, Change, Done};

/// # Compare-and-set
impl Store {
    /// Returns a handle to a keyspace of linearizable registers with compare-and-set.
    ///
    /// # Errors
    ///
    /// Fails if the keyspace is not in [`Config::keyspaces`](crate::Config::keyspaces) or has another mode.
    pub fn consensus(&self, keyspace: KeyspaceId) -> Result<Consensus, KeyspaceError> {
        self.handle(keyspace, Kind::Plain(Manner::Consensus)).map(Consensus)
    }

    /// As [`consensus`](Self::consensus), for a keyspace with a name.
    ///
    /// # Errors
    ///
    /// As for [`consensus`](Self::consensus).
    pub fn consensus_named(&self, name: &str) -> Result<Consensus, KeyspaceError> {
        self.consensus(name.into())
    }
}

/// A handle to linearizable registers with compare-and-set (CASPaxos). For a replicated log, use
/// `quorate-raft`.
///
/// Cloning is cheap.
///
/// A change takes one round trip if this node made the previous one, and otherwise two or three. Contending
/// nodes take turns, with a backoff that grows with their number. A register records the latest change of
/// eight proposers; if more contend, some changes fail with
/// [`Error::Indeterminate`](crate::error::Error::Indeterminate).
///
/// One key takes at most about one change in each round trip. The
/// [manual](crate::manual::consistency#contention-on-a-consensus-key) gives the load at which calls begin to
/// time out.
///
/// ```
#[doc = include_str!("../doctest_setup.txt")]
/// let names = store.consensus(USERNAMES)?;
/// assert!(names.compare_and_set("alice", None, Some("user 1".into())).await?.applied);
/// let second = names.compare_and_set("alice", None, Some("user 2".into())).await?;
/// assert_eq!((second.applied, second.value), (false, Some("user 1".into())));
/// # Ok(()) }
/// ```
///
/// # Cancel safety
///
/// An operation that has started continues if its future is dropped, so its outcome is unknown.
#[doc(alias("CASPaxos", "Paxos", "lightweight transaction"))]
#[derive(Clone, Debug)]
pub struct Consensus(pub(crate) Handle);

impl Consensus {
    /// Returns the register's value, if any.
    ///
    /// # Errors
    ///
    /// See [`StoreError`]. A failed read is safe to retry.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Bytes>, StoreError> {
        Ok(self.change(key, Change::Read).await?.value)
    }

    /// Sets the value unconditionally.
    ///
    /// # Errors
    ///
    /// If [`StoreError::outcome`] is `Unknown`, the write may have taken effect or may do so later.
    pub async fn set(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<(), StoreError> {
        self.change(key, Change::Set(Some(value.into()))).await.map(drop)
    }

    /// Deletes the value.
    ///
    /// # Errors
    ///
    /// If [`StoreError::outcome`] is `Unknown`, the write may have taken effect or may do so later.
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<(), StoreError> {
        self.change(key, Change::Set(None)).await.map(drop)
    }

    /// Sets the value to `new` if it equals `expected`. `None` means absent.
    ///
    /// ```
    /// use quorate_quorum::{error::StoreError, keyspace::Consensus};
    ///
    /// /// Returns false if the name is taken.
    /// async fn claim(names: &Consensus) -> Result<bool, StoreError> {
    ///     let changed = names.compare_and_set("alice", None, Some("user 1".into())).await?;
    ///     Ok(changed.applied)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// As for [`set`](Self::set). A mismatch is not an error: check [`Changed::applied`].
    #[doc(alias("CAS", "compare_and_swap"))]
    pub async fn compare_and_set(
        &self,
        key: impl Into<Bytes>,
        expected: Option<Bytes>,
        new: Option<Bytes>,
    ) -> Result<Changed, StoreError> {
        self.change(key, Change::CompareAndSet { expected, new }).await
    }

    async fn change(&self, key: impl Into<Bytes>, change: Change) -> Result<Changed, StoreError> {
        Ok(match self.0.run(key, Action::Change(change)).await? {
            Done::Changed { applied, value } => Changed { applied, value },
            done => Changed { applied: true, value: done.single().unwrap_or_default() },
        })
    }
}

how!(Consensus);

/// The result of a compare-and-set.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Changed {
    /// Whether the comparison matched and the new value was set.
    pub applied: bool,
    /// The value after the operation.
    pub value: Option<Bytes>,
}
