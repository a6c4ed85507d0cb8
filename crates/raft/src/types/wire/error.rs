//! The error of decoding a message.

use quorate_core::Outcome;

/// A message failed to decode. Treat it as lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WireError {
    /// The message is truncated.
    #[error("the message is truncated")]
    Short,
    /// The message has trailing bytes.
    #[error("the message has trailing bytes")]
    Trailing,
    /// The format version is not supported.
    #[error("the message has unsupported format version {0}; upgrade this node")]
    Version(u8),
    /// The named field has an invalid value.
    #[error("the message has an invalid {0}")]
    Field(&'static str),
    /// The sender speaks an older protocol than this node does.
    #[error("the sender is refused, because {OLDER_PEER}")]
    PeerTooOld,
}

impl WireError {
    /// Not done: the message has no effect.
    pub fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

quorate_core::impl_has_outcome!(WireError);

/// Why a peer is refused, and the upgrade step.
pub(crate) const OLDER_PEER: &str = "it speaks an older Raft protocol; first run release 0.1.5 on all members, without \
    `format_version` and `format_revision` in their configs, until `status().format_revision` is 1";
