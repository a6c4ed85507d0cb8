//! Adds and removes points in a copy of the table.

use quorate_core::NodeId;

use super::{Cursor, Entry, Grid, Half, LANES, Lines, NARROW_SLOTS_MAX, line_count};
use crate::ring::SLOT_MASK;

/// A packed point to add or remove.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Edit {
    pub(crate) point: u64,
    pub(crate) kind: EditKind,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EditKind {
    Remove,
    Add,
}

impl Lines {
    /// Returns the lines after the edits. `points` is the new total, and `ids` has the node ID of each slot.
    pub(crate) fn edited(&self, mut edits: Vec<Edit>, points: usize, ids: &[NodeId]) -> Self {
        let current = self.grid.lines;
        let ideal = line_count(points);
        // Tolerate a number of lines that is close to the ideal.
        if points == 0 || current > ideal + ideal / 64 || current < ideal - ideal / 32 {
            return self.merged(edits, points, ids);
        }
        edits.sort_unstable();
        let mut edited = Self {
            grid: self.grid,
            halves: self.halves.clone(),
            counts: self.counts.clone(),
            spilled: Vec::with_capacity(self.spilled.len()),
            points,
            has_wide_slots: ids.len() > NARROW_SLOTS_MAX,
        };
        let line_of = |edit: &Edit| self.grid.locate(edit.point).0;
        let mut spilled = self.spilled.as_slice();
        for edits in edits.chunk_by(|one, other| line_of(one) == line_of(other)) {
            let line = line_of(&edits[0]);
            let (before, from) = spilled.split_at(spilled.partition_point(|(of, _)| (*of as usize) < line));
            edited.spilled.extend_from_slice(before);
            spilled = &from[self.spilled(line).len()..];
            edited.fill(line, &self.edited_line(line, edits, ids));
        }
        edited.spilled.extend_from_slice(spilled);
        // A line's next slot depends on later lines, so it is set once all lines are filled.
        for edits in edits.chunk_by(|one, other| line_of(one) == line_of(other)) {
            edited.update_next_slots(line_of(&edits[0]));
        }
        edited
    }

    /// Like `edited`, but rebuilds with another number of lines, by merging the remaining and the new points.
    pub(super) fn merged(&self, mut edits: Vec<Edit>, points: usize, ids: &[NodeId]) -> Self {
        if points == 0 {
            return Self::empty();
        }
        let grid = Grid::new(line_count(points));
        let mut merged = Self {
            grid,
            halves: vec![Half::BLANK; grid.lines * 2],
            counts: vec![0; grid.lines],
            spilled: Vec::new(),
            points,
            has_wide_slots: ids.len() > NARROW_SLOTS_MAX,
        };
        // Break collisions by node ID, not by slot.
        let id = |point: &u64| ids.get((point & SLOT_MASK) as usize);
        let order = |one: &u64, other: &u64| {
            (one >> SLOT_MASK.count_ones())
                .cmp(&(other >> SLOT_MASK.count_ones()))
                .then_with(|| id(one).cmp(&id(other)))
        };
        edits.sort_unstable_by(|one, other| order(&one.point, &other.point));
        let of = |kind| edits.iter().filter(move |edit| edit.kind == kind).map(|edit| edit.point).peekable();
        let mut removed = of(EditKind::Remove);
        let mut added = of(EditKind::Add);
        let mut line = 0;
        let mut entries = Vec::with_capacity(2 * LANES);
        let mut append = |point: u64| {
            let (of, entry) = grid.locate(point);
            if of != line {
                merged.fill(line, &entries);
                entries.clear();
                line = of;
            }
            entries.push(entry | (point & SLOT_MASK) as Entry);
        };
        for point in self.iter().filter(|point| removed.next_if_eq(point).is_none()) {
            while let Some(new) = added.next_if(|new| order(new, &point).is_lt()) {
                append(new);
            }
            append(point);
        }
        for point in added {
            append(point);
        }
        merged.fill(line, &entries);
        debug_assert!(removed.next().is_none(), "each removed point was in the table");
        merged.set_all_next_slots();
        merged
    }

    /// Stores the next point's slot after the last point of each line.
    fn set_all_next_slots(&mut self) {
        let mut next = self.slot_at(self.first_occupied(Cursor { line: 0, lane: 0 })) as u16;
        for line in (0..self.grid.lines).rev() {
            self.set_next_slot(line, next);
            if self.counts[line] > 0 {
                next = self.slot_at(Cursor { line, lane: 0 }) as u16;
            }
        }
    }

    /// The entries of a line after its edits, in order.
    fn edited_line(&self, line: usize, edits: &[Edit], ids: &[NodeId]) -> Vec<Entry> {
        let entry = |edit: &Edit| self.grid.locate(edit.point).1 | (edit.point & SLOT_MASK) as i64;
        let spilled = self.spilled(line).iter().map(|(_, entry)| *entry);
        let mut entries: Vec<Entry> =
            (0..self.lanes(line)).map(|lane| self.entry(line, lane)).chain(spilled).collect();
        let count = entries.len() + edits.len();
        // Sort both, so that each removed point removes exactly one entry, even if a node has two equal ones.
        entries.sort_unstable();
        let mut removed = edits.iter().filter(|edit| edit.kind == EditKind::Remove).map(entry).peekable();
        entries.retain(|entry| removed.next_if_eq(entry).is_none());
        debug_assert!(removed.next().is_none(), "each removed point was in the table");
        entries.extend(edits.iter().filter(|edit| edit.kind == EditKind::Add).map(entry));
        debug_assert!(entries.len() <= count);
        // Break collisions by node ID, not by slot.
        entries.sort_unstable_by_key(|entry| (entry >> 24, ids.get((*entry as u64 & SLOT_MASK) as usize)));
        entries
    }

    /// After a line has changed, updates the next point's slot in it and in the lines that lead to it.
    fn update_next_slots(&mut self, line: usize) {
        let next = self.next_line(line);
        let next = self.slot_at(self.first_occupied(Cursor { line: next, lane: 0 })) as u16;
        self.set_next_slot(line, next);
        let first = if self.counts[line] > 0 { self.slot_at(Cursor { line, lane: 0 }) as u16 } else { next };
        let mut before = line;
        loop {
            before = before.checked_sub(1).unwrap_or(self.counts.len() - 1);
            self.set_next_slot(before, first);
            if self.counts[before] > 0 || before == line {
                return;
            }
        }
    }

    pub(super) fn next_line(&self, line: usize) -> usize {
        if line + 1 == self.counts.len() { 0 } else { line + 1 }
    }
}
