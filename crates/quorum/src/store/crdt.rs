//! The handles for sets, maps and counters.

mod counter;
mod map;
mod set;

use bytes::Bytes;
use quorate_storage::error::WireError;
use quorate_storage::{Key, KeyspaceId};
use tokio::time::Instant;

pub use self::counter::Counter;
pub use self::map::Map;
pub use self::set::Set;
use super::handle::{Backend, Handle};
use super::remote::protocol::{Request, Response};
use super::{KeyspaceError, Store, StoreError};
use crate::types::crdt::{Fields, Update};
use crate::types::keyspace::{DataType, Kind};
use crate::types::operation::{Action, Done};

/// # Sets, maps and counters
impl Store {
    /// Returns a handle to a keyspace of sets, by its name or ID.
    ///
    /// # Errors
    ///
    /// Fails unless the keyspace is configured as [`Keyspace::SET`](crate::Keyspace::SET).
    pub fn set(&self, keyspace: impl Into<KeyspaceId>) -> Result<Set, KeyspaceError> {
        self.handle(keyspace.into(), Kind::Crdt(DataType::Set)).map(Set)
    }

    /// Returns a handle to a keyspace of maps, by its name or ID.
    ///
    /// # Errors
    ///
    /// Fails unless the keyspace is configured as [`Keyspace::MAP`](crate::Keyspace::MAP).
    pub fn map(&self, keyspace: impl Into<KeyspaceId>) -> Result<Map, KeyspaceError> {
        self.handle(keyspace.into(), Kind::Crdt(DataType::Map)).map(Map)
    }

    /// Returns a handle to a keyspace of counters, by its name or ID.
    ///
    /// # Errors
    ///
    /// Fails unless the keyspace is configured as [`Keyspace::COUNTER`](crate::Keyspace::COUNTER).
    pub fn counter(&self, keyspace: impl Into<KeyspaceId>) -> Result<Counter, KeyspaceError> {
        self.handle(keyspace.into(), Kind::Crdt(DataType::Counter)).map(Counter)
    }
}

/// Decodes the state of a key.
type Decode<T> = fn(Bytes) -> Result<T, WireError>;

impl Handle {
    async fn read_state<T: Default>(&self, key: Bytes, decode: Decode<T>) -> Result<T, StoreError> {
        decode_state(self.run(key, Action::Read { level: self.read }).await?, decode)
    }

    /// Reads the entries with one name: a set's member, or the values of a map's field.
    pub(super) async fn read_entry(&self, key: Bytes, name: &[u8]) -> Result<Fields, StoreError> {
        let started = Instant::now();
        if let Backend::Remote(client) = &self.backend {
            let key = Key::new(self.keyspace, key.clone());
            let name = Bytes::copy_from_slice(name);
            let request = Request::Entry { kind: self.kind, key, name, level: self.read };
            let extract = |response| match response {
                Response::Entry(snapshot) => Fields::from_bytes(snapshot).ok(),
                _ => None,
            };
            if let Some(entry) = Box::pin(client.call_if_known(&request, self.within, extract)).await? {
                return Ok(entry);
            }
        }
        let done = self.remaining(started).run(key, Action::Read { level: self.read }).await?;
        decode_state(done, |state| Fields::decode_those(state, |other| other == name))
    }

    async fn update(&self, key: Bytes, update: Update) -> Result<(), StoreError> {
        if update.is_empty() {
            return Ok(());
        }
        self.run(key, update.into_action(self.write)).await.map(drop)
    }
}

/// A key without a record has the default value.
pub(super) fn decode_state<T: Default>(
    done: Done,
    decode: impl FnOnce(Bytes) -> Result<T, WireError>,
) -> Result<T, StoreError> {
    match done.single() {
        Ok(Some(state)) => decode(state).map_err(|error| StoreError::Codec(error.to_string())),
        Ok(None) => Ok(T::default()),
        Err(conflict) => Err(StoreError::Codec(conflict.to_string())),
    }
}
