//! Integration tests.

#![expect(clippy::unwrap_used, reason = "the helpers of tests may panic")]

#[cfg(feature = "tokio")]
mod cluster;
mod encoding;
#[cfg(feature = "tokio")]
mod executor;
mod hot_spots;
mod map;
mod planner;
#[cfg(feature = "tokio")]
mod recovery;
#[cfg(feature = "tokio")]
mod router;

use quorate_partition::{NodeId, PartitionId, PartitionMap, Scheme};

/// A map whose partition `i + 1` starts at the byte `i` and is on `replicas[i]`.
fn map_on(replicas: impl IntoIterator<Item = impl IntoIterator<Item = u64>>) -> PartitionMap {
    let start = |index: u8| if index == 0 { vec![] } else { vec![index] };
    PartitionMap::new(Scheme::Range, replicas.into_iter().zip(0..=255).map(|(nodes, i)| (start(i), nodes)))
        .unwrap()
}

fn p(id: u64) -> PartitionId {
    PartitionId::new(id)
}

fn n(id: u64) -> NodeId {
    NodeId::new(id)
}

/// The seeds in `QUORATE_SEEDS`, or `0..count`.
fn seeds(count: u64) -> std::ops::Range<u64> {
    let Ok(range) = std::env::var("QUORATE_SEEDS") else { return 0..count };
    let (start, end) = range.split_once("..").expect("QUORATE_SEEDS is START..END");
    start.parse().unwrap()..end.parse().unwrap()
}

/// Asserts that the partitions cover each position once.
fn assert_tiled(map: &PartitionMap) {
    let mut next = Some(&[][..]);
    for partition in map.iter() {
        assert_eq!(Some(partition.start()), next);
        assert!(partition.end().is_none_or(|end| partition.start() < end));
        assert_eq!(map.get(partition.id()), Some(partition));
        next = partition.end();
    }
    assert_eq!((next, map.iter().count()), (None, map.len()));
}
