//! Derives the config that a node runs with from the user's. A start changes the user's settings nowhere
//! else.

use quorate_driver::simulation;

use crate::node::driver::Opened;
use crate::node::links::Links;
use crate::node::logging::log;
use crate::storage::{HealthCheck, Storage};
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
    // The format depends on the lowered limits.
    lower_size_limits(config, links.message_bytes_max(), storage.entry_bytes_max())
        .map_err(|error| rejected(config, error))?;
    choose_format(config, links);
    Ok(())
}

/// A node rebuilds its state in quarantine after its log was replaced, so a log that heals turns that on.
pub(super) fn fit_to_healing(config: &mut Config, storage: &Opened) {
    config.quarantine |= storage.check.as_ref().and_then(HealthCheck::healer).is_some();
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

/// Stays in format 1 if the storage cannot hold a configuration of format 2, or the links cannot carry its
/// messages.
fn choose_format(config: &mut Config, links: &dyn Links) {
    if let Some(first) = &config.bootstrap {
        let addresses: usize = config.addresses.values().map(String::len).sum();
        if Configuration::of_voters(first).stored_bytes_max() + addresses > config.configuration_bytes_max {
            log!(warn, config, "the member list is too large for a log entry in format 2; using format 1");
            config.format_version = 1;
        }
    }
    if !links.supports_envelopes() {
        log!(warn, config, "these links keep the cluster in format 1; see `Links::supports_envelopes`");
        config.format_version = 1;
    }
}

/// Space reserved in a message for headers and for a snapshot chunk's configuration.
const MESSAGE_OVERHEAD_BYTES: usize = 16 << 10;
