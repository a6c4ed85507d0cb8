//! Counters in a sharded service, whose ranges split and merge on request.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use quorate::core::Schema;
use quorate::sharded::{Client, Config, Context, Shard};
use serde::{Deserialize, Serialize};

use crate::protocol::Answer;
use crate::workload::{Workload, expect_count};

/// Two keys that claim a size. The load's keys are numbers, so both halves of a split get some.
const BALLAST_KEYS: [&str; 2] = ["1-ballast", "3-ballast"];
const BALLAST_BYTES: u64 = 1 << 20;

pub(crate) fn configure(config: &mut Config) {
    let limits = &mut config.hot_spots;
    limits.split_bytes = BALLAST_BYTES * 3 / 2;
    limits.merge_bytes = BALLAST_BYTES / 4;
    limits.sustain = Duration::from_secs(1);
    limits.cooldown = Duration::from_secs(1);
    limits.merge_after = Some(Duration::from_secs(1));
}

pub(crate) async fn set_large(client: &Client<Range>, is_large: bool) -> Answer<()> {
    let bytes = if is_large { BALLAST_BYTES } else { 0 };
    for key in BALLAST_KEYS {
        client.propose(key, Command::Claim { bytes }).await?;
    }
    Ok(())
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Range {
    values: BTreeMap<Vec<u8>, Value>,
}

#[derive(Default, Serialize, Deserialize)]
struct Value {
    count: u64,
    claimed_bytes: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Increment,
    Claim { bytes: u64 },
}

impl Shard for Range {
    type Command = Command;
    type Response = u64;
    type Query = ();
    type Answer = u64;
    const SCHEMA: Schema = Schema::exact();

    fn apply(&mut self, key: &[u8], command: Command, _: &Context<'_>) -> u64 {
        let value = self.values.entry(key.to_vec()).or_default();
        match command {
            Command::Increment => value.count += 1,
            Command::Claim { bytes } => value.claimed_bytes = bytes,
        }
        value.count
    }

    fn query(&self, key: &[u8], (): (), _: &Context<'_>) -> u64 {
        self.values.get(key).map_or(0, |value| value.count)
    }

    fn split(&mut self, at: &[u8]) -> Self {
        Self { values: self.values.split_off(at) }
    }

    fn merge(&mut self, mut right: Self) {
        self.values.append(&mut right.values);
    }

    fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
        self.values.iter().map(|(key, value)| (key, 1 + value.claimed_bytes))
    }
}

#[async_trait]
impl Workload for Client<Range> {
    async fn write(&self, key: String, count: u64) -> Answer<()> {
        expect_count(self.propose(key, Command::Increment).await?, count)
    }

    async fn read(&self, key: String) -> Answer<u64> {
        Ok(self.query(key, ()).await?)
    }
}
