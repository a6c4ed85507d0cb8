use super::*;

#[derive(Serialize)]
struct Account {
    id: u32,
    balance: i16,
    history: Tree,
}

fn account() -> Account {
    Account { id: 300, balance: -70, history: Tree::List(vec![Tree::Unsigned(1, 2, 3, 4, u128::MAX)]) }
}

#[derive(Serialize)]
enum Command {
    Close,
    Withdraw(u64),
    Transfer { amount: u64 },
}

#[track_caller]
fn refused<T: DeserializeOwned + Debug>(value: &impl Serialize, words: &str) {
    let error = convert::<T>(value).expect_err("the types differ").to_string();
    assert!(error.contains(words), "{error}");
}

#[test]
fn fields_are_added_removed_moved_and_widened() {
    #[derive(PartialEq, Debug, Deserialize)]
    struct New {
        #[serde(default)]
        limit: u64,
        note: Option<String>,
        balance: i128,
        #[serde(alias = "id")]
        number: Option<u64>,
    }
    assert_eq!(convert(&account()), Ok(New { limit: 0, note: None, balance: -70, number: Some(300) }));
    assert_eq!(convert(&vec![1u8, 255]), Ok(vec![1i64, 255]));
    assert_eq!(convert(&0.5f32), Ok(0.5f64));
    assert_eq!(convert(&vec![1u8, 255]), Ok(Bytes::from_static(&[1, 255])));
    assert_eq!(convert(&Bytes::from_static(&[1, 255])), Ok(vec![1u8, 255]));
}

#[test]
fn variants_are_inserted() {
    #[derive(PartialEq, Debug, Deserialize)]
    enum New {
        Refund(u64),
        Withdraw(u64),
        Close,
    }
    assert_eq!(convert(&[Command::Withdraw(30), Command::Close]), Ok([New::Withdraw(30), New::Close]));
    refused::<New>(&Command::Transfer { amount: 1 }, "unknown variant `Transfer`");
}

#[test]
fn other_changes_are_errors_that_name_the_place() {
    #[derive(PartialEq, Debug, Deserialize)]
    struct Narrow {
        id: u8,
    }
    #[derive(PartialEq, Debug, Deserialize)]
    enum Reshaped {
        Close(u64),
        Withdraw,
        Transfer(u64, u64),
    }
    #[derive(PartialEq, Debug, Deserialize)]
    enum Retyped {
        Transfer { amount: String },
    }
    refused::<Narrow>(&account(), "in `id`: invalid value: integer `300`");
    refused::<Narrow>(&BTreeMap::from([("other", 1)]), "missing field `id`");
    refused::<Reshaped>(&Command::Close, "in `Close`");
    refused::<Reshaped>(&Command::Withdraw(1), "in `Withdraw`");
    refused::<Reshaped>(&Command::Transfer { amount: 1 }, "in `Transfer`");
    refused::<Retyped>(&Command::Transfer { amount: 1 }, "in `Transfer.amount`");
    refused::<f32>(&0.1f64, "expected f32");
    refused::<f64>(&u64::MAX, "expected f64");
    refused::<(u8, u8)>(&(1u8, 2u8, 3u8), "more elements");

    // Nothing is matched by position.
    refused::<Narrow>(&(1u8,), "expected struct Narrow");
    refused::<Narrow>(&BTreeMap::from([(0, 1)]), "the name of a field");
    refused::<(u32, i16, Tree)>(&account(), "expected a tuple");
    refused::<Reshaped>(&1u32, "expected enum Reshaped");
}

#[test]
fn an_ignored_error_does_not_shift_the_values_that_follow() {
    #[derive(Debug)]
    struct Lenient;
    impl<'de> Deserialize<'de> for Lenient {
        fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            Ok(u64::deserialize(deserializer).map_or(Self, |_| Self))
        }
    }
    refused::<(Lenient, u64)>(&(Some(Some(7)),), "ignored an error");
}

#[test]
fn a_visitor_that_takes_only_sequences_gets_its_fields_by_name() {
    use serde::de::{Deserializer, SeqAccess, Visitor};

    #[derive(PartialEq, Debug)]
    struct Span(u8, u8);

    impl<'de> Visitor<'de> for Span {
        type Value = Self;
        fn expecting(&self, f: &mut std::fmt::Formatter) -> std::fmt::Result {
            f.write_str("a span")
        }
        fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<Self, A::Error> {
            Ok(Self(fields.next_element()?.unwrap_or(0), fields.next_element()?.unwrap_or(0)))
        }
    }

    impl<'de> Deserialize<'de> for Span {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            deserializer.deserialize_struct("Span", &["start", "end"], Self(0, 0))
        }
    }

    #[derive(Serialize)]
    struct Same {
        start: u8,
        end: u8,
    }
    #[derive(Serialize)]
    struct Swapped {
        end: u8,
        start: u8,
    }

    let codec = SelfDescribing::new();
    assert_eq!(codec.decode(&codec.encode(&Same { start: 1, end: 2 }).unwrap()), Ok(Span(1, 2)));
    assert!(codec.decode::<Span>(&codec.encode(&Swapped { end: 2, start: 1 }).unwrap()).is_err());
}

#[test]
fn a_unit_variant_may_gain_fields_with_defaults() {
    #[derive(Serialize)]
    enum Old {
        Reset,
    }
    #[derive(Deserialize, PartialEq, Debug)]
    enum New {
        Reset {
            #[serde(default)]
            to: u8,
        },
    }
    #[derive(Deserialize, PartialEq, Debug)]
    enum Strict {
        Reset { to: u8 },
    }

    let codec = SelfDescribing::new();
    let stored = codec.encode(&Old::Reset).unwrap();
    assert_eq!(codec.decode(&stored), Ok(New::Reset { to: 0 }));
    assert!(codec.decode::<Strict>(&stored).is_err());
}

#[test]
fn an_older_type_reads_a_value_that_was_wrapped_in_some() {
    let codec = SelfDescribing::new();
    let stored = codec.encode(&(Some(2u8), Some(true), Some("a"), Some(vec![1u8, 2]))).unwrap();
    assert_eq!(codec.decode(&stored), Ok((2u8, true, "a".to_owned(), vec![1u8, 2])));
    assert!(codec.decode::<u32>(&codec.encode(&None::<u32>).unwrap()).is_err());
}

#[test]
fn fields_survive_a_program_that_keeps_them_as_json_values() {
    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    enum Status {
        Open,
        Held(Option<u8>),
        Moved(u8, u8),
        Paid { amount: f32, note: Option<String> },
    }
    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    struct New {
        id: u8,
        unset: Option<String>,
        set: Option<String>,
        history: Vec<Status>,
    }
    #[derive(Serialize, Deserialize)]
    struct Old {
        id: u8,
        #[serde(flatten)]
        extra: serde_json::Map<String, serde_json::Value>,
    }
    let history =
        vec![Status::Open, Status::Held(None), Status::Moved(1, 2), Status::Paid { amount: 0.1, note: None }];
    let new = New { id: 1, unset: None, set: Some("a".into()), history };
    let exact = quorate_core::Schema::exact();
    let rewritten = encode(&CODEC.decode_checked::<Old>(&encode(&new), exact).unwrap());

    let mut dropped = quorate_core::schema::Dropped::new(exact);
    dropped.is_upgrade = true;
    assert_eq!(CODEC.decode_noting(&rewritten, &mut dropped), Ok(new));
    assert_eq!(dropped.check(), Ok(()));
    round_trip((Some(()), None::<()>));
    refused::<Status>(&serde_json::json!({ "Held": 1, "Open": null }), "the type is an enum");
}

#[test]
fn a_unit_inside_some_is_not_none() {
    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    struct Marker;
    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    #[serde(tag = "type")]
    enum Buffered {
        Options { unit: Option<()>, nested: Option<Result<Option<u8>, ()>> },
    }
    round_trip(vec![Some(Some(())), Some(None), None]);
    round_trip((Some(Marker), Some(serde_json::Value::Null), None::<serde_json::Value>));
    round_trip(Buffered::Options { unit: Some(()), nested: Some(Ok(None)) });
}

#[test]
fn a_newtype_does_not_read_the_struct_that_has_replaced_it_as_defaults() {
    #[derive(Serialize, Deserialize, Debug)]
    struct Settings {
        theme: Option<u8>,
    }
    #[derive(Deserialize, Debug)]
    struct Old(#[expect(dead_code, reason = "it never decodes")] Settings);
    #[derive(Serialize)]
    struct New {
        #[serde(rename = "(newtype)")]
        settings: Settings,
        writes: u8,
    }
    refused::<Old>(&New { settings: Settings { theme: Some(1) }, writes: 2 }, "(newtype)");
}
