//! Hedged requests (Dean and Barroso 2013): a read asks one more replica if a reply takes longer than 95 % of
//! recent ones.
//!
//! A budget bounds the extra load, so that hedging does not overload a cluster that is already slow.

use std::fmt;
use std::time::Duration;

use quorate_core::Time;

use super::percentile::Percentile;
use crate::types::config::Hedge;
use crate::types::staleness::AnswerTimes;

/// Replica response times, and the budget for hedged requests.
#[derive(Clone)]
pub(super) struct Hedging {
    p95: Percentile,
    pub(super) times: AnswerTimes,
    /// In hundredths of a hedge.
    budget: u32,
}

impl Default for Hedging {
    fn default() -> Self {
        Self { p95: Percentile::default(), times: AnswerTimes::default(), budget: BUDGET_MAX }
    }
}

impl Hedging {
    /// The wait before one more replica is asked. Each read that starts adds to the budget.
    pub(super) fn delay(&mut self, now: Time, hedge: Hedge) -> Duration {
        match hedge {
            Hedge::After(delay) => delay,
            Hedge::Live { percent_max } => {
                self.budget = (self.budget + u32::from(percent_max)).min(BUDGET_MAX);
                self.p95.get(now).unwrap_or(DELAY_INITIAL).max(DELAY_MIN)
            }
        }
    }

    /// Takes one hedge from the budget, if there is one.
    pub(super) fn charge(&mut self, hedge: Hedge) -> bool {
        if let Hedge::After(_) = hedge {
            return true;
        }
        if self.budget < HEDGE_COST {
            return false;
        }
        self.budget -= HEDGE_COST;
        true
    }

    pub(super) fn written(&mut self, took: Duration) {
        self.times.written(took);
    }

    pub(super) fn read(&mut self, now: Time, took: Duration) {
        self.p95.record(now, took);
        self.times.read(took);
    }
}

impl fmt::Debug for Hedging {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hedging").field("p95", &self.p95).field("budget", &self.budget).finish()
    }
}

/// The wait until there are enough samples.
const DELAY_INITIAL: Duration = Duration::from_millis(10);
/// The shortest wait, which is the timer resolution.
const DELAY_MIN: Duration = Duration::from_millis(1);
/// The maximum budget, in hundredths of a hedge.
const BUDGET_MAX: u32 = 1000;
/// One hedge, in the unit of the budget.
const HEDGE_COST: u32 = 100;
