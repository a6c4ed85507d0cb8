//! Multi-leader records converge whatever the order and number of merges.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;
use quorate_clocks::hybrid::HybridStamp;
use quorate_clocks::{Dot, VersionVector};
use quorate_core::StoreId;

use super::Record;
use crate::{Conflicts, Scope, Version};

const SITES: usize = 4;

#[derive(Clone, Debug)]
enum Step {
    /// A site overwrites or deletes its value.
    Write { site: usize, removes: bool, clock: u64 },
    /// A site's record from an earlier step reaches another site: late, twice or out of order.
    Arrive { snapshot: prop::sample::Index, site: usize },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let write = (0..SITES, any::<bool>(), 0..5u64);
    let arrive = (any::<prop::sample::Index>(), 0..SITES);
    let step = prop_oneof![
        write.prop_map(|(site, removes, clock)| Step::Write { site, removes, clock }),
        arrive.prop_map(|(snapshot, site)| Step::Arrive { snapshot, site }),
    ];
    prop::collection::vec(step, 1..40)
}

fn joined(one: &Record, other: &Record, conflicts: Conflicts) -> Record {
    let mut joined = one.clone();
    joined.join(other, &VersionVector::new(), conflicts).expect("few sites");
    joined
}

/// Returns each state that the key passes through.
fn states(steps: &[Step], conflicts: Conflicts) -> Vec<Record> {
    let mut sites = vec![Record::default(); SITES];
    let (mut states, mut counts) = (vec![Record::default()], BTreeMap::new());
    for step in steps {
        match step {
            Step::Write { site, removes, clock } => {
                let count = counts.entry(*site).or_insert(0);
                *count += 1;
                let record = &mut sites[*site];
                let dot = Dot::new(StoreId::new(*site as u128 + 1), *count).expect("a small number");
                // A write's timestamp exceeds those of the versions that it replaces.
                let latest = record.versions.iter().map(|version| version.stamp.as_u64()).max().unwrap_or(0);
                let stamp = HybridStamp::from_u64(latest + 1 + clock);
                let value = (!removes).then(|| Bytes::from(dot.to_string()));
                record.context.raise(dot.actor(), dot.counter()).expect("few sites");
                record.versions = vec![Version { dot, stamp, value }];
                states.push(record.clone());
            }
            Step::Arrive { snapshot, site } => {
                let arrived = snapshot.get(&states).clone();
                sites[*site] = joined(&sites[*site], &arrived, conflicts);
                states.push(sites[*site].clone());
            }
        }
    }
    states
}

proptest! {
    #[test]
    fn joining_is_commutative_associative_and_idempotent(
        steps in steps(), keeps in any::<bool>(), picks in any::<[prop::sample::Index; 3]>(),
    ) {
        let conflicts = if keeps { Conflicts::Keep } else { Conflicts::LastWriter };
        let states = states(&steps, conflicts);
        let [a, b, c] = picks.map(|pick| pick.get(&states).clone());
        let join = |one: &Record, other: &Record| joined(one, other, conflicts);
        prop_assert_eq!(join(&a, &a), a.clone());
        prop_assert_eq!(join(&a, &b), join(&b, &a));
        prop_assert_eq!(join(&join(&a, &b), &c), join(&a, &join(&b, &c)));
    }

    #[test]
    fn sites_that_merge_all_records_converge(steps in steps(), seed in any::<u64>()) {
        let states = states(&steps, Conflicts::LastWriter);
        let all = |order: Vec<&Record>| {
            order.into_iter().fold(Record::default(), |joined_, next| joined(&joined_, next, Conflicts::LastWriter))
        };
        let mut order: Vec<&Record> = states.iter().collect();
        let first = all(order.clone());
        let mut rng = quorate_core::Rng::from_seed(seed);
        (1..order.len()).for_each(|place| order.swap(place, rng.index(place + 1)));
        prop_assert_eq!(all(order), first);
    }

    #[test]
    fn scope_inclusion_agrees_with_key_matching(
        one in prop::collection::vec("[ab]{0,2}", 0..3), other in prop::collection::vec("[ab]{0,2}", 0..3),
    ) {
        let (one, other) = (Scope::prefixes(one), Scope::prefixes(other));
        // These keys are longer than any prefix, so they distinguish any two different scopes.
        let keys = (0..8u32).map(|bits| (0..3).map(|bit| if bits >> bit & 1 == 0 { 'a' } else { 'b' }).collect::<String>());
        let keys: Vec<String> = keys.chain(["", "a", "b", "aa", "ab", "ba", "bb", "c", "ac", "bbc"].map(String::from)).collect();
        let refuted = keys.iter().any(|key| other.contains(key.as_bytes()) && !one.contains(key.as_bytes()));
        prop_assert_eq!(one.includes(&other), !refuted);
    }
}
