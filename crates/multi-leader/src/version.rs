//! One write to a key.

use bytes::Bytes;
use quorate_clocks::Dot;
use quorate_clocks::hybrid::HybridStamp;

/// A write that no other write has replaced.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Version {
    /// The write's ID: its origin and sequence number. A site derives a new origin from its store ID at each
    /// start.
    pub dot: Dot,
    /// The origin's hybrid timestamp. Under last-writer-wins, the top six bits count how often the key's
    /// timestamp had to overtake one from a wrong clock.
    pub stamp: HybridStamp,
    /// The value; `None` if the key was removed.
    pub value: Option<Bytes>,
}
