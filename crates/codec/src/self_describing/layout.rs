//! A hash of a type's fields, variants and options. Two programs' digests can be compared only if it is
//! equal.
//!
//! It is read from the type's `Deserialize`, so it does not depend on a value. Each pass descends to one
//! nested type, notes what that asks for, and fails. The hash makes up no value of a user's type.

use std::any::type_name;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::hash::{Hash, Hasher};
use std::iter;
use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_core::Fingerprint;
use quorate_core::schema::Scalar;
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

use super::collections::collection_name;
use super::error::{Error, Result};
use super::filler::Filler;

pub(super) fn of<T: DeserializeOwned>(version: u32) -> u64 {
    let mut hash = Fingerprint::default();
    let mut paths = vec![Vec::new()];
    let mut expanded = BTreeSet::new();
    while let Some(path) = paths.pop() {
        let node = probe::<T>(&path, Fill::StandardTypes);
        hash.write_u8(node.kind as u8);
        hash.write(&if node.kind == Kind::Hidden { version } else { 0 }.to_le_bytes());
        for name in node.names {
            name.hash(&mut hash);
        }
        hash.write_u8(node.detail);
        // Each type is expanded once, so that a recursive one ends.
        if node.visitor.is_none_or(|visitor| expanded.insert((visitor, node.names))) {
            paths.extend((0..node.children).map(|child| [&path[..], &[child]].concat()));
        }
    }
    hash.finish()
}

/// What the type at `path` inside `T` asks its deserializer for. A path has the number of the child to take
/// at each level.
pub(super) fn probe<T: DeserializeOwned>(path: &[usize], fill: Fill) -> Node {
    let found = Cell::new(Node::leaf(Kind::Hidden));
    let field_id = Cell::new(0);
    let probe = Probe { path, found: &found, field_id: &field_id, fill, newtypes: 0 };
    // A hand-written `Deserialize` may unwrap the failure.
    drop(catch_unwind(AssertUnwindSafe(|| T::deserialize(probe))));
    Node { field_id: field_id.get(), ..found.get() }
}

/// For which earlier elements of a tuple a probe makes up a value. The hash is frozen, so it keeps to the
/// standard types.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Fill {
    StandardTypes,
    AnyType,
}

/// Below a hidden type, these children ask whether it is an enum with `#[serde(tag)]`.
pub(super) const ASK_FOR_TAG: usize = usize::MAX;
pub(super) const ASK_FOR_VARIANTS: usize = usize::MAX - 1;
/// Below a struct, this child asks which field it needs besides those whose numbers follow in the path.
pub(super) const ASK_FOR_MISSING: usize = usize::MAX - 2;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Hidden,
    Scalar,
    Option,
    Sequence,
    Map,
    Struct,
    Enum,
}

#[derive(Clone, Copy)]
pub(super) struct Node {
    pub(super) kind: Kind,
    pub(super) names: &'static [&'static str],
    pub(super) children: usize,
    /// Whether a sequence is a set, or how many options a tuple has, because not all its elements can be
    /// reached.
    detail: u8,
    /// Identifies the type, which may be recursive. A variant's fields are reached only through their enum.
    pub(super) visitor: Option<&'static str>,
    /// The answer to [`ASK_FOR_TAG`] or [`ASK_FOR_MISSING`].
    pub(super) missing_field: Option<&'static str>,
    /// Whether it is the content of a variant without data.
    pub(super) is_unit_variant: bool,
    /// Identifies the last field on the path within its struct. Aliases have their field's ID.
    pub(super) field_id: u32,
    pub(super) scalar: Option<Scalar>,
}

impl Node {
    fn leaf(kind: Kind) -> Self {
        Self {
            kind,
            names: &[],
            children: 0,
            detail: 0,
            visitor: None,
            missing_field: None,
            is_unit_variant: false,
            field_id: 0,
            scalar: None,
        }
    }

    fn new<V>(kind: Kind, names: &'static [&'static str], children: usize) -> Self {
        Self { names, children, visitor: Some(type_name::<V>()), ..Self::leaf(kind) }
    }
}

#[derive(Clone, Copy)]
struct Probe<'a> {
    /// The child to take at each remaining level.
    path: &'a [usize],
    found: &'a Cell<Node>,
    field_id: &'a Cell<u32>,
    fill: Fill,
    /// A newtype is no level, and can contain itself.
    newtypes: u8,
}

/// The child that a probe takes.
struct Child<'a> {
    number: usize,
    node: Node,
    probe: Probe<'a>,
    /// A type may turn the probe's failure into a default, and ask for more.
    is_probed: bool,
}

impl<'a> Probe<'a> {
    /// Fails at the end of the path.
    fn enter(self, node: Node) -> Result<Child<'a>> {
        match self.path.split_first() {
            Some((&number, path)) => {
                Ok(Child { number, node, probe: Probe { path, newtypes: 0, ..self }, is_probed: false })
            }
            None => self.end(node),
        }
    }

    fn end<T>(self, node: Node) -> Result<T> {
        self.found.set(node);
        Err(Error::new(INSPECTED))
    }

    /// Inspects a struct, or the fields of a variant.
    fn fields<'de, V: Visitor<'de>>(self, node: Node, visitor: V) -> Result<V::Value> {
        let [ASK_FOR_MISSING, given @ ..] = self.path else { return visitor.visit_map(self.enter(node)?) };
        let captured = visitor.visit_map(FilledFields { names: node.names, numbers: given.iter() }).err();
        self.end(Node { missing_field: captured.unwrap_or_default().missing_field, ..node })
    }
}

impl<'a> Child<'a> {
    fn once(&mut self) -> Result<Probe<'a>> {
        if std::mem::replace(&mut self.is_probed, true) { Err(Error::new(INSPECTED)) } else { Ok(self.probe) }
    }
}

macro_rules! leaves {
    ($kind:ident; $($method:ident $($scalar:expr)?),*) => {$(
        fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value> {
            self.end(Node { $(scalar: Some($scalar),)? ..Node::leaf(Kind::$kind) })
        }
    )*};
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Error;

    leaves!(Hidden; deserialize_identifier);
    leaves!(Scalar; deserialize_unit, deserialize_ignored_any);
    leaves!(Scalar; deserialize_bool Scalar::Bool, deserialize_char Scalar::Char);
    leaves!(Scalar; deserialize_str Scalar::Text, deserialize_string Scalar::Text);
    leaves!(Scalar; deserialize_bytes Scalar::Bytes, deserialize_byte_buf Scalar::Bytes);
    leaves!(Scalar; deserialize_f32 Scalar::F32, deserialize_f64 Scalar::F64);
    leaves!(Scalar; deserialize_u8 Scalar::Unsigned(8), deserialize_i8 Scalar::Signed(8));
    leaves!(Scalar; deserialize_u16 Scalar::Unsigned(16), deserialize_i16 Scalar::Signed(16));
    leaves!(Scalar; deserialize_u32 Scalar::Unsigned(32), deserialize_i32 Scalar::Signed(32));
    leaves!(Scalar; deserialize_u64 Scalar::Unsigned(64), deserialize_i64 Scalar::Signed(64));
    leaves!(Scalar; deserialize_u128 Scalar::Unsigned(128), deserialize_i128 Scalar::Signed(128));

    /// A tagged enum names its tag when that is missing, and its variants when the tag's value is unknown.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let captured = match self.path {
            [ASK_FOR_TAG] => visitor.visit_map(MapDeserializer::new(iter::empty::<((), ())>())).err(),
            [ASK_FOR_VARIANTS] => visitor.visit_seq(SeqDeserializer::new(iter::once("\0"))).err(),
            _ => None,
        };
        let CapturedNames { missing_field, variants } = captured.unwrap_or_default();
        self.end(Node { missing_field, names: variants, ..Node::leaf(Kind::Hidden) })
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value> {
        match self.newtypes {
            NEWTYPES_MAX => self.deserialize_any(visitor),
            count => visitor.visit_newtype_struct(Self { newtypes: count + 1, ..self }),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_some(self.enter(Node::new::<V>(Kind::Option, &[], 1))?.probe)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_tuple(1, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value> {
        let name = type_name::<V::Value>();
        let (children, detail) = match name.chars().next() {
            Some('[') => (1, 0),
            Some('(') => (len, name.matches("Option<").count() as u8),
            _ => (len, collection_name::<V::Value>().ends_with("Set").into()),
        };
        visitor.visit_seq(self.enter(Node { detail, ..Node::new::<V>(Kind::Sequence, &[], children) })?)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_map(self.enter(Node::new::<V>(Kind::Map, &[], 2))?)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.fields(Node::new::<V>(Kind::Struct, fields, fields.len()), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        visitor.visit_enum(self.enter(Node::new::<V>(Kind::Enum, variants, variants.len()))?)
    }
}

impl<'de> SeqAccess<'de> for Child<'_> {
    type Error = Error;

    /// The earlier elements of a tuple need values.
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        let Some(rest) = self.number.checked_sub(1) else {
            return self.once().and_then(|probe| seed.deserialize(probe)).map(Some);
        };
        self.number = rest;
        if self.probe.fill == Fill::AnyType || is_standard(type_name::<S::Value>()) {
            seed.deserialize(Filler::default()).map(Some)
        } else {
            self.probe.end(Node::leaf(Kind::Hidden))
        }
    }
}

fn is_standard(name: &str) -> bool {
    let is_number = name.starts_with(['u', 'i', 'f']) && !name.contains(':');
    is_number || name == "bool" || name == type_name::<String>()
}

impl<'de> MapAccess<'de> for Child<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        // A hand-written visitor may ask for a map's key and value in turn. For a key of another type, the
        // previous release describes the value like the key, and programs that are equal must not differ in that.
        let is_before_value = self.node.kind == Kind::Map && self.number == 1;
        if is_before_value && self.probe.fill == Fill::AnyType && is_standard(type_name::<S::Value>()) {
            return self.once().and_then(|_| seed.deserialize(Filler::default())).map(Some);
        }
        let probe = self.once()?;
        match self.node.names.get(self.number) {
            Some(name) => {
                // A derived `Deserialize` turns the name into a variant of a private enum, which has one for
                // each field.
                let key = seed.deserialize(IntoDeserializer::<Error>::into_deserializer(*name))?;
                let mut hash = Fingerprint::default();
                std::mem::discriminant(&key).hash(&mut hash);
                probe.field_id.set(hash.finish() as u32);
                Ok(Some(key))
            }
            None => seed.deserialize(probe).map(Some),
        }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        seed.deserialize(self.probe)
    }

    fn next_entry_seed<K: DeserializeSeed<'de>, V: DeserializeSeed<'de>>(
        &mut self,
        key: K,
        value: V,
    ) -> Result<Option<(K::Value, V::Value)>> {
        match self.number {
            0 => key.deserialize(self.probe).map(|_| None),
            _ => value.deserialize(self.probe).map(|_| None),
        }
    }
}

impl<'a, 'de> EnumAccess<'de> for Child<'a> {
    type Error = Error;
    type Variant = Probe<'a>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Probe<'a>)> {
        let name = self.node.names.get(self.number).copied().unwrap_or_default();
        Ok((seed.deserialize(IntoDeserializer::<Error>::into_deserializer(name))?, self.probe))
    }
}

impl<'de> VariantAccess<'de> for Probe<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<()> {
        self.end(Node { is_unit_variant: true, ..Node::leaf(Kind::Scalar) })
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, children: usize, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(self.enter(Node { children, ..Node::leaf(Kind::Sequence) })?)
    }

    fn struct_variant<V: Visitor<'de>>(self, names: &'static [&'static str], visitor: V) -> Result<V::Value> {
        self.fields(Node { names, children: names.len(), ..Node::leaf(Kind::Struct) }, visitor)
    }
}

/// Some fields of a struct, with made-up values.
struct FilledFields<'a> {
    names: &'static [&'static str],
    numbers: std::slice::Iter<'a, usize>,
}

impl<'de> MapAccess<'de> for FilledFields<'_> {
    type Error = CapturedNames;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Captured<Option<S::Value>> {
        let name = self.numbers.next().and_then(|number| self.names.get(*number));
        name.map(|name| seed.deserialize(name.into_deserializer())).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Captured<S::Value> {
        seed.deserialize(Filler::default()).map_err(|_| CapturedNames::default())
    }
}

type Captured<T> = std::result::Result<T, CapturedNames>;

/// An error that keeps the names that serde puts in its messages.
#[derive(Debug, Default, thiserror::Error)]
#[error("{}", INSPECTED)]
struct CapturedNames {
    missing_field: Option<&'static str>,
    variants: &'static [&'static str],
}

impl serde::de::Error for CapturedNames {
    fn custom<T: Display>(_: T) -> Self {
        Self::default()
    }

    fn missing_field(field: &'static str) -> Self {
        Self { missing_field: Some(field), variants: &[] }
    }

    fn unknown_variant(_: &str, variants: &'static [&'static str]) -> Self {
        Self { missing_field: None, variants }
    }
}

const INSPECTED: &str = "the type is only being inspected";
const NEWTYPES_MAX: u8 = 32;
