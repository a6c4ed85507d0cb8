//! The rules behind [`Config::check`] and its [`Checkable`](quorate_core::Checkable) form.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use quorate_core::{InvalidConfig, NodeId};

use super::Config;
use crate::types::error::{SettingError, UnusableAddress};
use crate::types::membership::is_valid_address;
use crate::types::seed::Seed;

/// The text of a rule.
struct Rule {
    /// For [`SettingError`].
    reason: &'static str,
    /// For [`InvalidConfig`].
    allowed: &'static str,
}

pub(super) struct Violation {
    field: &'static str,
    rule: Rule,
    value: String,
    /// The other values that the rule involves, as a suffix.
    context: String,
}

impl Rule {
    const fn new(reason: &'static str, allowed: &'static str) -> Self {
        Self { reason, allowed }
    }

    fn require(self, holds: bool, field: &'static str, value: impl Debug) -> Result<(), Violation> {
        self.require_with(holds, field, value, String::new)
    }

    fn require_with(
        self,
        holds: bool,
        field: &'static str,
        value: impl Debug,
        context: impl FnOnce() -> String,
    ) -> Result<(), Violation> {
        if holds {
            return Ok(());
        }
        Err(Violation { field, rule: self, value: format!("{value:?}"), context: context() })
    }
}

impl From<Violation> for SettingError {
    fn from(Violation { field, rule, value, context }: Violation) -> Self {
        Self::new(field, rule.reason, value + &context)
    }
}

impl From<Violation> for InvalidConfig {
    fn from(Violation { field, rule, value, context }: Violation) -> Self {
        Self::new(field, format_args!("{value}"), format_args!("{}{context}", rule.allowed))
    }
}

pub(super) fn check(config: &Config) -> Result<(), Violation> {
    check_members(config)?;
    check_timing(config)?;
    if let Some(seed) = &config.seed {
        check_seed(config, seed)?;
    }
    let limits = [
        (config.command_bytes_max, "command_bytes_max"),
        (config.proposals_max, "proposals_max"),
        (config.reads_max, "reads_max"),
        (config.uncommitted_bytes_max, "uncommitted_bytes_max"),
        (config.append_bytes_max, "append_bytes_max"),
        (config.inflight_messages_max, "inflight_messages_max"),
        (config.inflight_bytes_max, "inflight_bytes_max"),
        (config.apply_bytes_max, "apply_bytes_max"),
        (config.snapshot_chunk_bytes, "snapshot_chunk_bytes"),
        (config.snapshot_part_bytes, "snapshot_part_bytes"),
        (config.sessions_max, "sessions_max"),
        (config.session_bytes_max, "session_bytes_max"),
        (config.feed_bytes_max, "feed_bytes_max"),
    ];
    for (limit, field) in limits {
        nonzero(limit, field)?;
    }
    nonzero(config.clock_skew_max, "clock_skew_max")?;
    if let Some(interval) = config.divergence_check_interval {
        nonzero(interval, "divergence_check_interval")?;
    }
    if let Some(interval) = config.scrub_interval {
        nonzero(interval, "scrub_interval")?;
    }
    nonzero(config.session_timeout, "session_timeout")?;
    nonzero(config.after_entries(), "snapshot_after_entries")?;
    nonzero(config.snapshot_after_bytes, "snapshot_after_bytes")
}

fn check_members(config: &Config) -> Result<(), Violation> {
    let lists_itself = config.bootstrap.as_ref().is_none_or(|first| first.voters.contains_key(&config.node));
    let listed: Vec<u64> = config.initial_members().into_iter().map(NodeId::get).collect();
    let rule = Rule::new("must include this node", "a list with the node's own ID");
    rule.require_with(lists_itself, "bootstrap", listed, || format!(" on node {}", config.node))?;
    if let Some(UnusableAddress { node, address, reason }) = &config.repeated {
        let rule = Rule::new("must give each node one address", "one address");
        return rule.require_with(false, "addresses", address, || format!(" for node {node} ({reason})"));
    }
    let mut seen = BTreeMap::new();
    for (node, address) in config.addresses.iter().filter(|(_, address)| !address.is_empty()) {
        let rule = Rule::new(
            "must have at most 512 bytes each and no control characters",
            "at most 512 bytes and no control characters",
        );
        rule.require_with(is_valid_address(address), "addresses", address, || format!(" for node {node}"))?;
        if let Some(other) = seen.insert(address, node) {
            let rule = Rule::new("must give each node a different address", "different addresses");
            return rule
                .require_with(false, "addresses", address, || format!(" for nodes {other} and {node}"));
        }
    }
    Ok(())
}

fn check_seed(config: &Config, seed: &Seed) -> Result<(), Violation> {
    macro_rules! require {
        ($field:literal, $value:expr, $allowed:literal, $holds:expr) => {
            Rule::new(concat!("must be ", $allowed), $allowed).require($holds, $field, &$value)?
        };
    }
    let Seed { addresses, size, stale_max, interval, zone, .. } = seed;
    let is_text = |text: &String| (1..=255).contains(&text.len()) && is_valid_address(text);
    let has_list = config.bootstrap.is_some() || !config.addresses.is_empty();
    let hour = Duration::from_secs(3600);
    require!("addresses", config.addresses, "empty with a seed, as must `bootstrap`", !has_list);
    require!("sleep_after", config.sleep_after, "absent with a seed", config.sleep_after.is_none());
    let are_names = (1..=32).contains(&addresses.len()) && addresses.iter().all(is_text);
    require!("seed.addresses", addresses, "1 to 32 names or addresses of up to 255 bytes", are_names);
    require!("seed.size", size, "1 to 15", (1..=15).contains(size));
    require!("seed.stale_max", stale_max, "at most a day", *stale_max <= 24 * hour);
    require!(
        "seed.interval",
        interval,
        "1 ms to an hour",
        (Duration::from_millis(1)..=hour).contains(interval)
    );
    require!(
        "seed.zone",
        zone,
        "1 to 255 bytes without control characters",
        zone.as_ref().is_none_or(is_text)
    );
    let Some(autopilot) = seed.autopilot else { return Ok(()) };
    let voters = autopilot.voters.unwrap_or(1);
    let stable = autopilot.stable_after;
    let remove = autopilot.remove_after;
    require!("seed.autopilot.voters", voters, "1 to 15", (1..=15).contains(&voters));
    require!(
        "seed.autopilot.stable_after",
        stable,
        "at least three times seed.interval",
        stable >= 3 * *interval
    );
    require!("seed.autopilot.remove_after", remove, "at least stable_after", remove >= stable);
    Ok(())
}

fn check_timing(config: &Config) -> Result<(), Violation> {
    let heartbeat = config.heartbeat_interval;
    let stall = config.disk_stall_max;
    let min = config.election_timeout_min;
    let max = config.election_timeout_max;
    let with_min = || format!(" (election_timeout_min is {min:?})");
    let with_max = || format!(" (election_timeout_max is {max:?})");
    nonzero(config.change_timeout, "change_timeout")?;
    nonzero(heartbeat, "heartbeat_interval")?;
    Rule::new(
        "must be at most a third of election_timeout_min",
        "at most a third of the shortest election timeout",
    )
    .require_with(heartbeat.saturating_mul(3) <= min, "heartbeat_interval", heartbeat, with_min)?;
    Rule::new("must be above election_timeout_min", "above the shortest election timeout").require_with(
        min < max,
        "election_timeout_max",
        max,
        with_min,
    )?;
    Rule::new("must be at least election_timeout_max", "at least the longest election timeout")
        .require_with(stall >= max, "disk_stall_max", stall, with_max)?;
    let drift = config.lease_drift_ppm.unwrap_or(0);
    Rule::new("must be at most 250000", "at most 250000").require(
        drift <= 250_000,
        "lease_drift_ppm",
        drift,
    )?;
    nonzero(config.proposal_timeout, "proposal_timeout")?;
    nonzero(config.read_timeout, "read_timeout")
}

fn nonzero<T: Default + PartialEq>(value: T, field: &'static str) -> Result<(), Violation> {
    Rule::new("must not be zero", "above zero").require(value != T::default(), field, 0)
}
