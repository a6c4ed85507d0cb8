//! The facts that a program records beside a stored state, for the program that reads it later.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use super::Schema;
use crate::wire::{Error, Reader};

/// The program that wrote a state.
///
/// Its layout is frozen: the version (`u32`), then the two lists of names. Bytes after those are ignored.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Author {
    /// Its application version.
    pub version: u32,
    /// The fields that it declares as removed.
    pub removed: BTreeSet<String>,
    /// The fields that its types have, but that `skip_serializing_if` left out of this state.
    pub skipped: BTreeSet<String>,
}

impl Author {
    pub fn new(version: u32, schema: Schema, skipped: BTreeSet<&str>) -> Self {
        Self {
            version,
            removed: schema.removed.iter().copied().map(String::from).collect(),
            skipped: skipped.into_iter().map(String::from).collect(),
        }
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::from(self.version.to_le_bytes());
        put_names(&mut out, self.removed.iter());
        put_names(&mut out, self.skipped.iter());
        out
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let mut reader = Reader::new(bytes);
        Ok(Self { version: reader.u32()?, removed: reader.list(name)?, skipped: reader.list(name)? })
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
