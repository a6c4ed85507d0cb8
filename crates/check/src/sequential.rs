mod minimal;

use std::collections::BTreeMap;

use super::history::{History, Operation, Reply};
use super::linear::intern::{FastMap, Interner, Seen};
use super::linear::{
    Budget, Exhausted, Verdict, Violation, Witness, linearizable, merge_orders, state_bytes,
};
use super::model::{Effect, Model};
use super::value::Value;

pub use minimal::minimal_sequential;

/// Checks sequential consistency: some valid total order of the operations preserves each process's order.
///
/// The definition is from Lamport, "How to Make a Multiprocessor Computer That Correctly Executes
/// Multiprocess Programs", IEEE Trans. Comput. 1979. It ignores real time and is not local, so all keys are
/// checked together. An unknown operation may take effect anywhere after its process's earlier operations, or
/// never.
///
/// In a [`Violation`], `key` is [`Value::Nil`], `longest` is the longest valid order, and `blocked` is an
/// operation that could not extend it.
///
/// ```
/// use quorate_check::{Budget, Call, History, Register, Value, linearizable, sequential};
///
/// // Process 2 reads a stale value.
/// let mut history = History::new();
/// for (process, call) in [(1, Call::Write(5.into())), (2, Call::Read)] {
///     let id = history.invoke(process, Value::Nil, call);
///     history.returned(id, Value::Nil);
/// }
/// let (model, budget) = (Register::default(), Budget::default());
/// assert!(sequential(&model, &history, &budget).holds());
/// assert!(linearizable(&model, &history, &budget).is_violated());
/// ```
///
/// # Cost
///
/// The problem is NP-complete. The search is depth-first and applies reads as early as possible. If it is
/// slow, up to half of `budget` goes to [`linearizable`], whose order is also valid and easier to find. If
/// the budget runs out, the result is [`Verdict::Unknown`].
#[doc(alias = "sequential consistency")]
pub fn sequential<M: Model>(model: &M, history: &History<M::Input, M::Output>, budget: &Budget) -> Verdict {
    let operations = history.operations();
    let mut search = Search::new(model, operations);
    let half = Budget { configurations: budget.configurations / 2, ..*budget };
    match decide(&mut search, &Budget { configurations: half.configurations.min(FIRST_ROUND), ..half }) {
        Verdict::Unknown(_) => {}
        verdict => return verdict,
    }
    if has_sequential_processes(operations) {
        match linearizable(
            model,
            history,
            &Budget { bytes: budget.bytes.saturating_sub(search.bytes()), ..half },
        ) {
            Verdict::Holds(Witness { orders }) => {
                let orders = orders.into_iter().map(|(_, order)| (Value::Nil, order)).collect();
                return Verdict::Holds(Witness { orders: merge_orders(operations, orders) });
            }
            Verdict::Unknown(exhausted) => search.configurations += exhausted.configurations,
            Verdict::Violated(_) => {}
        }
    }
    decide(&mut search, budget)
}

/// Whether each process waits for a response before its next invocation, so that real-time order implies
/// program order.
fn has_sequential_processes<I, O>(operations: &[Operation<I, O>]) -> bool {
    let mut all: Vec<&Operation<I, O>> = operations.iter().collect();
    all.sort_by_key(|operation| (operation.process, operation.invoked));
    all.windows(2)
        .all(|pair| pair[0].process != pair[1].process || pair[0].returned() < Some(pair[1].invoked))
}

fn decide<M: Model>(search: &mut Search<'_, M>, budget: &Budget) -> Verdict {
    loop {
        search.observe();
        search.update_best();
        if search.is_done() {
            let order =
                search.trail.iter().map(|step| search.chains[step.chain as usize].ids[step.at as usize]);
            return Verdict::Holds(Witness { orders: vec![(Value::Nil, order.collect())] });
        }
        if search.configurations >= budget.configurations || search.bytes() > budget.bytes {
            let configurations = search.configurations;
            return Verdict::Unknown(Exhausted { key: Value::Nil, configurations });
        }
        search.configurations += 1 + search.chains.len() as u64 / CHAINS_PER_CONFIGURATION;
        let mut next = 0;
        if !search.is_new() {
            match search.backtrack() {
                Some(chain) => next = chain,
                None => return search.violated(),
            }
        }
        // Try the chains from `next` on. If none can advance, backtrack and try the chains after the last
        // choice.
        loop {
            if let Some(chain) = (next..search.chains.len()).find(|chain| search.may_follow(*chain)) {
                search.follow(chain, true);
                break;
            }
            match search.backtrack() {
                Some(chain) => next = chain,
                None => return search.violated(),
            }
        }
    }
}

/// Operations in program order: a process's successful operations, or a single unknown one.
struct Chain {
    ids: Vec<usize>,
    /// For an unknown operation: its process's chain, and how many operations of that chain must precede it.
    after: Option<(usize, u32)>,
}

struct Step {
    chain: u32,
    at: u32,
    object: u32,
    before: u32,
    is_choice: bool,
}

struct Search<'a, M: Model> {
    model: &'a M,
    history: &'a [Operation<M::Input, M::Output>],
    chains: Vec<Chain>,
    places: Vec<u32>,
    objects: FastMap<&'a Value, u32>,
    states: Interner<M::State>,
    /// The estimated heap memory of `states`.
    states_bytes: usize,
    current: Vec<u32>,
    trail: Vec<Step>,
    seen: Seen,
    key: Vec<u64>,
    configurations: u64,
    left: usize,
    best: Best,
}

/// The longest partial order found. It shares its first `common` operations with the trail, so an update
/// copies only the rest.
#[derive(Default)]
struct Best {
    order: Vec<usize>,
    common: usize,
    blocked: usize,
}

impl<'a, M: Model> Search<'a, M> {
    fn new(model: &'a M, history: &'a [Operation<M::Input, M::Output>]) -> Self {
        let chains = chains(model, history);
        let mut objects = FastMap::default();
        for operation in history {
            let next = objects.len() as u32;
            objects.entry(&operation.key).or_insert(next);
        }
        let mut states = Interner::new();
        let initial = states.number(model.initial());
        let known = |chain: &&Chain| chain.after.is_none();
        let left = chains.iter().filter(known).map(|chain| chain.ids.len()).sum();
        let width = (chains.len() + objects.len()).div_ceil(2).max(1);
        Self {
            model,
            history,
            places: vec![0; chains.len()],
            current: vec![initial; objects.len()],
            chains,
            objects,
            states,
            states_bytes: 0,
            trail: Vec::new(),
            seen: Seen::new(width),
            key: vec![0; width],
            configurations: 0,
            left,
            best: Best::default(),
        }
    }

    /// Whether all successful operations have been ordered.
    fn is_done(&self) -> bool {
        self.left == 0
    }

    fn head(&self, chain: usize) -> Option<usize> {
        let Chain { ids, after } = &self.chains[chain];
        let ready = after.is_none_or(|(process, place)| self.places[process] >= place);
        ids.get(self.places[chain] as usize).copied().filter(|_| ready)
    }

    fn after(&mut self, id: usize) -> Option<u32> {
        let operation = &self.history[id];
        let object = self.objects[&operation.key] as usize;
        let state = self.states.value(self.current[object]);
        let next = self.model.step(state, &operation.call, operation.output())?;
        let count = self.states.len();
        let number = self.states.number(next);
        if self.states.len() > count {
            self.states_bytes += state_bytes(self.model, self.states.value(number));
        }
        Some(number)
    }

    fn bytes(&self) -> usize {
        self.seen.bytes() + self.states.bytes() + self.states_bytes
    }

    /// Applies each read that is next in its chain and legal. This loses no solution, because a read does not
    /// change the state.
    fn observe(&mut self) {
        let mut any = true;
        while any {
            any = false;
            for chain in 0..self.chains.len() {
                while let Some(id) = self.head(chain) {
                    let operation = &self.history[id];
                    let is_observer =
                        self.model.effect(&operation.call, operation.output()) == Effect::Observe;
                    if !is_observer || self.after(id).is_none() {
                        break;
                    }
                    self.follow(chain, false);
                    any = true;
                }
            }
        }
    }

    fn may_follow(&mut self, chain: usize) -> bool {
        let Some(id) = self.head(chain) else { return false };
        let object = self.objects[&self.history[id].key] as usize;
        match self.after(id) {
            Some(after) => self.chains[chain].after.is_none() || after != self.current[object],
            None => false,
        }
    }

    fn follow(&mut self, chain: usize, is_choice: bool) {
        let Some(id) = self.head(chain) else { return };
        let Some(after) = self.after(id) else { return };
        let object = self.objects[&self.history[id].key];
        let before = std::mem::replace(&mut self.current[object as usize], after);
        let at = self.places[chain];
        self.trail.push(Step { chain: chain as u32, at, object, before, is_choice });
        self.places[chain] += 1;
        self.left -= usize::from(self.chains[chain].after.is_none());
    }

    /// Undoes the steps up to and including the last choice. Returns the next chain to try there.
    fn backtrack(&mut self) -> Option<usize> {
        while let Some(step) = self.trail.pop() {
            self.current[step.object as usize] = step.before;
            self.places[step.chain as usize] = step.at;
            self.left += usize::from(self.chains[step.chain as usize].after.is_none());
            if step.is_choice {
                self.best.common = self.best.common.min(self.trail.len());
                return Some(step.chain as usize + 1);
            }
        }
        None
    }

    fn is_new(&mut self) -> bool {
        self.key.fill(0);
        for (index, number) in self.places.iter().chain(&self.current).enumerate() {
            self.key[index / 2] |= u64::from(*number) << (index % 2 * 32);
        }
        self.seen.insert(&self.key)
    }

    fn update_best(&mut self) {
        if self.trail.len() > self.best.order.len() || self.best.order.is_empty() {
            let blocked = (0..self.chains.len())
                .filter(|chain| self.chains[*chain].after.is_none())
                .find_map(|chain| self.head(chain));
            self.best.blocked = blocked.unwrap_or(self.best.blocked);
            self.best.order.truncate(self.best.common);
            let added = self.trail[self.best.common..].iter();
            let added = added.map(|step| self.chains[step.chain as usize].ids[step.at as usize]);
            self.best.order.extend(added);
            self.best.common = self.trail.len();
        }
    }

    fn violated(&mut self) -> Verdict {
        let Best { order: longest, blocked, .. } = std::mem::take(&mut self.best);
        Verdict::Violated(Violation { key: Value::Nil, longest, blocked })
    }
}

fn chains<M: Model>(model: &M, history: &[Operation<M::Input, M::Output>]) -> Vec<Chain> {
    let mut by_process: BTreeMap<u64, Vec<usize>> = BTreeMap::new();
    for (id, operation) in history.iter().enumerate() {
        by_process.entry(operation.process).or_default().push(id);
    }
    let mut known = Vec::new();
    let mut unknown = Vec::new();
    for (_, mut ids) in by_process {
        ids.sort_by_key(|id| (history[*id].invoked, *id));
        let mut own = Vec::new();
        for id in ids {
            let operation = &history[id];
            match operation.reply {
                Reply::Returned { .. } => own.push(id),
                Reply::Unknown if model.effect(&operation.call, None) != Effect::Observe => {
                    unknown.push(Chain { ids: vec![id], after: Some((known.len(), own.len() as u32)) });
                }
                Reply::Unknown | Reply::Failed => {}
            }
        }
        known.push(Chain { ids: own, after: None });
    }
    known.extend(unknown);
    known
}

/// Roughly how many chains can be scanned in the time of one configuration.
const CHAINS_PER_CONFIGURATION: u64 = 128;
/// The number of configurations to visit before trying the linearizability checker.
const FIRST_ROUND: u64 = 10_000;
