//! Errors that the request or the backend may have caused, such as HTTP 500. Only a comparison of backends tells which.
//!
//! All backends count their results over the same period, which begins with an error. If requests cause the errors, each
//! backend gets a share of them that matches its share of the requests.

use std::iter::Sum;
use std::time::Duration;

use quorate_resilience::Time;

/// One backend's results in the current period, or the sum of several.
#[derive(Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) errors: u32,
    pub(crate) total: u32,
}

#[derive(Clone, Copy)]
pub(crate) struct Period {
    start: Time,
    latest_error: Time,
    errors: u32,
}

impl Period {
    /// Counts an error. Returns whether it begins a new period: the last has had a fair trial, by its errors or
    /// by its `results` and a quiet minute.
    pub(crate) fn count_error(period: &mut Option<Self>, now: Time, results: impl Fn() -> Counts) -> bool {
        period.take_if(|period| {
            now.since(period.latest_error) >= Duration::from_secs(60) && results().total >= 256
                || period.errors >= 256 && now.since(period.start) >= Duration::from_secs(10)
        });
        let period = period.get_or_insert(Self { start: now, latest_error: now, errors: 0 });
        (period.latest_error, period.errors) = (now, period.errors.saturating_add(1));
        period.errors == 1
    }
}

impl Counts {
    pub(crate) fn add(&mut self, errors: u32, total: u32) {
        (self.errors, self.total) = (self.errors.saturating_add(errors), self.total.saturating_add(total));
    }

    /// Whether this error rate is at least 5 %, twice that of the `others`, and less likely than one in a million by chance.
    ///
    /// The others may get too few requests for that, as standbys do. So 85 % of 50 requests are enough, as in gRPC proposal
    /// A50, unless the others fail most of theirs too.
    pub(crate) fn is_outlier(self, others: Self) -> bool {
        // A streamed response joins the total only when it ends.
        let [[errors, total], [other_errors, other_total]] =
            [self, others].map(|counts| [counts.errors, counts.total.max(counts.errors)].map(f64::from));
        if total >= 50.0 && errors >= 0.85 * total && 2.0 * other_errors <= other_total {
            return true;
        }
        // The Chernoff bound of the binomial distribution.
        let expected = |total_of_one: f64| (errors + other_errors) * total_of_one / (total + other_total);
        let surprise =
            |errors: f64, total| if errors > 0.0 { errors * (errors / expected(total)).ln() } else { 0.0 };
        20.0 * errors >= total
            && errors * other_total > 2.0 * other_errors * total
            && surprise(errors, total) + surprise(other_errors, other_total) > 1e6_f64.ln()
    }
}

impl Sum for Counts {
    fn sum<I: Iterator<Item = Self>>(counts: I) -> Self {
        let mut sum = Self::default();
        counts.for_each(|counts| sum.add(counts.errors, counts.total));
        sum
    }
}
