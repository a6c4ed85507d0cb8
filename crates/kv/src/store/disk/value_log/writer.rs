//! Writes the rows of keys, and moves their values to the value log.

use bytes::Bytes;
use redb::ReadableTable;

use super::segments::{SEGMENT_VALUES, Segments};
use super::{LARGE, MISSING, POINTER, Pointer, VALUES};
use crate::store::damage::Damage;
use crate::store::disk::table::{CHECKSUM_BYTES, Table, checksum, insert_blocks, verified};
use crate::store::row_key::RowKey;
use crate::store::rows::{self, RecordHead, SEPARATED_BYTES};
use crate::types::wire::{Reader, Wire, wire_struct};

/// How far a file's value log has come. A file without one is in format 2.
pub(in crate::store::disk) struct Position {
    next_number: u64,
    /// The rows from this key on may date from format 2, and so hold their values. `None` once all are
    /// converted.
    unconverted: Option<Bytes>,
}

wire_struct!(Position { next_number, unconverted });

impl Default for Position {
    fn default() -> Self {
        Self { next_number: 0, unconverted: Some(Bytes::new()) }
    }
}

/// The changes of one transaction to the table of keys.
pub(in crate::store::disk) struct KeyWriter<'a> {
    keys: Table<'a>,
    values: Table<'a>,
    segments: Segments<'a>,
    position: Position,
    /// Whether the file is in format 4.
    has_heads: bool,
    /// The new values of the last segment, by their numbers, which are not in blocks yet.
    pending: Vec<(RowKey, Bytes)>,
    scratch: Vec<u8>,
    damage: &'a Damage,
}

impl<'a> KeyWriter<'a> {
    pub(in crate::store::disk) fn open(
        transaction: &'a redb::WriteTransaction,
        keys: Table<'a>,
        position: Position,
        has_heads: bool,
        damage: &'a Damage,
    ) -> Result<Self, redb::Error> {
        let values = transaction.open_table(VALUES)?;
        let segments = Segments::open(transaction, damage)?;
        Ok(Self {
            keys,
            values,
            segments,
            position,
            has_heads,
            pending: Vec::new(),
            scratch: Vec::new(),
            damage,
        })
    }

    /// Puts a row, or deletes it for `None`.
    pub(in crate::store::disk) fn set(
        &mut self,
        key: &[u8],
        value: Option<&Bytes>,
    ) -> Result<(), redb::Error> {
        let replaced = match value {
            Some(value) => {
                self.encode(key, value)?;
                self.keys.insert(key, &self.scratch[..])?
            }
            None => self.keys.remove(key)?,
        };
        let Some(replaced) = replaced else { return Ok(()) };
        let Some(pointer) = Pointer::parse(key, replaced.value(), self.damage)? else { return Ok(()) };
        if pointer.number < LARGE {
            self.segments.note_dead(&pointer);
        } else if self.values.remove(&pointer.number.to_be_bytes()[..])?.is_none() {
            return Err(self.damage.report(MISSING).into());
        }
        Ok(())
    }

    /// Converts the next rows of format 2, until it has passed more than `bytes` or all are converted.
    pub(in crate::store::disk) fn convert(&mut self, bytes: usize) -> Result<(), redb::Error> {
        let mut passed = 0;
        while passed <= bytes {
            let Some(start) = self.position.unconverted.take() else { break };
            let mut small_rows = Vec::new();
            let mut step_bytes = 0;
            for row in self.keys.range(&start[..]..)? {
                let (key, stored) = row?;
                step_bytes += key.value().len() + stored.value().len();
                if stored.value().len() <= SEPARATED_BYTES.end() + CHECKSUM_BYTES {
                    small_rows.push((RowKey::from(key.value()), stored.value().to_vec()));
                }
                if step_bytes >= CONVERSION_STEP_BYTES {
                    self.position.unconverted = Some(Bytes::copy_from_slice(&rows::successor(key.value())));
                    break;
                }
            }
            self.reinsert(&small_rows)?;
            passed += step_bytes;
        }
        Ok(())
    }

    /// Returns the position that the transaction must store.
    pub(in crate::store::disk) fn finish(mut self) -> Result<Position, redb::Error> {
        self.write_pending()?;
        self.segments.finish(&mut self.values)?;
        Ok(self.position)
    }

    /// redb merges leaves only at a removal. Replacing each value in place would leave a page for every few
    /// pointers.
    fn reinsert(&mut self, rows: &[(RowKey, Vec<u8>)]) -> Result<(), redb::Error> {
        for (key, _) in rows {
            self.keys.remove(&key[..])?;
        }
        for (key, stored) in rows {
            if Pointer::parse(key, stored, self.damage)?.is_some() {
                self.keys.insert(&key[..], &stored[..])?;
            } else {
                self.set(key, Some(&verified(key, stored, self.damage)?))?;
            }
        }
        Ok(())
    }

    /// Leaves in `scratch` what the tree of keys stores for a row.
    fn encode(&mut self, key: &[u8], value: &Bytes) -> redb::Result {
        assert_ne!(value.first(), Some(&POINTER), "a row's value starts with its version");
        let checksum = checksum(key, value);
        let is_large = self.has_heads && value.len() > *SEPARATED_BYTES.end();
        if !is_large && !SEPARATED_BYTES.contains(&value.len()) {
            self.scratch.clear();
            self.scratch.extend_from_slice(value);
            self.scratch.extend_from_slice(&checksum);
            return Ok(());
        }
        let number = if is_large { LARGE | self.position.next_number } else { self.position.next_number };
        // A record that does not decode gets no head, and so fails where it is read.
        let head = if self.has_heads { RecordHead::decode(value).ok() } else { None };
        let pointer = Pointer { number, length: value.len() as u64, checksum, head };
        pointer.encode(key, &mut self.scratch);
        let number = RowKey::from(&number.to_be_bytes()[..]);
        if is_large {
            insert_blocks(&mut self.values, std::iter::once((&number, value)))?;
        } else {
            self.segments.note_stored(&pointer);
            self.pending.push((number, value.clone()));
        }
        self.position.next_number += 1;
        if self.position.next_number % SEGMENT_VALUES == 0 {
            self.write_pending()?;
        }
        Ok(())
    }

    fn write_pending(&mut self) -> redb::Result {
        insert_blocks(&mut self.values, self.pending.iter().map(|(number, value)| (number, value)))?;
        self.pending.clear();
        Ok(())
    }
}

/// The rows that a conversion holds in memory at a time.
const CONVERSION_STEP_BYTES: usize = 256 << 10;
