//! A deserializer wrapper for untrusted input. It rejects collections of zero-sized values and bounds
//! preallocation and nesting depth.

use std::cell::Cell;
use std::fmt;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor,
};

/// The state of one decoding.
pub(crate) struct DecodeState {
    /// Counts values that consumed input. An unchanged count means that no byte was read.
    read: Cell<u64>,
    depth: Cell<usize>,
    pub(crate) depth_max: usize,
    /// The input length, an upper bound on the length of any collection.
    len: usize,
    /// Set before each value is read.
    pub(crate) mode: Cell<Mode>,
}

/// How to interpret the next byte when checking for overlong varints.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mode {
    /// A raw byte.
    Byte,
    /// The first byte of a varint.
    Varint,
    #[cfg_attr(not(feature = "postcard"), expect(dead_code, reason = "only postcard looks at single bytes"))]
    /// A continuation byte of a varint.
    VarintContinuation,
}

impl DecodeState {
    pub(crate) fn new(len: usize) -> Self {
        Self {
            read: Cell::new(0),
            depth: Cell::new(0),
            depth_max: DEPTH_MAX,
            len,
            mode: Cell::new(Mode::Varint),
        }
    }

    fn begin_value(&self, mode: Mode) {
        self.read.set(self.read.get() + 1);
        self.mode.set(mode);
    }

    /// Increases the nesting depth until the returned guard is dropped.
    fn deeper<E: Error>(&self) -> Result<Level<'_>, E> {
        if self.depth.get() >= self.depth_max {
            return Err(E::custom(format_args!("more than {} levels of nesting", self.depth_max)));
        }
        self.depth.set(self.depth.get() + 1);
        Ok(Level(&self.depth))
    }
}

struct Level<'w>(&'w Cell<usize>);

impl Drop for Level<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

/// Applies the limits to a serde deserializer, visitor or accessor.
pub(crate) struct Guard<'w, T> {
    inner: T,
    state: &'w DecodeState,
}

impl<'w, T> Guard<'w, T> {
    #[inline]
    pub(crate) fn new(inner: T, state: &'w DecodeState) -> Self {
        Self { inner, state }
    }
}

macro_rules! values {
    ($($method:ident $mode:ident),* $(,)?) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
            self.state.begin_value(Mode::$mode);
            self.inner.$method(Guard::new(visitor, self.state))
        })*
    };
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Guard<'_, D> {
    type Error = D::Error;

    values! {
        deserialize_any Varint, deserialize_bool Byte, deserialize_i8 Byte, deserialize_i16 Varint,
        deserialize_i32 Varint, deserialize_i64 Varint, deserialize_i128 Varint, deserialize_u8 Byte,
        deserialize_u16 Varint, deserialize_u32 Varint, deserialize_u64 Varint, deserialize_u128 Varint,
        deserialize_f32 Byte, deserialize_f64 Byte, deserialize_char Varint, deserialize_str Varint,
        deserialize_bytes Varint,
        deserialize_option Byte, deserialize_seq Varint, deserialize_map Varint,
        deserialize_identifier Varint, deserialize_ignored_any Varint,
    }

    // For owned values, bincode allocates the declared length before checking that the input is that long.
    // Borrowed values are checked first and then copied by the visitor.

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.inner.deserialize_unit(Guard::new(visitor, self.state))
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.inner.deserialize_unit_struct(name, Guard::new(visitor, self.state))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.inner.deserialize_newtype_struct(name, Guard::new(visitor, self.state))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, D::Error> {
        self.inner.deserialize_tuple(len, Fixed { inner: visitor, state: self.state })
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.inner.deserialize_tuple_struct(name, len, Fixed { inner: visitor, state: self.state })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.inner.deserialize_struct(name, fields, Fixed { inner: visitor, state: self.state })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.state.begin_value(Mode::Varint);
        self.inner.deserialize_enum(name, variants, Guard::new(visitor, self.state))
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

macro_rules! visits {
    ($($method:ident $type:ty),* $(,)?) => {
        $(fn $method<E: Error>(self, value: $type) -> Result<V::Value, E> {
            self.inner.$method(value)
        })*
    };
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Guard<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    visits! {
        visit_bool bool, visit_i8 i8, visit_i16 i16, visit_i32 i32, visit_i64 i64, visit_i128 i128, visit_u8 u8,
        visit_u16 u16, visit_u32 u32, visit_u64 u64, visit_u128 u128, visit_f32 f32, visit_f64 f64,
        visit_char char, visit_str &str, visit_borrowed_str &'de str, visit_string String, visit_bytes &[u8],
        visit_borrowed_bytes &'de [u8], visit_byte_buf Vec<u8>,
    }

    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_none()
    }

    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_unit()
    }

    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<V::Value, D::Error> {
        let _level = self.state.deeper()?;
        self.inner.visit_some(Guard::new(inner, self.state))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, inner: D) -> Result<V::Value, D::Error> {
        let _level = self.state.deeper()?;
        self.inner.visit_newtype_struct(Guard::new(inner, self.state))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, inner: A) -> Result<V::Value, A::Error> {
        let _level = self.state.deeper()?;
        self.inner.visit_seq(Guard::new(inner, self.state))
    }

    fn visit_map<A: MapAccess<'de>>(self, inner: A) -> Result<V::Value, A::Error> {
        let _level = self.state.deeper()?;
        self.inner.visit_map(Guard::new(inner, self.state))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, inner: A) -> Result<V::Value, A::Error> {
        let _level = self.state.deeper()?;
        self.inner.visit_enum(Guard::new(inner, self.state))
    }
}

impl<'de, T: DeserializeSeed<'de>> DeserializeSeed<'de> for Guard<'_, T> {
    type Value = T::Value;

    fn deserialize<D: Deserializer<'de>>(self, inner: D) -> Result<T::Value, D::Error> {
        self.inner.deserialize(Guard::new(inner, self.state))
    }
}

/// Rejects a collection element that consumed no input.
fn element<T, E: Error>(state: &DecodeState, read: u64, element: Option<T>) -> Result<Option<T>, E> {
    if element.is_some() && state.read.get() == read {
        return Err(E::custom("collections of zero-sized values are not supported"));
    }
    Ok(element)
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Guard<'_, A> {
    type Error = A::Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, A::Error> {
        let read = self.state.read.get();
        element(self.state, read, self.inner.next_element_seed(Guard::new(seed, self.state))?)
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint().map(|hint| hint.min(self.state.len))
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Guard<'_, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        let read = self.state.read.get();
        element(self.state, read, self.inner.next_key_seed(Guard::new(seed, self.state))?)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, A::Error> {
        self.inner.next_value_seed(Guard::new(seed, self.state))
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint().map(|hint| hint.min(self.state.len))
    }
}

impl<'de, 'w, A: EnumAccess<'de>> EnumAccess<'de> for Guard<'w, A> {
    type Error = A::Error;
    type Variant = Guard<'w, A::Variant>;

    fn variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<(T::Value, Self::Variant), A::Error> {
        let (value, variant) = self.inner.variant_seed(seed)?;
        Ok((value, Guard::new(variant, self.state)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Guard<'_, A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.inner.unit_variant()
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, A::Error> {
        self.inner.newtype_variant_seed(Guard::new(seed, self.state))
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, A::Error> {
        self.inner.tuple_variant(len, Fixed { inner: visitor, state: self.state })
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, A::Error> {
        self.inner.struct_variant(fields, Fixed { inner: visitor, state: self.state })
    }
}

/// Visits a tuple or struct. The type fixes its length, so zero-sized fields are allowed.
struct Fixed<'w, T> {
    inner: T,
    state: &'w DecodeState,
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Fixed<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, inner: A) -> Result<V::Value, A::Error> {
        let _level = self.state.deeper()?;
        self.inner.visit_seq(Fixed { inner, state: self.state })
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Fixed<'_, A> {
    type Error = A::Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, A::Error> {
        self.inner.next_element_seed(Guard::new(seed, self.state))
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

/// Deep enough for real messages and far from a stack overflow.
pub(crate) const DEPTH_MAX: usize = 128;
