//! Codecs: canonical, exact, bounded, and frozen.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;
use quorate_codec::{Bincode, Codec, CodecError, Postcard};
use quorate_core::Rng;
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
enum Command {
    Nothing,
    Put { key: String, value: Vec<u16>, ttl: Option<u64> },
    Cas(u8, i64, bool),
    Wrapped(Wrapped),
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Wrapped(BTreeMap<u32, (char, f64)>);

type Numbers = (u8, u16, u32, u64, u128, i8, i16, i32, i64, i128);
type Sample = (u64, Option<String>, Vec<u16>, BTreeMap<u8, i32>, bool);

#[derive(Debug, Serialize, Deserialize)]
struct Nested(Vec<Nested>);

#[test]
fn the_encoding_of_bincode_is_frozen() {
    let value = (7u16, "seven", Some(-1i64), vec![1u32, 2]);
    let bytes = Bincode::default().encode(&value).expect("it can be encoded");
    let expected = [
        &[7, 0][..],
        &[5, 0, 0, 0, 0, 0, 0, 0],
        b"seven",
        &[1],
        &[255; 8],
        &[2, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0],
    ];
    assert_eq!(bytes, expected.concat());
}

#[test]
fn the_encoding_of_postcard_is_frozen() {
    let value = (300u16, "seven", Some(-1i64), vec![1u32, 2]);
    let bytes = Postcard::default().encode(&value).expect("it can be encoded");
    assert_eq!(bytes, &b"\xac\x02\x05seven\x01\x01\x02\x01\x02"[..]);
}

fn text(rng: &mut Rng) -> String {
    (0..rng.index(12)).map(|_| char::from(b' ' + rng.index(90) as u8)).collect()
}

fn command(rng: &mut Rng) -> Command {
    match rng.index(4) {
        0 => Command::Nothing,
        1 => Command::Put {
            key: text(rng),
            value: (0..rng.index(6)).map(|_| rng.next_u64() as u16).collect(),
            ttl: rng.chance(500_000).then(|| rng.next_u64() >> rng.index(64)),
        },
        2 => Command::Cas(rng.next_u64() as u8, rng.next_u64() as i64 >> rng.index(64), rng.chance(500_000)),
        _ => Command::Wrapped(Wrapped(
            (0..rng.index(5)).map(|at| (at as u32, ('ß', rng.next_u64() as f64))).collect(),
        )),
    }
}

fn numbers(rng: &mut Rng) -> Numbers {
    let mut next = || rng.next_u64() >> rng.index(64);
    let wide = u128::from(next()) << 64 | u128::from(next());
    (
        next() as u8,
        next() as u16,
        next() as u32,
        next(),
        wide,
        next() as i8,
        next() as i16,
        next() as i32,
        next() as i64,
        -(wide as i128 >> 2),
    )
}

/// A hash of ten thousand encodings, each of which must round-trip.
fn frozen<C, T>(codec: &C, draw: fn(&mut Rng) -> T) -> u64
where
    C: Codec,
    T: Serialize + for<'de> Deserialize<'de> + PartialEq + std::fmt::Debug,
{
    let mut rng = Rng::from_seed(1);
    let mut hash = 0xcbf2_9ce4_8422_2325u64;
    for _ in 0..10_000 {
        let value = draw(&mut rng);
        let bytes = codec.encode(&value).expect("it can be encoded");
        assert_eq!(codec.decode::<T>(&bytes), Ok(value));
        // FNV-1a, over the length too.
        for byte in (bytes.len() as u32).to_le_bytes().iter().chain(&bytes) {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }
    hash
}

#[test]
fn ten_thousand_encodings_of_each_type_are_frozen() {
    let hashes = [
        frozen(&Bincode::default(), command),
        frozen(&Bincode::default(), numbers),
        frozen(&Postcard::default(), command),
        frozen(&Postcard::default(), numbers),
    ];
    assert_eq!(hashes, FROZEN, "{hashes:#x?}: the bytes on the wire have changed");
}

const FROZEN: [u64; 4] =
    [0x0f0b_11bc_a903_447c, 0xe884_1339_dd8e_281d, 0x7977_0ab3_dcc1_ff13, 0xfc15_1bca_747a_88b0];

#[test]
fn limits_hold_in_both_directions() {
    let small = Bincode { limit: 16 };
    assert_eq!(small.encode("0123456789"), Err(CodecError::TooLarge { len: 18, max: 16 }));
    assert_eq!(small.decode::<String>(&[0; 17]), Err(CodecError::TooLarge { len: 17, max: 16 }));
    let small = Postcard { limit: 8 };
    assert_eq!(small.encode("0123456789"), Err(CodecError::TooLarge { len: 11, max: 8 }));
    assert_eq!(small.decode::<String>(&[0; 9]), Err(CodecError::TooLarge { len: 9, max: 8 }));
}

/// Checks that the input is refused without allocating more than a small multiple of its length, plus an
/// error message.
fn is_refused<T: for<'de> Deserialize<'de> + std::fmt::Debug>(codec: &impl Codec, bytes: &[u8]) {
    let mut decoded = None;
    let memory = allocation_counter::measure(|| decoded = Some(codec.decode::<T>(bytes)));
    assert!(matches!(decoded, Some(Err(CodecError::Decode(_)))), "{decoded:?}");
    let (taken, len) = (memory.bytes_max, bytes.len());
    assert!(taken <= 1024 + 16 * len as u64, "{taken} bytes of memory for an input of {len}");
}

#[cfg(feature = "self-describing")]
#[test]
fn the_self_describing_codec_allocates_in_proportion() {
    let codec = quorate_codec::SelfDescribing::new();
    // A run of 65,535 numbers, and a string and a byte string of 4 GiB.
    for claim in [&b"\xEB\xF3\xFF\xFF"[..], b"\xE7\x63\xFF\xFF\xFF\xFF", b"\xE8\x63\xFF\xFF\xFF\xFF"] {
        let bytes = [b"\xFFQSD\x01\xFE\xFD\xFF", claim].concat();
        is_refused::<Vec<u64>>(&codec, &bytes);
        is_refused::<Bytes>(&codec, &bytes);
        is_refused::<String>(&codec, &bytes);
    }
    let value = vec![BTreeMap::from([("key", vec![1u8, 2])]); 100];
    assert_eq!(allocation_counter::measure(|| assert!(codec.digest(&value).is_ok())).count_total, 0);
}

#[test]
fn a_declared_length_is_not_trusted() {
    fn is_refused_by(codec: &impl Codec, claim: &[u8]) {
        is_refused::<Vec<u64>>(codec, claim);
        is_refused::<BTreeMap<u64, u64>>(codec, claim);
        is_refused::<Bytes>(codec, claim);
        is_refused::<String>(codec, claim);
    }
    // The second is within what any limit allows.
    for claim in [u64::MAX / 2, 250 << 20] {
        is_refused_by(&Bincode::default(), &[claim, 0].map(u64::to_le_bytes).concat());
    }
    for claim in [&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f][..], &[0x80, 0x80, 0x80, 0x7d]] {
        is_refused_by(&Postcard::default(), &[claim, &[1, 2, 3]].concat());
    }
}

#[test]
fn collections_of_zero_sized_values_are_refused() {
    for len in [1, u64::MAX] {
        is_refused::<Vec<()>>(&Bincode::default(), &len.to_le_bytes());
        is_refused::<Vec<[u8; 0]>>(&Bincode::default(), &len.to_le_bytes());
        is_refused::<Vec<((), ((), ()))>>(&Bincode::default(), &len.to_le_bytes());
    }
    is_refused::<Vec<()>>(&Postcard::default(), &[0xff, 0xff, 0xff, 0xff, 0x7f]);
    // An empty collection of them, or a single one in a field, is allowed.
    assert_eq!(Bincode::default().decode::<Vec<()>>(&[0; 8]), Ok(Vec::new()));
    assert_eq!(Bincode::default().decode::<((), u8)>(&[3]), Ok(((), 3)));
}

#[test]
fn nesting_depth_is_limited() {
    let deep = 1u64.to_le_bytes().repeat(100_000);
    is_refused::<Nested>(&Bincode::default(), &deep);
    is_refused::<Nested>(&Postcard::default(), &[1; 100_000]);
    let shallow = [1u64.to_le_bytes().repeat(20), vec![0; 8]].concat();
    assert!(Bincode::default().decode::<Nested>(&shallow).is_ok());
}

#[test]
fn longer_encodings_of_an_integer_are_refused() {
    let codec = Postcard::default();
    assert_eq!(codec.decode::<u64>(&[0x80, 0x01]), Ok(128));
    is_refused::<u64>(&codec, &[0x81, 0x00]);
    is_refused::<u32>(&codec, &[0x81, 0x80, 0x00]);
    is_refused::<Vec<u8>>(&codec, &[0x81, 0x00, 7]);
    is_refused::<Command>(&codec, &[0x80, 0x00]);
    // Bytes that only resemble an overlong integer are allowed.
    assert_eq!(codec.decode::<(u8, u8)>(&[0x81, 0x00]), Ok((0x81, 0)));
    assert_eq!(codec.decode::<(u8, bool)>(&[0x80, 0x00]), Ok((0x80, false)));
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn values_round_trip_and_trailing_bytes_are_refused(value in any::<Sample>(), extra in 1..9usize) {
        let bytes = Bincode::default().encode(&value).expect("it can be encoded");
        prop_assert_eq!(Bincode::default().decode::<Sample>(&bytes), Ok(value.clone()));
        let longer = [&bytes[..], &vec![0; extra]].concat();
        prop_assert_eq!(Bincode::default().decode::<Sample>(&longer), Err(CodecError::Trailing { count: extra }));
        let bytes = Postcard::default().encode(&value).expect("it can be encoded");
        prop_assert_eq!(Postcard::default().decode::<Sample>(&bytes), Ok(value));
        let longer = [&bytes[..], &vec![0; extra]].concat();
        prop_assert_eq!(Postcard::default().decode::<Sample>(&longer), Err(CodecError::Trailing { count: extra }));
    }

    #[test]
    fn arbitrary_bytes_are_refused_or_canonical(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        // For types without maps, whatever decodes encodes to the same bytes.
        type Plain = (u64, Option<String>, Vec<u16>, bool, i32);
        if let Ok(value) = Bincode::default().decode::<Plain>(&bytes) {
            prop_assert_eq!(&Bincode::default().encode(&value).expect("it was decoded")[..], &bytes[..]);
        }
        if let Ok(value) = Postcard::default().decode::<Plain>(&bytes) {
            prop_assert_eq!(&Postcard::default().encode(&value).expect("it was decoded")[..], &bytes[..]);
        }
        if let Ok(value) = Postcard::default().decode::<Vec<u32>>(&bytes) {
            prop_assert_eq!(&Postcard::default().encode(&value).expect("it was decoded")[..], &bytes[..]);
        }
        let _ = Bincode::default().decode::<Command>(&bytes);
        let _ = Postcard::default().decode::<Command>(&bytes);
    }
}
