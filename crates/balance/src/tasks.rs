//! Background tasks. They hold the balancer weakly, and stop when its last handle is dropped.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_core::Stream;
use quorate_driver::handle::Task;
use quorate_resilience::clock::Clock;
use quorate_resilience::health::HealthQuestion;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::balancer::Shared;
use crate::pick::Slot;
use crate::{Backend, Error};

pub(crate) type Check<T> = Arc<dyn Fn(&T) -> Pin<Box<dyn Future<Output = bool> + Send>> + Send + Sync>;

/// Where the tasks run: the caller's Tokio runtime, or else a thread that ends when this is dropped.
pub(crate) struct Executor {
    handle: Handle,
    _stop: Option<oneshot::Sender<()>>,
}

impl Executor {
    pub(crate) fn new() -> Result<Self, Error> {
        if let Ok(handle) = Handle::try_current() {
            return Ok(Self { handle, _stop: None });
        }
        let runtime = Builder::new_current_thread().enable_all().build().map_err(Error::Thread)?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::Builder::new().name("quorate-balance".into());
        thread.spawn(move || runtime.block_on(stopped)).map_err(Error::Thread)?;
        Ok(Self { handle, _stop: Some(stop) })
    }

    /// Runs `work` until it ends or the task is shut down, and then `finish`.
    pub(crate) fn spawn(
        &self,
        work: impl Future<Output = ()> + Send + 'static,
        finish: impl Future<Output = ()> + Send + 'static,
    ) -> Task {
        let _runtime = self.handle.enter();
        Task::spawn(|shutdown| async move {
            tokio::select! {
                biased;
                () = shutdown.requested() => {}
                () = work => {}
            }
            finish.await;
            Ok::<_, Infallible>(())
        })
    }
}

/// Calls its function when a task ends in any way, if the balancer still exists.
struct OnExit<T>(Weak<Shared<T>>, fn(&Shared<T>));

impl<T> Drop for OnExit<T> {
    fn drop(&mut self) {
        if let Some(shared) = self.0.upgrade() {
            self.1(&shared);
        }
    }
}

/// What follows [`maintain`]: it stops the follower, and ends the streams of status and events.
pub(crate) fn finish<T>(weak: Weak<Shared<T>>) -> impl Future<Output = ()> {
    let on_exit = OnExit(weak, |shared| {
        shared.registry().publisher = None;
        shared.take_follower();
    });
    async move {
        let on_exit = on_exit;
        if let Some(follower) = on_exit.0.upgrade().and_then(|shared| shared.take_follower()) {
            follower.shutdown().await;
        }
    }
}

/// Starts health checks, reports successes, and applies the ends of ejections and the steps of slow start.
pub(crate) async fn maintain<T: Send + Sync + 'static>(
    weak: Weak<Shared<T>>,
    wake: Arc<Notify>,
    check: Option<Check<T>>,
) {
    let mut checks = JoinSet::new();
    while let Some((pause, backends)) = weak.upgrade().map(|shared| pass(&shared, &check, &mut checks)) {
        let _ = timeout(pause, wake.notified()).await;
        // A pass visits all backends, so a long list batches its events.
        if backends > 100 {
            tokio::time::sleep(Duration::from_micros(10) * backends as u32).await;
        }
    }
}

/// Returns the time until the next pass, and the number of backends.
fn pass<T: Send + Sync + 'static>(
    shared: &Shared<T>,
    check: &Option<Check<T>>,
    checks: &mut JoinSet<()>,
) -> (Duration, usize) {
    while checks.try_join_next().is_some() {}
    let mut registry = shared.registry();
    let now = shared.clock.now();
    registry.record_successes(now, &shared.config);
    while let (Some(question), Some(check)) = (registry.health.question(now), check) {
        if let Some(entry) = registry.entries.get(&question.node) {
            checks.spawn(run_check(check.clone(), entry.slot.clone(), question));
        }
    }
    if registry.refresh(now, &shared.config) {
        shared.publish(&mut registry);
    }
    let report_at = now + shared.config.outliers.every / 10;
    let due = registry.health.deadline().map_or(report_at, |due| due.min(report_at));
    (due.since(now), registry.entries.len())
}

/// A check that times out or panics gives no answer, which `Health` counts as a failure at the deadline.
async fn run_check<T>(check: Check<T>, slot: Arc<Slot<T>>, question: HealthQuestion) {
    let Ok(passed) = timeout(question.deadline.since(slot.clock.now()), check(&slot.value)).await else {
        return;
    };
    if let Some(shared) = slot.shared.upgrade() {
        shared.registry().health.answer(shared.clock.now(), question, passed);
        shared.wake.notify_one();
    }
}

pub(crate) async fn follow<T, A, S>(weak: Weak<Shared<T>>, snapshots: S, mut connect: impl FnMut(A) -> T)
where
    S: Stream<Item: IntoIterator<Item: Into<Backend<A>>>>,
{
    let _on_panic = OnExit(weak.clone(), |shared| {
        if std::thread::panicking() {
            shared.report_follower_panicked();
        }
    });
    let mut snapshots = pin!(snapshots);
    loop {
        {
            let Some(snapshot) = poll_fn(|context| snapshots.as_mut().poll_next(context)).await else {
                return;
            };
            let Some(shared) = weak.upgrade() else { return };
            if let Err(error) = shared.update(snapshot, &mut connect) {
                tracing::warn!(%error, "ignoring a snapshot of backends");
            }
        }
        // A stream that is always ready must not hold the thread.
        tokio::task::yield_now().await;
    }
}
