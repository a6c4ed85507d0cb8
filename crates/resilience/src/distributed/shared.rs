//! The state of one limiter behind its lock, and the jobs that it gives the task.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::Time;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;

use super::Config;
use super::members::Members;
use super::state::{Job, State};
use crate::clock::{Clock, TokioClock};
use crate::rate_limit::LimiterKey;

/// The part of a limiter that its checks, its requests and the transport's handler share.
pub(super) struct Limiter {
    pub(super) name: String,
    /// The hash of the name.
    pub(super) id: u64,
    pub(super) config: Config,
    clock: TokioClock,
    state: Mutex<State>,
    changes: Notify,
    /// Holds at most two calls for each limiter and peer.
    calls: mpsc::UnboundedSender<Call>,
    /// Wrapped, so that the feature does not change the limiter's auto traits.
    #[cfg(feature = "metrics")]
    pub(super) rejections: std::panic::AssertUnwindSafe<metrics::Counter>,
}

/// A limiter's job for the task.
pub(super) struct Call {
    pub(super) limiter: Arc<Limiter>,
    pub(super) job: Job,
}

impl Limiter {
    /// Creates a limiter, which begins to fetch its buckets.
    pub(super) fn start(
        name: &str,
        id: u64,
        config: Config,
        members: Arc<Members>,
        calls: mpsc::UnboundedSender<Call>,
    ) -> Arc<Self> {
        let mut state = State::new(config.clone(), members);
        for (key, quota) in &config.key_quotas {
            state.set_quota(Time::ZERO, LimiterKey::hash(&key[..], id), *quota);
        }
        let state = Mutex::new(state);
        let clock = TokioClock::at(Time::ZERO);
        let limiter = Arc::new(Self {
            name: name.to_owned(),
            id,
            config,
            clock,
            state,
            changes: Notify::new(),
            calls,
            #[cfg(feature = "metrics")]
            rejections: std::panic::AssertUnwindSafe(
                metrics::counter!("quorate_resilience_limiter_rejections_total", "limiter" => name.to_owned()),
            ),
        });
        limiter.change(|_, _| ());
        limiter
    }

    /// Runs `work` on the state, and starts the jobs that result.
    pub(super) fn with_state<T>(self: &Arc<Self>, work: impl FnOnce(&mut State, Time) -> T) -> T {
        let mut state = self.lock();
        // The time is read under the lock, so that the state never sees it go back.
        let result = work(&mut state, self.now());
        let jobs = state.take_jobs();
        drop(state);
        for job in jobs {
            // It fails only if the task has ended, which releases all waiting checks.
            let _ = self.calls.send(Call { limiter: Arc::clone(self), job });
        }
        result
    }

    /// Like [`with_state`](Self::with_state), for `work` that may change the peers or this node's phase.
    pub(super) fn change<T>(self: &Arc<Self>, work: impl FnOnce(&mut State, Time) -> T) -> T {
        let result = self.with_state(|state, now| {
            let result = work(state, now);
            state.reroute(now);
            result
        });
        self.changes.notify_waiters();
        result
    }

    /// Completes at the first [`change`](Self::change) after this call.
    pub(super) fn changed(&self) -> Notified<'_> {
        self.changes.notified()
    }

    pub(super) async fn wait_until(&self, condition: impl Fn(&State) -> bool) {
        loop {
            let changed = self.changed();
            if condition(&self.lock()) {
                return;
            }
            changed.await;
        }
    }

    /// Waits for the exchanges with the members that answer. Those that are down get one deadline to do so.
    pub(super) async fn ready(self: &Arc<Self>) {
        self.change(|state, _| state.owner.peers.recheck());
        let _ = timeout(self.config.deadline, self.wait_until(State::has_rechecked)).await;
        self.wait_until(State::is_settled).await;
    }

    /// Waits until this node has confirmed its majority, or no longer serves.
    pub(super) async fn wait_for_majority(self: &Arc<Self>) {
        loop {
            let changed = self.changed();
            if !self.with_state(State::awaits_majority) {
                return;
            }
            changed.await;
        }
    }

    pub(super) fn now(&self) -> Time {
        self.clock.now()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
