use std::fmt::{Debug, Display};
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Checkable, InvalidConfig};

use crate::Error;

/// The seeds, metadata and timing of a node. The defaults suit a LAN.
///
/// Most deployments set only [`seeds`](Self::seeds) and [`metadata`](Self::metadata). On a WAN, also call
/// [`with_probe_interval`](Self::with_probe_interval).
///
/// Nodes need not agree on any field. Give them the same timing, or the least patient nodes decide when a
/// member has failed. Each interval and timeout must be between 1 ms and 30 days. Below, `n` is the number of
/// members.
///
/// ```
/// use std::time::Duration;
/// use quorate_membership::Config;
/// use quorate_membership::handle::Checkable;
///
/// let mut config = Config::default()
///     .with_seeds(["10.0.0.1:7946", "10.0.0.2:7946"])
///     .with_metadata("zone=eu-1")
///     .with_probe_interval(Duration::from_secs(5)); // For a WAN.
/// config.indirect_probes = 4;
/// config.check()?;
/// # Ok::<(), quorate_membership::handle::InvalidConfig>(())
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
#[non_exhaustive]
pub struct Config {
    /// The addresses of up to 32 nodes to join through. The list may include this node. Default: none, which
    /// starts a new cluster.
    pub seeds: Vec<String>,
    /// What other members see as [`Member::metadata`](crate::Member::metadata), up to [`METADATA_MAX`] bytes.
    /// Default: empty.
    pub metadata: Bytes,
    /// The time between this node's probes. A shorter one detects failures sooner and sends more. Default: 1
    /// s.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub probe_interval: Duration,
    /// How long a direct probe waits before other members are asked to probe. It must be less than
    /// `probe_interval`, and should exceed the round-trip time. Default: 500 ms.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub probe_timeout: Duration,
    /// How many members are asked to probe, from 0 to 16. More tolerate more broken links. Default: 3.
    pub indirect_probes: u32,
    /// The time between rounds of gossip, while there are changes to spread. Default: 200 ms.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub gossip_interval: Duration,
    /// How many members each round of gossip goes to, from 1 to 16. Default: 3.
    pub gossip_fanout: u32,
    /// A node sends each change this many times `log10(n + 1)`, rounded up. From 1 to 16. With fewer, more
    /// changes have to wait for a full sync. Default: 4.
    pub retransmit_multiplier: u32,
    /// A suspect has at least this many probe intervals times `max(1, log10(n))` to refute. From 1 to 100.
    /// More give fewer false positives and slower detection. Default: 4.
    pub suspicion_multiplier: u32,
    /// A suspicion that no other member confirms lasts this many times longer, from 1 to 100. Default: 6.
    pub suspicion_max_multiplier: u32,
    /// The largest factor by which a node that misses replies slows its own probes, from 1 to 100.
    /// Default: 8.
    pub health_multiplier_max: u32,
    /// The longest time between full syncs, which repair lost gossip and heal partitions. Default: 30 s.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub sync_interval: Duration,
    /// The time limit of one full sync, including the connection to a seed. Default: 5 s.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub sync_timeout: Duration,
    /// How long a leave, a removal or a flush waits for an acknowledgement. Default: 2 s.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub leave_timeout: Duration,
    /// How long a failed or departed member is remembered. A longer partition heals only through the seeds.
    /// Default: 1 hour.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub tombstone_retention: Duration,
    /// How many other nodes are tracked, from 1 to 100,000. At the limit a new member replaces the oldest
    /// tombstone, or is ignored if there is none. Default: 10,000.
    pub members_max: u32,
}

impl Config {
    /// Replaces the [`seeds`](Self::seeds).
    #[must_use]
    pub fn with_seeds(mut self, seeds: impl IntoIterator<Item = impl ToString>) -> Self {
        self.seeds = seeds.into_iter().map(|seed| seed.to_string()).collect();
        self
    }

    /// Sets the initial [`metadata`](Self::metadata).
    #[must_use]
    pub fn with_metadata(mut self, metadata: impl Into<Bytes>) -> Self {
        self.metadata = metadata.into();
        self
    }

    /// Sets `probe_interval`, and with it `probe_timeout`, `gossip_interval` and `sync_interval` in their
    /// default proportions.
    #[must_use]
    pub fn with_probe_interval(mut self, interval: Duration) -> Self {
        self.probe_interval = interval;
        self.probe_timeout = interval / 2;
        self.gossip_interval = interval / 5;
        self.sync_interval = interval.saturating_mul(30);
        self
    }

    /// Checks the fields. Starting a node does this too.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for the first invalid field, or [`Error::MetadataTooLarge`].
    pub fn validate(&self) -> Result<(), Error> {
        for (field, value) in [
            ("probe_interval", self.probe_interval),
            ("probe_timeout", self.probe_timeout),
            ("gossip_interval", self.gossip_interval),
            ("sync_interval", self.sync_interval),
            ("sync_timeout", self.sync_timeout),
            ("leave_timeout", self.leave_timeout),
            ("tombstone_retention", self.tombstone_retention),
        ] {
            check_range(field, value, DURATIONS)?;
        }
        if self.probe_timeout >= self.probe_interval {
            let expected = format!("less than `probe_interval` ({:?})", self.probe_interval);
            return Err(invalid("probe_timeout", self.probe_timeout, expected));
        }
        for (field, value, range) in [
            ("indirect_probes", self.indirect_probes, 0..=16),
            ("gossip_fanout", self.gossip_fanout, 1..=16),
            ("retransmit_multiplier", self.retransmit_multiplier, 1..=16),
            ("suspicion_multiplier", self.suspicion_multiplier, 1..=100),
            ("suspicion_max_multiplier", self.suspicion_max_multiplier, 1..=100),
            ("health_multiplier_max", self.health_multiplier_max, 1..=100),
            ("members_max", self.members_max, 1..=100_000),
        ] {
            check_range(field, value, range)?;
        }
        check_range("seeds.len()", self.seeds.len(), 0..=32)?;
        self.seeds.iter().try_for_each(|seed| check_address("seeds", seed.trim()))?;
        check_metadata(&self.metadata)
    }
}

impl Checkable for Config {
    fn check(&self) -> Result<(), InvalidConfig> {
        self.validate().map_err(|error| match error {
            Error::Config(invalid) => invalid,
            _ => {
                let len = self.metadata.len();
                InvalidConfig::new(
                    "metadata",
                    format_args!("{len} bytes"),
                    format_args!("at most {METADATA_MAX} bytes"),
                )
            }
        })
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            seeds: Vec::new(),
            metadata: Bytes::new(),
            probe_interval: Duration::from_secs(1),
            probe_timeout: Duration::from_millis(500),
            indirect_probes: 3,
            gossip_interval: Duration::from_millis(200),
            gossip_fanout: 3,
            retransmit_multiplier: 4,
            suspicion_multiplier: 4,
            suspicion_max_multiplier: 6,
            health_multiplier_max: 8,
            sync_interval: Duration::from_secs(30),
            sync_timeout: Duration::from_secs(5),
            leave_timeout: Duration::from_secs(2),
            tombstone_retention: Duration::from_secs(3600),
            members_max: 10_000,
        }
    }
}

pub(crate) fn check_metadata(metadata: &[u8]) -> Result<(), Error> {
    match metadata.len() {
        ..=METADATA_MAX => Ok(()),
        len => Err(Error::MetadataTooLarge { len }),
    }
}

pub(crate) fn check_address(field: &'static str, address: &str) -> Result<(), Error> {
    match is_address(address) {
        true => Ok(()),
        false => Err(invalid(field, address, "an address of 1 to 255 bytes without control characters")),
    }
}

/// Only the transport knows an address's syntax. This keeps it short and safe to log.
pub(crate) fn is_address(address: &str) -> bool {
    (1..=255).contains(&address.len()) && !address.contains(char::is_control)
}

pub(crate) fn invalid(field: &'static str, value: impl Debug, expected: impl Display) -> Error {
    Error::Config(InvalidConfig::new(field, value, expected))
}

fn check_range<T: PartialOrd + Debug>(
    field: &'static str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<(), Error> {
    match range.contains(&value) {
        true => Ok(()),
        false => Err(invalid(field, value, format!("between {:?} and {:?}", range.start(), range.end()))),
    }
}

/// The size limit of a member's metadata: 1,024 bytes.
pub const METADATA_MAX: usize = 1024;

const DURATIONS: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(30 * 24 * 3600);
