//! The settings of a node.

#[cfg(feature = "serde")]
mod serial;

use std::collections::BTreeMap;
use std::time::Duration;

#[cfg(feature = "driver")]
pub use quorate_core::seed::Seed;
use quorate_core::{Checkable, InvalidConfig, NodeId};
use quorate_storage::KeyspaceId;
use quorate_storage::internal::config::{Rule, first_broken};
use quorate_storage::internal::keyspace_names;

use crate::types::keyspace::Keyspace;
use crate::types::view::{Strategy, View, ZonedRendezvous};

/// Configuration of one node of a leaderless store.
///
/// | For | Create it with |
/// |---|---|
/// | a cluster that forms from a seed (recommended) | [`for_node`](Self::for_node), and call `Builder::seed` |
/// | one node, as in a test | [`single_node`](Self::single_node) |
/// | a fixed list of initial members | [`new`](Self::new), and set [`start`](Self::start) |
///
/// Most deployments then set only these fields:
///
/// | Field | Set it |
/// |---|---|
/// | [`keyspaces`](Self::keyspaces) | always, with [`keyspace`](Self::keyspace) |
/// | [`resend_after`](Self::resend_after) | if a response takes over 10 ms, as between regions |
/// | [`value_bytes_max`](Self::value_bytes_max) | for values over 512 KiB, with `record_bytes_max` |
/// | [`drift_max`](Self::drift_max) | if the nodes' clocks may differ by over 500 ms |
///
/// Use the same `view`, `strategy` and `keyspaces` on all nodes, except that with a seed, each `view` has
/// only its own node. Nodes compare them and report a difference as
/// [`Event::Mismatch`](crate::status::Event::Mismatch). A node does not start if they contradict its stored
/// records.
///
/// ```
/// use std::time::Duration;
/// use quorate_quorum::{Config, Keyspace, KeyspaceId};
///
/// let mut config = Config::for_node(1).keyspace(KeyspaceId::new(1), Keyspace::CAUSAL);
/// config.resend_after = Duration::from_millis(500);
/// ```
///
/// With the `serde` feature it can be [loaded from a file](crate::manual::operations#load-a-configuration).
#[derive(Clone, Debug)]
pub struct Config {
    /// This node's ID.
    pub node: NodeId,
    /// The initial membership, used unless the storage holds a newer view. Do not edit it to add or remove
    /// nodes: call `Store::add_node` or `remove_node`. A `Store` refuses a joint view that its storage does not know.
    pub view: View,
    /// Whether a node with empty storage bootstraps a cluster or joins one. Default: [`Start::Join`]. Without
    /// `Builder::seed`, the initial members need [`Start::Found`], or they wait for each other forever.
    pub start: Start,
    /// Replica placement. Default: [`ZonedRendezvous`].
    pub strategy: Box<dyn Strategy>,
    /// The keyspaces, at most 4,096. Requests for any other keyspace are rejected.
    pub keyspaces: BTreeMap<KeyspaceId, Keyspace>,
    /// Read repair policy. Default: [`Repair::Blocking`].
    pub repair: Repair,
    /// Hinted handoff policy. Default: store a hint after 1 s.
    pub hand_off: HandOff,
    /// Size, age and rate limits of the hints for each replica.
    pub hints: HintLimits,
    /// How many replicas a read contacts initially. Default: [`AskFirst::Everyone`].
    pub ask: AskFirst,
    /// Initial retransmission interval. Default: 100 ms; minimum: 1 ms.
    ///
    /// Use about ten times the usual response time. A write waits this long again for each 64 KiB. From an
    /// operation's second resend on, the wait doubles, up to eight times its initial length. A large message
    /// is not repeated while it is in flight.
    ///
    /// A starting node waits five times this long for its peers' handshakes, within 50 to 500 ms.
    pub resend_after: Duration,
    /// Upper bound on an operation's timeout. Default: 30 s; minimum: 1 ms.
    pub operation_max: Duration,
    /// Maximum operations that this node coordinates at once. Each holds its value and a few hundred bytes.
    /// Default: 16,384; minimum: 1.
    pub operations_max: usize,
    /// Maximum coordinator requests queued at this replica, across all keys. Default: 65,536; minimum: 1.
    pub requests_max: usize,
    /// Maximum value size in bytes, up to 1 GiB. Default: 512 KiB, or less with more than three replicas.
    pub value_bytes_max: usize,
    /// Maximum record size in bytes, including all siblings. Range: `value_bytes_max` + 1 KiB to 1 GiB.
    /// Default: 640 KiB, or less with more than three replicas.
    ///
    /// Concurrent causal writes can merge into a record of `2 * replicas` times this size. Startup checks
    /// that such a record fits the transport's [`body_max`](quorate_transport::Transport::body_max).
    pub record_bytes_max: usize,
    /// Maximum siblings per key; a write that would add more is rejected. A merge function keeps the count
    /// low. Default: 64; range: 1 to 65,535.
    pub siblings_max: usize,
    /// Maximum clock skew for last-writer-wins timestamps. Default: 500 ms; maximum: 1 hour.
    ///
    /// Replicas reject a timestamp further in the future, because it would win over all writes until that
    /// time. A node issues timestamps only while its clock is this close to its peers' clocks, as they were
    /// last reported. Clocks order only concurrent writes and those whose levels do not overlap; see
    /// [`Keyspace::LAST_WRITER`].
    ///
    /// After a restart, the first last-writer-wins write waits up to this long plus 200 ms.
    #[doc(alias = "clock skew")]
    pub drift_max: Duration,
    /// Background replica synchronization, on by default. `None` relies on read repair and hints.
    pub anti_entropy: Option<AntiEntropy>,
    /// Tombstone grace period: the minimum age at which a tombstone that all replicas hold is purged.
    ///
    /// It must outlast anything that can still carry the deleted value: hints, operations and messages in
    /// flight, plus clock skew. Default: 24 hours. Must be at least 1 s and longer than
    /// [`operation_max`](Self::operation_max).
    #[doc(alias("gc_grace_seconds", "tombstone grace period"))]
    pub tombstones_after: Duration,
    /// Rate limit for incoming state transfer and for scans of the local storage. Default: 32 MiB/s; minimum:
    /// 1 KiB/s.
    pub fill_bytes_per_second: u64,
    /// Record bytes per state transfer request. Default: 256 KiB; minimum: 1 KiB.
    pub fill_bytes_max: u32,
    /// An ID that [`keyspace`](Self::keyspace) was given twice. The field is public only so that
    /// `Config { .., ..config }` compiles.
    #[doc(hidden)]
    pub duplicate_keyspace: Option<KeyspaceId>,
}

impl Config {
    /// For most clusters: the configuration of a node that finds its cluster with `Builder::seed`.
    ///
    /// Pass a [`Member`](crate::view::Member) to give the node a host and a zone. A new cluster keeps three
    /// replicas, unless all its nodes set another `view.replicas`.
    pub fn for_node(member: impl Into<crate::types::view::Member>) -> Self {
        let member = member.into();
        Self::new(member.node, View::new(3, [member]))
    }

    /// For one node, as in a test: the configuration of a cluster that starts with this node alone, and keeps
    /// three replicas once it has grown.
    ///
    /// On new storage, it bootstraps that cluster, also after a lost disk. For a cluster that will have more
    /// nodes, use [`for_node`](Self::for_node) and `Builder::seed`.
    pub fn single_node(member: impl Into<crate::types::view::Member>) -> Self {
        Self { start: Start::Found, ..Self::for_node(member) }
    }

    /// For a fixed list of initial members: a configuration with no keyspaces, and with defaults for a single
    /// data centre.
    pub fn new(node: NodeId, view: View) -> Self {
        // The siblings of all replicas together fit in a message of 4 MiB.
        let record_bytes_max = (640 << 10).min((4000 << 10) / unions(view.replicas));
        Self {
            node,
            view,
            start: Start::Join,
            strategy: Box::new(ZonedRendezvous),
            keyspaces: BTreeMap::new(),
            repair: Repair::Blocking,
            hand_off: HandOff::After(Duration::from_secs(1)),
            hints: HintLimits::default(),
            ask: AskFirst::Everyone,
            resend_after: Duration::from_millis(100),
            operation_max: Duration::from_secs(30),
            operations_max: 16_384,
            requests_max: 65_536,
            value_bytes_max: (512 << 10).min(record_bytes_max - 1024),
            record_bytes_max,
            siblings_max: 64,
            drift_max: Duration::from_millis(500),
            anti_entropy: Some(AntiEntropy::default()),
            tombstones_after: Duration::from_secs(24 * 3600),
            fill_bytes_per_second: 32 << 20,
            fill_bytes_max: 256 << 10,
            duplicate_keyspace: None,
        }
    }

    /// Adds a keyspace.
    ///
    /// If the configuration has this ID already, it becomes invalid, and the node does not start. That also
    /// catches two names with one hash. To change a keyspace, edit [`keyspaces`](Self::keyspaces).
    #[must_use]
    pub fn keyspace(mut self, id: KeyspaceId, keyspace: Keyspace) -> Self {
        if self.keyspaces.insert(id, keyspace).is_some() {
            self.duplicate_keyspace = Some(id);
        }
        self
    }

    /// This node, at the location that the view gives it.
    #[cfg(feature = "driver")]
    pub(crate) fn own_member(&self) -> crate::types::view::Member {
        self.view.member(self.node).copied().unwrap_or(self.node.into())
    }

    /// The maximum size of a message that holds a record.
    #[cfg(feature = "driver")]
    pub(crate) fn message_bytes_max(&self, replicas: u8) -> usize {
        use crate::types::keyspace::Manner;

        let has_causal = self.keyspaces.values().any(|keyspace| keyspace.manner() == Manner::Causal);
        let times = if has_causal { unions(replicas) } else { 1 };
        self.record_bytes_max.saturating_mul(times).saturating_add(quorate_storage::Key::BYTES_MAX + 1024)
    }

    /// The greatest replication factor with which a record fits in a message of `body_max` bytes.
    #[cfg(feature = "driver")]
    pub(crate) fn replicas_max(&self, body_max: usize) -> u8 {
        (1..=View::REPLICAS_MAX).rfind(|replicas| self.message_bytes_max(*replicas) <= body_max).unwrap_or(0)
    }

    /// How long a starting node waits for silent peers.
    pub(crate) fn handshake_wait(&self) -> Duration {
        self.resend_after.saturating_mul(5).clamp(Duration::from_millis(50), Duration::from_millis(500))
    }

    fn validate(&self) -> Result<(), InvalidConfig> {
        self.view.validate().map_err(|allowed| InvalidConfig::new("view", &self.view, allowed))?;
        let Self { hints, drift_max, tombstones_after: grace, siblings_max, keyspaces, .. } = self;
        let AntiEntropy { every, bytes_per_second, sums_bytes, .. } = &self.anti_entropy.unwrap_or_default();
        let hedged = match self.ask {
            AskFirst::Enough { hedge: Hedge::Live { percent_max } } => percent_max,
            _ => 1,
        };
        // A tombstone must outlive the hints that hold the deleted value.
        let pause = if let HandOff::After(pause) = self.hand_off { pause } else { Duration::ZERO };
        let oldest_hint = hints.life.saturating_add(self.operation_max).saturating_add(pause);
        let holds_a_value = self.record_bytes_max >= self.value_bytes_max.saturating_add(1024);
        let hour = Duration::from_secs(3600);
        let duplicate = self.duplicate_keyspace.map(keyspace_names::describe).unwrap_or_default();
        first_broken(&[
            ("ask.hedge.percent_max", &hedged, (1..=100).contains(&hedged), "must be between 1 and 100"),
            (
                "hints.life",
                &hints.life,
                oldest_hint < *grace,
                "must be less than `tombstones_after` minus `operation_max` minus the `hand_off` delay",
            ),
            kibibyte_or_more("hints.bytes_per_second", &hints.bytes_per_second),
            ("drift_max", drift_max, *drift_max <= hour, "must be at most an hour"),
            millisecond_or_more("anti_entropy.every", every),
            (
                "anti_entropy.every",
                every,
                *every <= 365 * 24 * hour,
                "must be at most a year; `None` turns it off",
            ),
            ("anti_entropy.sums_bytes", sums_bytes, *sums_bytes >= 4096, "must be 4 KiB or more"),
            kibibyte_or_more("anti_entropy.bytes_per_second", bytes_per_second),
            ("tombstones_after", grace, grace.as_secs() >= 1, "must be a second or longer"),
            ("tombstones_after", grace, *grace > self.operation_max, "must be longer than `operation_max`"),
            millisecond_or_more("resend_after", &self.resend_after),
            millisecond_or_more("operation_max", &self.operation_max),
            ("operations_max", &self.operations_max, self.operations_max >= 1, "must be at least one"),
            ("requests_max", &self.requests_max, self.requests_max >= 1, "must be at least one"),
            gibibyte_or_less("value_bytes_max", &self.value_bytes_max),
            gibibyte_or_less("record_bytes_max", &self.record_bytes_max),
            (
                "record_bytes_max",
                &self.record_bytes_max,
                holds_a_value,
                "must be at least `value_bytes_max` plus 1 KiB",
            ),
            (
                "siblings_max",
                siblings_max,
                (1..=65_535).contains(siblings_max),
                "must be between 1 and 65,535",
            ),
            kibibyte_or_more("fill_bytes_per_second", &self.fill_bytes_per_second),
            kibibyte_or_more("fill_bytes_max", &self.fill_bytes_max.into()),
            (
                "keyspaces",
                &format_args!("{duplicate}"),
                self.duplicate_keyspace.is_none(),
                "two keyspaces have one ID; declare each keyspace once, or give the newer one another name or number",
            ),
            ("keyspaces", &keyspaces.len(), keyspaces.len() <= 4096, "must have at most 4,096 entries"),
        ])
    }
}

/// Starting a node also checks the config against the transport and the stored state.
impl Checkable for Config {
    fn check(&self) -> Result<(), InvalidConfig> {
        self.validate()
    }
}

fn kibibyte_or_more<'a>(field: &'static str, bytes: &'a u64) -> Rule<'a> {
    (field, bytes, *bytes >= 1024, "must be 1 KiB or more")
}

fn gibibyte_or_less<'a>(field: &'static str, bytes: &'a usize) -> Rule<'a> {
    (field, bytes, *bytes <= 1 << 30, "must be at most 1 GiB")
}

fn millisecond_or_more<'a>(field: &'static str, duration: &'a Duration) -> Rule<'a> {
    (field, duration, duration.as_millis() >= 1, "must be a millisecond or longer")
}

/// How long to wait for the reply to a request with a payload of `bytes`.
pub(crate) fn reply_timeout(resend_after: Duration, bytes: usize) -> Duration {
    resend_after.saturating_mul(1 + (bytes >> 16) as u32)
}

/// The factor by which a causal record can exceed one replica's limit when all replicas accept writes
/// concurrently. A membership change doubles the replicas.
pub(crate) fn unions(replicas: u8) -> usize {
    2 * usize::from(replicas.max(1))
}

/// Anti-entropy settings: replicas periodically compare their records and exchange the differences.
///
/// A node keeps summaries for at most 16,384 replica sets. Keys of further sets rely on hints and read
/// repair. [`ZonedRendezvous`] can exceed the limit from about 180 members with three replicas, or 28 members
/// with five. A [`Placed`](crate::view::Placed) ring or slot table produces fewer sets.
#[doc(alias = "anti-entropy")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
pub struct AntiEntropy {
    /// Interval between comparisons of each pair of replicas. Replicas that agree exchange one message each
    /// way per replica set. Default: 10 s; range: 1 ms to 1 year.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub every: Duration,
    /// Rate limit for the records that this node sends, on the bulk lane. Default: 8 MiB/s; minimum: 1 KiB/s.
    pub bytes_per_second: u64,
    /// Approximate memory for summaries, in addition to the key and about 60 bytes per record. Default: 4
    /// MiB; minimum: 4 KiB.
    ///
    /// If replicas differ by more than the summaries can decode, the comparison computes larger ones in
    /// slices of about 1 ms. That costs CPU time and up to 11 bytes per shared record. Raise this if replicas
    /// often miss that many writes.
    pub sums_bytes: usize,
    /// Key of the record hashes, which must be the same on all nodes. Default: zeros. Use random bytes if
    /// keys or values are untrusted, to prevent crafted collisions.
    pub secret: [u8; 16],
}

impl Default for AntiEntropy {
    fn default() -> Self {
        Self {
            every: Duration::from_secs(10),
            bytes_per_second: 8 << 20,
            sums_bytes: 4 << 20,
            secret: [0; 16],
        }
    }
}

/// Whether a node with empty storage bootstraps or joins. Ignored if the storage has been used before.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(rename_all = "snake_case"))]
pub enum Start {
    /// For a cluster without a seed: bootstrap a new cluster. Use it only on the first start of the initial
    /// members, or of nodes that were restored from their own backups.
    ///
    /// Most programs use `Builder::seed` instead, which can stay in the config.
    #[doc(alias = "bootstrap")]
    Found,
    /// Join as a new node or after losing the storage. The node catches up by state transfer before it serves
    /// reads or votes.
    Join,
}

/// Read repair policy: what a read does when it finds stale replicas.
#[doc(alias = "read repair")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(rename_all = "snake_case"))]
pub enum Repair {
    /// Update a quorum before returning, so that quorum reads are monotonic. Costs one more round trip when
    /// replicas differ.
    Blocking,
    /// Return first, then update the stale replicas. A later quorum read can return an older value.
    Background,
    /// Leave stale replicas to hints and anti-entropy. A later quorum read can return an older value.
    Off,
}

/// Read fan-out: how many replicas a read contacts initially.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(rename_all = "snake_case", deny_unknown_fields)
)]
pub enum AskFirst {
    /// All replicas: the lowest latency and the highest load.
    Everyone,
    /// As many as the consistency level requires, and one more whenever a reply is late.
    Enough {
        /// When a reply counts as late.
        hedge: Hedge,
    },
}

/// When a hedged read contacts one more replica (Dean and Barroso 2013, "The Tail at Scale").
#[doc(alias("hedged read", "speculative retry"))]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(rename_all = "snake_case", deny_unknown_fields)
)]
pub enum Hedge {
    /// After a fixed delay.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    After(Duration),
    /// After the 95th percentile of the last 30 s of response times. The 99th would be set by the stalls
    /// themselves when 1% of replies stall.
    Live {
        /// Maximum percentage of reads that hedge, from 1 to 100. It limits the extra load when all replicas
        /// are slow.
        percent_max: u8,
    },
}

impl Hedge {
    /// Hedges at the 95th percentile, for at most 15% of reads. About 10% of reads from two replicas see a
    /// late reply.
    pub const LIVE: Self = Self::Live { percent_max: 15 };
}

/// Hinted handoff limits, applied to each target replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
pub struct HintLimits {
    /// Maximum bytes of hints. Further writes reach the replica by anti-entropy. Default: 64 MiB.
    pub bytes_max: u64,
    /// Age at which a hint is dropped. A `Store` logs the count as a warning whenever it doubles. Default: 3
    /// hours.
    ///
    /// It must be less than [`Config::tombstones_after`] minus [`Config::operation_max`] minus the
    /// [`Config::hand_off`] delay, or a hint could restore a deleted value.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub life: Duration,
    /// Replay rate limit. Default: 4 MiB/s; minimum: 1 KiB/s.
    pub bytes_per_second: u64,
}

impl Default for HintLimits {
    fn default() -> Self {
        Self { bytes_max: 64 << 20, life: Duration::from_secs(3 * 3600), bytes_per_second: 4 << 20 }
    }
}

/// Hinted handoff policy for replicas that have not acknowledged a write when it returns.
#[doc(alias("hinted handoff", "hinted_handoff"))]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(rename_all = "snake_case"))]
pub enum HandOff {
    /// Store no hints; rely on read repair and anti-entropy.
    Never,
    /// The coordinator stores a hint for each replica that is still silent after this delay. Hints do not
    /// count toward the consistency level.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    After(Duration),
}
