use quorate_core::Rng;

/// How far a randomized search backtracks from a dead end. The distance grows with each dead end, so that
/// even an early wrong choice is undone. It resets when the search gets further than before.
pub(super) struct Backtrack {
    furthest: usize,
    distance: usize,
    distance_max: usize,
}

impl Backtrack {
    /// Creates the state for a search of depth `steps`.
    pub(super) const fn new(steps: usize) -> Self {
        Self { furthest: 0, distance: DISTANCE_MIN, distance_max: steps + DISTANCE_MIN }
    }

    /// How many steps to undo after a dead end at depth `at`.
    pub(super) fn steps(&mut self, at: usize, rng: &mut Rng) -> usize {
        if at > self.furthest {
            self.furthest = at;
            self.distance = DISTANCE_MIN;
        } else {
            self.distance = (self.distance + self.distance / 4).min(self.distance_max);
        }
        1 + rng.index(self.distance)
    }
}

const DISTANCE_MIN: usize = 8;
