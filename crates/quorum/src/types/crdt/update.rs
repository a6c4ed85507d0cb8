//! A change to a set, map or counter.

use bytes::Bytes;
use quorate_clocks::Dot;

use crate::types::keyspace::DataType;
use crate::types::level::Level;
use crate::types::operation::{Action, Context};

/// A change to one key of a set, map or counter keyspace, for the sans-IO [`Node`](crate::protocol::Node).
///
/// To read such a key, use [`Action::Read`]. It returns at most one value, for [`Members::from_bytes`](super::Members::from_bytes),
/// [`Fields::from_bytes`](super::Fields::from_bytes) or [`count_from_bytes`](super::count_from_bytes).
///
/// ```
/// use quorate_quorum::{Level, crdt::Update};
///
/// let action = Update::increment(1).into_action(Level::QUORUM);
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Update {
    pub(crate) data_type: DataType,
    pub(super) removed: Vec<Dot>,
    pub(super) added: Option<Entry>,
    pub(super) increment: i64,
}

/// What an update adds: a member of a set, whose value is empty, or one value of a map's field.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Entry {
    pub(super) name: Bytes,
    pub(super) value: Bytes,
}

impl Update {
    /// Adds a member to a set.
    pub fn add(member: impl Into<Bytes>) -> Self {
        let added = Entry { name: member.into(), value: Bytes::new() };
        Self { added: Some(added), ..Self::empty(DataType::Set) }
    }

    /// Adds `amount`, which may be negative, to a counter.
    pub fn increment(amount: i64) -> Self {
        Self { increment: amount, ..Self::empty(DataType::Counter) }
    }

    /// The action that applies this update at a consistency level.
    pub fn into_action(self, level: Level) -> Action {
        Action::Put { level, value: Some(self.encode()), context: Context::default() }
    }

    /// The size of the member, or of the field and its value, that it adds.
    pub(crate) fn added_bytes(&self) -> usize {
        self.added.as_ref().map_or(0, |entry| entry.name.len() + entry.value.len())
    }

    /// Whether it changes nothing.
    #[cfg(feature = "driver")]
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::empty(self.data_type)
    }

    pub(super) fn empty(data_type: DataType) -> Self {
        Self { data_type, removed: Vec::new(), added: None, increment: 0 }
    }
}
