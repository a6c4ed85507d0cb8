//! Builds the table from unsorted points: a two-level bucket sort, and then a sorting network within each
//! line.

use wide::i16x8;

use super::{
    BLANK, BLOCK, Cursor, Entry, Grid, Half, LANES, Lines, NARROW_SLOTS_MAX, SPILLED, line_count, network,
    write,
};
use crate::ring::SLOT_MASK;

impl Lines {
    /// Builds the lines from `count` unsorted packed points. Buckets them into cache-sized blocks, then into
    /// lines, and sorts eight lines at a time with a sorting network. The lower slot wins ties. Takes runs
    /// because a chained iterator would check for the end of a run at each point.
    pub(crate) fn build<R>(count: usize, slots: usize, runs: impl Iterator<Item = R>) -> Self
    where
        R: Iterator<Item = u64>,
    {
        if count == 0 {
            return Self::empty();
        }
        let grid = Grid::new(line_count(count));
        let blocks = grid.lines.div_ceil(BLOCK);
        let mut buffers = vec![[0; BLOCK_POINTS_MAX]; blocks];
        let mut counts = vec![0; blocks];
        let buffers = &mut buffers[..blocks];
        let counts = &mut counts[..blocks];
        // Points that overflowed their block. A large ring has a few, and many only if IDs were chosen to
        // cluster.
        let mut overflow = Vec::new();
        for run in runs {
            for point in run {
                let block = grid.locate(point).0 / BLOCK;
                let count = counts[block];
                match buffers[block].get_mut(count) {
                    Some(free) => {
                        *free = point;
                        counts[block] = count + 1;
                    }
                    None => overflow.push(point),
                }
            }
        }
        overflow.sort_unstable();
        let mut overflow = overflow.into_iter().peekable();
        let mut builder = LineBuilder::new(grid, count, slots);
        for (block, (buffer, count)) in buffers.iter().zip(counts).enumerate() {
            for point in &buffer[..*count] {
                builder.put(*point);
            }
            while let Some(point) = overflow.next_if(|point| grid.locate(*point).0 / BLOCK == block) {
                builder.put(point);
            }
            builder.finish_block(block);
        }
        builder.finish()
    }

    /// Fills a line, whose count is already set, with sorted entries. Lines must be filled in order.
    pub(super) fn fill(&mut self, line: usize, entries: &[Entry]) {
        let first = Grid::first_half(line);
        let second = self.grid.second_half(line);
        let (before, from) = self.halves.split_at_mut(second);
        let first = &mut before[first];
        let second = &mut from[0];
        *first = Half::BLANK;
        *second = Half::BLANK;
        for (lane, entry) in entries.iter().take(LANES).enumerate() {
            write(first, second, lane, *entry);
        }
        self.counts[line] = if entries.len() > LANES { SPILLED } else { entries.len() as u8 };
        self.spilled.extend(entries.iter().skip(LANES).map(|entry| (line as u32, *entry)));
    }
}

/// Builds the lines, one block at a time.
struct LineBuilder {
    lines: Lines,
    /// The current block's points by line, unsorted.
    entries: [[Entry; LANES]; BLOCK],
    /// The sorting network's input, by lane and then by line: each entry's upper twelve bits, followed by its
    /// lane.
    keys: [[i16; BLOCK]; LANES],
    /// How many lanes of each line are taken.
    counts: [i16; BLOCK],
    /// Points whose line was full: the line within the block, and the entry.
    spilled: Vec<(usize, Entry)>,
    /// The last non-empty line, or the first line. It and the empty lines after it still need the next
    /// point's slot.
    last: usize,
}

impl LineBuilder {
    fn new(grid: Grid, points: usize, slots: usize) -> Self {
        let lines = Lines {
            grid,
            halves: Vec::with_capacity(grid.lines * 2),
            counts: Vec::with_capacity(grid.lines),
            spilled: Vec::new(),
            points,
            has_wide_slots: slots > NARROW_SLOTS_MAX,
        };
        let entries = [[BLANK; LANES]; BLOCK];
        Self { lines, entries, keys: BLANK_KEYS, counts: [0; BLOCK], spilled: Vec::new(), last: 0 }
    }

    /// Adds a point of the current block to its line.
    #[inline]
    fn put(&mut self, point: u64) {
        let (line, entry) = self.lines.grid.locate(point);
        let line = line % BLOCK;
        let entry = entry | (point & SLOT_MASK) as i64;
        let lane = self.counts[line];
        match self.entries[line].get_mut(lane as usize) {
            Some(free) => {
                *free = entry;
                self.keys[lane as usize][line] = (entry >> 48) as i16 & !15 | lane;
                self.counts[line] = lane + 1;
            }
            None => self.spilled.push((line, entry)),
        }
    }

    /// Sorts the block's lines, and resets for the next block.
    fn finish_block(&mut self, block: usize) {
        let begin = block * BLOCK;
        let lines = BLOCK.min(self.lines.grid.lines - begin);
        let from = self.lines.halves.len();
        self.lines.halves.resize(from + 2 * lines, Half::BLANK);
        for group in (0..lines).step_by(network::LINES) {
            let eight = |all: &[i16; BLOCK]| std::array::from_fn(|at| all[group + at]);
            let rows = network::sort(std::array::from_fn(|lane| i16x8::new(eight(&self.keys[lane]))));
            let counts = eight(&self.counts);
            let ties = network::ties(&rows, counts);
            let rows = rows.map(i16x8::to_array);
            for at in 0..network::LINES.min(lines - group) {
                let line = group + at;
                let count = counts[at] as usize;
                // The network sorts by only twelve bits, and does not see the spilled points that a full line
                // may have.
                if ties[at] || count == LANES {
                    self.fill(begin, line);
                } else {
                    self.lines.counts.push(count as u8);
                    let (firsts, seconds) = self.lines.halves[from..].split_at_mut(lines);
                    let order = |lane: usize| rows[lane][at] as usize % LANES;
                    write_lanes(&mut firsts[line], &mut seconds[line], &self.entries[line], order, count);
                }
                if count > 0 {
                    let slot = self.lines.halves[from + line].slots[0];
                    for earlier in self.last..begin + line {
                        self.lines.set_next_slot(earlier, slot);
                    }
                    self.last = begin + line;
                }
            }
        }
        self.entries = [[BLANK; LANES]; BLOCK];
        self.keys = BLANK_KEYS;
        self.counts = [0; BLOCK];
        self.spilled.clear();
    }

    /// Fills a line whose order the sorting network could not decide.
    #[cold]
    fn fill(&mut self, begin: usize, line: usize) {
        let lanes = &self.entries[line][..self.counts[line] as usize];
        let spilled = self.spilled.iter().filter(|(of, _)| *of == line).map(|(_, entry)| entry);
        let mut entries: Vec<Entry> = lanes.iter().chain(spilled).copied().collect();
        entries.sort_unstable();
        self.lines.counts.push(0);
        self.lines.fill(begin + line, &entries);
    }

    fn finish(mut self) -> Lines {
        // The lines after the last point wrap around to the ring's first point.
        let lines = &mut self.lines;
        let first = lines.slot_at(lines.first_occupied(Cursor { line: 0, lane: 0 })) as u16;
        for line in self.last..lines.grid.lines {
            lines.set_next_slot(line, first);
        }
        self.lines
    }
}

/// Writes the entries to the lanes in this order. The remaining lanes stay empty.
#[inline]
fn write_lanes(
    first: &mut Half,
    second: &mut Half,
    entries: &[Entry; LANES],
    order: impl Fn(usize) -> usize,
    count: usize,
) {
    // Use a fixed trip count that covers nine lines in ten, because a loop's variable end would usually be
    // mispredicted.
    for lane in 0..USUAL_LANES {
        write(first, second, lane, entries[order(lane)]);
    }
    if count > USUAL_LANES {
        for lane in USUAL_LANES..LANES {
            write(first, second, lane, entries[order(lane)]);
        }
    }
}

const USUAL_LANES: usize = 12;

/// The capacity of a block's buffer. A block has 544 points on average, and one in several hundred overflows.
const BLOCK_POINTS_MAX: usize = 640;

/// The keys of empty lanes, which sort last.
const BLANK_KEYS: [[i16; BLOCK]; LANES] = {
    let mut keys = [[0; BLOCK]; LANES];
    let mut lane = 0;
    while lane < LANES {
        keys[lane] = [i16::MAX & !15 | lane as i16; BLOCK];
        lane += 1;
    }
    keys
};

const _: () = assert!(BLOCK % network::LINES == 0);
