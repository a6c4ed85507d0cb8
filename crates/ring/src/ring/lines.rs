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
    /// The number of points in each line's lanes, or [`MORE`] if the line has spilled.
    counts: Vec<u8>,
    /// The points that did not fit in their lines, sorted by line and position.
    spilled: Vec<(u32, Entry)>,
    /// How many points there are.
    points: usize,
    /// Whether some slots need more than the 16 bits that first halves have.
    far: bool,
}

/// A point within its line: 40 bits of position above 24 bits of slot. It is biased to a signed number, because
/// baseline x86-64 has only signed SIMD comparisons.
type Entry = i64;

/// Two of the four words of each lane.
#[derive(Clone, Copy)]
#[repr(align(64))]
struct Half {
    /// In a first half: the entries' upper 16 bits, sorted, with `i16::MAX` in empty lanes. In a second half: the next
    /// 16 bits.
    keys: [i16; LANES],
    /// In a first half: the slots' lower 16 bits. The lane after the last point has the slot of the ring's next point,
    /// and later lanes are arbitrary. In a second half: the 16 bits above these.
    slots: [u16; LANES],
}

/// A point's location. Lanes from [`LANES`] on index the spilled points.
#[derive(Clone, Copy)]
pub(super) struct Place {
    line: usize,
    lane: usize,
}

impl Lines {
    /// The lines of an empty ring.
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

    pub(super) fn len(&self) -> usize {
        self.points
    }

    /// The fast path: the slot of the first point at or after the hash, from a line's first half only. It fails if the
    /// ring is empty, if 16 bits do not decide, past the last lane, or if the ring has over 65,536 slots.
    #[inline]
    pub(super) fn slot(&self, hash: u64) -> Option<u16> {
        let (line, entry) = self.grid.place(hash);
        let half = self.halves.get(Grid::first_half(line))?;
        let key = (entry >> 48) as i16;
        let before = half.before(key);
        let undecided = *half.keys.get(before)? == key;
        if undecided | self.far { None } else { half.slots.get(before).copied() }
    }

    /// The location of the first point at or after the hash, unless the ring is empty.
    pub(super) fn seek(&self, hash: u64) -> Place {
        let (line, entry) = self.grid.place(hash);
        let lanes = self.lanes(line);
        let mut lane = (0..lanes).take_while(|lane| self.entry(line, *lane) < entry).count();
        if lane == LANES {
            lane += self.spilled(line).partition_point(|(_, spilled)| *spilled < entry);
        }
        self.settle(Place { line, lane })
    }

    /// The next location, wrapping around.
    pub(super) fn next(&self, place: Place) -> Place {
        self.settle(Place { line: place.line, lane: place.lane + 1 })
    }

    /// The first location from this one on that has a point. The ring must not be empty.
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

    /// The heap size in bytes.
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
        if self.counts[line] < MORE {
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

    /// The number of keys below this one. The keys are sorted, so it is the comparison mask's number of trailing zeros.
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

/// The number of lines for this many points: as many as the memory target allows. At 8.5 points per sixteen lanes, one
/// line in a hundred spills. A few lines are subtracted for the fixed overhead of small rings.
fn number(points: usize) -> usize {
    ((points * 2).saturating_sub(96) / 17).max(points.div_ceil(12))
}

/// The number of slots that the 16 bits in a first half can address.
pub(super) const NEAR_MAX: usize = 1 << 16;

const LANES: usize = 16;

/// The number of lines whose first halves are contiguous. They fill one memory page, so lookups touch few pages.
const BLOCK: usize = 64;

/// The count that marks a line with spilled points.
const MORE: u8 = LANES as u8 + 1;

/// The entry in an empty lane.
const BLANK: Entry = (i16::MAX as Entry) << 48;
