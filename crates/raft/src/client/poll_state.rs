//! What a client's [polls](super::polls) share: their limits, and the follower that serves them.

use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_core::NodeId;
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub(super) struct Polls {
    /// Limits the polls that wait on the server for events.
    pub(super) waiting: Semaphore,
    /// For the streams that exceed `waiting`.
    pub(super) brief: Semaphore,
    follower: Mutex<Follower>,
}

#[derive(Default)]
pub(super) struct Follower {
    pub(super) node: Option<NodeId>,
    /// Selects the next candidate. Clients start at different ones.
    pub(super) turn: u64,
    /// When the client last looked for a follower.
    pub(super) searched: Option<Instant>,
    /// When the client last checked that the follower keeps up.
    pub(super) checked: Option<Instant>,
}

impl Polls {
    pub(super) fn new(waiting_max: usize, client: u64) -> Self {
        let follower = Mutex::new(Follower { turn: client, ..Follower::default() });
        Self { waiting: Semaphore::new(waiting_max), brief: Semaphore::new(BRIEF_MAX), follower }
    }

    pub(super) fn chosen_follower(&self) -> Option<NodeId> {
        self.follower().node
    }

    pub(super) fn follower(&self) -> MutexGuard<'_, Follower> {
        self.follower.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const BRIEF_MAX: usize = 32;
