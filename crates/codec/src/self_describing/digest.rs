//! A hash of serde's data model. Replicas of different releases compare it, so every constant here is frozen.
//!
//! Each value is hashed bottom-up to a [`Digest`]. Ordered items are combined with [`chain`]. Fields, map
//! entries and the items of a set are summed, so that their order does not count. A struct leaves out its
//! empty fields, so that adding a field changes no digest until the field is set.

use std::any::type_name;
use std::fmt::{Display, Write};

use quorate_core::internal::splitmix;
use serde::ser::{self, Serialize, Serializer};
use xxhash_rust::xxh3::xxh3_64;

use super::collections::collection_name;
use super::error::{Depth, Error, Result};

pub(super) fn digest<T: Serialize + ?Sized>(value: &T, depth_max: usize) -> Result<u64> {
    let mut hasher = Hasher { depth: Depth::new(depth_max), text: String::new() };
    Ok(value.serialize(&mut hasher)?.hash)
}

/// Keeps values of different kinds apart.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Unit = 1,
    Bool = 2,
    Unsigned = 3,
    Negative = 4,
    Float = 5,
    Text = 6,
    Bytes = 7,
    None = 8,
    Some = 9,
    Variant = 10,
    Tuple = 11,
    List = 12,
    Set = 13,
    Map = 14,
}

#[derive(Clone, Copy)]
struct Digest {
    hash: u64,
    /// Whether the value is zero, `false`, `None` or without content. A struct leaves out such a field.
    empty: bool,
}

impl Digest {
    #[inline]
    fn new(kind: Kind, content: u64, empty: bool) -> Self {
        Self { hash: chain(kind as u64, content), empty }
    }

    #[inline]
    fn integer(kind: Kind, magnitude: u128) -> Self {
        let high = (magnitude >> 64) as u64;
        let low = magnitude as u64;
        let content = if high == 0 { low } else { chain(splitmix(high), low) };
        Self::new(kind, content, magnitude == 0)
    }

    #[inline]
    fn text(text: &str) -> Self {
        Self::new(Kind::Text, xxh3_64(text.as_bytes()), text.is_empty())
    }

    /// The digest of an enum variant that holds this value.
    fn in_variant(self, name: &str) -> Self {
        Self::new(Kind::Variant, chain(Self::text(name).hash, self.hash), false)
    }
}

/// Hashes an ordered pair.
#[inline]
fn chain(first: u64, second: u64) -> u64 {
    splitmix(first.wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ second)
}

/// Whether the order of a collection is known to be part of its value.
fn is_ordered<T>() -> bool {
    // Serde copies each sequence in a flattened enum into a `Vec` of this, whatever its type was.
    !type_name::<T>().ends_with("::content::Content>")
        && matches!(collection_name::<T>(), "[" | "Vec" | "VecDeque" | "LinkedList")
}

struct Hasher {
    depth: Depth,
    /// Reused for values that serialize through `Display`.
    text: String,
}

impl Hasher {
    /// Hashes a value that is one level deeper.
    fn nested<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<Digest> {
        self.depth.enter()?;
        let digest = value.serialize(&mut *self)?;
        self.depth.leave(1);
        Ok(digest)
    }

    fn open(&mut self, kind: Kind, variant: Option<&'static str>) -> Result<Compound<'_>> {
        self.depth.enter()?;
        // A variant is a level of its own around its fields.
        if variant.is_some() {
            self.depth.enter()?;
        }
        Ok(Compound { hasher: self, kind, variant, state: 0, key: 0, empty: true, flattened: false })
    }
}

/// Forwards narrow numbers to the widest type, so that the width of a number does not count.
macro_rules! widen {
    ($wide:ident: $($method:ident $type:ty),*) => {$(
        #[inline]
        fn $method(self, number: $type) -> Result<Digest> {
            self.$wide(number.into())
        }
    )*};
}

impl<'a> Serializer for &'a mut Hasher {
    type Ok = Digest;
    type Error = Error;
    type SerializeSeq = Compound<'a>;
    type SerializeTuple = Compound<'a>;
    type SerializeTupleStruct = Compound<'a>;
    type SerializeTupleVariant = Compound<'a>;
    type SerializeMap = Compound<'a>;
    type SerializeStruct = Compound<'a>;
    type SerializeStructVariant = Compound<'a>;

    widen!(serialize_u128: serialize_u8 u8, serialize_u16 u16, serialize_u32 u32, serialize_u64 u64);
    widen!(serialize_i128: serialize_i8 i8, serialize_i16 i16, serialize_i32 i32, serialize_i64 i64);
    widen!(serialize_f64: serialize_f32 f32);

    #[inline]
    fn serialize_u128(self, number: u128) -> Result<Digest> {
        Ok(Digest::integer(Kind::Unsigned, number))
    }

    #[inline]
    fn serialize_i128(self, number: i128) -> Result<Digest> {
        Ok(Digest::integer(if number < 0 { Kind::Negative } else { Kind::Unsigned }, number.unsigned_abs()))
    }

    fn serialize_f64(self, number: f64) -> Result<Digest> {
        // The bits of a computed NaN depend on the processor.
        let bits = if number.is_nan() { u64::MAX } else { number.to_bits() };
        Ok(Digest::new(Kind::Float, bits, bits == 0))
    }

    fn serialize_bool(self, value: bool) -> Result<Digest> {
        Ok(Digest::new(Kind::Bool, value.into(), !value))
    }

    fn serialize_char(self, value: char) -> Result<Digest> {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, text: &str) -> Result<Digest> {
        Ok(Digest::text(text))
    }

    fn collect_str<T: Display + ?Sized>(self, value: &T) -> Result<Digest> {
        self.text.clear();
        write!(self.text, "{value}").map_err(Error::new)?;
        Ok(Digest::text(&self.text))
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<Digest> {
        Ok(Digest::new(Kind::Bytes, xxh3_64(bytes), bytes.is_empty()))
    }

    fn serialize_none(self) -> Result<Digest> {
        Ok(Digest::new(Kind::None, 0, true))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Digest> {
        Ok(Digest::new(Kind::Some, self.nested(value)?.hash, false))
    }

    fn serialize_unit(self) -> Result<Digest> {
        Ok(Digest::new(Kind::Unit, 0, true))
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<Digest> {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, name: &'static str) -> Result<Digest> {
        self.serialize_str(name)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<Digest> {
        self.nested(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        name: &'static str,
        value: &T,
    ) -> Result<Digest> {
        Ok(self.nested(value).map_err(|error| error.within(name))?.in_variant(name))
    }

    // Serde's collections call this method, and only here is the collection's type known.
    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<Digest> {
        let mut compound = self.open(if is_ordered::<I>() { Kind::List } else { Kind::Set }, None)?;
        for item in items {
            compound.element(&item)?;
        }
        compound.close()
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Compound<'a>> {
        // The type is unknown, and its order may differ between replicas.
        self.open(Kind::Set, None)
    }

    fn serialize_tuple(self, _: usize) -> Result<Compound<'a>> {
        self.open(Kind::Tuple, None)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Compound<'a>> {
        self.open(Kind::Tuple, None)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Compound<'a>> {
        self.open(Kind::Tuple, Some(name))
    }

    fn serialize_map(self, len: Option<usize>) -> Result<Compound<'a>> {
        Ok(Compound { flattened: len.is_none(), ..self.open(Kind::Map, None)? })
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Compound<'a>> {
        self.open(Kind::Map, None)
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Compound<'a>> {
        self.open(Kind::Map, Some(name))
    }
}

/// An open sequence or map. Ordered items are chained, and unordered ones are summed.
struct Compound<'a> {
    hasher: &'a mut Hasher,
    kind: Kind,
    variant: Option<&'static str>,
    /// The combined hash of the items so far.
    state: u64,
    /// The hash of the key whose value is next.
    key: u64,
    empty: bool,
    /// The map has no declared length, as a struct with `flatten` has none.
    flattened: bool,
}

impl Compound<'_> {
    #[inline]
    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        let Digest { hash, empty } = value.serialize(&mut *self.hasher)?;
        self.state =
            if self.kind == Kind::Set { self.state.wrapping_add(hash) } else { chain(self.state, hash) };
        // A tuple of empty values is empty, but a collection with any item is not.
        self.empty &= empty && self.kind == Kind::Tuple;
        Ok(())
    }

    #[inline]
    fn entry(&mut self, key: u64, value: Digest) {
        self.state = self.state.wrapping_add(chain(key, value.hash));
        self.empty = false;
    }

    fn close(self) -> Result<Digest> {
        self.hasher.depth.leave(1 + usize::from(self.variant.is_some()));
        let digest = Digest::new(self.kind, self.state, self.empty);
        match self.variant {
            Some(name) => Ok(digest.in_variant(name)),
            None => Ok(digest),
        }
    }
}

/// Implements the serde traits whose items have no names.
macro_rules! unnamed {
    ($($trait:ident $method:ident),*) => {$(
        impl ser::$trait for Compound<'_> {
            type Ok = Digest;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
                self.element(value)
            }

            fn end(self) -> Result<Digest> {
                self.close()
            }
        }
    )*};
}

unnamed!(SerializeSeq serialize_element, SerializeTuple serialize_element);
unnamed!(SerializeTupleStruct serialize_field, SerializeTupleVariant serialize_field);

/// Implements the serde traits whose items are named fields.
macro_rules! named {
    ($($trait:ident)*) => {$(
        impl ser::$trait for Compound<'_> {
            type Ok = Digest;
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<()> {
                let value = value.serialize(&mut *self.hasher).map_err(|error| error.within(name))?;
                if !value.empty {
                    self.entry(Digest::text(name).hash, value);
                }
                Ok(())
            }

            fn end(self) -> Result<Digest> {
                self.close()
            }
        }
    )*};
}

named!(SerializeStruct SerializeStructVariant);

impl ser::SerializeMap for Compound<'_> {
    type Ok = Digest;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.key = key.serialize(&mut *self.hasher)?.hash;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        let value = value.serialize(&mut *self.hasher)?;
        self.entry(self.key, value);
        Ok(())
    }

    fn serialize_entry<K: Serialize + ?Sized, V: Serialize + ?Sized>(
        &mut self,
        key: &K,
        value: &V,
    ) -> Result<()> {
        self.serialize_key(key)?;
        let value = value.serialize(&mut *self.hasher)?;
        // The fields of a struct with `flatten` have `str` keys. The keys of a real map have a sized type.
        let is_empty_field = value.empty && self.flattened && type_name::<K>() == "str";
        if !is_empty_field {
            self.entry(self.key, value);
        }
        Ok(())
    }

    fn end(self) -> Result<Digest> {
        self.close()
    }
}
