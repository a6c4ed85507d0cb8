//! The binary and text forms, which old peers and files depend on. They may not change.

use std::fmt::Debug;

use quorate_clocks::bounded::{BoundedConfig, Interval};
use quorate_clocks::delivery::{CausalConfig, CausalMessage, Missing};
use quorate_clocks::hybrid::HybridStamp;
use quorate_clocks::lamport::{LamportStamp, SharedLamportClock};
use quorate_clocks::vector::Retired;
use quorate_clocks::{
    Dot, DottedSet, Error, HybridConfig, IntervalTreeClock, LamportClock, VectorClock, VersionVector,
};
use quorate_core::{NodeId, StoreId, Time};
use serde::Serialize;
use serde::de::DeserializeOwned;

fn hex(bytes: impl AsRef<[u8]>) -> String {
    bytes.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Vec<u8> {
    let pairs = (0..text.len()).step_by(2).map(|place| &text[place..place + 2]);
    pairs.map(|pair| u8::from_str_radix(pair, 16).expect("hexadecimal")).collect()
}

const A: StoreId = StoreId::new(0xa);
const B: StoreId = StoreId::new(0x0b00_0000_0000_0000_0000_0000_0000_00ff);
const LAMPORT: LamportStamp = LamportStamp { time: 258, node: NodeId::new(3) };

fn hybrid() -> HybridStamp {
    HybridStamp::new(1_700_000_000_000, 7).expect("in range")
}

fn interval() -> Interval {
    Interval::new(Time::from_nanos(1), Time::from_nanos(258)).expect("in order")
}

fn dot() -> Dot {
    Dot::new(A, 258).expect("in range")
}

fn vector() -> VersionVector {
    let mut vector = VersionVector::from_counts([(B, 200), (A, 1)]).expect("few");
    vector.retire(B).expect("few");
    vector
}

fn set() -> DottedSet<Vec<u8>> {
    let mut set = DottedSet::new();
    for value in [b"one", b"two"] {
        set.put(&VersionVector::new(), A, value.to_vec()).expect("room");
    }
    let seen = set.context().clone();
    set.put(&VersionVector::new(), B, Vec::new()).expect("room");
    set.put(&seen, A, b"both".to_vec()).expect("room");
    set.put(&VersionVector::new(), A, b"blind".to_vec()).expect("room");
    set
}

fn tree() -> IntervalTreeClock {
    let mut a = IntervalTreeClock::seed();
    let mut b = a.fork().expect("room");
    a.event().expect("an owner");
    let mut c = a.fork().expect("room");
    b.event().expect("an owner");
    b.event().expect("an owner");
    a.event().expect("an owner");
    c.join(&mut b).expect("no overlap");
    assert_eq!(a.to_string(), "((1, 0), 0); (0, (1, 1, 0), 0)");
    c
}

fn message() -> CausalMessage<Vec<u8>> {
    CausalMessage::new(A, vector(), b"hi".to_vec()).expect("counts itself")
}

fn missing() -> Missing {
    Missing { actor: A, first: 2, last: 300 }
}

fn retired() -> Retired {
    let mut retired = Retired::new();
    retired.settle([&vector()]).expect("few");
    retired
}

fn retired_of_sets() -> Retired {
    let (mut set, mut retired) = (DottedSet::<()>::new(), Retired::new());
    set.retire(B).expect("holds nothing");
    retired.settle_sets([&set]).expect("few");
    retired
}

fn lamport() -> LamportClock {
    LamportClock::resume(NodeId::new(3), 258).step_max(1 << 20)
}

fn clock() -> VectorClock {
    VectorClock::resume(B, vector())
}

/// The forms of a file, one a line, in order.
struct Frozen(std::str::Lines<'static>);

impl Frozen {
    fn line(&mut self) -> &'static str {
        self.0.next().expect("a line for each value")
    }

    /// Checks that the next line is the encoding of `value`, and decodes to it.
    fn bytes<T: Debug + PartialEq>(
        &mut self,
        value: &T,
        encode: impl Fn(&T) -> Vec<u8>,
        decode: impl Fn(&[u8]) -> Result<T, Error>,
    ) {
        let line = self.line();
        assert_eq!(hex(encode(value)), line);
        assert_eq!(decode(&unhex(line)).as_ref(), Ok(value));
    }

    /// Like `bytes`, for the JSON text followed by the bincode bytes.
    fn serde<T: Debug + PartialEq + Serialize + DeserializeOwned>(&mut self, value: &T) {
        let config = bincode::config::legacy().with_big_endian();
        let (text, bytes) = self.line().rsplit_once(' ').expect("text and bytes");
        assert_eq!(serde_json::to_string(value).expect("text"), text);
        assert_eq!(hex(bincode::serde::encode_to_vec(value, config).expect("small")), bytes);
        assert_eq!(&serde_json::from_str::<T>(text).expect(text), value);
        let read = bincode::serde::decode_from_slice(&unhex(bytes), config).expect(bytes);
        assert_eq!((&read.0, read.1), (value, bytes.len() / 2));
    }
}

#[test]
fn binary_forms_are_frozen_and_read_back() {
    let put = |value: &Vec<u8>, out: &mut Vec<u8>| out.extend_from_slice(value);
    let take = |bytes: &[u8]| Some(bytes.to_vec());
    let mut frozen = Frozen(include_str!("frozen/forms.txt").lines());
    frozen.bytes(&LAMPORT, |stamp| stamp.to_bytes().to_vec(), LamportStamp::from_bytes);
    frozen.bytes(&hybrid(), |stamp| stamp.to_bytes().to_vec(), HybridStamp::from_bytes);
    frozen.bytes(&interval(), |interval| interval.to_bytes().to_vec(), Interval::from_bytes);
    frozen.bytes(&dot(), |dot| dot.to_bytes().to_vec(), Dot::from_bytes);
    frozen.bytes(&missing(), |missing| missing.to_bytes().to_vec(), Missing::from_bytes);
    frozen.bytes(&vector(), VersionVector::to_bytes, VersionVector::from_bytes);
    frozen.bytes(&retired(), Retired::to_bytes, Retired::from_bytes);
    frozen.bytes(&retired_of_sets(), Retired::to_bytes, Retired::from_bytes);
    frozen.bytes(&set(), |set| set.to_bytes(put), |bytes| DottedSet::from_bytes(bytes, take));
    frozen.bytes(&message(), |message| message.to_bytes(put), |bytes| CausalMessage::from_bytes(bytes, take));
    frozen.bytes(&IntervalTreeClock::seed(), IntervalTreeClock::to_bytes, IntervalTreeClock::from_bytes);
    frozen.bytes(&tree(), IntervalTreeClock::to_bytes, IntervalTreeClock::from_bytes);
    frozen.bytes(&lamport(), |clock| clock.to_bytes().to_vec(), LamportClock::from_bytes);
    frozen.bytes(&clock(), VectorClock::to_bytes, VectorClock::from_bytes);
    assert_eq!(frozen.0.next(), None);
}

#[test]
fn serde_forms_are_frozen_and_read_back() {
    let mut frozen = Frozen(include_str!("frozen/serde.txt").lines());
    frozen.serde(&LAMPORT);
    frozen.serde(&hybrid());
    frozen.serde(&interval());
    frozen.serde(&dot());
    frozen.serde(&missing());
    frozen.serde(&vector());
    frozen.serde(&retired());
    frozen.serde(&set());
    frozen.serde(&message());
    frozen.serde(&tree());
    frozen.serde(&lamport());
    frozen.serde(&clock());
    frozen.serde(&HybridConfig::default());
    frozen.serde(&BoundedConfig::default());
    frozen.serde(&CausalConfig::default());
    assert_eq!(frozen.0.next(), None);
    // Omitted config fields get their defaults, and misspelt ones are errors.
    assert_eq!(serde_json::from_str::<HybridConfig>("{}").expect("empty"), HybridConfig::default());
    assert!(serde_json::from_str::<HybridConfig>("{\"drift\":0}").is_err());
}

#[test]
fn texts_are_frozen() {
    assert_eq!(hybrid().to_string(), "001700000000000.00007");
    assert_eq!(LAMPORT.to_string(), "258@3");
    assert_eq!(tree().to_string(), "((0, 1), 1); (1, 0, 1)");
    let (a, b) = ("0000000000000000000000000000000a", "0b0000000000000000000000000000ff");
    assert_eq!(vector().to_string(), format!("{{{a}:1, {b}:200†}}"));
    assert_eq!(dot().to_string(), format!("{a}:258"));
}

#[test]
fn sizes_are_as_documented() {
    assert_eq!(size_of::<HybridStamp>(), 8);
    assert_eq!(size_of::<LamportStamp>(), 16);
    assert_eq!(size_of::<Interval>(), 16);
    assert_eq!(size_of::<VersionVector>(), 208);
    assert_eq!(size_of::<VectorClock>(), 240);
    assert_eq!(size_of::<DottedSet<u8>>(), 240);
    assert_eq!(size_of::<IntervalTreeClock>(), 48);
    assert_eq!(IntervalTreeClock::seed().to_bytes().len(), 1);
    assert_eq!(VersionVector::new().to_bytes().len(), 1);
    let many = VersionVector::from_counts((0..128).map(|actor| (StoreId::new(actor), 1_000)));
    assert_eq!(many.expect("few").to_bytes().len(), 2 + 128 * 18);
}

#[test]
fn a_shared_clock_is_serialized_like_a_plain_one() {
    let shared = SharedLamportClock::from(lamport());
    let next = shared.tick().expect("room");
    assert_eq!(next, LamportStamp { time: 259, node: NodeId::new(3) });
    let mut kept = LamportClock::from(&shared);
    assert_eq!(kept, LamportClock::resume(next.node, next.time).step_max(1 << 20));
    assert_eq!(kept.tick(), shared.tick());
}
