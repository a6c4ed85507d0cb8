//! The ID of a client session.

use std::fmt;

use quorate_core::text::pad;

/// Identifies a replicated client session (Ongaro's thesis, section 6.3). It is valid on any node of the
/// cluster.
///
/// It converts to and from `u128` and text, so that a remote client can keep it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SessionId(u128);

impl SessionId {
    /// Bits 40 to 63 of the ID of a session that may be evicted. Its client may have exited, and can replace
    /// it.
    pub(crate) const EVICTABLE: u128 = 0xc1_1e47 << 40;

    pub(crate) fn is_evictable(self) -> bool {
        self.0 & (0xff_ffff << 40) == Self::EVICTABLE
    }
}

impl From<u128> for SessionId {
    fn from(id: u128) -> Self {
        Self(id)
    }
}

impl From<SessionId> for u128 {
    fn from(id: SessionId) -> Self {
        id.0
    }
}

/// Formats as 32 hexadecimal digits.
impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        pad(f, format_args!("{:032x}", self.0))
    }
}

quorate_core::numeric_id!(SessionId(u128), radix 16, label "");

/// Serializes as the `Display` text, because many formats have no 128-bit integers.
#[cfg(feature = "serde")]
impl serde::Serialize for SessionId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for SessionId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <String as serde::Deserialize>::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}
