//! A hybrid timestamp that its node's ID makes unique.

use core::fmt;
use core::str::FromStr;

use quorate_core::NodeId;
use quorate_core::text::pad;

use crate::Error;
use crate::hybrid::HybridStamp;
use crate::wire::{Reader, parse_pair};

/// A hybrid timestamp and the node that issued it: unique across the cluster, in 16 bytes.
///
/// Timestamps are ordered by time, then by node. They are unique if each node ID belongs to one clock, and
/// that clock is [durable](crate::HybridClock::durable) or gets a new ID at each start. The text sorts by
/// time, but not by node: `@10` comes before `@9`.
///
/// ```
/// use quorate_clocks::hybrid::{HybridStamp, UniqueStamp};
/// use quorate_clocks::NodeId;
///
/// let same = HybridStamp::new(1_700_000_000_000, 0).expect("fits in 48 bits");
/// let first = UniqueStamp::new(same, NodeId::new(1));
/// let second = UniqueStamp::new(same, NodeId::new(2));
/// assert!(first < second);
/// assert_eq!(first.to_string(), "001700000000000.00000@1");
/// assert_eq!(format!("{first:#}"), "2023-11-14T22:13:20.000000000Z@1");
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UniqueStamp {
    stamp: HybridStamp,
    node: NodeId,
}

impl UniqueStamp {
    /// Pairs a timestamp with the node whose clock issued it.
    pub const fn new(stamp: HybridStamp, node: NodeId) -> Self {
        Self { stamp, node }
    }

    /// The timestamp, to pass to [`HybridClock::receive`](crate::HybridClock::receive).
    pub const fn stamp(self) -> HybridStamp {
        self.stamp
    }

    /// The issuing node.
    pub const fn node(self) -> NodeId {
        self.node
    }

    /// Encodes the timestamp and node in big-endian bytes that sort like the values.
    pub fn to_bytes(self) -> [u8; 16] {
        ((u128::from(self.stamp.as_u64()) << 64) | u128::from(self.node.get())).to_be_bytes()
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] if the input is not 16 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let mut reader = Reader::new(WHAT, bytes);
        let stamp = Self::new(HybridStamp::from_u64(reader.u64()?), NodeId::new(reader.u64()?));
        reader.finish()?;
        Ok(stamp)
    }
}

/// Formats as `stamp@node`. With `{:#}`, the timestamp is in RFC 3339.
impl fmt::Display for UniqueStamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            pad(f, format_args!("{:#}@{}", self.stamp, self.node))
        } else {
            pad(f, format_args!("{}@{}", self.stamp, self.node))
        }
    }
}

impl fmt::Debug for UniqueStamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        pad(f, format_args!("UniqueStamp({self})"))
    }
}

/// Parses both `Display` formats.
impl FromStr for UniqueStamp {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let (stamp, node) = parse_pair(text, '@', WHAT, "expected `stamp@node`")?;
        Ok(Self { stamp, node })
    }
}

const WHAT: &str = "a unique stamp";
