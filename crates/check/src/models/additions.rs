//! A decision procedure for grow-only sets.

use super::super::linear::intern::QuickMap;
use super::super::model::{Decision, Span};
use super::super::value::Value;
use super::Call;

type Spans<'s, 'a> = &'s [Span<'a, Call, Value>];

/// Reads of the whole set come in the order of their sizes, and between two of them what is new is added. All of it happens
/// as early as it can, so if this finds no order nothing does.
pub(super) fn decide(operations: Spans<'_, '_>) -> Decision {
    let Some(Asked { items, mut reads, idle }) = gather(operations) else { return Decision::Unclear };
    reads.sort_by_key(|(read, op)| (read.len(), *op));
    let mut line = Line { operations, now: 0, order: Vec::with_capacity(operations.len()) };
    let order = (|| {
        for op in idle {
            line.happen(op, 0)?;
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
            line.add(&mut level)?;
            line.now = line.happen(*op, line.now)?;
            last = read;
        }
        let mut rest: Vec<Item> = items.into_values().collect();
        rest.sort_unstable_by_key(Item::first);
        rest.retain(|item| item.is_needed(operations));
        line.add(&mut rest)?;
        line.order.sort_unstable();
        Some(line.order.into_iter().map(|(_, _, op)| op).collect())
    })();
    order.map_or(Decision::Impossible, Decision::Order)
}

/// The operations with one item, each in the order of their invocation.
#[derive(Default)]
struct Item {
    /// Additions that did not report whether the item was new.
    adds: Vec<usize>,
    /// Additions that reported the item as new.
    firsts: Vec<usize>,
    /// Who found it there.
    found: Vec<usize>,
    /// Who missed it.
    missed: Vec<usize>,
}

impl Item {
    fn is_added(&self) -> bool {
        !self.adds.is_empty() || !self.firsts.is_empty()
    }

    /// The first operation with it.
    fn first(&self) -> Option<usize> {
        [&self.adds, &self.firsts, &self.found, &self.missed]
            .into_iter()
            .filter_map(|ops| ops.first().copied())
            .min()
    }

    /// Whether it must have been there at some time.
    fn is_needed(&self, operations: Spans<'_, '_>) -> bool {
        let is_sure = |op: &usize| operations[*op].returned != u64::MAX;
        !self.firsts.is_empty()
            || !self.found.is_empty()
            || !self.missed.is_empty()
            || self.adds.iter().any(is_sure)
    }
}

/// What was asked of a set, and by whom.
#[derive(Default)]
struct Asked<'a> {
    items: QuickMap<&'a Value, Item>,
    /// What each read of the whole set saw.
    reads: Vec<(Vec<&'a Value>, usize)>,
    /// Operations with uninformative responses.
    idle: Vec<usize>,
}

/// Returns `None` unless all operations are additions or queries.
fn gather<'a>(operations: Spans<'_, 'a>) -> Option<Asked<'a>> {
    let Asked { mut items, mut reads, mut idle } = Asked::default();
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
    Some(Asked { items, reads, idle })
}

struct Line<'s, 'a> {
    operations: Spans<'s, 'a>,
    now: u64,
    /// Each operation with the moment at which it happens. Those of one moment happen as they stand here.
    order: Vec<(u64, usize, usize)>,
}

impl Line<'_, '_> {
    /// Linearizes an operation at or after `from`, and returns the time.
    fn happen(&mut self, op: usize, from: u64) -> Option<u64> {
        let span = &self.operations[op];
        let moment = span.invoked.max(from);
        self.order.push((moment, self.order.len(), op));
        (moment <= span.returned).then_some(moment)
    }

    /// Adds new items, all of them after now.
    fn add(&mut self, items: &mut Vec<Item>) -> Option<()> {
        let before = self.now;
        for item in items.drain(..) {
            let invoked = |op: usize| self.operations[op].invoked;
            let missed = item.missed.last().map_or(0, |op| invoked(*op));
            for op in &item.missed {
                self.happen(*op, 0)?;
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
            let there = self.happen(first, before.max(missed))?;
            for op in item.adds.iter().chain(&item.found).filter(|op| **op != first) {
                if self.operations[*op].returned != u64::MAX {
                    self.happen(*op, there)?;
                }
            }
            self.now = there.max(self.now);
        }
        Some(())
    }
}
