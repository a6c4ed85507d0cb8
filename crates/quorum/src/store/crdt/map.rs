//! The handle for observed-remove maps.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::store::StoreError;
use crate::store::handle::Handle;
use crate::types::crdt::{Fields, Update};
use crate::types::level::Level;

/// A handle to a keyspace of observed-remove maps. Cloning is cheap.
///
/// Writes to different fields of one key do not conflict. A write wins over a concurrent removal of its
/// field. Concurrent writes to one field leave [one value each](Fields::get_all), of which [`Fields::get`]
/// returns the latest.
///
/// ```
#[doc = include_str!("../doctest_setup.txt")]
/// let orders = store.map("orders")?;
/// orders.insert("alice", "book", "1").await?;
/// orders.insert("alice", "pen", "1").await?;
/// orders.insert("alice", "book", "2").await?;
/// orders.remove("alice", "pen").await?;
///
/// let order = orders.get("alice").await?;
/// assert_eq!(order.get_all("book"), ["2"]);
/// assert_eq!(order.get("pen"), None);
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
#[doc(alias = "OR-map")]
#[derive(Clone, Debug)]
pub struct Map(pub(crate) Handle);

impl Map {
    /// Returns the fields of the key's map. A key that was never written has none.
    ///
    /// # Errors
    ///
    /// See [`StoreError`]. A failed read is safe to retry.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Fields, StoreError> {
        self.0.read_state(key.into(), Fields::from_bytes).await
    }

    /// Reads a field, and replaces its values.
    ///
    /// # Errors
    ///
    /// As for a read and an update. The timeout applies to both together.
    /// [`Refusal::TooLarge`](crate::error::Refusal::TooLarge) if the map would exceed
    /// `Config::record_bytes_max`.
    #[doc(alias = "put")]
    pub async fn insert(
        &self,
        key: impl Into<Bytes>,
        field: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<(), StoreError> {
        let started = Instant::now();
        let key = key.into();
        let field = field.into();
        let observed = self.0.read_entry(key.clone(), &field).await?;
        self.0.remaining(started).update(key, Update::insert(field, value, &observed)).await
    }

    /// Reads a field, and removes it if it is there.
    ///
    /// # Errors
    ///
    /// As for a read and an update. The timeout applies to both together.
    pub async fn remove(&self, key: impl Into<Bytes>, field: impl AsRef<[u8]>) -> Result<(), StoreError> {
        let started = Instant::now();
        let key = key.into();
        let field = Bytes::copy_from_slice(field.as_ref());
        let observed = self.0.read_entry(key.clone(), &field).await?;
        self.0.remaining(started).update(key, Update::remove_fields(&observed)).await
    }

    /// Removes the values that a read of this key has returned. A field that was written again since then
    /// stays.
    ///
    /// # Errors
    ///
    /// As for any [update](Self#errors).
    #[doc(alias("clear", "delete"))]
    pub async fn remove_observed(&self, key: impl Into<Bytes>, observed: &Fields) -> Result<(), StoreError> {
        self.0.update(key.into(), Update::remove_fields(observed)).await
    }
}

how!(Map, levels);
