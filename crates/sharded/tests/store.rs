//! A service whose state shows a command that was applied twice.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_sharded::{Config, Context, Seed, Shard};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Store(BTreeMap<String, Slot>);

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Slot {
    /// Each command that was applied to the key.
    pub(crate) history: Vec<i64>,
    pub(crate) bytes: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    /// Returns the length of the key's history.
    Append(i64),
    Resize(u64),
    Panic,
    /// Adds this many large numbers to the history.
    Pad(usize),
}

impl Shard for Store {
    type Command = Command;
    type Response = usize;
    type Query = ();
    /// The slots from the key on, and the start of the next range.
    type Answer = (BTreeMap<String, Slot>, Option<String>);

    fn apply(&mut self, key: &[u8], command: Command, _: &Context<'_>) -> usize {
        let slot = self.0.entry(text(key)).or_default();
        match command {
            Command::Append(value) => slot.history.push(value),
            Command::Resize(bytes) => slot.bytes = bytes,
            Command::Pad(count) => slot.history.extend(vec![i64::MAX; count]),
            Command::Panic => panic!("as requested"),
        }
        slot.history.len()
    }

    fn query(&self, key: &[u8], (): (), context: &Context<'_>) -> Self::Answer {
        (
            self.0.range(text(key)..).map(|(key, slot)| (key.clone(), slot.clone())).collect(),
            context.end().map(text),
        )
    }

    fn split(&mut self, at: &[u8]) -> Self {
        Self(self.0.split_off(&text(at)))
    }

    fn merge(&mut self, right: Self) {
        self.0.extend(right.0);
    }

    fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
        self.0.iter().map(|(key, slot)| (key, slot.bytes))
    }
}

fn text(key: &[u8]) -> String {
    String::from_utf8(key.to_vec()).unwrap()
}

/// Short timeouts, for the nodes 1 to `size` on a memory network. Ranges split above 600 bytes.
pub(crate) fn config(node: u64, size: usize) -> Config {
    let addresses = Vec::from_iter((1..=size).map(|node| format!("memory:{node}")));
    let mut seed = Seed::new(addresses.join(","), size);
    (seed.interval, seed.stale_max) = (ms(300), ms(300));
    let autopilot = quorate_sharded::raft::seed::Autopilot::default().with_voters(5);
    let mut config = Config::new(
        node,
        seed.with_autopilot(autopilot.with_stable_after(ms(900)).with_remove_after(ms(3000))),
    );
    let raft = &mut config.raft;
    (raft.heartbeat_interval, raft.election_timeout_min, raft.election_timeout_max) =
        (ms(80), ms(240), ms(320));
    (raft.bootstrap_wait, raft.start_time) = (ms(1), Some(std::time::SystemTime::UNIX_EPOCH));
    let hot_spots = &mut config.hot_spots;
    (hot_spots.split_bytes, hot_spots.merge_bytes) = (600, 150);
    (hot_spots.window, hot_spots.sustain, hot_spots.cooldown) = (ms(50), ms(50), ms(50));
    (config.interval, config.call_timeout, config.down_after, config.dead_after) =
        (ms(150), ms(640), ms(600), ms(3000));
    (config.executor.backoff_max, config.executor.catalog_timeout) = (ms(300), ms(700));
    config
}

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
