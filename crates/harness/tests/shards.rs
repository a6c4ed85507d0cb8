//! A sharded state machine with an index beside its values, and the mistakes that its split and merge can
//! make.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use quorate_harness::{Harness, Ranges, Rng};
use quorate_sharded::{Context, Shard};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Default, PartialEq, Debug, Serialize, Deserialize)]
enum Mistake {
    #[default]
    None,
    SplitsAfterTheKey,
    LeavesTheIndex,
    DropsTheIndexInAMerge,
    WritesOutsideItsRange,
    /// It is no mistake if the test allows it.
    CountsForEachRange,
}

/// The commands carry the mistake, because a type for each would take long to compile.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
struct Tags<const VERSION: u32> {
    values: BTreeMap<Vec<u8>, u64>,
    writes: BTreeMap<Vec<u8>, u64>,
    mistake: Mistake,
}

impl<const VERSION: u32> Shard for Tags<VERSION> {
    /// It also writes the key that follows this one.
    type Command = (u64, Mistake);
    type Response = u64;
    type Query = ();
    type Answer = Option<u64>;

    const APPLICATION_VERSION: u32 = VERSION;

    fn apply(&mut self, key: &[u8], (value, mistake): Self::Command, context: &Context<'_>) -> u64 {
        let next = vec![key[0], key[1] + 1];
        self.mistake = mistake;
        if context.contains(&next) || mistake == Mistake::WritesOutsideItsRange {
            self.values.insert(next, value);
        }
        self.values.insert(key.to_vec(), value);
        *self.writes.entry(key.to_vec()).or_default() += 1;
        if mistake == Mistake::CountsForEachRange { self.writes.values().sum() } else { self.writes[key] }
    }

    fn query(&self, key: &[u8], (): (), _: &Context<'_>) -> Option<u64> {
        self.values.get(key).copied()
    }

    fn split(&mut self, at: &[u8]) -> Self {
        let after = [at, &[0]].concat();
        let values =
            self.values.split_off(if self.mistake == Mistake::SplitsAfterTheKey { &after[..] } else { at });
        let writes =
            if self.mistake == Mistake::LeavesTheIndex { BTreeMap::new() } else { self.writes.split_off(at) };
        Self { values, writes, mistake: self.mistake }
    }

    fn merge(&mut self, right: Self) {
        self.values.extend(right.values);
        self.writes
            .extend(right.writes.into_iter().filter(|_| right.mistake != Mistake::DropsTheIndexInAMerge));
    }

    fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
        self.values.keys().map(|key| (key, 8))
    }

    fn migrate(&mut self, _: RangeInclusive<u32>, _: &Context<'_>) {
        self.values.values_mut().for_each(|value| *value += 100);
    }
}

fn key(rng: &mut Rng) -> &'static str {
    ["a1", "a2", "b1", "b2"][rng.index(4)]
}

fn test<const VERSION: u32>(mistake: Mistake) -> Harness<Ranges<Tags<VERSION>>> {
    Harness::for_shard(move |rng| (key(rng), (rng.range(0..10), mistake)))
        .shard_queries(|rng| (key(rng), ()))
        .seeds(0..12)
}

#[test]
fn each_mistake_is_found_and_named() {
    for (mistake, cause) in [
        (Mistake::SplitsAfterTheKey, "kept the key"),
        (Mistake::LeavesTheIndex, "has never split"),
        (Mistake::DropsTheIndexInAMerge, "has never split"),
        (Mistake::WritesOutsideItsRange, "does not serve"),
        (Mistake::CountsForEachRange, "allow_range_state"),
    ] {
        let report = crate::failure(test::<0>(mistake));
        assert!(report.to_string().contains(cause), "{report}");
    }
}

#[test]
fn correct_shards_pass() {
    test::<0>(Mistake::None).upgrade_to(test::<1>(Mistake::None)).seeds(0..4).check();
    test::<0>(Mistake::CountsForEachRange).allow_range_state().seeds(0..4).check();
    // No split comes between a key and the next.
    test::<0>(Mistake::WritesOutsideItsRange).colocation(|key| &key[..1]).seeds(0..4).check();
}
