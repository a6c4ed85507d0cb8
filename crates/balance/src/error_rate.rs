//! Errors that the request or the backend may have caused, such as HTTP 500. Only a comparison of backends tells which.

use quorate_resilience::Time;

/// One backend's errors.
#[derive(Clone, Copy, Default)]
pub(crate) struct Errors {
    /// Counts of the last 128 to 256 results.
    errors: f32,
    total: f32,
    /// The errors since the last success: the time of the first, and their number.
    pub(crate) run: Option<(Time, u32)>,
}

const WINDOW: f32 = 256.0;

impl Errors {
    pub(crate) fn succeeded(&mut self, successes: u32) {
        self.run = None;
        self.count(0.0, successes as f32);
    }

    pub(crate) fn erred(&mut self, now: Time) {
        let (_, length) = self.run.get_or_insert((now, 0));
        *length = length.saturating_add(1);
        self.count(1.0, 1.0);
    }

    /// Whether it is worth comparing with the others.
    pub(crate) fn is_suspect(&self, consecutive: u32) -> bool {
        self.run.is_some_and(|(_, length)| length >= consecutive) || self.are_frequent()
    }

    /// Whether the backend is at fault. Each of the `others` comes with the time of its last answer.
    ///
    /// That is so if its run of errors is next to impossible at the rate of a backend that works, or if its rate is four times theirs.
    pub(crate) fn is_outlier(&self, consecutive: u32, others: impl Iterator<Item = (Self, Time)>) -> bool {
        let (since, length) = self.run.unwrap_or_default();
        let (mut errors, mut total) = (0.0, 0.0);
        for (other, answered_at) in others.filter(|(other, _)| other.total > 0.0) {
            let works = other.run.is_none() && answered_at >= since;
            if works && length >= consecutive && other.rate().powf(length as f32) < 1e-9 {
                return true;
            }
            (errors, total) = (errors + other.errors, total + other.total);
        }
        self.are_frequent() && 2.0 * total >= self.total && 4.0 * errors < self.rate() * total
    }

    fn are_frequent(&self) -> bool {
        self.errors >= 10.0 && self.rate() >= 0.2
    }

    fn rate(&self) -> f32 {
        self.errors / self.total
    }

    fn count(&mut self, errors: f32, total: f32) {
        (self.errors, self.total) = (self.errors + errors, self.total + total);
        while self.total > WINDOW {
            (self.errors, self.total) = (self.errors / 2.0, self.total / 2.0);
        }
    }
}
