//! Binds single-leader and multi-leader storage to a node ID. Leaderless storage is bound by its roster.
//!
//! The entry is a version byte and the little-endian node ID. Later versions may append fields.

use bytes::Bytes;
use quorate_core::NodeId;

use crate::{ConfigError, StateName, Write};

pub(crate) const WRONG_NODE: ConfigError = ConfigError {
    field: "node",
    reason: "the storage belongs to another node and was not changed; use this node's own storage or an empty one",
};

/// Checks the `stored` entry, or returns the write that creates it.
pub(crate) fn bind(
    name: StateName,
    stored: Option<&Bytes>,
    node: NodeId,
) -> Result<Option<Write>, ConfigError> {
    let value = [&[VERSION][..], &node.get().to_le_bytes()].concat();
    match stored {
        None => Ok(Some(Write::State { name, value: value.into() })),
        Some(stored) if stored.starts_with(&value) => Ok(None),
        Some(stored) if stored.len() >= value.len() && stored[0] == VERSION => Err(WRONG_NODE),
        Some(_) => Err(ConfigError {
            field: "recovered",
            reason: "stored metadata is corrupt or from a newer version",
        }),
    }
}

const VERSION: u8 = 1;
