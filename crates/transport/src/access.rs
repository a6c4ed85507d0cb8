//! The access levels of members and clients.

use std::fmt;

use crate::{Status, StatusCode};

/// What the credential of a message's sender allows. Each level includes those before it.
///
/// The first three are for clients, which reach only the handlers that
/// [accept them](crate::Handler::accepts_clients).
///
/// ```
/// use quorate_transport::Access;
///
/// assert!(Access::Write.require(Access::Read).is_ok());
/// assert!(Access::Write.require(Access::Administer).is_err());
/// ```
#[doc(alias("authorization", "role", "permission"))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum Access {
    /// A client that reads and watches data.
    Read,
    /// A client that also changes data.
    Write,
    /// A client that also changes members and limits, and takes backups.
    Administer,
    /// A node of the cluster, which reaches all protocols. Each sender has this level unless its transport
    /// restricts it.
    Member,
}

impl Access {
    /// Checks that this level includes `needed`.
    ///
    /// # Errors
    ///
    /// [`StatusCode::Rejected`], with both levels in its text.
    pub fn require(self, needed: Self) -> Result<(), Status> {
        if self >= needed {
            return Ok(());
        }
        let text = format!("this call needs `{needed}` access, but the caller's credential has `{self}`");
        Err(Status::new(StatusCode::Rejected, text))
    }
}

/// The level's name in lower case.
impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Administer => "administer",
            Self::Member => "member",
        })
    }
}
