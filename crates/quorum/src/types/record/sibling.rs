//! The values in the record of a causal key.

use bytes::Bytes;

use crate::types::session::Dependencies;

/// One of the concurrent values of a causal key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) struct Sibling {
    /// `None` if it is a deletion.
    pub(crate) value: Option<Bytes>,
    pub(crate) dependencies: Dependencies,
    /// The write ID, if a second replica may have been asked to assign a dot. Otherwise zero.
    pub(crate) write: u64,
    /// The IDs of the latest writes that it replaced, newest first. See [`duplicates`](super::duplicates).
    pub(crate) replaced: Vec<u64>,
    /// The deletion time in seconds since the Unix epoch; zero if unknown.
    pub(crate) deleted: u32,
}
