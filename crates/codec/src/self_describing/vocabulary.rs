//! Describes a type's fields, variants and values, and compares an encoded value with the description of
//! another program's type.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_core::schema::{Misfit, Scalar, Shape, ShapeKind};

use super::error::{Depth, Error, Result};
use super::layout::{ASK_FOR_MISSING, ASK_FOR_TAG, ASK_FOR_VARIANTS, Kind, Node};
use super::token::{END, NEWTYPE, NONE, PREFIX, Reader, Token, UNIT};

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
        let identity =
            (visitor.is_some() || node.scalar.is_some()).then_some((visitor, node.names, node.scalar));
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
        // Whether serde needs a hidden field can depend on another field's value, as with `tag` and `content`.
        shape.required.retain(|number| shape.children.get(*number as usize) != Some(&ANY));
        shape.required = shape
            .required
            .iter()
            .filter_map(|number| shape.field_ids.get(*number as usize))
            .copied()
            .collect();
    }
    shapes
}

/// The shape without its children, or `None` for a type that shows nothing about itself.
fn shape_of(probe: Probe, path: &[usize], node: Node) -> Option<Shape> {
    let mut names = node.names.to_vec();
    let mut required = Vec::new();
    let kind = match node.kind {
        Kind::Scalar if node.is_unit_variant => ShapeKind::Unit,
        Kind::Scalar => ShapeKind::Scalar(node.scalar?),
        Kind::Option => ShapeKind::Option,
        Kind::Sequence => ShapeKind::Sequence,
        Kind::Map => ShapeKind::Map,
        Kind::Struct => {
            required = required_fields(probe, path, node);
            ShapeKind::Struct
        }
        // The child after the last variant has a name that no variant has.
        Kind::Enum if probe(&below(path, node.children)).kind == Kind::Hidden => ShapeKind::Enum,
        Kind::Enum => ShapeKind::OpenEnum,
        Kind::Hidden => {
            let tag = probe(&below(path, ASK_FOR_TAG)).missing_field?;
            let variants = probe(&below(path, ASK_FOR_VARIANTS)).names;
            if variants.is_empty() {
                return None;
            }
            names = [&[tag], variants].concat();
            ShapeKind::TaggedEnum
        }
    };
    Some(Shape { kind, names: names.into_iter().map(String::from).collect(), required, ..Shape::default() })
}

/// The numbers of a struct's fields without a default. The struct names only the first field that it misses, so
/// the search ends at one for which no value can be made up.
fn required_fields(probe: Probe, path: &[usize], node: Node) -> Vec<u32> {
    let mut given = Vec::new();
    // A type may panic on a made-up value.
    if cfg!(panic = "abort") {
        return Vec::new();
    }
    while let Some(missing) = probe(&[path, &[ASK_FOR_MISSING], &given].concat()).missing_field {
        match node.names.iter().position(|name| *name == missing) {
            Some(number) if !given.contains(&number) => given.push(number),
            _ => break,
        }
    }
    given.into_iter().map(|number| number as u32).collect()
}

fn below(path: &[usize], child: usize) -> Vec<usize> {
    [path, &[child]].concat()
}

/// A value in another encoding has no misfits.
pub(super) fn misfits(bytes: &[u8], shapes: &[Shape], depth_max: usize) -> BTreeSet<Misfit> {
    let Some(body) = bytes.strip_prefix(&PREFIX) else { return BTreeSet::new() };
    let depth = Depth::new(depth_max);
    let mut walk = Walk {
        reader: Reader::new(body),
        depth,
        shapes,
        place: "",
        is_in_key: false,
        misfits: BTreeSet::new(),
    };
    // Malformed input ends the walk. The command's decoder reports that.
    let _ = walk.value(shapes.first());
    walk.misfits
}

struct Walk<'a> {
    reader: Reader<'a>,
    depth: Depth,
    shapes: &'a [Shape],
    /// The innermost field or variant around the next value.
    place: &'a str,
    /// A program drops no field from the key of a map, not even `None`.
    is_in_key: bool,
    misfits: BTreeSet<Misfit>,
}

impl<'a> Walk<'a> {
    /// Reads the next value. A shape of `None` accepts any value.
    fn value(&mut self, shape: Option<&'a Shape>) -> Result<()> {
        let token = self.reader.token()?;
        let is_option = shape.is_some_and(|shape| shape.kind == ShapeKind::Option);
        if is_option && matches!(token, Token::None | Token::Unit) {
            return Ok(());
        }
        let shape = self.without_options(shape);
        if shape.is_some_and(|shape| !may_hold(shape, token, self.reader.is_at_name())) {
            self.misfits.insert(Misfit::WrongType(self.place.into()));
        }
        if let Token::Text(name) = token {
            self.variant_without_data(shape, name);
        }
        if !matches!(token, Token::Some | Token::Variant | Token::Sequence | Token::Map) {
            return Ok(());
        }
        self.depth.enter()?;
        match token {
            // It may hold `None`, for an option inside an option.
            Token::Some if is_option && self.reader.skip(NONE) => {}
            Token::Some => self.value(shape)?,
            Token::Variant => {
                let name = self.name()?;
                let content = self.variant(shape, name);
                if !self.reader.skip(UNIT) {
                    if content.is_some_and(|content| content.kind == ShapeKind::Unit) {
                        self.misfits.insert(Misfit::UnknownContent(name.into()));
                    }
                    self.value_at(name, content)?;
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

    /// Reads the value of a field or variant.
    fn value_at(&mut self, place: &'a str, shape: Option<&'a Shape>) -> Result<()> {
        let outer = std::mem::replace(&mut self.place, place);
        self.value(shape)?;
        self.place = outer;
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

    /// Only a variant without data, or one whose fields all have defaults, can read a bare name.
    fn variant_without_data(&mut self, shape: Option<&'a Shape>, name: &str) {
        let Some(content) = self.variant(shape, name) else { return };
        let is_read = match content.kind {
            ShapeKind::Struct => content.required.is_empty(),
            ShapeKind::Unit | ShapeKind::Any => true,
            _ => false,
        };
        if !is_read {
            self.misfits.insert(Misfit::WrongType(name.into()));
        }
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
        // A tuple's defaults are not known, so a shorter tuple counts as a misfit too.
        if shape.is_some_and(|tuple| tuple.children.len() > 1 && number != tuple.children.len()) {
            self.misfits.insert(Misfit::WrongType(self.place.into()));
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
            self.value_at(name, number.and_then(|number| self.child(shape, number)))?;
        }
        for (name, id) in shape.names.iter().zip(&shape.field_ids) {
            if !present.contains(id) {
                self.misfits.insert(Misfit::AbsentField(name.clone()));
                if shape.required.contains(id) {
                    self.misfits.insert(Misfit::MissingField(name.clone()));
                }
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

/// Whether the decoder, or serde's own visitor, accepts a value that begins with this token.
fn may_hold(shape: &Shape, token: Token<'_>, is_before_name: bool) -> bool {
    match (shape.kind, token) {
        (_, Token::Some) => true,
        (ShapeKind::Scalar(scalar), _) => scalar_holds(scalar, token),
        (ShapeKind::Sequence, _) => matches!(token, Token::Sequence | Token::Bytes(_)),
        (ShapeKind::Struct, _) if is_former_newtype(shape) => true,
        (ShapeKind::Struct | ShapeKind::Map, _) => matches!(token, Token::Map),
        // A `serde_json::Value` writes a variant as a map, but the first field of a struct is no variant.
        (ShapeKind::Enum | ShapeKind::OpenEnum, Token::Map) => !is_before_name,
        (ShapeKind::Enum | ShapeKind::OpenEnum, _) => matches!(token, Token::Text(_) | Token::Variant),
        (ShapeKind::Any | ShapeKind::TaggedEnum | ShapeKind::Option | ShapeKind::Unit, _) => true,
    }
}

fn scalar_holds(scalar: Scalar, token: Token<'_>) -> bool {
    match (scalar, token) {
        (Scalar::Bool, Token::Bool(_))
        | (Scalar::Text, Token::Text(_))
        | (Scalar::Bytes, Token::Bytes(_) | Token::Text(_) | Token::Sequence)
        | (Scalar::F32 | Scalar::F64, Token::F32(_))
        | (Scalar::F64, Token::F64(_)) => true,
        (Scalar::Char, Token::Text(text)) => text.parse::<char>().is_ok(),
        (Scalar::Text, Token::Bytes(bytes)) => std::str::from_utf8(bytes).is_ok(),
        (Scalar::F32, Token::F64(number)) => f64::from(number as f32).to_bits() == number.to_bits(),
        (Scalar::Unsigned(bits), _) => {
            integer_bits(token).is_some_and(|(is_negative, used)| !is_negative && used <= bits.into())
        }
        (Scalar::Signed(bits), _) => integer_bits(token).is_some_and(|(_, used)| used < bits.into()),
        _ => false,
    }
}

/// Whether an integer is negative, and how many bits it needs besides its sign.
fn integer_bits(token: Token<'_>) -> Option<(bool, u32)> {
    let (is_negative, magnitude) = match token {
        Token::Unsigned(number) => (false, number.into()),
        Token::WideUnsigned(bytes) => (false, u128::from_le_bytes(bytes)),
        Token::Negative(number) => (true, !i128::from(number) as u128),
        Token::WideNegative(bytes) => (true, !u128::from_le_bytes(bytes)),
        _ => return None,
    };
    Some((is_negative, u128::BITS - magnitude.leading_zeros()))
}

/// Such a struct also accepts the value of its first field alone.
fn is_former_newtype(shape: &Shape) -> bool {
    shape.names.first().is_some_and(|name| name == NEWTYPE)
}
