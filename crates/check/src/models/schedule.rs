use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// An operation's role in a history whose sequence of updates is known.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Part {
    /// An update of this kind.
    Makes(u32),
    /// A read of the state after this many updates.
    Sees(usize),
    /// An operation that is legal in any state.
    Idle,
}

/// An operation's invocation and response times. If the outcome is unknown, the response time is `u64::MAX`
/// and the operation is optional.
pub(super) type Time = (u64, u64);

/// Finds an order whose first updates are `changes`, in O(n log n). Operations must be in invocation order,
/// and reads must have known results.
///
/// The greedy choice is complete: each update is delayed until a response needs it, and goes to the candidate
/// that returns first, which leaves the others available for later updates.
pub(super) fn schedule(times: &[Time], parts: &[Part], changes: &[u32]) -> Option<Vec<usize>> {
    let kinds = changes.iter().copied().chain(parts.iter().filter_map(|part| match part {
        Part::Makes(kind) => Some(*kind),
        Part::Sees(_) | Part::Idle => None,
    }));
    let kinds = kinds.max().map_or(0, |last| last as usize + 1);
    let mut schedule = Schedule {
        changes,
        is_done: vec![false; times.len()],
        updaters: vec![BinaryHeap::new(); kinds],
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
            Part::Makes(kind) if !returns => {
                schedule.updaters[kind as usize].push(Reverse((times[op].1, op)))
            }
            Part::Sees(place) if !returns => schedule.observers.get_mut(place)?.push(op),
            Part::Idle if returns => schedule.order.push(op),
            Part::Idle => {}
            _ if schedule.is_done[op] => {}
            Part::Makes(kind) => {
                while !schedule.is_done[op] {
                    schedule.change(kind)?;
                }
            }
            Part::Sees(place) => {
                while schedule.place < place {
                    schedule.change(0)?;
                }
                schedule.observe();
                if !schedule.is_done[op] {
                    return None;
                }
            }
        }
    }
    Some(schedule.order)
}

struct Schedule<'a> {
    changes: &'a [u32],
    is_done: Vec<bool>,
    /// Unused in-flight updates of each kind, earliest response first.
    updaters: Vec<BinaryHeap<Reverse<(u64, usize)>>>,
    /// The in-flight reads of each version.
    observers: Vec<Vec<usize>>,
    /// The number of linearized updates.
    place: usize,
    order: Vec<usize>,
}

impl Schedule<'_> {
    /// Linearizes the next update. Past the end of `changes`, it picks one of kind `other`.
    fn change(&mut self, other: u32) -> Option<()> {
        self.observe();
        let kind = self.changes.get(self.place).copied().unwrap_or(other);
        let Reverse((_, op)) = self.updaters[kind as usize].pop()?;
        self.is_done[op] = true;
        self.order.push(op);
        self.place += 1;
        Some(())
    }

    /// Linearizes all in-flight reads of the current version.
    fn observe(&mut self) {
        let Some(observers) = self.observers.get_mut(self.place) else { return };
        for op in observers.drain(..) {
            self.is_done[op] = true;
            self.order.push(op);
        }
    }
}
