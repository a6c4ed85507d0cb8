//! Describes a type's fields and variants, and compares an encoded value with the description of another
//! program's type.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_core::schema::{Misfit, Shape, ShapeKind};

use super::error::{Depth, Error, Result};
use super::layout::{ASK_FOR_TAG, ASK_FOR_VARIANTS, Kind, Node};
use super::token::{END, NONE, Reader, Token, UNIT};
use super::{NEWTYPE, PREFIX, SelfDescribing};

/// A child that accepts any value.
const ANY: u32 = u32::MAX;
/// Bounds the size of a description. The outer types come first, and the rest accept any value.
const SHAPES_MAX: usize = 2048;

type Probe = fn(&[usize]) -> Node;

/// A type that is yet to be described.
struct Unvisited {
    path: Vec<usize>,
    /// The position of the shape that contains it.
    parent: Option<usize>,
}

pub(super) fn describe(probe: Probe) -> Vec<Shape> {
    let mut shapes = Vec::<Shape>::new();
    let mut positions = BTreeMap::new();
    let mut queue = VecDeque::from([Unvisited { path: Vec::new(), parent: None }]);
    while let Some(Unvisited { path, parent }) = queue.pop_front() {
        let node = probe(&path);
        let visitor = if node.is_unit_variant { Some("a unit variant") } else { node.visitor };
        let identity = visitor.map(|visitor| (visitor, node.names));
        let mut position = identity.and_then(|identity| positions.get(&identity).copied());
        if position.is_none() && shapes.len() < SHAPES_MAX {
            if let Some(shape) = shape_of(probe, &path, node) {
                position = Some(shapes.len() as u32);
                positions.extend(identity.zip(position));
                for child in 0..node.children {
                    queue.push_back(Unvisited { path: below(&path, child), parent: Some(shapes.len()) });
                }
                shapes.push(shape);
            }
        }
        // The queue keeps a parent's children in order.
        if let Some(parent) = parent {
            let parent = &mut shapes[parent];
            parent.children.push(position.unwrap_or(ANY));
            parent.scalars.push(node.scalar);
            if parent.kind == ShapeKind::Struct {
                parent.field_ids.push(node.field_id);
            }
        }
    }
    for shape in &mut shapes {
        // The IDs depend on the compiler, so each becomes the position of its first name.
        let ids = std::mem::take(&mut shape.field_ids);
        shape.field_ids =
            ids.iter().map(|id| ids.iter().take_while(|other| *other != id).count() as u32).collect();
    }
    shapes
}

/// The shape without its children, or `None` for a type that shows no names.
fn shape_of(probe: Probe, path: &[usize], node: Node) -> Option<Shape> {
    let mut names = node.names.to_vec();
    let kind = match node.kind {
        Kind::Scalar if node.is_unit_variant => ShapeKind::Unit,
        Kind::Scalar => return None,
        Kind::Option => ShapeKind::Option,
        Kind::Sequence => ShapeKind::Sequence,
        Kind::Map => ShapeKind::Map,
        Kind::Struct => ShapeKind::Struct,
        // The child after the last variant has a name that no variant has.
        Kind::Enum if probe(&below(path, node.children)).kind == Kind::Hidden => ShapeKind::Enum,
        Kind::Enum => ShapeKind::OpenEnum,
        Kind::Hidden => {
            let tag = probe(&below(path, ASK_FOR_TAG)).tag?;
            let variants = probe(&below(path, ASK_FOR_VARIANTS)).names;
            if variants.is_empty() {
                return None;
            }
            names = [&[tag], variants].concat();
            ShapeKind::TaggedEnum
        }
    };
    Some(Shape { kind, names: names.into_iter().map(String::from).collect(), ..Shape::default() })
}

fn below(path: &[usize], child: usize) -> Vec<usize> {
    [path, &[child]].concat()
}

/// It compares only names. A value of another kind than its shape, or in another encoding, has no misfits.
pub(super) fn misfits(bytes: &[u8], shapes: &[Shape]) -> BTreeSet<Misfit> {
    let Some(body) = bytes.strip_prefix(&PREFIX) else { return BTreeSet::new() };
    let depth = Depth::new(SelfDescribing::new().depth_max);
    let mut walk =
        Walk { reader: Reader::new(body), depth, shapes, is_in_key: false, misfits: BTreeSet::new() };
    // Malformed input ends the walk. The command's decoder reports that.
    let _ = walk.value(shapes.first());
    walk.misfits
}

struct Walk<'a> {
    reader: Reader<'a>,
    depth: Depth,
    shapes: &'a [Shape],
    /// A program drops no field from the key of a map, not even `None`.
    is_in_key: bool,
    misfits: BTreeSet<Misfit>,
}

impl<'a> Walk<'a> {
    /// Reads the next value. A shape of `None` accepts any value.
    fn value(&mut self, shape: Option<&'a Shape>) -> Result<()> {
        let token = self.reader.token()?;
        let shape = self.without_options(shape);
        if let Token::Text(name) = token {
            self.variant(shape, name);
        }
        if !matches!(token, Token::Some | Token::Variant | Token::Sequence | Token::Map) {
            return Ok(());
        }
        self.depth.enter()?;
        match token {
            Token::Some => self.value(shape)?,
            Token::Variant => {
                let name = self.name()?;
                let content = self.variant(shape, name);
                if !self.reader.skip(UNIT) {
                    if content.is_some_and(|content| content.kind == ShapeKind::Unit) {
                        self.misfits.insert(Misfit::UnknownContent(name.into()));
                    }
                    self.value(content)?;
                }
            }
            Token::Sequence => self.sequence(shape)?,
            _ => match shape {
                Some(shape) if shape.kind == ShapeKind::Struct && !is_former_newtype(shape) => {
                    self.fields(shape)?
                }
                Some(shape) if shape.kind == ShapeKind::TaggedEnum => self.tagged_enum(shape)?,
                _ => self.map(shape)?,
            },
        }
        self.depth.leave(1);
        Ok(())
    }

    /// The decoder reads `T` and `Some(T)` alike.
    fn without_options(&self, mut shape: Option<&'a Shape>) -> Option<&'a Shape> {
        // An option can contain itself.
        for _ in 0..=self.shapes.len() {
            match shape {
                Some(option) if option.kind == ShapeKind::Option => shape = self.child(option, 0),
                other => return other,
            }
        }
        None
    }

    /// Returns the shape of the variant's content.
    fn variant(&mut self, shape: Option<&'a Shape>, name: &str) -> Option<&'a Shape> {
        let shape = shape.filter(|shape| matches!(shape.kind, ShapeKind::Enum | ShapeKind::OpenEnum))?;
        let number = shape.names.iter().position(|known| known == name);
        if number.is_none() && shape.kind == ShapeKind::Enum {
            self.misfits.insert(Misfit::UnknownVariant(name.into()));
        }
        self.child(shape, number?)
    }

    fn sequence(&mut self, shape: Option<&'a Shape>) -> Result<()> {
        let shape = shape.filter(|shape| shape.kind == ShapeKind::Sequence);
        let mut number = 0;
        while !self.reader.skip(END) {
            let element =
                shape.and_then(|shape| self.child(shape, if shape.children.len() == 1 { 0 } else { number }));
            self.value(element)?;
            number += 1;
        }
        Ok(())
    }

    fn map(&mut self, shape: Option<&'a Shape>) -> Result<()> {
        let shape = shape.filter(|shape| shape.kind == ShapeKind::Map);
        while !self.reader.skip(END) {
            let was_in_key = std::mem::replace(&mut self.is_in_key, true);
            self.value(shape.and_then(|shape| self.child(shape, 0)))?;
            self.is_in_key = was_in_key;
            self.value(shape.and_then(|shape| self.child(shape, 1)))?;
        }
        Ok(())
    }

    fn fields(&mut self, shape: &'a Shape) -> Result<()> {
        let mut present = BTreeSet::<u32>::new();
        while !self.reader.skip(END) {
            let name = self.name()?;
            let number = shape.names.iter().position(|known| known == name);
            match number {
                Some(number) => present.extend(shape.field_ids.get(number)),
                // `None` is no value.
                None if !self.is_in_key && self.reader.skip(NONE) => continue,
                None => _ = self.misfits.insert(Misfit::UnknownField(name.into())),
            }
            self.value(number.and_then(|number| self.child(shape, number)))?;
        }
        for (name, id) in shape.names.iter().zip(&shape.field_ids) {
            if !present.contains(id) {
                self.misfits.insert(Misfit::AbsentField(name.clone()));
            }
        }
        Ok(())
    }

    /// Serde hides the fields of the variants.
    fn tagged_enum(&mut self, shape: &'a Shape) -> Result<()> {
        while !self.reader.skip(END) {
            let key = self.name()?;
            let Some((_, variants)) = shape.names.split_first().filter(|(tag, _)| *tag == key) else {
                self.value(None)?;
                continue;
            };
            let name = self.name()?;
            if !variants.iter().any(|known| known == name) {
                self.misfits.insert(Misfit::UnknownVariant(name.into()));
            }
        }
        Ok(())
    }

    fn name(&mut self) -> Result<&'a str> {
        match self.reader.token()? {
            Token::Text(name) => Ok(name),
            _ => Err(Error::new("a name is missing")),
        }
    }

    fn child(&self, shape: &Shape, number: usize) -> Option<&'a Shape> {
        self.shapes.get(*shape.children.get(number)? as usize)
    }
}

/// Such a struct also accepts the value of its first field alone.
fn is_former_newtype(shape: &Shape) -> bool {
    shape.names.first().is_some_and(|name| name == NEWTYPE)
}
