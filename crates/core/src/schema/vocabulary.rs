//! A description of a command type, which the members of a cluster send to each other.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use super::author::{name, put_names};
use super::{Schema, field_of};
use crate::wire::{Error, Reader};

/// The fields and variants that one program's command type can decode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Vocabulary {
    /// The program's application version.
    pub version: u32,
    /// Whether the program's schema is exact.
    pub is_exact: bool,
    /// The fields that the program declares as removed.
    pub removed: BTreeSet<String>,
    /// The command type, and then the types inside it. Types may be recursive, so they refer to each other by
    /// position.
    pub shapes: Vec<Shape>,
}

/// One type of a [`Vocabulary`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Shape {
    pub kind: ShapeKind,
    /// The names of the fields or variants, aliases included.
    pub names: Vec<String>,
    /// The position of the type of each field, variant or element. A position without a shape stands for any
    /// value.
    pub children: Vec<u32>,
    /// For each name of a struct, a number that identifies its field. A field and its aliases have the same
    /// number.
    pub field_ids: Vec<u32>,
    /// For each child that is a scalar, what it holds, such as `integer`. A [`Vocabulary`] leaves this out.
    pub scalars: Vec<Option<&'static str>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ShapeKind {
    /// A type without names, or one whose names serde hides.
    #[default]
    Any = 0,
    /// One child stands for all elements. A tuple has a child for each.
    Sequence = 1,
    /// The children are the key and the value.
    Map = 2,
    Struct = 3,
    Enum = 4,
    /// An enum that accepts any name, because it has a `#[serde(other)]` variant.
    OpenEnum = 5,
    /// An enum with `#[serde(tag)]`. The first name is the tag's, and the others are the variants'.
    TaggedEnum = 6,
    /// The child is the content.
    Option = 7,
    /// The content of a variant without data.
    Unit = 8,
}

/// A difference between an encoded command and a [`Vocabulary`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Misfit {
    /// The command has a variant that the type lacks.
    UnknownVariant(String),
    /// The command has data in a variant that has none in the type.
    UnknownContent(String),
    /// The command has a value in a field that the type lacks.
    UnknownField(String),
    /// The type has a field that the command lacks.
    AbsentField(String),
}

impl Vocabulary {
    pub fn new(version: u32, schema: Schema, shapes: Vec<Shape>) -> Self {
        // A shape has no name, so each removal stands for the fields of that name in all structs.
        let removed = schema
            .removed
            .iter()
            .flat_map(|removal| [removal, field_of(removal)])
            .map(String::from)
            .collect();
        let shapes = shapes.into_iter().map(|shape| Shape { scalars: Vec::new(), ..shape }).collect();
        Self { version, is_exact: schema.is_exact, removed, shapes }
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::from(self.version.to_le_bytes());
        out.push(self.is_exact.into());
        put_names(&mut out, self.removed.iter());
        out.extend((self.shapes.len() as u32).to_le_bytes());
        for shape in &self.shapes {
            out.push(shape.kind as u8);
            put_names(&mut out, shape.names.iter());
            put_numbers(&mut out, &shape.children);
            put_numbers(&mut out, &shape.field_ids);
        }
        out
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let mut reader = Reader::new(bytes);
        let vocabulary = Self {
            version: reader.u32()?,
            is_exact: reader.flag("exact flag")?,
            removed: reader.list(name)?,
            shapes: reader.list(shape)?,
        };
        reader.finish()?;
        Ok(vocabulary)
    }
}

fn put_numbers(out: &mut Vec<u8>, numbers: &[u32]) {
    out.extend((numbers.len() as u32).to_le_bytes());
    for number in numbers {
        out.extend(number.to_le_bytes());
    }
}

fn shape(reader: &mut Reader<&[u8]>) -> Result<Shape, Error> {
    let kind = match reader.u8()? {
        1 => ShapeKind::Sequence,
        2 => ShapeKind::Map,
        3 => ShapeKind::Struct,
        4 => ShapeKind::Enum,
        5 => ShapeKind::OpenEnum,
        6 => ShapeKind::TaggedEnum,
        7 => ShapeKind::Option,
        8 => ShapeKind::Unit,
        // A later release may describe more kinds.
        _ => ShapeKind::Any,
    };
    Ok(Shape {
        kind,
        names: reader.list(name)?,
        children: reader.list(Reader::u32)?,
        field_ids: reader.list(Reader::u32)?,
        scalars: Vec::new(),
    })
}
