use quorate_core::Rng;

/// How far a search by chance goes back where it comes no further: a few steps at first, and more each time, until it has got
/// further than ever. So it gets past a mistake that was made long ago.
pub(super) struct Retreat {
    furthest: usize,
    back: usize,
    most: usize,
}

impl Retreat {
    /// For a search of so many steps.
    pub(super) const fn new(steps: usize) -> Self {
        Self { furthest: 0, back: BACK_MIN, most: steps + BACK_MIN }
    }

    /// How many steps to take back, having come to `at`.
    pub(super) fn steps(&mut self, at: usize, rng: &mut Rng) -> usize {
        if at > self.furthest {
            (self.furthest, self.back) = (at, BACK_MIN);
        } else {
            self.back = (self.back + self.back / 4).min(self.most);
        }
        1 + rng.index(self.back)
    }
}

const BACK_MIN: usize = 8;
