//! Hedges reads at the 95th percentile of recent response times, within a budget.

use std::fmt;
use std::time::Duration;

use quorate_core::Time;
use quorate_resilience::{Quantile, Rate};

use crate::leaderless::config::Hedge;
use crate::leaderless::staleness::AnswerTimes;

/// How long owners take to answer, and how many may be asked because of it.
#[derive(Clone)]
pub(crate) struct Tail {
    late: Quantile,
    pub(crate) times: AnswerTimes,
    /// In hundredths of a hedge.
    credit: u32,
}

impl Tail {
    pub(crate) fn new() -> Self {
        let late = Quantile::new(Rate::percent(95), SPAN).expect("half a minute is in the range");
        Self { late, times: AnswerTimes::default(), credit: RESERVE }
    }

    /// How long to wait for an answer before one more owner is asked. A read that begins pays for hedges to come.
    pub(crate) fn pause(&mut self, now: Time, hedge: Hedge) -> Duration {
        match hedge {
            Hedge::After(pause) => pause,
            Hedge::Live { percent_max } => {
                self.credit = (self.credit + u32::from(percent_max)).min(RESERVE);
                self.late.get(now).unwrap_or(UNKNOWN).max(LEAST)
            }
        }
    }

    /// Whether one more may be asked.
    pub(crate) fn charge(&mut self, hedge: Hedge) -> bool {
        if let Hedge::After(_) = hedge {
            return true;
        }
        let is_covered = self.credit >= 100;
        self.credit -= if is_covered { 100 } else { 0 };
        is_covered
    }

    pub(crate) fn read(&mut self, now: Time, took: Duration) {
        self.late.record(now, took);
        self.times.read(took);
    }
}

impl fmt::Debug for Tail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tail").field("late", &self.late).field("credit", &self.credit).finish()
    }
}

/// Over how long a past the percentile is taken.
const SPAN: Duration = Duration::from_secs(30);
/// The pause while too little is known.
const UNKNOWN: Duration = Duration::from_millis(10);
/// The shortest pause: timers are no finer.
const LEAST: Duration = Duration::from_millis(1);
/// How many hundredths of hedges can be saved up.
const RESERVE: u32 = 1000;
