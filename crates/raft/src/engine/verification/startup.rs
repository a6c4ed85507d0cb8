//! With quarantine, a node that starts with data holds its calls until the leader has compared its state.
//!
//! The state may have diverged while no digest covered it. The wait is bounded, because a leader of release 0.1.2 does not
//! answer and a digest can be slow. The heartbeats drive it, so it needs no timer.

use quorate_core::Time;

use super::is_enforced;
use crate::engine::state::State;

#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Startup {
    CatchingUp,
    Asked {
        since: Time,
        next: Time,
    },
    #[default]
    Done,
}

impl Startup {
    /// Ends a wait that is overdue or pointless. Returns whether to ask the leader now.
    pub(super) fn poll(&mut self, state: &State, is_current: bool) -> bool {
        let (now, config) = (state.now, &state.config);
        let since = match *self {
            Self::Asked { since, next } if next <= now => since,
            Self::CatchingUp if is_current => now,
            _ => return false,
        };
        let can_be_outvoted = state.configuration().has_quorum(|node| {
            state.configuration().voters.get(node).copied().flatten().filter(|_| node != state.node())
        }) || !state.configuration().outgoing.is_empty();
        let asks = can_be_outvoted
            && is_enforced(state)
            && now.since(since) < config.read_timeout.min(config.proposal_timeout) / 2;
        *self = if asks { Self::Asked { since, next: now + config.heartbeat_interval } } else { Self::Done };
        asks
    }
}
