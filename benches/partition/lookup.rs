//! Finds the partition of random keys among a million ranges, and reads its ID.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::ops::Bound;

use quorate_benches::{cpu_nanos, medians, selected, versus};
use quorate_core::Rng;
use quorate_partition::{Partition, PartitionMap, Scheme};

const RANGES: usize = 1_000_000;
const LOOKUPS: usize = 200_000;

pub(crate) fn run() {
    compare("binary", |number| [number.to_be_bytes(), number.to_le_bytes()].concat());
    compare("text", |number| format!("user:{:012}", number % 1_000_000_000_000).into_bytes());
    // The keys of one tenant share 25 bytes, and the tenants differ in the middle of them.
    compare("nested", |number| {
        format!("tenant/{:03}/orders/by-id/{:016x}", number % 100, number).into_bytes()
    });
}

fn compare(shape: &str, key: fn(u64) -> Vec<u8>) {
    let name = format!("partition/lookup/ranges={RANGES}/keys={shape}");
    if !selected(&name) {
        return;
    }
    let mut rng = Rng::from_seed(1);
    let mut starts = Vec::from_iter((1..RANGES).map(|_| key(rng.next_u64())).chain([Vec::new()]));
    starts.sort_unstable();
    starts.dedup();
    let map =
        PartitionMap::new(Scheme::Range, starts.iter().map(|start| (start, [1, 2, 3]))).expect("sorted");
    // Built in one go, so its nodes are full and its keys are adjacent in memory.
    let tree: BTreeMap<Vec<u8>, Partition> =
        map.iter().map(|part| (part.start().to_vec(), part.clone())).collect();
    let ours = |key: &[u8]| map.lookup(key).id();
    let peer = |key: &[u8]| {
        let mut below = tree.range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        below.next_back().expect("the first range starts at the empty key").1.id()
    };
    let keys = Vec::from_iter((0..LOOKUPS).map(|_| key(rng.next_u64())));
    assert!(keys.iter().all(|key| ours(key) == peer(key)));
    let [ours, peer] = medians(5, [&mut || time(&keys, ours), &mut || time(&keys, peer)]);
    versus(&name, ours, peer, "std-BTreeMap", "ns_cpu/op");
}

fn time<T>(keys: &[Vec<u8>], lookup: impl Fn(&[u8]) -> T) -> f64 {
    cpu_nanos(keys.len() as u64, |index| drop(black_box(lookup(&keys[index as usize]))))
}
