use quorate_core::NodeId;

use super::{Entry, Grid, Half, LANES, Lines, NEAR_MAX, Place, number};
use crate::ring::SLOT;

/// A packed point to add or remove.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Edit {
    pub(crate) point: u64,
    pub(crate) act: Act,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Act {
    Go,
    Come,
}

impl Lines {
    /// Returns the lines after the edits. `points` is the new total, and `ids` has the node ID of each slot.
    pub(crate) fn edited(&self, mut edits: Vec<Edit>, points: usize, ids: &[NodeId]) -> Self {
        let now = self.grid.lines;
        let meant = number(points);
        // Tolerate a number of lines that is close to the ideal.
        if points == 0 || now > meant + meant / 64 || now < meant - meant / 32 {
            return self.merged(edits, points, ids);
        }
        edits.sort_unstable();
        let mut edited = Self {
            grid: self.grid,
            halves: self.halves.clone(),
            counts: self.counts.clone(),
            spilled: Vec::with_capacity(self.spilled.len()),
            points,
            far: ids.len() > NEAR_MAX,
        };
        let line_of = |edit: &Edit| self.grid.place(edit.point).0;
        let mut spilled = self.spilled.as_slice();
        for edits in edits.chunk_by(|one, other| line_of(one) == line_of(other)) {
            let line = line_of(&edits[0]);
            let (before, from) = spilled.split_at(spilled.partition_point(|(of, _)| (*of as usize) < line));
            edited.spilled.extend_from_slice(before);
            spilled = &from[self.spilled(line).len()..];
            edited.fill(line, &self.edited_line(line, edits, ids));
        }
        edited.spilled.extend_from_slice(spilled);
        edits
            .chunk_by(|one, other| line_of(one) == line_of(other))
            .for_each(|of| edited.rename(line_of(&of[0])));
        edited
    }

    /// Like `edited`, but rebuilds with another number of lines, by merging the remaining and the new points.
    pub(super) fn merged(&self, mut edits: Vec<Edit>, points: usize, ids: &[NodeId]) -> Self {
        if points == 0 {
            return Self::none();
        }
        let grid = Grid::new(number(points));
        let mut merged = Self {
            grid,
            halves: vec![Half::BLANK; grid.lines * 2],
            counts: vec![0; grid.lines],
            spilled: Vec::new(),
            points,
            far: ids.len() > NEAR_MAX,
        };
        // Break collisions by node ID, not by slot.
        let id = |point: &u64| ids.get((point & SLOT) as usize);
        let order = |one: &u64, other: &u64| {
            (one >> SLOT.count_ones())
                .cmp(&(other >> SLOT.count_ones()))
                .then_with(|| id(one).cmp(&id(other)))
        };
        edits.sort_unstable_by(|one, other| order(&one.point, &other.point));
        let of = |act| edits.iter().filter(move |edit| edit.act == act).map(|edit| edit.point).peekable();
        let mut go = of(Act::Go);
        let mut come = of(Act::Come);
        let mut line = 0;
        let mut entries = Vec::with_capacity(2 * LANES);
        let mut lay = |point: u64| {
            let (of, entry) = grid.place(point);
            if of != line {
                merged.fill(line, &entries);
                entries.clear();
                line = of;
            }
            entries.push(entry | (point & SLOT) as Entry);
        };
        for point in self.iter().filter(|point| go.next_if_eq(point).is_none()) {
            while let Some(new) = come.next_if(|new| order(new, &point).is_lt()) {
                lay(new);
            }
            lay(point);
        }
        come.for_each(&mut lay);
        merged.fill(line, &entries);
        debug_assert!(go.next().is_none(), "every point that goes was there");
        merged.set_all_next_slots();
        merged
    }

    /// Stores the next point's slot after the last point of each line.
    fn set_all_next_slots(&mut self) {
        let mut next = self.slot_at(self.settle(Place { line: 0, lane: 0 })) as u16;
        for line in (0..self.grid.lines).rev() {
            self.set_next_slot(line, next);
            if self.counts[line] > 0 {
                next = self.slot_at(Place { line, lane: 0 }) as u16;
            }
        }
    }

    /// The entries of a line after its edits, in order.
    fn edited_line(&self, line: usize, edits: &[Edit], ids: &[NodeId]) -> Vec<Entry> {
        let entry = |edit: &Edit| self.grid.place(edit.point).1 | (edit.point & SLOT) as i64;
        let spilled = self.spilled(line).iter().map(|(_, entry)| *entry);
        let mut entries: Vec<Entry> =
            (0..self.lanes(line)).map(|lane| self.entry(line, lane)).chain(spilled).collect();
        let count = entries.len() + edits.len();
        // Sort both, so that each removed point removes exactly one entry, even if a node has two equal ones.
        entries.sort_unstable();
        let mut gone = edits.iter().filter(|edit| edit.act == Act::Go).map(entry).peekable();
        entries.retain(|entry| gone.next_if_eq(entry).is_none());
        debug_assert!(gone.next().is_none(), "every point that goes was there");
        entries.extend(edits.iter().filter(|edit| edit.act == Act::Come).map(entry));
        debug_assert!(entries.len() <= count);
        // Break collisions by node ID, not by slot.
        entries.sort_unstable_by_key(|entry| (entry >> 24, ids.get((*entry as u64 & SLOT) as usize)));
        entries
    }

    /// After a line has changed, updates the next point's slot in it and in the lines that lead to it.
    fn rename(&mut self, line: usize) {
        let next = self.next_line(line);
        let next = self.slot_at(self.settle(Place { line: next, lane: 0 })) as u16;
        self.set_next_slot(line, next);
        let first = if self.counts[line] > 0 { self.slot_at(Place { line, lane: 0 }) as u16 } else { next };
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
