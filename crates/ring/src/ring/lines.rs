//! The ring's table of points, laid out so that a lookup reads one cache line. The design page shows the
//! layout.
//!
//! A *line* is a bucket for one range of positions, and a *lane* is one of its 16 entries. `grid` maps a
//! position to its line, `build` fills a new table with the sorting `network`, and `edit` changes a copy.

use wide::{CmpGt, i8x16, i16x16};

use super::SLOT_MASK;

mod build;
mod edit;
mod grid;
mod network;
#[cfg(test)]
mod tests;

pub(super) use edit::{Edit, EditKind};
use grid::Grid;

/// A ring's virtual nodes (points), bucketed into lines that each cover an equal range of positions.
///
/// An [`Entry`] has four 16-bit words. A line's first half is one cache line with the outer words, which
/// decide all but about one lookup in 8,000. Its second half holds the inner words.
pub(crate) struct Lines {
    grid: Grid,
    /// The first halves of [`BLOCK`] lines, their second halves, the first halves of the next ones, and so
    /// on.
    halves: Vec<Half>,
    /// The number of points in each line's lanes, or [`SPILLED`] if the line has spilled.
    counts: Vec<u8>,
    /// The points that did not fit in their lines, sorted by line and position.
    spilled: Vec<(u32, Entry)>,
    /// How many points there are.
    points: usize,
    /// Whether some slots need more than the 16 bits that first halves have.
    has_wide_slots: bool,
}

/// A point within its line: 40 bits of position above 24 bits of slot. It is biased to a signed number,
/// because baseline x86-64 has only signed SIMD comparisons.
type Entry = i64;

/// Two of the four words of each lane.
#[derive(Clone, Copy)]
#[repr(align(64))]
struct Half {
    /// In a first half: the entries' upper 16 bits, sorted, with `i16::MAX` in empty lanes. In a second half:
    /// the next 16 bits.
    keys: [i16; LANES],
    /// In a first half: the slots' lower 16 bits. The lane after the last point has the slot of the ring's
    /// next point, and later lanes are arbitrary. In a second half: the 16 bits above these.
    slots: [u16; LANES],
}

/// A point's location. Lanes from [`LANES`] on index the spilled points.
#[derive(Clone, Copy)]
pub(super) struct Cursor {
    line: usize,
    lane: usize,
}

impl Lines {
    /// The lines of an empty ring.
    pub(super) fn empty() -> Self {
        Self {
            grid: Grid::new(0),
            halves: Vec::new(),
            counts: Vec::new(),
            spilled: Vec::new(),
            points: 0,
            has_wide_slots: false,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.points
    }

    /// The fast path: the slot of the first point at or after the hash, from a line's first half only. It
    /// fails if the ring is empty, if 16 bits do not decide, past the last lane, or if the ring has over
    /// 65,536 slots.
    #[inline]
    pub(super) fn slot(&self, hash: u64) -> Option<u16> {
        let (line, entry) = self.grid.locate(hash);
        let half = self.halves.get(Grid::first_half(line))?;
        let key = (entry >> 48) as i16;
        let before = half.before(key);
        let undecided = *half.keys.get(before)? == key;
        if undecided | self.has_wide_slots { None } else { half.slots.get(before).copied() }
    }

    /// The location of the first point at or after the hash, unless the ring is empty.
    pub(super) fn seek(&self, hash: u64) -> Cursor {
        let (line, entry) = self.grid.locate(hash);
        let lanes = self.lanes(line);
        let mut lane = (0..lanes).take_while(|lane| self.entry(line, *lane) < entry).count();
        if lane == LANES {
            lane += self.spilled(line).partition_point(|(_, spilled)| *spilled < entry);
        }
        self.first_occupied(Cursor { line, lane })
    }

    /// The next location, wrapping around.
    pub(super) fn next(&self, cursor: Cursor) -> Cursor {
        self.first_occupied(Cursor { line: cursor.line, lane: cursor.lane + 1 })
    }

    /// The first location from this one on that has a point. The ring must not be empty.
    fn first_occupied(&self, mut cursor: Cursor) -> Cursor {
        debug_assert!(self.points > 0, "there is a point to be found");
        loop {
            let lanes = self.lanes(cursor.line);
            if cursor.lane < lanes || cursor.lane - lanes < self.spilled(cursor.line).len() {
                return cursor;
            }
            cursor = Cursor { line: self.next_line(cursor.line), lane: 0 };
        }
    }

    /// The slot of the point at `cursor`.
    pub(super) fn slot_at(&self, cursor: Cursor) -> usize {
        match self.halves[Grid::first_half(cursor.line)].slots.get(cursor.lane) {
            Some(slot) if !self.has_wide_slots => usize::from(*slot),
            _ => (self.entry_at(cursor) as u64 & SLOT_MASK) as usize,
        }
    }

    /// All points in order, packed.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = u64> + '_ {
        let mut cursor = Cursor { line: 0, lane: 0 };
        (0..self.points).map(move |_| {
            cursor = self.first_occupied(cursor);
            let point = self.grid.point(cursor.line, self.entry_at(cursor));
            cursor.lane += 1;
            point
        })
    }

    /// The heap size in bytes.
    pub(super) fn memory(&self) -> usize {
        self.halves.capacity() * size_of::<Half>()
            + self.counts.capacity()
            + self.spilled.capacity() * size_of::<(u32, Entry)>()
    }

    fn entry_at(&self, cursor: Cursor) -> Entry {
        if cursor.lane < LANES {
            return self.entry(cursor.line, cursor.lane);
        }
        self.spilled(cursor.line).get(cursor.lane - LANES).map_or(0, |(_, entry)| *entry)
    }

    fn entry(&self, line: usize, lane: usize) -> Entry {
        let first = &self.halves[Grid::first_half(line)];
        let second = &self.halves[self.grid.second_half(line)];
        i64::from(first.keys[lane]) << 48
            | i64::from(second.keys[lane] as u16) << 32
            | i64::from(second.slots[lane]) << 16
            | i64::from(first.slots[lane])
    }

    /// How many lanes of the line have points.
    fn lanes(&self, line: usize) -> usize {
        LANES.min(self.counts[line].into())
    }

    /// The points of the line that have no lane.
    fn spilled(&self, line: usize) -> &[(u32, Entry)] {
        if self.counts[line] < SPILLED {
            return &[];
        }
        let from = self.spilled.partition_point(|(of, _)| (*of as usize) < line);
        let spilled = &self.spilled[from..];
        &spilled[..spilled.partition_point(|(of, _)| *of as usize == line)]
    }

    /// Stores the slot of the ring's next point in the lane after a line's last point.
    #[inline]
    fn set_next_slot(&mut self, line: usize, slot: u16) {
        let lane = usize::from(self.counts[line]);
        if let Some(next) = self.halves[Grid::first_half(line)].slots.get_mut(lane) {
            *next = slot;
        }
    }
}

impl Half {
    const BLANK: Self = Self { keys: [i16::MAX; LANES], slots: [0; LANES] };

    /// The number of keys below this one. The keys are sorted, so it is the comparison mask's number of
    /// trailing zeros.
    #[inline]
    fn before(&self, key: i16) -> usize {
        let below = i16x16::splat(key).cmp_gt(i16x16::new(self.keys));
        let below = i8x16::from_i16x16_saturate(below).move_mask();
        (!below).trailing_zeros() as usize
    }
}

/// Writes an entry into its lane.
#[inline]
fn write(first: &mut Half, second: &mut Half, lane: usize, entry: Entry) {
    first.keys[lane] = (entry >> 48) as i16;
    first.slots[lane] = entry as u16;
    second.keys[lane] = (entry >> 32) as i16;
    second.slots[lane] = (entry >> 16) as u16;
}

/// The number of lines for this many points: as many as the memory target allows. At 8.5 points per sixteen
/// lanes, one line in a hundred spills. A few lines are subtracted for the fixed overhead of small rings.
fn line_count(points: usize) -> usize {
    ((points * 2).saturating_sub(96) / 17).max(points.div_ceil(12))
}

/// The number of slots that the 16 bits in a first half can address.
pub(super) const NARROW_SLOTS_MAX: usize = 1 << 16;

const LANES: usize = 16;

/// The number of lines whose first halves are contiguous. They fill one memory page, so lookups touch few
/// pages.
const BLOCK: usize = 64;

/// The count that marks a line with spilled points.
const SPILLED: u8 = LANES as u8 + 1;

/// The entry in an empty lane.
const BLANK: Entry = (i16::MAX as Entry) << 48;
