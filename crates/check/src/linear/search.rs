use super::super::history::Operation;
use super::super::model::{Effect, Model};
use super::intern::{Interner, vec_bytes};
use super::memo::Memo;
use super::prepare::Prepared;
use super::state_bytes;
use super::table::Table;

/// A depth-first search for an order of one object's operations that can be paused and continued.
pub(super) struct Search<'a, M: Model> {
    pub(super) model: &'a M,
    pub(super) history: &'a [Operation<M::Input, M::Output>],
    pub(super) prepared: Prepared,
    pub(super) states: Interner<M::State>,
    /// What the states take, about.
    states_bytes: usize,
    measure_at: u64,
    steps: Table,
    /// Which states foresee which observers, and which classes may restore the sight of which.
    pub(super) sights: Table,
    pub(super) restorers: Table,
    /// Which operation has each slot.
    pub(super) slots: Vec<u32>,
    /// Bits by slot: who is open, who of them has happened, who of them observes, who of them has any effect.
    pub(super) open: Vec<u64>,
    pub(super) done: Vec<u64>,
    pub(super) watch: Vec<u64>,
    pub(super) any: Vec<u64>,
    pub(super) at: u32,
    pub(super) state: u32,
    /// How many of those that happened put an item into a queue.
    pub(super) puts: u32,
    /// What has happened, each with the state before.
    pub(super) trail: Vec<(u32, u32)>,
    pub(super) frames: Vec<Frame>,
    pub(super) candidates: Vec<Candidate>,
    memo: Memo,
    key: Vec<u64>,
    mask: Vec<u64>,
    /// For each class the configuration and the place at which it became a candidate last.
    pub(super) marks: Vec<(u64, u32)>,
    pub(super) configurations: u64,
    best: Best,
}

/// How far a search came.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Progress {
    /// An order was found.
    Done,
    /// There is none.
    Stuck,
    /// Its turn is over.
    Paused,
}

/// A configuration from which several operations can be tried.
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

/// The order that came furthest. It shares its first `common` operations with the trail, so that keeping it
/// costs no more than what was added since.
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

    /// A search that begins in another state than the first, so that what was put into a queue is not all that can be
    /// taken from it.
    pub(super) fn from(
        model: &'a M,
        history: &'a [Operation<M::Input, M::Output>],
        prepared: Prepared,
        initial: M::State,
    ) -> Self {
        Self::begin(model, history, Prepared { turns: None, ..prepared }, initial)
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
            sights: Table::new(prepared.classes.len()),
            restorers: Table::new(prepared.classes.len()),
            states,
            states_bytes: 0,
            measure_at: 0,
            slots: vec![0; words * 64],
            open: vec![0; words],
            done: vec![0; words],
            watch: vec![0; words],
            any: vec![0; words],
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

    /// Looks at up to `limit` configurations, and stops early when they take more than `bytes`.
    pub(super) fn run(&mut self, limit: u64, bytes: usize) -> Progress {
        let last = self.configurations.saturating_add(limit);
        loop {
            let Some(blocked) = self.forward() else { return Progress::Done };
            self.remember();
            if self.configurations >= last || self.exceeds(bytes) {
                return Progress::Paused;
            }
            self.configurations += 1;
            if self.is_news() {
                self.branch(blocked);
            }
            if !self.try_next() {
                return Progress::Stuck;
            }
        }
    }

    /// All states in which an order of all operations can end; `None` if that takes more configurations than `limit`,
    /// more memory than `bytes`, or they are more than `count`.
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

    /// Whether the configuration leads to more than one that was looked at.
    fn is_news(&mut self) -> bool {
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
        let state = if self.is_doomed(self.state) { ILLEGAL } else { self.state };
        if let Some(word) = self.key.last_mut() {
            *word = u64::from(self.at) << 32 | u64::from(state);
        }
        let (is_news, compared) = self.memo.insert(&self.key, &self.mask);
        // Many comparisons take as long as a configuration more.
        self.configurations += compared / COMPARED;
        is_news
    }

    pub(super) fn configurations(&self) -> u64 {
        self.configurations
    }

    /// Whether it takes more than `bytes`. That is measured only every few configurations.
    pub(super) fn exceeds(&mut self, bytes: usize) -> bool {
        if self.configurations < self.measure_at {
            return false;
        }
        if self.bytes() > bytes {
            return true;
        }
        self.measure_at = self.configurations + MEASURED;
        false
    }

    pub(super) fn bytes(&self) -> usize {
        let tables = self.steps.bytes() + self.sights.bytes() + self.restorers.bytes();
        self.memo.bytes() + self.states.bytes() + self.states_bytes + tables + vec_bytes(&self.candidates)
    }

    /// The order that was found.
    pub(super) fn order(&self) -> Vec<usize> {
        self.trail.iter().map(|(operation, _)| self.id(*operation)).collect()
    }

    /// The longest order, and the operation at whose return it ends.
    pub(super) fn longest(&self) -> (Vec<usize>, usize) {
        let order = self.best.order.iter().map(|operation| self.id(*operation)).collect();
        (order, self.id(self.prepared.events[self.best.at as usize] / 2))
    }

    /// The operations that it is about.
    pub(super) fn ids(&self) -> Vec<usize> {
        self.prepared.operations.iter().map(|operation| operation.id).collect()
    }

    /// Whether it drops what can't lead to a later observation.
    pub(super) fn looks_ahead(&self) -> bool {
        self.prepared.grows || self.prepared.turns.is_some()
    }

    fn id(&self, operation: u32) -> usize {
        self.prepared.operations[operation as usize].id
    }

    /// Walks on until an operation returns that has not happened; `None` at the end.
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
                        self.watch[word] |= bit;
                        if self.step(self.state, prep.class).is_some() {
                            self.happen(operation, self.state);
                        }
                    }
                    Effect::Any => self.any[word] |= bit,
                    Effect::Grow => {}
                }
            } else if self.done[word] & bit == 0 {
                return Some(operation);
            } else {
                self.open[word] &= !bit;
                self.watch[word] &= !bit;
                self.any[word] &= !bit;
            }
            self.at += 1;
        }
        None
    }

    fn happen(&mut self, operation: u32, after: u32) {
        self.puts += self.is_put(operation);
        let (word, bit) = place(self.prepared.operations[operation as usize].slot);
        self.done[word] |= bit;
        self.trail.push((operation, self.state));
        self.state = after;
    }

    /// Lets `operation` happen, and with it all that observes the new state: an observer changes nothing, so
    /// an order in which it comes later can be rearranged into one in which it comes now.
    pub(super) fn apply(&mut self, operation: u32, after: u32) {
        let before = self.state;
        self.happen(operation, after);
        if after == before {
            return;
        }
        for word in 0..self.prepared.words {
            let mut bits = self.watch[word] & self.open[word] & !self.done[word];
            while bits != 0 {
                let slot = word * 64 + bits.trailing_zeros() as usize;
                bits &= bits - 1;
                let observer = self.slots[slot];
                let class = self.prepared.operations[observer as usize].class;
                if self.step(self.state, class).is_some() {
                    self.happen(observer, self.state);
                }
            }
        }
    }

    fn is_put(&self, operation: u32) -> u32 {
        self.prepared.turns.as_ref().map_or(0, |turns| u32::from(turns.puts(operation)))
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

    /// Goes back to the last configuration with something left to try, and tries it.
    fn try_next(&mut self) -> bool {
        while let Some(frame) = self.frames.last_mut() {
            if frame.next as usize == self.candidates.len() {
                self.candidates.truncate(frame.first as usize);
                self.frames.pop();
                continue;
            }
            let candidate = self.candidates[frame.next as usize];
            frame.next += 1;
            let (at, trail) = (frame.at, frame.trail as usize);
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
                self.watch[word] &= !bit;
                self.any[word] &= !bit;
            } else {
                // It had happened when it returned.
                self.slots[prep.slot as usize] = event / 2;
                self.open[word] |= bit;
                self.done[word] |= bit;
                match self.prepared.effect(event / 2) {
                    Effect::Observe => self.watch[word] |= bit,
                    Effect::Any => self.any[word] |= bit,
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
                // The slot of one that was invoked since has another owner by now.
                if prep.invoked < at {
                    let (word, bit) = place(prep.slot);
                    self.done[word] &= !bit;
                }
            }
        }
    }

    fn remember(&mut self) {
        if self.at > self.best.at || self.best.order.is_empty() {
            self.best.at = self.at;
            self.best.order.truncate(self.best.common);
            let news = self.trail[self.best.common..].iter().map(|(operation, _)| *operation);
            self.best.order.extend(news);
            self.best.common = self.trail.len();
        }
    }
}

pub(super) fn place(slot: u32) -> (usize, u64) {
    (slot as usize / 64, 1 << (slot % 64))
}

/// Masks that are compared in the time of one configuration, about.
const COMPARED: u64 = 64;
/// Configurations between two measurements of memory.
const MEASURED: u64 = 32;
pub(super) const ILLEGAL: u32 = u32::MAX;
