//! The handle for observed-remove sets.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::store::StoreError;
use crate::store::handle::Handle;
use crate::types::crdt::{Members, Update};
use crate::types::level::Level;

/// A handle to a keyspace of observed-remove sets. Cloning is cheap.
///
/// A removal affects only the additions that its caller has read, so a concurrent addition of the same member
/// wins.
///
/// ```
#[doc = include_str!("../doctest_setup.txt")]
/// let carts = store.set("carts")?;
/// carts.add("alice", "book").await?;
///
/// let paid = carts.get("alice").await?;
/// carts.add("alice", "pen").await?; // Another device, during the checkout.
/// carts.remove_observed("alice", &paid).await?;
/// assert_eq!(carts.get("alice").await?.to_vec(), ["pen"]);
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// If [`StoreError::outcome`] is `Unknown`, the update may have taken effect or may do so later. Repeating it
/// loses nothing, but the first attempt can still arrive when its node returns. It then
/// [brings back](crate::manual::data_types#a-late-update) an entry that was removed meanwhile.
///
/// # Cancel safety
///
/// An update that has started continues if its future is dropped, so its outcome is unknown.
#[doc(alias("OR-set", "ORSWOT", "add-wins set"))]
#[derive(Clone, Debug)]
pub struct Set(pub(crate) Handle);

impl Set {
    /// Returns the members of the key's set. A key that was never written has none.
    ///
    /// # Errors
    ///
    /// See [`StoreError`]. A failed read is safe to retry.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Members, StoreError> {
        self.0.read_state(key.into(), Members::from_bytes).await
    }

    /// Adds a member.
    ///
    /// # Errors
    ///
    /// [`Refusal::TooLarge`](crate::error::Refusal::TooLarge) if the set would exceed
    /// `Config::record_bytes_max`.
    #[doc(alias = "insert")]
    pub async fn add(&self, key: impl Into<Bytes>, member: impl Into<Bytes>) -> Result<(), StoreError> {
        self.0.update(key.into(), Update::add(member)).await
    }

    /// Reads the set, and removes the member if it is there.
    ///
    /// # Errors
    ///
    /// As for a read and an update. The timeout applies to both together.
    pub async fn remove(&self, key: impl Into<Bytes>, member: impl AsRef<[u8]>) -> Result<(), StoreError> {
        let started = Instant::now();
        let key = key.into();
        let member = Bytes::copy_from_slice(member.as_ref());
        let observed = Members(self.0.read_entry(key.clone(), &member).await?);
        self.0.remaining(started).update(key, Update::remove_members(&observed)).await
    }

    /// Removes the members that a read of this key has returned. A member that was added again since then
    /// stays.
    ///
    /// # Errors
    ///
    /// As for any [update](Self#errors).
    #[doc(alias("clear", "delete"))]
    pub async fn remove_observed(&self, key: impl Into<Bytes>, observed: &Members) -> Result<(), StoreError> {
        self.0.update(key.into(), Update::remove_members(observed)).await
    }
}

how!(Set, levels);
