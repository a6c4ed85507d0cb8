use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// What an operation does to an object that is known to go through certain changes, one after the other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Part {
    /// A change of this kind.
    Makes(u32),
    /// It sees the object after so many changes.
    Sees(usize),
    /// It may happen at any time.
    Idle,
}

/// When an operation was asked for and answered; the latter is the end of time if it is unknown, and it may then never have
/// happened.
pub(super) type Time = (u64, u64);

/// Finds an order whose first updates are `changes`, in O(n log n). Operations must be in invocation order, and reads
/// must have known results.
///
/// The greedy choice is complete: each update is delayed until a response needs it, and goes to the candidate that
/// returns first, which leaves the others available for later updates.
pub(super) fn schedule(times: &[Time], parts: &[Part], changes: &[u32]) -> Option<Vec<usize>> {
    let kinds = changes.iter().copied().chain(parts.iter().filter_map(|part| match part {
        Part::Makes(kind) => Some(*kind),
        Part::Sees(_) | Part::Idle => None,
    }));
    let kinds = kinds.max().map_or(0, |last| last as usize + 1);
    let mut line = Line {
        changes,
        is_done: vec![false; times.len()],
        makers: vec![BinaryHeap::new(); kinds],
        observers: vec![Vec::new(); changes.len() + 1],
        place: 0,
        order: Vec::with_capacity(times.len()),
    };
    let mut events: Vec<(u64, bool, usize)> = Vec::with_capacity(times.len() * 2);
    for (op, (invoked, returned)) in times.iter().enumerate() {
        events.push((*invoked, false, op));
        if *returned != u64::MAX {
            events.push((*returned, true, op));
        }
    }
    events.sort_unstable();
    for (_, returns, op) in events {
        match parts[op] {
            Part::Makes(kind) if !returns => line.makers[kind as usize].push(Reverse((times[op].1, op))),
            Part::Sees(place) if !returns => line.observers.get_mut(place)?.push(op),
            Part::Idle if returns => line.order.push(op),
            Part::Idle => {}
            _ if line.is_done[op] => {}
            Part::Makes(kind) => {
                while !line.is_done[op] {
                    line.change(kind)?;
                }
            }
            Part::Sees(place) => {
                while line.place < place {
                    line.change(0)?;
                }
                line.observe();
                if !line.is_done[op] {
                    return None;
                }
            }
        }
    }
    Some(line.order)
}

struct Line<'a> {
    changes: &'a [u32],
    is_done: Vec<bool>,
    /// Unused in-flight updates of each kind, earliest response first.
    makers: Vec<BinaryHeap<Reverse<(u64, usize)>>>,
    /// The in-flight reads of each version.
    observers: Vec<Vec<usize>>,
    /// How many changes have been made.
    place: usize,
    order: Vec<usize>,
}

impl Line<'_> {
    /// Makes the next change; one of kind `other` where anything may come.
    fn change(&mut self, other: u32) -> Option<()> {
        self.observe();
        let kind = self.changes.get(self.place).copied().unwrap_or(other);
        let Reverse((_, op)) = self.makers[kind as usize].pop()?;
        self.is_done[op] = true;
        self.order.push(op);
        self.place += 1;
        Some(())
    }

    /// Lets everybody look who sees the object as it is now.
    fn observe(&mut self) {
        let Some(observers) = self.observers.get_mut(self.place) else { return };
        for op in observers.drain(..) {
            self.is_done[op] = true;
            self.order.push(op);
        }
    }
}
