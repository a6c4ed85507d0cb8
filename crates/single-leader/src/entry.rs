use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::StoreId;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::{Reader, ReaderExt};

/// A leader epoch, in which one leader appends to the log. A newer epoch fences older ones.
#[doc(alias("leader epoch", "term"))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Epoch {
    /// Increases with each promotion; zero before the first leader.
    pub number: u64,
    /// Distinguishes epochs with the same number. It is derived from the leader's store ID, and increases
    /// with the leader's first write after a restart.
    pub store: StoreId,
}

impl Epoch {
    /// Whether both are of one lineage: the epoch of a promotion, and its renewals after restarts of that
    /// leader.
    pub(crate) fn is_related(self, other: Self) -> bool {
        let distance = self.store.get().abs_diff(other.store.get());
        self.number == other.number && distance % RENEWAL_STEP == 0 && distance < RENEWAL_STEP << 56
    }

    /// A later epoch of the lineage. It stays so close that its order among other lineages is the same.
    pub(crate) fn renewed(self, random: u32) -> Self {
        let step = (1 + u128::from(random)) * RENEWAL_STEP;
        Self { store: StoreId::new(self.store.get().saturating_add(step)), ..self }
    }
}

/// A log position: an entry's epoch and index.
///
/// A write returns its position. Pass it to [`Freshness::after`](super::Freshness::after) to read that write
/// on a follower. Of two logs, the one with the greater last position is more up to date.
#[doc(alias("LSN", "log position"))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Mark {
    /// The epoch of the entry.
    pub epoch: Epoch,
    /// The entry's index, starting at 1.
    pub index: u64,
}

impl Mark {
    /// Before the first entry.
    pub const ZERO: Self = Self { epoch: Epoch { number: 0, store: StoreId::new(0) }, index: 0 };
}

/// A put or delete of one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// The key, at most [`Key::BYTES_MAX`](quorate_storage::Key::BYTES_MAX) bytes.
    pub key: Bytes,
    /// Its new value; `None` removes it.
    pub value: Option<Bytes>,
}

impl Change {
    /// Sets a key.
    pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self { key: key.into(), value: Some(value.into()) }
    }

    /// Removes a key.
    pub fn delete(key: impl Into<Bytes>) -> Self {
        Self { key: key.into(), value: None }
    }
}

/// Encodes an entry for storage and messages: the epoch's number (8 bytes) and store ID (16), then the number
/// of changes (4). Each change has the lengths of its key and value (4 each; all ones for a delete), the key
/// and the value.
pub(crate) fn encode(epoch: Epoch, changes: &[Change]) -> Bytes {
    let mut out = BytesMut::with_capacity(encoded_len(changes));
    out.put_u64_le(epoch.number);
    out.put_u128_le(epoch.store.get());
    out.put_u32_le(changes.len() as u32);
    for Change { key, value } in changes {
        out.put_u32_le(key.len() as u32);
        out.put_u32_le(value.as_ref().map_or(u32::MAX, |value| value.len() as u32));
        out.put_slice(key);
        out.put_slice(value.as_deref().unwrap_or_default());
    }
    out.freeze()
}

pub(crate) fn encoded_len(changes: &[Change]) -> usize {
    let each = |change: &Change| 8 + change.key.len() + change.value.as_ref().map_or(0, Bytes::len);
    HEAD + changes.iter().map(each).sum::<usize>()
}

/// The epoch of an entry, without looking at its changes.
pub(crate) fn epoch(entry: &Bytes) -> Result<Epoch, WireError> {
    read_epoch(&mut Reader::new(entry.clone()))
}

/// Decodes an entry. Keys and values are slices of it.
pub(crate) fn decode(entry: &Bytes) -> Result<(Epoch, Vec<Change>), WireError> {
    let mut reader = Reader::new(entry.clone());
    let epoch = read_epoch(&mut reader)?;
    let count = reader.count(8)?;
    let mut changes = Vec::with_capacity(count);
    for _ in 0..count {
        let key = reader.length()?;
        let value = reader.optional_length()?;
        if key > quorate_storage::Key::BYTES_MAX {
            return Err(WireError::Field("key"));
        }
        changes.push(Change { key: reader.bytes(key)?, value: reader.optional_bytes(value)? });
    }
    reader.finish()?;
    Ok((epoch, changes))
}

pub(crate) fn put_epoch(out: &mut BytesMut, epoch: Epoch) {
    out.put_u64_le(epoch.number);
    out.put_u128_le(epoch.store.get());
}

pub(crate) fn read_epoch(reader: &mut Reader) -> Result<Epoch, WireError> {
    Ok(Epoch { number: read_number(reader)?, store: StoreId::new(reader.u128()?) })
}

pub(crate) fn put_mark(out: &mut BytesMut, mark: Mark) {
    put_epoch(out, mark.epoch);
    out.put_u64_le(mark.index);
}

pub(crate) fn read_mark(reader: &mut Reader) -> Result<Mark, WireError> {
    Ok(Mark { epoch: read_epoch(reader)?, index: read_number(reader)? })
}

/// Reads a counter. A value near the limit is corrupt and would overflow later.
pub(crate) fn read_number(reader: &mut Reader) -> Result<u64, WireError> {
    let number = reader.u64()?;
    if number > NUMBER_MAX { Err(WireError::Field("number")) } else { Ok(number) }
}

/// The greatest valid epoch number, index or offset.
pub(crate) const NUMBER_MAX: u64 = u64::MAX >> 1;
/// Keeps small consecutive store IDs, as in tests, in separate lineages.
const RENEWAL_STEP: u128 = 1 << 16;
/// The size of an entry without its changes.
const HEAD: usize = 28;
