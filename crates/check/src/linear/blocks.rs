use quorate_core::Rng;

use super::super::history::{Operation, Reply};
use super::super::model::{Model, Span};
use super::super::roles::Role;
use super::prepare::Item;
use super::sources::{NONE, OPEN, Sources, Time};

/// A chain of writes and their reads that no other write can interrupt. Only its earliest response and latest
/// invocation matter for ordering blocks (Gibbons and Korach, "Testing Shared Memories", SIAM J. Comput.
/// 1997, section 4).
#[derive(Clone, Copy, Debug)]
struct Block {
    /// The block's range in `Blocks::sequence`.
    from: u32,
    to: u32,
    finish: (u64, u32),
    start: (u64, u32),
}

struct Blocks {
    all: Vec<Block>,
    sequence: Vec<u32>,
}

/// Decides a history from its reads-from relation: returns an order or a few conflicting operations. Returns
/// `None` if the relation is ambiguous, and guessing it fails within `effort_max`.
pub(super) fn decide<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    items: &[Item],
    effort_max: usize,
) -> Option<Result<Vec<usize>, Vec<usize>>> {
    let mut items: Vec<Item> =
        items.iter().copied().filter(|item| history[item.id].reply != Reply::Failed).collect();
    items.sort_by_key(|item| (history[item.id].invoked, item.id));
    let spans: Vec<Span<'_, M::Input, M::Output>> = items.iter().map(|item| span(history, *item)).collect();
    let roles = model.roles(&spans)?;
    // Time 0 is reserved for the initial state, and `OPEN` for operations that never returned.
    let shift_time = |time: u64| time.checked_add(1).filter(|time| *time != OPEN);
    let time = |span: &Span<'_, M::Input, M::Output>| {
        let end = if span.output.is_some() { shift_time(span.returned)? } else { OPEN };
        Some(Time { begin: shift_time(span.invoked)?, end })
    };
    let times: Vec<Time> = spans.iter().map(time).collect::<Option<_>>()?;
    let ids = |ops: Vec<u32>| ops.into_iter().map(|op| items[op as usize].id).collect();
    let mut sources = match Sources::new(&times, &roles) {
        Ok(sources) => sources,
        Err(core) => return roles.certain.then(|| Err(ids(core))),
    };
    let mut blocks = match Blocks::new(&times, &sources) {
        Ok(blocks) => blocks,
        Err(core) => return roles.certain.then(|| Err(ids(sources.with_support(core)))),
    };
    if !sources.ambiguous.is_empty() {
        if !sources.guess(&times) {
            return None;
        }
        let mut tries = (effort_max / times.len()).min(1_000);
        let mut rng = Rng::from_seed(1);
        blocks = loop {
            match Blocks::new(&times, &sources) {
                Ok(blocks) => break blocks,
                Err(conflict) => {
                    tries = tries.checked_sub(1)?;
                    if sources.effort > effort_max {
                        return None;
                    }
                    if !sources.guess_again(&times, conflict, &mut rng) {
                        return None;
                    }
                }
            }
        };
    }
    let order = blocks.arrange();
    let order = with_negative_reads(&times, &roles.each, order)?;
    // Replay the order: the model's roles may be wrong, and so may a guess that causes no conflict between
    // blocks.
    let mut state = model.initial();
    for op in &order {
        let span = &spans[*op as usize];
        state = model.step(&state, span.call, span.output)?;
    }
    Some(Ok(ids(order)))
}

fn span<I, O>(history: &[Operation<I, O>], item: Item) -> Span<'_, I, O> {
    let operation = &history[item.id];
    let returned = operation.returned().filter(|_| !item.relaxed);
    Span {
        call: &operation.call,
        output: operation.output().filter(|_| !item.relaxed),
        invoked: operation.invoked,
        returned: returned.map_or(u64::MAX, |at| at.max(operation.invoked)),
    }
}

impl Blocks {
    /// Builds the blocks, each internally ordered. `Err` holds conflicting operations.
    fn new(times: &[Time], sources: &Sources) -> Result<Self, Vec<u32>> {
        let readers = Readers::new(sources);
        let mut this = Self { all: Vec::new(), sequence: Vec::with_capacity(times.len()) };
        let mut placed = 0;
        let effective = sources.versions.iter().filter(|version| version.took_effect).count();
        for (number, version) in sources.versions.iter().enumerate() {
            if version.took_effect && version.parent == NONE {
                placed += this.add_block(times, sources, &readers, number as u32)?;
            }
        }
        if placed < effective {
            return Err(sources.chain_conflict());
        }
        match this.conflict() {
            Some((a, b)) => {
                let core = [a.finish.1, a.start.1, b.finish.1, b.start.1];
                Err(core.into_iter().filter(|op| *op != NONE).collect())
            }
            None => Ok(this),
        }
    }

    /// Adds the block that starts at version `first`. Returns its number of versions.
    fn add_block(
        &mut self,
        times: &[Time],
        sources: &Sources,
        readers: &Readers,
        first: u32,
    ) -> Result<usize, Vec<u32>> {
        let from = self.sequence.len() as u32;
        let mut finish = (u64::MAX, NONE);
        let mut start = (0, NONE);
        if sources.versions[first as usize].writer == NONE {
            finish = (0, NONE);
        }
        let mut next = first;
        let mut count = 0;
        while next != NONE {
            let version = &sources.versions[next as usize];
            let writer = (version.writer != NONE).then_some(version.writer);
            for group in [writer.as_slice(), readers.of(next)] {
                // The order must respect real time.
                let before = start;
                for op in group {
                    let time = times[*op as usize];
                    if time.end < before.0 {
                        return Err(vec![*op, before.1]);
                    }
                    finish = finish.min((time.end, *op));
                    start = start.max((time.begin, *op));
                    self.sequence.push(*op);
                }
            }
            next = version.child;
            count += 1;
        }
        if self.sequence.len() as u32 > from {
            self.all.push(Block { from, to: self.sequence.len() as u32, finish, start });
        }
        Ok(count)
    }

    /// Finds two blocks that cannot be ordered either way.
    fn conflict(&self) -> Option<(Block, Block)> {
        let mut forward: Vec<Block> = self.all.iter().copied().filter(|block| block.is_forward()).collect();
        forward.sort_unstable_by_key(|block| (block.finish.0, block.start.0));
        if let Some(pair) = forward.windows(2).find(|pair| pair[1].finish.0 < pair[0].start.0) {
            return Some((pair[0], pair[1]));
        }
        self.all.iter().filter(|block| !block.is_forward()).find_map(|block| {
            let before = forward.partition_point(|other| other.finish.0 < block.start.0);
            let around = forward[before.checked_sub(1)?];
            (block.finish.0 < around.start.0).then_some((*block, around))
        })
    }

    /// Orders all operations. Forward blocks are in time order. Any other block follows the forward blocks
    /// whose earliest response precedes its latest invocation.
    fn arrange(&self) -> Vec<u32> {
        let mut forward: Vec<u64> =
            self.all.iter().filter(|block| block.is_forward()).map(|block| block.finish.0).collect();
        forward.sort_unstable();
        let mut places: Vec<((usize, bool, u64), &Block)> = self
            .all
            .iter()
            .map(|block| {
                let place = if block.is_forward() {
                    (forward.partition_point(|finish| *finish < block.finish.0), true, 0)
                } else {
                    (forward.partition_point(|finish| *finish < block.start.0), false, block.start.0)
                };
                (place, block)
            })
            .collect();
        places.sort_by_key(|(place, _)| *place);
        places
            .into_iter()
            .flat_map(|(_, block)| &self.sequence[block.from as usize..block.to as usize])
            .copied()
            .collect()
    }
}

impl Block {
    /// Whether this is a forward zone, which must span `finish` to `start`. Any other block can be linearized
    /// at one instant.
    fn is_forward(&self) -> bool {
        self.finish.0 < self.start.0
    }
}

/// For each version, the operations that read it without writing a new one.
struct Readers {
    starts: Vec<u32>,
    ops: Vec<u32>,
}

impl Readers {
    fn new(sources: &Sources) -> Self {
        let reads = || {
            let pairs = sources.seen.iter().zip(&sources.made).enumerate();
            pairs
                .filter(|(_, (seen, made))| **seen != NONE && **made == NONE)
                .map(|(op, (seen, _))| (op, *seen))
        };
        let mut starts = vec![0; sources.versions.len() + 1];
        reads().for_each(|(_, seen)| starts[seen as usize + 1] += 1);
        for version in 0..sources.versions.len() {
            starts[version + 1] += starts[version];
        }
        let mut next = starts.clone();
        let mut ops = vec![0; starts[sources.versions.len()] as usize];
        for (op, seen) in reads() {
            ops[next[seen as usize] as usize] = op as u32;
            next[seen as usize] += 1;
        }
        Self { starts, ops }
    }

    fn of(&self, version: u32) -> &[u32] {
        &self.ops[self.starts[version as usize] as usize..self.starts[version as usize + 1] as usize]
    }
}

/// Inserts each negative read ([`Role::Avoids`]) at the earliest position where the state is not the one that
/// it excludes.
fn with_negative_reads(times: &[Time], roles: &[Role], order: Vec<u32>) -> Option<Vec<u32>> {
    let mut negative_reads: Vec<(u64, u32, u32)> = roles
        .iter()
        .enumerate()
        .filter_map(|(op, role)| match role {
            Role::Avoids(state) => Some((times[op].end, op as u32, *state)),
            _ => None,
        })
        .collect();
    if negative_reads.is_empty() {
        return Some(order);
    }
    negative_reads.sort_unstable();
    // For each position: the state there, the earliest response from there on, and the latest invocation up
    // to there.
    let mut states = vec![0; order.len() + 1];
    let mut ends = vec![u64::MAX; order.len() + 1];
    let mut begins = vec![0; order.len()];
    for (place, op) in order.iter().enumerate() {
        states[place + 1] =
            if let Role::Makes { state, .. } = roles[*op as usize] { state } else { states[place] };
        begins[place] = times[*op as usize].begin.max(place.checked_sub(1).map_or(0, |last| begins[last]));
    }
    for (place, op) in order.iter().enumerate().rev() {
        ends[place] = times[*op as usize].end.min(ends[place + 1]);
    }
    let mut gaps: Vec<(u64, usize, u32)> = Vec::with_capacity(negative_reads.len());
    let mut latest: Vec<usize> = Vec::with_capacity(negative_reads.len());
    for (end, op, avoided) in negative_reads {
        let begin = times[op as usize].begin;
        let finished = gaps.partition_point(|(end, _, _)| *end < begin);
        let after = finished.checked_sub(1).map_or(0, |last| latest[last]);
        let low = ends[..order.len()].partition_point(|end| *end < begin).max(after);
        let high = begins.partition_point(|begin| *begin <= end);
        let gap = (low..=high).find(|gap| states[*gap] != avoided)?;
        latest.push(latest.last().copied().unwrap_or(0).max(gap));
        gaps.push((end, gap, op));
    }
    let mut at_gaps: Vec<(usize, u64, u32)> =
        gaps.into_iter().map(|(_, gap, op)| (gap, times[op as usize].begin, op)).collect();
    at_gaps.sort_unstable();
    let mut whole = Vec::with_capacity(order.len() + at_gaps.len());
    let mut next = at_gaps.into_iter().peekable();
    for place in 0..=order.len() {
        while let Some((_, _, op)) = next.next_if(|(gap, _, _)| *gap == place) {
            whole.push(op);
        }
        whole.extend(order.get(place));
    }
    Some(whole)
}

/// The maximum number of operations visited, summed over all guesses.
pub(super) const GUESSES_MAX: usize = 2_000_000;
