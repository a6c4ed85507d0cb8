//! Stages, checked and sorted.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::Time;

use super::Pipeline;
use super::gate::{Gate, GateKind};
use super::stages::{Limit, Stage, StageError, StageWarning, Stages};
use crate::{Budget, Clock, HedgePolicy, Observer, RetryConfig, RetryPolicy, clock};

impl<C: Clock> Pipeline<C> {
    /// Creates a pipeline. `name` identifies it in events and in a [`Registry`](super::Registry).
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate_resilience::clock::SystemClock;
    /// use quorate_resilience::{Pipeline, Stages};
    ///
    /// let stages = Stages::new().timeout(Duration::from_secs(2));
    /// let users = Pipeline::new("users", SystemClock, stages)?; // `TokioClock` for async calls
    /// assert_eq!(users.name(), "users");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`StageError`] if the combination of stages is invalid.
    pub fn new(name: &str, clock: C, stages: Stages) -> Result<Self, StageError> {
        let plan = Plan::of(stages)?;
        plan.warn(name);
        Ok(Self::with_plan(name, clock, plan))
    }
}

/// An immutable, validated form of the stages.
pub(super) struct Plan {
    pub(super) levels: [Level; 3],
    pub(super) retry: Option<Arc<RetryPolicy>>,
    pub(super) hedge: Option<Arc<HedgePolicy>>,
    /// The distinct budgets that a call credits.
    pub(super) budgets: Vec<Budget>,
    /// Whether any stage measures how long calls take.
    pub(super) measures: bool,
    /// Breakers that may start measuring latency after reconfiguration.
    breakers: Vec<Arc<dyn Gate>>,
    /// Whether any stage needs to know when a call has ended, even if it went well.
    pub(super) dates: bool,
    pub(super) observer: Option<Arc<dyn Observer>>,
    pub(super) names: Vec<&'static str>,
    pub(super) warnings: Vec<StageWarning>,
}

/// The whole call.
pub(super) const CALL: usize = 0;
/// Each attempt, with its hedges.
pub(super) const ATTEMPT: usize = 1;
/// Each concurrent request: the original or a hedge.
pub(super) const RACER: usize = 2;

/// The stages that are applied equally often.
#[derive(Default)]
pub(super) struct Level {
    /// Name, gate, and whether it has a wait queue.
    pub(super) gates: Vec<(&'static str, Arc<dyn Gate>, bool)>,
    /// Timeouts, each with the number of gates outside it.
    pub(super) limits: Vec<(usize, Limit)>,
    /// The shortest of them, in nanoseconds, if all are fixed.
    shortest: Option<u64>,
}

pub(super) const GATES_MAX: usize = 6;

impl Plan {
    pub(super) fn of(stages: Stages) -> Result<Self, StageError> {
        check(&stages)?;
        let plan = Self::unchecked(stages);
        if plan.levels.iter().any(|level| level.gates.len() > GATES_MAX) {
            return Err(StageError::TooManyGates);
        }
        Ok(plan)
    }

    /// Sorts the stages into levels without validating them.
    pub(super) fn unchecked(stages: Stages) -> Self {
        let warnings = warnings(&stages);
        let names = stages.stages.iter().map(Stage::name).collect();
        let mut plan = Self {
            levels: Default::default(),
            retry: None,
            hedge: None,
            budgets: Vec::new(),
            measures: false,
            breakers: Vec::new(),
            dates: stages.observer.is_some(),
            observer: stages.observer,
            names,
            warnings,
        };
        plan.measures = plan.observer.as_ref().is_some_and(|observer| observer.measures_time());
        let mut level = CALL;
        let hedged = stages.stages.iter().any(|stage| matches!(stage, Stage::Hedge(_)));
        for stage in stages.stages {
            match stage {
                Stage::Gate { name, gate } => {
                    if gate.measures_time() {
                        plan.measures = true;
                    } else if gate.kind() == GateKind::Breaker {
                        plan.breakers.push(gate.clone());
                    }
                    plan.dates |= gate.dates_successes();
                    let has_line = gate.has_line();
                    plan.levels[level].gates.push((name, gate, has_line));
                }
                Stage::Timeout(limit) => {
                    plan.measures |= matches!(limit, Limit::Adaptive(_));
                    let outside = plan.levels[level].gates.len();
                    plan.levels[level].limits.push((outside, limit));
                }
                Stage::Retry(policy) => {
                    plan.deposit_into(policy.budget());
                    plan.enforce_total(policy.config().total);
                    let is_said = !stages.idempotent || policy.is_idempotent();
                    let policy = if is_said { policy } else { Arc::new((*policy).clone().idempotent()) };
                    plan.retry = Some(policy);
                    level = if hedged { ATTEMPT } else { RACER };
                }
                Stage::Hedge(policy) => {
                    plan.deposit_into(policy.budget());
                    plan.measures = true;
                    plan.hedge = Some(policy);
                    level = RACER;
                }
            }
        }
        plan.levels.iter_mut().for_each(Level::find_shortest);
        plan
    }

    /// Adds a retry policy's `total` as the innermost timeout of the call, if the user chose it.
    fn enforce_total(&mut self, total: Duration) {
        let is_chosen = total != RetryConfig::default().total;
        let call = &mut self.levels[CALL];
        if is_chosen && call.limits.iter().all(|(_, limit)| limit.bounds().0 > total) {
            call.limits.push((call.gates.len(), Limit::Fixed(total)));
        }
    }

    /// Whether any stage measures now how long calls take.
    #[inline]
    pub(super) fn measures_now(&self) -> bool {
        self.measures || self.breakers.iter().any(|breaker| breaker.measures_time())
    }

    /// Reports the warnings to the observer.
    pub(super) fn warn(&self, name: &str) {
        if let Some(observer) = &self.observer {
            self.warnings.iter().for_each(|warning| observer.warn(name, *warning));
        }
    }

    fn deposit_into(&mut self, budget: Option<&Budget>) {
        if let Some(budget) = budget.filter(|budget| !self.budgets.iter().any(|known| known.is_same(budget)))
        {
            self.budgets.push(budget.clone());
        }
    }
}

impl Level {
    fn find_shortest(&mut self) {
        let nanos = |(_, limit): &(usize, Limit)| match limit {
            Limit::Fixed(timeout) => Some(clock::nanos(*timeout)),
            Limit::Adaptive(_) => None,
        };
        self.shortest = self.limits.iter().try_fold(u64::MAX, |least, limit| Some(least.min(nanos(limit)?)));
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.gates.is_empty() && self.limits.is_empty()
    }

    /// The level's deadline. Timeouts outside the delaying gate run from `entered`, the others from `went_on`.
    #[inline]
    pub(super) fn end(&self, held_by: usize, entered: Time, went_on: Time) -> Time {
        match self.shortest {
            Some(nanos) if held_by == 0 => Time::from_nanos(went_on.as_nanos().saturating_add(nanos)),
            _ => self.first_end(held_by, entered, went_on),
        }
    }

    fn first_end(&self, held_by: usize, entered: Time, went_on: Time) -> Time {
        let from = |outside| if outside < held_by { entered } else { went_on };
        let ends = self.limits.iter().map(|(outside, limit)| limit.end(from(*outside)));
        ends.min().unwrap_or(Time::MAX)
    }

    /// The deadline for waiting at `gate`. Timeouts inside it have not started yet.
    pub(super) fn line_end(&self, gate: usize, held_by: usize, entered: Time, went_on: Time) -> Time {
        let from = |outside| if outside < held_by { entered } else { went_on };
        let outside = self.limits.iter().filter(|(outside, _)| *outside <= gate);
        outside.map(|(outside, limit)| limit.end(from(*outside))).min().unwrap_or(Time::MAX)
    }

    /// Records a latency in this level's adaptive timeouts.
    pub(super) fn record(&self, now: Time, took: Duration) {
        for (_, limit) in &self.limits {
            if let Limit::Adaptive(timeout) = limit {
                timeout.record(now, took);
            }
        }
    }

    /// Records an expiry in this level's adaptive timeouts.
    pub(super) fn record_cut(&self, now: Time, waited: Duration) {
        for (_, limit) in &self.limits {
            if let Limit::Adaptive(timeout) = limit {
                timeout.record_cut(now, waited);
            }
        }
    }
}

impl Limit {
    /// The deadline for a start at `from`.
    fn end(&self, from: Time) -> Time {
        match self {
            Self::Fixed(timeout) => from + *timeout,
            Self::Adaptive(timeout) => from + timeout.get(from),
        }
    }

    /// The maximum and minimum timeout.
    fn bounds(&self) -> (Duration, Duration) {
        match self {
            Self::Fixed(timeout) => (*timeout, *timeout),
            Self::Adaptive(timeout) => (timeout.config().most, timeout.config().least),
        }
    }
}

fn check(stages: &Stages) -> Result<(), StageError> {
    let mut retry = None;
    let mut hedge = None;
    let mut outer: Option<Duration> = None;
    // Policy addresses, to detect duplicates.
    let mut gates: Vec<*const ()> = Vec::new();
    for stage in &stages.stages {
        match stage {
            Stage::Gate { name, gate } => {
                let place = gate.place();
                if gates.contains(&place) && std::mem::size_of_val(&**gate) > 0 {
                    return Err(StageError::SameGateTwice(name));
                }
                gates.push(place);
                let unbudgeted = hedge.is_some_and(|policy: &Arc<HedgePolicy>| policy.budget().is_none());
                if gate.kind() == GateKind::Breaker && unbudgeted {
                    return Err(StageError::BreakerInsideUnbudgetedHedge);
                }
            }
            Stage::Timeout(limit) => {
                let (longest, shortest) = limit.bounds();
                if shortest.is_zero() {
                    return Err(StageError::TimeoutZero);
                }
                if outer.is_some_and(|outer| shortest >= outer) {
                    return Err(StageError::TimeoutNeverReached);
                }
                if hedge.is_some_and(|policy: &Arc<HedgePolicy>| policy.config().least >= longest) {
                    return Err(StageError::HedgeNeverReached);
                }
                outer = Some(outer.map_or(longest, |outer| outer.min(longest)));
            }
            Stage::Retry(_) if retry.is_some() => return Err(StageError::TwoRetries),
            Stage::Retry(_) if hedge.is_some() => return Err(StageError::RetryInsideHedge),
            Stage::Retry(policy) => {
                if policy.budget().is_none() {
                    return Err(StageError::RetryWithoutBudget);
                }
                if policy.is_idempotent() && !stages.idempotent {
                    return Err(StageError::RetryNotIdempotent);
                }
                if outer.is_some_and(|outer| policy.pauses().least(policy.config()) >= outer) {
                    return Err(StageError::RetryNeverReached);
                }
                retry = Some(policy);
            }
            Stage::Hedge(_) if hedge.is_some() => return Err(StageError::TwoHedges),
            Stage::Hedge(_) if !stages.idempotent => return Err(StageError::HedgeNotIdempotent),
            Stage::Hedge(policy) => {
                if outer.is_some_and(|outer| policy.config().least >= outer) {
                    return Err(StageError::HedgeNeverReached);
                }
                hedge = Some(policy);
            }
        }
    }
    Ok(())
}

fn warnings(stages: &Stages) -> Vec<StageWarning> {
    let retry = stages.stages.iter().position(|stage| matches!(stage, Stage::Retry(_)));
    let (outside, inside) = stages.stages.split_at(retry.unwrap_or(0));
    let has = |stages: &[Stage], wanted: GateKind| {
        stages.iter().any(|stage| matches!(stage, Stage::Gate { gate, .. } if gate.kind() == wanted))
    };
    let timed = |stages: &[Stage]| stages.iter().any(|stage| matches!(stage, Stage::Timeout(_)));
    let shortest = |stages: &[Stage]| {
        let timeouts = stages.iter().filter_map(|stage| match stage {
            Stage::Timeout(limit) => Some(limit.bounds().0),
            _ => None,
        });
        timeouts.min()
    };
    let policy = stages.stages.iter().find_map(|stage| match stage {
        Stage::Retry(policy) => Some(policy),
        _ => None,
    });
    let hedge = stages.stages.iter().find_map(|stage| match stage {
        Stage::Hedge(policy) => policy.budget(),
        _ => None,
    });
    let config = policy.map(|policy| policy.config());
    let long_pause = config.is_some_and(|config| {
        config.first_pause >= shortest(outside).unwrap_or(Duration::MAX).min(config.total)
    });
    let above_total = config.is_some_and(|config| match shortest(outside) {
        Some(timeout) => timeout > config.total,
        None => shortest(inside).is_some_and(|timeout| timeout >= config.total),
    });
    let budgets = policy.and_then(|policy| policy.budget()).zip(hedge);
    let mut warnings = Vec::new();
    let mut warn = |holds: bool, warning| {
        if holds {
            warnings.push(warning);
        }
    };
    warn(has(outside, GateKind::Breaker), StageWarning::BreakerOutsideRetry);
    warn(has(outside, GateKind::Limiter), StageWarning::LimiterOutsideRetry);
    warn(!timed(&stages.stages), StageWarning::NoTimeout);
    warn(timed(outside) && !timed(inside), StageWarning::NoAttemptTimeout);
    warn(budgets.is_some_and(|(one, other)| !one.is_same(other)), StageWarning::TwoBudgets);
    warn(long_pause, StageWarning::LongFirstPause);
    warn(above_total, StageWarning::TimeoutAboveTotal);
    warnings
}
