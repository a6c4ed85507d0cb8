//! The stream of rows in snapshots and backups. All releases share it, so a row of its history has both
//! records.

use std::io::{self, Read, Write};

use bytes::Bytes;

use super::damage::{WRONG_DIGEST, invalid};
use super::history::{self, HistoryRecord, HistoryRow};
use super::row_key::RowKey;
use super::rows::{self, END, HISTORY, KEYS, META, Meta, Record, numbered_row};
use super::view::{Rows, View};
use crate::Revision;
use crate::types::wire;

/// How much of the history a snapshot has.
#[derive(Clone, Copy)]
pub(super) enum History {
    Whole,
    /// What a compaction up to this revision would leave.
    From(Revision),
}

/// Turns rows into those that a compaction would leave. It must see all rows, in order.
struct Compaction {
    oldest: Revision,
    /// The cost of the history's rows that it has kept.
    history_bytes: u64,
}

impl Compaction {
    fn apply(&mut self, key: &[u8], value: Bytes) -> io::Result<Option<Bytes>> {
        if key == META {
            let mut meta = rows::decode::<Meta>(value)?;
            meta.usage.oldest_revision = meta.usage.oldest_revision.max(self.oldest);
            meta.usage.history_bytes = self.history_bytes;
            return Ok(Some(wire::encode(&meta)));
        }
        let is_kept = match key.first() {
            Some(&HISTORY) if rows::split_numbered(key)?.0 < self.oldest => false,
            Some(&HISTORY) => {
                self.history_bytes += HistoryRecord::decode_head(&value)?.cost(key);
                true
            }
            Some(&KEYS) => {
                let record = rows::decode::<Record>(value.clone())?;
                record.exists() || record.mod_revision >= self.oldest
            }
            _ => true,
        };
        Ok(is_kept.then_some(value))
    }
}

/// Writes all rows, and the end mark only if they match `digest`. It holds about `batch_bytes` of the history
/// at a time.
pub(super) fn write(
    view: &dyn View,
    digest: u64,
    history: History,
    batch_bytes: u64,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut compaction = match history {
        History::Whole => None,
        History::From(oldest) => Some(Compaction { oldest, history_bytes: 0 }),
    };
    out.write_all(MAGIC)?;
    let mut sum = 0u64;
    let mut batch = Vec::new();
    let mut batched = 0;
    for row in view.range(&[], END)? {
        let (key, value) = row?;
        sum = sum.wrapping_add(rows::hash(&key, &value));
        let kept = match &mut compaction {
            Some(compaction) => compaction.apply(&key, value)?,
            None => Some(value),
        };
        let Some(value) = kept else { continue };
        let is_history = key.starts_with(&[HISTORY]);
        if batched >= batch_bytes || (batched > 0 && !is_history) {
            write_history(view, std::mem::take(&mut batch), out)?;
            batched = 0;
        }
        if is_history {
            let change = HistoryRow::decode(&key, value)?;
            batched += change.record.cost(&key);
            batch.push(change);
        } else {
            write_field(out, &key)?;
            write_field(out, &value)?;
        }
    }
    write_history(view, batch, out)?;
    if sum == digest { write_field(out, &[]) } else { Err(view.report(WRONG_DIGEST)) }
}

fn write_history(view: &dyn View, batch: Vec<HistoryRow>, out: &mut dyn Write) -> io::Result<()> {
    for (new, change) in history::written(view, &batch)?.into_iter().zip(batch) {
        write_field(out, &numbered_row(HISTORY, change.revision, &change.key))?;
        write_field(out, &wire::encode(&(new, change.record.previous)))?;
    }
    Ok(())
}

/// The rows of a snapshot, as the tables hold them.
pub(super) fn read(snapshot: &mut dyn Read) -> io::Result<Rows<'_>> {
    let mut magic = [0; MAGIC.len()];
    if snapshot.read_exact(&mut magic).is_err() || magic != *MAGIC {
        return Err(invalid("it is not a snapshot of this release of quorate-kv"));
    }
    let mut last = Bytes::new();
    let mut next = move || {
        let key = read_field(snapshot)?;
        if key.is_empty() {
            return Ok(None);
        }
        if key <= last || key >= END {
            return Err(invalid("the rows of the snapshot are out of order"));
        }
        last = key.clone();
        convert(&key, read_field(snapshot)?).map(Some)
    };
    Ok(Box::new(std::iter::from_fn(move || next().transpose())))
}

/// Converts a row of a snapshot, or of a file in format 1.
pub(super) fn convert(key: &[u8], value: Bytes) -> io::Result<(RowKey, Bytes)> {
    let key = RowKey::from(key);
    if !key.starts_with(&[HISTORY]) {
        return Ok((key, value));
    }
    let length = value.len();
    let (new, previous) = rows::decode::<(Record, Option<Record>)>(value)?;
    Ok((key, wire::encode(&HistoryRecord::new(length, &new, previous))))
}

fn write_field(out: &mut dyn Write, field: &[u8]) -> io::Result<()> {
    out.write_all(&(field.len() as u32).to_le_bytes())?;
    out.write_all(field)
}

fn read_field(snapshot: &mut dyn Read) -> io::Result<Bytes> {
    let mut length = [0; 4];
    snapshot.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length) as usize;
    if length > FIELD_BYTES_MAX {
        return Err(invalid("a row of the snapshot is too long"));
    }
    let mut field = vec![0; length];
    snapshot.read_exact(&mut field)?;
    Ok(field.into())
}

/// Its last byte is the version.
const MAGIC: &[u8; 11] = b"quorate-kv\x01";
/// Above a change's two values.
const FIELD_BYTES_MAX: usize = 2 << 20;
