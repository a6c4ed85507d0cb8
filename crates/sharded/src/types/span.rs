use bytes::Bytes;
use quorate_partition::Partition;
use serde::{Deserialize, Serialize};

use crate::Keys;

/// The keys from `start` up to, but not including, `end`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Span {
    pub(crate) start: Bytes,
    pub(crate) end: Option<Bytes>,
}

impl Span {
    pub(crate) fn of(partition: &Partition) -> Self {
        Self {
            start: Bytes::copy_from_slice(partition.start()),
            end: partition.end().map(Bytes::copy_from_slice),
        }
    }

    pub(crate) fn to_keys(&self) -> Keys {
        self.end.as_ref().map_or_else(|| Keys::starting_at(&self.start), |end| Keys::range(&self.start, end))
    }
}
