//! The facts that a program records beside a stored state, for the program that reads it later.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use super::{Schema, field_of};
use crate::wire::{Error, Reader};

/// The program that wrote a state.
///
/// Its layout is frozen: the version (`u32`), the two lists of names, and a count (`u64`) for each skipped
/// name. Later bytes are ignored.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Author {
    /// Its application version.
    pub version: u32,
    /// The fields that it declares as removed.
    pub removed: BTreeSet<String>,
    /// How often `skip_serializing_if` left each field out of this state. The author's types have those
    /// fields.
    pub skipped: BTreeMap<String, u64>,
}

impl Author {
    pub fn new(version: u32, schema: Schema, skipped: BTreeMap<&str, u64>) -> Self {
        Self {
            version,
            removed: schema.removed.iter().copied().map(String::from).collect(),
            skipped: skipped.into_iter().map(|(name, count)| (name.into(), count)).collect(),
        }
    }

    /// Whether it declares a field of this name as removed, in any struct.
    pub fn has_removed(&self, field: &str) -> bool {
        self.removed.iter().any(|removal| removal == field || field_of(removal) == field)
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::from(self.version.to_le_bytes());
        put_names(&mut out, self.removed.iter());
        put_names(&mut out, self.skipped.keys());
        for count in self.skipped.values() {
            out.extend(count.to_le_bytes());
        }
        out
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let mut reader = Reader::new(bytes);
        let version = reader.u32()?;
        let removed = reader.list(name)?;
        let mut skipped = BTreeMap::new();
        for name in reader.list::<_, Vec<_>>(name)? {
            skipped.insert(name, reader.u64()?);
        }
        Ok(Self { version, removed, skipped })
    }
}

/// Writes a count (`u32`), and each name as a length (`u32`) and UTF-8.
pub(super) fn put_names<'a>(out: &mut Vec<u8>, names: impl ExactSizeIterator<Item = &'a String>) {
    out.extend((names.len() as u32).to_le_bytes());
    for name in names {
        out.extend((name.len() as u32).to_le_bytes());
        out.extend(name.as_bytes());
    }
}

pub(super) fn name(reader: &mut Reader<&[u8]>) -> Result<String, Error> {
    let length = reader.count(1)?;
    String::from_utf8(reader.bytes(length)?.into()).map_err(|_| Error::Field("name"))
}
