//! A decision procedure for FIFO queues.
//!
//! Item `a` precedes `b` if their enqueues or their dequeues are so ordered in real time, or if `a` was
//! dequeued before `b`'s enqueue began. With unique items, any order that respects this is valid (after
//! Henzinger, Sezgin and Vafeiadis, "Aspect-Oriented Linearizability Proofs", CONCUR 2013, section 4).

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use quorate_core::Rng;

use super::super::backtrack::Backtrack;
use super::super::linear::intern::FastMap;
use super::super::model::{Decision, Span};
use super::super::value::Value;
use super::Call;
use super::schedule::Time;

/// `steps_max` limits the search for an order when dequeues cannot be matched to enqueues uniquely.
pub(super) fn decide(operations: &[Span<'_, Call, Value>], steps_max: usize) -> Decision {
    let Some(queue) = Fifo::new(operations) else { return Decision::Unclear };
    if queue.counts.iter().any(|(enqueues, dequeues)| dequeues > enqueues) {
        return Decision::Impossible;
    }
    if queue.is_unambiguous() {
        return queue.arrange(Next::Earliest, usize::MAX).map_or(Decision::Impossible, Decision::Order);
    }
    // Even without the ambiguous items, the others must leave in FIFO order.
    if queue.unambiguous().arrange(Next::Earliest, usize::MAX).is_none()
        || queue.has_rank_conflict()
        || queue.has_lost_items()
    {
        return Decision::Impossible;
    }
    queue.arrange(Next::Middle, steps_max).map_or(Decision::Unclear, Decision::Order)
}

/// The rule for choosing the next item.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    /// The item whose operations are invoked first, which leaves the queue empty as often as possible. If the
    /// history is unambiguous, this finds an order whenever one exists.
    Earliest,
    /// The item whose operations have the earliest midpoint, which is the best guess for repeated items. At a
    /// dead end, the search backtracks and tries another order.
    Middle,
}

/// A queue's history, as indices of operations.
#[derive(Default)]
struct Fifo {
    times: Vec<Time>,
    /// The number of the item that each operation enqueued or dequeued.
    items: Vec<u32>,
    enqueues: Vec<usize>,
    dequeues: Vec<usize>,
    /// Dequeues that found the queue empty.
    empties: Vec<usize>,
    /// Dequeues with unknown outcomes, which may have removed any item or none.
    unknown: Vec<usize>,
    /// How often each item was enqueued and dequeued.
    counts: Vec<(u32, u32)>,
}

impl Fifo {
    fn new(operations: &[Span<'_, Call, Value>]) -> Option<Self> {
        let mut numbers: FastMap<&Value, u32> = FastMap::default();
        let mut this = Self::default();
        for (op, span) in operations.iter().enumerate() {
            this.times.push((span.invoked, span.returned));
            let mut number = |item| {
                let next = numbers.len() as u32;
                let number = *numbers.entry(item).or_insert(next);
                if number == next {
                    this.counts.push((0, 0));
                }
                number
            };
            let mut item = NO_ITEM;
            match (span.call, span.output) {
                (Call::Enqueue(value), _) if *value != Value::Nil => {
                    item = number(value);
                    this.counts[item as usize].0 += 1;
                    this.enqueues.push(op);
                }
                (Call::Dequeue, None) => this.unknown.push(op),
                (Call::Dequeue, Some(Value::Nil)) => this.empties.push(op),
                (Call::Dequeue, Some(value)) => {
                    item = number(value);
                    this.counts[item as usize].1 += 1;
                    this.dequeues.push(op);
                }
                _ => return None,
            }
            this.items.push(item);
        }
        Some(this)
    }

    /// Whether each dequeue has at most one matching enqueue. The greedy search is then complete.
    fn is_unambiguous(&self) -> bool {
        self.unknown.is_empty() && self.counts.iter().all(|(enqueues, _)| *enqueues <= 1)
    }

    /// The history restricted to items enqueued once and returned by a known dequeue.
    fn unambiguous(&self) -> Self {
        let is_unambiguous = |op: &usize| matches!(self.counts[self.items[*op] as usize], (0 | 1, 1..));
        Self {
            times: self.times.clone(),
            items: self.items.clone(),
            enqueues: self.enqueues.iter().copied().filter(is_unambiguous).collect(),
            dequeues: self.dequeues.iter().copied().filter(is_unambiguous).collect(),
            empties: self.empties.clone(),
            unknown: Vec::new(),
            counts: self.counts.clone(),
        }
    }

    /// Whether more items must have left the queue unseen than unknown dequeues can have taken. An item has
    /// left if a later one was dequeued, or if the queue was empty later.
    fn has_lost_items(&self) -> bool {
        let mut first_enqueue = vec![u64::MAX; self.counts.len()];
        let mut unseen = Vec::new();
        for op in &self.enqueues {
            let item = self.items[*op] as usize;
            let (invoked, returned) = self.times[*op];
            first_enqueue[item] = first_enqueue[item].min(invoked);
            unseen.extend((self.counts[item].1 == 0).then_some(returned));
        }
        unseen.sort_unstable();
        let dequeues =
            self.dequeues.iter().map(|op| (first_enqueue[self.items[*op] as usize], self.times[*op].1));
        dequeues.chain(self.empties.iter().map(|op| self.times[*op])).any(|(before, by)| {
            unseen.partition_point(|returned| *returned < before)
                > self.unknown.partition_point(|op| self.times[*op].0 < by)
        })
    }

    /// Whether an item's enqueue and dequeue cannot have the same rank. The operations that definitely or
    /// possibly precede an operation bound its rank.
    fn has_rank_conflict(&self) -> bool {
        if !self.unknown.is_empty() {
            return false;
        }
        let enqueues = self.rank_bounds(&self.enqueues);
        let dequeues = self.rank_bounds(&self.dequeues);
        enqueues.iter().zip(&dequeues).any(|(enqueues, dequeues)| {
            let from = enqueues.0.iter().zip(&dequeues.0).map(|(enqueue, dequeue)| enqueue.max(dequeue));
            let to = enqueues.1.iter().zip(&dequeues.1).map(|(enqueue, dequeue)| enqueue.min(dequeue));
            from.zip(to).any(|(from, to)| from > to)
        })
    }

    /// For each item, the lowest and the highest possible ranks of its operations among `ops`. Both lists are
    /// sorted.
    fn rank_bounds(&self, ops: &[usize]) -> Vec<(Vec<usize>, Vec<usize>)> {
        let mut returns: Vec<u64> = ops.iter().map(|op| self.times[*op].1).collect();
        returns.sort_unstable();
        let mut rank_bounds = vec![(Vec::new(), Vec::new()); self.counts.len()];
        for op in ops {
            let (invoked, returned) = self.times[*op];
            let (from, to) = &mut rank_bounds[self.items[*op] as usize];
            from.push(returns.partition_point(|other| *other < invoked) + 1);
            to.push(ops.partition_point(|other| self.times[*other].0 < returned));
        }
        for (from, to) in &mut rank_bounds {
            from.sort_unstable();
            to.sort_unstable();
        }
        rank_bounds
    }

    /// Builds an order one item at a time, linearizing each item's enqueue and dequeue together.
    fn arrange(&self, next: Next, steps_max: usize) -> Option<Vec<usize>> {
        let mut run = Run::new(self, next);
        let mut backtrack = Backtrack::new(self.times.len());
        loop {
            while run.left > 0
                && run.steps <= steps_max
                && (run.find_empty() || run.transfer_item() || run.use_unknown_dequeue())
            {}
            if run.left == 0 {
                return Some(run.order());
            }
            let is_exhausted =
                run.steps > steps_max || run.effort > EFFORT_MAX.min(50 * self.times.len().pow(2));
            if next == Next::Earliest || is_exhausted {
                return None;
            }
            let steps = backtrack.steps(run.trail.len(), &mut run.rng);
            run.undo(steps);
        }
    }
}

/// A partial order under construction.
struct Run<'a> {
    queue: &'a Fifo,
    next: Next,
    rng: Rng,
    is_done: Vec<bool>,
    enqueues: Remaining,
    dequeues: Remaining,
    empties: Remaining,
    /// How many unknown dequeues have been used, and how often they removed each item.
    unknown: usize,
    lost: Vec<u32>,
    /// The number of known dequeues, empty ones included, that are not yet linearized.
    left: usize,
    /// The latest invocation among the linearized operations.
    latest: u64,
    /// The linearized items and empty dequeues, in order.
    trail: Vec<Step>,
    /// The enqueues in flight, for each item and by their returns. Unknown ones stay in flight, so these can
    /// be many.
    offered: Vec<Vec<usize>>,
    spare: BinaryHeap<Reverse<(u64, usize)>>,
    in_flight: usize,
    /// The operations in flight, summed over all steps.
    effort: usize,
    /// The number of operations visited.
    steps: usize,
}

/// An item's enqueue and dequeue, or an empty dequeue.
#[derive(Clone, Copy)]
struct Step {
    enqueue: Option<usize>,
    dequeue: Option<usize>,
    /// The value of `Run::latest` before this step.
    latest: u64,
}

/// The operations of one kind that are not yet linearized.
struct Remaining {
    /// The operations in response order. Those before index `first` are linearized.
    by_return: Vec<usize>,
    first: usize,
    /// Operations in flight. Those from `next` on begin later.
    begun: Vec<usize>,
    by_invocation: Vec<usize>,
    next: usize,
}

impl Remaining {
    fn new(times: &[Time], ops: &[usize]) -> Self {
        let mut by_return = ops.to_vec();
        by_return.sort_unstable_by_key(|op| times[*op].1);
        Self { by_return, first: 0, begun: Vec::new(), by_invocation: ops.to_vec(), next: 0 }
    }

    /// Clears the in-flight set.
    fn reset(&mut self) {
        self.first = 0;
        self.next = 0;
        self.begun.clear();
    }

    /// The earliest response among the remaining operations.
    fn deadline(&mut self, times: &[Time], is_done: &[bool]) -> u64 {
        while self.by_return.get(self.first).is_some_and(|op| is_done[*op]) {
            self.first += 1;
        }
        self.by_return.get(self.first).map_or(u64::MAX, |op| times[*op].1)
    }

    /// Adds the operations in flight at `limit`.
    fn advance(&mut self, times: &[Time], is_done: &[bool], limit: u64) {
        self.begun.retain(|op| !is_done[*op]);
        while let Some(op) = self.by_invocation.get(self.next).filter(|op| times[**op].0 <= limit) {
            if !is_done[*op] {
                self.begun.push(*op);
            }
            self.next += 1;
        }
    }
}

impl<'a> Run<'a> {
    fn new(queue: &'a Fifo, next: Next) -> Self {
        let times = &queue.times;
        Self {
            queue,
            next,
            rng: Rng::from_seed(1),
            is_done: vec![false; times.len()],
            enqueues: Remaining::new(times, &queue.enqueues),
            dequeues: Remaining::new(times, &queue.dequeues),
            empties: Remaining::new(times, &queue.empties),
            unknown: 0,
            lost: vec![0; queue.counts.len()],
            left: queue.dequeues.len() + queue.empties.len(),
            latest: 0,
            trail: Vec::new(),
            offered: vec![Vec::new(); queue.counts.len()],
            spare: BinaryHeap::new(),
            in_flight: 0,
            effort: 0,
            steps: 0,
        }
    }

    fn linearize(&mut self, enqueue: Option<usize>, dequeue: usize, time: u64) {
        self.trail.push(Step { enqueue, dequeue: Some(dequeue), latest: self.latest });
        self.latest = time.max(self.latest);
        self.is_done[dequeue] = true;
        if let Some(enqueue) = enqueue {
            self.is_done[enqueue] = true;
            self.in_flight -= 1;
        }
    }

    /// Undoes the last `steps` steps.
    fn undo(&mut self, steps: usize) {
        for _ in 0..steps {
            let Some(Step { enqueue, dequeue, latest }) = self.trail.pop() else { break };
            self.latest = latest;
            for op in enqueue.into_iter().chain(dequeue) {
                self.is_done[op] = false;
            }
            match (enqueue, dequeue.filter(|dequeue| self.queue.items[*dequeue] == NO_ITEM)) {
                (Some(enqueue), Some(_)) => {
                    self.unknown -= 1;
                    self.lost[self.queue.items[enqueue] as usize] -= 1;
                }
                _ => self.left += 1,
            }
        }
        for line in [&mut self.enqueues, &mut self.dequeues, &mut self.empties] {
            line.reset();
        }
        self.offered.iter_mut().for_each(Vec::clear);
        self.spare.clear();
        self.in_flight = 0;
        self.effort += self.is_done.len() / 8;
        self.steps += self.is_done.len();
    }

    /// The deadlines for the next item's enqueue and for its dequeue.
    fn limits(&mut self) -> (u64, u64) {
        let times = &self.queue.times;
        let is_done = &self.is_done;
        let dequeue = self.dequeues.deadline(times, is_done).min(self.empties.deadline(times, is_done));
        (self.enqueues.deadline(times, is_done).min(dequeue), dequeue)
    }

    /// Linearizes an empty dequeue, if it fits before the next enqueue.
    fn find_empty(&mut self) -> bool {
        let (enqueue, _) = self.limits();
        self.empties.advance(&self.queue.times, &self.is_done, enqueue);
        let Some(op) = self.empties.begun.iter().copied().min_by_key(|op| self.queue.times[*op].1) else {
            return false;
        };
        let time = self.latest.max(self.queue.times[op].0);
        if time > enqueue {
            return false;
        }
        self.left -= 1;
        self.linearize(None, op, time);
        true
    }

    /// Linearizes the enqueue and the dequeue of the next item. Returns false if no item fits.
    fn transfer_item(&mut self) -> bool {
        let (enqueue, dequeue) = self.limits();
        let queue = self.queue;
        self.enqueues.advance(&queue.times, &self.is_done, enqueue);
        self.dequeues.advance(&queue.times, &self.is_done, dequeue);
        self.in_flight += self.enqueues.begun.len();
        self.effort += 1 + self.in_flight + self.dequeues.begun.len();
        while let Some(op) = self.enqueues.begun.pop() {
            self.offered[queue.items[op] as usize].push(op);
            if self.unknown < queue.unknown.len() && self.is_spare(op) {
                self.spare.push(Reverse((queue.times[op].1, op)));
            }
        }
        let mut best: Option<((u64, u64), usize, usize)> = None;
        for dequeue in &self.dequeues.begun {
            let offered = &mut self.offered[queue.items[*dequeue] as usize];
            self.steps += offered.len();
            offered.retain(|op| !self.is_done[*op]);
            let Some(enqueue) = offered.iter().copied().min_by_key(|op| (queue.times[*op].1, *op)) else {
                continue;
            };
            let (enqueue_from, enqueue_to) = queue.times[enqueue];
            let (dequeue_from, dequeue_to) = queue.times[*dequeue];
            let rank = match self.next {
                Next::Earliest => (enqueue_from.max(dequeue_from), dequeue_to),
                Next::Middle if !self.trail.is_empty() && self.rng.index(RANDOM_CHOICE_ONE_IN) == 0 => {
                    (0, dequeue_to)
                }
                Next::Middle => {
                    let enqueue_to = if enqueue_to == u64::MAX { enqueue_from } else { enqueue_to };
                    (enqueue_from + enqueue_to + dequeue_from + dequeue_to, dequeue_to)
                }
            };
            if best.is_none_or(|(other, ..)| rank < other) {
                best = Some((rank, enqueue, *dequeue));
            }
        }
        let Some((_, enqueue, dequeue)) = best else { return false };
        self.left -= 1;
        self.linearize(Some(enqueue), dequeue, queue.times[enqueue].0.max(queue.times[dequeue].0));
        true
    }

    /// Whether an enqueue is left whose item no known dequeue needs.
    fn is_spare(&self, enqueue: usize) -> bool {
        let item = self.queue.items[enqueue] as usize;
        let (enqueues, dequeues) = self.queue.counts[item];
        !self.is_done[enqueue] && enqueues > dequeues + self.lost[item]
    }

    /// Uses an unknown dequeue to remove a blocking item that no known dequeue returns.
    fn use_unknown_dequeue(&mut self) -> bool {
        let (_, limit) = self.limits();
        let queue = self.queue;
        while self.spare.peek().is_some_and(|Reverse((_, op))| !self.is_spare(*op)) {
            self.spare.pop();
        }
        let spare = self.spare.peek().map(|Reverse((_, op))| *op);
        let dequeue = queue.unknown.get(self.unknown).copied().filter(|op| queue.times[*op].0 <= limit);
        let (Some(enqueue), Some(dequeue)) = (spare, dequeue) else { return false };
        self.unknown += 1;
        self.lost[queue.items[enqueue] as usize] += 1;
        self.linearize(Some(enqueue), dequeue, queue.times[enqueue].0.max(queue.times[dequeue].0));
        true
    }

    /// Orders each operation as early as possible. Items never dequeued stay in the queue.
    fn order(&self) -> Vec<usize> {
        let times = &self.queue.times;
        let mut enqueue = 0;
        let mut dequeue = 0;
        let mut order: Vec<(u64, usize, usize)> = Vec::with_capacity(self.is_done.len());
        let is_left = |enqueue: &&usize| !self.is_done[**enqueue] && times[**enqueue].1 != u64::MAX;
        let rest = self.queue.enqueues.iter().filter(is_left).map(|enqueue| (Some(*enqueue), None));
        for (enqueuer, dequeuer) in self.trail.iter().map(|trail| (trail.enqueue, trail.dequeue)).chain(rest)
        {
            if let Some(op) = enqueuer {
                enqueue = times[op].0.max(enqueue);
                order.push((enqueue, order.len(), op));
            }
            if let Some(op) = dequeuer {
                dequeue = times[op].0.max(dequeue).max(enqueue);
                order.push((dequeue, order.len(), op));
                if enqueuer.is_none() {
                    enqueue = dequeue;
                }
            }
        }
        order.sort_unstable();
        order.into_iter().map(|(_, _, op)| op).collect()
    }
}

/// Marks an operation without an item.
const NO_ITEM: u32 = u32::MAX;
/// With repeated items, one candidate in this many is moved to the front at random.
const RANDOM_CHOICE_ONE_IN: usize = 32;
/// The maximum number of operations to visit in an ambiguous history. This takes a few tenths of a second.
const EFFORT_MAX: usize = 50_000_000;
