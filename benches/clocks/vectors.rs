use std::hint::black_box;

use crdts::{CmRDT, CvRDT, VClock};
use quorate_benches::cpu_nanos;
use quorate_clocks::{Causality, VectorClock, VersionVector};
use quorate_core::{Rng, StoreId};

use super::{CRDTS, compare};

/// A vector of both crates.
pub(crate) type Both = (VersionVector, VClock<u128>);

pub(crate) fn raise(both: &mut Both, actor: u128, count: u64) {
    let _ = both.0.raise(StoreId::new(actor), count);
    both.1.apply(crdts::Dot::new(actor, count));
}

/// Pairs of vectors that relate like this: the same random actors for all, and counts that differ in one to
/// three random places, so that neither crate can learn where.
fn pairs(actors: &[u128], relation: Causality, rng: &mut Rng) -> Vec<[Both; 2]> {
    let mut pairs = Vec::new();
    // Many, but no more than fit into the first cache.
    while pairs.len() < PAIRS.min(1_024 / actors.len()) {
        let mut pair = [Both::default(), Both::default()];
        for actor in actors {
            let count = rng.range(1..1_000);
            pair.iter_mut().for_each(|both| raise(both, *actor, count));
        }
        let more = match relation {
            Causality::Before => &[1][..],
            Causality::After => &[0],
            Causality::Concurrent => &[0, 1],
            _ => &[],
        };
        for which in more {
            for _ in 0..1 + rng.index(3) {
                let actor = actors[rng.index(actors.len())];
                let count = pair[*which].0.get(StoreId::new(actor));
                raise(&mut pair[*which], actor, count + 1 + *which as u64);
            }
        }
        // Two that differ in the same places may have become something else.
        let [left, right] = &pair;
        if left.0.compare(&right.0) == relation {
            assert_eq!(left.1.partial_cmp(&right.1), relation.ordering());
            pairs.push(pair);
        }
    }
    pairs
}

const PAIRS: usize = 32;

pub(crate) fn rows(count: usize) {
    let operations = 4_000_000 / (count as u64 + 4);
    let mut rng = Rng::from_seed(count as u64);
    let actors: Vec<u128> =
        (0..count).map(|_| (u128::from(rng.next_u64()) << 64) | u128::from(rng.next_u64())).collect();
    let [(a, pa), (c, pc)] = pairs(&actors, Causality::Concurrent, &mut rng).swap_remove(0);
    let (b, pb) = (a.clone(), pa.clone());
    let name = |operation: &str| format!("vector/{operation}/actors={count}");

    let own = actors[count / 2];
    let mut clock = VectorClock::resume(StoreId::new(own), a.clone());
    let mut peer = pa.clone();
    compare(
        &name("increment"),
        CRDTS,
        || cpu_nanos(operations * 4, |_| _ = black_box(black_box(&mut clock).tick().is_ok())),
        || {
            cpu_nanos(operations * 4, |_| {
                let peer = black_box(&mut peer);
                peer.apply(peer.inc(own));
            })
        },
    );
    let (mut vector, mut peer, mut place, mut peer_place) = (a.clone(), pa.clone(), 0, 0);
    compare(
        &name("increment-any"),
        CRDTS,
        || {
            cpu_nanos(operations, |_| {
                place = if place + 1 == actors.len() { 0 } else { place + 1 };
                _ = black_box(vector.increment(StoreId::new(actors[place])).is_ok());
            })
        },
        || {
            cpu_nanos(operations, |_| {
                peer_place = if peer_place + 1 == actors.len() { 0 } else { peer_place + 1 };
                let dot = peer.inc(actors[peer_place]);
                peer.apply(black_box(dot));
            })
        },
    );
    let (mut vector, mut peer) = (b.clone(), pb.clone());
    compare(
        &name("merge"),
        CRDTS,
        || cpu_nanos(operations, |_| _ = black_box(black_box(&mut vector).merge(black_box(&c)).is_ok())),
        // It takes the other by value.
        || cpu_nanos(operations, |_| black_box(&mut peer).merge(black_box(&pc).clone())),
    );
    // Without that copy: what its merge does, over a borrowed one.
    compare(
        &name("merge-borrowed"),
        CRDTS,
        || cpu_nanos(operations, |_| _ = black_box(black_box(&mut vector).merge(black_box(&c)).is_ok())),
        || {
            cpu_nanos(operations, |_| {
                black_box(&pc).iter().for_each(|dot| peer.apply(crdts::Dot::new(*dot.actor, dot.counter)))
            })
        },
    );
    for (what, relation) in [
        ("compare-before", Causality::Before),
        ("compare-after", Causality::After),
        ("compare-equal", Causality::Equal),
        ("compare-concurrent", Causality::Concurrent),
    ] {
        let pairs = pairs(&actors, relation, &mut rng);
        let many = pairs.len() as f64;
        let rounds = operations / pairs.len() as u64;
        compare(
            &name(what),
            CRDTS,
            || {
                cpu_nanos(rounds, |_| {
                    black_box(&pairs).iter().for_each(|[a, b]| _ = black_box(a.0.compare(&b.0)))
                }) / many
            },
            || {
                cpu_nanos(rounds, |_| {
                    black_box(&pairs).iter().for_each(|[a, b]| _ = black_box(a.1.partial_cmp(&b.1)))
                }) / many
            },
        );
    }
    compare_mixed(&name("compare"), &actors, operations, &mut rng);
    // One of them has an actor more.
    let (mut more, mut peer_more) = (b.clone(), pb.clone());
    _ = more.increment(StoreId::new(own ^ 1));
    peer_more.apply(peer_more.inc(own ^ 1));
    compare(
        &name("compare-other-actors"),
        CRDTS,
        || cpu_nanos(operations, |_| _ = black_box(black_box(&b).compare(black_box(&more)))),
        || cpu_nanos(operations, |_| _ = black_box(black_box(&pb).partial_cmp(black_box(&peer_more)))),
    );
    compare(
        &name("merge-other-actors"),
        CRDTS,
        || cpu_nanos(operations, |_| _ = black_box(black_box(&mut more).merge(black_box(&c)).is_ok())),
        || cpu_nanos(operations, |_| black_box(&mut peer_more).merge(black_box(&pc).clone())),
    );
}

/// All four relations in one set, in an order too long for a branch predictor to learn: what a store meets.
fn compare_mixed(name: &str, actors: &[u128], operations: u64, rng: &mut Rng) {
    let relations = [Causality::Before, Causality::After, Causality::Equal, Causality::Concurrent];
    let mut mixed: Vec<[Both; 2]> = Vec::new();
    for relation in relations {
        let same = pairs(actors, relation, rng);
        let quarter = same.len() / relations.len();
        mixed.extend(same.into_iter().take(quarter));
    }
    let order: Vec<usize> = (0..4_096).map(|_| rng.index(mixed.len())).collect();
    let many = order.len() as f64;
    let rounds = (operations / order.len() as u64).max(1);
    compare(
        name,
        CRDTS,
        || {
            cpu_nanos(rounds, |_| {
                let mixed = black_box(&mixed);
                order.iter().map(|at| &mixed[*at]).for_each(|[a, b]| _ = black_box(a.0.compare(&b.0)));
            }) / many
        },
        || {
            cpu_nanos(rounds, |_| {
                let mixed = black_box(&mixed);
                order.iter().map(|at| &mixed[*at]).for_each(|[a, b]| _ = black_box(a.1.partial_cmp(&b.1)));
            }) / many
        },
    );
}
