//! Turns serde's data model into tokens.

use std::collections::BTreeMap;

use quorate_core::internal::Scratch;
use serde::ser::{self, Serialize, Serializer};

use super::collections::collection_name;
use super::error::{Depth, Error, Result};
use super::notes::{Note, Notes, is_tag};
use super::token::{self, NEWTYPE, Writer};

/// How often `skip_serializing_if` has left out each field.
pub(super) type Skipped = BTreeMap<&'static str, u64>;

/// A shorter tuple does not repay the header of a run.
const RUN_TUPLE_MIN: usize = 3;

pub(super) fn encode<T: Serialize + ?Sized>(value: &T, depth_max: usize) -> Result<Scratch> {
    Encoder::new(depth_max).finish(value)
}

/// An encoding for comparisons, in which the items of maps and sets are sorted.
pub(super) fn sorted<T: Serialize + ?Sized>(value: &T, depth_max: usize) -> Result<Scratch> {
    Encoder { sorts: true, ..Encoder::new(depth_max) }.finish(value)
}

/// An encoding with what serde has said about the value.
pub(super) struct Noted {
    pub(super) bytes: Scratch,
    pub(super) skipped: Skipped,
    pub(super) notes: Notes,
}

/// Takes no notes, which would cost memory for each struct.
pub(super) fn with_skipped<T: Serialize>(value: &T, depth_max: usize) -> Result<Noted> {
    noted(value, depth_max, None)
}

pub(super) fn with_notes<T: Serialize>(value: &T, depth_max: usize) -> Result<Noted> {
    noted(value, depth_max, Some(Notes::new()))
}

fn noted<T: Serialize>(value: &T, depth_max: usize, notes: Option<Notes>) -> Result<Noted> {
    let mut encoder = Encoder { skipped: Some(Skipped::new()), notes, ..Encoder::new(depth_max) };
    value.serialize(&mut encoder)?;
    encoder.depth.finish()?;
    Ok(Noted {
        bytes: encoder.writer.finish(),
        skipped: encoder.skipped.unwrap_or_default(),
        notes: encoder.notes.unwrap_or_default(),
    })
}

struct Encoder {
    writer: Writer<'static>,
    depth: Depth,
    /// Items must then be movable, so there are no runs and no interned names.
    sorts: bool,
    /// The offset of the value of a [`NEWTYPE`] field that is being written, or zero.
    content_at: usize,
    skipped: Option<Skipped>,
    notes: Option<Notes>,
}

impl Encoder {
    #[inline]
    fn new(depth_max: usize) -> Self {
        Self {
            writer: Writer::new(),
            depth: Depth::new(depth_max),
            sorts: false,
            content_at: 0,
            skipped: None,
            notes: None,
        }
    }

    fn finish<T: Serialize + ?Sized>(mut self, value: &T) -> Result<Scratch> {
        value.serialize(&mut self)?;
        self.depth.finish()?;
        Ok(self.writer.finish())
    }

    #[inline]
    fn name(&mut self, name: &'static str) {
        if self.sorts { self.writer.text(name) } else { self.writer.name(name) }
    }

    /// Describes the value that is written next.
    #[cold]
    fn note(&mut self, note: Note) {
        if let Some(notes) = &mut self.notes {
            notes.insert(self.writer.offset(), note);
        }
    }

    #[inline]
    fn note_if_tag<T: ?Sized>(&mut self) {
        if self.notes.is_some() && is_tag::<T>() {
            self.note(Note::Tag);
        }
    }

    #[inline]
    fn open_tuple(&mut self, levels: usize, runs: bool) -> Result<Compound<'_>> {
        if self.notes.is_some() {
            self.note(Note::Tuple);
        }
        self.open(token::SEQUENCE, levels, runs)
    }

    #[inline]
    fn open_struct(&mut self, name: &'static str, levels: usize) -> Result<Compound<'_>> {
        if self.notes.is_some() {
            self.note(Note::Struct { name, skipped: Vec::new() });
        }
        self.open(token::MAP, levels, false)
    }

    #[inline]
    fn tag(&mut self, tag: u8) -> Result<()> {
        self.writer.tag(tag);
        Ok(())
    }

    fn nested<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        self.depth.enter()?;
        value.serialize(&mut *self)?;
        self.depth.leave(1);
        Ok(())
    }

    fn variant(&mut self, name: &'static str) {
        self.writer.tag(token::VARIANT);
        self.name(name);
    }

    #[inline]
    fn open(&mut self, tag: u8, levels: usize, runs: bool) -> Result<Compound<'_>> {
        for _ in 0..levels {
            self.depth.enter()?;
        }
        let at = self.writer.offset();
        self.writer.tag(tag);
        Ok(Compound {
            at,
            runs: runs && !self.sorts,
            encoder: self,
            levels,
            starts: Vec::new(),
            is_newtype: false,
        })
    }
}

macro_rules! integers {
    ($run:ident, $write:ident: $($method:ident $type:ty),*) => {$(
        #[inline]
        fn $method(self, number: $type) -> Result<()> {
            if !self.writer.run(token::$run + size_of::<$type>().ilog2() as u8, number.to_le_bytes()) {
                self.writer.$write(number.into());
            }
            Ok(())
        }
    )*};
}

impl<'a> Serializer for &'a mut Encoder {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Compound<'a>;
    type SerializeTuple = Compound<'a>;
    type SerializeTupleStruct = Compound<'a>;
    type SerializeTupleVariant = Compound<'a>;
    type SerializeMap = Compound<'a>;
    type SerializeStruct = Compound<'a>;
    type SerializeStructVariant = Compound<'a>;

    integers!(RUN_UNSIGNED, unsigned:
        serialize_u8 u8, serialize_u16 u16, serialize_u32 u32, serialize_u64 u64, serialize_u128 u128);
    integers!(RUN_SIGNED, signed:
        serialize_i8 i8, serialize_i16 i16, serialize_i32 i32, serialize_i64 i64, serialize_i128 i128);

    fn serialize_f32(self, number: f32) -> Result<()> {
        if !self.writer.run(token::RUN_F32, number.to_le_bytes()) {
            self.writer.tagged(token::F32, &number.to_le_bytes());
        }
        Ok(())
    }

    fn serialize_f64(self, number: f64) -> Result<()> {
        if !self.writer.run(token::RUN_F64, number.to_le_bytes()) {
            self.writer.tagged(token::F64, &number.to_le_bytes());
        }
        Ok(())
    }

    fn serialize_bool(self, value: bool) -> Result<()> {
        self.tag(if value { token::TRUE } else { token::FALSE })
    }

    fn serialize_char(self, value: char) -> Result<()> {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    #[inline]
    fn serialize_str(self, text: &str) -> Result<()> {
        self.writer.text(text);
        Ok(())
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<()> {
        self.writer.bytes(bytes);
        Ok(())
    }

    fn serialize_none(self) -> Result<()> {
        self.tag(token::NONE)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<()> {
        self.writer.tag(token::SOME);
        self.nested(value)
    }

    fn serialize_unit(self) -> Result<()> {
        self.tag(token::UNIT)
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<()> {
        self.tag(token::UNIT)
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, name: &'static str) -> Result<()> {
        self.name(name);
        Ok(())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<()> {
        self.nested(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        name: &'static str,
        value: &T,
    ) -> Result<()> {
        self.variant(name);
        self.nested(value).map_err(|error| error.within(name))
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<()> {
        let is_set = |name: &str| name.ends_with("Set") || name == "BinaryHeap";
        let sorts = self.sorts && is_set(collection_name::<I>());
        if self.notes.is_some() && is_set(collection_name::<I>()) {
            self.note(Note::Set);
        }
        let mut compound = self.open(token::SEQUENCE, 1, true)?;
        for item in items {
            compound.start_item(sorts);
            compound.item(&item)?;
        }
        compound.close()
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Compound<'a>> {
        self.open(token::SEQUENCE, 1, true)
    }

    fn serialize_tuple(self, len: usize) -> Result<Compound<'a>> {
        self.open_tuple(1, len >= RUN_TUPLE_MIN)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Compound<'a>> {
        self.open_tuple(1, false)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Compound<'a>> {
        self.variant(name);
        self.open_tuple(2, false)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Compound<'a>> {
        self.open(token::MAP, 1, false)
    }

    fn serialize_struct(self, name: &'static str, len: usize) -> Result<Compound<'a>> {
        Ok(Compound { is_newtype: len == 1, ..self.open_struct(name, 1)? })
    }

    fn serialize_struct_variant(
        self,
        enum_name: &'static str,
        _: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Compound<'a>> {
        self.variant(name);
        self.open_struct(enum_name, 2)
    }
}

/// An open sequence or map.
struct Compound<'a> {
    encoder: &'a mut Encoder,
    /// The offset of its first byte.
    at: usize,
    levels: usize,
    runs: bool,
    /// The offsets of the items that are to be sorted.
    starts: Vec<usize>,
    /// Whether it is a struct that is stored as its only field. That field's name decides.
    is_newtype: bool,
}

impl Compound<'_> {
    #[inline]
    fn start_item(&mut self, sorts: bool) {
        if sorts {
            self.starts.push(self.encoder.writer.offset());
        }
    }

    #[inline]
    fn item<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        if self.runs {
            self.encoder.writer.allow_run();
        }
        value.serialize(&mut *self.encoder)
    }

    fn note_skipped(&mut self, name: &'static str) {
        if let Some(skipped) = &mut self.encoder.skipped {
            *skipped.entry(name).or_default() += 1;
        }
        let note = self.encoder.notes.as_mut().and_then(|notes| notes.get_mut(&self.at));
        if let Some(Note::Struct { skipped, .. }) = note {
            skipped.push(name);
        }
    }

    /// Starts a [`NEWTYPE`] field.
    fn start_content(&mut self) -> Result<()> {
        let encoder = &mut *self.encoder;
        if encoder.writer.has_opened_struct_at(encoder.content_at) {
            return Err(Error::new("a `(newtype)` field cannot hold a struct that has one too"));
        }
        if self.is_newtype {
            encoder.writer.untag();
            if let Some(notes) = &mut encoder.notes {
                notes.remove(&self.at);
            }
        } else {
            encoder.name(NEWTYPE);
        }
        encoder.content_at = encoder.writer.offset();
        Ok(())
    }

    #[inline]
    fn close(self) -> Result<()> {
        if !self.starts.is_empty() {
            self.encoder.writer.sort(&self.starts);
        }
        self.encoder.depth.leave(self.levels);
        self.encoder.content_at = 0;
        if self.is_newtype { Ok(()) } else { self.encoder.tag(token::END) }
    }
}

macro_rules! unnamed {
    ($($trait:ident $method:ident),*) => {$(
        impl ser::$trait for Compound<'_> {
            type Ok = ();
            type Error = Error;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
                self.item(value)
            }

            fn end(self) -> Result<()> {
                self.close()
            }
        }
    )*};
}

unnamed!(SerializeSeq serialize_element, SerializeTuple serialize_element);
unnamed!(SerializeTupleStruct serialize_field, SerializeTupleVariant serialize_field);

impl ser::SerializeMap for Compound<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.start_item(self.encoder.sorts);
        self.item(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        self.encoder.note_if_tag::<T>();
        self.item(value)
    }

    fn end(self) -> Result<()> {
        self.close()
    }
}

macro_rules! named {
    ($($trait:ident)*) => {$(
        impl ser::$trait for Compound<'_> {
            type Ok = ();
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<()> {
                if name == NEWTYPE {
                    self.start_content()?;
                } else {
                    self.is_newtype = false;
                    self.encoder.name(name);
                }
                self.encoder.note_if_tag::<T>();
                value.serialize(&mut *self.encoder).map_err(|error| error.within(name))
            }

            #[inline]
            fn skip_field(&mut self, name: &'static str) -> Result<()> {
                if self.encoder.skipped.is_some() {
                    self.note_skipped(name);
                }
                Ok(())
            }

            fn end(self) -> Result<()> {
                self.close()
            }
        }
    )*};
}

named!(SerializeStruct SerializeStructVariant);
