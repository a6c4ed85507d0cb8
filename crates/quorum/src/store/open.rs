//! Opens keyspace handles and sessions.

use quorate_storage::KeyspaceId;

use super::handle::{Backend, Handle};
use super::{Causal, KeyspaceError, LastWriter, Register, Session, Store};
use crate::types::keyspace::{Kind, Manner};

impl Store {
    /// Returns a handle to a last-writer-wins keyspace.
    ///
    /// ```
    /// use std::error::Error;
    /// use quorate_quorum::{KeyspaceId, Level, Store};
    ///
    /// /// The config of each node has `.keyspace(PROFILES, Keyspace::LAST_WRITER)`.
    /// const PROFILES: KeyspaceId = KeyspaceId::new(2);
    ///
    /// async fn promote(store: &Store) -> Result<(), Box<dyn Error>> {
    ///     let profiles = store.last_writer(PROFILES)?.writing_at(Level::ALL);
    ///     Ok(profiles.put("alice", "admin").await?)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if the keyspace is not in [`Config::keyspaces`](crate::Config::keyspaces) or has another mode.
    pub fn last_writer(&self, keyspace: KeyspaceId) -> Result<LastWriter, KeyspaceError> {
        self.handle(keyspace, Kind::Plain(Manner::LastWriter)).map(LastWriter)
    }

    /// Returns a handle to a causal keyspace, which keeps concurrent writes as siblings.
    ///
    /// # Errors
    ///
    /// Fails if the keyspace is not in [`Config::keyspaces`](crate::Config::keyspaces) or has another mode.
    pub fn causal(&self, keyspace: KeyspaceId) -> Result<Causal, KeyspaceError> {
        self.handle(keyspace, Kind::Plain(Manner::Causal)).map(Causal)
    }

    /// Returns a handle to a keyspace of linearizable registers.
    ///
    /// # Errors
    ///
    /// Fails if the keyspace is not in [`Config::keyspaces`](crate::Config::keyspaces) or has another mode.
    pub fn register(&self, keyspace: KeyspaceId) -> Result<Register, KeyspaceError> {
        self.handle(keyspace, Kind::Plain(Manner::Register)).map(Register)
    }

    /// Creates an empty session.
    pub fn session(&self) -> Session {
        Session::default()
    }

    pub(super) fn handle(&self, keyspace: KeyspaceId, kind: Kind) -> Result<Handle, KeyspaceError> {
        self.check(keyspace, kind)?;
        Ok(Handle::new(Backend::Local(self.clone()), keyspace, kind))
    }

    /// Checks that the keyspace is configured with this consistency mode or data type.
    pub(super) fn check(&self, keyspace: KeyspaceId, wanted: Kind) -> Result<(), KeyspaceError> {
        let configured = self.0.keyspaces.get(&keyspace).ok_or(KeyspaceError::Unknown(keyspace))?;
        if configured.kind() != wanted {
            return Err(KeyspaceError::Manner {
                keyspace,
                wanted: wanted.manner(),
                manner: configured.manner,
            });
        }
        Ok(())
    }
}
