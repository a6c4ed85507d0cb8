//! Round trips and arbitrary input.

use bytes::{Bytes, BytesMut};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use quorate_clocks::hybrid::HybridStamp;
use quorate_clocks::{Dot, VersionVector};
use quorate_core::StoreId;
use quorate_storage::internal::wire::Reader;

use super::reserved::Reserved;
use super::{Changes, Header, Message, Page, Payload, Pull, VALUE_MAX};
use crate::Scope;
use crate::place::Place;
use crate::record::{Record, put_vector, read_vector};
use crate::version::Version;

pub(super) fn header() -> Header {
    Header { boot: 1, wall: 2, witness: 3, digest: 4, roster: vec![(5, 6)] }
}

fn vector(counts: impl IntoIterator<Item = (u128, u64)>) -> VersionVector {
    VersionVector::from_counts(counts.into_iter().map(|(actor, count)| (StoreId::new(actor), count))).unwrap()
}

fn place(cursor: Option<Bytes>) -> Place {
    Place { store: StoreId::new(5), scope: Scope::prefixes(["eu/", "us/"]), position: 9, cursor }
}

fn records() -> Vec<(Bytes, Record)> {
    let version = |actor, counter, value| {
        let dot = Dot::new(StoreId::new(actor), counter).unwrap();
        Version { dot, stamp: HybridStamp::from_u64(77), value }
    };
    let versions = vec![version(1, 2, Some("value".into())), version(2, 4, None)];
    vec![("key".into(), Record { context: vector([(1, 3), (2, 4)]), versions })]
}

fn pull(known: &VersionVector) -> Pull {
    let known = known.clone();
    Pull { call: 1, place: None, known, hold: true, policy: 0, wants_ages: false, is_skipping: false }
}

fn changes(known: Option<VersionVector>, ages: Vec<u64>) -> Changes {
    Changes { call: 2, place: place(None), behind: 6, records: records(), known, ages }
}

fn page(known: VersionVector, evicted: VersionVector) -> Page {
    let place = place(Some("m".into()));
    Page { call: 3, place, from: "a".into(), records: records(), known, evicted, is_partial: false }
}

/// One message of each kind.
pub(super) fn samples() -> Vec<(&'static str, Message)> {
    let known = vector([(1, 3), (2, 4)]);
    let later_pull = Pull { place: Some(place(Some("m".into()))), hold: false, policy: 3, ..pull(&known) };
    let payloads = [
        ("first pull", Payload::Pull(header(), pull(&known))),
        ("pull", Payload::Pull(header(), later_pull)),
        ("changes", Payload::Changes(header(), changes(Some(known.clone()), Vec::new()))),
        ("page", Payload::Page(header(), page(known, VersionVector::new()))),
        ("fetch", Payload::Fetch { call: 4, keys: vec!["a".into(), "b".into()] }),
        ("fetched", Payload::Fetched { call: 4, records: records() }),
    ];
    payloads.into_iter().map(|(name, payload)| (name, Message::new(payload))).collect()
}

/// Splits an encoded message before the version vector that ends it, if that has reserved entries.
fn split(message: &Message) -> (Bytes, Option<VersionVector>) {
    let bytes = message.encode();
    if !matches!(*message.0, Payload::Pull(..) | Payload::Changes(..) | Payload::Page(..)) {
        return (bytes, None);
    }
    let split_at = |at: usize| {
        let mut reader = Reader::new(bytes.slice(at..));
        let vector = read_vector(&mut reader).ok().filter(|_| reader.is_empty())?;
        Some((bytes.slice(..at), Some(vector)))
    };
    (0..bytes.len()).find_map(split_at).unwrap()
}

/// Encodes a message, and removes its reserved entries.
pub(super) fn without_reserved(message: &Message) -> Bytes {
    let (start, vector) = split(message);
    let mut bytes = BytesMut::from(start);
    if let Some(mut vector) = vector {
        Reserved::detach(&mut vector);
        put_vector(&mut bytes, &vector);
    }
    bytes.freeze()
}

/// A message that decodes must encode to the same bytes, except for reserved entries that it does not use.
fn check_canonical(bytes: Bytes) -> Result<(), TestCaseError> {
    let Ok(message) = Message::decode(bytes.clone()) else { return Ok(()) };
    match split(&message) {
        (start, Some(_)) => prop_assert!(bytes.starts_with(&start)),
        (whole, None) => prop_assert_eq!(whole, bytes),
    }
    prop_assert_eq!(Message::decode(message.encode()), Ok(message));
    Ok(())
}

#[test]
fn a_pull_or_its_reply_without_reserved_entries_is_outdated() {
    for (name, message) in samples() {
        let bytes = without_reserved(&message);
        let expected =
            if name.starts_with("fetch") { message } else { Message::new(Payload::Outdated(bytes.clone())) };
        assert_eq!(Message::decode(bytes), Ok(expected), "{name}");
    }
}

proptest! {
    #[test]
    fn any_bytes_decode_or_are_refused(bytes in vec(any::<u8>(), 0..400)) {
        check_canonical(bytes.into())?;
    }

    #[test]
    fn changed_messages_decode_or_are_refused(
        sample in any::<prop::sample::Index>(), at in any::<prop::sample::Index>(), byte in any::<u8>(), cut in 0..20usize,
    ) {
        let mut bytes = sample.get(&samples()).1.encode().to_vec();
        *at.get_mut(&mut bytes) = byte;
        check_canonical(bytes.clone().into())?;
        bytes.truncate(bytes.len() - cut.min(bytes.len()));
        check_canonical(bytes.into())?;
    }

    #[test]
    fn the_reserved_fields_round_trip(
        known in vec((any::<u128>(), 1..99u64), 0..12), (boot, witness) in any::<(u64, u64)>(),
        wall in 0..1u64 << 48, digest in 0..=VALUE_MAX, wants_ages in any::<bool>(),
        roster in btree_map(any::<u64>(), 0..=VALUE_MAX, 0..5), ages in vec(0..=VALUE_MAX, 0..5),
        is_skipping in any::<bool>(),
    ) {
        let evicted = vector(known.iter().copied().step_by(2));
        let known = vector(known);
        let header = Header { boot, wall, witness, digest, roster: roster.into_iter().collect() };
        for payload in [
            Payload::Pull(header.clone(), Pull { policy: 2, wants_ages, is_skipping, ..pull(&known) }),
            Payload::Changes(header.clone(), changes(None, ages.clone())),
            Payload::Changes(header.clone(), changes(Some(known.clone()), ages)),
            Payload::Page(header, page(known, evicted)),
        ] {
            let message = Message::new(payload);
            prop_assert_eq!(Message::decode(message.encode()), Ok(message));
        }
    }
}
