//! Version vectors and dotted sets are lattices, and agree with naive models.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use quorate_clocks::vector::Retired;
use quorate_clocks::{Causality, DottedSet, VersionVector};
use quorate_core::{Fingerprint, Rng, StoreId};

fn config(cases: u32) -> ProptestConfig {
    ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(cases) }
}

type Model = BTreeMap<u128, (u64, bool)>;

fn build(entries: &Model) -> VersionVector {
    let counts = entries.iter().map(|(actor, (count, _))| (StoreId::new(*actor), *count));
    let mut vector = VersionVector::from_counts(counts).expect("few");
    for (actor, _) in entries.iter().filter(|(_, (_, retired))| *retired) {
        vector.retire(StoreId::new(*actor)).expect("few");
    }
    vector
}

/// Few actors or many, zeros among their counts, some retired; counts collide often.
fn model() -> impl Strategy<Value = Model> {
    let entry = (0..24u128, prop_oneof![0..4u64, Just(VersionVector::COUNT_MAX)], 0..8u8);
    vec(entry, 0..24).prop_map(|entries| {
        entries.into_iter().map(|(actor, count, retired)| (actor * actor, (count, retired == 0))).collect()
    })
}

fn vector() -> impl Strategy<Value = VersionVector> {
    model().prop_map(|model| build(&model))
}

fn merged(a: &VersionVector, b: &VersionVector) -> VersionVector {
    let mut both = a.clone();
    both.merge(b).expect("few");
    both
}

fn hash(value: &impl Hash) -> u64 {
    let mut fingerprint = Fingerprint::default();
    value.hash(&mut fingerprint);
    fingerprint.finish()
}

/// Whether `a` is at most `b` for each actor.
fn within(a: &Model, b: &Model) -> bool {
    a.iter().all(|(actor, (count, retired))| {
        let (other, other_retired) = b.get(actor).copied().unwrap_or_default();
        *count <= other && *retired <= other_retired
    })
}

/// A vector and a copy in which a few entries on either side are raised, retired or replaced, as in most real
/// comparisons. The sizes hit the boundaries of the block-wise loops.
fn near() -> impl Strategy<Value = (Model, Model)> {
    let sizes = vec![1, 3, 4, 5, 8, 9, 15, 16, 17, 18, 79, 80, 81, 82, 128, 200];
    (select(sizes), any::<u64>()).prop_map(|(actors, seed)| {
        let mut rng = Rng::from_seed(seed);
        let some_are_retired = rng.chance(200_000);
        let mut left = Model::new();
        while left.len() < actors {
            let retired = some_are_retired && rng.chance(100_000);
            left.insert(u128::from(rng.next_u64()) << 64, (rng.range(1..1_000), retired));
        }
        let mut right = left.clone();
        // In half of the cases only one side changes, so that all four relations are common.
        let sides = [rng.chance(750_000), rng.chance(750_000)];
        for (model, changed) in [&mut left, &mut right].into_iter().zip(sides) {
            for _ in 0..if changed { rng.index(5) } else { 0 } {
                let (actor, (count, retired)) =
                    model.iter().nth(rng.index(actors)).map(|(a, e)| (*a, *e)).expect("as many");
                match rng.index(8) {
                    0 => _ = model.insert(actor, (count, true)),
                    1 => {
                        model.remove(&actor);
                        model.insert(actor ^ u128::from(rng.range(1..9)), (count, retired));
                    }
                    _ => _ = model.insert(actor, (count + rng.range(1..3), retired)),
                }
            }
        }
        (left, right)
    })
}

fn relation(a: &Model, b: &Model) -> Causality {
    match (within(a, b), within(b, a)) {
        (true, true) => Causality::Equal,
        (true, false) => Causality::Before,
        (false, true) => Causality::After,
        (false, false) => Causality::Concurrent,
    }
}

fn entries(vector: &VersionVector) -> Model {
    vector.iter().map(|(actor, count)| (actor.get(), (count, vector.is_retired(actor)))).collect()
}

/// An equal vector that used to be long.
fn shrunk(vector: &VersionVector) -> VersionVector {
    let (mut long, mut gone) = (vector.clone(), VersionVector::new());
    for actor in 0..20 {
        gone.retire(StoreId::new(actor << 8 | 0xff)).expect("few");
    }
    long.merge(&gone).expect("few");
    let mut retired = Retired::new();
    retired.settle([&gone]).expect("few");
    assert_eq!(retired.compact(&mut long), Ok(20));
    long
}

proptest! {
    #![proptest_config(config(2_048))]

    #[test]
    fn vectors_that_differ_in_few_places_agree_with_the_definition((a, b) in near()) {
        let expected = relation(&a, &b);
        let (left, right) = (build(&a), build(&b));
        for (x, y) in [(left.clone(), right.clone()), (shrunk(&left), right.clone()), (left.clone(), shrunk(&right))] {
            prop_assert_eq!(x.compare(&y), expected);
            prop_assert_eq!(y.compare(&x), expected.reverse());
            prop_assert_eq!(x == y, expected == Causality::Equal);
            prop_assert_eq!(x.descends(&y), matches!(expected, Causality::After | Causality::Equal));
            let mut both = a.clone();
            for (actor, (count, retired)) in &b {
                let entry = both.entry(*actor).or_default();
                *entry = (entry.0.max(*count), entry.1 | retired);
            }
            prop_assert_eq!(entries(&merged(&x, &y)), both);
            let shared = a.iter().filter_map(|(actor, (count, retired))| {
                let (other, other_retired) = b.get(actor)?;
                Some((*actor, (*count.min(other), retired & other_retired)))
            });
            prop_assert_eq!(entries(&x.meet(&y)), shared.collect::<Model>());
            let lacking = a.iter().filter(|(actor, entry)| !within(&Model::from([(**actor, **entry)]), &b));
            prop_assert_eq!(entries(&x.delta_since(&y)), lacking.map(|(actor, entry)| (*actor, *entry)).collect::<Model>());
        }
    }

    #[test]
    fn counts_in_any_order_make_the_same_vector(seed: u64, actors in 0..120usize) {
        let mut rng = Rng::from_seed(seed);
        let mut counts = Vec::new();
        let mut largest = Model::new();
        for _ in 0..actors {
            // Each actor a few times, and zeros.
            let (actor, count) = (rng.range(0..60).into(), rng.range(0..4));
            counts.push((StoreId::new(actor), count));
            if count > 0 {
                let entry = largest.entry(actor).or_default();
                entry.0 = entry.0.max(count);
            }
        }
        prop_assert_eq!(entries(&VersionVector::from_counts(counts).expect("few")), largest);
    }
}

proptest! {
    #![proptest_config(config(512))]

    #[test]
    fn comparison_agrees_with_the_definition(a in model(), b in model()) {
        let expected = relation(&a, &b);
        let (a, b) = (build(&a), build(&b));
        prop_assert_eq!(a.compare(&b), expected);
        prop_assert_eq!(b.compare(&a), expected.reverse());
        prop_assert_eq!(a == b, expected == Causality::Equal);
        prop_assert_eq!(a.partial_cmp(&b), expected.ordering());
        prop_assert_eq!(a.descends(&b), matches!(expected, Causality::After | Causality::Equal));
    }

    #[test]
    fn zero_entries_equal_absent_ones(model in model()) {
        let without: Model = model.iter().filter(|(_, entry)| **entry != (0, false)).map(|(a, e)| (*a, *e)).collect();
        let (with, without) = (build(&model), build(&without));
        prop_assert_eq!(&with, &without);
        prop_assert_eq!(hash(&with), hash(&without));
        prop_assert_eq!(with.compare(&without), Causality::Equal);
        prop_assert_eq!(with.to_bytes(), without.to_bytes());
    }

    #[test]
    fn the_order_is_a_partial_order(a in vector(), b in vector(), c in vector()) {
        prop_assert_eq!(a.compare(&a.clone()), Causality::Equal);
        if b.descends(&a) && a.descends(&b) {
            prop_assert_eq!(&a, &b);
            prop_assert_eq!(hash(&a), hash(&b));
        }
        if b.descends(&a) && c.descends(&b) {
            prop_assert!(c.descends(&a));
        }
    }

    #[test]
    fn merge_is_the_least_upper_bound(a in vector(), b in vector(), c in vector()) {
        let both = merged(&a, &b);
        prop_assert_eq!(&merged(&a, &a), &a);
        prop_assert_eq!(&both, &merged(&b, &a));
        prop_assert_eq!(merged(&both, &c), merged(&a, &merged(&b, &c)));
        prop_assert!(both.descends(&a) && both.descends(&b));
        if c.descends(&a) && c.descends(&b) {
            prop_assert!(c.descends(&both));
        }
        prop_assert_eq!(VersionVector::from_bytes(&both.to_bytes()), Ok(both));
    }

    #[test]
    fn meet_is_the_greatest_lower_bound(a in vector(), b in vector(), c in vector()) {
        let both = a.meet(&b);
        prop_assert_eq!(&both, &b.meet(&a));
        prop_assert!(a.descends(&both) && b.descends(&both));
        if a.descends(&c) && b.descends(&c) {
            prop_assert!(both.descends(&c));
        }
        prop_assert_eq!(&merged(&a, &both), &a);
    }

    #[test]
    fn a_delta_is_exactly_what_the_other_lacks(a in vector(), b in vector()) {
        let delta = a.delta_since(&b);
        prop_assert_eq!(merged(&b, &delta), merged(&b, &a));
        prop_assert_eq!(delta.is_empty(), b.descends(&a));
        prop_assert!(a.descends(&delta));
    }

    #[test]
    fn an_increment_follows_all_earlier_events(a in vector(), actor in 0..600u128) {
        let actor = StoreId::new(actor);
        let mut later = a.clone();
        match later.increment(actor) {
            Ok(dot) => {
                prop_assert_eq!(later.compare(&a), Causality::After);
                prop_assert!(later.contains(dot) && !a.contains(dot));
                prop_assert_eq!(later.get(actor), a.get(actor) + 1);
            }
            Err(_) => {
                prop_assert!(a.is_retired(actor) || a.get(actor) == VersionVector::COUNT_MAX);
                prop_assert_eq!(&later, &a);
            }
        }
    }

    #[test]
    fn retirement_is_permanent(a in vector(), b in vector()) {
        let both = merged(&a, &b);
        for (actor, _) in both.iter() {
            prop_assert_eq!(both.is_retired(actor), a.is_retired(actor) || b.is_retired(actor));
        }
    }

    #[test]
    fn dropping_settled_actors_keeps_the_order(a in vector(), b in vector()) {
        // Two merged copies settle their retired actors. Their later updates compare as before.
        let both = merged(&a, &b);
        let mut retired = Retired::new();
        retired.settle([&both, &both.clone()]).expect("few");
        let (mut left, mut right) = (both.clone(), both.clone());
        let _ = left.increment(StoreId::new(1_000));
        let _ = right.increment(StoreId::new(1_001));
        for (x, y) in [(&left, &right), (&both, &left), (&right, &both), (&left, &left)] {
            let (mut x_short, mut y_short) = (x.clone(), y.clone());
            retired.compact(&mut x_short).expect("settled");
            retired.compact(&mut y_short).expect("settled");
            prop_assert_eq!(x_short.compare(&y_short), x.compare(y));
            // Only an entry with an unreachable count is kept.
            let dropped = |(actor, count)| !x_short.is_retired(actor) || count == VersionVector::COUNT_MAX;
            prop_assert!(x_short.iter().all(dropped));
        }
    }
}

/// A store's replicas, with the true history of every write.
#[derive(Default)]
struct Oracle {
    /// What each write had seen.
    seen: Vec<BTreeSet<usize>>,
    replicas: Vec<Known>,
}

#[derive(Clone, Default)]
struct Known {
    writes: BTreeSet<usize>,
    removed: BTreeSet<usize>,
}

impl Oracle {
    /// Everything that a reader of the replica has seen, superseded or not.
    fn context(&self, replica: usize) -> BTreeSet<usize> {
        let known = &self.replicas[replica];
        let superseded = known.writes.iter().flat_map(|write| &self.seen[*write]);
        superseded.chain(&known.writes).chain(&known.removed).copied().collect()
    }

    /// The writes that no other known write had seen, and that were not removed.
    fn alive(&self, replica: usize) -> BTreeSet<usize> {
        let known = &self.replicas[replica];
        let superseded: BTreeSet<_> = known.writes.iter().flat_map(|write| &self.seen[*write]).collect();
        let alive =
            known.writes.iter().filter(|write| !superseded.contains(write) && !known.removed.contains(write));
        alive.copied().collect()
    }
}

proptest! {
    #![proptest_config(config(128))]

    #[test]
    fn siblings_are_exactly_the_concurrent_writes(seed: u64) {
        let mut rng = Rng::from_seed(seed);
        let replicas = 1 + rng.index(4);
        let actor = |replica: usize| StoreId::new(replica as u128);
        let mut sets = vec![DottedSet::<usize>::new(); replicas];
        let mut oracle = Oracle { replicas: vec![Known::default(); replicas], ..Oracle::default() };
        // Contexts that clients have read, at any time, from any replica.
        let mut contexts = vec![(VersionVector::new(), BTreeSet::new())];
        for _ in 0..100 {
            let at = rng.index(replicas);
            let (context, seen) = contexts[rng.index(contexts.len())].clone();
            match rng.index(8) {
                0..3 => {
                    let write = oracle.seen.len();
                    sets[at].put(&context, actor(at), write).expect("room");
                    oracle.seen.push(seen);
                    oracle.replicas[at].writes.insert(write);
                }
                3 => {
                    sets[at].remove(&context).expect("room");
                    oracle.replicas[at].removed.extend(seen);
                }
                4..6 => contexts.push((sets[at].context().clone(), oracle.context(at))),
                _ => {
                    let from = rng.index(replicas);
                    let (set, known) = (sets[from].clone(), oracle.replicas[from].clone());
                    let once = { let mut once = sets[at].clone(); once.sync(&set).expect("room"); once };
                    let reverse = { let mut reverse = set.clone(); reverse.sync(&sets[at]).expect("room"); reverse };
                    let relation = match (once == sets[at], reverse == set) {
                        (true, true) => Causality::Equal,
                        (true, false) => Causality::After,
                        (false, true) => Causality::Before,
                        (false, false) => Causality::Concurrent,
                    };
                    prop_assert_eq!(sets[at].compare(&set), relation);
                    prop_assert_eq!(set.compare(&sets[at]), relation.reverse());
                    sets[at].sync(&set).expect("room");
                    sets[at].sync(&set).expect("room");
                    prop_assert_eq!(&sets[at], &once);
                    prop_assert_eq!(&sets[at], &reverse);
                    oracle.replicas[at].writes.extend(known.writes);
                    oracle.replicas[at].removed.extend(known.removed);
                }
            }
            let values: BTreeSet<usize> = sets[at].values().copied().collect();
            prop_assert_eq!(values.len(), sets[at].len());
            prop_assert_eq!(values, oracle.alive(at));
            let bytes = sets[at].to_bytes(|value, out| out.extend_from_slice(&value.to_be_bytes()));
            let decode = |bytes: &[u8]| Some(usize::from_be_bytes(bytes.try_into().ok()?));
            prop_assert_eq!(&DottedSet::from_bytes(&bytes, decode).expect("its own bytes"), &sets[at]);
        }
    }

    #[test]
    fn sync_is_associative(seed: u64) {
        let mut rng = Rng::from_seed(seed);
        let mut sets = vec![DottedSet::<u64>::new(); 3];
        for _ in 0..30 {
            let (at, from) = (rng.index(3), rng.index(3));
            let context = sets[from].context().clone();
            // A context never has a higher count for a replica than the replica itself.
            sets[at].put(&context, StoreId::new(at as u128), rng.next_u64()).expect("room");
            if rng.chance(300_000) {
                let other = sets[from].clone();
                sets[at].sync(&other).expect("room");
            }
        }
        let join = |a: &DottedSet<u64>, b: &DottedSet<u64>| {
            let mut both = a.clone();
            both.sync(b).expect("room");
            both
        };
        let [a, b, c] = [&sets[0], &sets[1], &sets[2]];
        prop_assert_eq!(join(&join(a, b), c), join(a, &join(b, c)));
        prop_assert_eq!(join(a, b), join(b, a));
        prop_assert_eq!(&join(a, a), a);
    }
}
