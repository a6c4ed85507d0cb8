//! Rows in one of redb's tables. Each stored value ends with a checksum that covers its key.

use std::io;

use bytes::Bytes;
use redb::TableDefinition;

use super::row_block;
use crate::store::damage::Damage;
use crate::store::row_key::RowKey;
use crate::store::rows::{self, END, HISTORY, KEYS, LEASES};

pub(super) type Raw = &'static [u8];
pub(super) type Definition = TableDefinition<'static, Raw, Raw>;
pub(super) type Table<'a> = redb::Table<'a, Raw, Raw>;
pub(super) type ReadOnlyTable = redb::ReadOnlyTable<Raw, Raw>;

/// A table of the store's rows, which holds those in `start..end`.
pub(super) struct RowTable {
    pub(super) definition: Definition,
    pub(super) start: Raw,
    pub(super) end: Raw,
}

/// The rows are in several tables, because redb fills its leaves only when it appends at the end of a table.
pub(super) const ROW_TABLES: [RowTable; 4] = [
    RowTable { definition: Definition::new("attached"), start: &[], end: &[HISTORY] },
    RowTable { definition: Definition::new("history"), start: &[HISTORY], end: &[HISTORY + 1] },
    RowTable { definition: Definition::new("keys"), start: &[HISTORY + 1], end: &[LEASES] },
    RowTable { definition: Definition::new("state"), start: &[LEASES], end: END },
];

impl RowTable {
    pub(super) fn is_history(&self) -> bool {
        self.start == [HISTORY]
    }

    pub(super) fn has_keys(&self) -> bool {
        (self.start..self.end).contains(&[KEYS].as_slice())
    }
}

/// Stores ascending rows in [blocks](row_block), each under the key of its last row.
pub(super) fn insert_blocks<'a>(
    table: &mut Table<'_>,
    rows: impl Iterator<Item = (&'a RowKey, &'a Bytes)>,
) -> redb::Result {
    let mut rows = rows.peekable();
    let mut block = Vec::new();
    let mut scratch = Vec::new();
    let mut pending = Vec::new();
    let mut bytes = 0;
    while let Some((key, value)) = rows.next() {
        pending.push((key, value));
        bytes += row_block::ROW_BYTES + key.len() + value.len();
        if rows.peek().is_none_or(|(key, value)| bytes + 2 * key.len() + value.len() > BLOCK_BYTES) {
            row_block::encode(&pending, &mut block);
            insert(table, key, &block, &mut scratch)?;
            pending.clear();
            bytes = 0;
        }
    }
    Ok(())
}

pub(super) fn insert(table: &mut Table<'_>, key: &[u8], value: &[u8], scratch: &mut Vec<u8>) -> redb::Result {
    scratch.clear();
    scratch.extend_from_slice(value);
    scratch.extend_from_slice(&checksum(key, value));
    table.insert(key, &scratch[..]).map(drop)
}

pub(super) fn verified(key: &[u8], stored: &[u8], damage: &Damage) -> io::Result<Bytes> {
    verified_in_place(key, stored, damage).map(Bytes::copy_from_slice)
}

pub(super) fn verified_in_place<'a>(key: &[u8], stored: &'a [u8], damage: &Damage) -> io::Result<&'a [u8]> {
    match stored.split_last_chunk() {
        Some((value, stored)) if *stored == checksum(key, value) => Ok(value),
        _ => Err(damage.report(BAD_ROW)),
    }
}

pub(super) fn checksum(key: &[u8], value: &[u8]) -> [u8; CHECKSUM_BYTES] {
    (rows::hash(key, value) as u32).to_le_bytes()
}

pub(super) const BAD_ROW: &str = "a row fails its checksum";
pub(super) const CHECKSUM_BYTES: usize = 4;
/// With the lengths, the checksum and redb's own fields, a block of several rows fits two pages.
const BLOCK_BYTES: usize = (8 << 10) - 32;
