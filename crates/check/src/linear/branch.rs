use super::super::model::{Effect, Model};
use super::prepare::NEVER;
use super::search::{Candidate, Frame, ILLEGAL, Search, place};

impl<M: Model> Search<'_, M> {
    /// Pushes a frame with the candidates to linearize when `blocked` returns without having been linearized.
    pub(super) fn branch(&mut self, blocked: u32) {
        let first = self.candidates.len();
        let target = self.next_observer();
        let is_reachable = target.is_none_or(|target| self.foresees(self.state, target));
        if is_reachable || self.restorer(target) != Restorer::None {
            self.collect();
            // Charge the budget for ranking many candidates.
            self.configurations += (self.candidates.len() - first) as u64 / CANDIDATES_PER_CONFIGURATION;
            self.rank(first, blocked, target, is_reachable);
        }
        let first = first as u32;
        self.frames.push(Frame { at: self.at, trail: self.trail.len() as u32, first, next: first });
    }

    /// Collects the in-flight operations that are not yet linearized. Of identical operations, only the first
    /// to return is a candidate: it can swap places with any of the others in a valid order.
    fn collect(&mut self) {
        let first = self.candidates.len();
        let mut from = 0;
        while from < self.prepared.words * 64 {
            let word = from / 64;
            let bits = (self.open[word] & !self.done[word] & !self.observing[word]) >> (from % 64);
            if bits == 0 {
                from = (word + 1) * 64;
                continue;
            }
            let slot = from + bits.trailing_zeros() as usize;
            let operation = self.slots[slot];
            let prep = self.prepared.operations[operation as usize];
            // Unknown operations stay open, so they can be many. The first of a class stands for the rest.
            from = (slot + 1).max(self.prepared.classes[prep.class as usize].slots_end as usize);
            let mark = &mut self.marks[prep.class as usize];
            let candidate = Candidate { operation, rank: 0, returned: prep.returned };
            if mark.0 == self.configurations {
                let earliest = &mut self.candidates[first + mark.1 as usize];
                if (candidate.returned, operation) < (earliest.returned, earliest.operation) {
                    *earliest = candidate;
                }
            } else {
                *mark = (self.configurations, (self.candidates.len() - first) as u32);
                self.candidates.push(candidate);
            }
        }
    }

    /// Prunes candidates that cannot lead to a valid order, and sorts the most promising first.
    fn rank(&mut self, first: usize, blocked: u32, target: Option<u32>, is_reachable: bool) {
        let wanted = self.prepared.operations[blocked as usize].class;
        let mut kept = first;
        let mut restorer = None;
        for index in first..self.candidates.len() {
            let mut candidate = self.candidates[index];
            let class = self.prepared.operations[candidate.operation as usize].class;
            if self.is_early(candidate.operation) {
                continue;
            }
            let Some(after) = self.step(self.state, class) else { continue };
            // An unknown operation that leaves the state unchanged can be omitted.
            if candidate.returned == NEVER && after == self.state {
                continue;
            }
            if target
                .is_some_and(|target| !self.stays_reachable(candidate.operation, after, target, is_reachable))
            {
                let restorer = *restorer.get_or_insert_with(|| self.restorer(target));
                if restorer == Restorer::None || restorer == Restorer::One(candidate.operation) {
                    continue;
                }
            }
            // An unknown operation can also be omitted if no read can observe its result.
            if candidate.returned == NEVER
                && self.is_unobservable(after)
                && (self.prepared.effect(candidate.operation) == Effect::Grow
                    || self.is_unobservable(self.state))
            {
                continue;
            }
            candidate.rank = if candidate.operation == blocked {
                0
            } else if self.step(after, wanted).is_some() {
                1
            } else {
                2
            };
            // Optional operations come last, so that the memo first gets the configurations that subsume the
            // others.
            if candidate.returned == NEVER {
                candidate.rank += 3;
            }
            self.candidates[kept] = candidate;
            kept += 1;
        }
        self.candidates.truncate(kept);
        self.candidates[first..]
            .sort_unstable_by_key(|candidate| (candidate.rank, candidate.returned, candidate.operation));
    }

    /// Whether another enqueue must precede this one, because its item was dequeued earlier.
    fn is_early(&self, operation: u32) -> bool {
        let Some(enqueue_order) = &self.prepared.enqueue_order else { return false };
        enqueue_order.is_early(operation, self.at, self.puts, |other| {
            let prep = &self.prepared.operations[other as usize];
            let (word, bit) = place(prep.slot);
            prep.returned < self.at || (prep.invoked < self.at && self.done[word] & bit != 0)
        })
    }

    /// The lookahead target: the next observer to return that is not yet linearized. `None` if no operation
    /// is [`Effect::Grow`].
    fn next_observer(&self) -> Option<u32> {
        let prepared = &self.prepared;
        if !prepared.grows {
            return None;
        }
        let mut next = prepared.next_observer[self.at as usize] as usize;
        loop {
            let number = *prepared.observers.get(next)?;
            let observer = &prepared.operations[number as usize];
            let (word, bit) = place(observer.slot);
            if observer.invoked >= self.at || self.done[word] & bit == 0 {
                return Some(number);
            }
            next += 1;
        }
    }

    /// Whether `state` must be overwritten before it is read: no growth of it satisfies the next observer, or
    /// any observer invoked before that one returns. All such states are equivalent.
    pub(super) fn is_unobservable(&mut self, state: u32) -> bool {
        let Some(target) = self.next_observer().filter(|_| self.prepared.is_blind) else { return false };
        let returned = self.prepared.operations[target as usize].returned;
        if returned - self.at > AHEAD_MAX || self.foresees(state, target) {
            return false;
        }
        let is_observed = (0..self.prepared.returning).any(|slot| {
            let (word, bit) = place(slot as u32);
            self.observing[word] & !self.done[word] & bit != 0 && self.foresees(state, self.slots[slot])
        });
        !is_observed
            && !(self.at..returned).any(|at| {
                let event = self.prepared.events[at as usize];
                event % 2 == 0
                    && self.prepared.effect(event / 2) == Effect::Observe
                    && self.foresees(state, event / 2)
            })
    }

    fn class(&self, operation: u32) -> u32 {
        self.prepared.operations[operation as usize].class
    }

    fn foresees(&mut self, state: u32, target: u32) -> bool {
        let class = self.class(target);
        if let Some(known) = self.lookahead.read(state, class) {
            return known != ILLEGAL;
        }
        let operation = &self.history[self.prepared.classes[class as usize].id];
        let sees = self.model.foresees(self.states.value(state), &operation.call, operation.output());
        self.lookahead.write(state, class, if sees { 0 } else { ILLEGAL });
        sees
    }

    /// Whether growth alone can still reach the state that `target` observed, after `operation` produced
    /// `after`.
    fn stays_reachable(&mut self, operation: u32, after: u32, target: u32, is_reachable: bool) -> bool {
        let class = self.class(target);
        match self.lookahead.read(after, class) {
            Some(known) => known != ILLEGAL,
            None if is_reachable && self.prepared.effect(operation) == Effect::Grow => {
                let by = &self.history[self.prepared.operations[operation as usize].id].call;
                let seen = &self.history[self.prepared.classes[class as usize].id];
                let state = self.states.value(after);
                let sees = self.model.still_foresees(state, by, &seen.call, seen.output());
                self.lookahead.write(after, class, if sees { 0 } else { ILLEGAL });
                sees
            }
            None => self.foresees(after, target),
        }
    }

    /// Finds the operations that can be linearized before `target` returns and could make its observed state
    /// reachable again.
    fn restorer(&mut self, target: Option<u32>) -> Restorer {
        let Some(target) = target else { return Restorer::Several };
        let returned = self.prepared.operations[target as usize].returned;
        let from = self.prepared.next_arbitrary[self.at as usize];
        let to = self.prepared.next_arbitrary[returned as usize];
        if to - from > RESTORERS_MAX {
            return Restorer::Several;
        }
        let mut found = Restorer::None;
        for index in from..to {
            let operation = self.prepared.arbitrary[index as usize];
            found = self.add_restorer(found, operation, target);
        }
        for word in 0..self.prepared.words {
            let mut bits = self.open[word] & self.arbitrary[word] & !self.done[word];
            while bits != 0 && found != Restorer::Several {
                let slot = word * 64 + bits.trailing_zeros() as usize;
                bits &= bits - 1;
                found = self.add_restorer(found, self.slots[slot], target);
            }
        }
        found
    }

    fn add_restorer(&mut self, found: Restorer, operation: u32, target: u32) -> Restorer {
        let by = self.class(operation);
        let class = self.class(target);
        let restores = match self.restorers.read(by, class) {
            Some(known) => known != ILLEGAL,
            None => {
                let input = &self.history[self.prepared.classes[by as usize].id].call;
                let seen = &self.history[self.prepared.classes[class as usize].id];
                let restores = self.model.may_restore(input, &seen.call, seen.output());
                self.restorers.write(by, class, if restores { 0 } else { ILLEGAL });
                restores
            }
        };
        match found {
            _ if !restores => found,
            Restorer::None => Restorer::One(operation),
            _ => Restorer::Several,
        }
    }
}

/// The operations that could make an observed state reachable again; see [`Model::may_restore`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Restorer {
    None,
    One(u32),
    Several,
}

/// Roughly how many candidates can be ranked in the time of one configuration.
const CANDIDATES_PER_CONFIGURATION: u64 = 4;
/// The maximum number of operations to scan for a restorer.
const RESTORERS_MAX: u32 = 256;
/// How many events to scan ahead for a possible reader of a state.
const AHEAD_MAX: u32 = 512;
