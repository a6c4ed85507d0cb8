//! Opens keyspace handles and sessions.
//!
//! The methods cannot become generic over the keyspace: `store.causal("carts".into())` would no
//! longer compile.

use quorate_storage::KeyspaceId;

use super::handle::{Backend, Handle};
use super::{Causal, KeyspaceError, LastWriter, Register, Session, Store};
use crate::types::keyspace::{Kind, Manner};

/// # Keyspaces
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

    /// As [`last_writer`](Self::last_writer), for a keyspace with a name.
    ///
    /// # Errors
    ///
    /// As for [`last_writer`](Self::last_writer).
    pub fn last_writer_named(&self, name: &str) -> Result<LastWriter, KeyspaceError> {
        self.last_writer(name.into())
    }

    /// Returns a handle to a causal keyspace, which keeps concurrent writes as siblings.
    ///
    /// # Errors
    ///
    /// Fails if the keyspace is not in [`Config::keyspaces`](crate::Config::keyspaces) or has another mode.
    pub fn causal(&self, keyspace: KeyspaceId) -> Result<Causal, KeyspaceError> {
        self.handle(keyspace, Kind::Plain(Manner::Causal)).map(Causal)
    }

    /// As [`causal`](Self::causal), for a keyspace with a name.
    ///
    /// # Errors
    ///
    /// As for [`causal`](Self::causal).
    pub fn causal_named(&self, name: &str) -> Result<Causal, KeyspaceError> {
        self.causal(name.into())
    }

    /// Returns a handle to a keyspace of linearizable registers.
    ///
    /// # Errors
    ///
    /// Fails if the keyspace is not in [`Config::keyspaces`](crate::Config::keyspaces) or has another mode.
    pub fn register(&self, keyspace: KeyspaceId) -> Result<Register, KeyspaceError> {
        self.handle(keyspace, Kind::Plain(Manner::Register)).map(Register)
    }

    /// As [`register`](Self::register), for a keyspace with a name.
    ///
    /// # Errors
    ///
    /// As for [`register`](Self::register).
    pub fn register_named(&self, name: &str) -> Result<Register, KeyspaceError> {
        self.register(name.into())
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
                manner: configured.manner(),
            });
        }
        Ok(())
    }
}
