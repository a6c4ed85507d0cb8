//! The result of a read.

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_clocks::hybrid::HybridStamp;

/// The result of a read: the resolved value, the siblings and their causal context.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Seen {
    /// The value chosen by [`Conflicts`](super::Conflicts). With `Keep`, the latest one.
    pub value: Option<Bytes>,
    /// The concurrent values, in ascending timestamp order.
    pub values: Vec<Bytes>,
    /// The context for a write that replaces these values.
    pub context: Context,
}

/// A causal context: the versions of a key that a client has read. It is valid at any site.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Context {
    /// The versions that a write replaces.
    pub versions: VersionVector,
    /// Their latest timestamp. The write gets a later one.
    pub latest: HybridStamp,
}
