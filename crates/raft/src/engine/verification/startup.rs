//! With quarantine, a node that starts with data holds its calls until the leader has compared its state.
//!
//! The state may have diverged while no digest covered it. The wait ends without a verdict if the leader is silent, as one of
//! release 0.1.2 is, or if several rounds decide nothing. The heartbeats drive it, so it needs no timer.

use std::time::Duration;

use quorate_core::Time;

use super::is_enforced;
use crate::engine::state::State;
use crate::entry::Index;

#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Startup {
    CatchingUp,
    /// The log has caught up to this index.
    Applying(Index),
    Asking {
        /// The first request, or the leader's last sign of working on it.
        heard: Time,
        next: Time,
        rounds: u8,
    },
    #[default]
    Done,
}

impl Startup {
    /// Returns whether to ask the leader now. `applied` is `None` while the log catches up.
    pub(super) fn poll(&mut self, state: &State, applied: Option<Index>) -> bool {
        if state.leader().is_none() {
            *self = Self::CatchingUp;
        } else if matches!(self, Self::CatchingUp) && applied.is_some() {
            *self = Self::Applying(state.log.commit());
        }
        let (now, current) = (state.now, state.configuration());
        let (heard, rounds) = match *self {
            Self::Applying(index) if applied >= Some(index) => (now, 0),
            Self::Asking { heard, next, rounds } if next <= now => (heard, rounds),
            _ => return false,
        };
        let other = |node| current.voters.get(node).copied().flatten().filter(|_| node != state.node());
        let asks = (current.is_joint() || current.has_quorum(other))
            && is_enforced(state)
            && now.since(heard) < patience(state)
            && rounds <= ROUNDS_MAX;
        let next = now + state.config.heartbeat_interval;
        *self = if asks { Self::Asking { heard, next, rounds } } else { Self::Done };
        asks
    }

    pub(super) fn leader_is_comparing(&mut self, now: Time) {
        if let Self::Asking { heard, .. } = self {
            *heard = now;
        }
    }

    pub(super) fn round_began(&mut self) {
        if let Self::Asking { rounds, .. } = self {
            *rounds = rounds.saturating_add(1);
        }
    }
}

/// How long to wait for a node that may never answer. A call that is held meanwhile can still succeed.
pub(super) fn patience(state: &State) -> Duration {
    state.config.read_timeout.min(state.config.proposal_timeout) / 2
}

const ROUNDS_MAX: u8 = 12;
