//! The settings and counters of fault injection.

use std::time::Duration;

/// The faults that [`Faulty`](super::Faulty) injects between a node and a peer. The default is none.
///
/// Probabilities are independent and given in parts per million (10,000 is 1%). Integers keep runs identical
/// across platforms.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Faults {
    /// Probability, per million, of dropping a message, request or response.
    pub loss: u32,
    /// Probability, per million, of delivering a message or request twice.
    pub duplication: u32,
    /// Probability, per million, of flipping one bit in a non-empty message, request or response body.
    pub corruption: u32,
    /// Probability, per million, of delaying a message or request by [`reorder_by`](Self::reorder_by) while
    /// later ones overtake it.
    pub reordering: u32,
    /// Extra delay of reordered messages. Default: 5 ms.
    pub reorder_by: Duration,
    /// One-way latency. Preserves order.
    pub delay: Duration,
    /// Maximum random extra latency per message. Preserves order.
    pub jitter: Duration,
    /// Bytes per second in each direction, or `None` for no limit. Zero is treated as one. A message costs
    /// its body length plus [`OVERHEAD`](Self::OVERHEAD).
    pub bandwidth: Option<u64>,
    /// The queueing discipline under a bandwidth limit.
    pub queue: LinkQueue,
    /// The partitioned directions. Affected messages are dropped silently.
    pub cut: Cut,
}

impl Faults {
    /// Bytes charged against the bandwidth per message, in addition to its body.
    pub const OVERHEAD: usize = 64;

    /// Whether messages are held for a time rather than passed on at once.
    pub(super) fn delays_messages(&self) -> bool {
        let slow = !self.delay.is_zero() || !self.jitter.is_zero() || self.bandwidth.is_some();
        slow || (self.reordering > 0 && !self.reorder_by.is_zero())
    }

    /// How long the link is busy with a body of this length.
    pub(super) fn transmission(&self, len: usize) -> Duration {
        let Some(bandwidth) = self.bandwidth else { return Duration::ZERO };
        let bytes = (len as u128).saturating_add(Self::OVERHEAD as u128);
        let nanos = bytes.saturating_mul(1_000_000_000) / u128::from(bandwidth.max(1));
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

impl Default for Faults {
    fn default() -> Self {
        Self {
            loss: 0,
            duplication: 0,
            corruption: 0,
            reordering: 0,
            reorder_by: Duration::from_millis(5),
            delay: Duration::ZERO,
            jitter: Duration::ZERO,
            bandwidth: None,
            queue: LinkQueue::Fifo,
            cut: Cut::None,
        }
    }
}

/// The queueing discipline of a bandwidth-limited link.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum LinkQueue {
    /// First in, first out, regardless of lane.
    #[default]
    Fifo,
    /// Highest-priority lane first. A transmission in progress is not interrupted.
    ByLane,
}

/// The directions of a network partition between a node and a peer.
#[doc(alias = "partition")]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Cut {
    /// No partition.
    #[default]
    None,
    /// Drops messages, requests and responses sent to the peer.
    Outbound,
    /// Drops messages, requests and responses received from the peer.
    Inbound,
    /// Drops traffic in both directions.
    Both,
}

impl Cut {
    pub(super) const fn is_outbound(self) -> bool {
        matches!(self, Self::Outbound | Self::Both)
    }

    pub(super) const fn is_inbound(self) -> bool {
        matches!(self, Self::Inbound | Self::Both)
    }
}

/// The seed and limits of a [`Faulty`](super::Faulty) transport.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct FaultyConfig {
    /// The random seed. Each peer has its own generator, so traffic to one does not change the faults of
    /// another. Default: 0.
    pub seed: u64,
    /// Maximum delayed messages per peer and lane. Default: 4,096.
    pub queue_messages: usize,
    /// Maximum delayed body bytes per peer and lane. An empty queue accepts one larger message. Default: 16
    /// MiB.
    pub queue_bytes: usize,
    /// Time after which a lost call without a deadline fails with
    /// [`CallError::Indeterminate`](crate::CallError::Indeterminate). Models a keepalive timeout. Default: 10
    /// s.
    pub give_up: Duration,
}

impl Default for FaultyConfig {
    fn default() -> Self {
        Self { seed: 0, queue_messages: 4096, queue_bytes: 16 << 20, give_up: Duration::from_secs(10) }
    }
}

/// Counts of injected faults.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct FaultCounts {
    /// Messages, requests and responses dropped by loss or a partition.
    pub lost: u64,
    /// Messages and requests that were sent twice.
    pub duplicated: u64,
    /// Messages, requests and responses with a flipped bit.
    pub corrupted: u64,
    /// Messages and requests delayed for reordering.
    pub reordered: u64,
}
