//! Idle groups stop their timers (quiescence).
//!
//! The leader marks its last heartbeat, and a follower that holds the whole log stops its election timer. Any
//! call or message wakes a node. So does a change in a peer's liveness, which the links watch once for all
//! groups. Sleep only delays timeouts, so it cannot affect safety.

use quorate_core::{NodeId, Time};

use super::consensus::State;
use super::consensus::state::{Leadership, Progress};
use crate::types::envelope::{Control, Envelope, Pulse};
use crate::types::message::Payload;

#[derive(Clone, Debug, Default)]
pub(super) struct Sleep {
    /// When this node fell asleep.
    since: Option<Time>,
    /// The latest call or message, other than heartbeats and acknowledgements.
    active: Time,
    /// The peers whose process is not heard from.
    down: Vec<NodeId>,
}

/// Whether a follower that wakes also wakes its leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wake {
    Alone,
    AndTellLeader,
}

impl Sleep {
    pub(super) fn is_asleep(&self) -> bool {
        self.since.is_some()
    }

    /// Whether the last call is long enough ago to sleep.
    pub(super) fn is_idle(&self, state: &State) -> bool {
        // A shorter time would answer each `Wake` at once with another last heartbeat.
        let idle = state.config.sleep_after.map(|idle| idle.max(state.config.heartbeat_interval));
        idle.is_some_and(|idle| state.now.since(self.active) >= idle)
    }

    /// Notes activity. Returns when the node fell asleep, if it had.
    pub(super) fn wake(&mut self, now: Time) -> Option<Time> {
        self.active = now;
        self.since.take()
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        !self.down.contains(&node)
    }

    /// Records a peer's liveness. Returns whether that must wake this node.
    pub(super) fn liveness_changed(&mut self, state: &State, node: NodeId, is_up: bool) -> bool {
        self.down.retain(|down| *down != node);
        if !is_up {
            self.down.push(node);
        }
        state.leader() == Some(node)
            || state.leadership().is_some_and(|leadership| leadership.peer(node).is_some())
    }

    /// Sleeps if the group is idle and its peers are current. One that is down may lag: its return wakes the
    /// group.
    pub(super) fn try_as_leader(&mut self, state: &State, leadership: &Leadership) -> bool {
        // A peer's stop is the last activity, and leaves the peer reachable for a while. Only a later reply
        // shows that it runs.
        let has_replied = |peer: &Progress| peer.heard >= Some(self.active + state.config.heartbeat_interval);
        let is_done = |(node, peer): (&NodeId, &Progress)| {
            let is_current = peer.matched == state.log.commit()
                && peer.is_reachable(state)
                && has_replied(peer)
                && !peer.is_absent(state);
            state.is_member(*node) && (is_current || !self.is_up(*node))
        };
        // A peer that has just gone down still counts as reachable, so it must not complete the quorum.
        let store_if_up = |node| match leadership.peer(node) {
            Some(peer) if self.is_up(node) => peer.store,
            None if node == state.node() => Some(state.store()),
            _ => None,
        };
        let sleeps = self.is_idle(state)
            && leadership.peers().iter().all(is_done)
            && state.configuration().has_quorum(store_if_up);
        self.since = sleeps.then_some(state.now);
        sleeps
    }

    /// Sleeps too, or wakes the leader.
    pub(super) fn leader_fell_asleep(&mut self, state: &mut State, leader: NodeId, has_no_work: bool) {
        if has_no_work && self.is_up(leader) {
            self.since = Some(state.now);
        } else {
            state.send_control(leader, Control::Wake);
        }
    }

    /// Whether a sleeping leader has had a late reply from a peer that was down, or that has a new disk.
    pub(super) fn has_lagging_peer(&self, state: &State) -> bool {
        let lags =
            |(node, peer): (&NodeId, &Progress)| peer.matched != state.log.commit() && self.is_up(*node);
        self.is_asleep() && state.leadership().is_some_and(|leadership| leadership.peers().iter().any(lags))
    }
}

/// Whether a message only answers this node, and so does not wake it.
pub(super) fn is_reply(state: &State, envelope: &Envelope) -> bool {
    (envelope.is_control_reply() && state.is_leader())
        || matches!(
            current_payload(state, envelope),
            Some(Payload::HeartbeatReply { .. } | Payload::AppendAccepted { .. })
        )
}

pub(super) fn is_last_heartbeat(state: &State, envelope: &Envelope) -> bool {
    envelope.pulse() == Pulse::Last && current_payload(state, envelope).is_some()
}

fn current_payload<'a>(state: &State, envelope: &'a Envelope) -> Option<&'a Payload> {
    envelope.message().filter(|message| message.term == state.term()).map(|message| &message.payload)
}
