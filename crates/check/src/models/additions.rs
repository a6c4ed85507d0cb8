//! A decision procedure for grow-only sets.

use super::super::linear::intern::FastMap;
use super::super::model::{Decision, Span};
use super::super::value::Value;
use super::Call;

type Spans<'s, 'a> = &'s [Span<'a, Call, Value>];

/// Orders the reads of the whole set by size, and adds each new item between two reads. Each operation is
/// linearized as early as possible, so if this finds no order, none exists.
pub(super) fn decide(operations: Spans<'_, '_>) -> Decision {
    let Some(SetOperations { items, mut reads, idle }) = gather(operations) else { return Decision::Unclear };
    reads.sort_by_key(|(read, op)| (read.len(), *op));
    let mut linearization = Linearization { operations, now: 0, order: Vec::with_capacity(operations.len()) };
    let order = (|| {
        for op in idle {
            linearization.linearize(op, 0)?;
        }
        let mut items = items;
        let mut last: &[&Value] = &[];
        let mut level: Vec<Item> = Vec::new();
        for (read, op) in &reads {
            // Earlier reads saw a subset of this one.
            let mut old = last.iter().peekable();
            for item in read {
                if old.next_if(|other| *other == item).is_none() {
                    level.push(items.remove(*item).filter(Item::is_added)?);
                }
            }
            if old.next().is_some() {
                return None;
            }
            linearization.add(&mut level)?;
            linearization.now = linearization.linearize(*op, linearization.now)?;
            last = read;
        }
        let mut rest: Vec<Item> = items.into_values().collect();
        rest.sort_unstable_by_key(Item::first);
        rest.retain(|item| item.is_needed(operations));
        linearization.add(&mut rest)?;
        linearization.order.sort_unstable();
        Some(linearization.order.into_iter().map(|(_, _, op)| op).collect())
    })();
    order.map_or(Decision::Impossible, Decision::Order)
}

/// The operations on one item. Each list is in invocation order.
#[derive(Default)]
struct Item {
    /// Additions that did not report whether the item was new.
    adds: Vec<usize>,
    /// Additions that reported the item as new.
    firsts: Vec<usize>,
    /// Operations that found the item present.
    found: Vec<usize>,
    /// Operations that found the item absent.
    missed: Vec<usize>,
}

impl Item {
    fn is_added(&self) -> bool {
        !self.adds.is_empty() || !self.firsts.is_empty()
    }

    /// The first operation on the item.
    fn first(&self) -> Option<usize> {
        [&self.adds, &self.firsts, &self.found, &self.missed]
            .into_iter()
            .filter_map(|ops| ops.first().copied())
            .min()
    }

    /// Whether the item has an operation that returned, and so must be linearized.
    fn is_needed(&self, operations: Spans<'_, '_>) -> bool {
        let has_returned = |op: &usize| operations[*op].returned != u64::MAX;
        !self.firsts.is_empty()
            || !self.found.is_empty()
            || !self.missed.is_empty()
            || self.adds.iter().any(has_returned)
    }
}

/// A set's operations, grouped by kind.
#[derive(Default)]
struct SetOperations<'a> {
    items: FastMap<&'a Value, Item>,
    /// Each read of the whole set: its sorted items and its index.
    reads: Vec<(Vec<&'a Value>, usize)>,
    /// Operations with uninformative responses.
    idle: Vec<usize>,
}

/// Returns `None` unless all operations are additions or queries.
fn gather<'a>(operations: Spans<'_, 'a>) -> Option<SetOperations<'a>> {
    let SetOperations { mut items, mut reads, mut idle } = SetOperations::default();
    for (op, span) in operations.iter().enumerate() {
        match (span.call, span.output) {
            (Call::Add(item), Some(Value::Bool(true))) => items.entry(item).or_default().firsts.push(op),
            (Call::Add(item), Some(Value::Bool(false))) => items.entry(item).or_default().found.push(op),
            (Call::Add(item), _) => items.entry(item).or_default().adds.push(op),
            (Call::Read | Call::Contains(_), None) => {}
            (Call::Contains(item), Some(Value::Bool(false))) => {
                items.entry(item).or_default().missed.push(op)
            }
            (Call::Contains(item), Some(Value::Bool(true))) => items.entry(item).or_default().found.push(op),
            (Call::Contains(_), Some(_)) => idle.push(op),
            (Call::Read, Some(read)) => {
                let mut read: Vec<&Value> = match read {
                    Value::Nil => Vec::new(),
                    read => read.items()?.iter().collect(),
                };
                read.sort_unstable();
                read.dedup();
                reads.push((read, op));
            }
            _ => return None,
        }
    }
    Some(SetOperations { items, reads, idle })
}

struct Linearization<'s, 'a> {
    operations: Spans<'s, 'a>,
    now: u64,
    /// The linearized operations, as (time, sequence number, operation). The sequence number breaks ties.
    order: Vec<(u64, usize, usize)>,
}

impl Linearization<'_, '_> {
    /// Linearizes an operation at or after `from`, and returns the time.
    fn linearize(&mut self, op: usize, from: u64) -> Option<u64> {
        let span = &self.operations[op];
        let time = span.invoked.max(from);
        self.order.push((time, self.order.len(), op));
        (time <= span.returned).then_some(time)
    }

    /// Linearizes the operations on new items. Their additions take effect at or after `now`.
    fn add(&mut self, items: &mut Vec<Item>) -> Option<()> {
        let before = self.now;
        for item in items.drain(..) {
            let invoked = |op: usize| self.operations[op].invoked;
            let missed = item.missed.last().map_or(0, |op| invoked(*op));
            for op in &item.missed {
                self.linearize(*op, 0)?;
            }
            let first = match item.firsts[..] {
                [first] => first,
                [] => match item.adds.first() {
                    Some(first) => *first,
                    // An item that was never added is absent.
                    None if item.found.is_empty() => continue,
                    None => return None,
                },
                _ => return None,
            };
            let added_at = self.linearize(first, before.max(missed))?;
            for op in item.adds.iter().chain(&item.found).filter(|op| **op != first) {
                if self.operations[*op].returned != u64::MAX {
                    self.linearize(*op, added_at)?;
                }
            }
            self.now = added_at.max(self.now);
        }
        Some(())
    }
}
