//! The settings of a channel, and their validation.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_core::{BootId, Checkable, ClusterId, InvalidConfig, NodeId, Outcome};
use thiserror::Error;

use super::envelope;
use crate::transport::BODY_MAX_LEAST;

/// The settings of a [`ChannelTransport`](super::ChannelTransport). The limits may differ between nodes.
///
/// With the `serde` feature, it loads from any serde format. Only `cluster`, as hexadecimal text, and `node`
/// are required. Durations are text such as `"250ms"`, and an unknown field is an error.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(deny_unknown_fields))]
#[non_exhaustive]
pub struct Config {
    /// The cluster ID. Frames of other clusters are dropped.
    pub cluster: ClusterId,
    /// This node's ID. Two running processes with one ID keep breaking each other's connections.
    pub node: NodeId,
    /// The process incarnation, which must be new at each start. Set it in deterministic tests. Default:
    /// random. serde neither loads nor saves it.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub boot: Option<BootId>,
    /// The nodes to connect to, on a channel that routes by node ID. The local node is ignored.
    #[cfg_attr(feature = "serde", serde(default))]
    pub peers: BTreeSet<NodeId>,
    /// How many peers a node may have before it ignores unlisted nodes. As many clients are allowed besides.
    /// Default: 1,024.
    #[cfg_attr(feature = "serde", serde(default = "default::peers_max"))]
    pub peers_max: usize,
    /// The longest time until a silent peer is reported as lost, from 6 ms to one hour. Keep it well above
    /// the round-trip time under load. Default: 3 s.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    #[cfg_attr(feature = "serde", serde(default = "default::loss_timeout"))]
    pub loss_timeout: Duration,
    /// The largest frame in bytes, from 256 to 1 MiB. It must fit the channel's message limit, because queued
    /// messages fill a frame up to this size. Smaller frames let urgent lanes overtake sooner. A channel that
    /// routes by address needs at least 1,024. Default: 64 KiB.
    #[cfg_attr(feature = "serde", serde(default = "default::frame_bytes_max"))]
    pub frame_bytes_max: usize,
    /// The largest body in bytes, from 1 MiB to 1 GiB. Default: 4 MiB.
    #[cfg_attr(feature = "serde", serde(default = "default::body_max"))]
    pub body_max: usize,
    /// Maximum queued messages per peer and lane, at least 1. Default: 4,096.
    #[cfg_attr(feature = "serde", serde(default = "default::queue_messages"))]
    pub queue_messages: usize,
    /// Maximum queued body bytes per peer and lane. An empty queue accepts one larger message. Queued
    /// responses are counted separately, and requests are refused as overloaded while they exceed this limit.
    /// Default: 16 MiB.
    #[cfg_attr(feature = "serde", serde(default = "default::queue_bytes"))]
    pub queue_bytes: usize,
    /// Maximum concurrent incoming calls per protocol, at least 1. Outgoing calls are limited to 4,096 per
    /// peer. Default: 1,024.
    #[cfg_attr(feature = "serde", serde(default = "default::calls_max"))]
    pub calls_max: usize,
}

impl Config {
    /// Returns the default settings for a node without peers.
    pub fn new(cluster: ClusterId, node: NodeId) -> Self {
        Self {
            cluster,
            node,
            boot: None,
            peers: BTreeSet::new(),
            peers_max: default::peers_max(),
            loss_timeout: default::loss_timeout(),
            frame_bytes_max: default::frame_bytes_max(),
            body_max: default::body_max(),
            queue_messages: default::queue_messages(),
            queue_bytes: default::queue_bytes(),
            calls_max: default::calls_max(),
        }
    }

    /// Adds nodes to connect to.
    #[must_use]
    pub fn peers<N: Into<NodeId>>(mut self, peers: impl IntoIterator<Item = N>) -> Self {
        self.peers.extend(peers.into_iter().map(Into::into));
        self
    }

    /// The further rules of a channel that routes by address.
    pub(super) fn validate_at(&self, address: &str) -> Result<(), InvalidConfig> {
        InvalidConfig::require(envelope::is_address(address), "address", address, envelope::ADDRESS_RULE)?;
        let allowed = "empty, because a peer needs an address; call `set_peer_address` or `dial`";
        InvalidConfig::require(self.peers.is_empty(), "peers", &self.peers, allowed)?;
        check("frame_bytes_max", self.frame_bytes_max, envelope::FRAME_BYTES_LEAST..=usize::MAX)
    }

    pub(super) fn validate(&self) -> Result<(), InvalidConfig> {
        check("loss_timeout", self.loss_timeout, Duration::from_millis(6)..=Duration::from_secs(3600))?;
        check("frame_bytes_max", self.frame_bytes_max, 256..=1 << 20)?;
        check("body_max", self.body_max, BODY_MAX_LEAST..=1 << 30)?;
        check("queue_messages", self.queue_messages, 1..=usize::MAX)?;
        check("calls_max", self.calls_max, 1..=usize::MAX)
    }
}

impl Checkable for Config {
    fn check(&self) -> Result<(), InvalidConfig> {
        self.validate()
    }
}

/// Why a [`ChannelTransport`](super::ChannelTransport) did not start.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// A field of [`Config`], or the `address`, is out of range.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// The operating system's random number generator failed.
    #[error("cannot generate a boot ID: {0}")]
    Random(String),
}

impl StartError {
    /// Always [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

quorate_core::impl_has_outcome!(StartError);

fn check<T: PartialOrd + Debug>(
    field: &'static str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<(), InvalidConfig> {
    let range = match range.into_inner() {
        (min, _) if value < min => format!("at least {min:?}"),
        (_, max) if value > max => format!("at most {max:?}"),
        _ => return Ok(()),
    };
    Err(InvalidConfig::new(field, value, range))
}

/// The defaults, as functions because serde needs those.
mod default {
    use std::time::Duration;

    pub(super) fn peers_max() -> usize {
        1024
    }

    pub(super) fn loss_timeout() -> Duration {
        Duration::from_secs(3)
    }

    pub(super) fn frame_bytes_max() -> usize {
        64 << 10
    }

    pub(super) fn body_max() -> usize {
        4 << 20
    }

    pub(super) fn queue_messages() -> usize {
        4096
    }

    pub(super) fn queue_bytes() -> usize {
        16 << 20
    }

    pub(super) fn calls_max() -> usize {
        1024
    }
}
