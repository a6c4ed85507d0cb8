//! Passes retired keyspaces to a leaderless node, as recovered metadata entries that are never stored.

use bytes::Bytes;

use crate::{KeyspaceId, StateName};

pub fn entry(keyspace: KeyspaceId) -> (StateName, Bytes) {
    (STATE_RETIRED, Bytes::copy_from_slice(&keyspace.get().to_le_bytes()))
}

pub fn contains(states: &[(StateName, Bytes)], keyspace: KeyspaceId) -> bool {
    states.contains(&entry(keyspace))
}

/// [`restored`](super::restored) uses the names before this one, and the driver the two after it.
const STATE_RETIRED: StateName = StateName(0xff04);
