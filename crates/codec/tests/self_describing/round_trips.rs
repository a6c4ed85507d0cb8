use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use quorate_codec::Bincode;
use serde_json::{Value, json};

use super::*;

#[test]
fn the_encoding_is_frozen() {
    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    enum Shape {
        Dot,
        Line { len: i32 },
    }
    #[track_caller]
    fn frozen<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T, body: &[u8]) {
        assert_eq!(encode(&value), [PREFIX, body].concat());
        round_trip(value);
    }
    frozen(63u8, b"\x3F");
    frozen(Id(0x1234), b"\x61\x34\x12");
    frozen(-257i64, b"\x71\x00\x01");
    frozen(u128::MAX, &[&[0x6F][..], &[0xFF; 16]].concat());
    frozen(((), false, true, None::<u8>, Some('é')), b"\xEB\xE0\xE1\xE2\xE3\xE4\x42\xC3\xA9\xEE");
    frozen((1f32, 1f64), b"\xEB\xE5\0\0\x80\x3F\xE6\0\0\0\0\0\0\xF0\x3F\xEE");
    frozen("x".repeat(64), &[&b"\xE7\x60\x40"[..], &[b'x'; 64]].concat());
    frozen(Bytes::from("ab"), b"\xE8\x02ab");
    frozen(vec![1u8, 255], b"\xEB\xF0\x02\0\x01\xFF\xEE");
    frozen((1u16, -2i16, 1f32), b"\xEB\xF1\x01\0\x01\0\xF6\x01\0\xFE\xFF\xFA\x01\0\0\0\x80\x3F\xEE");
    frozen(vec![1f64], b"\xEB\xFB\x01\0\0\0\0\0\0\0\xF0\x3F\xEE");
    frozen(BTreeMap::from([(1u8, 2u8)]), b"\xEC\x01\x02\xEE");
    frozen(
        [Shape::Line { len: 1 }, Shape::Dot, Shape::Line { len: 2 }],
        b"\xEB\xED\xE9\x04Line\xEC\xE9\x03len\x01\xEE\xE9\x03Dot\xED\x80\xEC\x81\x02\xEE\xEE",
    );
}

#[test]
fn many_names_and_long_names_round_trip() {
    struct Wide(Vec<&'static str>);
    impl Serialize for Wide {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            use serde::ser::SerializeStruct;
            let mut fields = serializer.serialize_struct("Wide", self.0.len())?;
            self.0.iter().try_for_each(|name| fields.serialize_field(name, &name.len()))?;
            fields.end()
        }
    }
    let wide = Wide((0..200).map(|n| &*format!("{n:0width$}", width = n / 2).leak()).collect());
    let expected: BTreeMap<_, _> = wide.0.iter().map(|name| (name.to_string(), name.len())).collect();
    assert_eq!(convert(&(&wide, &wide)), Ok((expected.clone(), expected)));
    assert!(encode(&(&wide, &wide)).windows(4).any(|bytes| bytes == b"\xEA\x60\x60\x30"));
}

#[test]
fn what_round_trips_in_bincode_round_trips() {
    round_trip([None, Some(None), Some(Some(()))]);
    round_trip((u128::MAX, i128::MIN));
    round_trip((i64::MIN, i128::from(i64::MIN) - 1));
    round_trip(vec![i128::MIN, -1, i128::MAX]);
    round_trip(vec![(); 3]);
    round_trip(vec![7u8; 140_000]);
    round_trip((Duration::from_millis(1500), Ok::<_, ()>(1..4), std::ffi::CString::from(c"a")));
    let nan = f64::from_bits(0x7FF8_0000_0000_0123);
    assert_eq!(convert::<f64>(&nan).unwrap().to_bits(), nan.to_bits());
}

#[test]
fn attributes_that_need_a_self_describing_format_work() {
    #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
    struct Inner {
        ip: IpAddr,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        bytes: Vec<u8>,
        nested: Option<Option<Id>>,
        trees: Vec<Tree>,
    }
    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Internal {
        Unit,
        Newtype(Inner),
        Struct { address: SocketAddr },
    }
    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    #[serde(tag = "type", content = "content")]
    enum Adjacent {
        Unit,
        Tuple(u8, IpAddr),
        Struct { inner: Inner },
    }
    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Number(i64),
        Ip(IpAddr),
        Adjacent(Adjacent),
    }
    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        inner: Inner,
        #[serde(flatten)]
        rest: BTreeMap<String, Value>,
    }
    let address: SocketAddr = "[::1]:80".parse().unwrap();
    let ip = address.ip();
    let trees =
        vec![Tree::Leaf, Tree::Maybe(Some(None)), Tree::Runs(vec![1], vec![-1], vec![Id(1)], vec![0.5])];
    let json = json!({"a": [1, -2, 0.5, null, true, "x", u64::MAX], "b": {}});
    for bytes in [vec![], vec![1, 200]] {
        let inner = Inner { ip, bytes, nested: Some(None), trees: trees.clone() };
        let adjacent = || [Adjacent::Unit, Adjacent::Tuple(1, ip), Adjacent::Struct { inner: inner.clone() }];
        round_trip([Internal::Unit, Internal::Newtype(inner.clone()), Internal::Struct { address }]);
        round_trip(adjacent());
        round_trip((adjacent().map(Untagged::Adjacent), Untagged::Number(-1), Untagged::Ip(ip)));
        round_trip(Flat { inner, rest: [("more".into(), json.clone())].into() });
    }
    round_trip((json, Some(Value::Null)));
}

#[test]
fn common_values_are_about_as_small_as_in_bincode() {
    #[derive(Clone, Serialize)]
    struct Account {
        owner_of_the_account: String,
        balance: u64,
    }
    #[track_caller]
    fn small(value: impl Serialize) {
        let (ours, bincode) = (encode(&value).len(), Bincode::default().encode(&value).unwrap().len());
        assert!(ours <= bincode + 16, "{ours} bytes, and {bincode} in bincode");
    }
    small(vec![255u8; 200_000]);
    small(vec![Id(u64::MAX); 1000]);
    small(vec![0.1f32; 1000]);
    small(vec![Account { owner_of_the_account: "alice".into(), balance: 1_000_000 }; 1000]);
}

#[test]
fn bincode_that_starts_like_the_prefix_still_decodes() {
    let value = (u64::from_le_bytes(PREFIX.try_into().unwrap()), 5u64);
    let bytes = Bincode::default().encode(&value).unwrap();
    assert!(SelfDescribing::has_prefix(&bytes));
    assert_eq!(CODEC.decode_stored(&bytes), Ok(value));
}

#[test]
fn a_value_of_another_type_is_not_tried_as_bincode() {
    assert_eq!(encode(&"1234567").len(), 16);
    assert!(matches!(convert::<(u64, u64)>(&"1234567"), Err(CodecError::Decode(_))));
}

proptest! {
    #[test]
    fn any_value_round_trips_in_both_encodings(tree in trees()) {
        let bincode = Bincode::default().encode(&tree).unwrap();
        prop_assert_eq!(CODEC.decode_stored(&bincode), Ok(tree.clone()));
        prop_assert_eq!(convert(&tree), Ok(tree));
    }
}
