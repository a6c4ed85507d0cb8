//! A node that starts with data holds its calls until the leader has compared its state.
//!
//! The state may have diverged while no digest covered it. The wait ends without a verdict if the leader
//! leaves the requests unanswered, or if several rounds decide nothing. The heartbeats
//! drive it, so it needs no timer.

use quorate_core::Time;

use super::round::{Digest, patience};
use crate::engine::ReadLevel;
use crate::engine::consensus::State;
use crate::types::entry::Index;

#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Startup {
    /// The node has known no leader since this time.
    Leaderless(Time),
    CatchingUp,
    /// The log has caught up to this index.
    Applying(Index),
    Asking(Requests),
    /// A quorum has this digest at this index. The node compares its own, once that is computed.
    Computing(Index, Digest),
    #[default]
    Done,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Requests {
    /// The first request, or the leader's last sign of working on it.
    heard: Time,
    /// The leader's answers to other messages since then. They tell an ignored request from a lost one.
    reports: u8,
    next: Time,
    /// The rounds for which it has computed a digest. One that it has missed costs it nothing.
    rounds: u8,
}

impl Startup {
    /// Returns whether to ask the leader now. `applied` is `None` while the log catches up.
    pub(super) fn poll(&mut self, state: &State, is_compared: bool, applied: Option<Index>) -> bool {
        let now = state.now;
        let current = state.configuration();
        *self = match (*self, state.leader(), applied) {
            (Self::Computing(..), ..) | (Self::Leaderless(_), None, _) => *self,
            (_, None, _) => Self::Leaderless(now),
            (Self::Leaderless(_), _, None) => Self::CatchingUp,
            (Self::Leaderless(_) | Self::CatchingUp, _, Some(_)) => Self::Applying(state.log.commit()),
            _ => *self,
        };
        let requests = match *self {
            Self::Applying(index) if applied >= Some(index) => {
                Requests { heard: now, reports: 0, next: now, rounds: 0 }
            }
            Self::Asking(requests) if requests.next <= now => requests,
            _ => return false,
        };
        let other = |node| if node == state.node() { None } else { *current.voters.get(node)? };
        let can_be_outvoted = is_compared && (current.is_joint() || current.has_quorum(other));
        let is_ignored = now.since(requests.heard) >= patience(state) && requests.reports >= REPORTS_MIN;
        let asks = can_be_outvoted && !is_ignored && requests.rounds <= ROUNDS_MAX;
        let next = now + state.config.heartbeat_interval;
        *self = if asks { Self::Asking(Requests { next, ..requests }) } else { Self::Done };
        asks
    }

    /// A sequential read needs no leader, so it does not wait long for one.
    pub(super) fn holds_read(&self, state: &State, level: ReadLevel) -> bool {
        match (self, level) {
            (Self::Leaderless(since), ReadLevel::Sequential(_)) => state.now.since(*since) < patience(state),
            _ => !matches!(self, Self::Done),
        }
    }

    pub(super) fn leader_is_comparing(&mut self, now: Time) {
        if let Self::Asking(requests) = self {
            requests.heard = now;
            requests.reports = 0;
        }
    }

    pub(super) fn leader_reported(&mut self) {
        if let Self::Asking(requests) = self {
            requests.reports = requests.reports.saturating_add(1);
        }
    }

    pub(super) fn digest_begun(&mut self) {
        if let Self::Asking(requests) = self {
            requests.rounds = requests.rounds.saturating_add(1);
        }
    }
}

const REPORTS_MIN: u8 = 4;
const ROUNDS_MAX: u8 = 12;
