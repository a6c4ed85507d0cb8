use quorate_core::Rng;

use super::super::backtrack::Backtrack;
use super::super::model::Model;
use super::search::Search;

impl<M: Model> Search<'_, M> {
    /// A randomized, incomplete search. At a dead end, it backtracks a random distance and makes another
    /// choice. So it soon revises the early choices that a depth-first search revises last, but it cannot
    /// prove that no order exists. Returns whether it found an order.
    pub(super) fn randomized_search(&mut self, limit: u64, bytes: usize) -> bool {
        let mut rng = Rng::from_seed(limit);
        let mut backtrack = Backtrack::new(self.prepared.operations.len());
        while let Some(blocked) = self.forward() {
            if self.configurations >= limit || self.exceeds(bytes) {
                return false;
            }
            self.configurations += 1;
            self.branch(blocked);
            let mut one_in = RANDOM_CHOICE_ONE_IN;
            while !self.choose(one_in, &mut rng) {
                if !self.unwind(backtrack.steps(self.at as usize, &mut rng)) {
                    return false;
                }
                one_in = 1;
            }
        }
        true
    }

    /// Linearizes the best candidate, or a random one with probability 1 / `one_in`. Returns false if there
    /// is none.
    fn choose(&mut self, one_in: usize, rng: &mut Rng) -> bool {
        let Some(frame) = self.frames.last() else { return false };
        let at = frame.at;
        let trail = frame.trail as usize;
        let first = frame.first as usize;
        let count = self.candidates.len() - first;
        if count == 0 {
            return false;
        }
        let place = if rng.index(one_in) == 0 { rng.index(count) } else { 0 };
        let operation = self.candidates[first + place].operation;
        self.rewind(at, trail);
        let class = self.prepared.operations[operation as usize].class;
        let Some(after) = self.step(self.state, class) else { return false };
        self.apply(operation, after);
        true
    }

    /// Pops `steps` frames, then more until one has a choice of candidates. Returns false if no frame is
    /// left.
    fn unwind(&mut self, mut steps: usize) -> bool {
        loop {
            let Some(frame) = self.frames.pop() else { return false };
            self.candidates.truncate(frame.first as usize);
            steps = steps.saturating_sub(1);
            let choices = self.frames.last().map_or(0, |last| self.candidates.len() - last.first as usize);
            let is_first = self.frames.len() == 1;
            if (steps == 0 && choices > 1) || (is_first && choices > 0) {
                return true;
            }
        }
    }
}

/// One choice in this many is random instead of the best candidate.
const RANDOM_CHOICE_ONE_IN: usize = 32;
