//! The updates that remove or replace what a read has observed.

use bytes::Bytes;

use super::snapshot::{Fields, Members};
use super::update::{Entry, Update};
use crate::types::keyspace::DataType;

impl Update {
    /// Removes the additions to a set that `observed` shows.
    pub fn remove_members(observed: &Members) -> Self {
        Self { removed: observed.0.dots(), ..Self::empty(DataType::Set) }
    }

    /// Sets a field of a map, and replaces the values that `observed` shows for that field.
    pub fn insert(field: impl Into<Bytes>, value: impl Into<Bytes>, observed: &Fields) -> Self {
        let added = Entry { name: field.into(), value: value.into() };
        Self { removed: observed.dots_of(&added.name), added: Some(added), ..Self::empty(DataType::Map) }
    }

    /// Removes the values of a map that `observed` shows.
    pub fn remove_fields(observed: &Fields) -> Self {
        Self { removed: observed.dots(), ..Self::empty(DataType::Map) }
    }
}
