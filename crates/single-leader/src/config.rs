//! The configuration, and the trait that checks it.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::NodeId;
pub use quorate_core::{Checkable, InvalidConfig};
use quorate_storage::internal::config::first_broken;

/// Configuration of one node of a single-leader group.
///
/// Most deployments set only these fields:
///
/// | Field | Set it |
/// |---|---|
/// | [`start`](Self::start) | on a new group's first start, with [`founded_by`](Self::founded_by) |
/// | [`acknowledge`](#structfield.acknowledge) | to choose which followers must have a write |
/// | [`log_bytes_max`](Self::log_bytes_max) | if a follower may miss over 64 MiB of writes |
/// | [`resend_after`](Self::resend_after) | if a round trip takes over 20 ms |
#[derive(Clone, Debug)]
pub struct Config {
    /// This node's ID.
    pub node: NodeId,
    /// All nodes of the group, including this one, at most 64. Must be the same on all nodes.
    pub members: BTreeSet<NodeId>,
    /// Whether a node with empty storage bootstraps a group or joins one. Default: [`Start::Join`].
    pub start: Start,
    /// The acknowledgement mode for writes that do not override it. Must be the same on all nodes, because
    /// [`Promotion::Lossless`](super::Promotion::Lossless) relies on it; see
    /// [`Error::Mismatch`](super::Error::Mismatch).
    pub acknowledge: Acknowledge,
    /// Maximum unreplicated writes; further writes are rejected until a follower catches up. Default:
    /// unlimited; minimum: 1.
    ///
    /// It bounds the loss in an asynchronous failover to the most advanced follower, even if the old leader
    /// is partitioned and still running. A leader that has reached it and hears from no follower is unhealthy.
    pub exposed_max: u64,
    /// Log retention on disk, in bytes. A follower that falls further behind needs a full state transfer, so
    /// size it for the longest expected outage. Each entry also takes up to 16 bytes of memory. Default: 64
    /// MiB.
    pub log_bytes_max: u64,
    /// Bytes of recent entries cached in memory, so that current followers cause no disk reads. Default: 4
    /// MiB.
    pub tail_bytes_max: usize,
    /// Bytes of entries or records per message; a larger one is sent alone. A follower gets one batch per
    /// round trip. Default: 256 KiB; minimum: 1 KiB.
    pub batch_bytes_max: usize,
    /// Heartbeat interval of an idle leader. Followers know their staleness to within this plus a round trip.
    /// Default: 100 ms; minimum: 1 ms.
    pub idle: Duration,
    /// Time beyond [`idle`](Self::idle) after which an unanswered request is resent. Use about ten round
    /// trips. The wait doubles with each resend, up to eight times. Default: 200 ms; minimum: 1 ms.
    pub resend_after: Duration,
    /// Maximum writes awaiting acknowledgement. Default: 16,384; minimum: 1.
    pub writes_max: usize,
    /// Maximum waiting reads. Default: 16,384; minimum: 1.
    pub reads_max: usize,
    /// Maximum size of a log entry: its keys and values, 8 bytes per change and a 28-byte header. It must fit
    /// in a transport message. Default: 1 MiB; range: 64 bytes to 64 MiB.
    pub entry_bytes_max: usize,
    /// Maximum keys that a node repairs individually after a rollback. With more, or with over 1 MiB of keys,
    /// it does a full state transfer. Default: 16,384.
    pub mend_keys_max: usize,
}

impl Config {
    /// Creates a configuration with defaults for a single data centre. Writes wait for one follower, if the
    /// group has any.
    pub fn new(node: impl Into<NodeId>, members: impl IntoIterator<Item = impl Into<NodeId>>) -> Self {
        let members: BTreeSet<NodeId> = members.into_iter().map(Into::into).collect();
        Self {
            node: node.into(),
            start: Start::Join,
            acknowledge: match members.len() {
                0 | 1 => Acknowledge::Asynchronous,
                _ => Acknowledge::SemiSynchronous(1),
            },
            members,
            exposed_max: u64::MAX,
            log_bytes_max: 64 << 20,
            tail_bytes_max: 4 << 20,
            batch_bytes_max: 256 << 10,
            idle: Duration::from_millis(100),
            resend_after: Duration::from_millis(200),
            writes_max: 16_384,
            reads_max: 16_384,
            entry_bytes_max: 1 << 20,
            mend_keys_max: 16_384,
        }
    }

    /// Bootstraps a new group with this initial leader ([`Start::Found`]). Use it on all members, on their
    /// first start only.
    ///
    /// A leader that loses its storage and starts with it again creates a second log. It steps down when it
    /// hears from the group ([`Event::Unfollowed`](super::Event::Unfollowed)).
    #[doc(alias = "bootstrap")]
    #[must_use]
    pub fn founded_by(mut self, leader: impl Into<NodeId>) -> Self {
        self.start = Start::Found { leader: leader.into() };
        self
    }

    /// Sets the acknowledgement mode.
    #[must_use]
    pub fn acknowledge(mut self, acknowledge: Acknowledge) -> Self {
        self.acknowledge = acknowledge;
        self
    }

    pub(crate) fn others(&self) -> usize {
        self.members.len().saturating_sub(1)
    }

    /// How many followers must store a write in the configured mode.
    pub(crate) fn replicas(&self) -> usize {
        self.acknowledge.replicas(self.others())
    }

    /// How long a node waits for a silent candidate, and for its peers after a restart.
    pub(crate) fn election_timeout(&self) -> Duration {
        5 * self.backoff(0)
    }

    /// How long to wait for a reply after `resends` repetitions of the request.
    pub(crate) fn backoff(&self, resends: u32) -> Duration {
        (self.idle + self.resend_after) * (1 << resends.min(3))
    }

    pub(crate) fn validate(&self) -> Result<(), InvalidConfig> {
        let milli = Duration::from_millis(1);
        let enough = self.replicas() <= self.others();
        first_broken(&[
            ("members", &self.members, self.members.contains(&self.node), "must include the node itself"),
            ("members", &self.members, self.members.len() <= 64, "must have at most 64 entries"),
            (
                "acknowledge",
                &self.acknowledge,
                enough,
                "requires more followers than exist; a single node must use `Asynchronous`",
            ),
            ("exposed_max", &self.exposed_max, self.exposed_max >= 1, "must be at least one"),
            ("batch_bytes_max", &self.batch_bytes_max, self.batch_bytes_max >= 1024, "must be 1 KiB or more"),
            ("idle", &self.idle, self.idle >= milli, "must be a millisecond or longer"),
            (
                "resend_after",
                &self.resend_after,
                self.resend_after >= milli,
                "must be a millisecond or longer",
            ),
            ("writes_max", &self.writes_max, self.writes_max >= 1, "must be at least one"),
            ("reads_max", &self.reads_max, self.reads_max >= 1, "must be at least one"),
            (
                "entry_bytes_max",
                &self.entry_bytes_max,
                (64..=64 << 20).contains(&self.entry_bytes_max),
                "must be 64 bytes to 64 MiB",
            ),
        ])
    }

    /// Checks the rule that applies only to a node without a log.
    pub(crate) fn validate_start(&self) -> Result<(), InvalidConfig> {
        let is_member = match self.start {
            Start::Found { leader } => self.members.contains(&leader),
            Start::Join => true,
        };
        first_broken(&[("start", &self.start, is_member, "the initial leader must be in `members`")])
    }
}

/// The check assumes empty storage. A node that has a log ignores [`Config::start`].
impl Checkable for Config {
    fn check(&self) -> Result<(), InvalidConfig> {
        self.validate()?;
        self.validate_start()
    }
}

#[cfg(feature = "serde")]
quorate_core::serde_config! {
    Config::new(node: NodeId, members: BTreeSet<NodeId>) {
        start: Start,
        acknowledge: Acknowledge,
        exposed_max: u64,
        log_bytes_max: u64,
        tail_bytes_max: usize,
        batch_bytes_max: usize,
        #[serde(with = "quorate_core::config::duration::option")]
        idle: Duration,
        #[serde(with = "quorate_core::config::duration::option")]
        resend_after: Duration,
        writes_max: usize,
        reads_max: usize,
        entry_bytes_max: usize,
        mend_keys_max: usize,
    }
}

/// Whether a node with empty storage bootstraps or joins. Ignored if the storage has been used before.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(rename_all = "snake_case", deny_unknown_fields)
)]
pub enum Start {
    /// Bootstrap a new group, on its first start only. A node that lost its disk must use [`Start::Join`]: in
    /// the group's first epoch it would otherwise count without the other members confirming the leader.
    #[doc(alias = "bootstrap")]
    Found {
        /// The initial leader.
        leader: NodeId,
    },
    /// Join as a new node or after losing the disk. The node copies the leader's data, and counts once it
    /// holds all that it could have acknowledged before.
    Join,
}

/// The acknowledgement mode: how many followers must store a write before it returns. The leader always syncs
/// it first.
#[doc(alias("write concern", "synchronous replication"))]
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(rename_all = "snake_case"))]
pub enum Acknowledge {
    /// No follower. A failover loses the writes that the new leader lacks.
    Asynchronous,
    /// This many followers. The write survives the loss of the leader and all but one of them, given a
    /// [`Promotion::Lossless`](super::Promotion::Lossless).
    ///
    /// There is no fallback to asynchronous mode. With too few followers, writes fail with
    /// [`Error::Indeterminate`](super::Error::Indeterminate).
    SemiSynchronous(usize),
    /// All followers, so any of them can be promoted. One failed follower blocks writes.
    Synchronous,
}

impl Acknowledge {
    /// How many of `others` followers must store a write.
    pub const fn replicas(self, others: usize) -> usize {
        match self {
            Self::Asynchronous => 0,
            Self::SemiSynchronous(replicas) => replicas,
            Self::Synchronous => others,
        }
    }

    /// How many of its `others` peers a new leader must reach and fence, so that it or one of them holds each
    /// acknowledged write.
    ///
    /// ```
    /// use quorate_single_leader::Acknowledge;
    /// // A leader and two replicas.
    /// assert_eq!(Acknowledge::Synchronous.fenced(2), 0);
    /// assert_eq!(Acknowledge::SemiSynchronous(1).fenced(2), 1);
    /// assert_eq!(Acknowledge::Asynchronous.fenced(2), 2); // the old leader too
    /// ```
    pub const fn fenced(self, others: usize) -> usize {
        others.saturating_sub(self.replicas(others))
    }
}
