//! An async driver for health checks.

use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use quorate_core::{Liveness, NodeId, Time};

use super::running_checks::RunningChecks;
use super::{Health, HealthConfig, HealthQuestion, HealthView, Readiness, ReadinessPublisher};
use crate::clock::Timer;
use crate::error::InvalidConfig;
use crate::health::readiness;
use crate::sync::{Mutex, hold};

/// A cloneable handle to [`Health`], with a [`HealthDriver`] that runs the health checks and publishes the
/// results.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use quorate_resilience::clock::ManualClock;
/// use quorate_resilience::health::{EndpointChanges, HealthConfig, NodeId, SharedHealth};
/// # async fn ping(_: NodeId) -> std::io::Result<()> { Ok(()) }
///
/// let (health, driver) = SharedHealth::new(HealthConfig::default(), ManualClock::new())?;
/// tokio::spawn(driver.run(|node| async move { ping(node).await.is_ok() }));
/// health.insert(NodeId::new(7));
/// let for_a_balancer = EndpointChanges::new(health.follow());
/// // Report call results for outlier detection.
/// health.record(NodeId::new(7), true);
/// # let _ = for_a_balancer;
/// # Ok(())
/// # }
/// ```
///
/// # Cost
///
/// That of [`Health`], under a short lock. The driver polls only woken checks, and builds a view only after a
/// change.
#[doc(alias("health check"))]
pub struct SharedHealth<C> {
    handle: Arc<Handle<C>>,
    views: Readiness<HealthView>,
}

/// The task that runs the health checks of a [`SharedHealth`]. Spawn or await [`run`](Self::run).
#[must_use = "health checks run only while `run` is polled"]
pub struct HealthDriver<C> {
    shared: Arc<Shared<C>>,
    publisher: ReadinessPublisher<HealthView>,
}

/// Stops the driver when the last clone is dropped.
struct Handle<C>(Arc<Shared<C>>);

struct Shared<C> {
    clock: C,
    state: Mutex<State>,
}

struct State {
    health: Health,
    driver: Option<Waker>,
    is_closed: bool,
}

impl<C: Timer> SharedHealth<C> {
    /// Creates a handle with no endpoints, and its driver.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn new(config: HealthConfig, clock: C) -> Result<(Self, HealthDriver<C>), InvalidConfig> {
        let (publisher, views) = readiness(HealthView::default());
        let state = State { health: Health::new(config)?, driver: None, is_closed: false };
        let shared = Arc::new(Shared { clock, state: Mutex::new(state) });
        let driver = HealthDriver { shared: shared.clone(), publisher };
        Ok((Self { handle: Arc::new(Handle(shared)), views }, driver))
    }

    /// Adds an endpoint unless it is already present. Returns `false` if that would exceed `endpoints_max`.
    pub fn insert(&self, node: NodeId) -> bool {
        self.change(|health, now| health.insert(now, node))
    }

    /// Removes an endpoint.
    pub fn remove(&self, node: NodeId) {
        self.change(|health, _| health.remove(node));
    }

    /// Records a call result for outlier detection. See [`Health::record`].
    pub fn record(&self, node: NodeId, good: bool) {
        self.change(|health, now| health.record(now, node, good));
    }

    fn change<R>(&self, change: impl FnOnce(&mut Health, Time) -> R) -> R {
        let Shared { clock, state } = &*self.handle.0;
        let now = clock.now();
        let mut state = hold(state);
        let result = change(&mut state.health, now);
        let driver = if state.health.has_view_changed { state.driver.take() } else { None };
        drop(state);
        if let Some(waker) = driver {
            waker.wake();
        }
        result
    }
}

impl<C> SharedHealth<C> {
    /// Subscribes to the driver's health snapshots. The channel closes when the driver stops.
    #[doc(alias("subscribe"))]
    pub fn follow(&self) -> Readiness<HealthView> {
        self.views.clone()
    }
}

impl<C: Timer> HealthDriver<C> {
    /// Runs health checks and publishes snapshots until the last [`SharedHealth`] is dropped.
    ///
    /// `ask` checks one endpoint and resolves to `true` if it is healthy. Checks that time out are dropped.
    /// Checks run concurrently, up to one per endpoint; new endpoints are checked immediately.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels pending checks and closes the snapshot channel.
    pub async fn run<Ask, Answer>(self, mut ask: Ask)
    where
        Ask: FnMut(NodeId) -> Answer,
        Answer: Future<Output = bool>,
    {
        let mut running_checks = RunningChecks::new();
        let mut sleep = pin!(None::<C::Sleep>);
        let mut sleep_until = Time::MAX;
        poll_fn(|context| {
            loop {
                let now = self.shared.clock.now();
                running_checks.poll(now, context.waker(), |question, good| {
                    hold(&self.shared.state).health.answer(now, question, good);
                });
                let Some((questions, due)) = self.publish_and_collect_due(now, context) else {
                    return Poll::Ready(());
                };
                if !questions.is_empty() {
                    for question in questions {
                        running_checks.add(question, ask(question.node));
                    }
                    continue;
                }
                if sleep.is_none() || sleep_until != due {
                    sleep_until = due;
                    sleep.set((due < Time::MAX).then(|| self.shared.clock.sleep(due.since(now))));
                }
                match sleep.as_mut().as_pin_mut().map(|sleep| sleep.poll(context)) {
                    Some(Poll::Ready(())) => sleep.set(None),
                    Some(Poll::Pending) | None => return Poll::Pending,
                }
            }
        })
        .await;
    }

    /// Publishes changes. Returns the due checks and the next wake-up time, or `None` if all handles are
    /// gone.
    fn publish_and_collect_due(
        &self,
        now: Time,
        context: &mut Context<'_>,
    ) -> Option<(Vec<HealthQuestion>, Time)> {
        // Clone and drop wakers outside the lock, because they run user code.
        let waker = context.waker().clone();
        let mut state = hold(&self.shared.state);
        if state.is_closed {
            return None;
        }
        let previous_waker = state.driver.replace(waker);
        let health = &mut state.health;
        let questions = std::iter::from_fn(|| health.question(now)).collect();
        let view = if health.take_view_change() { Some(health.view(now)) } else { None };
        let due = health.deadline().unwrap_or(Time::MAX);
        drop(state);
        drop(previous_waker);
        if let Some(view) = view {
            self.publisher.publish(view);
        }
        Some((questions, due))
    }
}

impl<C> Drop for Handle<C> {
    fn drop(&mut self) {
        let woken = {
            let mut state = hold(&self.0.state);
            state.is_closed = true;
            state.driver.take()
        };
        if let Some(waker) = woken {
            waker.wake();
        }
    }
}

impl<C> Clone for SharedHealth<C> {
    fn clone(&self) -> Self {
        Self { handle: self.handle.clone(), views: self.views.clone() }
    }
}

impl<C: Timer> Liveness for SharedHealth<C> {
    fn is_suspected(&self, node: NodeId) -> bool {
        hold(&self.handle.0.state).health.is_suspected(node)
    }
}

impl<C> fmt::Debug for SharedHealth<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Shared{:?}", hold(&self.handle.0.state).health)
    }
}

impl<C> fmt::Debug for HealthDriver<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HealthDriver({:?})", hold(&self.shared.state).health)
    }
}
