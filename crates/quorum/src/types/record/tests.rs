use bytes::Bytes;
use proptest::prelude::*;
use quorate_clocks::hybrid::HybridStamp;
use quorate_clocks::{DottedSet, VersionVector};
use quorate_core::StoreId;
use quorate_storage::{Key, KeyspaceId};
use xxhash_rust::xxh3::xxh3_64;

use super::duplicates::id_from_hash;
use super::*;
use crate::types::session::Durability;

fn ordinal(counter: u64, store: u128) -> Ordinal {
    Ordinal { counter, store: StoreId::new(store) }
}

fn stamp(millis: u64, store: u128) -> Stamp {
    Stamp { hybrid: HybridStamp::new(millis, 0).expect("a small number"), store: StoreId::new(store) }
}

fn dependencies(count: u64) -> Dependencies {
    let mut dependencies = Dependencies::default();
    for at in 0..count {
        let key = Key::new(KeyspaceId::new(1), Bytes::copy_from_slice(&at.to_le_bytes()));
        dependencies.add(&key, &Seen::Stamp(stamp(at + 1, 1)), Durability::Quorum, 7);
    }
    dependencies
}

fn a_value() -> impl Strategy<Value = Option<Bytes>> {
    proptest::option::of(proptest::collection::vec(any::<u8>(), 0..20).prop_map(Bytes::from))
}

fn a_causal() -> impl Strategy<Value = Record> {
    proptest::collection::vec((0u128..3, a_value(), any::<bool>()), 0..6).prop_map(|puts| {
        let mut set = DottedSet::new();
        for (actor, value, has_read) in puts {
            let context = if has_read { set.context().clone() } else { VersionVector::new() };
            let sibling =
                Sibling { value, dependencies: dependencies(2), write: actor as u64, ..Sibling::default() };
            set.put(&context, StoreId::new(actor + 1), sibling).expect("few actors");
        }
        Record::Causal(set)
    })
}

fn a_latest() -> impl Strategy<Value = Record> {
    (0u64..4, 0u128..3, a_value(), 0u64..3).prop_map(|(millis, store, value, count)| {
        Record::LastWriter(Latest {
            stamp: stamp(millis, store),
            value,
            dependencies: dependencies(count),
            expires: None,
        })
    })
}

fn a_register() -> impl Strategy<Value = Record> {
    // One tag has one value.
    (0u64..5, 0u128..3).prop_map(|(counter, store)| {
        let value = Some(Bytes::from(format!("{counter} {store}")));
        Record::Register(Tagged { tag: ordinal(counter, store), value, deleted: 0 })
    })
}

fn an_acceptor() -> impl Strategy<Value = Record> {
    (1u64..9, 0u64..9, a_value(), any::<bool>()).prop_map(|(ballot, more, value, is_cut)| {
        let lineage =
            (ballot / 2..=ballot).filter(|change| *change > 0).map(|change| ordinal(change, 0)).collect();
        let accepted = Proposal { ballot: ordinal(ballot, 0), value, lineage, is_cut };
        Record::Consensus(Acceptor { promised: ordinal(ballot + more, 0), accepted, is_copy: is_cut })
    })
}

fn a_record() -> impl Strategy<Value = Record> {
    prop_oneof![a_causal(), a_latest(), a_register(), an_acceptor()]
}

fn merged(one: &Record, other: &Record) -> Record {
    let mut merged = one.clone();
    merged.merge(other, Takeover::Late).expect("the same manner, and small");
    merged
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 500, ..ProptestConfig::default() })]

    #[test]
    fn a_record_round_trips(record in a_record()) {
        let bytes = record.encode();
        prop_assert_eq!(Record::decode(&bytes), Ok(record));
    }

    #[test]
    fn any_corrupt_byte_is_detected(record in a_record(), at in any::<proptest::sample::Index>(), by in 1u8..) {
        let mut bytes = record.encode().to_vec();
        let at = at.index(bytes.len());
        bytes[at] ^= by;
        prop_assert!(Record::decode(&bytes.into()).is_err());
    }

    #[test]
    fn decoding_arbitrary_bytes_does_not_panic(body in proptest::collection::vec(any::<u8>(), 0..120), manner in 0u8..6) {
        let mut bytes = vec![1, manner];
        bytes.extend(body);
        // Adds a valid checksum, so that the input reaches the decoder.
        let sum = xxh3_64(&bytes) as u32;
        bytes.extend(sum.to_le_bytes());
        let bytes = Bytes::from(bytes);
        if let Ok(record) = Record::decode(&bytes) {
            let again = record.encode();
            prop_assert_eq!(Record::decode(&again), Ok(record));
        }
    }

    #[test]
    fn latest_values_merge_in_any_order(a in a_latest(), b in a_latest(), c in a_latest()) {
        prop_assert_eq!(merged(&a, &a), a.clone());
        prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
        let one = merged(&a, &b);
        let other = merged(&b, &a);
        prop_assert_eq!(one.values(), other.values());
        prop_assert_eq!(one.seen(), other.seen());
    }

    #[test]
    fn registers_merge_in_any_order(a in a_register(), b in a_register(), c in a_register()) {
        prop_assert_eq!(merged(&a, &a), a.clone());
        prop_assert_eq!(merged(&a, &b), merged(&b, &a));
        prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
    }

    #[test]
    fn a_merge_respects_the_acceptors_promise(a in an_acceptor(), b in an_acceptor()) {
        let (Record::Consensus(before), Record::Consensus(other)) = (&a, &b) else { unreachable!() };
        let Record::Consensus(after) = merged(&a, &b) else { unreachable!() };
        prop_assert!(after.promised >= before.promised);
        if after.accepted != before.accepted {
            prop_assert!(other.accepted.ballot >= before.promised);
        }
    }
}

#[test]
fn a_lineage_holds_the_last_change_of_each_proposer() {
    let mut proposal = Proposal::default();
    for counter in 1..=100 {
        proposal = proposal.changed(ordinal(counter, (1 + counter % 3).into()), None);
    }
    assert_eq!(proposal.descends(ordinal(98, 3)), Some(true));
    assert_eq!(proposal.descends(ordinal(5, 3)), Some(false), "however many changes there were since");
    assert_eq!(proposal.descends(ordinal(5, 9)), Some(false), "by one of whom nothing was chosen");
    for counter in 101..=120 {
        proposal = proposal.changed(ordinal(counter, counter.into()), None);
    }
    assert_eq!(proposal.descends(ordinal(113, 113)), Some(true));
    assert_eq!(proposal.descends(ordinal(118, 1)), Some(false), "a change that was never chosen");
    assert_eq!(proposal.descends(ordinal(5, 1)), None, "too many others since to know");
    assert_eq!(Proposal::default().descends(ordinal(5, 1)), Some(false));
}

#[test]
fn a_timestamp_tie_is_broken_deterministically() {
    let latest = |text: &'static str| {
        let value = Some(Bytes::from_static(text.as_bytes()));
        Record::LastWriter(Latest {
            stamp: stamp(1, 1),
            value,
            dependencies: Dependencies::default(),
            expires: None,
        })
    };
    let one = latest("one");
    let other = latest("other");
    assert_eq!(merged(&one, &other), merged(&other, &one));
}

/// A write that got two dots is visible once, and not at all after it was replaced.
#[test]
fn a_duplicate_of_a_replaced_write_does_not_reappear() {
    let sibling = |text: &'static str, write, replaced| Sibling {
        value: Some(Bytes::from_static(text.as_bytes())),
        write,
        replaced,
        ..Sibling::default()
    };
    let one = StoreId::new(1);
    let other = StoreId::new(2);
    let mut first = DottedSet::new();
    let mut second = DottedSet::new();
    first.put(&VersionVector::new(), one, sibling("milk", 7, vec![])).expect("one actor");
    second.put(&VersionVector::new(), other, sibling("milk", 7, vec![])).expect("one actor");
    let mut read = Record::Causal(first);
    let second = Record::Causal(second);
    let both = merged(&read, &second);
    assert_eq!(both.values(), [Bytes::from_static(b"milk")]);
    let writes = read.writes();
    let Record::Causal(set) = &mut read else { unreachable!() };
    let seen = set.context().clone();
    set.put(&seen, one, sibling("bread", 0, writes)).expect("one actor");
    assert_eq!(merged(&read, &second).values(), [Bytes::from_static(b"bread")]);
}

/// Its ID outlives any number of IDs of writes with one dot.
#[test]
fn a_duplicated_write_is_remembered_longest() {
    let sibling = |write, replaced| Sibling { write, replaced, ..Sibling::default() };
    let doubled = id_from_hash(700, true);
    let mut replaced = vec![];
    for count in 1..200 {
        let single = sibling(id_from_hash(1_000 + 2 * count, false), replaced);
        // Another replica's dot shows that a second one was asked.
        let other = (count == 1).then(|| sibling(doubled, vec![id_from_hash(700, false)]));
        replaced = write_ids(&[&single].into_iter().chain(&other).collect::<Vec<_>>());
        assert!(replaced.contains(&doubled), "forgotten after {count} writes");
        assert!(!replaced.contains(&id_from_hash(700, false)));
    }
    assert!(replaced.len() < 20, "{} names", replaced.len());
}
