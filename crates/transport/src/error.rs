//! Errors, and whether a failed request took effect.

use std::fmt;

use quorate_core::{BootId, ClusterId, NodeId, Outcome};
use thiserror::Error;

use crate::{Message, ProtocolId};

pub use crate::address::AddressError;
#[cfg(feature = "self-describing")]
#[cfg_attr(docsrs, doc(cfg(feature = "self-describing")))]
pub use crate::rpc::RpcError;
pub use quorate_core::HasOutcome;

/// An error from [`try_send`](crate::Transport::try_send). Nothing was sent, and each variant returns the
/// message unchanged.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum SendError {
    /// Backpressure: the queue for this peer and lane has reached its message or byte limit.
    #[error("message not sent: send queue is full ({}); slow down or retry later", describe(.0))]
    Full(Message),
    /// The destination has no known address or is the local node.
    #[error("message not sent: destination is not a known peer ({}); check its node ID and address", describe(.0))]
    UnknownPeer(Message),
    /// The body exceeds the local or the peer's [`body_max`](crate::Transport::body_max).
    #[error("message not sent: body exceeds the limit of {max} bytes ({}); split it", describe(.message))]
    TooLarge {
        /// The message.
        message: Message,
        /// The limit in bytes.
        max: usize,
    },
    /// The peer is unreachable. The transport reconnects automatically.
    #[error("message not sent: peer is disconnected ({}); retry later", describe(.0))]
    Disconnected(Message),
    /// The transport has been shut down.
    #[error("message not sent: transport is shut down ({}); start a new one", describe(.0))]
    Closed(Message),
}

impl SendError {
    /// Returns the unsent message.
    pub fn into_message(self) -> Message {
        match self {
            Self::Full(message)
            | Self::UnknownPeer(message)
            | Self::Disconnected(message)
            | Self::Closed(message)
            | Self::TooLarge { message, .. } => message,
        }
    }

    /// Always [`Outcome::NotDone`]: nothing was sent.
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

/// Identifies a message in an error without showing its body.
fn describe(message: &Message) -> String {
    let Message { protocol, channel, lane, body, .. } = message;
    format!("protocol {protocol}, channel {channel}, {lane:?} lane, {} bytes", body.len())
}

/// Converts a failure to queue a request.
impl From<SendError> for CallError {
    fn from(error: SendError) -> Self {
        match error {
            SendError::Full(_) => Self::NotSent(Reason::Full),
            SendError::UnknownPeer(_) => Self::NotSent(Reason::UnknownPeer),
            SendError::Disconnected(_) => Self::NotSent(Reason::Disconnected),
            SendError::Closed(_) => Self::NotSent(Reason::Closed),
            SendError::TooLarge { message, max } => Self::TooLarge { len: message.body.len(), max },
        }
    }
}

/// An error from [`call`](crate::Transport::call).
///
/// Retry a non-idempotent request only if [`outcome`](Self::outcome) is [`Outcome::NotDone`].
///
/// ```
/// use quorate_transport::error::Reason;
/// use quorate_transport::{CallError, Outcome};
///
/// assert_eq!(CallError::NotSent(Reason::Full).outcome(), Outcome::NotDone);
/// assert_eq!(CallError::DeadlineExceeded { sent: true }.outcome(), Outcome::Unknown);
/// ```
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum CallError {
    /// No part of the request left this node.
    #[error("request not sent: {0}{advice}", advice = .0.advice())]
    NotSent(Reason),
    /// No response will arrive, but the request may have reached its handler or may still do so.
    #[error("call outcome unknown: {0}; retry only if the request is idempotent")]
    Indeterminate(Reason),
    /// The call timed out.
    #[error(
        "deadline exceeded: {}",
        if *sent { "outcome unknown; retry only if idempotent" } else { "not sent; it is safe to retry" }
    )]
    DeadlineExceeded {
        /// Whether any part of the request may have left this node.
        sent: bool,
    },
    /// The peer responded with an error status.
    #[error("peer returned an error ({effect}): {0}", effect = .0.effect())]
    Remote(Status),
    /// The request body exceeds the local or the peer's [`body_max`](crate::Transport::body_max). Nothing was
    /// sent.
    #[error("request not sent: body of {len} bytes exceeds the limit of {max}; split it")]
    TooLarge {
        /// The body's length in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
}

impl CallError {
    /// Returns whether the request may have taken effect.
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::NotSent(_) | Self::TooLarge { .. } | Self::DeadlineExceeded { sent: false } => {
                Outcome::NotDone
            }
            Self::Indeterminate(_) | Self::DeadlineExceeded { sent: true } => Outcome::Unknown,
            Self::Remote(status) => status.outcome(),
        }
    }
}

/// The cause of a failed call or a closed connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Error)]
#[non_exhaustive]
pub enum Reason {
    /// The send queue, or the limit on outstanding calls or streams to this peer, is full.
    #[error("send queue is full or too many requests are in flight")]
    Full,
    /// The destination has no known address or is the local node.
    #[error("destination is not a known peer")]
    UnknownPeer,
    /// The local transport has been shut down.
    #[error("transport is shut down")]
    Closed,
    /// The peer is unreachable or the connection was lost.
    #[error("peer is disconnected")]
    Disconnected,
    /// The peer restarted, and the message was addressed to its previous incarnation.
    #[error("peer restarted")]
    PeerRestarted,
    /// The connection was closed because the peer sent invalid data or data was corrupted in transit.
    #[error("peer sent invalid or corrupted data")]
    ProtocolViolation,
    /// The handshake was rejected.
    #[error("handshake rejected: {0}")]
    Refused(Refusal),
}

impl Reason {
    /// What to do about a request that was not sent. A refusal has its own advice.
    fn advice(self) -> &'static str {
        match self {
            Self::Full => "; slow down or retry later",
            Self::UnknownPeer => "; check its node ID and address",
            Self::Closed => "; start a new one",
            Self::Disconnected | Self::PeerRestarted | Self::ProtocolViolation => "; it is safe to retry",
            Self::Refused(_) => "",
        }
    }
}

/// The reason for a rejected handshake.
///
/// The address is reachable, so fast retries do not help. Usually an operator must correct an address,
/// version, limit or certificate.
#[doc(alias = "handshake error")]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The peer belongs to a different cluster.
    #[error("peer belongs to a different cluster ({theirs}); check the address and cluster ID")]
    WrongCluster {
        /// The peer's cluster.
        theirs: ClusterId,
    },
    /// A different node is listening at the peer's address.
    #[error("node ID mismatch (the other end is node {theirs}); check the peer addresses")]
    WrongNode {
        /// The node at the other end.
        theirs: NodeId,
    },
    /// The address leads to the local node, or to another process with its node ID.
    #[error("peer has this node's own ID; check the address and that node IDs are unique")]
    Itself,
    /// The nodes share no wire protocol version.
    #[error("peer supports only protocol versions {min} to {max}; upgrade the older node")]
    Version {
        /// The peer's lowest version.
        min: u16,
        /// The peer's highest version.
        max: u16,
    },
    /// The peer has seen a newer incarnation of this node: this process was replaced, or two processes share
    /// a node ID.
    #[error("a newer process has used the connecting node's ID; stop the duplicate process")]
    OldBoot,
    /// The address leads to a superseded incarnation of the peer that is still running.
    #[error(
        "peer process (boot {theirs}) was superseded by a newer one; update the address or stop the duplicate process"
    )]
    Replaced {
        /// The boot ID of the superseded process.
        theirs: BootId,
    },
    /// The peer has reached its connection limit. A later attempt may succeed.
    #[error("listener is at its connection limit; retry later or raise the limit")]
    Full,
    /// A newer peer sent a rejection code that this version does not know.
    #[error("unknown rejection code {number}; see the peer's log")]
    Unknown {
        /// The rejection code.
        number: u8,
    },
    /// The other end's handshake was not understood. Only one side uses TLS, or the other end is not a
    /// quorate endpoint.
    #[error(
        "either only one side has the cluster's secret or certificates and uses TLS, or another program has that port; check that \
         both sides have them, and then the address"
    )]
    NotQuorate,
    /// Authentication failed on either side, usually because of a certificate or a secret.
    #[error("authentication failed: {0}")]
    Untrusted(Mistrust),
    /// The address is not a loopback address, and this node has no secret or certificates. This node has
    /// refused, and has sent nothing to the address.
    #[error(
        "without a secret or certificates, only loopback addresses are used; connect with TLS, or choose \
         `allow_insecure_plaintext` if you trust each host on the network"
    )]
    NotLoopback,
}

/// An authentication failure, such as an invalid TLS certificate. Only authenticating transports report it.
#[doc(alias = "authentication", alias = "certificate error")]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Error)]
#[non_exhaustive]
pub enum Mistrust {
    /// The peer's credential is valid but belongs to a different node.
    #[error("peer certificate does not match its node ID; check the subject alternative name")]
    WrongName,
    /// The peer's credential has expired, or the local clock is ahead.
    #[error("peer certificate has expired; renew it or check the local clock")]
    Expired,
    /// The peer's credential is not yet valid, or the local clock is behind.
    #[error("peer certificate is not valid yet; check the clocks")]
    NotYetValid,
    /// The peer's credential has no trusted issuer.
    #[error("peer certificate has an untrusted issuer; check the root certificates")]
    UnknownIssuer,
    /// The peer's credential was revoked.
    #[error("peer certificate was revoked; issue a new one")]
    Revoked,
    /// One side did not present a required credential.
    #[error("a required certificate was not presented; configure one on both nodes")]
    Missing,
    /// The peer's credential is malformed, badly signed or issued for another purpose.
    #[error("peer certificate is invalid; check its encoding, key usage and revocation list coverage")]
    Invalid,
    /// The peer rejected this node's credential.
    #[error("peer rejected this node's certificate; see the peer's debug log")]
    OursRefused,
    /// The nodes use a shared secret, and one of them does not accept the other's.
    #[error(
        "the nodes have different secrets; give both the same one, or list the old one during a rotation"
    )]
    WrongSecret,
}

/// An error from registering a handler.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum RegisterError {
    /// The protocol already has a handler.
    #[error(
        "handler not registered: protocol {0} already has one; drop its `Registration` or use another ID"
    )]
    Taken(ProtocolId),
    /// The transport has been shut down.
    #[error("handler not registered: transport is shut down; start a new one")]
    Closed,
}

impl RegisterError {
    /// Always [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

/// An error response to a call: a [`StatusCode`] and a description.
///
/// ```
/// use quorate_transport::{Outcome, Status, StatusCode};
///
/// let status = Status::new(StatusCode::Rejected, "key is empty");
/// assert_eq!(status.outcome(), Outcome::NotDone);
/// ```
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{code}: {text}")]
pub struct Status {
    code: StatusCode,
    text: String,
}

impl Status {
    /// Maximum description length in bytes. Longer text is truncated at a character boundary.
    pub const TEXT_MAX: usize = 1024;

    /// Creates a status with a human-readable description.
    pub fn new(code: StatusCode, text: impl Into<String>) -> Self {
        let mut text = text.into();
        let mut end = text.len().min(Self::TEXT_MAX);
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        text.truncate(end);
        Self { code, text }
    }

    /// Turns a response over the limit into the status that the caller gets instead.
    #[cfg(any(feature = "letter", feature = "channel"))]
    pub(crate) fn check_response(body: crate::Body, max: usize) -> Result<crate::Body, Self> {
        if body.len() <= max {
            return Ok(body);
        }
        let text = format!("response of {} bytes exceeds the limit of {max}; split it", body.len());
        Err(Self::new(StatusCode::Failed, text))
    }

    fn effect(&self) -> &'static str {
        if self.outcome() == Outcome::NotDone { "no effect" } else { "outcome unknown" }
    }

    /// Returns the status code.
    pub const fn code(&self) -> StatusCode {
        self.code
    }

    /// Returns the description.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns [`Outcome::Unknown`] for [`StatusCode::Failed`], and [`Outcome::NotDone`] otherwise.
    pub const fn outcome(&self) -> Outcome {
        match self.code {
            StatusCode::Failed => Outcome::Unknown,
            StatusCode::Rejected | StatusCode::Overloaded | StatusCode::Unsupported => Outcome::NotDone,
        }
    }
}

/// The category of a [`Status`]. The discriminants are part of the wire format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[non_exhaustive]
#[repr(u8)]
pub enum StatusCode {
    /// The handler failed or panicked. The request may have taken effect.
    Failed = 1,
    /// The request was rejected and had no effect.
    Rejected = 2,
    /// The peer reached a concurrency limit and did not start the call.
    Overloaded = 3,
    /// The peer has no call handler for the protocol.
    Unsupported = 4,
}

impl StatusCode {
    /// Decodes a wire value. Unknown values become [`Failed`](Self::Failed), which makes no claim about the
    /// outcome.
    pub const fn from_wire(number: u8) -> Self {
        match number {
            2 => Self::Rejected,
            3 => Self::Overloaded,
            4 => Self::Unsupported,
            _ => Self::Failed,
        }
    }
}

impl fmt::Display for StatusCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Failed => "failed",
            Self::Rejected => "rejected",
            Self::Overloaded => "overloaded",
            Self::Unsupported => "unsupported",
        })
    }
}

quorate_core::impl_has_outcome!(CallError, RegisterError, SendError, Status);
