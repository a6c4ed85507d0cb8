//! An outgoing message, and the IDs and lanes that route it.

use std::fmt;
use std::time::Duration;

use quorate_core::text::pad;
use quorate_core::{BootId, ClusterId, NodeId};

use crate::Body;

/// Identifies one process incarnation of a node in a cluster.
#[doc(alias = "incarnation")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize))]
pub struct NodeIdentity {
    /// The cluster ID. Nodes of different clusters do not connect.
    pub cluster: ClusterId,
    /// The node ID, which is stable across restarts.
    pub node: NodeId,
    /// The process incarnation, which changes on each start.
    pub boot: BootId,
}

impl NodeIdentity {
    /// Creates an identity.
    pub const fn new(cluster: ClusterId, node: NodeId, boot: BootId) -> Self {
        Self { cluster, node, boot }
    }
}

/// `3@00000000000000c1#00000000000000b0`: node, cluster, boot.
impl fmt::Display for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        pad(f, format_args!("{}@{}#{}", self.node, self.cluster, self.boot))
    }
}

/// The number that routes a message to its [`Handler`](crate::Handler).
///
/// `0x0001` to `0x00ff` are reserved for quorate, `0x8000` and above for applications, and the rest for other
/// libraries. The number is sent on the wire, so keep it stable.
///
/// Each quorate crate defines the constants for its own protocols:
///
/// | IDs | Crate |
/// |---|---|
/// | `0x0001` to `0x000f` | `quorate-raft` |
/// | `0x0010` | `quorate-failure-detector` |
/// | `0x0020` to `0x002f` | `quorate-quorum`, `quorate-single-leader` and `quorate-multi-leader` |
/// | `0x0030` to `0x003f` | `quorate-membership` |
/// | `0x0040` to `0x004f` | `quorate-discovery` |
/// | `0x0050` | `quorate-sharded` |
/// | `0x0060` to `0x006f` | `quorate` |
/// | `0x0070` | `quorate-resilience` |
/// | `0x00ff` | `quorate-transport`, for message channels |
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(transparent))]
pub struct ProtocolId(u16);

impl ProtocolId {
    /// The first application protocol ID, `0x8000`.
    pub const USER: Self = Self(0x8000);

    /// Creates a protocol ID.
    pub const fn new(id: u16) -> Self {
        Self(id)
    }

    /// Returns the numeric value.
    pub const fn get(self) -> u16 {
        self.0
    }
}

quorate_core::numeric_id!(ProtocolId(u16), radix 10, label "");

impl fmt::Display for ProtocolId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        pad(f, format_args!("{:#06x}", self.0))
    }
}

impl fmt::Debug for ProtocolId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ProtocolId({self})")
    }
}

/// A message's priority class. Each lane has its own bounded queue per peer; order holds only within a lane.
///
/// ```
/// use quorate_transport::{Lane, Message, ProtocolId};
///
/// let entry = Message::new(ProtocolId::USER, "log entry");
/// let vote = Message::new(ProtocolId::USER, "vote").on_lane(Lane::Control);
/// assert_eq!(entry.lane, Lane::Normal);
/// assert!(vote.lane.index() < entry.lane.index(), "a lower index is a higher priority");
/// ```
#[doc(alias = "priority", alias = "QoS")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Lane {
    /// Highest priority, for small latency-sensitive messages: heartbeats, votes and leases.
    Control,
    /// The default, for requests, responses and log entries.
    #[default]
    Normal,
    /// Background transfers that must not delay the other lanes, such as snapshot chunks and repair.
    Bulk,
}

impl Lane {
    /// All lanes, highest priority first.
    pub const ALL: [Self; 3] = [Self::Control, Self::Normal, Self::Bulk];

    /// Returns the lane's index in [`ALL`](Self::ALL), which is also its wire value.
    pub const fn index(self) -> usize {
        match self {
            Self::Control => 0,
            Self::Normal => 1,
            Self::Bulk => 2,
        }
    }

    /// Returns the lane at `index`, or `None` if `index` exceeds 2.
    pub const fn from_index(index: usize) -> Option<Self> {
        match index {
            0 => Some(Self::Control),
            1 => Some(Self::Normal),
            2 => Some(Self::Bulk),
            _ => None,
        }
    }
}

/// An outgoing message for [`try_send`](crate::Transport::try_send) or [`call`](crate::Transport::call).
///
/// ```
/// use std::time::Duration;
/// use quorate_transport::{Lane, Message, ProtocolId};
///
/// let heartbeat = Message::new(ProtocolId::USER, "still here")
///     .on_channel(17)
///     .on_lane(Lane::Control)
///     .within(Duration::from_millis(150));
/// assert_eq!(heartbeat.body.len(), 10);
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Message {
    /// Selects the handler on the receiving node.
    pub protocol: ProtocolId,
    /// Identifies an instance of the protocol, such as a Raft group. The transport does not interpret it.
    pub channel: u64,
    /// The priority class.
    pub lane: Lane,
    /// The timeout, measured from sending, or `None` for no limit.
    ///
    /// An expired one-way message may be dropped. An expired call fails with
    /// [`CallError::DeadlineExceeded`](crate::CallError::DeadlineExceeded) and its handler is dropped. The
    /// remaining time is transmitted, so clocks need not agree. The receiver does not subtract network
    /// latency.
    pub deadline: Option<Duration>,
    /// The payload.
    pub body: Body,
}

impl Message {
    /// Creates a message on channel 0 and the normal lane, without a deadline.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate_transport::{Lane, Message, ProtocolId};
    ///
    /// let heartbeat = Message::new(ProtocolId::USER, "alive").on_lane(Lane::Control);
    /// assert_eq!(heartbeat.deadline, None);
    /// let request = Message::new(ProtocolId::USER, "get x").within(Duration::from_secs(1));
    /// assert_eq!(request.lane, Lane::Normal);
    /// ```
    pub fn new(protocol: ProtocolId, body: impl Into<Body>) -> Self {
        Self { protocol, channel: 0, lane: Lane::Normal, deadline: None, body: body.into() }
    }

    /// Sets the channel.
    #[must_use]
    pub fn on_channel(mut self, channel: u64) -> Self {
        self.channel = channel;
        self
    }

    /// Sets the lane.
    #[must_use]
    pub fn on_lane(mut self, lane: Lane) -> Self {
        self.lane = lane;
        self
    }

    /// Sets the [`deadline`](Self::deadline), measured from sending.
    #[doc(alias = "timeout")]
    #[must_use]
    pub fn within(mut self, deadline: Duration) -> Self {
        self.deadline = Some(deadline);
        self
    }
}
