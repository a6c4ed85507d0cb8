//! Limits the handshakes in progress.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::Rng;
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// At the limit, new connections wait until a handshake ends or stalls. A stalled one is evicted.
///
/// Waiting for each stall would let a flood of silent connections fill the listen backlog, and so keep all
/// others out. During a flood, a new connection therefore evicts a random handshake, which gives each the
/// same chance.
pub(super) struct HandshakeLimit {
    max: usize,
    stall_time: Duration,
    /// The oldest is first.
    running: VecDeque<Handshake>,
    /// Since half of the slots were last free.
    evictions: usize,
}

struct Handshake {
    task: AbortHandle,
    stalls_at: Instant,
}

impl HandshakeLimit {
    pub(super) fn new(max: usize, handshake_timeout: Duration) -> Self {
        // A connection that waits behind stalled ones must have most of its own timeout left.
        let stall_time = STALL_TIME_MAX.min(handshake_timeout / 3);
        Self { max, stall_time, running: VecDeque::new(), evictions: 0 }
    }

    /// Until when a new connection must wait, unless a handshake ends sooner.
    pub(super) fn paused_until(&mut self) -> Option<Instant> {
        self.forget_finished();
        if self.running.len() < self.max || self.is_flooded() {
            return None;
        }
        let oldest = self.running.front()?;
        (oldest.stalls_at > Instant::now()).then_some(oldest.stalls_at)
    }

    /// Adds a handshake. At the limit, it aborts and returns another.
    pub(super) fn insert(&mut self, task: AbortHandle, rng: &mut Rng) -> Option<AbortHandle> {
        self.forget_finished();
        let evicted = if self.running.len() >= self.max { self.evict(rng) } else { None };
        self.running.push_back(Handshake { task, stalls_at: Instant::now() + self.stall_time });
        evicted
    }

    fn evict(&mut self, rng: &mut Rng) -> Option<AbortHandle> {
        let has_stalled = self.running.front()?.stalls_at <= Instant::now();
        debug_assert!(has_stalled || self.is_flooded(), "the listener accepts nothing during a pause");
        let index = if has_stalled { 0 } else { rng.index(self.running.len()) };
        let evicted = self.running.remove(index)?.task;
        evicted.abort();
        self.evictions = self.evictions.saturating_add(1);
        Some(evicted)
    }

    /// Whether more handshakes have stalled than there are slots, so that their replacements stall too.
    fn is_flooded(&self) -> bool {
        self.evictions > self.max
    }

    fn forget_finished(&mut self) {
        self.running.retain(|handshake| !handshake.task.is_finished());
        if self.running.len() <= self.max / 2 {
            self.evictions = 0;
        }
    }
}

/// A handshake takes at most three round trips.
const STALL_TIME_MAX: Duration = Duration::from_secs(1);
