//! Converts the metadata entries of storage format 1.
//!
//! The conversion happens in memory, before the entries are decoded, so a node that refuses its storage has
//! changed nothing. A start stores all converted entries in its first batch. After a crash, the storage is
//! therefore wholly in one format. A restored backup takes the same path.
//!
//! | | Format 1 | Format 2 |
//! |---|---|---|
//! | Each entry | the bare value | the value and a checksum |
//! | The marks | absent | present |
//! | The dots | end before the count of batches | |
//! | The view | ends before the pending view and the keyspaces | |
//! | The roster | absent if the node never had a peer | present |

use std::borrow::Cow;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::StateName;
use quorate_storage::internal::checksum::Location;

use crate::replication::context::metadata::Standing;
use crate::types::io::{STATE_DOTS, STATE_MARKS, STATE_VIEW};
use crate::types::view::View;

/// Returns the entries in format 2. Those that format 1 lacks stay absent, as in new storage.
pub(super) fn to_current_format(states: &[(StateName, Bytes)]) -> Cow<'_, [(StateName, Bytes)]> {
    if states.iter().any(|(name, _)| *name == STATE_MARKS) {
        return Cow::Borrowed(states);
    }
    states.iter().map(|(name, value)| (*name, convert(*name, value))).collect()
}

fn convert(name: StateName, value: &[u8]) -> Bytes {
    let added: &[u8] = match name {
        // No batch was counted.
        STATE_DOTS => &[0; 8],
        // No pending view, and an empty list of keyspaces.
        STATE_VIEW => &[0; 5],
        _ => &[],
    };
    Location::from(name).protect(&[value, added].concat())
}

/// Whether storage without a roster belongs to another node. Only a member can have caught up.
pub(super) fn is_of_other_node(node: NodeId, view: &View, standing: Standing) -> bool {
    standing.is_caught_up && !view.is_member(node)
}
