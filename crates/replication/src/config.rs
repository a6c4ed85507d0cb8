use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::NodeId;

use crate::error::ConfigError;
#[cfg(feature = "driver")]
use crate::key::Key;
use crate::key::KeyspaceId;
use crate::manner::{Keyspace, Manner};
use crate::view::{Strategy, View, ZonedRendezvous};

/// How a node is built.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub node: NodeId,
    /// The view to start with, unless the storage has a newer one.
    pub view: View,
    /// What an empty storage means. [`Start::Join`] unless told: the first nodes of a cluster need [`Start::Found`], or all
    /// wait for each other for ever.
    pub start: Start,
    /// Which members own a key.
    pub strategy: Box<dyn Strategy>,
    /// The keyspaces. A request for another one is refused.
    pub keyspaces: BTreeMap<KeyspaceId, Keyspace>,
    /// Whether reads repair owners that turn out to be behind.
    pub repair: Repair,
    /// Whether writes that an owner missed are kept for it.
    pub hand_off: HandOff,
    /// How many hints are kept for an owner, for how long, and how fast they are handed over.
    pub hints: HintLimits,
    /// How many owners a read asks at first.
    pub ask: AskFirst,
    /// How long an owner that was asked is waited for before it is asked again. At least a millisecond; take ten times
    /// the usual answer time. Too short, and slow owners get everything twice.
    pub resend_after: Duration,
    /// The longest an operation may take; later deadlines are cut to it. At least a millisecond.
    pub operation_max: Duration,
    /// How many operations may be under way at this node. From one on; each takes some hundred bytes and its value.
    pub operations_max: usize,
    /// How many requests of coordinators may wait at this node, among all keys. From one on.
    pub requests_max: usize,
    /// The longest value, in bytes: at most 1 GiB. 512 KiB unless told, or less with more than three replicas.
    pub value_bytes_max: usize,
    /// The longest record, in bytes: a causal one holds all siblings. At most 1 GiB, and longer than the longest value by
    /// 1 KiB or more. Causal writes that owners have admitted at the same time may add up to twice as many times as much as
    /// there are replicas, and must still fit into a message: the transport's
    /// [`body_max`](quorate_transport::Transport::body_max) is checked for that at the start. 640 KiB unless told, or less
    /// with more than three replicas.
    pub record_bytes_max: usize,
    /// How many siblings a key may have; a write that would make one more is refused. From one on. Merged keyspaces never
    /// come near it.
    pub siblings_max: usize,
    /// How far ahead of the own wall clock a last-writer stamp may be: one further ahead is refused, for it would win
    /// over everything until the clock has come that far. A node whose clock is wrong by more can still store such a write
    /// itself, and reads that ask it find that; once its clock is right again, it takes what the other owners have instead, and
    /// what it alone had acknowledged at [`Level::ONE`](crate::Level::ONE) is lost. After a restart, a node waits for up to this and 200 ms
    /// before its first such write. At most an hour.
    pub drift_max: Duration,
    /// How owners find what they lack of each other. `None` leaves it to reads and hints.
    pub anti_entropy: Option<AntiEntropy>,
    /// How old a tombstone must be before it is removed, once all owners have it: the horizon. Longer than anything may live
    /// on elsewhere that holds what was deleted: hints, operations, messages under way, and clocks may differ. At least a
    /// second, and longer than [`operation_max`](Self::operation_max).
    pub tombstones_after: Duration,
    /// How many bytes a second a node that is being filled pulls, and reads of its own storage when it looks through that.
    /// From 1 KiB on.
    pub fill_bytes_per_second: u64,
    /// How many bytes of records one pull asks for.
    pub fill_bytes_max: u32,
}

impl Config {
    /// A node of a cluster, with defaults that suit a data centre.
    pub fn new(node: NodeId, view: View) -> Self {
        // All owners' siblings together fit into a message of 4 MiB.
        let record_bytes_max = (640 << 10).min((4000 << 10) / unions(view.replicas));
        Self {
            node,
            view,
            start: Start::Join,
            strategy: Box::new(ZonedRendezvous),
            keyspaces: BTreeMap::new(),
            repair: Repair::Background,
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
        }
    }

    /// With a keyspace.
    #[must_use]
    pub fn keyspace(mut self, id: KeyspaceId, keyspace: Keyspace) -> Self {
        self.keyspaces.insert(id, keyspace);
        self
    }

    /// How long a message can be that holds a record.
    #[cfg(feature = "driver")]
    pub(crate) fn message_bytes_max(&self) -> usize {
        let has_causal = self.keyspaces.values().any(|keyspace| keyspace.manner == Manner::Causal);
        let times = if has_causal { unions(self.view.replicas) } else { 1 };
        self.record_bytes_max.saturating_mul(times).saturating_add(Key::BYTES_MAX + 1024)
    }

    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        self.view.validate()?;
        let bytes_max = 1 << 30;
        let (milli, year) = (Duration::from_millis(1), Duration::from_secs(365 * 24 * 3600));
        let holds_a_value = self.record_bytes_max >= self.value_bytes_max.saturating_add(1024);
        let merged = |keyspace: &Keyspace| keyspace.merge.is_some() && keyspace.manner != Manner::Causal;
        let entropy = self.anti_entropy.unwrap_or_default();
        // A hint may hold a value that was deleted after it: the deletion must still be there when it is handed over.
        let pause = if let HandOff::After(pause) = self.hand_off { pause } else { Duration::ZERO };
        let oldest = self.hints.life.saturating_add(self.operation_max).saturating_add(pause);
        let outlives = oldest < self.tombstones_after;
        let hedges = match self.ask {
            AskFirst::Enough { hedge: Hedge::Live { percent_max } } => (1..=100).contains(&percent_max),
            _ => true,
        };
        let checks = [
            ("ask.hedge.percent_max", hedges, "must be between 1 and 100"),
            (
                "hints.life",
                outlives,
                "must be shorter than `tombstones_after` by more than `operation_max` and the pause of `hand_off`",
            ),
            ("hints.bytes_per_second", self.hints.bytes_per_second >= 1024, "must be 1 KiB or more"),
            ("drift_max", self.drift_max <= Duration::from_secs(3600), "must be at most an hour"),
            ("anti_entropy.every", entropy.every >= milli, "must be a millisecond or longer"),
            ("anti_entropy.every", entropy.every <= year, "must be at most a year; `None` turns it off"),
            ("anti_entropy.sums_bytes", entropy.sums_bytes >= 4096, "must be 4 KiB or more"),
            ("anti_entropy.bytes_per_second", entropy.bytes_per_second >= 1024, "must be 1 KiB or more"),
            (
                "tombstones_after",
                self.tombstones_after >= Duration::from_secs(1),
                "must be a second or longer",
            ),
            (
                "tombstones_after",
                self.tombstones_after > self.operation_max,
                "must be longer than `operation_max`",
            ),
            ("resend_after", self.resend_after >= milli, "must be a millisecond or longer"),
            ("operation_max", self.operation_max >= milli, "must be a millisecond or longer"),
            ("operations_max", self.operations_max >= 1, "must be at least one"),
            ("requests_max", self.requests_max >= 1, "must be at least one"),
            ("value_bytes_max", self.value_bytes_max <= bytes_max, "must be at most 1 GiB"),
            ("record_bytes_max", self.record_bytes_max <= bytes_max, "must be at most 1 GiB"),
            ("record_bytes_max", holds_a_value, "must hold a value and 1 KiB beside it"),
            ("siblings_max", (1..=65_535).contains(&self.siblings_max), "must be between 1 and 65,535"),
            ("fill_bytes_per_second", self.fill_bytes_per_second >= 1024, "must be 1 KiB or more"),
            ("fill_bytes_max", self.fill_bytes_max >= 1024, "must be 1 KiB or more"),
            ("keyspaces", !self.keyspaces.values().any(merged), "only causal keyspaces are merged"),
            ("keyspaces", self.keyspaces.len() <= 4096, "there may be 4,096 at most"),
        ];
        match checks.into_iter().find(|(_, holds, _)| !holds) {
            Some((field, _, reason)) => Err(ConfigError { field, reason }),
            None => Ok(()),
        }
    }
}

/// How many times as long as one owner admits a causal record may become, when owners admit writes at the same time: during a
/// change there are twice as many.
pub(crate) fn unions(replicas: u8) -> usize {
    2 * usize::from(replicas.max(1))
}

/// How owners compare what they have, and send each other what the other lacks.
///
/// A node keeps sums for 16,384 sets of owners; keys of further sets are not compared, and are left to hints and reads. There
/// may be more sets than that from some 180 members on with three replicas, and from some 28 on with five, if every combination of members
/// owns keys, as with [`ZonedRendezvous`]. A [`Placed`](crate::Placed) ring or table of slots makes fewer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AntiEntropy {
    /// How often each two owners compare all that they own together. Where they agree, that takes one message each
    /// way for each set of owners. From a millisecond to a year.
    pub every: Duration,
    /// How many bytes of records a second this node sends to others that lack them, on the bulk lane. From 1 KiB on.
    pub bytes_per_second: u64,
    /// How many bytes the sums take, roughly, beside some 60 for each record. Where two owners differ in more than the sums can
    /// tell, others are worked out for that comparison, in turns of about a millisecond: it takes some 2 µs longer for each
    /// record that the two share, and up to 11 bytes. Take more if an owner may miss that much. From 4 KiB on, 4 MiB unless
    /// told.
    pub sums_bytes: usize,
    /// Keys the hashes by which records are compared. The same at all nodes; drawn at random if keys or values come from
    /// strangers, who could otherwise choose such as are taken for each other.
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

/// What an empty storage means. A storage that isn't empty remembers what it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// The cluster is being founded: nothing was stored yet, anywhere. Only for a node's very first start.
    Found,
    /// The node is new, or has lost its storage: it is to be filled by the others before its word counts.
    Join,
}

/// What a read does about owners that turn out to be behind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Repair {
    /// It brings them up to date before it answers, as many as a quorum: what one quorum read has returned, every later
    /// one does too. Costs a round trip whenever owners differ.
    Blocking,
    /// It answers first.
    Background,
    /// Nothing: anti-entropy will.
    Off,
}

/// How many owners a read asks at first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AskFirst {
    /// All: the fastest answer, at the price of the most work.
    Everyone,
    /// As many as the level needs, and one more each time that an answer is late.
    Enough {
        /// When it is.
        hedge: Hedge,
    },
}

/// When an answer is late, so that one more owner is asked (Dean and Barroso 2013, "The Tail at Scale").
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Hedge {
    /// After this much.
    After(Duration),
    /// When it has taken longer than 95 % of the answers of the last half minute. Not 99 %: where one answer in a hundred
    /// stalls, the stalls themselves would set the time.
    Live {
        /// How many in a hundred reads may ask one more, 1 to 100: when all owners become slow, asking more makes it worse.
        percent_max: u8,
    },
}

impl Hedge {
    /// At the live percentile, for at most fifteen reads in a hundred: of reads that ask two owners, one in ten has a late one.
    pub const LIVE: Self = Self::Live { percent_max: 15 };
}

/// What is kept of the writes that owners missed, for each of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HintLimits {
    /// How many bytes; an owner for which there are more gets the rest by anti-entropy.
    pub bytes_max: u64,
    /// How long: then they are dropped. Shorter than [`Config::tombstones_after`] by more than [`Config::operation_max`] and the
    /// pause of [`Config::hand_off`], or a hint could bring back what was deleted.
    pub life: Duration,
    /// How many bytes a second are handed over. From 1 KiB on.
    pub bytes_per_second: u64,
}

impl Default for HintLimits {
    fn default() -> Self {
        Self { bytes_max: 64 << 20, life: Duration::from_secs(3 * 3600), bytes_per_second: 4 << 20 }
    }
}

/// What is done about owners that have not acknowledged a write when it is answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HandOff {
    /// Nothing: repair and anti-entropy bring it to them.
    Never,
    /// If they haven't by then, the coordinator keeps a hint for each, beside the level, to which it does not count.
    After(Duration),
}
