use quorate_core::{NodeId, Outcome};
use thiserror::Error;

use super::entry::Mark;

/// Why a request failed. [`outcome`](Self::outcome) tells whether it may have taken effect.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Error {
    /// This node is not the leader. Nothing was changed; retry on the leader.
    #[error(
        "request rejected: this node is not the leader; retry on {}",
        .leader.map_or_else(|| "the leader once one is known".to_owned(), |leader| format!("node {leader}"))
    )]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// Too few followers acknowledged in time, or the leader was replaced. The write may still replicate, or
    /// be lost in a failover.
    #[error(
        "write outcome unknown: {acked} of {needed} required followers acknowledged; it may still take effect, so \
         read before retrying"
    )]
    Indeterminate {
        /// Followers known to hold the write.
        acked: usize,
        /// Followers required.
        needed: usize,
    },
    /// The write was rejected because [`Config::exposed_max`](super::Config::exposed_max) writes are
    /// unreplicated.
    #[error(
        "write rejected: {limit} writes are not yet replicated (`Config::exposed_max`); retry when a follower has \
         caught up"
    )]
    Exposed {
        /// The configured limit.
        limit: u64,
    },
    /// The request is invalid. Nothing was changed.
    #[error("request rejected: invalid {field}: {reason}")]
    Invalid {
        /// The invalid part of the request.
        field: &'static str,
        /// Why it is invalid.
        reason: &'static str,
    },
    /// The request queue is full. The request was not started.
    #[error(
        "request not started: {limit} are already queued; retry later or raise `Config::writes_max` or \
         `Config::reads_max`"
    )]
    Overloaded {
        /// The configured limit.
        limit: usize,
    },
    /// The required freshness was not confirmed in time: the node was unhealthy, a follower was waiting for
    /// the leader, or the leader for confirmation that it still leads. A write also waits while a
    /// restarted leader checks its log with its peers.
    #[error(
        "timed out confirming that this node is up to date; nothing was changed, so retry or use another node"
    )]
    Stale,
    /// The key's latest write is unacknowledged and could still be lost, so the leader does not return it.
    /// Other keys remain readable.
    #[error(
        "read timed out: too few followers have acknowledged the latest write; retry when they are reachable"
    )]
    Unacknowledged,
    /// The log position that the read requires was lost in a failover. This log has a different entry there,
    /// or a tail that the new leader lacks.
    #[error(
        "read failed: the write at log index {} of epoch {} was lost in a failover; repeat the write or read \
         without its mark",
        .0.index, .0.epoch.number
    )]
    Lost(Mark),
    /// The node has no log: the leader is unreachable or the group was never
    /// [bootstrapped](super::Start::Found).
    #[error(
        "no log on this node: the leader is unreachable or the group was never bootstrapped (use \
         `Config::founded_by` on a new group's first start only)"
    )]
    Unfounded,
    /// State transfer to this node is in progress, or it was restored and has not caught up.
    #[error("request rejected: state transfer to this node is in progress; retry later or use another node")]
    Filling,
    /// Too few peers are reachable for a lossless promotion. The leader is unchanged. Retry later or promote
    /// a better-connected node.
    #[error(
        "promotion rejected: reached {fenced} of {needed} required peers; the leader is unchanged, so retry when \
         more are reachable"
    )]
    Unfenced {
        /// Peers reached.
        fenced: usize,
        /// Peers required.
        needed: usize,
    },
    /// A lossless promotion reached enough peers, but some acknowledged writes are only on unreachable nodes.
    /// The leader is unchanged. Retry when those nodes return.
    #[error(
        "promotion rejected: some acknowledged writes are only on unreachable nodes; the leader is unchanged, so \
         retry when they return"
    )]
    Missing,
    /// Peers became unreachable during the promotion, after the old leader stepped down.
    ///
    /// The group recovers without loss once the old leader or this node reaches enough peers. To recover
    /// sooner, promote a node that does.
    #[error(
        "promotion interrupted: {fenced} of {needed} required peers follow this node and the group has no leader; \
         wait for it to recover or promote a node that reaches enough peers"
    )]
    Leaderless {
        /// Peers that switched to this node.
        fenced: usize,
        /// Peers required.
        needed: usize,
    },
    /// A newer leader, or a newer promotion of this node, superseded the request.
    #[error("promotion superseded by a newer leader or promotion; check `Status::leader`")]
    Outbid,
    /// The node had already stopped. The request was not started.
    #[error("request not started: the node is not running; restart it or use another node")]
    NotRunning,
    /// The node stopped during the request. The outcome is unknown.
    #[error("outcome unknown: the node stopped during the request; check its effect before retrying")]
    Stopped,
    /// A requested record failed its checksum. [`Event::Corrupt`](super::Event::Corrupt) names the key.
    #[error(
        "read failed: a stored record is corrupt; retry while it is repaired from a peer, use another node, or \
         overwrite the key"
    )]
    Corrupt,
    /// The leader acknowledged writes under settings that conflict with this node's, so a promotion might not
    /// be lossless. The leader is unchanged.
    #[error(
        "promotion rejected: `Config::{field}` differs from the leader's; restart this node with the leader's \
         setting, or let it catch up after a change"
    )]
    #[non_exhaustive]
    Mismatch {
        /// The field of [`Config`](super::Config): `acknowledge` or `members`.
        field: &'static str,
    },
    /// The leader is working, and this node did not catch up with it in time for a lossless promotion. The
    /// leader is unchanged, and the node goes on catching up.
    #[error(
        "promotion rejected: this node is still catching up, {bytes} bytes of log behind the leader; the leader is \
         unchanged, so retry or use a longer timeout"
    )]
    #[non_exhaustive]
    Behind {
        /// [`Lag::bytes`](super::Lag::bytes) at the timeout.
        bytes: u64,
    },
}

impl Error {
    /// Whether the request may have taken effect.
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::Indeterminate { .. } | Self::Leaderless { .. } | Self::Stopped => Outcome::Unknown,
            _ => Outcome::NotDone,
        }
    }
}

quorate_core::impl_has_outcome!(Error);
