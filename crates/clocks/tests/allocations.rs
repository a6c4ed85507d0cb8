//! Vectors of up to eight actors allocate nothing, shown by a counting allocator.

use std::hint::black_box;

use allocation_counter::measure;
use quorate_clocks::vector::Retired;
use quorate_clocks::{Causality, DottedSet, Error, IntervalTreeClock, VectorClock, VersionVector};
use quorate_core::StoreId;

fn actor(number: usize) -> StoreId {
    StoreId::new(number as u128 * 7 + 1)
}

/// A vector with this many actors, from `first` on.
fn vector(first: usize, count: usize) -> VersionVector {
    VersionVector::from_counts((first..first + count).map(|number| (actor(number), 5))).expect("few")
}

#[test]
fn vectors_of_up_to_eight_actors_allocate_nothing() {
    for count in 0..=VersionVector::INLINE {
        let (mut vector, other) = (vector(0, count), vector(0, count));
        let mut empty = VersionVector::new();
        let counted = measure(|| {
            for number in 0..count {
                vector.increment(actor(number)).expect("room");
                empty.increment(actor(number)).expect("room");
            }
            black_box(vector.compare(&other));
            vector.merge(&other).expect("room");
            empty.merge(&other).expect("room");
            black_box((vector.clone(), vector.meet(&other), vector.delta_since(&other)));
        });
        assert_eq!(counted.count_total, 0, "with {count} actors");
        assert_eq!(vector.len(), count);
    }
}

#[test]
fn merges_of_different_actors_allocate_nothing_up_to_eight() {
    for mine in 0..=VersionVector::INLINE {
        let theirs = VersionVector::INLINE - mine;
        let (mut vector, other) = (vector(theirs, mine), vector(0, theirs));
        let mut clock = VectorClock::resume(actor(0), vector.clone());
        let counted = measure(|| {
            black_box(vector.compare(&other));
            vector.merge(&other).expect("room");
            if theirs == 0 {
                return;
            }
            clock = VectorClock::resume(actor(0), vector.clone());
            clock.receive(&other).expect("room");
        });
        assert_eq!(counted.count_total, 0, "{mine} merged with {theirs}");
        assert_eq!(
            (vector.len(), vector.compare(&other) == Causality::Before),
            (VersionVector::INLINE, false)
        );
    }
}

#[test]
fn vectors_that_have_become_short_allocate_nothing() {
    let long = vector(0, 12);
    let mut compacted = long.clone();
    for number in 0..4 {
        compacted.retire(actor(number)).expect("known");
    }
    let mut retired = Retired::new();
    retired.settle([&compacted]).expect("few");
    assert_eq!(retired.compact(&mut compacted), Ok(4));
    for short in [compacted, long.meet(&vector(4, 12))] {
        assert_eq!(short, vector(4, 8));
        assert_eq!(measure(|| _ = black_box(short.clone())).count_total, 0);
    }
}

#[test]
fn a_ninth_actor_allocates() {
    // Check that the counter works, or the tests above would prove nothing.
    let mut vector = vector(0, VersionVector::INLINE);
    let counted = measure(|| _ = vector.increment(actor(100)).expect("room"));
    assert!(counted.count_total > 0);
}

#[test]
fn a_declared_value_count_allocates_nothing() {
    // One actor with the maximum event and value counts, followed by no value.
    let most = DottedSet::<Vec<u8>>::SIBLINGS_MAX as u64;
    let clock = VersionVector::from_counts([(actor(0), most)]).expect("few");
    let form = [clock.to_bytes(), vec![0xff, 0xff, 0x03]].concat();
    let counted = measure(|| {
        let read = DottedSet::from_bytes(&form, |value| Some(value.to_vec()));
        assert!(matches!(read, Err(Error::Malformed { .. })));
    });
    assert!(counted.bytes_max < 100, "{} bytes", counted.bytes_max);
}

#[test]
fn tree_events_that_need_no_node_allocate_nothing() {
    let mut clock = IntervalTreeClock::seed();
    let mut other = clock.fork().expect("room");
    clock.event().expect("an owner");
    other.event().expect("an owner");
    clock.merge(&other).expect("room");
    // The first event after a merge may need nodes.
    clock.event().expect("an owner");
    let counted = measure(|| {
        clock.event().expect("an owner");
        clock.merge(&other).expect("room");
        black_box(clock.compare(&other));
    });
    assert_eq!(counted.count_total, 0);
}
