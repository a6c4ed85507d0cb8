//! A decision procedure for FIFO queues.
//!
//! Item `a` precedes `b` if their enqueues or their dequeues are so ordered in real time, or if `a` was dequeued before
//! `b`'s enqueue began. With unique items, any order that respects this is valid (after Henzinger, Sezgin and
//! Vafeiadis, "Aspect-Oriented Linearizability Proofs", CONCUR 2013, section 4).

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use quorate_core::Rng;

use super::super::linear::intern::QuickMap;
use super::super::model::{Decision, Span};
use super::super::retreat::Retreat;
use super::super::value::Value;
use super::Call;
use super::schedule::Time;

/// `steps_max` limits the search for an order where it is unclear who took what.
pub(super) fn decide(operations: &[Span<'_, Call, Value>], steps_max: usize) -> Decision {
    let Some(queue) = Fifo::new(operations) else { return Decision::Unclear };
    if queue.counts.iter().any(|(puts, takes)| takes > puts) {
        return Decision::Impossible;
    }
    if queue.is_plain() {
        return queue.arrange(Next::Earliest, usize::MAX).map_or(Decision::Impossible, Decision::Order);
    }
    // Without those items of which it is not clear who took which, the others still leave in the order in which they came.
    if queue.plain().arrange(Next::Earliest, usize::MAX).is_none()
        || queue.is_displaced()
        || queue.has_lost_items()
    {
        return Decision::Impossible;
    }
    queue.arrange(Next::Middle, steps_max).map_or(Decision::Unclear, Decision::Order)
}

/// Which of several items comes next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    /// The one whose operations begin first, so that the queue is empty as often as it can be. Where it is clear who took
    /// what, this finds an order if there is one.
    Earliest,
    /// The one whose operations lie earliest on the whole, which where items are alike goes wrong least; and where it does,
    /// some items go back and come in another order.
    Middle,
}

/// Who did what, by their places among all operations.
#[derive(Default)]
struct Fifo {
    times: Vec<Time>,
    /// The number of each item that was put or taken.
    items: Vec<u32>,
    puts: Vec<usize>,
    takes: Vec<usize>,
    /// Who found nothing.
    empties: Vec<usize>,
    /// Who may have taken anything, or nothing.
    unknown: Vec<usize>,
    /// How often each item was put and taken.
    counts: Vec<(u32, u32)>,
}

impl Fifo {
    fn new(operations: &[Span<'_, Call, Value>]) -> Option<Self> {
        let mut numbers: QuickMap<&Value, u32> = QuickMap::default();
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
                    this.puts.push(op);
                }
                (Call::Dequeue, None) => this.unknown.push(op),
                (Call::Dequeue, Some(Value::Nil)) => this.empties.push(op),
                (Call::Dequeue, Some(value)) => {
                    item = number(value);
                    this.counts[item as usize].1 += 1;
                    this.takes.push(op);
                }
                _ => return None,
            }
            this.items.push(item);
        }
        Some(this)
    }

    /// Whether it is clear who took what: then there is an order if any is found.
    fn is_plain(&self) -> bool {
        self.unknown.is_empty() && self.counts.iter().all(|(puts, _)| *puts <= 1)
    }

    /// The history restricted to items enqueued once and returned by a known dequeue.
    fn plain(&self) -> Self {
        let is_plain = |op: &usize| matches!(self.counts[self.items[*op] as usize], (0 | 1, 1..));
        Self {
            times: self.times.clone(),
            items: self.items.clone(),
            puts: self.puts.iter().copied().filter(is_plain).collect(),
            takes: self.takes.iter().copied().filter(is_plain).collect(),
            empties: self.empties.clone(),
            unknown: Vec::new(),
            counts: self.counts.clone(),
        }
    }

    /// Whether more items must have left the queue unseen than unknown dequeues can have taken. An item has left if
    /// a later one was dequeued, or if the queue was empty later.
    fn has_lost_items(&self) -> bool {
        let mut first_put = vec![u64::MAX; self.counts.len()];
        let mut unseen = Vec::new();
        for op in &self.puts {
            let (item, (invoked, returned)) = (self.items[*op] as usize, self.times[*op]);
            first_put[item] = first_put[item].min(invoked);
            unseen.extend((self.counts[item].1 == 0).then_some(returned));
        }
        unseen.sort_unstable();
        let takes = self.takes.iter().map(|op| (first_put[self.items[*op] as usize], self.times[*op].1));
        takes.chain(self.empties.iter().map(|op| self.times[*op])).any(|(before, by)| {
            unseen.partition_point(|returned| *returned < before)
                > self.unknown.partition_point(|op| self.times[*op].0 < by)
        })
    }

    /// Whether an item's enqueue and dequeue cannot have the same rank. The operations that definitely or possibly
    /// precede an operation bound its rank.
    fn is_displaced(&self) -> bool {
        if !self.unknown.is_empty() {
            return false;
        }
        let (puts, takes) = (self.places(&self.puts), self.places(&self.takes));
        puts.iter().zip(&takes).any(|(puts, takes)| {
            let from = puts.0.iter().zip(&takes.0).map(|(put, take)| put.max(take));
            let to = puts.1.iter().zip(&takes.1).map(|(put, take)| put.min(take));
            from.zip(to).any(|(from, to)| from > to)
        })
    }

    /// For each item the first places that its operations can have, in order, and the last.
    fn places(&self, ops: &[usize]) -> Vec<(Vec<usize>, Vec<usize>)> {
        let mut returns: Vec<u64> = ops.iter().map(|op| self.times[*op].1).collect();
        returns.sort_unstable();
        let mut places = vec![(Vec::new(), Vec::new()); self.counts.len()];
        for op in ops {
            let (invoked, returned) = self.times[*op];
            let (from, to) = &mut places[self.items[*op] as usize];
            from.push(returns.partition_point(|other| *other < invoked) + 1);
            to.push(ops.partition_point(|other| self.times[*other].0 < returned));
        }
        for (from, to) in &mut places {
            from.sort_unstable();
            to.sort_unstable();
        }
        places
    }

    /// Lets one item after the other come and go.
    fn arrange(&self, next: Next, steps_max: usize) -> Option<Vec<usize>> {
        let mut run = Run::new(self, next);
        let mut retreat = Retreat::new(self.times.len());
        loop {
            while run.left > 0 && run.steps <= steps_max && (run.find_empty() || run.pass() || run.lose()) {}
            if run.left == 0 {
                return Some(run.order());
            }
            let is_spent = run.steps > steps_max || run.effort > EFFORT_MAX.min(50 * self.times.len().pow(2));
            if next == Next::Earliest || is_spent {
                return None;
            }
            let steps = retreat.steps(run.passed.len(), &mut run.rng);
            run.go_back(steps);
        }
    }
}

/// An arrangement as far as it has come.
struct Run<'a> {
    queue: &'a Fifo,
    next: Next,
    rng: Rng,
    is_done: Vec<bool>,
    puts: Line,
    takes: Line,
    empties: Line,
    /// How many of the unknown have taken something, and how often they took each item.
    unknown: usize,
    lost: Vec<u32>,
    /// Takes and empties that are left.
    left: usize,
    /// The last beginning among those that are done.
    latest: u64,
    /// Items as they came and went, and who found nothing between them.
    passed: Vec<Passed>,
    /// The enqueues in flight, for each item and by their returns. Unknown ones stay in flight, so these can be many.
    offered: Vec<Vec<usize>>,
    spare: BinaryHeap<Reverse<(u64, usize)>>,
    in_flight: usize,
    /// The operations in flight, summed over all steps.
    effort: usize,
    /// The operations that were looked at.
    steps: usize,
}

/// Who put an item and who took it; or who found nothing.
#[derive(Clone, Copy)]
struct Passed {
    put: Option<usize>,
    take: Option<usize>,
    /// The last beginning before it.
    latest: u64,
}

/// Operations of one kind that are left.
struct Line {
    /// In the order of their returns, and how many of the first are done.
    by_return: Vec<usize>,
    first: usize,
    /// Operations in flight. Those from `next` on begin later.
    begun: Vec<usize>,
    by_invocation: Vec<usize>,
    next: usize,
}

impl Line {
    fn new(times: &[Time], ops: &[usize]) -> Self {
        let mut by_return = ops.to_vec();
        by_return.sort_unstable_by_key(|op| times[*op].1);
        Self { by_return, first: 0, begun: Vec::new(), by_invocation: ops.to_vec(), next: 0 }
    }

    /// Clears the in-flight set.
    fn begin(&mut self) {
        (self.first, self.next) = (0, 0);
        self.begun.clear();
    }

    /// The first return among those that are left.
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
            puts: Line::new(times, &queue.puts),
            takes: Line::new(times, &queue.takes),
            empties: Line::new(times, &queue.empties),
            unknown: 0,
            lost: vec![0; queue.counts.len()],
            left: queue.takes.len() + queue.empties.len(),
            latest: 0,
            passed: Vec::new(),
            offered: vec![Vec::new(); queue.counts.len()],
            spare: BinaryHeap::new(),
            in_flight: 0,
            effort: 0,
            steps: 0,
        }
    }

    fn happen(&mut self, put: Option<usize>, take: usize, moment: u64) {
        self.passed.push(Passed { put, take: Some(take), latest: self.latest });
        self.latest = moment.max(self.latest);
        self.is_done[take] = true;
        if let Some(put) = put {
            self.is_done[put] = true;
            self.in_flight -= 1;
        }
    }

    /// Takes back the last steps.
    fn go_back(&mut self, steps: usize) {
        for _ in 0..steps {
            let Some(Passed { put, take, latest }) = self.passed.pop() else { break };
            self.latest = latest;
            for op in put.into_iter().chain(take) {
                self.is_done[op] = false;
            }
            match (put, take.filter(|take| self.queue.items[*take] == NO_ITEM)) {
                (Some(put), Some(_)) => {
                    self.unknown -= 1;
                    self.lost[self.queue.items[put] as usize] -= 1;
                }
                _ => self.left += 1,
            }
        }
        for line in [&mut self.puts, &mut self.takes, &mut self.empties] {
            line.begin();
        }
        self.offered.iter_mut().for_each(Vec::clear);
        self.spare.clear();
        self.in_flight = 0;
        self.effort += self.is_done.len() / 8;
        self.steps += self.is_done.len();
    }

    /// By when the next item must have been put, and by when it must have been taken, at the latest.
    fn limits(&mut self) -> (u64, u64) {
        let (times, is_done) = (&self.queue.times, &self.is_done);
        let take = self.takes.deadline(times, is_done).min(self.empties.deadline(times, is_done));
        (self.puts.deadline(times, is_done).min(take), take)
    }

    /// Linearizes an empty dequeue, if it fits before the next enqueue.
    fn find_empty(&mut self) -> bool {
        let (put, _) = self.limits();
        self.empties.advance(&self.queue.times, &self.is_done, put);
        let Some(op) = self.empties.begun.iter().copied().min_by_key(|op| self.queue.times[*op].1) else {
            return false;
        };
        let moment = self.latest.max(self.queue.times[op].0);
        if moment > put {
            return false;
        }
        self.left -= 1;
        self.happen(None, op, moment);
        true
    }

    /// Lets an item come and go.
    fn pass(&mut self) -> bool {
        let (put, take) = self.limits();
        let queue = self.queue;
        self.puts.advance(&queue.times, &self.is_done, put);
        self.takes.advance(&queue.times, &self.is_done, take);
        self.in_flight += self.puts.begun.len();
        self.effort += 1 + self.in_flight + self.takes.begun.len();
        while let Some(op) = self.puts.begun.pop() {
            self.offered[queue.items[op] as usize].push(op);
            if self.unknown < queue.unknown.len() && self.is_spare(op) {
                self.spare.push(Reverse((queue.times[op].1, op)));
            }
        }
        let mut best: Option<((u64, u64), usize, usize)> = None;
        for take in &self.takes.begun {
            let offered = &mut self.offered[queue.items[*take] as usize];
            self.steps += offered.len();
            offered.retain(|op| !self.is_done[*op]);
            let Some(put) = offered.iter().copied().min_by_key(|op| (queue.times[*op].1, *op)) else {
                continue;
            };
            let ((put_from, put_to), (take_from, take_to)) = (queue.times[put], queue.times[*take]);
            let rank = match self.next {
                Next::Earliest => (put_from.max(take_from), take_to),
                Next::Middle if !self.passed.is_empty() && self.rng.index(TURNS) == 0 => (0, take_to),
                Next::Middle => {
                    let put_to = if put_to == u64::MAX { put_from } else { put_to };
                    (put_from + put_to + take_from + take_to, take_to)
                }
            };
            if best.is_none_or(|(other, ..)| rank < other) {
                best = Some((rank, put, *take));
            }
        }
        let Some((_, put, take)) = best else { return false };
        self.left -= 1;
        self.happen(Some(put), take, queue.times[put].0.max(queue.times[take].0));
        true
    }

    /// Whether an enqueue is left whose item no known dequeue needs.
    fn is_spare(&self, put: usize) -> bool {
        let item = self.queue.items[put] as usize;
        let (puts, takes) = self.queue.counts[item];
        !self.is_done[put] && puts > takes + self.lost[item]
    }

    /// Uses an unknown dequeue to remove a blocking item that no known dequeue returns.
    fn lose(&mut self) -> bool {
        let (_, limit) = self.limits();
        let queue = self.queue;
        while self.spare.peek().is_some_and(|Reverse((_, op))| !self.is_spare(*op)) {
            self.spare.pop();
        }
        let spare = self.spare.peek().map(|Reverse((_, op))| *op);
        let take = queue.unknown.get(self.unknown).copied().filter(|op| queue.times[*op].0 <= limit);
        let (Some(put), Some(take)) = (spare, take) else { return false };
        self.unknown += 1;
        self.lost[queue.items[put] as usize] += 1;
        self.happen(Some(put), take, queue.times[put].0.max(queue.times[take].0));
        true
    }

    /// Orders each operation as early as possible. Items never dequeued stay in the queue.
    fn order(&self) -> Vec<usize> {
        let times = &self.queue.times;
        let (mut put, mut take) = (0, 0);
        let mut order: Vec<(u64, usize, usize)> = Vec::with_capacity(self.is_done.len());
        let is_left = |put: &&usize| !self.is_done[**put] && times[**put].1 != u64::MAX;
        let rest = self.queue.puts.iter().filter(is_left).map(|put| (Some(*put), None));
        for (putter, taker) in self.passed.iter().map(|passed| (passed.put, passed.take)).chain(rest) {
            if let Some(op) = putter {
                put = times[op].0.max(put);
                order.push((put, order.len(), op));
            }
            if let Some(op) = taker {
                take = times[op].0.max(take).max(put);
                order.push((take, order.len(), op));
                if putter.is_none() {
                    put = take;
                }
            }
        }
        order.sort_unstable();
        order.into_iter().map(|(_, _, op)| op).collect()
    }
}

/// Marks an operation without an item.
const NO_ITEM: u32 = u32::MAX;
/// One item in so many comes earlier than it should, where items are alike.
const TURNS: usize = 32;
/// Operations that are looked at where items are alike: some tenths of a second.
const EFFORT_MAX: usize = 50_000_000;
