//! The handles of causal, last-writer-wins and register keyspaces.

use std::time::Duration;

use bytes::Bytes;

use super::handle::Handle;
use super::{Session, StoreError};
use crate::types::level::{Level, Sloppy};
use crate::types::operation::{Action, Conflict, Context, Done};

pub(super) mod consensus;

/// A handle to a causal keyspace, which keeps concurrent writes as siblings. Cloning is cheap.
///
/// ```
#[doc = include_str!("doctest_setup.txt")]
/// let carts = store.causal(CARTS)?;
/// carts.put("alice", "book", &Context::default()).await?;
/// carts.put("alice", "pen", &Context::default()).await?;
/// let cart = carts.get("alice").await?;
/// assert_eq!(cart.values.len(), 2);
///
/// // A write with the read's context replaces both siblings.
/// carts.put("alice", "book, pen", &cart.context).await?;
/// assert_eq!(carts.get("alice").await?.single()?, Some("book, pen".into()));
/// # Ok(()) }
/// ```
///
/// # Cancel safety
///
/// An operation that has started continues if its future is dropped, so its outcome is unknown. Its session
/// does not record it, so later reads may miss it. Use [`within`](Self::within) for timeouts, which updates
/// the session.
#[doc(alias("dotted version vector", "multi-value register"))]
#[derive(Clone, Debug)]
pub struct Causal(pub(crate) Handle);

impl Causal {
    /// Returns the key's values and the context for replacing them.
    ///
    /// ```
    /// use quorate_quorum::{error::StoreError, keyspace::Causal};
    ///
    /// async fn print_cart(carts: &Causal) -> Result<(), StoreError> {
    ///     // Concurrent writes leave one value each.
    ///     for value in carts.get("alice").await?.values {
    ///         println!("{value:?}");
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`StoreError`]. A failed read is safe to retry.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Siblings, StoreError> {
        let done = self.0.run(key, Action::Read { level: self.0.read }).await?;
        Ok(match done {
            Done::Read { values, context } => Siblings { values, context },
            _ => Siblings::default(),
        })
    }

    /// Writes a value that replaces the versions in `context`. With [`Context::default`] it replaces nothing.
    ///
    /// Returns a context for writing again without a read. That context does not cover siblings that
    /// `context` missed. If the same replica versioned such a sibling, it does not cover this write either;
    /// read the key to replace them all.
    ///
    /// ```
    /// use quorate_quorum::{error::StoreError, keyspace::Causal};
    ///
    /// async fn empty_cart(carts: &Causal) -> Result<(), StoreError> {
    ///     let cart = carts.get("alice").await?;
    ///     // It replaces the values that were read. A concurrent write stays as a sibling.
    ///     carts.put("alice", "[]", &cart.context).await?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// If [`StoreError::outcome`] is `Unknown`, the write may have taken effect or may do so later.
    pub async fn put(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        context: &Context,
    ) -> Result<Context, StoreError> {
        self.write(key, Some(value.into()), context).await
    }

    /// Deletes the versions in `context`. Concurrent writes remain.
    ///
    /// # Errors
    ///
    /// If [`StoreError::outcome`] is `Unknown`, the write may have taken effect or may do so later.
    pub async fn delete(&self, key: impl Into<Bytes>, context: &Context) -> Result<Context, StoreError> {
        self.write(key, None, context).await
    }

    /// Writes to a [sloppy quorum](Sloppy). Returns the number of replicas that hold the write and the number
    /// of nodes that hold it as a hint.
    ///
    /// Unlike a [`LastWriter`] write, it needs one reachable replica to assign the version. Reads may miss it
    /// until the hints are delivered.
    ///
    /// # Errors
    ///
    /// If [`StoreError::outcome`] is `Unknown`, the write may have taken effect or may do so later.
    pub async fn put_sloppy(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        context: &Context,
        sloppy: Sloppy,
    ) -> Result<(usize, usize), StoreError> {
        self.0.put_sloppy(key, Some(value.into()), context.clone(), sloppy).await
    }

    async fn write(
        &self,
        key: impl Into<Bytes>,
        value: Option<Bytes>,
        context: &Context,
    ) -> Result<Context, StoreError> {
        let action = Action::Put { level: self.0.write, value, context: context.clone() };
        Ok(match self.0.run(key, action).await? {
            Done::Written { context, .. } => context,
            _ => Context::default(),
        })
    }
}

how!(Causal, sessions);

/// The result of a causal read.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Siblings {
    /// The values: empty if the key is absent, several after concurrent writes.
    pub values: Vec<Bytes>,
    /// The context for a write that replaces these values.
    pub context: Context,
}

impl Siblings {
    /// Returns the only value, or `None` if the key is absent.
    ///
    /// # Errors
    ///
    /// Returns a [`Conflict`] with the siblings if there are several.
    pub fn single(self) -> Result<Option<Bytes>, Conflict> {
        Done::Read { values: self.values, context: self.context }.single()
    }
}

/// A handle to a last-writer-wins keyspace. Cloning is cheap.
///
/// [`Manner::LastWriter`](crate::keyspace::Manner::LastWriter) describes the effects of clock skew.
///
/// ```
#[doc = include_str!("doctest_setup.txt")]
/// let profiles = store.last_writer(PROFILES)?.writing_at(Level::ALL).reading_at(Level::ONE);
/// profiles.put("alice", "admin").await?;
/// assert_eq!(profiles.get("alice").await?, Some("admin".into()));
/// profiles.delete("alice").await?;
/// assert_eq!(profiles.get("alice").await?, None);
/// # Ok(()) }
/// ```
///
/// # Cancel safety
///
/// An operation that has started continues if its future is dropped, so its outcome is unknown. Its session
/// does not record it, so it may win over the session's next write. Use [`within`](Self::within) for
/// timeouts, which updates the session.
#[doc(alias("LWW", "last write wins"))]
#[derive(Clone, Debug)]
pub struct LastWriter(pub(crate) Handle);

impl LastWriter {
    /// Returns the key's value, if any.
    ///
    /// ```
    /// use quorate_quorum::{error::StoreError, keyspace::LastWriter};
    ///
    /// async fn is_admin(profiles: &LastWriter) -> Result<bool, StoreError> {
    ///     let role = profiles.get("alice").await?;
    ///     Ok(role.is_some_and(|role| role == "admin"))
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`StoreError`]. A failed read is safe to retry.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Bytes>, StoreError> {
        let done = self.0.run(key, Action::Read { level: self.0.read }).await?;
        // A last-writer key has no siblings.
        Ok(done.single().unwrap_or_default())
    }

    /// Writes a value.
    ///
    /// ```
    /// use quorate_quorum::{error::StoreError, keyspace::LastWriter};
    ///
    /// async fn promote(profiles: &LastWriter) -> Result<(), StoreError> {
    ///     profiles.put("alice", "admin").await
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// If [`StoreError::outcome`] is `Unknown`, the write may have taken effect or may do so later.
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<(), StoreError> {
        self.write(key, Some(value.into())).await
    }

    /// Writes a value that expires after `ttl`, which is between a millisecond and 100 years. A later write
    /// replaces the value and its expiry, so writing it again renews it.
    ///
    /// An expired value reads as absent, and its space is freed. The
    /// [manual](crate::manual::data_types#time-to-live) gives the effects of clock skew.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate_quorum::{error::StoreError, keyspace::LastWriter};
    ///
    /// async fn sign_in(sessions: &LastWriter) -> Result<(), StoreError> {
    ///     sessions.put_with_ttl("3f9a", "alice", Duration::from_secs(1800)).await
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// As for [`put`](Self::put).
    #[doc(alias("TTL", "time to live", "expire"))]
    pub async fn put_with_ttl(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        ttl: Duration,
    ) -> Result<(), StoreError> {
        self.0.run(key, Action::put_with_ttl(self.0.write, value.into(), ttl)).await.map(drop)
    }

    /// Deletes the value.
    ///
    /// ```
    /// use quorate_quorum::{error::StoreError, keyspace::LastWriter};
    ///
    /// async fn remove(profiles: &LastWriter) -> Result<(), StoreError> {
    ///     profiles.delete("alice").await
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// As for [`put`](Self::put).
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<(), StoreError> {
        self.write(key, None).await
    }

    /// Writes to a [sloppy quorum](Sloppy). Returns the number of replicas that hold the write and the number
    /// of nodes that hold it as a hint.
    ///
    /// No replica needs to be reachable. Reads may miss the write until the hints are delivered.
    ///
    /// # Errors
    ///
    /// If [`StoreError::outcome`] is `Unknown`, the write may have taken effect or may do so later.
    pub async fn put_sloppy(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        sloppy: Sloppy,
    ) -> Result<(usize, usize), StoreError> {
        self.0.put_sloppy(key, Some(value.into()), Context::default(), sloppy).await
    }

    async fn write(&self, key: impl Into<Bytes>, value: Option<Bytes>) -> Result<(), StoreError> {
        let action = Action::Put { level: self.0.write, value, context: Context::default() };
        self.0.run(key, action).await.map(drop)
    }
}

how!(LastWriter, sessions);

/// A handle to linearizable read/write registers (the ABD algorithm). Cloning is cheap.
///
/// A read usually takes one round trip to a quorum, and a write takes two. Contention blocks neither. For
/// compare-and-set, use [`Consensus`](super::Consensus).
///
/// ```
#[doc = include_str!("doctest_setup.txt")]
/// let flags = store.register(FLAGS)?;
/// flags.write("checkout", "on").await?;
/// assert_eq!(flags.read("checkout").await?, Some("on".into()));
/// # Ok(()) }
/// ```
///
/// # Cancel safety
///
/// An operation that has started continues if its future is dropped, so its outcome is unknown.
#[doc(alias("ABD", "linearizable", "atomic register"))]
#[derive(Clone, Debug)]
pub struct Register(pub(crate) Handle);

impl Register {
    /// Returns the register's value, if any.
    ///
    /// ```
    /// use quorate_quorum::{error::StoreError, keyspace::Register};
    ///
    /// async fn is_checkout_on(flags: &Register) -> Result<bool, StoreError> {
    ///     Ok(flags.read("checkout").await?.is_some_and(|flag| flag == "on"))
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`StoreError`]. A failed read is safe to retry.
    pub async fn read(&self, key: impl Into<Bytes>) -> Result<Option<Bytes>, StoreError> {
        let done = self.0.run(key, Action::ReadRegister).await?;
        Ok(done.single().unwrap_or_default())
    }

    /// Writes a value.
    ///
    /// ```
    /// use quorate_quorum::{error::StoreError, keyspace::Register};
    ///
    /// /// After this returns `Ok`, no read on any node sees an earlier value.
    /// async fn stop_checkout(flags: &Register) -> Result<(), StoreError> {
    ///     flags.write("checkout", "off").await
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// If [`StoreError::outcome`] is `Unknown`, the write may have taken effect or may do so later.
    pub async fn write(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<(), StoreError> {
        self.0.run(key, Action::WriteRegister { value: Some(value.into()) }).await.map(drop)
    }

    /// Deletes the value.
    ///
    /// # Errors
    ///
    /// If [`StoreError::outcome`] is `Unknown`, the write may have taken effect or may do so later.
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<(), StoreError> {
        self.0.run(key, Action::WriteRegister { value: None }).await.map(drop)
    }
}

how!(Register);
