//! Recognizes and converts the data of earlier formats.
//!
//! Three kinds of older data cannot be converted on opening:
//!
//! - A record without a write time stays until its next write. A time from the conversion would make the record
//!   recent, and the handover of a recent record can bring a deleted key back.
//! - A typed value in bincode has no field names, so only the application's type can convert it. That is the
//!   job of `Typed::rewrite_bincode`.
//! - A write-ahead log of hints is outside the storage, so the application passes it in as `HintsOnDisk`.
//!
//! # Metadata entries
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

use crate::types::io::{STATE_DOTS, STATE_MARKS, STATE_VIEW};
use crate::types::view::View;

/// Returns the entries in format 2. Those that format 1 lacks stay absent, as in new storage.
pub(crate) fn to_current_format(states: &[(StateName, Bytes)]) -> Cow<'_, [(StateName, Bytes)]> {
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
pub(crate) fn is_of_other_node(node: NodeId, view: &View, is_caught_up: bool) -> bool {
    is_caught_up && !view.is_member(node)
}

/// Returns the hint in an entry of the hints' usual keyspace, or `None` for an application's record in format 1.
///
/// Format 1 does not list the keyspaces that have records, so only a hint's checksum tells the two apart.
#[cfg(feature = "driver")]
pub(crate) fn hint_unless_record(key: &quorate_storage::Key, entry: &Bytes) -> Option<Bytes> {
    Location::from(key).verify(entry)
}

/// Whether a typed value is in bincode.
#[cfg(feature = "typed")]
pub(crate) fn is_bincode(value: &[u8]) -> bool {
    use quorate_transport::codec::{Codec, SelfDescribing};

    SelfDescribing::new().decode::<serde::de::IgnoredAny>(value).is_err()
}
