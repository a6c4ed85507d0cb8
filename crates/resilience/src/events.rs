//! Pipeline events, for logs, metrics and tests.
//!
//! An [`Observer`] receives a pipeline's [`Event`]s. [`Recorder`] stores them, and `MetricsObserver` (feature
//! `metrics`) exports them.
//!
//! # Example
//!
//! ```
//! use std::sync::Arc;
//! use quorate_resilience::events::{EventKind, Recorder};
//! use quorate_resilience::clock::ManualClock;
//! use quorate_resilience::{Pipeline, Stages};
//!
//! let recorder = Recorder::new(100);
//! let stages = Stages::new().observer(Arc::new(recorder.clone()));
//! let pipeline = Pipeline::new("users", ManualClock::new(), stages).expect("valid stages");
//! let _ = pipeline.call_blocking(|_| Ok::<_, ()>(1), |_| {});
//! assert_eq!(recorder.take(), [EventKind::Succeeded { attempts: 1, hedged: false }]);
//! ```

#[cfg(feature = "metrics")]
mod metrics;

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::{Outcome, Time};

#[cfg(feature = "metrics")]
pub use self::metrics::MetricsObserver;
use crate::circuit_breaker::BreakerEvent;
use crate::error::RejectedBy;
use crate::pipeline::StageWarning;

/// Receives the events of a [`Pipeline`](crate::Pipeline). It runs on the calling thread with no lock held,
/// and must not block.
#[doc(alias("event listener"))]
pub trait Observer: Send + Sync + 'static {
    /// Handles an event.
    fn observe(&self, event: &Event<'_>);

    /// Handles a warning about the stages when a pipeline is created or reconfigured.
    fn warn(&self, _policy: &str, _warning: StageWarning) {}

    /// Returns whether this observer needs call latency. If no observer or stage does, [`Event::took`] may be
    /// zero for an immediate success.
    fn measures_time(&self) -> bool {
        false
    }
}

/// A pipeline event, passed to an [`Observer`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Event<'a> {
    /// The call's latest clock reading.
    pub at: Time,
    /// The pipeline's name.
    pub policy: &'a str,
    /// The time since the call began, including waits.
    pub took: Duration,
    /// The event type and details.
    pub kind: EventKind,
}

/// The type and details of an [`Event`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum EventKind {
    /// The call ended in a rejection by an admission policy or an expired deadline.
    Rejected {
        /// The name of the rejecting stage, or `"deadline"`.
        stage: &'static str,
        /// The reason for the rejection.
        reason: RejectedBy,
    },
    /// A request timed out, or failed because its deadline expired.
    TimedOut {
        /// How long the request had been running.
        after: Duration,
    },
    /// An attempt and all its hedges failed.
    AttemptFailed {
        /// The attempt number, starting at 1.
        attempt: u32,
        /// Whether it took effect.
        outcome: Outcome,
    },
    /// A retry was scheduled.
    Retrying {
        /// The number of the next attempt, starting at 2.
        attempt: u32,
        /// The backoff delay.
        pause: Duration,
    },
    /// The budget denied a retry. The call's final event follows.
    RetryRefused,
    /// A hedged request was sent.
    Hedged,
    /// An admission policy or the budget denied a hedge.
    HedgeRefused,
    /// The call ended with [`Verdict::Success`](crate::Verdict::Success) or
    /// [`Verdict::IGNORE`](crate::Verdict::IGNORE).
    Succeeded {
        /// The number of attempts.
        attempts: u32,
        /// Whether a hedge supplied the result.
        hedged: bool,
    },
    /// The call ended in a failure other than a local rejection.
    Failed {
        /// The number of attempts.
        attempts: u32,
        /// Whether it took effect.
        outcome: Outcome,
    },
    /// The call was dropped before completion.
    Cancelled,
    /// A fallback supplied the result.
    FellBack,
    /// A circuit breaker changed state. Only [`Recorder::listener`] produces this.
    Breaker(BreakerEvent),
}

/// A bounded event log for tests. Use it as a pipeline's [`Observer`] or a breaker's
/// [`listener`](Self::listener). Clones share the log.
///
/// See the [module documentation](self#example) for an example.
#[derive(Clone)]
pub struct Recorder {
    most: usize,
    buffer: Arc<Mutex<Buffer>>,
}

#[derive(Default)]
struct Buffer {
    events: VecDeque<(Time, EventKind)>,
    forgotten: u64,
}

impl Recorder {
    /// Creates a log that keeps the latest `most` events.
    pub fn new(most: usize) -> Self {
        Self { most, buffer: Arc::default() }
    }

    /// Drains the events, oldest first.
    pub fn take(&self) -> Vec<EventKind> {
        self.take_timed().into_iter().map(|(_, kind)| kind).collect()
    }

    /// Drains the events with their timestamps, oldest first.
    pub fn take_timed(&self) -> Vec<(Time, EventKind)> {
        self.lock().events.drain(..).collect()
    }

    /// Returns the number of events discarded because the log was full.
    pub fn forgotten(&self) -> u64 {
        self.lock().forgotten
    }

    /// Returns a listener for [`Breaker::with_listener`](crate::Breaker::with_listener) that records state
    /// transitions.
    pub fn listener(&self) -> impl Fn(BreakerEvent) + Send + Sync + 'static {
        let recorder = self.clone();
        move |event| recorder.push(event.at, EventKind::Breaker(event))
    }

    fn push(&self, at: Time, kind: EventKind) {
        let mut buffer = self.lock();
        if buffer.events.len() >= self.most {
            buffer.forgotten += 1;
            if buffer.events.pop_front().is_none() {
                return;
            }
        }
        buffer.events.push_back((at, kind));
    }

    fn lock(&self) -> MutexGuard<'_, Buffer> {
        // Nothing that is done under the lock can panic half-way.
        self.buffer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Observer for Recorder {
    fn observe(&self, event: &Event<'_>) {
        self.push(event.at, event.kind);
    }
}

impl fmt::Debug for Recorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let buffer = self.lock();
        write!(f, "Recorder({} events, {} forgotten)", buffer.events.len(), buffer.forgotten)
    }
}
