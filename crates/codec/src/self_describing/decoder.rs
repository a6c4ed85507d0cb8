//! Turns tokens into serde's data model.
//!
//! The functions that recurse hold few locals, because a debug build gives each local its own place on the
//! stack.

mod access;

use quorate_core::schema::Dropped;
use serde::de::value::SeqDeserializer;
use serde::de::{Deserialize, Deserializer, Error as _, Expected, Visitor};

use self::access::{Fields, Items, Named, Variant, VariantEntry};
use super::error::{Depth, Error, Result};
use super::token::{self, NAME_MAX, NEWTYPE, Reader, Token};

pub(super) struct Decoded<T> {
    pub(super) value: T,
    /// The number of bytes that follow the value.
    pub(super) trailing: usize,
    pub(super) is_doubtful: bool,
}

pub(super) fn decode<'de, T: Deserialize<'de>>(
    input: &'de [u8],
    depth_max: usize,
    dropped: &mut Dropped,
) -> Result<Decoded<T>> {
    let mut decode_as = |in_order| {
        let mut decoder = Decoder::new(input, depth_max, Dropped::new(dropped.schema), in_order);
        let value = T::deserialize(&mut decoder)?;
        decoder.depth.finish()?;
        let trailing = decoder.reader.finish()?;
        // Only an attempt that succeeds adds its findings.
        dropped.has_removed_data |= decoder.dropped.has_removed_data;
        for field in &decoder.dropped.fields {
            dropped.note(field);
        }
        if !decoder.dropped.qualified_fields.is_empty() {
            dropped.qualified_fields = decoder.dropped.qualified_fields;
        }
        Ok(Decoded { value, trailing, is_doubtful: decoder.is_doubtful })
    };
    // A visitor that was written for bincode may accept a struct only as a sequence.
    decode_as(false).or_else(|error| decode_as(true).map_err(|_: Error| error))
}

struct Decoder<'de> {
    reader: Reader<'de>,
    depth: Depth,
    /// The last short string. Errors name it if it was a map key, as the fields of a struct with `flatten`
    /// are.
    text: &'de str,
    /// Whether structs are presented as sequences. Their stored names must then be the expected ones, in
    /// order.
    in_order: bool,
    dropped: Dropped,
    /// If the type has just ignored a value: whether that held data.
    ignored: Option<bool>,
    /// Whether serde has ignored an undeclared field, or has copied fields into a buffer from which it drops
    /// them unseen.
    is_doubtful: bool,
}

impl<'de> Decoder<'de> {
    #[inline]
    fn new(input: &'de [u8], depth_max: usize, dropped: Dropped, in_order: bool) -> Self {
        let reader = Reader::new(input);
        let depth = Depth::new(depth_max);
        Self { reader, depth, text: "", in_order, dropped, ignored: None, is_doubtful: false }
    }

    /// Reads a token, and enters the level that it opens. The caller leaves that level unless it fails.
    #[inline]
    fn token(&mut self) -> Result<Token<'de>> {
        let token = self.reader.token()?;
        match token {
            Token::Some | Token::Sequence | Token::Map | Token::Variant => self.depth.enter()?,
            Token::Text(text) if text.len() <= NAME_MAX => self.text = text,
            _ => {}
        }
        Ok(token)
    }

    /// Reads the token of a type that is no `Option`. A newer program may have stored it inside `Some`.
    #[inline]
    fn required(&mut self) -> Result<Token<'de>> {
        self.reader.skip(token::SOME);
        self.token()
    }

    fn name(&mut self) -> Result<&'de str> {
        match self.token()? {
            Token::Text(name) => Ok(name),
            other => Err(mismatch(other, &"the name of a field or variant")),
        }
    }

    #[inline]
    fn leave<T>(&mut self, result: &Result<T>) {
        self.depth.leave(result.is_ok().into());
    }

    /// Leaves a sequence or map whose visitor has returned.
    fn close(&mut self, ended: bool) -> Result<()> {
        if !ended && !self.reader.skip(token::END) {
            return Err(Error::new("the stored value has more elements than the type"));
        }
        self.depth.leave(1);
        Ok(())
    }

    fn some<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value> {
        let result = visitor.visit_some(&mut *self);
        self.leave(&result);
        result
    }

    fn sequence<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value> {
        let mut items = Items { decoder: self, ended: false, key: "" };
        let mut result = visitor.visit_seq(&mut items);
        items.close(&mut result);
        result
    }

    fn map<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value> {
        let mut items = Items { decoder: self, ended: false, key: "" };
        let mut result = visitor.visit_map(&mut items);
        items.close(&mut result);
        result
    }

    fn named<V: Visitor<'de>>(&mut self, name: &'static str, fields: usize, visitor: V) -> Result<V::Value> {
        let mut named = Named::new(self, name);
        let mut result = visitor.visit_map(&mut named);
        named.close(fields, &mut result);
        result
    }

    /// Presents a value as the first field of the struct that has replaced its newtype.
    fn newtype_as_struct<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value> {
        self.depth.enter()?;
        visitor.visit_map(&mut Named::newtype(self))
    }

    /// Skips a value, and returns whether it held data.
    fn skip(&mut self) -> Result<bool> {
        let mut has_data = false;
        match self.token()? {
            Token::Some => {
                self.skip()?;
                has_data = true;
            }
            Token::Variant => {
                self.name()?;
                self.skip()?;
                has_data = true;
            }
            Token::Sequence => {
                while !self.reader.skip(token::END) {
                    self.skip()?;
                    has_data = true;
                }
            }
            Token::Map => {
                while !self.reader.skip(token::END) {
                    // The keys of a map are data, unlike the names of a struct.
                    has_data |= !self.reader.is_at_name();
                    self.skip()?;
                    has_data |= self.skip()?;
                }
            }
            scalar => return Ok(!scalar.is_empty()),
        }
        self.depth.leave(1);
        Ok(has_data)
    }

    fn fields<V: Visitor<'de>>(&mut self, names: &'static [&'static str], visitor: V) -> Result<V::Value> {
        let mut fields = Fields { decoder: self, names };
        let value = visitor.visit_seq(&mut fields)?;
        fields.decoder.close(false).map(|()| value)
    }

    /// Presents a variant as a map with one entry, which is the form that serde's buffered content expects.
    fn variant_as_map<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value> {
        let name = self.name()?;
        visitor.visit_map(VariantEntry { decoder: self, name, key_read: false })
    }

    /// Reads the name of a variant that was stored as a map with one entry, as a `serde_json::Value` writes
    /// it back.
    #[cold]
    fn key_as_variant(&mut self) -> Result<&'de str> {
        // The first field of a struct is no variant.
        if self.reader.is_at_name() {
            return Err(Error::new(NOT_A_VARIANT));
        }
        self.name().map_err(|_| Error::new(NOT_A_VARIANT))
    }
}

#[cold]
fn mismatch(token: Token<'_>, expected: &dyn Expected) -> Error {
    Error::invalid_type(token.unexpected(), expected)
}

fn scalar<'de, V: Visitor<'de>>(token: Token<'de>, visitor: V) -> Result<V::Value> {
    match token {
        Token::Unit => visitor.visit_unit(),
        Token::Bool(value) => visitor.visit_bool(value),
        Token::Unsigned(number) => visitor.visit_u64(number),
        Token::Negative(number) => visitor.visit_i64(number),
        Token::WideUnsigned(bytes) => visitor.visit_u128(u128::from_le_bytes(bytes)),
        Token::WideNegative(bytes) => visitor.visit_i128(i128::from_le_bytes(bytes)),
        Token::F32(number) => visitor.visit_f32(number),
        Token::F64(number) => visitor.visit_f64(number),
        Token::Text(text) => visitor.visit_borrowed_str(text),
        Token::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
        Token::None => visitor.visit_none(),
        Token::Some | Token::Sequence | Token::Map | Token::Variant => Err(mismatch(token, &visitor)),
    }
}

/// Lets a `Vec<u8>` read what was stored as a byte string.
fn bytes_as_sequence<'de, V: Visitor<'de>>(token: Token<'de>, visitor: V) -> Result<V::Value> {
    match token {
        Token::Bytes(bytes) => SeqDeserializer::new(bytes.iter().copied()).deserialize_any(visitor),
        other => Err(mismatch(other, &visitor)),
    }
}

#[inline]
fn integer<N>(token: Token<'_>, expected: &dyn Expected) -> Result<N>
where
    N: TryFrom<u64> + TryFrom<i64> + TryFrom<u128> + TryFrom<i128>,
{
    let number = match token {
        Token::Unsigned(number) => N::try_from(number).ok(),
        Token::Negative(number) => N::try_from(number).ok(),
        Token::WideUnsigned(bytes) => N::try_from(u128::from_le_bytes(bytes)).ok(),
        Token::WideNegative(bytes) => N::try_from(i128::from_le_bytes(bytes)).ok(),
        other => return Err(mismatch(other, expected)),
    };
    number.ok_or_else(|| Error::invalid_value(token.unexpected(), expected))
}

// A hand-written visitor may implement only the method for the type that it asks for.
macro_rules! integers {
    ($($method:ident $visit:ident),*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            let number = integer(self.required()?, &visitor)?;
            visitor.$visit(number)
        }
    )*};
}

macro_rules! scalars {
    ($($method:ident),*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            self.reader.skip(token::SOME);
            self.deserialize_any(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Decoder<'de> {
    type Error = Error;

    serde::forward_to_deserialize_any!(unit unit_struct);

    scalars!(deserialize_bool, deserialize_str, deserialize_bytes);

    integers!(deserialize_u16 visit_u16, deserialize_u32 visit_u32, deserialize_u64 visit_u64);
    integers!(deserialize_i8 visit_i8, deserialize_i16 visit_i16, deserialize_i32 visit_i32);
    integers!(deserialize_i64 visit_i64, deserialize_u128 visit_u128, deserialize_i128 visit_i128);

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.token()? {
            Token::Some => self.some(visitor),
            Token::Sequence => self.sequence(visitor),
            Token::Map => {
                self.is_doubtful = true;
                self.map(visitor)
            }
            Token::Variant => self.variant_as_map(visitor),
            other => scalar(other, visitor),
        }
    }

    /// Only a struct with `flatten` asks for this.
    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.is_doubtful = true;
        self.deserialize_any(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.ignored = Some(self.skip()? || self.dropped.schema.is_exact());
        visitor.visit_unit()
    }

    #[inline]
    fn deserialize_u8<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let byte = match self.reader.run_byte() {
            Some(byte) => byte,
            None => integer(self.required()?, &visitor)?,
        };
        visitor.visit_u8(byte)
    }

    // Serde's own visitors would round an integer or an `f64`.
    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.required()? {
            Token::F32(number) => visitor.visit_f32(number),
            // A `serde_json::Value` writes an `f32` back as an `f64`.
            Token::F64(number) if f64::from(number as f32).to_bits() == number.to_bits() => {
                visitor.visit_f32(number as f32)
            }
            other => Err(mismatch(other, &visitor)),
        }
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.required()? {
            Token::F32(number) => visitor.visit_f64(number.into()),
            Token::F64(number) => visitor.visit_f64(number),
            other => Err(mismatch(other, &visitor)),
        }
    }

    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let token = self.required()?;
        match if let Token::Text(text) = token { text.parse().ok() } else { None } {
            Some(value) => visitor.visit_char(value),
            None => Err(mismatch(token, &visitor)),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.required()? {
            Token::Text(text) => visitor.visit_string(text.into()),
            other => scalar(other, visitor),
        }
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.required()? {
            Token::Bytes(bytes) => visitor.visit_byte_buf(bytes.into()),
            Token::Sequence => self.sequence(visitor),
            other => scalar(other, visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        // A `serde_json::Value` writes `None` back as a unit.
        if self.reader.skip(token::NONE) || self.reader.skip(token::UNIT) {
            return visitor.visit_none();
        }
        // The tag is optional, because many `serialize_with` functions write `Some(value)` as the bare value.
        self.reader.skip(token::SOME);
        self.depth.enter()?;
        self.some(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value> {
        self.depth.enter()?;
        let result = visitor.visit_newtype_struct(&mut *self);
        self.depth.leave(1);
        result
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.required()? {
            Token::Sequence => self.sequence(visitor),
            other => bytes_as_sequence(other, visitor),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.required()? {
            Token::Map => self.map(visitor),
            other => Err(mismatch(other, &visitor)),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        if fields.first() == Some(&NEWTYPE) && !self.reader.is_at_struct_with(NEWTYPE) {
            return self.newtype_as_struct(visitor);
        }
        match self.required()? {
            Token::Map if self.in_order => self.fields(fields, visitor),
            Token::Map => self.named(name, fields.len(), visitor),
            other => Err(mismatch(other, &visitor)),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        enum_name: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        let token = self.required()?;
        let name = match token {
            Token::Text(name) => name,
            Token::Variant => self.name()?,
            Token::Map => self.key_as_variant()?,
            other => return Err(mismatch(other, &visitor)),
        };
        let has_data = !matches!(token, Token::Text(_));
        let is_map = matches!(token, Token::Map);
        visitor.visit_enum(Variant { decoder: self, enum_name, name, has_data, is_map })
    }
}

const NOT_A_VARIANT: &str = "the stored value is a struct or map, but the type is an enum";
