//! Loads the settings of `quorate-partition`, with this crate's defaults for those that are left out.

use std::time::Duration;

use quorate_core::config::duration;
use quorate_core::serde_config;
use quorate_partition::{executor, hot_spots};
use serde::{Deserialize, Deserializer};

use super::{thresholds, throttle};

pub(super) fn hot_spots<'de, D: Deserializer<'de>>(input: D) -> Result<hot_spots::Config, D::Error> {
    serde_config! {
        #[derive(Deserialize)]
        #[serde(default, deny_unknown_fields, rename = "Config")]
        struct Table for hot_spots::Config except { .. } {
            split_bytes: u64,
            merge_bytes: u64,
            split_load: u64,
            merge_load: u64,
            samples: usize,
            seed: u64,
            #[serde(with = "duration::option")]
            merge_after: Option<Duration>,
            #[serde(with = "duration")]
            window: Duration,
            #[serde(with = "duration")]
            sustain: Duration,
            #[serde(with = "duration")]
            cooldown: Duration,
        }
    }

    impl Default for Table {
        fn default() -> Self {
            Self::from_config(&thresholds())
        }
    }

    let mut config = thresholds();
    Table::deserialize(input)?.copy_to(&mut config);
    Ok(config)
}

pub(super) fn executor<'de, D: Deserializer<'de>>(input: D) -> Result<executor::Config, D::Error> {
    serde_config! {
        #[derive(Deserialize)]
        #[serde(default, deny_unknown_fields, rename = "Config")]
        struct Table for executor::Config except { .. } {
            concurrency_max: usize,
            concurrency_per_node_max: usize,
            bytes_per_second: Option<u64>,
            attempts_max: u32,
            set_aside: bool,
            #[serde(with = "duration")]
            start_interval_min: Duration,
            #[serde(with = "duration")]
            step_timeout: Duration,
            #[serde(with = "duration")]
            catalog_timeout: Duration,
            #[serde(with = "duration")]
            backoff_min: Duration,
            #[serde(with = "duration")]
            backoff_max: Duration,
        }
    }

    impl Default for Table {
        fn default() -> Self {
            Self::from_config(&throttle())
        }
    }

    let mut config = throttle();
    Table::deserialize(input)?.copy_to(&mut config);
    Ok(config)
}
