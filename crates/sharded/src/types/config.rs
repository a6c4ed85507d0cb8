#[cfg(feature = "serde")]
mod tables;

use std::time::Duration;

#[cfg(feature = "serde")]
use quorate_core::config::duration;
use quorate_core::{Checkable, InvalidConfig, NodeId};
use quorate_partition::{executor, hot_spots};
use quorate_raft::Seed;
use quorate_raft::seed::Autopilot;

use crate::types::shard::catch_panic;

/// A server's settings. Give all servers the same ones, except for the node ID and the zone.
///
/// [`new`](Self::new) takes the node ID and the seed. Most deployments then set only these fields:
///
/// | Field | Set it |
/// |---|---|
/// | [`replicas`](Self::replicas) | for another number than three |
/// | [`colocation`](Self::colocation) | if one command changes several keys |
/// | [`dead_after`](Self::dead_after) | if a restart takes over 5 minutes |
///
/// With the `serde` feature it loads from a file. Only `raft.node` and `raft.seed` are required.
///
/// ```toml
/// dead_after = "2m"
/// raft = { node = 1, seed = { addresses = ["db.example.org:7000"], size = 3, zone = "eu-1a" } }
/// ```
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(deny_unknown_fields))]
#[non_exhaustive]
pub struct Config {
    /// The node's ID and seed, and the timing of all its Raft groups. The seed's zone spreads the replicas.
    /// Without an autopilot of its own, the seed gets one that keeps five voters in the metadata group.
    /// `raft.group` is not used, and idle ranges sleep also without `raft.sleep_after`.
    pub raft: quorate_raft::Config,
    /// The number of replicas of each range, 1 to 15. The cluster serves once it has this many nodes, and the
    /// number cannot change. Default 3. In a `quorate::Cluster`, it follows `size` unless you set it.
    #[cfg_attr(feature = "serde", serde(default = "replicas"))]
    pub replicas: usize,
    /// How long a node may be silent before it counts as down and gets no more replicas. At least `interval`.
    /// Default 5 s.
    #[cfg_attr(feature = "serde", serde(default = "seconds::<5>", with = "duration"))]
    pub down_after: Duration,
    /// How long a node may be silent before its replicas are replaced. At least `down_after`. Less repairs
    /// sooner, but copies data during a restart. Default 5 minutes.
    #[cfg_attr(feature = "serde", serde(default = "seconds::<300>", with = "duration"))]
    pub dead_after: Duration,
    /// When ranges split and merge. By default they split above 16 MiB or 2,500 requests a second, and merge
    /// when both neighbours stay below 4 MiB and 250 requests a second.
    #[cfg_attr(feature = "serde", serde(default = "thresholds", deserialize_with = "tables::hot_spots"))]
    pub hot_spots: hot_spots::Config,
    /// Returns the prefix that a key shares with the keys that must stay in its range. No split separates
    /// them, so one command can change them all. Each key that starts with a result must have that result.
    /// Default `None`: a range can split between any two keys.
    ///
    /// ```
    /// # let mut config = quorate_sharded::Config::new(1, quorate_sharded::Seed::new("db:7000", 3));
    /// // `users/7/name` and `users/7/email` stay together.
    /// config.colocation = Some(|key| {
    ///     let second_slash = (0..key.len()).filter(|at| key[*at] == b'/').nth(1);
    ///     second_slash.map_or(key, |at| &key[..=at])
    /// });
    /// ```
    ///
    /// Set it before the first split, because it does not join keys that are already apart. Keys with one
    /// prefix are limited to the size and load that one range can take.
    #[doc(alias("prefix", "affinity", "interleave"))]
    #[cfg_attr(feature = "serde", serde(skip))]
    #[expect(clippy::type_complexity, reason = "an alias would hide the signature")]
    pub colocation: Option<fn(&[u8]) -> &[u8]>,
    /// How many replicas move at once, and how fast.
    #[cfg_attr(feature = "serde", serde(default = "throttle", deserialize_with = "tables::executor"))]
    pub executor: executor::Config,
    /// The pause between two checks of the nodes and ranges, above zero. Default 1 s.
    #[cfg_attr(feature = "serde", serde(default = "seconds::<1>", with = "duration"))]
    pub interval: Duration,
    /// How long a call to another node may take. At least twice `raft.election_timeout_max`. Default 3 s.
    #[cfg_attr(feature = "serde", serde(default = "seconds::<3>", with = "duration"))]
    pub call_timeout: Duration,
    /// The largest of the pages in which a merge or a restore hands keys to a range, 1 byte to 512 KiB.
    /// Default 256 KiB.
    #[cfg_attr(feature = "serde", serde(default = "page_bytes"))]
    pub page_bytes: usize,
    /// Whether remote clients may administer the cluster: drain a node, back up, restore, recover a range,
    /// commit a version and ask about one node. Default off.
    #[cfg_attr(feature = "serde", serde(default))]
    pub remote_admin: bool,
    /// Whether the server is unhealthy and serves no call unless its cluster was
    /// [restored](crate::Client::restore_from), so that no command gets in before the restore. Such a cluster
    /// needs no `init`. Default off.
    #[cfg_attr(feature = "serde", serde(default))]
    pub await_restore: bool,
    /// The server owns 2^32 Raft groups from this one on, in its log and on its transport. Other users of
    /// either must stay out of that range. It cannot change. Default 2^48.
    #[cfg_attr(feature = "serde", serde(default = "first_group"))]
    pub first_group: u64,
    /// For simulations: the seed of all random values, which must be new at each start. It also keeps all
    /// work on the runtime's thread. Default `None`.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub simulation_seed: Option<u64>,
    /// For `quorate` only.
    #[doc(hidden)]
    #[cfg_attr(feature = "serde", serde(skip))]
    pub managed: Option<Managed>,
    /// For `quorate` only: whether this node has a backup, and so creates the cluster for its restore.
    #[doc(hidden)]
    #[cfg_attr(feature = "serde", serde(skip))]
    pub has_backup: bool,
}

/// How a `quorate::Cluster` runs a server. With either value, a spare takes the place of a silent node as it
/// takes a vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Managed {
    /// [`Config::replicas`] is only the number for a new cluster. The number then follows the seed's size.
    FollowsSize,
    /// The user has set the number of replicas.
    FixedReplicas,
}

impl Config {
    /// The defaults, for a node that forms or joins the cluster behind `seed`.
    pub fn new(node: impl Into<NodeId>, seed: Seed) -> Self {
        Self {
            raft: quorate_raft::Config::new(node).seed(seed),
            replicas: replicas(),
            down_after: seconds::<5>(),
            dead_after: seconds::<300>(),
            hot_spots: thresholds(),
            colocation: None,
            executor: throttle(),
            interval: seconds::<1>(),
            call_timeout: seconds::<3>(),
            page_bytes: page_bytes(),
            remote_admin: false,
            await_restore: false,
            first_group: first_group(),
            simulation_seed: None,
            managed: None,
            has_backup: false,
        }
    }

    pub(crate) fn size(&self) -> usize {
        self.raft.seed.as_ref().map_or(self.replicas, |seed| seed.size)
    }

    /// The size, if the number of replicas follows it.
    pub(crate) fn followed_size(&self) -> Option<usize> {
        (self.managed == Some(Managed::FollowsSize)).then(|| self.size())
    }

    /// How long a node may be silent before a spare takes its place, which is the time for its vote. A plain
    /// server has no such time.
    pub(crate) fn replace_after(&self) -> Option<Duration> {
        self.managed?;
        Some(self.of_metadata().seed?.autopilot?.stable_after)
    }

    /// The part of a key that decides its side of a split.
    pub(crate) fn split_prefix(&self) -> impl Fn(&[u8]) -> &[u8] + Copy + use<> {
        let rule = self.colocation;
        move |key| {
            let prefix = rule.and_then(|rule| catch_panic("colocation", || rule(key)).ok());
            prefix.filter(|prefix| key.starts_with(prefix)).unwrap_or(key)
        }
    }

    pub(crate) fn of_metadata(&self) -> quorate_raft::Config {
        let mut config = self.of_group(0);
        config.sleep_after = None;
        // The coordinator commits version 2 only for a resize, which is its only use.
        config.manual_version_commit |= self.managed.is_some();
        if let Some(seed) = &mut config.seed {
            // A restore needs a running cluster, and that serves no call before the restore.
            seed.may_bootstrap |= self.await_restore;
            let defaults = Autopilot::default().with_voters(seed.size.max(5));
            let stable_after = defaults.stable_after.max(seed.interval.saturating_mul(3));
            let remove_after = self.dead_after.max(stable_after);
            seed.autopilot
                .get_or_insert(defaults.with_stable_after(stable_after).with_remove_after(remove_after));
        }
        config
    }

    pub(crate) fn of_range(&self, group: u64) -> quorate_raft::Config {
        let mut config = self.of_group(group);
        config.seed = None;
        config.change_timeout = self.call_timeout / 2;
        config.sleep_after = config.sleep_after.or(Some(config.election_timeout_max.saturating_mul(2)));
        // A new replica should get a snapshot, not a long history.
        config.snapshot_after_bytes =
            config.snapshot_after_bytes.min(self.hot_spots.split_bytes.max(1 << 20));
        config.snapshot_keep_entries = config.snapshot_keep_entries.min(1000);
        config
    }

    fn of_group(&self, group: u64) -> quorate_raft::Config {
        let mut config = self.raft.clone().group(self.first_group + group);
        // A caller should get the group's answer, not its own timeout.
        let limit = self.call_timeout - self.call_timeout / 4;
        config.proposal_timeout = config.proposal_timeout.min(limit);
        config.read_timeout = config.read_timeout.min(limit);
        config.snapshot_on_thread &= self.simulation_seed.is_none();
        config
    }
}

impl Checkable for Config {
    fn check(&self) -> Result<(), InvalidConfig> {
        let Self {
            raft,
            replicas,
            down_after,
            dead_after,
            interval,
            call_timeout,
            page_bytes,
            first_group,
            ..
        } = self;
        InvalidConfig::require(raft.seed.is_some(), "raft.seed", &raft.seed, "a seed")?;
        InvalidConfig::require((1..=15).contains(replicas), "replicas", replicas, "1 to 15")?;
        InvalidConfig::require(!interval.is_zero(), "interval", interval, "above zero")?;
        InvalidConfig::require(down_after >= interval, "down_after", down_after, "at least `interval`")?;
        InvalidConfig::require(dead_after >= down_after, "dead_after", dead_after, "at least `down_after`")?;
        let allowed = "at least twice `raft.election_timeout_max`";
        InvalidConfig::require(
            *call_timeout / 2 >= raft.election_timeout_max,
            "call_timeout",
            call_timeout,
            allowed,
        )?;
        let fits = (1..=(raft.command_bytes_max / 2).min(512 << 10)).contains(page_bytes);
        InvalidConfig::require(
            fits,
            "page_bytes",
            page_bytes,
            "1 to 524288, and half of `raft.command_bytes_max`",
        )?;
        InvalidConfig::require(*first_group <= 1 << 63, "first_group", first_group, "at most 2^63")?;
        self.hot_spots.check().map_err(|error| error.within("hot_spots"))?;
        self.executor.check().map_err(|error| error.within("executor"))?;
        InvalidConfig::require(self.executor.set_aside, "executor.set_aside", false, "true")?;
        [self.of_metadata(), self.of_range(1)]
            .iter()
            .try_for_each(Checkable::check)
            .map_err(|error| error.within("raft"))
    }
}

const fn seconds<const SECONDS: u64>() -> Duration {
    Duration::from_secs(SECONDS)
}

const fn replicas() -> usize {
    3
}

const fn page_bytes() -> usize {
    256 << 10
}

const fn first_group() -> u64 {
    1 << 48
}

fn thresholds() -> hot_spots::Config {
    let mut config = hot_spots::Config::default();
    (config.split_bytes, config.merge_bytes, config.cooldown) = (16 << 20, 4 << 20, seconds::<10>());
    config
}

fn throttle() -> executor::Config {
    let mut config = executor::Config::default();
    (config.attempts_max, config.backoff_max) = (4, seconds::<1>());
    config
}

/// The number of group IDs that a server owns.
pub(crate) const GROUPS: u64 = 1 << 32;
