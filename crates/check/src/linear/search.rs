use super::super::history::Operation;
use super::super::model::{Effect, Model};
use super::intern::{Interner, vec_bytes};
use super::memo::Memo;
use super::prepare::Prepared;
use super::state_bytes;
use super::table::Table;

/// A resumable depth-first search for a linearization of one object's operations: the algorithm of Wing and
/// Gong, with Lowe's memoization and just-in-time linearization.
pub(super) struct Search<'a, M: Model> {
    pub(super) model: &'a M,
    pub(super) history: &'a [Operation<M::Input, M::Output>],
    pub(super) prepared: Prepared,
    pub(super) states: Interner<M::State>,
    /// The estimated heap memory of `states`.
    states_bytes: usize,
    measure_at: u64,
    steps: Table,
    /// Caches of [`Model::foresees`] by state and observer class, and of [`Model::may_restore`] by pair of
    /// classes.
    pub(super) lookahead: Table,
    pub(super) restorers: Table,
    /// The operation that occupies each slot.
    pub(super) slots: Vec<u32>,
    /// Bitsets by slot. Operations in flight are `open`. Of those, `done` are linearized, `observing` are
    /// read-only and `arbitrary` are [`Effect::Any`].
    pub(super) open: Vec<u64>,
    pub(super) done: Vec<u64>,
    pub(super) observing: Vec<u64>,
    pub(super) arbitrary: Vec<u64>,
    pub(super) at: u32,
    pub(super) state: u32,
    /// The number of linearized enqueues.
    pub(super) puts: u32,
    /// The linearized operations, each with the state before it.
    pub(super) trail: Vec<(u32, u32)>,
    pub(super) frames: Vec<Frame>,
    pub(super) candidates: Vec<Candidate>,
    memo: Memo,
    key: Vec<u64>,
    mask: Vec<u64>,
    /// For each class, the configuration in which it last became a candidate, and its index among those
    /// candidates.
    pub(super) marks: Vec<(u64, u32)>,
    pub(super) configurations: u64,
    best: Best,
}

/// The result of running a search.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Progress {
    /// An order was found.
    Done,
    /// No order exists.
    Stuck,
    /// The search reached its limit of configurations or memory, and can be resumed.
    Paused,
}

/// A choice point: a configuration and its range of candidates.
pub(super) struct Frame {
    pub(super) at: u32,
    pub(super) trail: u32,
    pub(super) first: u32,
    pub(super) next: u32,
}

#[derive(Clone, Copy)]
pub(super) struct Candidate {
    pub(super) operation: u32,
    pub(super) rank: u32,
    pub(super) returned: u32,
}

/// The partial order that reached the latest event. It shares its first `common` operations with the trail,
/// so an update copies only the rest.
#[derive(Default)]
struct Best {
    at: u32,
    order: Vec<u32>,
    common: usize,
}

impl<'a, M: Model> Search<'a, M> {
    pub(super) fn new(
        model: &'a M,
        history: &'a [Operation<M::Input, M::Output>],
        prepared: Prepared,
    ) -> Self {
        Self::begin(model, history, prepared, model.initial())
    }

    /// Starts a search from a non-initial state. It uses no enqueue order, because a queue may then hold
    /// items that none of these operations enqueued.
    pub(super) fn from(
        model: &'a M,
        history: &'a [Operation<M::Input, M::Output>],
        prepared: Prepared,
        initial: M::State,
    ) -> Self {
        Self::begin(model, history, Prepared { enqueue_order: None, ..prepared }, initial)
    }

    fn begin(
        model: &'a M,
        history: &'a [Operation<M::Input, M::Output>],
        prepared: Prepared,
        initial: M::State,
    ) -> Self {
        let words = prepared.words;
        let returning = prepared.returning;
        let masks = if prepared.has_optional() { words - returning / 64 } else { 0 };
        let keys = if masks == 0 { words } else { returning.div_ceil(64) } + 1;
        let mut states = Interner::with_capacity(prepared.classes.len());
        let state = states.number(initial);
        Self {
            model,
            history,
            steps: Table::new(prepared.classes.len()),
            lookahead: Table::new(prepared.classes.len()),
            restorers: Table::new(prepared.classes.len()),
            states,
            states_bytes: 0,
            measure_at: 0,
            slots: vec![0; words * 64],
            open: vec![0; words],
            done: vec![0; words],
            observing: vec![0; words],
            arbitrary: vec![0; words],
            at: 0,
            state,
            puts: 0,
            trail: Vec::with_capacity(prepared.operations.len()),
            frames: Vec::with_capacity(prepared.operations.len()),
            candidates: Vec::with_capacity(prepared.operations.len()),
            memo: Memo::new(keys, masks),
            key: vec![0; keys],
            mask: vec![0; masks],
            marks: vec![(0, 0); prepared.classes.len()],
            configurations: 0,
            best: Best::default(),
            prepared,
        }
    }

    /// Visits up to `limit` more configurations. Pauses early if the search uses more than `bytes` of memory.
    pub(super) fn run(&mut self, limit: u64, bytes: usize) -> Progress {
        let last = self.configurations.saturating_add(limit);
        loop {
            let Some(blocked) = self.forward() else { return Progress::Done };
            self.update_best();
            if self.configurations >= last || self.exceeds(bytes) {
                return Progress::Paused;
            }
            self.configurations += 1;
            if self.memoize() {
                self.branch(blocked);
            }
            if !self.try_next() {
                return Progress::Stuck;
            }
        }
    }

    /// Returns the final states of all linearizations. Returns `None` if that takes more than `limit`
    /// configurations or `bytes` of memory, or if there are more than `count` states.
    pub(super) fn all_states(&mut self, limit: u64, bytes: usize, count: usize) -> Option<Vec<M::State>> {
        let mut found: Vec<u32> = Vec::new();
        loop {
            match self.run(limit.saturating_sub(self.configurations), bytes) {
                Progress::Paused => return None,
                Progress::Stuck => break,
                Progress::Done => {
                    if !found.contains(&self.state) {
                        found.push(self.state);
                    }
                    if found.len() > count {
                        return None;
                    }
                    if !self.try_next() {
                        break;
                    }
                }
            }
        }
        Some(found.into_iter().map(|state| self.states.value(state).clone()).collect())
    }

    /// Adds the configuration to the memo. Returns false if a visited one subsumes it.
    fn memoize(&mut self) -> bool {
        let returning = self.prepared.returning;
        let is_split = !self.mask.is_empty();
        for (index, (done, open)) in self.done.iter().zip(&self.open).enumerate() {
            let done = done & open;
            // In the word shared by both kinds of slot, the bit position gives the kind.
            let kept = match returning.saturating_sub(index * 64) {
                _ if !is_split => u64::MAX,
                64.. => u64::MAX,
                low => (1 << low) - 1,
            };
            if kept != 0 {
                self.key[index] = done & kept;
            }
            if is_split && index >= returning / 64 {
                self.mask[index - returning / 64] = done & !kept;
            }
        }
        let state = if self.is_unobservable(self.state) { ILLEGAL } else { self.state };
        if let Some(word) = self.key.last_mut() {
            *word = u64::from(self.at) << 32 | u64::from(state);
        }
        let (is_new, compared) = self.memo.insert(&self.key, &self.mask);
        // Charge the budget for comparing many masks.
        self.configurations += compared / MASKS_PER_CONFIGURATION;
        is_new
    }

    pub(super) fn configurations(&self) -> u64 {
        self.configurations
    }

    /// Whether the search uses more than `bytes` of memory. This is measured only every few configurations.
    pub(super) fn exceeds(&mut self, bytes: usize) -> bool {
        if self.configurations < self.measure_at {
            return false;
        }
        if self.bytes() > bytes {
            return true;
        }
        self.measure_at = self.configurations + MEASURE_INTERVAL;
        false
    }

    pub(super) fn bytes(&self) -> usize {
        let tables = self.steps.bytes() + self.lookahead.bytes() + self.restorers.bytes();
        self.memo.bytes() + self.states.bytes() + self.states_bytes + tables + vec_bytes(&self.candidates)
    }

    /// The order that was found.
    pub(super) fn order(&self) -> Vec<usize> {
        self.trail.iter().map(|(operation, _)| self.id(*operation)).collect()
    }

    /// The longest partial order found, and the operation whose response it could not get past.
    pub(super) fn longest(&self) -> (Vec<usize>, usize) {
        let order = self.best.order.iter().map(|operation| self.id(*operation)).collect();
        (order, self.id(self.prepared.events[self.best.at as usize] / 2))
    }

    /// The IDs of the operations being searched.
    pub(super) fn ids(&self) -> Vec<usize> {
        self.prepared.operations.iter().map(|operation| operation.id).collect()
    }

    /// Whether the search prunes configurations that cannot satisfy a later response.
    pub(super) fn looks_ahead(&self) -> bool {
        self.prepared.grows || self.prepared.enqueue_order.is_some()
    }

    fn id(&self, operation: u32) -> usize {
        self.prepared.operations[operation as usize].id
    }

    /// Advances to the next response of an operation that is not linearized, and returns that operation.
    /// Returns `None` at the end of the history.
    pub(super) fn forward(&mut self) -> Option<u32> {
        while let Some(event) = self.prepared.events.get(self.at as usize) {
            let operation = event / 2;
            let prep = self.prepared.operations[operation as usize];
            let (word, bit) = place(prep.slot);
            if event % 2 == 0 {
                self.slots[prep.slot as usize] = operation;
                self.open[word] |= bit;
                self.done[word] &= !bit;
                match self.prepared.effect(operation) {
                    Effect::Observe => {
                        self.observing[word] |= bit;
                        if self.step(self.state, prep.class).is_some() {
                            self.linearize(operation, self.state);
                        }
                    }
                    Effect::Any => self.arbitrary[word] |= bit,
                    Effect::Grow => {}
                }
            } else if self.done[word] & bit == 0 {
                return Some(operation);
            } else {
                self.open[word] &= !bit;
                self.observing[word] &= !bit;
                self.arbitrary[word] &= !bit;
            }
            self.at += 1;
        }
        None
    }

    fn linearize(&mut self, operation: u32, after: u32) {
        self.puts += self.is_put(operation);
        let (word, bit) = place(self.prepared.operations[operation as usize].slot);
        self.done[word] |= bit;
        self.trail.push((operation, self.state));
        self.state = after;
    }

    /// Linearizes `operation`, then each in-flight read that is legal in the new state. This loses no
    /// solution: a read changes nothing, so it can be moved here from any later position.
    pub(super) fn apply(&mut self, operation: u32, after: u32) {
        let before = self.state;
        self.linearize(operation, after);
        if after == before {
            return;
        }
        for word in 0..self.prepared.words {
            let mut bits = self.observing[word] & self.open[word] & !self.done[word];
            while bits != 0 {
                let slot = word * 64 + bits.trailing_zeros() as usize;
                bits &= bits - 1;
                let observer = self.slots[slot];
                let class = self.prepared.operations[observer as usize].class;
                if self.step(self.state, class).is_some() {
                    self.linearize(observer, self.state);
                }
            }
        }
    }

    fn is_put(&self, operation: u32) -> u32 {
        self.prepared
            .enqueue_order
            .as_ref()
            .map_or(0, |enqueue_order| u32::from(enqueue_order.puts(operation)))
    }

    pub(super) fn step(&mut self, state: u32, class: u32) -> Option<u32> {
        if let Some(known) = self.steps.read(state, class) {
            return (known != ILLEGAL).then_some(known);
        }
        let sample = &self.prepared.classes[class as usize];
        let operation = &self.history[sample.id];
        let output = operation.output().filter(|_| !sample.unknown);
        let after = self.model.step(self.states.value(state), &operation.call, output);
        let number = after.map_or(ILLEGAL, |after| {
            if sample.effect == Effect::Observe {
                return state;
            }
            let count = self.states.len();
            let number = self.states.number(after);
            if self.states.len() > count {
                self.states_bytes += state_bytes(self.model, self.states.value(number));
            }
            number
        });
        self.steps.write(state, class, number);
        (number != ILLEGAL).then_some(number)
    }

    /// Backtracks to the last frame with an untried candidate, and linearizes that candidate. Returns false
    /// if there is none.
    fn try_next(&mut self) -> bool {
        while let Some(frame) = self.frames.last_mut() {
            if frame.next as usize == self.candidates.len() {
                self.candidates.truncate(frame.first as usize);
                self.frames.pop();
                continue;
            }
            let candidate = self.candidates[frame.next as usize];
            frame.next += 1;
            let at = frame.at;
            let trail = frame.trail as usize;
            self.rewind(at, trail);
            let class = self.prepared.operations[candidate.operation as usize].class;
            if let Some(after) = self.step(self.state, class) {
                self.apply(candidate.operation, after);
                return true;
            }
        }
        false
    }

    pub(super) fn rewind(&mut self, at: u32, trail: usize) {
        while self.at > at {
            self.at -= 1;
            let event = self.prepared.events[self.at as usize];
            let prep = self.prepared.operations[(event / 2) as usize];
            let (word, bit) = place(prep.slot);
            if event % 2 == 0 {
                self.open[word] &= !bit;
                self.done[word] &= !bit;
                self.observing[word] &= !bit;
                self.arbitrary[word] &= !bit;
            } else {
                // The search passes a response only after linearizing its operation.
                self.slots[prep.slot as usize] = event / 2;
                self.open[word] |= bit;
                self.done[word] |= bit;
                match self.prepared.effect(event / 2) {
                    Effect::Observe => self.observing[word] |= bit,
                    Effect::Any => self.arbitrary[word] |= bit,
                    Effect::Grow => {}
                }
            }
        }
        self.best.common = self.best.common.min(trail);
        while self.trail.len() > trail {
            if let Some((operation, before)) = self.trail.pop() {
                self.state = before;
                self.puts -= self.is_put(operation);
                let prep = self.prepared.operations[operation as usize];
                // An operation invoked at or after `at` no longer owns its slot.
                if prep.invoked < at {
                    let (word, bit) = place(prep.slot);
                    self.done[word] &= !bit;
                }
            }
        }
    }

    fn update_best(&mut self) {
        if self.at > self.best.at || self.best.order.is_empty() {
            self.best.at = self.at;
            self.best.order.truncate(self.best.common);
            let added = self.trail[self.best.common..].iter().map(|(operation, _)| *operation);
            self.best.order.extend(added);
            self.best.common = self.trail.len();
        }
    }
}

pub(super) fn place(slot: u32) -> (usize, u64) {
    (slot as usize / 64, 1 << (slot % 64))
}

/// Roughly how many masks can be compared in the time of one configuration.
const MASKS_PER_CONFIGURATION: u64 = 64;
/// Configurations between two measurements of memory.
const MEASURE_INTERVAL: u64 = 32;
pub(super) const ILLEGAL: u32 = u32::MAX;
