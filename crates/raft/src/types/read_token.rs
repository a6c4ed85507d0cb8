//! The session token of sequential reads.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use crate::types::entry::Index;
use crate::types::identity::Instance;

/// A session token: the position in one cluster's log that a client has seen.
///
/// `Node::sequential_read` answers from a state at or after it. The default token has seen nothing.
///
/// A token is at most 35 ASCII characters as text, which suits a cookie or a header. With the `typed` feature
/// it serializes as that text. It is not signed: a made-up token can make its holder's reads stale or time
/// out, and affects nothing else.
///
/// ```
/// use quorate_raft::session::ReadToken;
///
/// let cookie = ReadToken::default().to_string();
/// assert_eq!(cookie.parse(), Ok(ReadToken::default()));
/// assert!("abc".parse::<ReadToken>().is_err());
/// ```
///
/// A later token compares greater. Tokens of different clusters are unordered.
#[doc(alias("session token", "read your writes", "bookmark"))]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReadToken {
    /// `None` for an entry of format 1.
    pub(crate) instance: Option<Instance>,
    pub(crate) index: Index,
}

impl ReadToken {
    /// Whether both can be positions in one log. The conversion of format 1 names the log and continues it.
    pub(crate) fn is_related(self, other: Self) -> bool {
        let precedes = |earlier: Self, later: Self| {
            let upgraded = later.instance.is_some_and(Instance::is_upgraded) && earlier.index < later.index;
            earlier.index == 0 || (earlier.instance.is_none() && upgraded)
        };
        self.instance == other.instance || precedes(self, other) || precedes(other, self)
    }
}

impl PartialOrd for ReadToken {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        self.is_related(*other).then(|| self.index.cmp(&other.index))
    }
}

impl fmt::Display for ReadToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "1-{:x}-{:x}", Instance::encode(self.instance), self.index)
    }
}

impl FromStr for ReadToken {
    type Err = ParseTokenError;

    fn from_str(text: &str) -> Result<Self, ParseTokenError> {
        let parse = || {
            let (instance, index) = text.strip_prefix("1-")?.split_once('-')?;
            let number = |digits| u64::from_str_radix(digits, 16).ok();
            let token = Self { instance: Instance::decode(number(instance)?), index: number(index)? };
            let is_canonical = (token.index > 0 || token.instance.is_none()) && token.to_string() == text;
            is_canonical.then_some(token)
        };
        parse().ok_or_else(|| ParseTokenError(text.chars().take(40).collect()))
    }
}

/// The text is not a [`ReadToken`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invalid read token {0:?}: expected the text of a `ReadToken`, such as \"1-9f3c01-2a\"")]
pub struct ParseTokenError(String);

#[cfg(feature = "typed")]
impl serde::Serialize for ReadToken {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_string())
    }
}

#[cfg(feature = "typed")]
impl<'de> serde::Deserialize<'de> for ReadToken {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}
