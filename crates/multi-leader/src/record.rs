//! A key's versions, and how two sites' records merge.

#[cfg(test)]
mod laws;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_clocks::hybrid::HybridStamp;
use quorate_clocks::{Dot, VersionVector};
use quorate_core::StoreId;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::{Reader, ReaderExt};

use super::conflicts::Conflicts;
use super::version::Version;

/// A key's current versions and causal context.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Record {
    /// For each site, the sequence number up to which its writes to this key are reflected.
    pub(crate) context: VersionVector,
    /// The versions, sorted by dot. There are several after concurrent writes. Under last-writer-wins, a
    /// delete with the timestamp zero names the write that the other version has rewritten.
    pub(crate) versions: Vec<Version>,
}

impl Record {
    /// Whether the record holds no value because the key was deleted.
    pub(crate) fn is_removed(&self) -> bool {
        self.versions.iter().all(|version| version.value.is_none())
    }

    /// Merges another site's record and returns the versions that lost a conflict. The merge is commutative,
    /// associative and idempotent.
    ///
    /// `known` covers further writes that this site has applied. A version in `known` but not in this record
    /// was deleted and its tombstone evicted.
    ///
    /// # Errors
    ///
    /// Fails, changing nothing, if the merged context has more sites than a version vector holds.
    pub(crate) fn join(
        &mut self,
        other: &Self,
        known: &VersionVector,
        conflicts: Conflicts,
    ) -> Result<Vec<Version>, quorate_clocks::Error> {
        let mut context = self.context.clone();
        context.merge(&other.context)?;
        let mut kept = Vec::new();
        let mut new = Vec::new();
        for version in &other.versions {
            if self.context.contains(version.dot) {
                continue;
            }
            if known.contains(version.dot) {
                // The version was deleted and its tombstone evicted. The larger context makes this record
                // differ, so that the sites that still hold the version receive it.
                context.merge(known)?;
            } else {
                new.push(version.clone());
            }
        }
        for version in std::mem::take(&mut self.versions) {
            let is_there = other.versions.iter().any(|theirs| theirs.dot == version.dot);
            if is_there || !other.context.contains(version.dot) {
                kept.push(version);
            }
        }
        kept.append(&mut new);
        kept.sort_by_key(|version| version.dot);
        self.context = context;
        self.versions = kept;
        Ok(conflicts.settle(&mut self.versions))
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        let context = self.context.to_bytes();
        out.put_u32_le(context.len() as u32);
        out.put_slice(&context);
        out.put_u16_le(self.versions.len() as u16);
        for version in &self.versions {
            out.put_u128_le(version.dot.actor().get());
            out.put_u64_le(version.dot.counter());
            out.put_u64_le(version.stamp.as_u64());
            out.put_u32_le(version.value.as_ref().map_or(u32::MAX, |value| value.len() as u32));
            out.put_slice(version.value.as_deref().unwrap_or_default());
        }
    }

    pub(crate) fn read(reader: &mut Reader) -> Result<Self, WireError> {
        let context = read_vector(reader)?;
        let count = usize::from(reader.u16()?);
        let count = reader.room_for(count, 36)?;
        let mut versions: Vec<Version> = Vec::with_capacity(count);
        for _ in 0..count {
            let actor = StoreId::new(reader.u128()?);
            let counter = reader.u64()?;
            let dot = Dot::new(actor, counter).ok_or(WireError::Field("dot"))?;
            let stamp = HybridStamp::from_u64(reader.u64()?);
            let length = reader.optional_length()?;
            let value = reader.optional_bytes(length)?;
            if versions.last().is_some_and(|last| last.dot >= dot) || !context.contains(dot) {
                return Err(WireError::Field("order of versions"));
            }
            versions.push(Version { dot, stamp, value });
        }
        Ok(Self { context, versions })
    }
}

/// Reads a length-prefixed version vector.
pub(crate) fn read_vector(reader: &mut Reader) -> Result<VersionVector, WireError> {
    let length = reader.length()?;
    VersionVector::from_bytes(&reader.bytes(length)?).map_err(|_| WireError::Field("version vector"))
}

pub(crate) fn put_vector(out: &mut BytesMut, vector: &VersionVector) {
    let bytes = vector.to_bytes();
    out.put_u32_le(bytes.len() as u32);
    out.put_slice(&bytes);
}

pub(crate) fn put_bytes(out: &mut BytesMut, bytes: &Bytes) {
    out.put_u32_le(bytes.len() as u32);
    out.put_slice(bytes);
}

pub(crate) fn read_bytes(reader: &mut Reader) -> Result<Bytes, WireError> {
    let length = reader.length()?;
    reader.bytes(length)
}
