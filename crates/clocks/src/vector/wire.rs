//! The binary form of a version vector.

use alloc::vec::Vec;

use super::entries::{COUNT_MAX, Entries, RETIRED};
use super::version::VersionVector;
use crate::Error;
use crate::wire::{Reader, put_store, put_varint};

impl VersionVector {
    /// Encodes the number of actors, then each actor in order with `2 * count`, plus 1 if it is retired.
    /// Numbers are varints, so the header takes 1 to 3 bytes and an entry 17 to 25.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(3 + 19 * self.len());
        self.write_to(&mut out);
        out
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes). The encoding is canonical.
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] for invalid input, including unsorted actors, empty entries and trailing bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let mut reader = Reader::new("a version vector", bytes);
        let vector = Self::read_from(&mut reader)?;
        reader.finish()?;
        Ok(vector)
    }

    pub(crate) fn write_to(&self, out: &mut Vec<u8>) {
        put_varint(out, self.len() as u64);
        for ((actor, _), (_, count)) in self.iter().zip(self.0.iter()) {
            put_store(out, actor);
            put_varint(out, (count & COUNT_MAX) << 1 | u64::from(count & RETIRED != 0));
        }
    }

    pub(crate) fn read_from(reader: &mut Reader<'_>) -> Result<Self, Error> {
        let len = reader.count(17, Self::ACTORS_MAX)?;
        let mut entries = Entries::with_capacity(len);
        for _ in 0..len {
            let actor = reader.store()?.get();
            if entries.actors().last().is_some_and(|last| *last >= actor) {
                return Err(reader.malformed("actors out of order"));
            }
            let number = reader.varint()?;
            let count = number >> 1;
            if number == 0 || count > COUNT_MAX {
                return Err(reader.malformed("count out of range"));
            }
            entries.push(actor, if number & 1 == 0 { count } else { count | RETIRED });
        }
        Ok(Self(entries))
    }

    /// How many actors the two have together.
    pub(super) fn union_len(&self, other: &Self) -> usize {
        self.len() + self.count_absent(other.0.actors())
    }
}
