//! The settings with which identical processes find each other and form one cluster.

use alloc::borrow::ToOwned;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

#[cfg(feature = "humantime")]
use crate::config::duration;
use crate::config::{Checkable, InvalidConfig};
use crate::internal::seed::{ADDRESSES_MAX, INTERVAL, SIZE, STALE_MAX, split_addresses};

/// How identical processes find each other and form one cluster. Raft's `Config::seed` and the leaderless
/// store's `Builder::seed` take it.
///
/// Empty processes join an existing cluster, or wait. `quorate-admin init`, or the function `init`, creates a
/// new one.
///
/// ```
/// use quorate_core::Checkable;
/// use quorate_core::seed::Seed;
///
/// Seed::new("db.example.org:7000", 3).check()?;
/// # Ok::<(), quorate_core::InvalidConfig>(())
/// ```
///
/// [`zone`](Self::zone), [`leader_priority`](Self::leader_priority) and [`autopilot`](Self::autopilot) are for
/// Raft. A leaderless store does not start with any of them.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(
    feature = "humantime",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
#[doc(alias("bootstrap_expect", "retry_join", "DNS", "discovery"))]
#[non_exhaustive]
pub struct Seed {
    /// One to 32 names or addresses that together list **all** processes, including this one and those that
    /// are down.
    pub addresses: Vec<String>,
    /// How many processes a new cluster needs. Default 3.
    ///
    /// In Raft, this many of them vote at first: 1 to 15. In a leaderless store, all listed processes become
    /// members: 1 to 31.
    pub size: usize,
    /// Whether empty processes form a new cluster without `init`. It is for throwaway clusters, because a
    /// start without the volumes then gives an empty cluster that serves. Off by default.
    pub may_bootstrap: bool,
    /// How long a name's answer may be out of date: its TTL plus any caches. An empty node waits this long
    /// before it believes that an address is gone. At most a day. Default 30 s.
    #[cfg_attr(feature = "humantime", serde(with = "duration"))]
    pub stale_max: Duration,
    /// The time between a node's searches, and between a Raft node's reports to its leader: 1 ms to an hour.
    /// Default 1 s.
    ///
    /// Raft's searches slow down to five times this, and those of a running leaderless store to 30 times.
    #[cfg_attr(feature = "humantime", serde(with = "duration"))]
    pub interval: Duration,
    /// How long `Store::ready` waits for the empty node of a leaderless store to find a cluster: five intervals
    /// to a day. Default 10 minutes. The node searches without a limit, as a Raft node does.
    #[cfg_attr(feature = "humantime", serde(with = "duration"))]
    pub timeout: Duration,
    /// This node's failure domain, of 1 to 255 bytes. The autopilot spreads the voters over zones. Default
    /// none.
    pub zone: Option<String>,
    /// The autopilot prefers voters, and then a leader, with a higher number. Default 0.
    pub leader_priority: u8,
    /// Lets the leader add, promote and remove members. Set it on all nodes. Default off.
    pub autopilot: Option<Autopilot>,
}

/// The settings by which a Raft leader manages the members. The leader's own times count.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(
    feature = "humantime",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
#[non_exhaustive]
pub struct Autopilot {
    /// The number of voters to keep, 1 to 15. Other members are learners. The default, `None`, is
    /// [`Seed::size`].
    ///
    /// While the members' values differ, the leader keeps any number of voters between
    /// the lowest and the highest value.
    pub voters: Option<usize>,
    /// How long a learner must keep up before it gets a vote, and how long a voter must be unavailable before
    /// a learner takes its vote. At least three times [`Seed::interval`]. Default 10 s.
    #[cfg_attr(feature = "humantime", serde(with = "duration"))]
    pub stable_after: Duration,
    /// How long a member must be silent before it is removed. At least `stable_after`. One that returns later
    /// is added again. Default 5 minutes.
    #[cfg_attr(feature = "humantime", serde(with = "duration"))]
    pub remove_after: Duration,
}

impl Seed {
    /// Uses a name that resolves to all processes, such as `db.example.org:7000`, or several names or
    /// addresses that are separated by commas or white space. A new cluster waits for `size` processes.
    pub fn new(seed: impl AsRef<str>, size: usize) -> Self {
        let addresses = split_addresses(seed.as_ref()).map(str::to_owned).collect();
        Self { addresses, size, ..Self::default() }
    }

    /// Sets [`may_bootstrap`](Self::may_bootstrap).
    #[must_use]
    pub fn with_may_bootstrap(self, may_bootstrap: bool) -> Self {
        Self { may_bootstrap, ..self }
    }

    /// Sets [`zone`](Self::zone).
    #[must_use]
    pub fn with_zone(self, zone: impl Into<String>) -> Self {
        Self { zone: Some(zone.into()), ..self }
    }

    /// Sets [`leader_priority`](Self::leader_priority).
    #[must_use]
    pub fn with_leader_priority(self, leader_priority: u8) -> Self {
        Self { leader_priority, ..self }
    }

    /// Sets [`autopilot`](Self::autopilot).
    #[must_use]
    pub fn with_autopilot(self, autopilot: Autopilot) -> Self {
        Self { autopilot: Some(autopilot), ..self }
    }

    /// The number of voters that this node asks for: [`Autopilot::voters`], or else [`size`](Self::size).
    pub fn voters(&self) -> usize {
        self.autopilot.and_then(|autopilot| autopilot.voters).unwrap_or(self.size)
    }
}

impl Autopilot {
    /// Sets [`voters`](Self::voters).
    #[must_use]
    pub fn with_voters(self, voters: usize) -> Self {
        Self { voters: Some(voters), ..self }
    }

    /// Sets [`stable_after`](Self::stable_after).
    #[must_use]
    pub fn with_stable_after(self, stable_after: Duration) -> Self {
        Self { stable_after, ..self }
    }

    /// Sets [`remove_after`](Self::remove_after).
    #[must_use]
    pub fn with_remove_after(self, remove_after: Duration) -> Self {
        Self { remove_after, ..self }
    }
}

/// It has no addresses, so it fails the check until they are set.
impl Default for Seed {
    fn default() -> Self {
        Self {
            addresses: Vec::new(),
            size: SIZE,
            may_bootstrap: false,
            stale_max: STALE_MAX,
            interval: INTERVAL,
            timeout: Duration::from_secs(600),
            zone: None,
            leader_priority: 0,
            autopilot: None,
        }
    }
}

impl Default for Autopilot {
    fn default() -> Self {
        Self { voters: None, stable_after: Duration::from_secs(10), remove_after: Duration::from_secs(300) }
    }
}

/// Checks the addresses, the size and the times, with the ranges of a leaderless store. Raft checks a seed as
/// part of its `Config`.
impl Checkable for Seed {
    fn check(&self) -> Result<(), InvalidConfig> {
        let Self { addresses, size, stale_max, interval, timeout, .. } = self;
        let hour = Duration::from_secs(3600);
        let day = 24 * hour;
        let are_names =
            (1..=32).contains(&addresses.len()) && addresses.iter().all(|it| (1..=255).contains(&it.len()));
        let is_paced = (Duration::from_millis(1)..=hour).contains(interval);
        let is_patient = (interval.saturating_mul(5)..=day).contains(timeout);
        InvalidConfig::require(
            are_names,
            "seed.addresses",
            addresses,
            "1 to 32 names or addresses of up to 255 bytes",
        )?;
        InvalidConfig::require((1..=ADDRESSES_MAX).contains(size), "seed.size", size, "1 to 31")?;
        InvalidConfig::require(*stale_max <= day, "seed.stale_max", stale_max, "at most a day")?;
        InvalidConfig::require(is_paced, "seed.interval", interval, "1 ms to an hour")?;
        InvalidConfig::require(is_patient, "seed.timeout", timeout, "five times `seed.interval` to a day")
    }
}
