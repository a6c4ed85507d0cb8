//! Describes a service's command type, so that the status can compare the nodes' programs.

use std::collections::BTreeSet;

use quorate_core::schema::{Scalar, Shape, ShapeKind};
use quorate_operator::report::TypeNames;
use quorate_raft::state_machine::Command;

use crate::cluster::Cluster;

impl Cluster {
    /// Adds a service's command type to this node's reports, if its encoding has names.
    pub(in crate::cluster) fn report_command_type<C: Command>(&self, service: &str) {
        if let Some(shapes) = C::HOOKS.names.map(|names| names.shapes) {
            let names = names_in(&shapes());
            self.handles.lock().command_types.insert(service.to_owned(), names);
        }
    }
}

fn names_in(shapes: &[Shape]) -> TypeNames {
    // A command may be a tuple or a collection, which has no names.
    let root = Shape { children: vec![0], ..Shape::default() };
    let whole = BTreeSet::from([format!("the command: {}", value_type(&root, 0, shapes, DEPTH_MAX))]);
    let named = shapes.iter().filter(|shape| !shape.names.is_empty());
    named.map(|shape| names_of(shape, shapes)).chain([whole]).collect()
}

fn names_of(shape: &Shape, shapes: &[Shape]) -> BTreeSet<String> {
    let is_enum = matches!(shape.kind, ShapeKind::Enum | ShapeKind::OpenEnum);
    let mut names = BTreeSet::new();
    for (position, name) in shape.names.iter().enumerate() {
        let content = shape.children.get(position).and_then(|child| shapes.get(*child as usize));
        let has_data = is_enum && content.is_none_or(|content| content.kind != ShapeKind::Unit);
        names.insert(if has_data { format!("{name}(..)") } else { name.clone() });
        // Variants often have the same fields, so the set of all structs can stay the same after a change.
        if let Some(content) = content.filter(|content| is_enum && content.kind == ShapeKind::Struct) {
            for (position, field) in content.names.iter().enumerate() {
                names.insert(format!("{name}.{field}"));
                names.insert(format!("{name}.{field}: {}", value_type(content, position, shapes, DEPTH_MAX)));
            }
        } else if has_data {
            names.insert(format!("{name}(..): {}", value_type(shape, position, shapes, DEPTH_MAX)));
        } else if shape.kind == ShapeKind::Struct {
            names.insert(format!("{name}: {}", value_type(shape, position, shapes, DEPTH_MAX)));
        }
    }
    names
}

/// Describes the type of a field, variant or element, such as `[text]`.
fn value_type(parent: &Shape, position: usize, shapes: &[Shape], depth_max: usize) -> String {
    let shape = parent.children.get(position).and_then(|child| shapes.get(*child as usize));
    let Some((shape, depth_max)) = shape.zip(depth_max.checked_sub(1)) else { return "_".to_owned() };
    let children = (0..shape.children.len()).map(|position| value_type(shape, position, shapes, depth_max));
    match shape.kind {
        ShapeKind::Scalar(scalar) => scalar_type(scalar),
        ShapeKind::Option => format!("Option<{}>", String::from_iter(children)),
        ShapeKind::Sequence => format!("[{}]", Vec::from_iter(children).join(", ")),
        ShapeKind::Map => format!("{{{}}}", Vec::from_iter(children).join(" => ")),
        ShapeKind::Struct => "struct".to_owned(),
        ShapeKind::Enum | ShapeKind::OpenEnum | ShapeKind::TaggedEnum => "enum".to_owned(),
        ShapeKind::Any | ShapeKind::Unit => "_".to_owned(),
    }
}

fn scalar_type(scalar: Scalar) -> String {
    match scalar {
        Scalar::Bool => "bool".to_owned(),
        Scalar::Char => "char".to_owned(),
        Scalar::Text => "text".to_owned(),
        // `Bytes` and `Vec<u8>` read each other's values.
        Scalar::Bytes => "[u8]".to_owned(),
        Scalar::F32 => "f32".to_owned(),
        Scalar::F64 => "f64".to_owned(),
        Scalar::Unsigned(bits) => format!("u{bits}"),
        Scalar::Signed(bits) => format!("i{bits}"),
    }
}

/// Collections can contain themselves.
const DEPTH_MAX: usize = 6;
