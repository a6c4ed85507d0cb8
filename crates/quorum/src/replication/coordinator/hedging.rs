//! Hedges reads at the 95th percentile of recent response times, within a budget.

use std::fmt;
use std::time::Duration;

use quorate_core::Time;

use super::percentile::Percentile;
use crate::types::config::Hedge;
#[cfg(feature = "analysis")]
use crate::types::staleness::AnswerTimes;

/// Replica response times, and the budget for hedged requests.
#[derive(Clone)]
pub(super) struct Hedging {
    late: Percentile,
    #[cfg(feature = "analysis")]
    pub(super) times: AnswerTimes,
    /// In hundredths of a hedge.
    credit: u32,
}

impl Default for Hedging {
    fn default() -> Self {
        Self {
            late: Percentile::default(),
            #[cfg(feature = "analysis")]
            times: AnswerTimes::default(),
            credit: RESERVE,
        }
    }
}

impl Hedging {
    /// The wait before one more replica is asked. Each read that starts adds to the budget.
    pub(super) fn pause(&mut self, now: Time, hedge: Hedge) -> Duration {
        match hedge {
            Hedge::After(pause) => pause,
            Hedge::Live { percent_max } => {
                self.credit = (self.credit + u32::from(percent_max)).min(RESERVE);
                self.late.get(now).unwrap_or(UNKNOWN).max(LEAST)
            }
        }
    }

    /// Takes one hedge from the budget, if there is one.
    pub(super) fn charge(&mut self, hedge: Hedge) -> bool {
        if let Hedge::After(_) = hedge {
            return true;
        }
        let is_covered = self.credit >= 100;
        self.credit -= if is_covered { 100 } else { 0 };
        is_covered
    }

    #[cfg_attr(
        not(feature = "analysis"),
        expect(unused_variables, reason = "only the analysis uses write times")
    )]
    pub(super) fn written(&mut self, took: Duration) {
        #[cfg(feature = "analysis")]
        self.times.written(took);
    }

    pub(super) fn read(&mut self, now: Time, took: Duration) {
        self.late.record(now, took);
        #[cfg(feature = "analysis")]
        self.times.read(took);
    }
}

impl fmt::Debug for Hedging {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hedging").field("late", &self.late).field("credit", &self.credit).finish()
    }
}

/// The wait until there are enough samples.
const UNKNOWN: Duration = Duration::from_millis(10);
/// The shortest wait, which is the timer resolution.
const LEAST: Duration = Duration::from_millis(1);
/// The maximum budget, in hundredths of a hedge.
const RESERVE: u32 = 1000;
