//! Gives a visitor the parts of a sequence, map, struct or variant.

use serde::de::value::BorrowedStrDeserializer;
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess, Unexpected,
    VariantAccess, Visitor,
};

use super::{Decoder, NOT_A_VARIANT};
use crate::self_describing::error::{Error, Result};
use crate::self_describing::token::{self, NEWTYPE};

/// An open sequence or map.
pub(super) struct Items<'a, 'de> {
    pub(super) decoder: &'a mut Decoder<'de>,
    pub(super) ended: bool,
    pub(super) key: &'de str,
}

impl Items<'_, '_> {
    #[inline]
    fn has_ended(&mut self) -> bool {
        self.ended = self.ended || self.decoder.reader.skip(token::END);
        self.ended
    }

    pub(super) fn close<T>(self, result: &mut Result<T>) {
        if result.is_ok() {
            if let Err(error) = self.decoder.close(self.ended) {
                *result = Err(error);
            }
        }
    }
}

impl<'de> SeqAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if self.has_ended() { Ok(None) } else { seed.deserialize(&mut *self.decoder).map(Some) }
    }

    fn size_hint(&self) -> Option<usize> {
        self.decoder.reader.run_len()
    }
}

impl<'de> MapAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if self.has_ended() {
            return Ok(None);
        }
        self.decoder.text = "";
        let key = seed.deserialize(&mut *self.decoder);
        self.key = self.decoder.text;
        key.map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        seed.deserialize(&mut *self.decoder).map_err(|error| error.within(self.key))
    }
}

/// An open struct, which notes the fields that its type ignores.
///
/// It also stands in for a stored value that has become a struct, because a visitor is compiled again for
/// each type of map.
pub(super) struct Named<'a, 'de> {
    items: Items<'a, 'de>,
    /// The name of the struct, or of the enum whose variant it is.
    name: &'static str,
    /// Whether only the value of its `(newtype)` field was stored, without a name or an end.
    is_newtype: bool,
    /// Whether it was stored as a map, as a struct with `flatten` also is.
    is_map: bool,
    /// Whether the type has ignored a stored `(newtype)` field.
    has_ignored_content: bool,
    has_known_field: bool,
}

impl<'a, 'de> Named<'a, 'de> {
    #[inline]
    pub(super) fn new(decoder: &'a mut Decoder<'de>, name: &'static str) -> Self {
        let mut items = Items { decoder, ended: false, key: "" };
        let is_map = !items.decoder.reader.is_at_name() && !items.has_ended();
        Self { items, name, is_newtype: false, is_map, has_ignored_content: false, has_known_field: false }
    }

    /// A struct whose only field is the next value. It is not closed.
    pub(super) fn newtype(decoder: &'a mut Decoder<'de>) -> Self {
        let items = Items { decoder, ended: false, key: NEWTYPE };
        Self {
            items,
            name: "",
            is_newtype: true,
            is_map: false,
            has_ignored_content: false,
            has_known_field: false,
        }
    }

    /// A struct without fields, which lets a unit variant gain fields with defaults. It is not closed.
    fn empty(decoder: &'a mut Decoder<'de>) -> Self {
        let items = Items { decoder, ended: true, key: "" };
        Self {
            items,
            name: "",
            is_newtype: false,
            is_map: false,
            has_ignored_content: false,
            has_known_field: false,
        }
    }

    /// Moves to the next field, and returns whether there is one.
    #[inline]
    fn next_field(&mut self) -> Result<bool> {
        if self.is_newtype {
            let was_read = std::mem::replace(&mut self.items.ended, true);
            return Ok(!was_read);
        }
        if self.items.has_ended() {
            return Ok(false);
        }
        self.items.key = self.items.decoder.name()?;
        Ok(true)
    }

    /// Follows the attempt to decode a field's value.
    #[inline]
    fn end_field(&mut self, is_decoded: bool) {
        let Items { decoder, key, .. } = &mut self.items;
        if self.is_newtype {
            decoder.depth.leave(is_decoded.into());
            return;
        }
        self.has_ignored_content |= decoder.ignored.is_some() && *key == NEWTYPE;
        match decoder.ignored.take() {
            Some(true) => decoder.is_doubtful |= decoder.dropped.note_in(Some(self.name), key),
            Some(false) => decoder.is_doubtful |= !decoder.dropped.schema.declares(Some(self.name), key),
            None => self.has_known_field = true,
        }
    }

    /// The type has this many `fields`.
    pub(super) fn close<T>(self, fields: usize, result: &mut Result<T>) {
        if !self.has_known_field && fields > 0 && result.is_ok() {
            if self.is_map {
                *result = Err(Error::new(MAP_AS_STRUCT));
            } else if self.has_ignored_content {
                *result = Err(Error::new(STRUCT_AS_CONTENT));
            }
        }
        self.items.close(result);
    }
}

const MAP_AS_STRUCT: &str = "the stored value is a map, but the type is now a struct with none of its keys; if a newtype has \
                             become a struct, give its content's field `#[serde(rename = \"(newtype)\")]`";
const STRUCT_AS_CONTENT: &str =
    "the stored value is a struct with a `(newtype)` field, but the type has none of its fields";

impl<'de> MapAccess<'de> for Named<'_, 'de> {
    type Error = Error;

    /// Keys must be names. A derived visitor would take an integer for the position of a field.
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if !self.next_field()? {
            return Ok(None);
        }
        seed.deserialize(BorrowedStrDeserializer::new(self.items.key)).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        let value = self.items.next_value_seed(seed);
        self.end_field(value.is_ok());
        value
    }
}

/// The values of a struct that has exactly these fields left.
pub(super) struct Fields<'a, 'de> {
    pub(super) decoder: &'a mut Decoder<'de>,
    pub(super) names: &'static [&'static str],
}

impl<'de> SeqAccess<'de> for Fields<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        let stored = self.decoder.name()?;
        let Some((_, rest)) = self.names.split_first().filter(|(name, _)| **name == stored) else {
            return Err(Error::new("the stored fields differ from the type's"));
        };
        self.names = rest;
        seed.deserialize(&mut *self.decoder).map(Some)
    }
}

pub(super) struct VariantEntry<'a, 'de> {
    pub(super) decoder: &'a mut Decoder<'de>,
    pub(super) name: &'de str,
    pub(super) key_read: bool,
}

impl<'de> MapAccess<'de> for VariantEntry<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if std::mem::replace(&mut self.key_read, true) {
            return Ok(None);
        }
        seed.deserialize(BorrowedStrDeserializer::new(self.name)).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        let variant =
            Variant { decoder: self.decoder, enum_name: "", name: self.name, has_data: true, is_map: false };
        variant.newtype_variant_seed(seed)
    }
}

pub(super) struct Variant<'a, 'de> {
    pub(super) decoder: &'a mut Decoder<'de>,
    pub(super) enum_name: &'static str,
    pub(super) name: &'de str,
    pub(super) has_data: bool,
    /// Whether it was stored as a map with one entry.
    pub(super) is_map: bool,
}

impl<'de> Variant<'_, 'de> {
    fn data<T>(self, read: impl FnOnce(&mut Decoder<'de>) -> Result<T>) -> Result<T> {
        if !self.has_data {
            return Err(
                Error::invalid_type(Unexpected::UnitVariant, &"a variant with data").within(self.name)
            );
        }
        let mut result = read(self.decoder);
        if self.is_map && result.is_ok() && !self.decoder.reader.skip(token::END) {
            result = Err(Error::new(NOT_A_VARIANT));
        }
        self.decoder.leave(&result);
        result.map_err(|error| error.within(self.name))
    }
}

impl<'de> EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self)> {
        Ok((seed.deserialize(BorrowedStrDeserializer::<Error>::new(self.name))?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<()> {
        if self.has_data { self.data(|decoder| <()>::deserialize(decoder)) } else { Ok(()) }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        self.data(|decoder| seed.deserialize(decoder))
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.data(|decoder| decoder.deserialize_seq(visitor))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        if !self.has_data {
            let value = visitor.visit_map(&mut Named::empty(self.decoder));
            return value.map_err(|error| error.within(self.name));
        }
        let enum_name = self.enum_name;
        self.data(|decoder| decoder.deserialize_struct(enum_name, fields, visitor))
    }
}
