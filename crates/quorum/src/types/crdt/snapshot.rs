//! What a read of a set, map or counter returns.

use std::collections::BTreeMap;
use std::fmt;

use bytes::{Bytes, BytesMut};
use quorate_clocks::Dot;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use super::State;
use super::entries::{Entries, EntryRef};
use super::state::{Compacted, generation_of};

/// The members of a set, as one read has observed them. They are in byte order.
///
/// It remembers which additions it has seen, so removing it from the set leaves all later and concurrent
/// additions.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Members(pub(crate) Fields);

impl Members {
    /// Whether the set has this member.
    pub fn contains(&self, member: impl AsRef<[u8]>) -> bool {
        self.0.get(member).is_some()
    }

    /// Iterates over the members.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Bytes> {
        self.0.0.keys()
    }

    /// Collects the members.
    pub fn to_vec(&self) -> Vec<Bytes> {
        self.iter().cloned().collect()
    }

    /// The number of members.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is no member.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Keeps only some members, for example to remove only those from the set.
    pub fn retain(&mut self, keep: impl FnMut(&Bytes) -> bool) {
        self.0.retain(keep);
    }

    /// Encodes the snapshot, so that a later request or another process can remove what it shows.
    pub fn to_bytes(&self) -> Bytes {
        self.0.to_bytes()
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes), or the value that the sans-IO node has read.
    ///
    /// # Errors
    ///
    /// Fails if the bytes are neither.
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Result<Self, WireError> {
        Fields::from_bytes(bytes).map(Self)
    }
}

impl fmt::Debug for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// The fields of a map, as one read has observed them. They are in byte order.
///
/// It remembers which writes it has seen, so removing it from the map leaves all later and concurrent writes.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Fields(BTreeMap<Bytes, BTreeMap<Dot, Bytes>>);

impl Fields {
    /// The value of a field. Among concurrent values, it is the one that was written last, by the replicas'
    /// clocks.
    pub fn get(&self, field: impl AsRef<[u8]>) -> Option<&Bytes> {
        latest(self.0.get(field.as_ref())?)
    }

    /// All values of a field. There are several after concurrent writes, until the next write replaces them.
    #[doc(alias("siblings", "conflicts"))]
    pub fn get_all(&self, field: impl AsRef<[u8]>) -> Vec<Bytes> {
        self.0.get(field.as_ref()).into_iter().flat_map(BTreeMap::values).cloned().collect()
    }

    /// Iterates over the fields, each with the value that [`get`](Self::get) returns.
    pub fn iter(&self) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        self.0.iter().filter_map(|(field, values)| Some((field, latest(values)?)))
    }

    /// The number of fields.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is no field.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Keeps only some fields, for example to remove only those from the map.
    pub fn retain(&mut self, mut keep: impl FnMut(&Bytes) -> bool) {
        self.0.retain(|field, _| keep(field));
    }

    /// Encodes the snapshot, so that a later request or another process can remove what it shows.
    pub fn to_bytes(&self) -> Bytes {
        let mut entries = Vec::new();
        for (name, values) in &self.0 {
            entries.extend(values.iter().map(|(dot, value)| EntryRef { dot: *dot, name, value }));
        }
        let latest = entries.iter().map(|entry| entry.dot).max();
        let mut state = State { entries: Entries::from_unsorted(entries), ..State::default() };
        // A snapshot needs no clock. A floor above its entries makes it a valid state without one.
        state.generation = latest.map_or(0, |dot| generation_of(dot.actor()).saturating_add(1));
        state.compacted = Compacted { floor: state.generation, ..Compacted::default() };
        let mut out = BytesMut::new();
        state.encode(&mut out);
        out.freeze()
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes), or the value that the sans-IO node has read.
    ///
    /// # Errors
    ///
    /// Fails if the bytes are neither.
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Result<Self, WireError> {
        Self::decode_those(bytes.into(), |_| true)
    }

    /// Decodes only the fields whose names are wanted.
    pub(crate) fn decode_those(bytes: Bytes, is_wanted: impl Fn(&[u8]) -> bool) -> Result<Self, WireError> {
        let entries = decode(bytes)?.entries;
        let mut fields = Self::default();
        for entry in entries.iter().filter(|entry| is_wanted(entry.name)) {
            let values = fields.0.entry(entries.share(entry.name)).or_default();
            values.insert(entry.dot, entries.share(entry.value));
        }
        Ok(fields)
    }

    pub(super) fn dots(&self) -> Vec<Dot> {
        self.0.values().flat_map(BTreeMap::keys).copied().collect()
    }

    pub(super) fn dots_of(&self, field: &Bytes) -> Vec<Dot> {
        self.0.get(field).into_iter().flat_map(BTreeMap::keys).copied().collect()
    }
}

impl fmt::Debug for Fields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// Decodes the value that the sans-IO node has read from a counter.
///
/// # Errors
///
/// Fails if the bytes are no such value, or if the count does not fit an `i64`.
pub fn count_from_bytes(bytes: impl Into<Bytes>) -> Result<i64, WireError> {
    i64::try_from(decode(bytes.into())?.count()).map_err(|_| WireError::Field("count: it exceeds 64 bits"))
}

/// The counter of a map's dot is the time of its write. The writer breaks a tie, so that all readers agree.
fn latest(values: &BTreeMap<Dot, Bytes>) -> Option<&Bytes> {
    values.iter().max_by_key(|(dot, _)| (dot.counter(), dot.actor())).map(|(_, value)| value)
}

fn decode(bytes: Bytes) -> Result<State, WireError> {
    let mut reader = Reader::new(bytes);
    let state = State::decode(&mut reader)?;
    reader.finish()?;
    Ok(state)
}
