//! An observer that exports a pipeline's events through the `metrics` facade.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

use crate::circuit_breaker::{BreakerEvent, BreakerState};
use crate::error::RejectedBy;
use crate::events::{Event, EventKind, Observer};
use crate::pipeline::StageWarning;
use crate::retry::RetryBudget;

/// An [`Observer`] that exports one pipeline's events through the `metrics` facade.
///
/// Install the metrics recorder first: handles are resolved once, at construction.
///
/// | name | kind | labels |
/// |---|---|---|
/// | `quorate_resilience_calls_total` | counter | `policy`, `ending`: answered, failed, rejected, cancelled |
/// | `quorate_resilience_attempts_failed_total` | counter | `policy` |
/// | `quorate_resilience_retries_total` | counter | `policy` |
/// | `quorate_resilience_retries_refused_total` | counter: denied by the budget | `policy` |
/// | `quorate_resilience_budget_balance` | gauge: retries available | `policy` |
/// | `quorate_resilience_call_seconds` | histogram | `policy`, `ending`: answered, failed, rejected |
/// | `quorate_resilience_breaker_state` | gauge: 0 closed, 1 half-open, 2 open, 3 forced open, 4 forced closed, 5 metrics only | `breaker` |
/// | `quorate_resilience_breaker_transitions_total` | counter | `breaker`, `to` |
/// | `quorate_resilience_timeouts_total` | counter | `policy` |
/// | `quorate_resilience_hedges_total` | counter | `policy`, `ending`: made, refused, won |
/// | `quorate_resilience_fallbacks_total` | counter | `policy` |
/// | `quorate_resilience_rejections_total` | counter | `policy`, `reason`: [`RejectedBy`](crate::error::RejectedBy) in snake case, such as `queue_full` |
/// | `quorate_resilience_pause_seconds` | histogram | `policy` |
/// | `quorate_resilience_warnings_total` | counter: [stage warnings](crate::pipeline::StageWarning) | `policy` |
///
/// A circuit breaker can be shared by pipelines, so it reports separately through
/// [`breaker_listener`](Self::breaker_listener). Measuring latency adds one clock read per call.
#[doc(alias("prometheus"))]
pub struct MetricsObserver {
    answered: Counter,
    failed: Counter,
    rejected: Counter,
    cancelled: Counter,
    attempts_failed: Counter,
    retries: Counter,
    timeouts: Counter,
    hedges_made: Counter,
    hedges_refused: Counter,
    hedges_won: Counter,
    fallbacks: Counter,
    /// In the order of [`REASONS`].
    rejections: [Counter; REASONS.len()],
    pauses: Histogram,
    retries_refused: Counter,
    warnings: Counter,
    took_answered: Histogram,
    took_failed: Histogram,
    took_rejected: Histogram,
    balance: Option<(Arc<RetryBudget>, Gauge)>,
    policy: Box<str>,
}

impl MetricsObserver {
    /// Creates an observer with `policy` as its label, usually the pipeline's name.
    pub fn new(policy: &str) -> Self {
        let policy_counter = |name: &'static str| counter!(name, "policy" => policy.to_owned());
        let labelled = |name: &'static str, label: &'static str, value: &'static str| counter!(name, "policy" => policy.to_owned(), label => value);
        let calls = |value| labelled("quorate_resilience_calls_total", "ending", value);
        let hedges = |value| labelled("quorate_resilience_hedges_total", "ending", value);
        let took = |value: &'static str| histogram!("quorate_resilience_call_seconds", "policy" => policy.to_owned(), "ending" => value);
        Self {
            answered: calls("answered"),
            failed: calls("failed"),
            rejected: calls("rejected"),
            cancelled: calls("cancelled"),
            attempts_failed: policy_counter("quorate_resilience_attempts_failed_total"),
            retries: policy_counter("quorate_resilience_retries_total"),
            timeouts: policy_counter("quorate_resilience_timeouts_total"),
            hedges_made: hedges("made"),
            hedges_refused: hedges("refused"),
            hedges_won: hedges("won"),
            fallbacks: policy_counter("quorate_resilience_fallbacks_total"),
            rejections: REASONS
                .map(|(_, reason)| labelled("quorate_resilience_rejections_total", "reason", reason)),
            pauses: histogram!("quorate_resilience_pause_seconds", "policy" => policy.to_owned()),
            retries_refused: policy_counter("quorate_resilience_retries_refused_total"),
            warnings: policy_counter("quorate_resilience_warnings_total"),
            took_answered: took("answered"),
            took_failed: took("failed"),
            took_rejected: took("rejected"),
            balance: None,
            policy: policy.into(),
        }
    }

    /// Also reports the balance of `budget` after each call.
    #[must_use]
    pub fn with_budget(mut self, budget: Arc<RetryBudget>) -> Self {
        let gauge = gauge!("quorate_resilience_budget_balance", "policy" => self.policy.to_string());
        self.balance = Some((budget, gauge));
        self
    }

    /// Returns a listener for [`Breaker::with_listener`](crate::Breaker::with_listener) that exports the
    /// state and transitions under `name`.
    ///
    /// The gauge reads closed until the first transition. It is set under a lock, so that the later of two
    /// concurrent transitions wins. The metrics recorder must therefore not change the breaker's state.
    pub fn breaker_listener(name: &str) -> impl Fn(BreakerEvent) + Send + Sync + 'static {
        let state = gauge!("quorate_resilience_breaker_state", "breaker" => name.to_owned());
        let transitions = STATES.map(|(_, to)| {
            counter!("quorate_resilience_breaker_transitions_total", "breaker" => name.to_owned(), "to" => to)
        });
        let newest = Mutex::new(0);
        move |event| {
            let Some(index) = STATES.iter().position(|(known, _)| *known == event.to) else { return };
            transitions[index].increment(1);
            // Set the gauge under the lock, so that an older state cannot overwrite a newer one. A panicking
            // recorder leaves the sequence number valid.
            let mut newest = newest.lock().unwrap_or_else(PoisonError::into_inner);
            // The numbers start again after 29 bits.
            if event.sequence > *newest || *newest - event.sequence > 1 << 28 {
                *newest = event.sequence;
                state.set(index as f64);
            }
        }
    }

    fn ended(&self, event: &Event<'_>, calls: &Counter, took: &Histogram) {
        calls.increment(1);
        took.record(event.took.as_secs_f64());
        if let Some((budget, gauge)) = &self.balance {
            gauge.set(budget.balance(event.at) as f64);
        }
    }
}

impl Observer for MetricsObserver {
    fn observe(&self, event: &Event<'_>) {
        match event.kind {
            EventKind::Rejected { reason, .. } => {
                self.ended(event, &self.rejected, &self.took_rejected);
                if let Some(index) = REASONS.iter().position(|(known, _)| *known == reason) {
                    self.rejections[index].increment(1);
                }
            }
            EventKind::TimedOut { .. } => self.timeouts.increment(1),
            EventKind::AttemptFailed { .. } => self.attempts_failed.increment(1),
            EventKind::Retrying { pause, .. } => {
                self.retries.increment(1);
                self.pauses.record(pause.as_secs_f64());
            }
            EventKind::Hedged => self.hedges_made.increment(1),
            EventKind::HedgeRefused => self.hedges_refused.increment(1),
            EventKind::Succeeded { hedged, .. } => {
                self.ended(event, &self.answered, &self.took_answered);
                self.hedges_won.increment(u64::from(hedged));
            }
            EventKind::Failed { .. } => self.ended(event, &self.failed, &self.took_failed),
            EventKind::RetryRefused => self.retries_refused.increment(1),
            EventKind::Cancelled => self.cancelled.increment(1),
            EventKind::FellBack => self.fallbacks.increment(1),
            // Breakers have a listener of their own.
            EventKind::Breaker(_) => {}
        }
    }

    fn warn(&self, _policy: &str, _warning: StageWarning) {
        self.warnings.increment(1);
    }

    fn measures_time(&self) -> bool {
        true
    }
}

/// The label for each rejection reason.
const REASONS: [(RejectedBy, &str); 15] = [
    (RejectedBy::BreakerOpen, "breaker_open"),
    (RejectedBy::BreakerProbing, "breaker_probing"),
    (RejectedBy::BreakerForced, "breaker_forced"),
    (RejectedBy::RateLimited, "rate_limited"),
    (RejectedBy::AboveBurst, "above_burst"),
    (RejectedBy::TooManyKeys, "too_many_keys"),
    (RejectedBy::BulkheadFull, "bulkhead_full"),
    (RejectedBy::QueueFull, "queue_full"),
    (RejectedBy::TooLate, "too_late"),
    (RejectedBy::ConcurrencyLimited, "concurrency_limited"),
    (RejectedBy::QueueSlow, "queue_slow"),
    (RejectedBy::LowPriority, "low_priority"),
    (RejectedBy::Throttled, "throttled"),
    (RejectedBy::TooManyTenants, "too_many_tenants"),
    (RejectedBy::OwnGate, "own_gate"),
];

/// In the order of their numbers.
const STATES: [(BreakerState, &str); 6] = [
    (BreakerState::Closed, "closed"),
    (BreakerState::HalfOpen, "half_open"),
    (BreakerState::Open, "open"),
    (BreakerState::ForcedOpen, "forced_open"),
    (BreakerState::ForcedClosed, "forced_closed"),
    (BreakerState::MetricsOnly, "metrics_only"),
];

impl fmt::Debug for MetricsObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MetricsObserver")
    }
}
