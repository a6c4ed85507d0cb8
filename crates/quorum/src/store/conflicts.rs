//! Finds the stored keyspaces with which a node cannot start, so that a `Cluster` can retire them.

use std::fmt;

use quorate_storage::{KeyspaceId, Recovered};

use crate::node::catalog::Catalog;
use crate::node::recovery::stored_keyspaces;
use crate::types::config::Config;

/// A stored keyspace that the configuration lacks, or gives another mode. It is only for `quorate::Cluster`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct KeyspaceConflict {
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// The name from which an earlier process derived the ID.
    pub name: Option<String>,
    /// Whether the configuration has the keyspace, with another consistency mode or data type.
    pub is_configured: bool,
}

impl KeyspaceConflict {
    /// Compares the stored keyspaces with the configured ones.
    pub fn find(recovered: &Recovered, config: &Config) -> Vec<Self> {
        let catalog = Catalog::read(recovered);
        let mut conflicts = Vec::new();
        for (keyspace, kind) in stored_keyspaces(recovered) {
            let configured = config.keyspaces.get(&keyspace);
            if configured.is_none_or(|configured| configured.kind() != kind) {
                let name = catalog.name(keyspace).map(str::to_owned);
                conflicts.push(Self { keyspace, name, is_configured: configured.is_some() });
            }
        }
        conflicts
    }
}

/// Names the keyspace.
impl fmt::Display for KeyspaceConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => write!(f, "keyspace {name:?}"),
            None => write!(f, "{}", self.keyspace),
        }
    }
}
