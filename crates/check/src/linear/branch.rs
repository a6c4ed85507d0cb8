use super::super::model::{Effect, Model};
use super::prepare::NEVER;
use super::search::{Candidate, Frame, ILLEGAL, Search, place};

impl<M: Model> Search<'_, M> {
    /// Lays out what can be tried at the return of `blocked`.
    pub(super) fn branch(&mut self, blocked: u32) {
        let first = self.candidates.len();
        let target = self.next_sight();
        let is_in_sight = target.is_none_or(|target| self.foresees(self.state, target));
        if is_in_sight || self.restorer(target) != Restorer::None {
            self.collect();
            // Many candidates take as long as a configuration more.
            self.configurations += (self.candidates.len() - first) as u64 / TRIED;
            self.rank(first, blocked, target, is_in_sight);
        }
        let first = first as u32;
        self.frames.push(Frame { at: self.at, trail: self.trail.len() as u32, first, next: first });
    }

    /// All open operations that have not happened, but of those that are alike the first to return alone:
    /// whatever the others can do, it can do in their place, and they later in its.
    fn collect(&mut self) {
        let first = self.candidates.len();
        let mut from = 0;
        while from < self.prepared.words * 64 {
            let word = from / 64;
            let bits = (self.open[word] & !self.done[word] & !self.watch[word]) >> (from % 64);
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
                let rival = &mut self.candidates[first + mark.1 as usize];
                if (candidate.returned, operation) < (rival.returned, rival.operation) {
                    *rival = candidate;
                }
            } else {
                *mark = (self.configurations, (self.candidates.len() - first) as u32);
                self.candidates.push(candidate);
            }
        }
    }

    /// Drops candidates that lead nowhere and puts the most hopeful first.
    fn rank(&mut self, first: usize, blocked: u32, target: Option<u32>, is_in_sight: bool) {
        let wanted = self.prepared.operations[blocked as usize].class;
        let (mut kept, mut restorer) = (first, None);
        for index in first..self.candidates.len() {
            let mut candidate = self.candidates[index];
            let class = self.prepared.operations[candidate.operation as usize].class;
            if self.is_early(candidate.operation) {
                continue;
            }
            let Some(after) = self.step(self.state, class) else { continue };
            // What is unknown and changes nothing need not have happened.
            if candidate.returned == NEVER && after == self.state {
                continue;
            }
            if target.is_some_and(|target| !self.keeps_sight(candidate.operation, after, target, is_in_sight))
            {
                let restorer = *restorer.get_or_insert_with(|| self.restorer(target));
                if restorer == Restorer::None || restorer == Restorer::One(candidate.operation) {
                    continue;
                }
            }
            // Nor need what is unknown and leaves nothing that anybody sees.
            if candidate.returned == NEVER
                && self.is_doomed(after)
                && (self.prepared.effect(candidate.operation) == Effect::Grow || self.is_doomed(self.state))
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
            // What need not happen comes last, so that configurations with less of it are known first.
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

    /// Whether another operation has to come before this one, because what it put was taken earlier.
    fn is_early(&self, operation: u32) -> bool {
        let Some(turns) = &self.prepared.turns else { return false };
        turns.is_early(operation, self.at, self.puts, |other| {
            let prep = &self.prepared.operations[other as usize];
            let (word, bit) = place(prep.slot);
            prep.returned < self.at || (prep.invoked < self.at && self.done[word] & bit != 0)
        })
    }

    /// The next observer to return that has not happened, where growth may lead past what it saw.
    fn next_sight(&self) -> Option<u32> {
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

    /// Whether the state must be overwritten before anybody looks at it: the next observer can't see what it grows into, and
    /// neither can any that begins before that one returns. All such states have the same future.
    pub(super) fn is_doomed(&mut self, state: u32) -> bool {
        let Some(target) = self.next_sight().filter(|_| self.prepared.is_blind) else { return false };
        let returned = self.prepared.operations[target as usize].returned;
        if returned - self.at > AHEAD_MAX || self.foresees(state, target) {
            return false;
        }
        let is_watched = (0..self.prepared.returning).any(|slot| {
            let (word, bit) = place(slot as u32);
            self.watch[word] & !self.done[word] & bit != 0 && self.foresees(state, self.slots[slot])
        });
        !is_watched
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
        if let Some(known) = self.sights.read(state, class) {
            return known != ILLEGAL;
        }
        let operation = &self.history[self.prepared.classes[class as usize].id];
        let sees = self.model.foresees(self.states.value(state), &operation.call, operation.output());
        self.sights.write(state, class, if sees { 0 } else { ILLEGAL });
        sees
    }

    /// Whether growth alone can still lead to what the target saw, once `operation` has led to `after`.
    fn keeps_sight(&mut self, operation: u32, after: u32, target: u32, is_in_sight: bool) -> bool {
        let class = self.class(target);
        match self.sights.read(after, class) {
            Some(known) => known != ILLEGAL,
            None if is_in_sight && self.prepared.effect(operation) == Effect::Grow => {
                let by = &self.history[self.prepared.operations[operation as usize].id].call;
                let seen = &self.history[self.prepared.classes[class as usize].id];
                let state = self.states.value(after);
                let sees = self.model.still_foresees(state, by, &seen.call, seen.output());
                self.sights.write(after, class, if sees { 0 } else { ILLEGAL });
                sees
            }
            None => self.foresees(after, target),
        }
    }

    /// Who, of what may happen before the target returns, could bring it back into sight.
    fn restorer(&mut self, target: Option<u32>) -> Restorer {
        let Some(target) = target else { return Restorer::Several };
        let returned = self.prepared.operations[target as usize].returned;
        let (from, to) =
            (self.prepared.next_any[self.at as usize], self.prepared.next_any[returned as usize]);
        if to - from > RESTORERS_MAX {
            return Restorer::Several;
        }
        let mut found = Restorer::None;
        for index in from..to {
            let operation = self.prepared.any[index as usize];
            found = self.and_restorer(found, operation, target);
        }
        for word in 0..self.prepared.words {
            let mut bits = self.open[word] & self.any[word] & !self.done[word];
            while bits != 0 && found != Restorer::Several {
                let slot = word * 64 + bits.trailing_zeros() as usize;
                bits &= bits - 1;
                found = self.and_restorer(found, self.slots[slot], target);
            }
        }
        found
    }

    fn and_restorer(&mut self, found: Restorer, operation: u32, target: u32) -> Restorer {
        let (by, class) = (self.class(operation), self.class(target));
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

/// Who could bring something back into sight.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Restorer {
    None,
    One(u32),
    Several,
}

/// Candidates that are ranked in the time of one configuration, about.
const TRIED: u64 = 4;
/// Operations that are looked through for one that restores a sight.
const RESTORERS_MAX: u32 = 256;
/// How many events to scan ahead for a possible reader of a state.
const AHEAD_MAX: u32 = 512;
