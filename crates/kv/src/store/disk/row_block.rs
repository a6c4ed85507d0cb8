//! Adjacent rows of the history or the value log, stored under the key of the last.
//!
//! A block has the number of its rows, the start of each, and the rows. A row is its key's length, its key
//! and its value.

use std::io;

use bytes::Bytes;

use crate::store::damage::invalid;
use crate::store::row_key::RowKey;

/// All rows but the last must fit 64 KiB.
pub(super) fn encode(rows: &[(&RowKey, &Bytes)], block: &mut Vec<u8>) {
    block.clear();
    block.extend_from_slice(&(rows.len() as u16).to_le_bytes());
    block.resize(2 + 2 * rows.len(), 0);
    for (at, (key, value)) in rows.iter().enumerate() {
        let start = block.len() as u16;
        block[2 + 2 * at..][..2].copy_from_slice(&start.to_le_bytes());
        block.extend_from_slice(&(key.len() as u32).to_le_bytes()[..3]);
        block.extend_from_slice(key);
        block.extend_from_slice(value);
    }
}

pub(super) fn decode(block: &Bytes) -> io::Result<Vec<(RowKey, Bytes)>> {
    let count = number(block, 0)?;
    let mut rows = Vec::with_capacity(count);
    for at in 0..count {
        let (key, value) = row(block, at, count)?;
        rows.push((key.into(), block.slice_ref(value)));
    }
    Ok(rows)
}

/// Looks a value up by binary search.
pub(super) fn find<'a>(block: &'a [u8], key: &[u8]) -> io::Result<Option<&'a [u8]>> {
    let count = number(block, 0)?;
    let mut low = 0;
    let mut high = count;
    while low < high {
        let middle = low + (high - low) / 2;
        let (other, value) = row(block, middle, count)?;
        match other.cmp(key) {
            std::cmp::Ordering::Less => low = middle + 1,
            std::cmp::Ordering::Equal => return Ok(Some(value)),
            std::cmp::Ordering::Greater => high = middle,
        }
    }
    Ok(None)
}

fn row(block: &[u8], at: usize, count: usize) -> io::Result<(&[u8], &[u8])> {
    let end = if at + 1 < count { number(block, at + 2)? } else { block.len() };
    let Some([low, middle, high, rest @ ..]) = block.get(number(block, at + 1)?..end) else {
        return Err(invalid(MALFORMED));
    };
    rest.split_at_checked(u32::from_le_bytes([*low, *middle, *high, 0]) as usize)
        .ok_or_else(|| invalid(MALFORMED))
}

fn number(block: &[u8], at: usize) -> io::Result<usize> {
    match block.get(2 * at..) {
        Some(&[low, high, ..]) => Ok(u16::from_le_bytes([low, high]).into()),
        _ => Err(invalid(MALFORMED)),
    }
}

/// What a row takes beside its key and value.
pub(super) const ROW_BYTES: usize = 5;
const MALFORMED: &str = "a block of rows is malformed";
