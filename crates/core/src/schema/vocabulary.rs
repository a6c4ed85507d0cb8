//! A description of a command type, which the members of a cluster send to each other.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use super::author::{name, put_names};
use super::{Schema, field_of};
use crate::wire::{Error, Reader};

/// The fields, variants and values that one program's command type can decode.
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
    /// The IDs of the struct's fields that are known to have no default.
    pub required: Vec<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ShapeKind {
    /// A type without names, or one whose names serde hides.
    #[default]
    Any,
    /// One child stands for all elements. A tuple has a child for each.
    Sequence,
    /// The children are the key and the value.
    Map,
    Struct,
    Enum,
    /// An enum that accepts any name, because it has a `#[serde(other)]` variant.
    OpenEnum,
    /// An enum with `#[serde(tag)]`. The first name is the tag's, and the others are the variants'.
    TaggedEnum,
    /// The child is the content.
    Option,
    /// The content of a variant without data.
    Unit,
    /// A value without parts. The previous release takes it for `Any`.
    Scalar(Scalar),
}

/// The type of a value without parts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Scalar {
    Bool,
    Char,
    Text,
    Bytes,
    F32,
    F64,
    /// An integer of this many bits.
    Unsigned(u8),
    Signed(u8),
}

/// A kind is encoded as its position here.
const KINDS: [ShapeKind; 25] = [
    ShapeKind::Any,
    ShapeKind::Sequence,
    ShapeKind::Map,
    ShapeKind::Struct,
    ShapeKind::Enum,
    ShapeKind::OpenEnum,
    ShapeKind::TaggedEnum,
    ShapeKind::Option,
    ShapeKind::Unit,
    ShapeKind::Scalar(Scalar::Bool),
    ShapeKind::Scalar(Scalar::Char),
    ShapeKind::Scalar(Scalar::Text),
    ShapeKind::Scalar(Scalar::Bytes),
    ShapeKind::Scalar(Scalar::F32),
    ShapeKind::Scalar(Scalar::F64),
    ShapeKind::Scalar(Scalar::Unsigned(8)),
    ShapeKind::Scalar(Scalar::Unsigned(16)),
    ShapeKind::Scalar(Scalar::Unsigned(32)),
    ShapeKind::Scalar(Scalar::Unsigned(64)),
    ShapeKind::Scalar(Scalar::Unsigned(128)),
    ShapeKind::Scalar(Scalar::Signed(8)),
    ShapeKind::Scalar(Scalar::Signed(16)),
    ShapeKind::Scalar(Scalar::Signed(32)),
    ShapeKind::Scalar(Scalar::Signed(64)),
    ShapeKind::Scalar(Scalar::Signed(128)),
];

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
    /// The command lacks a field that has no default in the type.
    MissingField(String),
    /// The type cannot hold the command's value in the field or variant with this name. The name is empty for
    /// a value that is in neither.
    WrongType(String),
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
        let mut vocabulary = Self { version, is_exact: schema.is_exact, removed, shapes };
        if vocabulary.hides_scalars() {
            // A scalar that no type refers to tells this release from the previous one. The first shape stays the
            // command's.
            let unused = Shape { kind: ShapeKind::Scalar(Scalar::Bool), ..Shape::default() };
            vocabulary.shapes.extend([Shape::default(), unused]);
        }
        vocabulary
    }

    /// Whether it is from the previous release, which gives a scalar no shape.
    pub fn hides_scalars(&self) -> bool {
        !self.shapes.iter().any(|shape| matches!(shape.kind, ShapeKind::Scalar(_)))
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::from(self.version.to_le_bytes());
        out.push(self.is_exact.into());
        put_names(&mut out, self.removed.iter());
        out.extend((self.shapes.len() as u32).to_le_bytes());
        for shape in &self.shapes {
            out.push(KINDS.iter().position(|kind| *kind == shape.kind).unwrap_or_default() as u8);
            put_names(&mut out, shape.names.iter());
            put_numbers(&mut out, &shape.children);
            // The previous release reads one number for each name, and ignores the rest.
            put_numbers(&mut out, &[&shape.field_ids[..], &shape.required].concat());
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
    // A later release may describe more kinds.
    let kind = KINDS.get(usize::from(reader.u8()?)).copied().unwrap_or_default();
    let names: Vec<String> = reader.list(name)?;
    let children = reader.list(Reader::u32)?;
    let mut field_ids: Vec<u32> = reader.list(Reader::u32)?;
    let required = field_ids.split_off(names.len().min(field_ids.len()));
    Ok(Shape { kind, names, children, field_ids, required })
}
