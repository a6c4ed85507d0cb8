//! No input from a peer or a file causes a panic or produces an invalid clock.

use std::fmt::Debug;

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_clocks::bounded::{BoundedConfig, Interval};
use quorate_clocks::delivery::{CausalConfig, CausalMessage, Missing};
use quorate_clocks::hybrid::HybridStamp;
use quorate_clocks::lamport::LamportStamp;
use quorate_clocks::source::ManualSource;
use quorate_clocks::vector::Retired;
use quorate_clocks::{
    CausalBuffer, Causality, Dot, DottedSet, Error, HybridClock, HybridConfig, IntervalTreeClock,
    LamportClock, VectorClock, VersionVector,
};
use quorate_core::{NodeId, Rng, StoreId, Time};
use serde::Serialize;
use serde::de::DeserializeOwned;

fn bytes() -> impl Strategy<Value = Vec<u8>> {
    // Prefer small numbers, because counts and flags are small.
    vec(prop_oneof![0..4u8, any::<u8>()], 0..120)
}

/// The encoding is canonical: whatever decodes encodes to the same bytes.
fn canonical<T: Debug>(
    bytes: &[u8],
    decode: impl Fn(&[u8]) -> Result<T, Error>,
    encode: impl Fn(&T) -> Vec<u8>,
) -> Option<T> {
    match decode(bytes) {
        Ok(value) => {
            assert_eq!(encode(&value), bytes);
            Some(value)
        }
        Err(error) => {
            assert!(matches!(error, Error::Malformed { offset, .. } if offset <= bytes.len()), "{error}");
            None
        }
    }
}

fn payload(bytes: &[u8]) -> Option<Vec<u8>> {
    Some(bytes.to_vec())
}

#[expect(clippy::ptr_arg, reason = "the shape that the encoder of a payload of this type has")]
fn extend(payload: &Vec<u8>, out: &mut Vec<u8>) {
    out.extend_from_slice(payload);
}

/// Passes this value to every method that takes untrusted input.
fn exercise(bytes: &[u8]) {
    let vector = canonical(bytes, VersionVector::from_bytes, VersionVector::to_bytes);
    if let Some(vector) = &vector {
        assert!(vector.iter().all(|(actor, count)| count > 0 || vector.is_retired(actor)));
        let mut clock = VectorClock::new(StoreId::new(1));
        if clock.receive(vector).is_ok() {
            assert_eq!(clock.compare(vector), Causality::After);
        }
        let mut set = DottedSet::new();
        let _ = set.put(vector, StoreId::new(2), ());
        let _ = set.remove(vector);
        if let Ok(mut buffer) = CausalBuffer::<()>::new(StoreId::new(1), CausalConfig::default()) {
            let _ = buffer.advance(vector, &Retired::new());
        }
    }
    let set = |bytes: &[u8]| DottedSet::from_bytes(bytes, payload);
    if let Some(set) = canonical(bytes, set, |set| set.to_bytes(extend)) {
        let mut other = DottedSet::new();
        other.put(&VersionVector::new(), StoreId::new(0), Vec::new()).expect("room");
        let _ = other.sync(&set);
        assert!(set.iter().all(|(dot, _)| set.context().contains(dot)));
    }
    if let Some(clock) = canonical(bytes, IntervalTreeClock::from_bytes, IntervalTreeClock::to_bytes) {
        let mut own = IntervalTreeClock::seed();
        let merged = own.merge(&clock);
        assert!(own.descends(&clock) || matches!(merged, Err(Error::StepTooFar { .. })));
        // After any input, the clock can still record an event.
        own.event().expect("room");
        assert!(merged.is_err() || own.compare(&clock) == Causality::After);
        let mut foreign = clock.clone();
        let before = foreign.clone();
        match foreign.event() {
            Ok(()) => assert_eq!(foreign.compare(&before), Causality::After),
            Err(_) => assert_eq!(foreign, before),
        }
        if let Ok(mut fork) = foreign.fork() {
            foreign.join(&mut fork).expect("what was forked joins");
        }
        assert!(
            foreign.is_anonymous() || foreign.join(&mut IntervalTreeClock::seed()) == Err(Error::Overlap)
        );
    }
    let message = |bytes: &[u8]| CausalMessage::from_bytes(bytes, payload);
    if let Some(message) = canonical(bytes, message, |message| message.to_bytes(extend)) {
        let mut buffer = CausalBuffer::new(StoreId::new(1), CausalConfig::default()).expect("in range");
        let _ = buffer.receive(message);
        let _ = buffer.missing();
    }
    if let Some(retired) = canonical(bytes, Retired::from_bytes, Retired::to_bytes) {
        let _ = vector.map(|mut vector| retired.compact(&mut vector));
    }
    if let Some(mut clock) = canonical(bytes, VectorClock::from_bytes, VectorClock::to_bytes) {
        let _ = clock.tick();
    }
    canonical(bytes, LamportClock::from_bytes, |clock| clock.to_bytes().to_vec());
    canonical(bytes, HybridStamp::from_bytes, |stamp| stamp.to_bytes().to_vec());
    canonical(bytes, LamportStamp::from_bytes, |stamp| stamp.to_bytes().to_vec());
    canonical(bytes, Dot::from_bytes, |dot| dot.to_bytes().to_vec());
    canonical(bytes, Interval::from_bytes, |interval| interval.to_bytes().to_vec());
    canonical(bytes, Missing::from_bytes, |missing| missing.to_bytes().to_vec());
    if let Ok(text) = std::str::from_utf8(bytes) {
        let _ = text.parse::<HybridStamp>();
    }
}

/// The same through serde, in a binary format and in a human-readable one.
fn exercise_serde<T: Serialize + DeserializeOwned + PartialEq + Debug>(bytes: &[u8]) {
    let config = bincode::config::standard().with_limit::<65_536>();
    if let Ok((value, _)) = bincode::serde::decode_from_slice::<T, _>(bytes, config) {
        let again = bincode::serde::encode_to_vec(&value, config).expect("small");
        assert_eq!(bincode::serde::decode_from_slice::<T, _>(&again, config).expect("its own").0, value);
    }
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let list = format!("{bytes:?}");
    for text in [format!("\"{hex}\""), list, String::from_utf8_lossy(bytes).into_owned()] {
        if let Ok(value) = serde_json::from_str::<T>(&text) {
            let again = serde_json::to_string(&value).expect("text");
            assert_eq!(serde_json::from_str::<T>(&again).expect("its own"), value);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(1_000) })]

    #[test]
    fn arbitrary_bytes_make_a_valid_value_or_a_typed_error(bytes in bytes()) {
        exercise(&bytes);
        exercise_serde::<VersionVector>(&bytes);
        exercise_serde::<IntervalTreeClock>(&bytes);
        exercise_serde::<DottedSet<u8>>(&bytes);
        exercise_serde::<DottedSet<()>>(&bytes);
        exercise_serde::<CausalMessage<String>>(&bytes);
        exercise_serde::<Retired>(&bytes);
        exercise_serde::<HybridStamp>(&bytes);
        exercise_serde::<LamportStamp>(&bytes);
        exercise_serde::<LamportClock>(&bytes);
        exercise_serde::<VectorClock>(&bytes);
        exercise_serde::<HybridConfig>(&bytes);
        exercise_serde::<BoundedConfig>(&bytes);
        exercise_serde::<CausalConfig>(&bytes);
        exercise_serde::<Interval>(&bytes);
        exercise_serde::<Missing>(&bytes);
        exercise_serde::<Dot>(&bytes);
    }

    #[test]
    fn damaged_forms_make_a_valid_value_or_a_typed_error(seed: u64) {
        let mut rng = Rng::from_seed(seed);
        let mut set = DottedSet::new();
        let mut vector = VersionVector::new();
        let mut clocks = vec![IntervalTreeClock::seed()];
        for _ in 0..12 {
            let actor = StoreId::new(rng.range(0..4).into());
            vector.increment(actor).expect("room");
            let context = if rng.chance(500_000) { set.context().clone() } else { VersionVector::new() };
            set.put(&context, actor, vec![rng.next_u64() as u8]).expect("room");
            let at = rng.index(clocks.len());
            let fork = clocks[at].fork().expect("room");
            clocks.push(fork);
            clocks[at].event().expect("an owner");
            let other = clocks[rng.index(clocks.len())].peek();
            clocks[at].merge(&other).expect("room");
        }
        let mut sender = CausalBuffer::resume(StoreId::new(9), vector.clone(), CausalConfig::default()).expect("in range");
        let message = sender.broadcast(vec![1, 2, 3]).expect("room");
        let forms = [
            vector.to_bytes(), set.to_bytes(extend), message.to_bytes(extend), clocks[rng.index(clocks.len())].to_bytes(),
        ];
        for form in forms {
            exercise(&form);
            for _ in 0..20 {
                let mut damaged = form.clone();
                let place = rng.index(damaged.len());
                match rng.index(4) {
                    0 => damaged[place] ^= 1 << rng.index(8),
                    1 => damaged[place] = rng.next_u64() as u8,
                    2 => damaged.truncate(place),
                    _ => damaged.insert(place, rng.next_u64() as u8),
                }
                exercise(&damaged);
            }
        }
    }

    #[test]
    fn arbitrary_stamps_never_break_a_clock(stamps in vec(any::<u64>(), 1..40), wall: u64) {
        let source = ManualSource::new(Time::from_nanos(wall));
        for drift_max in [HybridConfig::default().drift_max, std::time::Duration::MAX] {
            let hybrid = HybridClock::new(&source, HybridConfig { drift_max, ..HybridConfig::default() });
            let mut lamport = LamportClock::new(NodeId::new(1));
            for stamp in &stamps {
                let stamp = HybridStamp::from_u64(*stamp);
                let before = hybrid.last();
                match hybrid.receive(stamp) {
                    Ok(given) => prop_assert!(given > stamp && given > before),
                    Err(_) => prop_assert_eq!(hybrid.last(), before),
                }
                let stamp = LamportStamp { time: stamp.as_u64(), node: NodeId::new(2) };
                let before = lamport.time();
                match lamport.receive(stamp) {
                    Ok(given) => prop_assert!(given > stamp && given.time > before),
                    Err(_) => prop_assert_eq!(lamport.time(), before),
                }
            }
        }
    }
}

#[test]
fn claimed_counts_cost_nothing() {
    // A count of 65,535 actors, values or bytes with nothing after it, and a set of zero-sized values.
    for form in [&[0xff, 0xff, 0x03][..], &[0xff; 10], &[0, 0xff, 0xff, 0xff, 0xff]] {
        exercise(form);
    }
    let vector = VersionVector::from_counts([(StoreId::new(1), VersionVector::COUNT_MAX)]).expect("few");
    let hex: String = vector.to_bytes().iter().map(|byte| format!("{byte:02x}")).collect();
    let held = VersionVector::COUNT_MAX;
    for held in [format!("[{held}]"), "[2]".to_owned(), "[]".to_owned(), "[1,1]".to_owned()] {
        let text = format!("{{\"clock\":\"{hex}\",\"held\":{held},\"values\":[null]}}");
        assert!(serde_json::from_str::<DottedSet<()>>(&text).is_err(), "{text}");
    }
    let text = format!("{{\"clock\":\"{hex}\",\"held\":[1],\"values\":[null]}}");
    assert_eq!(serde_json::from_str::<DottedSet<()>>(&text).expect("valid").len(), 1);
    // An empty clock, followed by a claim of 2⁶⁴ - 1 zero-sized values.
    let decode = |bytes: &[u8]| {
        bincode::serde::decode_from_slice::<DottedSet<()>, _>(bytes, bincode::config::standard())
    };
    assert!(decode(&[1, 0, 0, 0]).is_ok());
    assert!(decode(&[&[1, 0, 0, 253][..], &[0xff; 8]].concat()).is_err());
}

#[test]
fn trees_deeper_than_the_limit_are_refused_and_not_followed() {
    // Inner nodes all the way down, for the identity and for the events.
    for form in [vec![0xff; 100_000], [&[0x40][..], &[0xaa; 100_000]].concat()] {
        assert!(matches!(IntervalTreeClock::from_bytes(&form), Err(Error::Malformed { .. })));
    }
}

#[test]
fn chains_of_forks_end_with_an_error_and_still_work() {
    let mut clock = IntervalTreeClock::seed();
    let mut forks = Vec::new();
    let error = loop {
        match clock.fork() {
            Ok(fork) => forks.push(fork),
            Err(error) => break error,
        }
    };
    assert_eq!(error, Error::TreeTooDeep { limit: 256 });
    assert_eq!(forks.len(), 256);
    clock.event().expect("an owner");
    assert_eq!(IntervalTreeClock::from_bytes(&clock.to_bytes()).as_ref(), Ok(&clock));
    for fork in forks.iter_mut().rev() {
        clock.join(fork).expect("no overlap");
    }
    clock.fork().expect("whole again");
}

/// Writes a history with this many leaves, each with `events` or one more.
fn write_history(bits: &mut String, leaves: usize, events: usize) {
    bits.push_str(if leaves == 1 { "0" } else { "1" });
    // Zero, or a one followed by the Elias gamma code of one.
    bits.push_str(["0", "11"][events]);
    if leaves > 1 {
        write_history(bits, leaves.div_ceil(2), 0);
        write_history(bits, leaves / 2, 1);
    }
}

/// A clock with these identity bits, whose history is empty in the left half and has this many leaves in the
/// right. `n` leaves take `2n - 1` nodes.
fn crowd(identity: &str, leaves: usize) -> Result<IntervalTreeClock, Error> {
    let mut bits = identity.to_owned() + "10" + "00";
    write_history(&mut bits, leaves, 1);
    let byte =
        |bits: &[u8]| bits.iter().enumerate().fold(0, |byte, (at, bit)| byte | (bit - b'0') << (7 - at));
    let bytes: Vec<u8> = bits.as_bytes().chunks(8).map(byte).collect();
    IntervalTreeClock::from_bytes(&bytes)
}

const NOBODY: &str = "00";
const ALL: &str = "01";
/// The first quarter.
const QUARTER: &str = "11010000";

#[test]
fn no_received_history_leaves_a_clock_without_room_for_events() {
    let crowd = |leaves| crowd(NOBODY, leaves).expect("a history");
    let limit = Error::TreeTooLarge { limit: 65_536 };
    for levels in [2, 3, 40, 256] {
        // It owns a part at the left end, that many levels down.
        let mut owner = IntervalTreeClock::seed();
        let mut forks: Vec<_> = (0..levels).map(|_| owner.fork().expect("room")).collect();
        // Its first event adds two nodes for each level below the first, as many as a leaf of the crowd.
        let most = 32_768 - levels;
        let before = owner.clone();
        assert_eq!((owner.merge(&crowd(most + 1)), &owner), (Err(limit), &before), "{levels} levels");
        owner.merge(&crowd(most)).expect("room for one event");
        for _ in 0..3 {
            owner.event().expect("room");
            assert_eq!(IntervalTreeClock::from_bytes(&owner.to_bytes()).as_ref(), Ok(&owner));
        }
        // A fork of it would need more nodes for its own events.
        let before = owner.clone();
        assert!(owner.fork().is_err() && owner == before);
        // The owner of the crowded half collapses it with an event, and the others by merging that.
        let cleaner = &mut forks[0];
        cleaner.merge(&owner.peek()).expect("it owns the crowd's place");
        cleaner.event().expect("room");
        owner.merge(&cleaner.peek()).expect("room");
        assert!(owner.to_bytes().len() < 300, "{levels} levels");
    }
}

#[test]
fn a_clock_without_room_for_an_event_does_not_decode() {
    assert!(matches!(crowd(QUARTER, 32_767), Err(Error::Malformed { reason: "no room for an event", .. })));
    crowd(QUARTER, 32_766).expect("room").event().expect("room");
    // The owner of the whole interval needs no new node.
    let mut owner = crowd(ALL, 32_767).expect("room");
    owner.event().expect("room");
    assert_eq!(owner.to_string(), "1; 15");
}

/// Runs each recursive operation at the maximum depth.
#[test]
fn the_deepest_trees_need_no_more_stack_than_is_documented() {
    let deepest = || {
        let mut clock = IntervalTreeClock::seed();
        while let Ok(mut fork) = clock.fork() {
            fork.event().expect("room");
            clock.merge(&fork.peek()).expect("room");
        }
        let mut other = IntervalTreeClock::from_bytes(&clock.to_bytes()).expect("its own");
        other.event().expect("room");
        assert_eq!((other.compare(&clock), other.to_string().is_empty()), (Causality::After, false));
        clock.merge(&other.peek()).expect("room");
        assert_eq!(clock.join(&mut other), Err(Error::Overlap));
    };
    let kibibytes = if cfg!(debug_assertions) { 512 } else { 64 };
    let thread = std::thread::Builder::new().stack_size(kibibytes * 1_024).spawn(deepest);
    thread.expect("a thread").join().expect("no panic");
}

#[test]
fn vectors_do_not_grow_beyond_their_limit() {
    let full =
        VersionVector::from_counts((0..VersionVector::ACTORS_MAX as u128).map(|n| (StoreId::new(2 * n), 1)));
    let mut full = full.expect("at the limit");
    let before = full.clone();
    let more = VersionVector::from_counts([(StoreId::new(0), 9), (StoreId::new(1), 1)]).expect("few");
    let error = Error::TooManyActors { limit: VersionVector::ACTORS_MAX };
    assert_eq!(full.merge(&more), Err(error));
    assert_eq!(full.increment(StoreId::new(1)).err(), Some(error));
    assert_eq!(full.retire(StoreId::new(1)), Err(error));
    assert_eq!(full, before);
    let mut clock = VectorClock::new(StoreId::new(1));
    assert_eq!(clock.receive(&full), Err(error));
    assert!(clock.stamp().is_empty());
    assert_eq!(VersionVector::from_bytes(&full.to_bytes()), Ok(full));
}
