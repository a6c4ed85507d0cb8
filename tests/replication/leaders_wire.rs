//! The leader styles' wire formats: frozen layouts, round trips and arbitrary input.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_clocks::hybrid::HybridStamp;
use quorate_clocks::{Dot, VersionVector};
use quorate_core::{BootId, Core, NodeId, StoreId, Time};
use quorate_multi_leader as multi;
use quorate_quorum::wire::WireError;
use quorate_single_leader as single;
use quorate_single_leader::protocol::{Base, Body, Input, Message, Node, Output, Recovered, Run, Wanted};
use quorate_single_leader::{Config, Epoch, Event, Mark};
use quorate_storage::Key;
use xxhash_rust::xxh3::xxh3_64;

fn epoch(number: u64) -> Epoch {
    Epoch { number, store: StoreId::new(0xabc) }
}

fn mark(index: u64) -> Mark {
    Mark { epoch: epoch(2), index }
}

fn text(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

fn singles() -> Vec<(&'static str, Bytes)> {
    let runs = vec![Run { epoch: epoch(1), first: 1 }, Run { epoch: epoch(2), first: 5 }];
    let base = Base { mark: mark(9), offset: 1234, runs };
    let records = vec![(text("a"), Some(text("1"))), (text("b"), None), (text("c"), Some(Bytes::new()))];
    let bodies = [
        ("claim", Body::Claim { by: NodeId::new(3) }),
        (
            "pull",
            Body::Pull {
                call: 1,
                after: mark(7),
                durable: 6,
                is_full: true,
                witness: Some(mark(8)),
                hold: false,
                heard: 5,
            },
        ),
        (
            "entries",
            Body::Entries {
                call: 1,
                after: mark(7),
                entries: vec![text("one"), text("two")],
                last: 9,
                offset: 99,
                age: 5,
            },
        ),
        ("off", Body::Off { call: 1, first: 4, base }),
        ("fetch keys", Body::Fetch { call: 2, wanted: Wanted::Keys(vec![text("a"), text("b")]) }),
        ("fetch all", Body::Fetch { call: 2, wanted: Wanted::From(text("a")) }),
        ("fetched", Body::Fetched { call: 2, through: 8, records, next: Some(text("d")) }),
        ("canvass", Body::Canvass { call: 3 }),
        ("canvassed", Body::Canvassed { call: 3, last: mark(7), witness: Some(mark(8)), is_led: true }),
    ];
    let message = |body| Message {
        history: StoreId::new(1),
        store: StoreId::new(2),
        boot: BootId::new(3),
        epoch: epoch(4),
        body,
    };
    let encode = |body| {
        let (head, slices) = single::wire::encode(&message(body));
        Bytes::from([vec![head], slices].concat().concat())
    };
    bodies.into_iter().map(|(name, body)| (name, encode(body))).collect()
}

fn multis() -> Vec<(&'static str, Bytes)> {
    let known = VersionVector::from_counts([(StoreId::new(1), 3), (StoreId::new(2), 4)]).expect("two sites");
    let dot = |actor, counter| Dot::new(StoreId::new(actor), counter).expect("in range");
    let version = |dot, value| multi::Version { dot, stamp: HybridStamp::from_u64(77), value };
    let versions = vec![version(dot(1, 2), Some(text("value"))), version(dot(2, 4), None)];
    let records = vec![(text("key"), multi::protocol::Record { context: known.clone(), versions })];
    let place = multi::protocol::Place {
        store: StoreId::new(5),
        scope: multi::Scope::prefixes(["eu/", "us/"]),
        position: 9,
        cursor: None,
    };
    let part = multi::protocol::Place { cursor: Some(text("m")), ..place.clone() };
    let messages = [
        (
            "first pull",
            multi::protocol::Message::Pull {
                call: 1,
                place: None,
                known: known.clone(),
                hold: true,
                settles: 0,
            },
        ),
        (
            "pull",
            multi::protocol::Message::Pull {
                call: 1,
                place: Some(part.clone()),
                known: known.clone(),
                hold: false,
                settles: 3,
            },
        ),
        (
            "changes",
            multi::protocol::Message::Changes {
                call: 2,
                place,
                behind: 6,
                records: records.clone(),
                known: Some(known.clone()),
            },
        ),
        (
            "part",
            multi::protocol::Message::Part {
                call: 3,
                place: part,
                from: text("a"),
                records: records.clone(),
                known,
            },
        ),
        ("fetch", multi::protocol::Message::Fetch { call: 4, keys: vec![text("a"), text("b")] }),
        ("fetched", multi::protocol::Message::Fetched { call: 4, records }),
    ];
    messages.into_iter().map(|(name, message)| (name, multi::wire::encode(&message))).collect()
}

/// A change to one of these breaks compatibility with released nodes.
const FROZEN: [(&str, usize, u64); 15] = [
    ("claim", 74, 0xb6d0c2159bd3093a),
    ("pull", 157, 0x306f22a6b18f6c43),
    ("entries", 148, 0x805b66311d13db80),
    ("off", 190, 0x67e380a97f7ba4be),
    ("fetch keys", 88, 0x09188ef4180b2b60),
    ("fetch all", 79, 0x754870191e95489d),
    ("fetched", 119, 0xd407480d6a43e34a),
    ("canvass", 74, 0x549fe6f236bc3815),
    ("canvassed", 140, 0xae6232950e132309),
    ("first pull", 52, 0xa86ace4e277eccaf),
    ("pull", 94, 0x9750343c6e25db79),
    ("changes", 224, 0xcd483b802246ec5c),
    ("part", 225, 0xcd0fd971000c7109),
    ("fetch", 24, 0x3b9b252042348ed6),
    ("fetched", 139, 0x8e31bdc6300de1fd),
];

#[test]
fn the_layouts_are_frozen() {
    let samples = singles().into_iter().chain(multis());
    let found: Vec<(&str, usize, u64)> =
        samples.map(|(name, bytes)| (name, bytes.len(), xxh3_64(&bytes))).collect();
    assert_eq!(found, FROZEN, "{found:#x?}");
}

/// Tries both decoders. A message that decodes must encode to the same bytes.
fn decode(bytes: &Bytes) -> Result<(), TestCaseError> {
    if let Ok(message) = single::wire::decode(bytes.clone()) {
        let (head, slices) = single::wire::encode(&message);
        prop_assert_eq!([vec![head], slices].concat().concat(), bytes.as_ref());
    }
    if let Ok(message) = multi::wire::decode(bytes.clone()) {
        prop_assert_eq!(multi::wire::encode(&message), bytes);
    }
    Ok(())
}

/// Such a log would be stored, and the index of its next entry would overflow.
#[test]
fn numbers_that_would_overflow_are_refused() {
    let end = Mark { epoch: epoch(2), index: u64::MAX };
    let off = |base| Body::Off { call: 1, first: 4, base };
    let runs = vec![Run { epoch: epoch(2), first: 1 }];
    for (epoch, body) in [
        (epoch(u64::MAX), Body::Claim { by: NodeId::new(3) }),
        (epoch(4), off(Base { mark: end, offset: 1, runs: runs.clone() })),
        (epoch(4), off(Base { mark: mark(9), offset: u64::MAX, runs })),
    ] {
        let (history, store, boot) = (StoreId::new(1), StoreId::new(2), BootId::new(3));
        let (head, _) = single::wire::encode(&Message { history, store, boot, epoch, body });
        assert_eq!(single::wire::decode(head), Err(WireError::Field("number")));
    }
}

/// The storage may reject such a key, which would stop the node.
#[test]
fn keys_that_are_too_long_are_refused() {
    let long = Bytes::from(vec![0; Key::BYTES_MAX + 1]);
    let encode = |body| {
        let (history, store, boot) = (StoreId::new(1), StoreId::new(2), BootId::new(3));
        let (head, slices) = single::wire::encode(&Message { history, store, boot, epoch: epoch(4), body });
        Bytes::from([vec![head], slices].concat().concat())
    };
    let records = vec![(long.clone(), None)];
    for body in [
        Body::Fetch { call: 1, wanted: Wanted::Keys(vec![long.clone()]) },
        Body::Fetched { call: 1, through: 1, records, next: None },
    ] {
        assert_eq!(single::wire::decode(encode(body)), Err(WireError::Field("length")));
    }
    // The cursor after the longest key is one byte longer.
    assert!(single::wire::decode(encode(Body::Fetch { call: 1, wanted: Wanted::From(long) })).is_ok());
}

proptest! {
    #[test]
    fn any_bytes_decode_or_are_refused(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
        decode(&bytes.into())?;
    }

    #[test]
    fn changed_messages_decode_or_are_refused(
        sample in any::<prop::sample::Index>(), place in any::<prop::sample::Index>(), byte in any::<u8>(), cut in 0..20usize,
    ) {
        let samples: Vec<Bytes> = singles().into_iter().chain(multis()).map(|(_, bytes)| bytes).collect();
        let mut bytes = sample.get(&samples).to_vec();
        let place = place.index(bytes.len());
        bytes[place] = byte;
        bytes.truncate(bytes.len() - cut.min(bytes.len()));
        decode(&bytes.into())?;
    }

    #[test]
    fn a_follower_rejects_malformed_entries(entry in prop::collection::vec(any::<u8>(), 0..80)) {
        let recovered = Recovered { store: StoreId::new(7), ..Recovered::default() };
        let mut node = Node::new(Config::new(2, [1, 2]), &recovered, BootId::new(0), Time::ZERO).expect("valid");
        let message = |body| Input::Message {
            from: NodeId::new(1),
            message: Message { history: StoreId::new(1), store: StoreId::new(1), boot: BootId::new(1), epoch: epoch(1), body },
        };
        node.handle(Time::ZERO, message(Body::Claim { by: NodeId::new(1) }));
        // The node pulls once its epoch is durable.
        let mut call = None;
        while let Some(output) = node.poll() {
            match output {
                Output::Work(quorate_storage::io::Work::Persist { id, .. }) => {
                    node.handle(Time::ZERO, Input::Finished(quorate_storage::io::Finished::Persisted(id)));
                }
                Output::Send { message: Message { body: Body::Pull { call: asked, .. }, .. }, .. } => call = Some(asked),
                _ => {}
            }
        }
        let call = call.expect("it asks the leader");
        let entries = vec![Bytes::from(entry)];
        node.handle(Time::ZERO, message(Body::Entries { call, after: Mark::ZERO, entries, last: 1, offset: 80, age: 0 }));
        let refused = std::iter::from_fn(|| node.poll()).any(|output| matches!(output, Output::Event(Event::Refused { .. })));
        prop_assert!(refused);
    }
}
