use super::tally::Tally;

/// A predictor. It scores an interval as `(interval - place) / scale`.
#[derive(Clone, Debug)]
pub(crate) struct Expert {
    /// Both in nanoseconds after the last beat, for the next one.
    place: f64,
    scale: f64,
    places: f64,
    scales: f64,
    tally: Tally,
}

impl Expert {
    pub(crate) fn new(interval: f64) -> Self {
        Self { place: interval, scale: interval, places: 0.0, scales: 0.0, tally: Tally::new() }
    }

    /// Records a weighted interval. Halves the history once it exceeds `horizon` heartbeats.
    pub(crate) fn learn(&mut self, gap: f64, weight: f64, horizon: f64) {
        self.tally.add((gap - self.place) / self.scale, weight);
        self.places += self.place * weight;
        self.scales += self.scale * weight;
        if self.tally.total() > horizon {
            self.tally.halve();
            self.places *= 0.5;
            self.scales *= 0.5;
        }
    }

    pub(crate) fn expect(&mut self, (place, scale): (f64, f64)) {
        self.place = place;
        self.scale = scale.max(SCALE_MIN);
    }

    /// The score that this fraction of intervals exceeds.
    pub(crate) fn score(&self, tail: f64) -> f64 {
        self.tally.quantile(tail)
    }

    /// The mean wait if all deadlines had been at this score.
    pub(crate) fn cost(&self, score: f64) -> f64 {
        (self.places + score * self.scales) / self.tally.total().max(1.0)
    }

    /// The wait from the last beat, in nanoseconds.
    pub(crate) fn wait(&self, score: f64) -> f64 {
        self.place + score * self.scale
    }

    /// The fraction of intervals that last longer than this silence.
    pub(crate) fn tail(&self, silence: f64) -> f64 {
        self.tail_at((silence - self.place) / self.scale)
    }

    pub(crate) fn tail_at(&self, score: f64) -> f64 {
        self.tally.tail(score)
    }
}

/// A microsecond.
const SCALE_MIN: f64 = 1e3;
