//! What a retry policy needs to know about a failed attempt.

use std::time::Duration;

use quorate_core::Outcome;

/// A classified failure: its outcome, whether it is transient, and any retry hint. See
/// [`Call::classify`](crate::pipeline::Call::classify) for an example.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Failure {
    outcome: Outcome,
    cause: Cause,
    is_timeout: bool,
    is_for_load: bool,
    /// The hint, split from its duration to keep errors a third smaller than with `Option<Hint>`.
    hint_kind: HintKind,
    hint_delay: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum HintKind {
    Nothing,
    After,
    Exactly,
    Stop,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Cause {
    /// A retry may succeed.
    Transient,
    /// A retry would fail the same way.
    Permanent,
    /// A local policy rejected the call.
    OwnRejection,
}

/// A server's instruction on when to retry.
#[doc(alias("Retry-After", "pushback"))]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Hint {
    /// Wait at least this long, as with HTTP `Retry-After`.
    ///
    /// If the backoff has jitter, its delay is added when the deadline allows, so that clients do not retry
    /// together.
    After(Duration),
    /// Wait exactly this long, as with gRPC pushback. The backoff then restarts at its first delay.
    Exactly(Duration),
    /// Do not retry, as with a negative gRPC pushback.
    Stop,
}

impl Hint {
    /// Returns the stricter of two hints.
    pub(crate) fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::After(one) | Self::Exactly(one), Self::After(two) | Self::Exactly(two)) => {
                if one >= two {
                    self
                } else {
                    other
                }
            }
            _ => Self::Stop,
        }
    }
}

impl Failure {
    /// Creates a transient failure, which a retry may fix.
    pub const fn new(outcome: Outcome) -> Self {
        Self::with_cause(Cause::Transient, outcome)
    }

    const fn with_cause(cause: Cause, outcome: Outcome) -> Self {
        Self {
            outcome,
            cause,
            is_timeout: false,
            is_for_load: false,
            hint_kind: HintKind::Nothing,
            hint_delay: Duration::ZERO,
        }
    }

    /// Creates a server failure that a retry cannot fix.
    ///
    /// Circuit breakers still count it. For client errors, such as an invalid argument or a missing
    /// permission, use [`Verdict::IGNORE`](crate::Verdict::IGNORE).
    pub const fn permanent(outcome: Outcome) -> Self {
        Self::with_cause(Cause::Permanent, outcome)
    }

    /// Creates a failure for a rejection by a local policy, before anything was sent.
    pub const fn own_rejection(rejected: &crate::error::Rejected) -> Self {
        let failure = Self::with_cause(Cause::OwnRejection, Outcome::NotDone);
        match rejected.retry_after {
            Some(after) => failure.with_hint(Hint::After(after)),
            None => failure,
        }
    }

    /// Creates a timeout, whose outcome is unknown. A [`TokenBudget`](crate::retry::TokenBudget) charges
    /// `timeout_cost` to retry it.
    pub const fn timeout() -> Self {
        Self::new(Outcome::Unknown).marked_as_timeout()
    }

    /// Marks the failure as a timeout.
    pub(crate) const fn marked_as_timeout(mut self) -> Self {
        self.is_timeout = true;
        self
    }

    /// Marks the failure as one that happened before anything was sent.
    pub(crate) const fn not_sent(mut self) -> Self {
        self.outcome = Outcome::NotDone;
        self
    }

    pub(crate) const fn made_permanent(mut self) -> Self {
        self.cause = Cause::Permanent;
        self
    }

    /// Returns whether a retry would fail in the same way.
    pub const fn is_permanent(&self) -> bool {
        matches!(self.cause, Cause::Permanent)
    }

    /// Returns whether the attempt took effect.
    pub const fn outcome(&self) -> Outcome {
        self.outcome
    }

    pub(super) const fn cause(&self) -> Cause {
        self.cause
    }

    /// Returns whether this is a timeout.
    pub const fn is_timeout(&self) -> bool {
        self.is_timeout
    }

    /// Marks the failure as an overload rejection, such as HTTP 429 or 503, or gRPC `RESOURCE_EXHAUSTED`.
    ///
    /// An [`AdaptiveLimiter`](crate::adaptive_concurrency::AdaptiveLimiter) counts it as a drop, a
    /// [`CubicLimiter`](crate::client_throttle::CubicLimiter) slows down, and a [`TokenBudget`](crate::retry::TokenBudget) charges
    /// `load_cost`.
    #[doc(alias("overloaded"))]
    #[must_use]
    pub const fn for_load(mut self) -> Self {
        self.is_for_load = true;
        self
    }

    /// Returns whether this is an overload rejection by the server.
    pub const fn is_for_load(&self) -> bool {
        self.is_for_load
    }

    /// Whether it costs a token under gRPC proposal A6: retryable failures and do-not-retry pushback do.
    pub(crate) const fn costs_throttle_token(&self) -> bool {
        match self.cause {
            Cause::Transient => !matches!(self.outcome, Outcome::Done),
            Cause::Permanent => matches!(self.hint_kind, HintKind::Stop),
            Cause::OwnRejection => false,
        }
    }

    /// Adjusts the failure for a call whose earlier attempt may have taken effect.
    pub(crate) const fn after_unknown_outcome(mut self) -> Self {
        if matches!(self.outcome, Outcome::NotDone) {
            self.outcome = Outcome::Unknown;
        }
        if self.is_own_rejection() {
            self.cause = Cause::Transient;
        }
        self
    }

    /// Returns the retry hint, if any.
    pub const fn hint(&self) -> Option<Hint> {
        match self.hint_kind {
            HintKind::Nothing => None,
            HintKind::After => Some(Hint::After(self.hint_delay)),
            HintKind::Exactly => Some(Hint::Exactly(self.hint_delay)),
            HintKind::Stop => Some(Hint::Stop),
        }
    }

    /// Returns whether a local policy rejected the call.
    pub const fn is_own_rejection(&self) -> bool {
        matches!(self.cause, Cause::OwnRejection)
    }

    /// Attaches the server's retry hint.
    #[must_use]
    pub const fn with_hint(mut self, hint: Hint) -> Self {
        (self.hint_kind, self.hint_delay) = match hint {
            Hint::After(hint_delay) => (HintKind::After, hint_delay),
            Hint::Exactly(hint_delay) => (HintKind::Exactly, hint_delay),
            Hint::Stop => (HintKind::Stop, Duration::ZERO),
        };
        self
    }

    /// Attaches a `grpc-retry-pushback-ms` value as the hint. A negative value means "do not retry"; pass one
    /// if the header cannot be parsed.
    #[must_use]
    pub const fn with_pushback_millis(self, millis: i64) -> Self {
        self.with_hint(if millis < 0 {
            Hint::Stop
        } else {
            Hint::Exactly(Duration::from_millis(millis.unsigned_abs()))
        })
    }
}
