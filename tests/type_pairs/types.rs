//! The types of the two programs. Serde derives the code of each layer, and the running case chooses how the
//! layers nest.

use std::cell::RefCell;
use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};

use super::case::{Case, Change, Facts, Layer, Unknown};

pub(super) const OLD: bool = false;
pub(super) const NEW: bool = true;

thread_local! {
    /// The nodes of a case run on its thread.
    static CASE: RefCell<Option<Case>> = const { RefCell::new(None) };
}

pub(super) fn define(case: &Case) {
    CASE.set(Some(case.clone()));
}

fn case() -> Case {
    CASE.with_borrow(|case| case.clone().expect("a case is running"))
}

/// A program's whole type.
pub(super) type Value<const IS_NEW: bool> = Inside<IS_NEW, TOP>;

/// No layer has this number.
const TOP: u8 = u8::MAX;

/// What the layer with this number holds.
#[derive(Serialize)]
#[serde(transparent)]
pub(super) struct Inside<const IS_NEW: bool, const LAYER: u8>(Box<Content<IS_NEW>>);

#[derive(Serialize)]
#[serde(untagged)]
enum Content<const IS_NEW: bool> {
    Struct(Holder<Inside<IS_NEW, { Layer::Struct as u8 }>>),
    Variant(Command<Inside<IS_NEW, { Layer::Variant as u8 }>>),
    Tag(Tagged<Inside<IS_NEW, { Layer::Tag as u8 }>>),
    Flatten(Flat<Inside<IS_NEW, { Layer::Flatten as u8 }>>),
    Map(BTreeMap<String, Inside<IS_NEW, { Layer::Map as u8 }>>),
    List(Vec<Inside<IS_NEW, { Layer::List as u8 }>>),
    Ignoring(Ignoring<IS_NEW>),
    Denying(Denying<IS_NEW>),
    Collecting(Collecting<IS_NEW>),
    Grown(Grown<IS_NEW>),
    GrownDenying(GrownDenying<IS_NEW>),
}

#[derive(Serialize, Deserialize)]
struct Holder<T> {
    inner: T,
}

#[derive(Serialize, Deserialize)]
enum Command<T> {
    Set(std::net::Ipv4Addr, T),
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged<T> {
    Open { inner: T },
}

#[derive(Serialize, Deserialize)]
struct Flat<T> {
    #[serde(flatten)]
    holder: Holder<T>,
}

#[derive(Serialize, Deserialize)]
struct Ignoring<const IS_NEW: bool> {
    count: u8,
    field: Field<IS_NEW>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Denying<const IS_NEW: bool> {
    count: u8,
    field: Field<IS_NEW>,
}

#[derive(Serialize, Deserialize)]
struct Collecting<const IS_NEW: bool> {
    count: u8,
    field: Field<IS_NEW>,
    #[serde(flatten)]
    extra: serde_json::Map<String, serde_json::Value>,
}

#[derive(Serialize, Deserialize)]
struct Grown<const IS_NEW: bool> {
    coupon: Option<u8>,
    count: u8,
    field: Field<IS_NEW>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct GrownDenying<const IS_NEW: bool> {
    coupon: Option<u8>,
    count: u8,
    field: Field<IS_NEW>,
}

/// The field whose type changes.
#[derive(Serialize)]
#[serde(untagged)]
enum Field<const IS_NEW: bool> {
    Byte(u8),
    Wide(u64),
    Text(String),
    Optional(Option<String>),
    Status(Status),
    NewStatus(NewStatus),
    Payment(Payment),
    NewPayment(NewPayment),
}

#[derive(Serialize, Deserialize)]
enum Status {
    Active,
}

#[derive(Serialize, Deserialize)]
enum NewStatus {
    Paused,
    Active,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "method")]
enum Payment {
    Card { last: u8 },
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "method")]
enum NewPayment {
    Voucher { last: u8 },
    Card { last: u8 },
}

impl<const IS_NEW: bool> Field<IS_NEW> {
    /// A value of the field's type in this program.
    fn new(change: Change, has_new_value: bool) -> Self {
        let text = || "text".to_owned();
        match change {
            Change::Widen if IS_NEW => Self::Wide(if has_new_value { 1000 } else { 7 }),
            Change::NumberToText if IS_NEW => Self::Text(text()),
            Change::Keep | Change::Widen | Change::NumberToText => Self::Byte(7),
            Change::TextToOption if IS_NEW => Self::Optional((!has_new_value).then(text)),
            Change::TextToOption => Self::Text(text()),
            Change::NestedVariant if has_new_value => Self::NewStatus(NewStatus::Paused),
            Change::NestedVariant if IS_NEW => Self::NewStatus(NewStatus::Active),
            Change::NestedVariant => Self::Status(Status::Active),
            Change::TaggedVariant if has_new_value => Self::NewPayment(NewPayment::Voucher { last: 7 }),
            Change::TaggedVariant if IS_NEW => Self::NewPayment(NewPayment::Card { last: 7 }),
            Change::TaggedVariant => Self::Payment(Payment::Card { last: 7 }),
        }
    }

    fn has_new_value(&self) -> bool {
        matches!(
            self,
            Self::Wide(1000)
                | Self::Optional(None)
                | Self::NewStatus(NewStatus::Paused)
                | Self::NewPayment(NewPayment::Voucher { .. })
        )
    }
}

impl<'de, const IS_NEW: bool> Deserialize<'de> for Field<IS_NEW> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        match Self::new(case().change, false) {
            Self::Byte(_) => Deserialize::deserialize(input).map(Self::Byte),
            Self::Wide(_) => Deserialize::deserialize(input).map(Self::Wide),
            Self::Text(_) => Deserialize::deserialize(input).map(Self::Text),
            Self::Optional(_) => Deserialize::deserialize(input).map(Self::Optional),
            Self::Status(_) => Deserialize::deserialize(input).map(Self::Status),
            Self::NewStatus(_) => Deserialize::deserialize(input).map(Self::NewStatus),
            Self::Payment(_) => Deserialize::deserialize(input).map(Self::Payment),
            Self::NewPayment(_) => Deserialize::deserialize(input).map(Self::NewPayment),
        }
    }
}

impl<const IS_NEW: bool, const LAYER: u8> Inside<IS_NEW, LAYER> {
    pub(super) fn new(facts: Facts) -> Self {
        Self(Box::new(Content::new(LAYER, facts)))
    }

    pub(super) fn facts(mut self) -> Facts {
        let fields = self.0.fields();
        Facts { count: *fields.count, has_new_value: fields.field.has_new_value(), coupon: fields.coupon }
    }

    pub(super) fn add_one(&mut self) {
        *self.0.fields().count += 1;
    }
}

impl<'de, const IS_NEW: bool, const LAYER: u8> Deserialize<'de> for Inside<IS_NEW, LAYER> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        Content::decode(LAYER, input).map(Box::new).map(Self)
    }
}

/// The fields of the innermost struct.
struct Fields<'a, const IS_NEW: bool> {
    count: &'a mut u8,
    field: &'a Field<IS_NEW>,
    coupon: Option<u8>,
}

impl<const IS_NEW: bool> Content<IS_NEW> {
    /// A value of the type that the layer `outer` holds in this program.
    fn new(outer: u8, facts: Facts) -> Self {
        let case = case();
        let position = case.layers.iter().position(|layer| *layer as u8 == outer);
        match case.layers.get(position.map_or(0, |position| position + 1)) {
            Some(Layer::Struct) => Self::Struct(Holder { inner: Inside::new(facts) }),
            Some(Layer::Variant) => Self::Variant(Command::Set([10, 0, 0, 1].into(), Inside::new(facts))),
            Some(Layer::Tag) => Self::Tag(Tagged::Open { inner: Inside::new(facts) }),
            Some(Layer::Flatten) => Self::Flatten(Flat { holder: Holder { inner: Inside::new(facts) } }),
            Some(Layer::Map) => Self::Map([("key".into(), Inside::new(facts))].into()),
            Some(Layer::List) => Self::List(vec![Inside::new(facts)]),
            None => Self::innermost(&case, facts),
        }
    }

    fn innermost(case: &Case, Facts { count, has_new_value, coupon }: Facts) -> Self {
        let field = Field::new(case.change, has_new_value);
        let has_coupon = IS_NEW && case.adds_coupon;
        match case.unknown {
            Unknown::Denies if has_coupon => Self::GrownDenying(GrownDenying { coupon, count, field }),
            _ if has_coupon => Self::Grown(Grown { coupon, count, field }),
            Unknown::Ignores => Self::Ignoring(Ignoring { count, field }),
            Unknown::Denies => Self::Denying(Denying { count, field }),
            Unknown::Collects => Self::Collecting(Collecting { count, field, extra: serde_json::Map::new() }),
        }
    }

    fn decode<'de, D: Deserializer<'de>>(outer: u8, input: D) -> Result<Self, D::Error> {
        match Self::new(outer, Facts::default()) {
            Self::Struct(_) => Deserialize::deserialize(input).map(Self::Struct),
            Self::Variant(_) => Deserialize::deserialize(input).map(Self::Variant),
            Self::Tag(_) => Deserialize::deserialize(input).map(Self::Tag),
            Self::Flatten(_) => Deserialize::deserialize(input).map(Self::Flatten),
            Self::Map(_) => Deserialize::deserialize(input).map(Self::Map),
            Self::List(_) => Deserialize::deserialize(input).map(Self::List),
            Self::Ignoring(_) => Deserialize::deserialize(input).map(Self::Ignoring),
            Self::Denying(_) => Deserialize::deserialize(input).map(Self::Denying),
            Self::Collecting(_) => Deserialize::deserialize(input).map(Self::Collecting),
            Self::Grown(_) => Deserialize::deserialize(input).map(Self::Grown),
            Self::GrownDenying(_) => Deserialize::deserialize(input).map(Self::GrownDenying),
        }
    }

    fn fields(&mut self) -> Fields<'_, IS_NEW> {
        match self {
            Self::Struct(Holder { inner }) => inner.0.fields(),
            Self::Variant(Command::Set(_, inner)) => inner.0.fields(),
            Self::Tag(Tagged::Open { inner }) => inner.0.fields(),
            Self::Flatten(flat) => flat.holder.inner.0.fields(),
            Self::Map(map) => map.get_mut("key").unwrap().0.fields(),
            Self::List(list) => list[0].0.fields(),
            Self::Ignoring(Ignoring { count, field }) | Self::Denying(Denying { count, field }) => {
                Fields { count, field, coupon: None }
            }
            Self::Collecting(Collecting { count, field, extra }) => {
                let coupon = extra.get("coupon").and_then(|coupon| Option::deserialize(coupon).unwrap());
                Fields { count, field, coupon }
            }
            Self::Grown(Grown { coupon, count, field })
            | Self::GrownDenying(GrownDenying { coupon, count, field }) => {
                Fields { count, field, coupon: *coupon }
            }
        }
    }
}
