use quorate_codec::Bincode;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::*;

/// Nests `value` until it is too deep, and checks that encoding, decoding and the digest agree on when that
/// is.
fn deepest<T: Serialize + DeserializeOwned + Send>(mut value: T, levels: usize, nest: fn(T) -> T) {
    let check = move || {
        for _ in 0..levels {
            value = nest(value);
        }
        CODEC.decode::<T>(&encode(&value)).expect("within the limit");
        CODEC.decode::<IgnoredAny>(&encode(&value)).expect("within the limit");
        CODEC.digest(&value).expect("within the limit");

        value = nest(value);
        let bytes = CODEC.depth_max(600).encode(&value).expect("within the limit");
        let errors =
            [CODEC.encode(&value).err(), CODEC.digest(&value).err(), CODEC.decode_stored::<T>(&bytes).err()];
        assert_eq!(errors, [const { Some(CodecError::TooDeep { max: 512 }) }; 3]);
    };
    std::thread::scope(|scope| {
        std::thread::Builder::new().stack_size(2 << 20).spawn_scoped(scope, check).expect("a thread");
    });
}

#[test]
fn the_deepest_values_fit_a_small_stack() {
    #[derive(Default, Serialize, Deserialize)]
    struct Node {
        name: String,
        size: u64,
        labels: BTreeMap<String, String>,
        modified: Option<u64>,
        children: Vec<Node>,
    }
    #[derive(Serialize, Deserialize)]
    enum List {
        Nil,
        Cons(Box<List>),
    }
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        Nil,
        Cons { next: Box<Tagged> },
    }
    deepest(Node::default(), 255, |node| Node { children: vec![node], ..Node::default() });
    deepest(List::Nil, 512, |list| List::Cons(list.into()));
    deepest(Tagged::Nil, 511, |next| Tagged::Cons { next: next.into() });
    deepest(Tree::Leaf, 256, |tree| Tree::List(vec![tree]));
    deepest(json!(1), 512, |value| Value::Object([(String::new(), value)].into_iter().collect()));
}

#[test]
fn deep_bincode_that_a_release_stored_decodes() {
    let tree = (0..256).fold(Tree::Leaf, |tree, _| Tree::List(vec![tree]));
    let Tree::List(trees) = tree else { unreachable!() };
    assert_eq!(CODEC.decode_stored(&Bincode::default().encode(&trees).unwrap()), Ok(trees));
}

#[test]
fn a_type_that_recurses_without_input_is_stopped() {
    #[derive(PartialEq, Debug, Deserialize)]
    #[serde(transparent)]
    struct Endless(Option<Box<Endless>>);
    assert_eq!(convert::<Endless>(&1), Err(CodecError::TooDeep { max: 512 }));
}

#[test]
fn trailing_bytes_are_refused() {
    assert_eq!(CODEC.decode::<u8>(&[PREFIX, &[1, 2]].concat()), Err(CodecError::Trailing { count: 1 }));
}

proptest! {
    #[test]
    fn a_value_decodes_under_the_limit_that_it_encodes_under(tree in trees(), levels in 0..10usize) {
        let codec = CODEC.depth_max(levels);
        let error = codec.encode(&tree).err();
        prop_assert_eq!(&codec.decode::<Tree>(&encode(&tree)).err(), &error);
        prop_assert_eq!(codec.digest(&tree).err(), error);
    }

    #[test]
    fn damaged_input_causes_no_panic(tree in trees(), at: prop::sample::Index, byte: u8, noise: Vec<u8>) {
        let mut bytes = encode(&tree).to_vec();
        let at = at.index(bytes.len());
        prop_assert!(CODEC.decode::<Tree>(&bytes[..at]).is_err());
        bytes[at] = byte;
        for bytes in [bytes, [PREFIX, &[0xEB], &noise].concat()] {
            let _ = (CODEC.decode_stored::<Tree>(&bytes), CODEC.decode::<Value>(&bytes));
        }
    }
}
