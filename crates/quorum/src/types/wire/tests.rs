//! The layout of messages: frozen, exact, and safe against any bytes.

use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;
use quorate_clocks::VersionVector;
use quorate_clocks::hybrid::HybridStamp;
use quorate_core::{BootId, NodeId, StoreId};
use quorate_storage::{Key, KeyspaceId};
use xxhash_rust::xxh3::xxh3_64;

use crate::types::error::Refusal;
use crate::types::keyspace::Manner;
use crate::types::message::{Answer, Ask, Body, CallId, Epoch, Message, Say};
use crate::types::roster::Roster;
use crate::types::session::Dependencies;
use crate::types::version::Ordinal;
use crate::types::view::{Member, View, Zone};

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn ordinal(counter: u64) -> Ordinal {
    Ordinal { counter, store: StoreId::new(0xabc) }
}

fn samples() -> Vec<(&'static str, Message)> {
    let call = CallId { boot: BootId::new(7), operation: 8, attempt: 9 };
    let context =
        VersionVector::from_counts([(StoreId::new(1), 3), (StoreId::new(2), 4)]).expect("two actors");
    let request =
        |manner, ask| Body::Request { call, key: Key::new(KeyspaceId::new(5), bytes("key")), manner, ask };
    let reply = |answer| Body::Reply { call, answer };
    let member = |node| Member { node: NodeId::new(node), host: node + 100, zone: Zone::new(2) };
    let view = View {
        epoch: 4,
        replicas: 3,
        members: vec![member(1), member(2)],
        next: Some(vec![member(2), member(9)]),
    };
    let roster = Roster { stores: [(NodeId::new(1), (2, StoreId::new(77)))].into() };
    let keyspace = KeyspaceId::new(5);
    let mut samples = vec![
        ("read", request(Manner::Causal, Ask::Read)),
        ("digest", request(Manner::LastWriter, Ask::Digest)),
        ("tag", request(Manner::Register, Ask::Tag)),
        ("write", request(Manner::LastWriter, Ask::Write { record: bytes("record") })),
        (
            "mint",
            request(
                Manner::Causal,
                Ask::Mint {
                    context: Box::new(context),
                    writes: vec![5],
                    value: Some(bytes("value")),
                    dependencies: Dependencies::default(),
                    is_doubled: true,
                },
            ),
        ),
        ("prepare", request(Manner::Consensus, Ask::Prepare { ballot: ordinal(3) })),
        (
            "accept",
            request(Manner::Consensus, Ask::Accept { proposal: bytes("p"), promise: Some(ordinal(4)) }),
        ),
        ("hint", request(Manner::Causal, Ask::Hint { owner: NodeId::new(3), record: bytes("record") })),
        ("purge", request(Manner::Consensus, Ask::Purge { digest: 99 })),
        ("record", reply(Answer::Record(Some(bytes("record"))))),
        ("no record", reply(Answer::Record(None))),
        ("digest reply", reply(Answer::Digest(12))),
        ("tag reply", reply(Answer::Tag(ordinal(6)))),
        ("done", reply(Answer::Done)),
        ("promised", reply(Answer::Promised(Some(bytes("record"))))),
        ("outbid", reply(Answer::Outbid(ordinal(8)))),
        ("later", reply(Answer::Later { stamp: HybridStamp::from_u64(11), held: Duration::from_millis(12) })),
        ("refused", reply(Answer::Refused(Refusal::Manner(Manner::Register)))),
        ("refused again", reply(Answer::Refused(Refusal::Filling))),
        ("view", Body::View(view)),
        ("roster", Body::Roster(roster)),
        ("register", Body::Register { generation: 2 }),
        ("pull", Body::Pull { fill: 1, keyspace, from: bytes("a"), bytes_max: 1000 }),
        (
            "compare",
            Body::Compare {
                session: 3,
                set: vec![NodeId::new(1), NodeId::new(2)],
                say: Say::Question,
                bytes: bytes("inner"),
            },
        ),
        ("standing", Body::Standing { filled: 4, asks: true }),
    ];
    let epoch = Epoch { view: 4, roster: 5 };
    samples.drain(..).map(|(name, body)| (name, Message { store: StoreId::new(6), epoch, body })).collect()
}

/// A change to one of these changes the wire format, which breaks mixed-version clusters.
const FROZEN: [(&str, usize, u64); 25] = [
    ("read", 67, 0x13606186737baf15),
    ("digest", 67, 0xcd899e2ff3c8460b),
    ("tag", 67, 0x5222a5068e18ec01),
    ("write", 77, 0xc2762fe1b34fe740),
    ("mint", 138, 0x0423ad1de52418c9),
    ("prepare", 91, 0xc0f0780beef86c1c),
    ("accept", 96, 0x9e4fdb2b51a8d881),
    ("hint", 85, 0xb30faae7ff4cb9a5),
    ("purge", 83, 0x1519ebabc420f1c8),
    ("record", 65, 0x4c131b38be913c88),
    ("no record", 59, 0xd6e057c22d69dbd1),
    ("digest reply", 71, 0x198debee957da82e),
    ("tag reply", 79, 0xe93aa439756c5bfe),
    ("done", 55, 0x8d951fd5d93da1f5),
    ("promised", 65, 0xde365aaa454d1649),
    ("outbid", 79, 0x55eeca7bb0a5a994),
    ("later", 71, 0x1d413e84be9d4ca9),
    ("refused", 57, 0x72f4c5c0db3a0a09),
    ("refused again", 57, 0xfb6d403de2873275),
    ("view", 131, 0x94c5e4b44044feda),
    ("roster", 66, 0x3756f6f4db5dfce7),
    ("register", 38, 0x118560006ab85c97),
    ("pull", 55, 0xbfe8d882e54886a6),
    ("compare", 72, 0x5a75d30b7b9ba6d0),
    ("standing", 43, 0x119e531388d6b429),
];

#[test]
fn the_layout_is_frozen() {
    let measured: Vec<(&str, usize, u64)> = samples()
        .into_iter()
        .map(|(name, message)| {
            let whole = message.encode();
            (name, whole.len(), xxh3_64(&whole))
        })
        .collect();
    let text: Vec<String> =
        measured.iter().map(|row| format!("    (\"{}\", {}, {:#x}),", row.0, row.1, row.2)).collect();
    assert_eq!(measured, FROZEN, "\n{}\n", text.join("\n"));
}

/// The previous release decodes it as a later value, and writes again if that is older than its write.
#[test]
fn a_replica_that_catches_up_answers_in_the_layout_of_a_later_value() {
    let (_, mut message) = samples().into_iter().find(|(name, _)| *name == "later").unwrap();
    let Body::Reply { call, .. } = message.body else { panic!("a reply") };
    for (later, stamp, age) in [(None, 0u64, 0), (Some(HybridStamp::from_u64(11)), 11, u64::MAX)] {
        message.body = Body::Reply { call, answer: Answer::CatchingUp { later } };
        let whole = message.encode();
        assert_eq!(whole[54..], [&[8][..], &stamp.to_le_bytes(), &age.to_le_bytes()].concat());
        assert_eq!(Message::decode(whole).unwrap(), message);
    }
}

#[test]
fn the_header_bytes_are_as_documented() {
    let (_, message) = samples().remove(0);
    let whole = message.encode();
    let expected: &[&[u8]] = &[
        &[1, 1],              // version, kind: request
        &6u128.to_le_bytes(), // the sender's store
        &4u64.to_le_bytes(),  // the view's epoch
        &5u64.to_le_bytes(),  // the roster's hash
        &7u64.to_le_bytes(),  // the call: boot,
        &8u64.to_le_bytes(),  // operation
        &9u32.to_le_bytes(),  // and attempt
        &5u32.to_le_bytes(),  // the keyspace
        &[1],                 // its manner: causal
        &3u32.to_le_bytes(),  // the key's length
        &[1],                 // the request: read
        b"key",
    ];
    assert_eq!(&whole[..], &expected.concat()[..]);
}

#[test]
fn only_long_byte_strings_are_sent_outside_the_header() {
    let (_, mut message) = samples().remove(0);
    for (length, pieces) in [(1000, 0), (5000, 2)] {
        let (key, record) = (Key::new(KeyspaceId::new(5), bytes("key")), Bytes::from(vec![7; length]));
        let call = CallId { boot: BootId::new(7), operation: 8, attempt: 9 };
        message.body = Body::Request { call, key, manner: Manner::LastWriter, ask: Ask::Write { record } };
        let (head, payloads) = message.encode_parts();
        assert_eq!(payloads.len(), pieces);
        let joined: Vec<u8> = std::iter::once(&head).chain(&payloads).flatten().copied().collect();
        assert_eq!(joined, message.encode());
    }
}

#[test]
fn each_message_round_trips_and_no_prefix_decodes() {
    for (name, message) in samples() {
        let whole = message.encode();
        assert_eq!(Message::decode(whole.clone()), Ok(message), "{name}");
        for end in 0..whole.len() {
            assert!(Message::decode(whole.slice(..end)).is_err(), "{name} up to {end}");
        }
        let mut longer = whole.to_vec();
        longer.push(0);
        assert!(Message::decode(longer.into()).is_err(), "{name} and more");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 2000, ..ProptestConfig::default() })]

    #[test]
    fn decoding_arbitrary_bytes_does_not_panic(tail in proptest::collection::vec(any::<u8>(), 0..300), kind in 0u8..11) {
        let mut whole = vec![1, kind];
        whole.extend(tail);
        let whole = Bytes::from(whole);
        if let Ok(message) = Message::decode(whole.clone()) {
            prop_assert_eq!(message.encode(), whole, "one layout for one message");
        }
    }

    #[test]
    fn a_corrupt_message_is_rejected_or_canonical(
        which in any::<proptest::sample::Index>(), at in any::<proptest::sample::Index>(), byte in any::<u8>(),
    ) {
        let samples = samples();
        let (_, message) = which.get(&samples);
        let mut whole = message.encode().to_vec();
        let at = at.index(whole.len());
        whole[at] = byte;
        let whole = Bytes::from(whole);
        if let Ok(message) = Message::decode(whole.clone()) {
            prop_assert_eq!(message.encode(), whole);
        }
    }
}
