//! Derives the config that a node runs with from the user's. A start changes the user's settings nowhere
//! else.

use quorate_driver::simulation;

use crate::node::links::Links;
use crate::node::logging::log;
use crate::storage::Storage;
use crate::types::config::Config;
use crate::types::error::{SettingError, StartError};
use crate::types::membership::Configuration;

/// Adapts a checked config to the links, the storage and a simulation. It reads no stored data.
pub(super) fn fit_to_environment(
    config: &mut Config,
    links: &dyn Links,
    storage: &dyn Storage,
) -> Result<(), StartError> {
    // A second thread would keep a simulation from replaying.
    config.snapshot_on_thread &= !simulation::is_active();
    lower_size_limits(config, links.message_bytes_max(), storage.entry_bytes_max())
        .map_err(|error| rejected(config, error))
}

/// Logs the value of an invalid setting, for which [`StartError::Config`] has no room.
pub(super) fn rejected(config: &Config, error: SettingError) -> StartError {
    log!(error, config, "the node did not start: invalid Raft config: {error}");
    StartError::Config(error.into())
}

/// Lowers the size limits until each entry fits in a message and in the storage.
fn lower_size_limits(
    config: &mut Config,
    message_bytes_max: usize,
    entry_bytes_max: usize,
) -> Result<(), SettingError> {
    let room = message_bytes_max.saturating_sub(MESSAGE_OVERHEAD_BYTES);
    let field = "command_bytes_max";
    if room == 0 {
        let value = format!("{} with a limit of {message_bytes_max}", config.command_bytes_max);
        return Err(SettingError::new(field, "needs a transport message limit above 16 KiB", value));
    }
    if entry_bytes_max == 0 {
        let value = format!("{} with a limit of 0", config.command_bytes_max);
        return Err(SettingError::new(field, "needs a storage entry limit above zero", value));
    }
    config.configuration_bytes_max = config.configuration_bytes_max.min(entry_bytes_max);
    config.entry_bytes_max = entry_bytes_max.min(room);
    config.command_bytes_max = config.command_bytes_max.min(config.entry_bytes_max);
    config.append_bytes_max = config.append_bytes_max.min(room);
    config.snapshot_chunk_bytes = config.snapshot_chunk_bytes.min(room);
    Ok(())
}

/// Checks that an empty node could store its cluster's first configuration.
pub(super) fn check_first_configuration(config: &Config) -> Result<(), StartError> {
    let Some(first) = &config.bootstrap else { return Ok(()) };
    let addresses: usize = config.addresses.values().map(String::len).sum();
    let bytes = Configuration::of_voters(first).stored_bytes_max() + addresses;
    if bytes <= config.configuration_bytes_max {
        return Ok(());
    }
    let value = format!("{bytes} bytes with a limit of {}", config.configuration_bytes_max);
    Err(rejected(config, SettingError::new("members", "must fit in one log entry", value)))
}

/// Space reserved in a message for headers and for a snapshot chunk's configuration.
const MESSAGE_OVERHEAD_BYTES: usize = 16 << 10;
