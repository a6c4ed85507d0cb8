//! The rules behind [`Config::check`].

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{InvalidConfig, NodeId};

use super::Config;
use crate::types::error::UnusableAddress;
use crate::types::membership::is_valid_address;
use crate::types::seed::Seed;

pub(super) fn check(config: &Config) -> Result<(), InvalidConfig> {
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

fn check_members(config: &Config) -> Result<(), InvalidConfig> {
    let lists_itself = config.bootstrap.as_ref().is_none_or(|first| first.voters.contains_key(&config.node));
    let listed: Vec<u64> = config.initial_members().into_iter().map(NodeId::get).collect();
    let allowed = format!("a list with the node's own ID, {}", config.node);
    InvalidConfig::require(lists_itself, "bootstrap", listed, allowed)?;
    if let Some(UnusableAddress { node, address, reason }) = &config.repeated {
        return Err(InvalidConfig::new(
            "addresses",
            address,
            format_args!("one address for node {node} ({reason})"),
        ));
    }
    let mut seen = BTreeMap::new();
    for (node, address) in config.addresses.iter().filter(|(_, address)| !address.is_empty()) {
        let allowed = format!("at most 512 bytes and no control characters for node {node}");
        InvalidConfig::require(is_valid_address(address), "addresses", address, allowed)?;
        if let Some(other) = seen.insert(address, node) {
            let allowed = format!("different addresses for nodes {other} and {node}");
            return Err(InvalidConfig::new("addresses", address, allowed));
        }
    }
    Ok(())
}

fn check_seed(config: &Config, seed: &Seed) -> Result<(), InvalidConfig> {
    macro_rules! require {
        ($field:literal, $value:expr, $allowed:literal, $holds:expr) => {
            InvalidConfig::require($holds, $field, &$value, $allowed)?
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

fn check_timing(config: &Config) -> Result<(), InvalidConfig> {
    let heartbeat = config.heartbeat_interval;
    let stall = config.disk_stall_max;
    let min = config.election_timeout_min;
    let max = config.election_timeout_max;
    nonzero(config.change_timeout, "change_timeout")?;
    nonzero(heartbeat, "heartbeat_interval")?;
    let allowed =
        format!("at most a third of the shortest election timeout (election_timeout_min is {min:?})");
    InvalidConfig::require(heartbeat.saturating_mul(3) <= min, "heartbeat_interval", heartbeat, allowed)?;
    let allowed = format!("above the shortest election timeout (election_timeout_min is {min:?})");
    InvalidConfig::require(min < max, "election_timeout_max", max, allowed)?;
    let allowed = format!("at least the longest election timeout (election_timeout_max is {max:?})");
    InvalidConfig::require(stall >= max, "disk_stall_max", stall, allowed)?;
    let drift = config.lease_drift_ppm.unwrap_or(0);
    InvalidConfig::require(drift <= 250_000, "lease_drift_ppm", drift, "at most 250000")?;
    nonzero(config.proposal_timeout, "proposal_timeout")?;
    nonzero(config.read_timeout, "read_timeout")
}

fn nonzero<T: Default + PartialEq>(value: T, field: &'static str) -> Result<(), InvalidConfig> {
    InvalidConfig::require(value != T::default(), field, 0, "above zero")
}
