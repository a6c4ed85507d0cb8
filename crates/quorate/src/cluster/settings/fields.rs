//! The fields of a config and their environment variables.

use quorate_core::InvalidConfig;

use super::text::trim;

/// Each field with its environment variable. The first three variables are also those of `quorate-admin`.
pub(super) const VARIABLES: [(&str, &str); 19] = [
    ("name", "QUORATE_CLUSTER_NAME"),
    ("seed", "QUORATE_SEED_ADDRESS"),
    ("secret", "QUORATE_SECRET"),
    ("directory", "QUORATE_DIRECTORY"),
    ("client_secret", "QUORATE_CLIENT_SECRET"),
    ("listen", "QUORATE_LISTEN"),
    ("advertise", "QUORATE_ADVERTISE"),
    ("size", "QUORATE_SIZE"),
    ("zone", "QUORATE_ZONE"),
    ("may_bootstrap", "QUORATE_MAY_BOOTSTRAP"),
    ("removing", "QUORATE_REMOVING"),
    ("node", "QUORATE_NODE"),
    ("http", "QUORATE_HTTP"),
    ("stop_timeout", "QUORATE_STOP_TIMEOUT"),
    ("stop_delay", "QUORATE_STOP_DELAY"),
    ("round_trip", "QUORATE_ROUND_TRIP"),
    ("cache_bytes", "QUORATE_CACHE_BYTES"),
    ("history_bytes", "QUORATE_HISTORY_BYTES"),
    ("history_age", "QUORATE_HISTORY_AGE"),
];

/// The fields that `init` has replaced. A config that has them still loads.
pub(super) const RETIRED: [(&str, &str); 2] =
    [("await_restore", "QUORATE_AWAIT_RESTORE"), ("adding", "QUORATE_ADDING")];

pub(in crate::cluster) fn required(field: &'static str, value: &str) -> Result<(), InvalidConfig> {
    let allowed = format!("a value in the config or in {}", variable_name(field));
    InvalidConfig::require(!trim(value).is_empty(), field, format_args!("not set"), allowed)
}

pub(super) fn variable_name(field: &str) -> &'static str {
    VARIABLES.iter().chain(&RETIRED).find(|(known, _)| *known == field).expect("each field has a variable").1
}
