//! Health checks, outlier detection and readiness.
//!
//! [`SharedHealth`] runs the checks in async code, and [`Health`] is its sans-IO state machine. A
//! [`Readiness`] channel delivers the latest state to a load balancer or a readiness probe.
//!
//! # Example
//!
//! ```
//! use quorate_resilience::health::{Health, HealthConfig, readiness};
//! use quorate_resilience::health::NodeId;
//! use quorate_resilience::Time;
//!
//! let mut health = Health::new(HealthConfig::default()).expect("valid config");
//! let (publisher, mut balancer) = readiness(health.view(Time::ZERO));
//! let now = Time::from_millis(1);
//! assert!(health.insert(now, NodeId::new(7)));
//! let question = health.question(now).expect("new endpoints are checked immediately");
//! health.answer(now, question, true);
//! publisher.publish(health.view(now));
//! let view = balancer.take_change().expect("the view changed");
//! assert!(view.endpoints[0].is_usable);
//! ```

mod config;
mod endpoint;
mod outliers;
mod readiness;
mod running_checks;
mod shared;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use quorate_core::{Rng, Time};

pub use self::config::{CheckConfig, HealthConfig, OutlierConfig};
use self::endpoint::{CheckStatus, Endpoint, PendingCheck};
pub use self::readiness::{EndpointChange, EndpointChanges, Readiness, ReadinessPublisher, readiness};
pub use self::shared::{HealthDriver, SharedHealth};
use crate::clock::step::SteadyTime;
use crate::error::InvalidConfig;
use crate::rate::Rate;

pub use quorate_core::{Liveness, NodeId};

/// Endpoint health from active health checks and passive outlier detection, as a sans-IO state machine.
///
/// [`SharedHealth`] drives it for you. To drive it yourself:
///
/// 1. Call [`question`](Self::question) until it returns `None`, and run each health check.
/// 2. Report check results with [`answer`](Self::answer) and call results with [`record`](Self::record).
/// 3. Publish the [`view`](Self::view) to a load balancer through a [`readiness`](crate::health::readiness())
///    channel.
/// 4. Repeat at [`deadline`](Self::deadline).
///
/// See the [module documentation](self#example) for an example.
///
/// # Guarantees
///
/// - The first check sets an endpoint's health. Until then it is unusable, except in panic mode.
/// - After that, health changes on [`CheckConfig::rise`] consecutive passes or [`CheckConfig::fall`]
///   consecutive failures or timeouts.
/// - Each ejection rests on results that arrived after the previous one ended.
/// - No endpoint is ejected beyond [`OutlierConfig::ejected_max`].
/// - A passing check that began during an ejection ends it. If the endpoint is ejected again before it has
///   served a healthy interval, only a pass that follows a failed check does, so a check that misses the
///   fault misleads once.
/// - In panic mode all endpoints are marked usable. It applies when fewer than [`HealthConfig::panic_below`]
///   of the checked endpoints are usable, or none has been checked.
/// - Late and duplicate check results are ignored.
///
/// Panic mode marks even a sole, dead endpoint as usable. To report a dependency's health in a readiness
/// probe, set `panic_below` to [`Rate::ZERO`]. See [`Clock`](crate::clock::Clock) for clock steps.
///
/// # Cost
///
/// Checks and results are O(log endpoints). Building a view or evaluating rates visits all endpoints. There
/// is no internal locking.
#[doc(alias("health check", "outlier detection", "slow start"))]
pub struct Health {
    config: HealthConfig,
    endpoints: BTreeMap<NodeId, Endpoint>,
    /// Next check time of each endpoint with no check in progress.
    next_checks: BTreeSet<(Time, NodeId)>,
    /// Check timeouts and ejection ends.
    expiries: BTreeSet<(Time, NodeId)>,
    ejected: usize,
    keeps_last: bool,
    /// The checks started so far, which gives each its number.
    checks_started: u64,
    /// When outlier detection next evaluates the rates.
    next_detection_at: Option<Time>,
    /// When the last slow start ends; `stepped` is its latest published step.
    slow_start_until: Time,
    last_step_at: Time,
    /// Whether the view may have changed since [`take_view_change`](Self::take_view_change).
    has_view_changed: bool,
    time: SteadyTime,
    rng: Rng,
}

/// A health check that is due. Pass it to [`Health::answer`] with the result.
#[doc(alias("health probe"))]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use = "a health check without a result counts as failed"]
pub struct HealthQuestion {
    /// The endpoint to check.
    pub node: NodeId,
    /// When the check times out.
    pub deadline: Time,
    number: u64,
}

/// A snapshot of endpoint health for a load balancer.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct HealthView {
    /// All endpoints, sorted by node ID.
    pub endpoints: Vec<EndpointView>,
    /// Whether panic mode has marked all endpoints usable; see [`HealthConfig::panic_below`].
    pub is_panicking: bool,
}

/// One endpoint in a [`HealthView`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct EndpointView {
    /// The endpoint's ID.
    pub node: NodeId,
    /// Whether to route calls to it. In panic mode this is true even for unhealthy endpoints.
    pub is_usable: bool,
    /// Whether outlier detection has ejected it.
    pub is_ejected: bool,
    /// Whether its active health checks have marked it unhealthy.
    pub fails_checks: bool,
    /// The fraction of its normal traffic to send, reduced during slow start.
    pub weight: Rate,
}

impl Health {
    /// Creates a tracker with no endpoints.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(config: HealthConfig) -> Result<Self, InvalidConfig> {
        config.check()?;
        Ok(Self {
            config,
            endpoints: BTreeMap::new(),
            next_checks: BTreeSet::new(),
            expiries: BTreeSet::new(),
            ejected: 0,
            keeps_last: false,
            checks_started: 0,
            next_detection_at: None,
            slow_start_until: Time::ZERO,
            last_step_at: Time::ZERO,
            has_view_changed: true,
            time: SteadyTime::default(),
            rng: Rng::from_seed(crate::seed::or_own(config.seed)),
        })
    }

    /// Keeps the last endpoint in service, for a load balancer that does not use panic mode.
    ///
    /// An endpoint is then ejected only while another is usable and not [draining](Self::set_draining). When
    /// none is left, the next view ends the ejections of those that can take over. Failed checks still make
    /// an endpoint unusable.
    #[must_use]
    pub fn keeping_last_endpoint(self) -> Self {
        Self { keeps_last: true, ..self }
    }

    /// Adds an endpoint unless it is already present. Returns `false` if that would exceed `endpoints_max`.
    pub fn insert(&mut self, now: Time, node: NodeId) -> bool {
        let now = self.advance(now);
        if self.endpoints.contains_key(&node) {
            return true;
        }
        if self.endpoints.len() >= self.config.endpoints_max {
            return false;
        }
        let status = if self.config.checks.is_some() { CheckStatus::Unchecked } else { CheckStatus::Healthy };
        self.endpoints.insert(node, Endpoint::new(status, now));
        self.has_view_changed = true;
        // This adds the endpoint to the timer indexes.
        self.change(node, |_| ());
        self.next_detection_at.get_or_insert(now + self.config.outliers.every);
        true
    }

    /// Removes an endpoint.
    pub fn remove(&mut self, node: NodeId) {
        // Clear the ejection and pending check first, to update the indexes.
        self.change(node, |endpoint| {
            endpoint.ejected_until = None;
            endpoint.pending_check = None;
        });
        if let Some(endpoint) = self.endpoints.remove(&node) {
            self.has_view_changed = true;
            if let Some(at) = endpoint.timers.next_check_at {
                self.next_checks.remove(&(at, node));
            }
        }
    }

    /// Sets whether the caller withholds calls from an endpoint, for example to restart it.
    ///
    /// The view still reports its health. It starts slowly when the drain ends.
    pub fn set_draining(&mut self, now: Time, node: NodeId, is_draining: bool) {
        if self.endpoints.get(&node).is_some_and(|endpoint| endpoint.is_draining != is_draining) {
            let now = self.advance(now);
            self.change(node, |endpoint| endpoint.set_draining(now, is_draining));
        }
    }

    /// Starts and returns the next health check that is due, if any.
    #[doc(alias("next_check"))]
    pub fn question(&mut self, now: Time) -> Option<HealthQuestion> {
        let now = self.advance(now);
        let checks = self.config.checks?;
        let caller_deadline = self.time.read(now) + checks.timeout;
        let &(due_at, node) = self.next_checks.first()?;
        if due_at > now {
            return None;
        }
        self.checks_started += 1;
        let number = self.checks_started;
        let deadline = now + checks.timeout;
        // Jitter keeps the checks of different endpoints and clients from staying in step.
        let jitter = self.rng.duration(Duration::ZERO..checks.every / 10);
        self.change(node, |endpoint| {
            endpoint.pending_check = Some(PendingCheck { number, deadline });
            endpoint.next_check_at = now + (checks.every - jitter);
        });
        Some(HealthQuestion { node, deadline: caller_deadline, number })
    }

    /// Records whether a health check passed.
    pub fn answer(&mut self, now: Time, question: HealthQuestion, good: bool) {
        let now = self.advance(now);
        let Some(checks) = self.config.checks else { return };
        self.change(question.node, |endpoint| {
            if endpoint.pending_check.is_some_and(|check| check.number == question.number) {
                endpoint.record_check(now, good, &checks);
            }
        });
    }

    /// Records a call result for outlier detection. Omit cancelled and locally rejected calls, and report the
    /// caller's own bad requests as `good`. Results that arrive during an ejection are ignored.
    pub fn record(&mut self, now: Time, node: NodeId, good: bool) {
        self.record_calls(now, node, good, 1);
    }

    /// The same as `count` good results, with one lookup.
    #[doc(hidden)]
    pub fn record_successes(&mut self, now: Time, node: NodeId, count: u64) {
        if count > 0 {
            self.record_calls(now, node, true, count);
        }
    }

    fn record_calls(&mut self, now: Time, node: NodeId, good: bool, count: u64) {
        let now = self.time.moment(now);
        let Some(endpoint) = self.endpoints.get_mut(&node) else { return };
        if endpoint.ejected_until.is_some_and(|until| now < until) {
            return;
        }
        endpoint.calls += count;
        if good {
            endpoint.failures_in_a_row = 0;
            return;
        }
        endpoint.failures += 1;
        endpoint.failures_in_a_row = endpoint.failures_in_a_row.saturating_add(1);
        let consecutive = self.config.outliers.consecutive;
        if consecutive > 0 && endpoint.failures_in_a_row >= consecutive {
            self.eject(now, node);
        }
    }

    /// Returns when the next check, timeout, readmission, rate evaluation or slow-start step is due.
    ///
    /// Returns `None` if there are no endpoints.
    pub fn deadline(&self) -> Option<Time> {
        if self.endpoints.is_empty() {
            return None;
        }
        let next_check = self.next_checks.first().map(|(at, _)| *at);
        let next_expiry = self.expiries.first().map(|(at, _)| *at);
        let next_weight_step = (self.time.newest() < self.slow_start_until)
            .then(|| (self.last_step_at + self.step()).min(self.slow_start_until));
        let first =
            [next_check, next_expiry, self.next_detection_at, next_weight_step].into_iter().flatten().min();
        first.map(|at| self.time.read(at))
    }

    /// Returns a snapshot of all endpoints.
    pub fn view(&mut self, now: Time) -> HealthView {
        let now = self.advance(now);
        self.readmit_if_none_serves(now);
        let mut checked = 0;
        let mut usable = 0;
        for endpoint in self.endpoints.values() {
            checked += u64::from(endpoint.status != CheckStatus::Unchecked);
            usable += u64::from(endpoint.is_usable());
        }
        // Unchecked endpoints are not counted. If all are unchecked, panic mode applies.
        let threshold = self.config.panic_below;
        let is_panicking =
            threshold > Rate::ZERO && !self.endpoints.is_empty() && !threshold.is_reached(usable, checked);
        let endpoints = self.endpoints.iter().map(|(node, endpoint)| EndpointView {
            node: *node,
            is_usable: is_panicking || endpoint.is_usable(),
            is_ejected: endpoint.ejected_until.is_some(),
            fails_checks: endpoint.status == CheckStatus::Unhealthy,
            weight: if is_panicking { Rate::ALL } else { endpoint.weight(now, self.config.slow_start) },
        });
        HealthView { endpoints: endpoints.collect(), is_panicking }
    }

    /// Processes check timeouts, readmissions and rate evaluations that are due.
    fn advance(&mut self, now: Time) -> Time {
        let now = self.time.pass(now);
        let checks = self.config.checks.unwrap_or_default();
        while let Some((_, node)) = self.expiries.first().copied().filter(|(due, _)| *due <= now) {
            self.change(node, |endpoint| {
                if endpoint.pending_check.is_some_and(|check| check.deadline <= now) {
                    endpoint.record_check(now, false, &checks);
                }
                if endpoint.ejected_until.is_some_and(|until| until <= now) {
                    endpoint.readmit(now);
                }
            });
        }
        if self.next_detection_at.is_some_and(|at| at <= now) {
            self.detect_outliers(now);
            self.next_detection_at = Some(now + self.config.outliers.every);
        }
        let is_growing = self.last_step_at < self.slow_start_until;
        if now >= self.last_step_at + self.step() || (is_growing && now >= self.slow_start_until) {
            self.last_step_at = now;
            self.has_view_changed |= is_growing;
        }
        now
    }

    /// Returns and clears the view-changed flag.
    fn take_view_change(&mut self) -> bool {
        std::mem::take(&mut self.has_view_changed)
    }

    /// Modifies an endpoint and updates the indexes.
    fn change(&mut self, node: NodeId, change: impl FnOnce(&mut Endpoint)) {
        let Some(endpoint) = self.endpoints.get_mut(&node) else { return };
        let was_ejected = endpoint.ejected_until.is_some();
        let before = endpoint.status;
        change(endpoint);
        let is_ejected = endpoint.ejected_until.is_some();
        self.has_view_changed |= was_ejected != is_ejected || before != endpoint.status;
        self.ejected = self.ejected + usize::from(is_ejected) - usize::from(was_ejected);
        if let Some(since) = endpoint.usable_since {
            self.slow_start_until = self.slow_start_until.max(since + self.config.slow_start);
        }
        let before = std::mem::take(&mut endpoint.timers);
        let after = endpoint.required_timers(self.config.checks.is_some());
        endpoint.timers = after;
        reschedule(&mut self.next_checks, node, before.next_check_at, after.next_check_at);
        reschedule(&mut self.expiries, node, before.due, after.due);
    }

    /// Interval between published slow-start steps.
    fn step(&self) -> Duration {
        (self.config.slow_start / 10).max(Duration::from_millis(1))
    }
}

/// Reschedules a node in a timer index.
fn reschedule(list: &mut BTreeSet<(Time, NodeId)>, node: NodeId, before: Option<Time>, after: Option<Time>) {
    if let Some(at) = before {
        list.remove(&(at, node));
    }
    if let Some(at) = after {
        list.insert((at, node));
    }
}

/// Suspects unhealthy and ejected endpoints, but not unknown or unchecked ones. It ignores panic mode.
impl Liveness for Health {
    fn is_suspected(&self, node: NodeId) -> bool {
        let suspect = |endpoint: &Endpoint| {
            endpoint.status == CheckStatus::Unhealthy || endpoint.ejected_until.is_some()
        };
        self.endpoints.get(&node).is_some_and(suspect)
    }
}

impl fmt::Debug for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let usable = self.endpoints.values().filter(|endpoint| endpoint.is_usable()).count();
        write!(f, "Health({usable} of {} usable)", self.endpoints.len())
    }
}
