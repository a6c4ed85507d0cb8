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
    /// These lines after the edits, with so many points then, of nodes with these ids by slot.
    pub(crate) fn edited(&self, mut edits: Vec<Edit>, points: usize, ids: &[NodeId]) -> Self {
        let (now, meant) = (self.grid.lines, number(points));
        // Some lines more or less are fine.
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

    /// The same in another number of lines: the points that stay and those that come are merged in their order.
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
        // Collisions are settled by node id, whatever the slots.
        let id = |point: &u64| ids.get((point & SLOT) as usize);
        let order = |one: &u64, other: &u64| {
            (one >> SLOT.count_ones())
                .cmp(&(other >> SLOT.count_ones()))
                .then_with(|| id(one).cmp(&id(other)))
        };
        edits.sort_unstable_by(|one, other| order(&one.point, &other.point));
        let of = |act| edits.iter().filter(move |edit| edit.act == act).map(|edit| edit.point).peekable();
        let (mut go, mut come) = (of(Act::Go), of(Act::Come));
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
        merged.name_all();
        merged
    }

    /// Names the next point on the ring behind the last one of each line.
    fn name_all(&mut self) {
        let mut next = self.slot_at(self.settle(Place { line: 0, lane: 0 })) as u16;
        for line in (0..self.grid.lines).rev() {
            self.name_next(line, next);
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
        // Both in the order of numbers, so that each point that goes takes one entry along, if a node has two that are equal.
        entries.sort_unstable();
        let mut gone = edits.iter().filter(|edit| edit.act == Act::Go).map(entry).peekable();
        entries.retain(|entry| gone.next_if_eq(entry).is_none());
        debug_assert!(gone.next().is_none(), "every point that goes was there");
        entries.extend(edits.iter().filter(|edit| edit.act == Act::Come).map(entry));
        debug_assert!(entries.len() <= count);
        // Collisions are settled by node id, whatever the slots.
        entries.sort_unstable_by_key(|entry| (entry >> 24, ids.get((*entry as u64 & SLOT) as usize)));
        entries
    }

    /// Names the next point again behind a line that has changed, and that line's own first point behind those before it.
    fn rename(&mut self, line: usize) {
        let next = self.next_line(line);
        let next = self.slot_at(self.settle(Place { line: next, lane: 0 })) as u16;
        self.name_next(line, next);
        let first = if self.counts[line] > 0 { self.slot_at(Place { line, lane: 0 }) as u16 } else { next };
        let mut before = line;
        loop {
            before = before.checked_sub(1).unwrap_or(self.counts.len() - 1);
            self.name_next(before, first);
            if self.counts[before] > 0 || before == line {
                return;
            }
        }
    }

    pub(super) fn next_line(&self, line: usize) -> usize {
        if line + 1 == self.counts.len() { 0 } else { line + 1 }
    }
}
