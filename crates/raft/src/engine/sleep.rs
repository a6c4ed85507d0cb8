//! Idle groups stop their timers (quiescence).
//!
//! The leader marks its last heartbeat, and a follower that holds the whole log stops its election timer. Any call
//! or message wakes a node. So does a change in a peer's liveness, which the links watch once for all groups. Sleep
//! only delays timeouts, so it cannot affect safety.

use quorate_core::{NodeId, Time};

use super::progress::Progress;
use super::{Engine, Role};
use crate::envelope::{Control, Envelope, Pulse};
use crate::message::Payload;

#[derive(Clone, Debug, Default)]
pub(super) struct Sleep {
    /// When this node fell asleep.
    since: Option<Time>,
    /// The latest call or message, other than heartbeats and acknowledgements.
    active: Time,
    /// The peers whose process is not heard from.
    down: Vec<NodeId>,
    /// The mark for the heartbeats, or the reply, being sent now.
    pub(super) pulse: Pulse,
}

impl Engine {
    /// Whether the node has stopped its timers; see [`Config::sleep_after`](crate::Config::sleep_after).
    pub fn is_asleep(&self) -> bool {
        self.sleep.since.is_some()
    }

    /// Sends the heartbeats of the timer. If the group is idle, they are the last.
    pub(super) fn send_periodic_heartbeats(&mut self) {
        if self.config.sleep_after.is_some() {
            let sleeps = self.is_idle() && self.is_settled();
            self.sleep.since = sleeps.then_some(self.now);
            self.sleep.pulse = if sleeps { Pulse::Last } else { Pulse::Periodic };
        }
        self.broadcast_heartbeat();
        self.sleep.pulse = Pulse::None;
    }

    /// Whether the last call is long enough ago to sleep.
    pub(super) fn is_idle(&self) -> bool {
        // A shorter time would answer each `Wake` at once with another last heartbeat.
        let idle = self.config.sleep_after.map(|idle| idle.max(self.config.heartbeat_interval));
        idle.is_some_and(|idle| self.now.since(self.sleep.active) >= idle)
    }

    /// Whether the leader has nothing to do. A peer that is down may lag, because its return wakes the group.
    fn is_settled(&self) -> bool {
        let (Role::Leader(leader), configuration) = (&self.role, self.configuration()) else { return false };
        let is_done = |(node, peer): (&NodeId, &Progress)| {
            let is_current = peer.matched == self.commit && self.is_reachable(peer);
            configuration.members.contains_key(node) && (is_current || self.sleep.down.contains(node))
        };
        self.has_no_work()
            && !configuration.is_format_1()
            && leader.handover.is_none()
            && leader.reading.is_none()
            && !self.is_verifying()
            && !self.has_membership_work()
            && leader.peers.iter().all(is_done)
            && self.quorum_value(1, |peer| self.is_reachable(peer).into()) == 1
    }

    fn has_no_work(&self) -> bool {
        let calls = [self.proposals.deadline(), self.reads.deadline(), self.admin.deadline()];
        calls == [None; 3]
            && !self.is_converting()
            && self.commit == self.log.last()
            && self.log.stable() == self.commit
    }

    /// Handles a peer's message, and sleeps or wakes accordingly.
    pub(super) fn receive(&mut self, from: NodeId, envelope: Envelope) {
        let (pulse, term) = (envelope.pulse(), self.hard.term);
        let payload =
            envelope.message().filter(|message| message.term == term).map(|message| &message.payload);
        let is_reply = (envelope.is_control_reply() && matches!(self.role, Role::Leader(_)))
            || matches!(payload, Some(Payload::HeartbeatReply { .. } | Payload::AppendAccepted { .. }));
        let is_last = pulse == Pulse::Last && payload.is_some();
        if !is_reply {
            self.wake(self.leader != Some(from));
        }
        self.sleep.pulse = pulse.min(Pulse::Periodic);
        self.envelope_received(from, envelope);
        self.sleep.pulse = Pulse::None;
        if is_last && self.leader == Some(from) {
            if self.has_no_work() && !self.sleep.down.contains(&from) {
                self.sleep.since = Some(self.now);
            } else {
                self.send_control(from, Control::Wake);
            }
        } else if self.is_asleep() && matches!(self.role, Role::Leader(_)) && !self.log_is_everywhere() {
            self.wake(false);
        }
    }

    /// False after a late reply from a peer that was down, or that has a new disk.
    fn log_is_everywhere(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        leader.peers.iter().all(|(node, peer)| peer.matched == self.commit || self.sleep.down.contains(node))
    }

    pub(super) fn liveness_changed(&mut self, node: NodeId, is_up: bool) {
        self.sleep.down.retain(|down| *down != node);
        if !is_up {
            self.sleep.down.push(node);
        }
        if self.leader == Some(node) || self.peer(node).is_some() {
            self.wake(false);
        }
    }

    /// Restarts the timers, as if the peers that are up had just been heard from.
    pub(super) fn wake(&mut self, tell_leader: bool) {
        let now = self.now;
        self.sleep.active = now;
        let Some(since) = self.sleep.since.take() else { return };
        self.hello_deadline = now + self.config.election_timeout_min;
        self.poll_profiles();
        if let Role::Leader(leader) = &mut self.role {
            (leader.heartbeat_deadline, leader.quorum_deadline) =
                (now, now + self.config.election_timeout_max);
            for (_, peer) in leader.peers.iter_mut().filter(|(node, _)| !self.sleep.down.contains(node)) {
                peer.heard = peer.heard.map(|heard| now.min(heard + now.since(since)));
            }
        } else if let Some(leader) = self.leader {
            self.reset_election_deadline();
            if !self.sleep.down.contains(&leader) {
                self.leader_heard = Some(now);
            }
            if tell_leader {
                self.send_control(leader, Control::Wake);
            }
        }
    }
}
