//! What serde says about a value while it is encoded, and the encoding does not store.

use std::collections::BTreeMap;

/// The notes of one encoding, by the offset of the value that each describes.
pub(super) type Notes = BTreeMap<usize, Note>;

#[derive(Debug)]
pub(super) enum Note {
    /// A struct, or the fields of a variant. Serde presents a struct with `flatten` as a map, which has no
    /// note.
    Struct {
        /// The name of the struct or enum.
        name: &'static str,
        /// The fields that `skip_serializing_if` has left out.
        skipped: Vec<&'static str>,
    },
    /// A sequence in which each position has its own meaning.
    Tuple,
    /// A sequence whose order has no meaning.
    Set,
    /// The variant's name in an enum with `#[serde(tag)]`.
    Tag,
}

/// Serde writes a tag as a `str`. A field cannot have that type, because it is unsized.
pub(super) fn is_tag<T: ?Sized>() -> bool {
    std::any::type_name::<T>() == "str"
}
