mod blocks;
mod branch;
mod decided;
mod enqueue_order;
pub(crate) mod intern;
mod memo;
mod minimal;
mod prepare;
mod projected;
mod randomized;
mod search;
mod shrink;
mod sources;
mod table;
#[cfg(test)]
mod tests;
mod zones;

use super::history::{History, Operation, Reply};
use super::model::{Decision, Model};
use super::value::Value;
use intern::Interner;
use prepare::Prepared;
use search::{Progress, Search};

pub(super) use minimal::minimal_with_format;
pub use minimal::{Minimal, Start, minimal};
pub(super) use prepare::Item;

/// Checks linearizability: each operation appears to take effect atomically between its invocation and its
/// response.
///
/// Keys are checked separately, because linearizability is local (Herlihy and Wing, "Linearizability", TOPLAS
/// 1990, section 3.3). Failed operations are ignored. An unknown one may take effect at any time after its
/// invocation, or never. A history with no successful operation holds trivially, so look at
/// [`History::counts`] too.
///
/// To explain a [`Verdict::Violated`], reduce it with [`minimal()`] and print [`Minimal::lines`].
///
/// ```
/// use quorate_check::{Budget, Call, History, Register, Value, linearizable};
///
/// // A read that overlaps a write may return the old value.
/// let mut history = History::new();
/// let write = history.invoke(1, "x".into(), Call::Write(5.into()));
/// let read = history.invoke(2, "x".into(), Call::Read);
/// history.returned(write, Value::Nil);
/// history.returned(read, Value::Nil);
/// assert!(linearizable(&Register::default(), &history, &Budget::default()).holds());
/// ```
///
/// # Algorithm and cost
///
/// The problem is NP-complete. If `budget` runs out, the result is [`Verdict::Unknown`].
///
/// Histories of reads and unique writes take O(n log n) with the zone algorithm (Gibbons and Korach, "Testing
/// Shared Memories", SIAM J. Comput. 1997, section 4). Others use a memoized depth-first search with
/// just-in-time linearization (Lowe, "Testing for linearizability", CCPE 2017, section 4). The
/// [design page](crate::manual::design) lists the optimizations.
#[doc(alias("linearizability", "Knossos", "Porcupine"))]
pub fn linearizable<M: Model>(model: &M, history: &History<M::Input, M::Output>, budget: &Budget) -> Verdict {
    decide(model, history.operations(), budget, FIRST_ROUND)
}

fn decide<M: Model>(
    model: &M,
    operations: &[Operation<M::Input, M::Output>],
    budget: &Budget,
    first_round: u64,
) -> Verdict {
    let mut undecided = Vec::new();
    let mut orders = Vec::new();
    let objects = objects(model, operations);
    let has_parts = objects.windows(2).any(|pair| pair[0].0 == pair[1].0);
    for (key, ids) in objects {
        match zones::decide(model, operations, &ids) {
            Some(Ok(order)) => orders.push((key, order)),
            Some(Err(core)) => return zones::violation(model, operations, key, core),
            None => undecided.push((key, ids)),
        }
    }
    // Searches are created lazily: most finish in their first round and free their memory for the next.
    let mut fresh = undecided.into_iter().map(|(key, ids)| {
        let items: Vec<Item> = ids.into_iter().map(Item::whole).collect();
        (key, Search::new(model, operations, Prepared::new(model, operations, &items)))
    });
    let mut open = Vec::new();
    let mut limit = first_round;
    let mut spent = 0u64;
    while fresh.len() + open.len() > 0 {
        let mut still_open: Vec<(Value, Search<'_, M>)> = Vec::new();
        // The memory of the open searches, all of which share the budget.
        let mut held: usize = open.iter().map(|(_, search): &(Value, Search<'_, M>)| search.bytes()).sum();
        for (key, mut search) in fresh.by_ref().chain(open) {
            held -= if limit == first_round { 0 } else { search.bytes() };
            let free = budget.bytes.saturating_sub(held);
            let allowed = limit.min(budget.configurations.saturating_sub(spent));
            let before = search.configurations();
            let progress = search.run(allowed, free);
            spent += search.configurations() - before;
            match progress {
                Progress::Done => orders.push((key, search.order())),
                Progress::Stuck => {
                    let ids = search.ids();
                    let (longest, blocked) = search.longest();
                    let violation = Violation { key, longest, blocked };
                    // With lookahead, a search fails before it reaches the invalid response, so `locate` must
                    // find that.
                    if !search.looks_ahead() {
                        return Verdict::Violated(violation);
                    }
                    let used = Budget { configurations: search.configurations(), bytes: free };
                    drop(search);
                    return Verdict::Violated(locate(model, operations, &ids, &used, violation));
                }
                Progress::Paused if before == 0 && allowed == first_round => {
                    match without_search(&search, &key) {
                        Some(Ok(order)) => orders.push((key, order)),
                        Some(Err(verdict)) => return verdict,
                        None => {
                            held += search.bytes();
                            still_open.push((key, search));
                        }
                    }
                }
                Progress::Paused => {
                    // A randomized search can succeed where the depth-first search is stuck behind an early
                    // wrong choice.
                    let mut other = Search::new(model, operations, search.prepared.clone());
                    let allowed = limit.min(budget.configurations.saturating_sub(spent));
                    let found = other.randomized_search(allowed, free.saturating_sub(search.bytes()));
                    spent += other.configurations();
                    if found {
                        orders.push((key, other.order()));
                    } else {
                        held += search.bytes();
                        still_open.push((key, search));
                    }
                }
            }
        }
        if spent >= budget.configurations || held >= budget.bytes {
            if let Some((key, _)) = still_open.into_iter().next() {
                return Verdict::Unknown(Exhausted { key, configurations: spent });
            }
            break;
        }
        open = still_open;
        limit = limit.saturating_mul(ROUND_GROWTH);
    }
    Verdict::Holds(Witness { orders: if has_parts { merge_orders(operations, orders) } else { orders } })
}

/// Tries the decision procedures on the object of a paused search. Returns an order or a violation.
fn without_search<M: Model>(search: &Search<'_, M>, key: &Value) -> Option<Result<Vec<usize>, Verdict>> {
    let model = search.model;
    let operations = search.history;
    let items: Vec<Item> = search.ids().into_iter().map(Item::whole).collect();
    let blame = |core| Err(zones::violation(model, operations, key.clone(), core));
    let core = match blocks::decide(model, operations, &items, blocks::GUESSES_MAX) {
        Some(Ok(order)) => return Some(Ok(order)),
        // Blaming one of the conflicting operations takes searches, so a long conflict is the last resort.
        Some(Err(core)) if core.len() as u64 <= FIRST_ROUND => return Some(blame(core)),
        found => found.and_then(Result::err),
    };
    match decided::decide(model, operations, &search.prepared) {
        Decision::Order(order) => Some(Ok(order)),
        Decision::Impossible => {
            let (longest, blocked) = search.longest();
            let violation = Violation { key: key.clone(), longest, blocked };
            Some(Err(Verdict::Violated(decided::locate(model, operations, &search.prepared, violation))))
        }
        Decision::Unclear => core.map(blame),
    }
}

/// The result of a consistency check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The history satisfies the property.
    Holds(Witness),
    /// The history violates the property.
    Violated(Violation),
    /// The budget ran out before the check finished.
    Unknown(Exhausted),
}

/// A valid sequential order of a history's operations.
#[doc(alias = "linearization")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Witness {
    /// The ordered operation IDs for each key. Unknown reads, and unknown operations that the order does not
    /// need, are omitted.
    pub orders: Vec<(Value, Vec<usize>)>,
}

/// The point at which a history has no valid order. Pass it to [`minimal()`] for a small counterexample.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The affected key.
    pub key: Value,
    /// The longest valid order found among operations invoked before `blocked` returned. It can be shorter
    /// than the longest possible if the search ended early.
    pub longest: Vec<usize>,
    /// The ID of the first operation found whose response leaves no valid order. If no search was needed, it
    /// is any of the conflicting operations.
    pub blocked: usize,
}

/// Details of a check that ran out of budget.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Exhausted {
    /// One undecided key.
    pub key: Value,
    /// The number of search states visited, across all keys.
    pub configurations: u64,
}

/// Resource limits after which a check returns [`Verdict::Unknown`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Budget {
    /// The maximum number of search states, across all keys. Each takes about a microsecond; one with many
    /// concurrent operations counts as several. Default: 10 million.
    pub configurations: u64,
    /// The maximum memory of the search, across all keys, in bytes. The history and indexes of linear size
    /// are extra. A custom model must report its states' size through [`Model::weight`]. Default: 1 GiB.
    pub bytes: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Self { configurations: 10_000_000, bytes: 1 << 30 }
    }
}

impl Verdict {
    /// Returns whether the property was proved. False for an unknown verdict.
    pub const fn holds(&self) -> bool {
        matches!(self, Self::Holds(_))
    }

    /// Returns whether the property was refuted. False for an unknown verdict.
    pub const fn is_violated(&self) -> bool {
        matches!(self, Self::Violated(_))
    }
}

/// Bisects for the first response that leaves no valid order. A probe that exceeds its budget counts as
/// valid, which can only move the result later.
fn locate<M: Model>(
    model: &M,
    operations: &[Operation<M::Input, M::Output>],
    ids: &[usize],
    used: &Budget,
    mut violation: Violation,
) -> Violation {
    let mut returns: Vec<(u64, usize)> =
        ids.iter().filter_map(|id| Some((operations[*id].returned()?, *id))).collect();
    returns.sort_unstable();
    let limit = used.configurations.saturating_mul(ROUND_GROWTH).saturating_add(FIRST_ROUND);
    let mut low = 0;
    let mut high = returns.len().saturating_sub(1);
    while low <= high {
        let middle = usize::midpoint(low, high);
        let Some(&(end, blocked)) = returns.get(middle) else { break };
        let items = Item::until(operations, ids, end);
        let mut search = Search::new(model, operations, Prepared::new(model, operations, &items));
        if search.run(limit, used.bytes) == Progress::Stuck {
            let (longest, _) = search.longest();
            violation = Violation { longest, blocked, ..violation };
            match middle.checked_sub(1) {
                Some(below) => high = below,
                None => break,
            }
        } else {
            low = middle + 1;
        }
    }
    violation
}

/// Groups the IDs of non-failed operations by key, and then by [`Model::part`].
fn objects<M: Model>(model: &M, operations: &[Operation<M::Input, M::Output>]) -> Vec<(Value, Vec<usize>)> {
    let mut found = Vec::new();
    for (key, ids) in keys(operations) {
        let part = |id: &usize| Some((model.part(&operations[*id].call)?, *id));
        let parts: Option<Vec<(Value, usize)>> = ids.iter().map(part).collect();
        let Some(mut parts) = parts else {
            found.push((key, ids));
            continue;
        };
        parts.sort();
        for part in parts.chunk_by(|a, b| a.0 == b.0) {
            found.push((key.clone(), part.iter().map(|(_, id)| *id).collect()));
        }
    }
    found
}

fn keys<I, O>(operations: &[Operation<I, O>]) -> Vec<(Value, Vec<usize>)> {
    let alive = |id: &usize| !matches!(operations[*id].reply, Reply::Failed);
    let single = operations.windows(2).all(|pair| pair[0].key == pair[1].key);
    match operations.first() {
        Some(first) if single => vec![(first.key.clone(), (0..operations.len()).filter(alive).collect())],
        _ => {
            let mut numbers = Interner::new();
            let mut by_key = Vec::new();
            for id in (0..operations.len()).filter(alive) {
                let key = &operations[id].key;
                let number = numbers.number(key) as usize;
                if number == by_key.len() {
                    by_key.push((key.clone(), Vec::new()));
                }
                by_key[number].1.push(id);
            }
            by_key.sort_unstable();
            by_key
        }
    }
}

/// Merges the orders of each key's parts into one, linearizing each operation as early as possible.
pub(super) fn merge_orders<I, O>(
    operations: &[Operation<I, O>],
    mut orders: Vec<(Value, Vec<usize>)>,
) -> Vec<(Value, Vec<usize>)> {
    orders.sort_by(|a, b| a.0.cmp(&b.0));
    let join = |parts: &[(Value, Vec<usize>)]| {
        let mut all: Vec<(u64, usize, usize)> = Vec::new();
        for (_, order) in parts {
            let mut now = 0;
            for id in order {
                now = operations[*id].invoked.max(now);
                all.push((now, all.len(), *id));
            }
        }
        all.sort_unstable();
        (parts[0].0.clone(), all.into_iter().map(|(_, _, id)| id).collect())
    };
    orders.chunk_by(|a, b| a.0 == b.0).map(join).collect()
}

/// The heap memory that a stored state takes, with a margin for the allocator.
pub(super) fn state_bytes<M: Model>(model: &M, state: &M::State) -> usize {
    let weight = model.weight(state);
    weight.saturating_add(weight / 4 + ALLOCATION_BYTES)
}

// Search states per object in the first round, which decides most objects. With a growth factor of 4, all
// earlier rounds together cost at most a third of the last.
const FIRST_ROUND: u64 = 1_000;
const ROUND_GROWTH: u64 = 4;
/// The allocator's header and padding for a state's heap data.
const ALLOCATION_BYTES: usize = 16;
