//! The rows of the history. A row holds only the record that its change replaced. The record that it wrote is
//! in the row of the key's next change, or is still current.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;

use super::row_key::RowKey;
use super::rows::{self, HISTORY, OVERHEAD_BYTES, Record, key_row, numbered_row};
use super::view::View;
use crate::types::wire::{self, Reader, SliceReader, Wire, wire_struct};
use crate::{Keys, Revision};

pub(super) struct HistoryRecord {
    /// The row's length in a snapshot, where it has both records. Replicas of all releases count that against
    /// the limit.
    pub(super) full_bytes: u64,
    /// The length of the value that was put, or `None` for a deletion.
    pub(super) put_bytes: Option<u64>,
    pub(super) previous: Option<Record>,
}

wire_struct!(HistoryRecord { full_bytes, put_bytes, previous });

impl HistoryRecord {
    pub(super) fn new(full_bytes: usize, new: &Record, previous: Option<Record>) -> Self {
        let put_bytes = new.exists().then_some(new.value.len() as u64);
        Self { full_bytes: full_bytes as u64, put_bytes, previous }
    }

    /// Encodes it with an encoded record as `previous`.
    pub(super) fn encode_replacing(&self, previous: Option<&[u8]>) -> Bytes {
        let write = |out: &mut Vec<u8>| {
            (self.full_bytes, (self.put_bytes, previous.is_some())).write(out);
            // A record inside another has no version byte.
            out.extend_from_slice(previous.map_or(&[], |previous| &previous[1..]));
        };
        wire::encode_with(write).into_bytes()
    }

    /// Decodes all but `previous`.
    pub(super) fn decode_head(stored: &[u8]) -> io::Result<Self> {
        let read = |reader: &mut SliceReader<'_>| {
            let full_bytes = reader.varint()?;
            let put_bytes = reader.optional(SliceReader::varint)?;
            reader.rest();
            Ok(Self { full_bytes, put_bytes, previous: None })
        };
        wire::decode_with(stored, read).map_err(rows::undecodable)
    }

    /// What it counts against the limit of the history.
    pub(super) fn cost(&self, row: &[u8]) -> u64 {
        row.len() as u64 + self.full_bytes + OVERHEAD_BYTES
    }
}

/// A decoded row.
pub(super) struct HistoryRow {
    pub(super) revision: Revision,
    pub(super) key: Bytes,
    pub(super) record: HistoryRecord,
}

impl HistoryRow {
    pub(super) fn decode(row: &[u8], value: Bytes) -> io::Result<Self> {
        let (revision, key) = rows::split_numbered(row)?;
        Ok(Self { revision, key: Bytes::copy_from_slice(key), record: rows::decode(value)? })
    }
}

/// The record that a change replaced, or the default if the key had none.
pub(super) fn replaced(view: &dyn View, revision: Revision, key: &[u8]) -> io::Result<Record> {
    let row = view.get(&numbered_row(HISTORY, revision, key))?.ok_or_else(|| view.report(MISSING))?;
    Ok(rows::decode::<HistoryRecord>(row)?.previous.unwrap_or_default())
}

/// The history's rows for `keys` from the revision `from` on, in order, without a scan of the history.
/// Returns `None` if that would take more than `lookups`.
///
/// A key's record names its last change, and each change names the one before. A deleted key keeps its row
/// for as long as the history has the deletion, so no change is missed.
pub(super) fn rows_of(
    view: &dyn View,
    keys: &Keys,
    from: Revision,
    lookups: usize,
) -> io::Result<Option<Vec<(RowKey, Bytes)>>> {
    let mut spent = 0;
    let mut is_affordable = |value: &Bytes| {
        spent += 1 + value.len() / PAGE_BYTES;
        spent <= lookups
    };
    let (start, end) = rows::bounds(keys);
    let mut found = Vec::new();
    for row in view.range(&start, &end)? {
        let (row, value) = row?;
        if !is_affordable(&value) {
            return Ok(None);
        }
        let mut revision = rows::decode::<Record>(value)?.mod_revision;
        while revision >= from {
            let change_row = numbered_row(HISTORY, revision, &row[1..]);
            // A range of a sharded store keeps no history.
            let Some(change) = view.get(&change_row)?.filter(&mut is_affordable) else { return Ok(None) };
            let previous = rows::decode::<HistoryRecord>(change.clone())?.previous;
            revision = previous.map_or(0, |previous| previous.mod_revision);
            found.push((change_row, change));
        }
    }
    found.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    Ok(Some(found))
}

/// The records that these changes wrote. They must be in order, and omit no change of their keys in between.
///
/// A busy key's next change is near, and a quiet key has few changes. So it searches in turns forwards
/// through the history and backwards from the current records.
pub(super) fn written(view: &dyn View, changes: &[HistoryRow]) -> io::Result<Vec<Record>> {
    let Some(last) = changes.last() else { return Ok(Vec::new()) };
    let mut records = vec![Record::default(); changes.len()];
    // For each key, the position of its last change. The record of an earlier change is in the row of the
    // key's next change.
    let mut unresolved = BTreeMap::new();
    for (at, change) in changes.iter().enumerate() {
        if let Some(earlier) = unresolved.insert(&change.key[..], at) {
            records[earlier] = change.record.previous.clone().unwrap_or_default();
        }
    }
    for (key, &at) in &unresolved {
        records[at] = view.get(&key_row(key))?.map(rows::decode).transpose()?.unwrap_or_default();
    }
    let after = [&numbered_row(HISTORY, last.revision, &last.key)[..], &[0]].concat();
    let mut later = view.range(&after, &[HISTORY + 1])?.fuse();
    while !unresolved.is_empty() {
        unresolved.retain(|_, at| records[*at].mod_revision > changes[*at].revision);
        // Forwards: a later change of the key holds the record that it replaced.
        let mut passed = 0;
        let turn = unresolved.len() * ROWS_PER_LOOKUP;
        while passed < turn && !unresolved.is_empty() {
            let Some((row, value)) = later.next().transpose()? else { break };
            passed += 1 + value.len() / 1024;
            if let Some(at) = unresolved.remove(rows::split_numbered(&row)?.1) {
                records[at] = rows::decode::<HistoryRecord>(value)?.previous.unwrap_or_default();
            }
        }
        // Backwards: each key steps from its candidate record to the one before.
        for (key, &at) in &unresolved {
            let revision = records[at].mod_revision;
            records[at] = replaced(view, revision, key)?;
            if records[at].mod_revision >= revision {
                return Err(view.report(MISSING));
            }
        }
    }
    let is_whole = records.iter().zip(changes).all(|(record, change)| record.mod_revision == change.revision);
    if is_whole { Ok(records) } else { Err(view.report(MISSING)) }
}

const MISSING: &str = "a change is missing from the history";
/// Reading this many adjacent rows takes about as long as one lookup.
pub(super) const ROWS_PER_LOOKUP: usize = 8;
/// A large row counts as one lookup for each page.
const PAGE_BYTES: usize = 4096;
