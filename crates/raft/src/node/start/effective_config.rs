//! Derives the config that a node runs with from the user's. A start changes the user's settings nowhere
//! else.

use quorate_driver::simulation;

use crate::node::links::Links;
use crate::storage::Storage;
use crate::types::config::{Config, InvalidConfig};
use crate::types::membership::Configuration;

/// Adapts a checked config to the links, the storage and a simulation. It reads no stored data.
pub(super) fn fit_to_environment(
    config: &mut Config,
    links: &dyn Links,
    storage: &dyn Storage,
) -> Result<(), InvalidConfig> {
    // A second thread would keep a simulation from replaying.
    config.snapshot_on_thread &= !simulation::is_active();
    lower_size_limits(config, links.message_bytes_max(), storage.entry_bytes_max())
}

/// Lowers the size limits until each entry fits in a message and in the storage.
fn lower_size_limits(
    config: &mut Config,
    message_bytes_max: usize,
    entry_bytes_max: usize,
) -> Result<(), InvalidConfig> {
    let room = message_bytes_max.saturating_sub(MESSAGE_OVERHEAD_BYTES);
    let field = "command_bytes_max";
    let allowed =
        format!("none, because the transport's message limit of {message_bytes_max} is not above 16 KiB");
    InvalidConfig::require(room > 0, field, config.command_bytes_max, allowed)?;
    let allowed = "none, because the storage's entry limit is zero";
    InvalidConfig::require(entry_bytes_max > 0, field, config.command_bytes_max, allowed)?;
    config.configuration_bytes_max = config.configuration_bytes_max.min(entry_bytes_max);
    config.entry_bytes_max = entry_bytes_max.min(room);
    config.command_bytes_max = config.command_bytes_max.min(config.entry_bytes_max);
    config.append_bytes_max = config.append_bytes_max.min(room);
    config.snapshot_chunk_bytes = config.snapshot_chunk_bytes.min(room);
    Ok(())
}

/// Checks that an empty node could store its cluster's first configuration.
pub(super) fn check_first_configuration(config: &Config) -> Result<(), InvalidConfig> {
    let Some(first) = &config.bootstrap else { return Ok(()) };
    let addresses: usize = config.addresses.values().map(String::len).sum();
    let bytes = Configuration::of_voters(first).stored_bytes_max() + addresses;
    let max = config.configuration_bytes_max;
    let allowed = format!("a list that fits in one log entry of {max} bytes");
    InvalidConfig::require(bytes <= max, "members", format_args!("{bytes} bytes long"), allowed)
}

/// Space reserved in a message for headers and for a snapshot chunk's configuration.
const MESSAGE_OVERHEAD_BYTES: usize = 16 << 10;
