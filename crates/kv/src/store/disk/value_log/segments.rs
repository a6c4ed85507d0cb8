//! Reclaims the space of dead values.
//!
//! Removing each replaced value at once would rewrite a random block for each put. Instead, a segment of
//! consecutive values lists its dead ones, and is rewritten without them once they are a third of its bytes.

use std::collections::BTreeMap;

use redb::ReadableTable;

use super::{BAD_NUMBER, MISSING, Pointer, SEGMENTS};
use crate::store::damage::Damage;
use crate::store::disk::row_block;
use crate::store::disk::table::{Table, insert, insert_blocks, verified};
use crate::store::rows;
use crate::types::wire::{self, Reader, Wire, wire_struct};

/// The changes of one write to the segments.
pub(super) struct Segments<'a> {
    table: Table<'a>,
    /// What this write adds to each segment's row, by the segment's number.
    additions: BTreeMap<u64, Segment>,
    damage: &'a Damage,
}

/// A row of the table `segments`, under its big-endian number.
#[derive(Default)]
struct Segment {
    /// The length of the values in its blocks, dead or live.
    stored_bytes: u64,
    dead_bytes: u64,
    /// The numbers of the dead values, counted from the segment's start.
    dead: Vec<u64>,
}

wire_struct!(Segment { stored_bytes, dead_bytes, dead });

/// A segment that is worth rewriting.
struct Candidate {
    dead_per_mille: u64,
    number: u64,
}

impl<'a> Segments<'a> {
    pub(super) fn open(
        transaction: &'a redb::WriteTransaction,
        damage: &'a Damage,
    ) -> Result<Self, redb::Error> {
        Ok(Self { table: transaction.open_table(SEGMENTS)?, additions: BTreeMap::new(), damage })
    }

    pub(super) fn note_stored(&mut self, pointer: &Pointer) {
        self.additions.entry(pointer.number / SEGMENT_VALUES).or_default().stored_bytes += pointer.length;
    }

    pub(super) fn note_dead(&mut self, pointer: &Pointer) {
        let segment = self.additions.entry(pointer.number / SEGMENT_VALUES).or_default();
        segment.dead_bytes += pointer.length;
        segment.dead.push(pointer.number % SEGMENT_VALUES);
    }

    /// Stores the changes. It then frees as many bytes as this write has stored or has left dead, if enough
    /// segments are worth it. So dead values do not pile up, and the work is at most twice that of the write
    /// itself.
    pub(super) fn finish(mut self, values: &mut Table<'_>) -> Result<(), redb::Error> {
        let mut stored_bytes = 0;
        let mut dead_bytes = 0;
        for (number, addition) in std::mem::take(&mut self.additions) {
            stored_bytes += addition.stored_bytes;
            dead_bytes += addition.dead_bytes;
            let mut segment = self.read(number)?;
            segment.stored_bytes += addition.stored_bytes;
            segment.dead_bytes += addition.dead_bytes;
            segment.dead.extend(addition.dead);
            self.write(number, &segment)?;
        }
        let mut wanted = stored_bytes.max(dead_bytes);
        let mut candidates = if wanted > 0 { self.candidates()? } else { Vec::new() };
        while let Some(emptiest) = candidates.pop() {
            // A segment without a live value needs no copying, so it always goes.
            if wanted == 0 && emptiest.dead_per_mille < 1000 {
                break;
            }
            wanted = wanted.saturating_sub(self.rewrite(emptiest.number, values)?);
        }
        Ok(())
    }

    /// The emptiest segment is last.
    fn candidates(&self) -> Result<Vec<Candidate>, redb::Error> {
        let mut candidates = Vec::new();
        for row in self.table.iter()? {
            let (key, stored) = row?;
            let segment = rows::decode::<Segment>(verified(key.value(), stored.value(), self.damage)?)?;
            let dead_per_mille = 1000 * segment.dead_bytes / segment.stored_bytes.max(1);
            if dead_per_mille >= DEAD_PER_MILLE_MIN {
                candidates.push(Candidate { dead_per_mille, number: self.number(key.value())? });
            }
        }
        candidates.sort_by_key(|candidate| candidate.dead_per_mille);
        Ok(candidates)
    }

    /// Returns the bytes that it has freed.
    fn rewrite(&mut self, number: u64, values: &mut Table<'_>) -> Result<u64, redb::Error> {
        let mut segment = self.read(number)?;
        segment.dead.sort_unstable();
        let start = (number * SEGMENT_VALUES).to_be_bytes();
        let end = ((number + 1) * SEGMENT_VALUES).to_be_bytes();
        let mut live = Vec::new();
        let mut live_bytes = 0;
        for block in values.range(&start[..]..&end[..])? {
            let (last, stored) = block?;
            for (key, value) in row_block::decode(&verified(last.value(), stored.value(), self.damage)?)? {
                if segment.dead.binary_search(&(self.number(&key)? % SEGMENT_VALUES)).is_err() {
                    live_bytes += value.len() as u64;
                    live.push((key, value));
                }
            }
        }
        if live_bytes + segment.dead_bytes != segment.stored_bytes {
            return Err(self.damage.report(MISSING).into());
        }
        values.retain_in(&start[..]..&end[..], |_, _| false)?;
        insert_blocks(values, live.iter().map(|(key, value)| (key, value)))?;
        if live.is_empty() {
            self.table.remove(&number.to_be_bytes()[..])?;
        } else {
            self.write(number, &Segment { stored_bytes: live_bytes, ..Segment::default() })?;
        }
        Ok(segment.dead_bytes)
    }

    fn read(&self, number: u64) -> Result<Segment, redb::Error> {
        let key = number.to_be_bytes();
        let Some(stored) = self.table.get(&key[..])? else { return Ok(Segment::default()) };
        Ok(rows::decode(verified(&key, stored.value(), self.damage)?)?)
    }

    fn write(&mut self, number: u64, segment: &Segment) -> redb::Result {
        insert(&mut self.table, &number.to_be_bytes(), &wire::encode(segment), &mut Vec::new())
    }

    fn number(&self, key: &[u8]) -> std::io::Result<u64> {
        key.try_into().map(u64::from_be_bytes).map_err(|_| self.damage.report(BAD_NUMBER))
    }
}

/// The numbers in one segment. No block holds values of two segments.
pub(super) const SEGMENT_VALUES: u64 = 1024;
/// A lower share would save space, and would copy more live values for each byte that it frees.
const DEAD_PER_MILLE_MIN: u64 = 333;
