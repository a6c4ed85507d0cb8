use proptest::collection::vec;
use proptest::prelude::*;
use quorate_core::wire::{Buffer, Error, Reader};

#[derive(Clone, Debug, PartialEq)]
struct Fields {
    integers: (u8, u16, u32, u64, u128),
    varint: u64,
    flag: bool,
    optional: Option<u16>,
    list: Vec<u32>,
    bytes: Vec<u8>,
}

fn fields() -> impl Strategy<Value = Fields> {
    let varint = (any::<u64>(), 0..64u32).prop_map(|(value, shift)| value >> shift);
    let fixed = any::<((u8, u16, u32, u64, u128), bool, Option<u16>)>();
    (fixed, varint, vec(any::<u32>(), 0..4), vec(any::<u8>(), 0..8)).prop_map(
        |((integers, flag, optional), varint, list, bytes)| Fields {
            integers,
            varint,
            flag,
            optional,
            list,
            bytes,
        },
    )
}

fn encode(fields: &Fields) -> Vec<u8> {
    let (a, b, c, d, e) = fields.integers;
    let mut out = [&[a][..], &b.to_le_bytes(), &c.to_le_bytes(), &d.to_le_bytes(), &e.to_le_bytes()].concat();
    out.extend(leb128(fields.varint));
    out.extend([u8::from(fields.flag), u8::from(fields.optional.is_some())]);
    out.extend(fields.optional.into_iter().flat_map(u16::to_le_bytes));
    out.extend((fields.list.len() as u32).to_le_bytes());
    out.extend(fields.list.iter().flat_map(|item| item.to_le_bytes()));
    out.extend((fields.bytes.len() as u32).to_le_bytes());
    out.extend(&fields.bytes);
    out
}

fn leb128(value: u64) -> Vec<u8> {
    let length = value.checked_ilog2().unwrap_or(0) / 7 + 1;
    (0..length).map(|at| (value >> (7 * at)) as u8 & 0x7f | u8::from(at + 1 < length) << 7).collect()
}

fn decode_from(bytes: impl Buffer) -> Result<Fields, Error> {
    let mut reader = Reader::<_>::new(bytes);
    let fields = Fields {
        integers: (reader.u8()?, reader.u16()?, reader.u32()?, reader.u64()?, reader.u128()?),
        varint: reader.varint()?,
        flag: reader.flag("flag")?,
        optional: reader.optional(Reader::u16)?,
        list: reader.list(Reader::u32)?,
        bytes: reader.count(1).and_then(|length| reader.bytes(length))?.as_ref().to_vec(),
    };
    reader.finish().map(|()| fields)
}

fn decode(bytes: &[u8]) -> Result<Fields, Error> {
    let decoded = decode_from(bytes);
    #[cfg(feature = "bytes")]
    assert_eq!(decode_from(bytes::Bytes::copy_from_slice(bytes)), decoded);
    decoded
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn an_encoding_decodes_only_at_its_exact_length(fields in fields()) {
        let mut bytes = encode(&fields);
        prop_assert_eq!(decode(&bytes), Ok(fields));
        for length in 0..bytes.len() {
            prop_assert_eq!(decode(&bytes[..length]), Err(Error::Short));
        }
        bytes.push(0);
        prop_assert_eq!(decode(&bytes), Err(Error::Trailing));
    }

    #[test]
    fn a_changed_byte_is_rejected_or_encodes_another_value(fields in fields(), byte: u8) {
        let valid = encode(&fields);
        for at in 0..valid.len() {
            let mut bytes = valid.clone();
            bytes[at] = byte;
            if let Ok(decoded) = decode(&bytes) {
                prop_assert_eq!(encode(&decoded), bytes);
            }
        }
    }

    #[test]
    fn slices_partition_the_input(
        input in vec(any::<u8>(), 0..32),
        lengths in vec(prop_oneof![0..16usize, Just(usize::MAX)], 0..8),
    ) {
        let (mut reader, mut taken) = (Reader::<_>::new(&input[..]), Vec::<u8>::new());
        for length in lengths {
            let expected = input[taken.len()..].get(..length).ok_or(Error::Short);
            prop_assert_eq!(reader.bytes(length), expected);
            taken.extend(expected.unwrap_or_default());
            prop_assert_eq!(reader.offset(), taken.len());
        }
        prop_assert_eq!(reader.rest(), &input[taken.len()..]);
        prop_assert_eq!(reader.offset(), input.len());
    }
}

#[test]
fn varints_have_one_form_and_64_bits() {
    let read = |bytes: &[u8]| {
        let mut reader = Reader::<_>::new(bytes);
        (reader.varint(), reader.offset())
    };
    assert_eq!(read(&[0]), (Ok(0), 1));
    assert_eq!(read(&[0xe5, 0x8e, 0x26]), (Ok(624_485), 3));
    assert_eq!(read(&leb128(u64::MAX)), (Ok(u64::MAX), 10));
    assert_eq!(read(&[0x81, 0]), (Err(Error::VarintPadded), 2));
    for last in [2, 0x80, 0x81] {
        assert_eq!(read(&[&[0xff; 9][..], &[last, 0]].concat()), (Err(Error::VarintOverflow), 10));
    }
}

#[test]
fn a_count_whose_size_overflows_is_rejected() {
    assert_eq!(Reader::<_>::new(&[0u8; 8][..]).room_for(usize::MAX / 2 + 1, 2), Err(Error::Short));
}
