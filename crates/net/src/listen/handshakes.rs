//! Limits the handshakes in progress.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_core::Rng;
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// At the limit, new connections wait until a handshake ends or stalls. A stalled one is evicted.
///
/// A handshake stalls when it makes no progress, however old it is. On a busy machine, all are slow.
///
/// Waiting for each stall would let a flood of silent connections fill the listen backlog, and so keep all
/// others out. During a flood, a new connection therefore evicts a random handshake, which gives each the
/// same chance.
pub(super) struct HandshakeLimit {
    max: usize,
    timeout: Duration,
    stall_time: Duration,
    running: Vec<Handshake>,
    /// The handshakes that were evicted or have timed out, since half of the slots were last free for
    /// `stall_time`.
    failures: usize,
    /// When more than half of the slots were last taken.
    crowded_at: Instant,
}

struct Handshake {
    task: AbortHandle,
    began: Instant,
    progress: Progress,
}

/// When a handshake's task last ran. Only its stream wakes the task, so this covers each connection type.
#[derive(Clone)]
pub(super) struct Progress(Arc<Mutex<Instant>>);

impl Progress {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    /// Runs `handshake`, and notes each of its steps.
    pub(super) async fn track<F: Future>(self, handshake: F) -> F::Output {
        let mut handshake = pin!(handshake);
        poll_fn(|cx| {
            let polled = handshake.as_mut().poll(cx);
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
            polled
        })
        .await
    }

    fn last(&self) -> Instant {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl HandshakeLimit {
    pub(super) fn new(max: usize, timeout: Duration) -> Self {
        // A connection that waits behind stalled ones must have most of its own timeout left.
        let stall_time = STALL_TIME_MAX.min(timeout / 3);
        Self { max, timeout, stall_time, running: Vec::new(), failures: 0, crowded_at: Instant::now() }
    }

    /// Until when a new connection must wait at least, unless a handshake ends sooner.
    pub(super) fn paused_until(&mut self) -> Option<Instant> {
        self.forget_finished();
        if self.running.len() < self.max || self.is_flooded() {
            return None;
        }
        let (_, stalls_at) = self.first_to_stall()?;
        (stalls_at > Instant::now()).then_some(stalls_at)
    }

    /// Adds a handshake. At the limit, it aborts and returns another.
    pub(super) fn insert(
        &mut self,
        task: AbortHandle,
        progress: Progress,
        rng: &mut Rng,
    ) -> Option<AbortHandle> {
        self.forget_finished();
        let evicted = if self.running.len() >= self.max { self.evict(rng) } else { None };
        self.running.push(Handshake { task, began: Instant::now(), progress });
        evicted
    }

    fn evict(&mut self, rng: &mut Rng) -> Option<AbortHandle> {
        let (quietest, stalls_at) = self.first_to_stall()?;
        let is_random = self.is_flooded() && stalls_at > Instant::now();
        let index = if is_random { rng.index(self.running.len()) } else { quietest };
        let evicted = self.running.remove(index).task;
        evicted.abort();
        self.failures = self.failures.saturating_add(1);
        Some(evicted)
    }

    /// The index of the handshake with the earliest progress, and when it stalls.
    fn first_to_stall(&self) -> Option<(usize, Instant)> {
        let stall_times = self.running.iter().map(|handshake| handshake.progress.last() + self.stall_time);
        stall_times.enumerate().min_by_key(|(_, stalls_at)| *stalls_at)
    }

    /// Whether more handshakes have failed than there are slots, so that their replacements fail too.
    fn is_flooded(&self) -> bool {
        self.failures > self.max
    }

    fn forget_finished(&mut self) {
        let now = Instant::now();
        if self.running.len() > self.max / 2 {
            self.crowded_at = now;
        } else if now >= self.crowded_at + self.stall_time {
            self.failures = 0;
        }
        self.running.retain(|handshake| {
            let is_finished = handshake.task.is_finished();
            // Connections that trickle bytes never stall, so only their timeouts reveal a flood.
            if is_finished && now >= handshake.began + self.timeout {
                self.failures = self.failures.saturating_add(1);
            }
            !is_finished
        });
    }
}

/// Several round trips to the farthest peer.
const STALL_TIME_MAX: Duration = Duration::from_secs(1);
