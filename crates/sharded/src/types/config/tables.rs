//! Loads the settings of `quorate-partition`, with this crate's defaults for those that are left out.

use std::time::Duration;

use quorate_core::config::duration;
use serde::{Deserialize, Deserializer};

macro_rules! table {
    ($name:ident, $defaults:path, { $($(#[$attribute:meta])* $field:ident: $type:ty),* }, durations { $($duration:ident),* }) => {
        pub(super) fn $name<'de, D: Deserializer<'de>>(input: D) -> Result<quorate_partition::$name::Config, D::Error> {
            #[derive(Deserialize)]
            #[serde(default, deny_unknown_fields, rename = "Config")]
            struct Table {
                $($(#[$attribute])* $field: $type,)*
                $(#[serde(with = "duration")] $duration: Duration,)*
            }

            impl Default for Table {
                fn default() -> Self {
                    let config = $defaults();
                    Self { $($field: config.$field,)* $($duration: config.$duration,)* }
                }
            }

            let (table, mut config) = (Table::deserialize(input)?, $defaults());
            $(config.$field = table.$field;)*
            $(config.$duration = table.$duration;)*
            Ok(config)
        }
    };
}

table!(
    hot_spots,
    super::thresholds,
    {
        split_bytes: u64, merge_bytes: u64, split_load: u64, merge_load: u64, samples: usize, seed: u64,
        #[serde(with = "duration::option")] merge_after: Option<Duration>
    },
    durations { window, sustain, cooldown }
);

table!(
    executor,
    super::throttle,
    { concurrency_max: usize, concurrency_per_node_max: usize, bytes_per_second: Option<u64>, attempts_max: u32, set_aside: bool },
    durations { start_interval_min, step_timeout, catalog_timeout, backoff_min, backoff_max }
);
