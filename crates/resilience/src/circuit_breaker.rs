//! A circuit breaker, which stops calls to a failing or slow dependency and probes for recovery.
//!
//! [`Breaker`] opens when the rate of failed or slow calls in its [`Window`] reaches a [`BreakerConfig`]
//! threshold.
//!
//! # States
//!
//! | State | Calls | Next state |
//! |---|---|---|
//! | Closed | are admitted and counted | open, when the window has `minimum_calls` and reaches `failure_rate` or `slow_rate` |
//! | Open | are rejected | half-open, at the first call after the open period |
//! | Half-open | are admitted as probes, up to `probes` of them | open if the probes reach either rate, and otherwise closed |
//!
//! The open period starts at `open_for`. It doubles after each failed round of probes, up to `open_max`.
//!
//! # Example
//!
//! ```
//! use std::time::Duration;
//! use quorate_resilience::circuit_breaker::{Breaker, BreakerConfig, BreakerState, Window};
//! use quorate_resilience::Time;
//!
//! let config = BreakerConfig {
//!     window: Window::Calls(4),
//!     minimum_calls: 4,
//!     ..BreakerConfig::default()
//! };
//! let breaker = Breaker::new(config).expect("valid config");
//! let now = Time::from_millis(1);
//! for _ in 0..4 {
//!     breaker.acquire(now).expect("it is closed").failure(now);
//! }
//! assert_eq!(breaker.state(now), BreakerState::Open);
//! let rejected = breaker.acquire(now).expect_err("it is open");
//! assert!(rejected.retry_after.is_some_and(|after| after > Duration::from_secs(4)));
//! ```

// Where each rule is:
//
// | Rule | Module |
// |---|---|
// | Which calls each state admits; when a closed breaker opens | `admission` |
// | The half-open state: probe slots, and when it closes or reopens | `half_open` |
// | How a transition happens exactly once; how long the breaker stays open | `transition` |
// | Which results count as recent | `window`, `count_window`, `time_window` |
mod admission;
mod async_call;
mod config;
mod count_window;
mod half_open;
mod permit;
mod state;
mod time_window;
mod transition;
mod tunables;
mod window;

use std::fmt;
use std::sync::Arc;

use quorate_core::Time;

pub use self::config::BreakerConfig;
use self::half_open::Decision;
pub use self::permit::BreakerPermit;
pub use self::state::BreakerState;
use self::state::{CallResult, Kind, StateWord};
use self::tunables::Tunables;
use self::window::SlidingWindow;
pub use self::window::{Counts, Window};
use crate::clock::Clock;
use crate::error::{InvalidConfig, Rejected};
use crate::sync::{AtomicU32, AtomicU64, Ordering};

/// A circuit breaker (Nygard, 2007): it rejects calls to a failing or slow dependency and probes for
/// recovery.
///
/// Call [`acquire`](Self::acquire) before each call and report the result to the [`BreakerPermit`]. Or use
/// [`call`](Self::call), [`call_async`](Self::call_async), or [`Stages::breaker`](crate::Stages::breaker) in
/// a pipeline. Report only the server's faults as failures; otherwise one client's bad requests can open the
/// circuit for all.
///
/// See the [module documentation](self#example) for an example.
///
/// # Guarantees
///
/// - While half-open, at most [`BreakerConfig::probes`] calls are in flight. After that many results, the
///   failure and slow-call thresholds decide whether to reopen or to close with an empty window. It reopens
///   early if the remaining results cannot change the decision.
/// - After [`BreakerConfig::half_open_max`], the probes made so far decide, and unfinished ones count as
///   failed. With no probes, the half-open period restarts. The next call or probe result applies this
///   decision, backdated to the end of the period.
/// - A result for a permit acquired before a state transition is ignored.
/// - A dropped permit counts as neither success nor failure and frees its probe slot.
/// - The open period ends exactly at its end time. It also ends if the clock steps back to more than 1 s
///   before its start; such a step restarts a half-open period.
/// - Each transition happens once and has a sequence number. The thread that makes it calls the listener
///   once, with no lock held.
///
/// # Cost
///
/// No locks, and no allocation after construction. Memory depends only on the [`Window`]. While closed,
/// acquiring is one load. Recording is one compare-and-swap in a time window, and up to three in a count
/// window (none for a success in a window full of successes).
///
/// A time window is also summed, at four words per slice, for a failed or slow call, for the first success in
/// a slice, and while it holds fewer than `minimum_calls`.
#[doc(alias("circuit breaker", "circuit_breaker", "CircuitBreaker"))]
pub struct Breaker {
    /// The state, its epoch and the probe counts, packed into a [`StateWord`] so that one compare-and-swap
    /// changes them all.
    ///
    /// The epoch counts the transitions. A permit carries the epoch that admitted it, which is how a late
    /// result is recognized.
    word: AtomicU64,
    /// End of the open or half-open period, written before the transition is published.
    period_end: AtomicU64,
    /// Length of that period in nanoseconds.
    period_nanos: AtomicU64,
    /// Open periods since the breaker last closed.
    open_periods: AtomicU32,
    window: SlidingWindow,
    tunables: Tunables,
    listener: Option<Listener>,
}

type Listener = Box<dyn Fn(BreakerEvent) + Send + Sync>;

/// A state transition of a circuit breaker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct BreakerEvent {
    /// The previous state.
    pub from: BreakerState,
    /// The new state.
    pub to: BreakerState,
    /// When the transition took effect.
    pub at: Time,
    /// When the open or half-open period ends; `None` for other states.
    pub until: Option<Time>,
    /// The window or probe counts at the transition.
    pub counts: Counts,
    /// Sequence number, starting at 1 and wrapping at 2^29. Use it to order events, because threads may call
    /// the listener concurrently.
    pub sequence: u32,
}

impl Breaker {
    /// Creates a closed circuit breaker.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(config: BreakerConfig) -> Result<Self, InvalidConfig> {
        config.check()?;
        Ok(Self {
            word: AtomicU64::new(StateWord::new(Kind::Closed, 0).0),
            period_end: AtomicU64::new(0),
            period_nanos: AtomicU64::new(0),
            open_periods: AtomicU32::new(0),
            window: SlidingWindow::new(config.window),
            tunables: Tunables::new(&config),
            listener: None,
        })
    }

    /// Runs `call` if the breaker admits it, and records `Ok` as a success and any `Err` as a failure.
    ///
    /// Use [`acquire`](Self::acquire) if some errors are the caller's fault. A call that panics is not
    /// counted. With a count window and no slow-call threshold, successful calls through a closed breaker do
    /// not read the clock.
    ///
    /// ```
    /// use quorate_resilience::circuit_breaker::{Breaker, BreakerConfig};
    /// use quorate_resilience::clock::SystemClock;
    /// # fn fetch_user() -> std::io::Result<&'static str> { Ok("Ada") }
    ///
    /// let breaker = Breaker::new(BreakerConfig::default())?;
    /// let name = breaker.call(&SystemClock, fetch_user)??;
    /// assert_eq!(name, "Ada");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Rejected`] if the call did not run. The inner `Result` is the call's own.
    #[inline]
    pub fn call<T, E>(
        &self,
        clock: &impl Clock,
        call: impl FnOnce() -> Result<T, E>,
    ) -> Result<Result<T, E>, Rejected> {
        let word = self.load();
        // Reading the clock costs more than the breaker, so it is skipped while no rule depends on the time.
        let skips_clock = word.kind() == Kind::Closed && !self.counts_slow_calls() && !self.has_time_window();
        // A closed breaker admits every call. Its permit gets a placeholder for the start time.
        let mut permit = if skips_clock {
            BreakerPermit::new(self, word.epoch(), Time::ZERO)
        } else {
            self.acquire(clock.now())?
        };
        let result = call();
        // Fast path: a success that cannot cause a transition. A count window ignores the time.
        if skips_clock
            && result.is_ok()
            && self.is_unchanged(word)
            && self.window.try_count_success(word.epoch(), Time::ZERO)
        {
            // Tells the permit's `Drop` that the call was not abandoned.
            permit.is_recorded = true;
            return Ok(result);
        }
        let now = clock.now();
        if skips_clock {
            // The start is unknown. A duration of zero keeps the placeholder from making the call look slow.
            permit.began = now;
        }
        if result.is_ok() {
            permit.success(now)
        } else {
            permit.failure(now)
        }
        Ok(result)
    }

    /// Acquires a permit for one call, without waiting.
    ///
    /// ```
    /// use quorate_resilience::circuit_breaker::{Breaker, BreakerConfig};
    /// use quorate_resilience::clock::{Clock, SystemClock};
    ///
    /// # fn fetch_status() -> u16 { 200 }
    /// let breaker = Breaker::new(BreakerConfig::default())?;
    /// let permit = breaker.acquire(SystemClock.now())?;
    /// match fetch_status() {
    ///     500.. => permit.failure(SystemClock.now()),
    ///     _ => permit.success(SystemClock.now()), // 404 is an answer too.
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Rejected`] if the breaker is open, forced open, or half-open with no free probe slot. While it is
    /// open, `retry_after` is the rest of the open period.
    #[inline]
    pub fn acquire(&self, now: Time) -> Result<BreakerPermit<&Self>, Rejected> {
        let word = self.admit(now)?;
        Ok(BreakerPermit::new(self, word.epoch(), now))
    }

    /// Acquires a permit that holds an `Arc` instead of a borrow.
    ///
    /// # Errors
    ///
    /// See [`acquire`](Self::acquire).
    pub fn acquire_owned(self: &Arc<Self>, now: Time) -> Result<BreakerPermit<Arc<Self>>, Rejected> {
        let word = self.admit(now)?;
        Ok(BreakerPermit::new(self.clone(), word.epoch(), now))
    }

    /// Returns the current state.
    ///
    /// An expired open period reads as [`BreakerState::Open`] until the next call. An expired half-open
    /// period reads as the state its probes imply, although a probe that succeeds before the next call can
    /// still change that.
    pub fn state(&self, now: Time) -> BreakerState {
        let word = self.load();
        match word.kind() {
            Kind::HalfOpen if self.is_period_over(now) => match self.decision_at_timeout(word, now) {
                Some(Decision::Close) => BreakerState::Closed,
                Some(Decision::Reopen) => BreakerState::Open,
                None => BreakerState::HalfOpen,
            },
            kind => kind.to_public(),
        }
    }

    /// Sets a listener that runs after each transition, on the thread that made it. It may use the breaker.
    #[must_use]
    pub fn with_listener(mut self, listener: impl Fn(BreakerEvent) + Send + Sync + 'static) -> Self {
        self.listener = Some(Box::new(listener));
        self
    }

    /// Returns whether a call would be admitted now, without changing any state.
    pub fn would_admit(&self, now: Time) -> bool {
        let word = self.load();
        match word.kind() {
            Kind::Closed | Kind::ForcedClosed | Kind::MetricsOnly => true,
            Kind::Open => self.is_period_over(now),
            Kind::HalfOpen if self.is_period_over(now) => {
                let reopens = self.decision_at_timeout(word, now) == Some(Decision::Reopen);
                // The new open period began when the half-open period ended, so it may be over too.
                !reopens || now >= self.open_period_end(word, self.decided_at(now))
            }
            Kind::HalfOpen if self.has_free_probe_slot(word) => true,
            // After `reconfigure` has lowered `probes`, the completed probes may be enough for the next call
            // to close it.
            Kind::HalfOpen => word.in_flight() == 0 && self.decision(word) == Some(Decision::Close),
            // A call does not wait for another thread's transition to end.
            Kind::ForcedOpen | Kind::InTransition => false,
        }
    }

    /// Returns the window's counts, or the probe counts while half-open.
    pub fn counts(&self, now: Time) -> Counts {
        let word = self.load();
        if word.kind() == Kind::HalfOpen {
            word.probe_counts()
        } else {
            self.window.counts(word.epoch(), now)
        }
    }

    /// Returns the configuration.
    pub fn config(&self) -> BreakerConfig {
        self.tunables.config()
    }

    /// Changes the configuration in place, keeping the state and counts.
    ///
    /// New thresholds apply no later than the next result. A running open period keeps its end time. To
    /// change the window, create a new breaker and install it with
    /// [`Pipeline::reconfigure`](crate::Pipeline::reconfigure).
    ///
    /// # Errors
    ///
    /// [`InvalidConfig`] if a field is out of range, or if `window` or `seed` differs. Nothing is changed.
    pub fn reconfigure(&self, config: &BreakerConfig) -> Result<(), InvalidConfig> {
        self.tunables.change(config)
    }

    /// Rejects all calls until [`reset`](Self::reset).
    pub fn force_open(&self, now: Time) {
        self.force(Kind::ForcedOpen, now);
    }

    /// Admits all calls without counting them, until [`reset`](Self::reset).
    pub fn force_closed(&self, now: Time) {
        self.force(Kind::ForcedClosed, now);
    }

    /// Admits and counts all calls without opening, until [`reset`](Self::reset).
    pub fn metrics_only(&self, now: Time) {
        self.force(Kind::MetricsOnly, now);
    }

    /// Closes the breaker and clears its counts.
    pub fn reset(&self, now: Time) {
        self.force(Kind::Closed, now);
    }

    /// Like [`acquire`](Self::acquire), but returns the epoch instead of a permit.
    pub(crate) fn admit_without_permit(&self, now: Time) -> Result<u32, Rejected> {
        self.admit(now).map(StateWord::epoch)
    }

    /// Records the result of a call admitted in `epoch`.
    #[inline]
    pub(crate) fn record_result(&self, epoch: u32, began: Time, now: Time, failed: bool) {
        let slow = self.tunables.is_slow(now.as_nanos().saturating_sub(began.as_nanos()));
        // Fast path: a timely success, in the closed state that admitted it, which cannot cause a transition.
        let is_success = !failed && !slow && self.is_unchanged(StateWord::new(Kind::Closed, epoch));
        if !is_success || !self.window.try_count_success(epoch, now) {
            self.record_and_evaluate(epoch, began, now, CallResult { failed, slow });
        }
    }

    /// Whether the state is still `word`, and no `reconfigure` has left new thresholds to be checked against
    /// the window.
    #[inline]
    fn is_unchanged(&self, word: StateWord) -> bool {
        self.load() == word && !self.tunables.has_changed()
    }

    pub(crate) fn counts_slow_calls(&self) -> bool {
        self.tunables.counts_slow_calls()
    }

    pub(crate) fn has_time_window(&self) -> bool {
        matches!(self.window, SlidingWindow::Time(_))
    }

    #[inline]
    fn load(&self) -> StateWord {
        StateWord(self.word.load(Ordering::Acquire))
    }

    fn compare_and_swap(&self, from: StateWord, to: StateWord) -> bool {
        self.word.compare_exchange(from.0, to.0, Ordering::AcqRel, Ordering::Relaxed).is_ok()
    }
}

impl fmt::Debug for Breaker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Breaker({:?}, epoch {})", self.load().kind(), self.load().epoch())
    }
}
