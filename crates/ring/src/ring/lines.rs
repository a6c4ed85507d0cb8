use wide::{CmpGt, i8x16, i16x16};

use super::SLOT;

mod deal;
mod edit;
mod grid;
mod network;
#[cfg(test)]
mod tests;

pub(super) use edit::{Act, Edit};
use grid::Grid;

/// A ring's virtual nodes (points), bucketed into lines that each cover an equal range of positions.
///
/// An [`Entry`] has four 16-bit words. A line's first half is one cache line with the outer words, which decide all but
/// about one lookup in 8,000. Its second half holds the inner words.
pub(crate) struct Lines {
    grid: Grid,
    /// The first halves of [`BLOCK`] lines, their second halves, the first halves of the next ones, and so on.
    halves: Vec<Half>,
    /// How many points each line has in its lanes; [`MORE`] if others are spilled.
    counts: Vec<u8>,
    /// The points that their lines had no lane for, in the order of lines, and within a line in order.
    spilled: Vec<(u32, Entry)>,
    /// How many points there are.
    points: usize,
    /// Whether some slots need more than the 16 bits that first halves have.
    far: bool,
}

/// A point as its line knows it: 40 bits of position within the line, moved into signed numbers, which is what baseline
/// x86-64 compares; and below them 24 bits of slot.
type Entry = i64;

/// Two of the four words of each lane.
#[derive(Clone, Copy)]
#[repr(align(64))]
struct Half {
    /// The upper 16 bits of the entries, in order, and the highest number in lanes without a point; or the 16 bits below
    /// these.
    keys: [i16; LANES],
    /// The lower 16 bits of the slots, behind the last point that of the next point on the ring, and any behind that; or the
    /// 16 bits above these.
    slots: [u16; LANES],
}

/// A point's place: lanes from [`LANES`] on count the spilled ones.
#[derive(Clone, Copy)]
pub(super) struct Place {
    line: usize,
    lane: usize,
}

impl Lines {
    /// The lines of no points.
    pub(super) fn none() -> Self {
        Self {
            grid: Grid::new(0),
            halves: Vec::new(),
            counts: Vec::new(),
            spilled: Vec::new(),
            points: 0,
            far: false,
        }
    }

    /// How many points there are.
    pub(super) fn len(&self) -> usize {
        self.points
    }

    /// The slot of the first point at or after the hash, if half a line tells. It doesn't where there are no points, where 16
    /// bits don't decide, behind the last lane, and in rings of more than 65,536 slots.
    #[inline]
    pub(super) fn slot(&self, hash: u64) -> Option<u16> {
        let (line, entry) = self.grid.place(hash);
        let half = self.halves.get(Grid::first_half(line))?;
        let key = (entry >> 48) as i16;
        let before = half.before(key);
        let undecided = *half.keys.get(before)? == key;
        if undecided | self.far { None } else { half.slots.get(before).copied() }
    }

    /// Where the first point at or after the hash is, if there are points.
    pub(super) fn seek(&self, hash: u64) -> Place {
        let (line, entry) = self.grid.place(hash);
        let lanes = self.lanes(line);
        let mut lane = (0..lanes).take_while(|lane| self.entry(line, *lane) < entry).count();
        if lane == LANES {
            lane += self.spilled(line).partition_point(|(_, spilled)| *spilled < entry);
        }
        self.settle(Place { line, lane })
    }

    /// The place after this one, and after the last one the first.
    pub(super) fn next(&self, place: Place) -> Place {
        self.settle(Place { line: place.line, lane: place.lane + 1 })
    }

    /// This place if it has a point, or else the next one that has. There has to be one.
    fn settle(&self, mut place: Place) -> Place {
        debug_assert!(self.points > 0, "there is a point to be found");
        loop {
            let lanes = self.lanes(place.line);
            if place.lane < lanes || place.lane - lanes < self.spilled(place.line).len() {
                return place;
            }
            place = Place { line: self.next_line(place.line), lane: 0 };
        }
    }

    /// The slot of the point there.
    pub(super) fn slot_at(&self, place: Place) -> usize {
        match self.halves[Grid::first_half(place.line)].slots.get(place.lane) {
            Some(slot) if !self.far => usize::from(*slot),
            _ => (self.entry_at(place) as u64 & SLOT) as usize,
        }
    }

    /// All points in order, packed.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = u64> + '_ {
        let mut place = Place { line: 0, lane: 0 };
        (0..self.points).map(move |_| {
            place = self.settle(place);
            let point = self.grid.point(place.line, self.entry_at(place));
            place.lane += 1;
            point
        })
    }

    /// The bytes that they take on the heap.
    pub(super) fn memory(&self) -> usize {
        self.halves.capacity() * size_of::<Half>()
            + self.counts.capacity()
            + self.spilled.capacity() * size_of::<(u32, Entry)>()
    }

    fn entry_at(&self, place: Place) -> Entry {
        if place.lane < LANES {
            return self.entry(place.line, place.lane);
        }
        self.spilled(place.line).get(place.lane - LANES).map_or(0, |(_, entry)| *entry)
    }

    fn entry(&self, line: usize, lane: usize) -> Entry {
        let (first, second) =
            (&self.halves[Grid::first_half(line)], &self.halves[self.grid.second_half(line)]);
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
        if self.counts[line] < MORE {
            return &[];
        }
        let from = self.spilled.partition_point(|(of, _)| (*of as usize) < line);
        let spilled = &self.spilled[from..];
        &spilled[..spilled.partition_point(|(of, _)| *of as usize == line)]
    }

    /// Names the slot of the next point on the ring behind the last point of a line.
    #[inline]
    fn name_next(&mut self, line: usize, slot: u16) {
        let lane = usize::from(self.counts[line]);
        if let Some(next) = self.halves[Grid::first_half(line)].slots.get_mut(lane) {
            *next = slot;
        }
    }
}

impl Half {
    const BLANK: Self = Self { keys: [i16::MAX; LANES], slots: [0; LANES] };

    /// How many keys are below this one. They are in order, so these are the first ones, and in the mask of what is not
    /// below as many zeros come before the first one.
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

/// How many lines so many points take. As many as memory allows: 8.5 points in sixteen lanes, so that one line in a hundred
/// has too few, and a few lines less for what small rings need beside them.
fn number(points: usize) -> usize {
    ((points * 2).saturating_sub(96) / 17).max(points.div_ceil(12))
}

/// How many slots the 16 bits tell apart that first halves have for them.
pub(super) const NEAR_MAX: usize = 1 << 16;

const LANES: usize = 16;

/// How many lines keep their first halves together: as many as fill a page of memory, so that lookups need few pages.
const BLOCK: usize = 64;

/// A count that says that some points of a line are spilled.
const MORE: u8 = LANES as u8 + 1;

/// What a lane without a point holds.
const BLANK: Entry = (i16::MAX as Entry) << 48;
