//! The stored and sent bytes of a state and of an update. Numbers are little-endian, and lists start with a
//! 4-byte count.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_clocks::{Dot, VersionVector};
use quorate_core::StoreId;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use super::entries::Entries;
use super::state::{Compacted, generation_of};
use super::update::Entry;
use super::{State, Update};
use crate::types::fields::{put_bytes, put_list, put_optional, read_bytes};
use crate::types::keyspace::DataType;

impl State {
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        out.put_u8(VERSION);
        out.put_u32_le(self.generation);
        out.put_u32_le(self.compacted.floor);
        out.put_u64_le(self.compacted.updates);
        out.put_i128_le(self.compacted.sum);
        out.put_u32_le(self.updated);
        put_list(out, self.clock.iter(), |(writer, count), out| {
            out.put_u128_le(writer.get());
            out.put_u64_le(count);
            out.put_i128_le(self.sum_of(writer));
        });
        put_list(out, &self.removed, put_dot);
        self.entries.encode(out);
    }

    /// The number of bytes that [`encode`](Self::encode) writes.
    pub(crate) fn encoded_len(&self) -> usize {
        let writers = self.clock.len() * (DOT_BYTES + size_of::<i128>());
        FIXED_BYTES + writers + self.removed.len() * DOT_BYTES + self.entries.encoded_len()
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        read_version(reader)?;
        let mut state = Self {
            generation: reader.u32()?,
            compacted: Compacted {
                floor: reader.u32()?,
                updates: reader.u64()?,
                sum: reader.u128()? as i128,
            },
            updated: reader.u32()?,
            ..Self::default()
        };
        let writers: Vec<(Dot, i128)> =
            reader.list(|reader| Ok((read_dot(reader)?, reader.u128()? as i128)))?;
        let counts = writers.iter().map(|(dot, _)| (dot.actor(), dot.counter()));
        state.clock = VersionVector::from_counts(counts).map_err(|_| WireError::Field("clock"))?;
        state.sums =
            writers.iter().filter(|(_, sum)| *sum != 0).map(|(dot, sum)| (dot.actor(), *sum)).collect();
        state.removed = reader.list(read_dot)?;
        // A writer's entries are adjacent, so most of them need no search of the clock.
        let mut writer = None;
        let mut seen_through = 0;
        state.entries = Entries::decode(reader, |dot| {
            if writer != Some(dot.actor()) {
                writer = Some(dot.actor());
                seen_through = state.seen_through(dot.actor());
            }
            dot.counter() <= seen_through || state.has_seen(dot)
        })?;

        let generations = state.compacted.floor..=state.generation;
        let is_valid = !generations.is_empty()
            && state.clock.iter().all(|(writer, _)| generations.contains(&generation_of(writer)));
        if is_valid { Ok(state) } else { Err(WireError::Field("dots")) }
    }
}

impl Update {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        out.put_u8(self.data_type.to_u8());
        put_list(&mut out, &self.removed, put_dot);
        put_optional(&mut out, self.added.as_ref(), put_entry);
        out.put_i64_le(self.increment);
        out.freeze()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes);
        read_version(&mut reader)?;
        let update = Self {
            data_type: DataType::from_u8(reader.u8()?).ok_or(WireError::Field("data type"))?,
            removed: reader.list(read_dot)?,
            added: reader.optional(read_entry)?,
            increment: reader.u64()? as i64,
        };
        reader.finish()?;
        Ok(update)
    }
}

fn read_version(reader: &mut Reader) -> Result<(), WireError> {
    match reader.u8()? {
        VERSION => Ok(()),
        other => Err(WireError::Version(other)),
    }
}

fn put_dot(dot: &Dot, out: &mut BytesMut) {
    out.put_u128_le(dot.actor().get());
    out.put_u64_le(dot.counter());
}

fn read_dot(reader: &mut Reader) -> Result<Dot, WireError> {
    Dot::new(StoreId::new(reader.u128()?), reader.u64()?).ok_or(WireError::Field("dot"))
}

fn put_entry(entry: &Entry, out: &mut BytesMut) {
    put_bytes(&entry.name, out);
    put_bytes(&entry.value, out);
}

fn read_entry(reader: &mut Reader) -> Result<Entry, WireError> {
    Ok(Entry { name: read_bytes(reader)?, value: read_bytes(reader)? })
}

const VERSION: u8 = 1;
const DOT_BYTES: usize = 24;
/// The fields of a state before its lists, and the counts of its writers and removed dots.
const FIXED_BYTES: usize = 45;
