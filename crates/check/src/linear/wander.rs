use quorate_core::Rng;

use super::super::model::Model;
use super::super::retreat::Retreat;
use super::search::Search;

impl<M: Model> Search<'_, M> {
    /// Looks for an order without going through all of them: where it comes no further it goes back some way and takes
    /// another turn there. So it corrects early what a search in depth corrects last, but never finds out that there is no
    /// order. Whether it found one.
    pub(super) fn wander(&mut self, limit: u64, bytes: usize) -> bool {
        let mut rng = Rng::from_seed(limit);
        let mut retreat = Retreat::new(self.prepared.operations.len());
        while let Some(blocked) = self.forward() {
            if self.configurations >= limit || self.exceeds(bytes) {
                return false;
            }
            self.configurations += 1;
            self.branch(blocked);
            let mut turns = TURNS;
            while !self.take_turn(turns, &mut rng) {
                if !self.go_back(retreat.steps(self.at as usize, &mut rng)) {
                    return false;
                }
                turns = 1;
            }
        }
        true
    }

    /// Lets the most hopeful candidate happen, or one time in `turns` any. False if there is none.
    fn take_turn(&mut self, turns: usize, rng: &mut Rng) -> bool {
        let Some(frame) = self.frames.last() else { return false };
        let (at, trail, first) = (frame.at, frame.trail as usize, frame.first as usize);
        let count = self.candidates.len() - first;
        if count == 0 {
            return false;
        }
        let place = if rng.index(turns) == 0 { rng.index(count) } else { 0 };
        let operation = self.candidates[first + place].operation;
        self.rewind(at, trail);
        let class = self.prepared.operations[operation as usize].class;
        let Some(after) = self.step(self.state, class) else { return false };
        self.apply(operation, after);
        true
    }

    /// Goes back over so many configurations, and on to one that leaves a choice. False if there is none.
    fn go_back(&mut self, mut steps: usize) -> bool {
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

/// One time in so many another turn is taken than the most hopeful.
const TURNS: usize = 32;
