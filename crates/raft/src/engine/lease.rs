//! Leader leases (Ongaro's thesis, section 6.4.1).
//!
//! A heartbeat asks for a lease of some duration. A node that grants it neither votes nor campaigns for that
//! long, even across a restart. While a quorum's grants last, no other leader can be elected.
//!
//! The duration is real time. Each side applies the drift bound of its own clock to it, so safety needs no
//! two configs to agree.

use std::time::Duration;

use quorate_core::{NodeId, Time};

use super::{Engine, EngineOutput, Role};
use crate::envelope::{Contents, Envelope};
use crate::identity::Identity;
use crate::message::Payload;

impl Engine {
    /// When this node's leader lease ends, or `None` if it holds none. The time may have passed.
    ///
    /// Before then, a [`ReadLevel::Lease`](super::ReadLevel::Lease) read on this node sends no message.
    pub fn lease_expiry(&self) -> Option<Time> {
        let Role::Leader(leader) = &self.role else { return None };
        if self.config.lease_drift_ppm.is_none() || self.commit < leader.lease_from {
            return None;
        }
        let expiry = self.quorum_value(u64::MAX, |peer| peer.lease_expiry.as_nanos());
        (expiry > 0).then_some(Time::from_nanos(expiry))
    }

    pub(super) fn holds_lease(&self) -> bool {
        self.lease_expiry().is_some_and(|expiry| self.now < expiry)
    }

    /// The lease duration that this node's heartbeats ask for, in milliseconds.
    pub(super) fn lease_request_ms(&self) -> u32 {
        self.config.lease_drift_ppm.map_or(0, |_| millis(self.config.election_timeout_min).min(LEASE_MS_MAX))
    }

    /// With leases, a heartbeat round's number is the time at which it began, so a reply dates its grant.
    /// Any earlier time is safe too.
    pub(super) fn date_round(&mut self) {
        if let (Role::Leader(leader), Some(_)) = (&mut self.role, self.config.lease_drift_ppm) {
            leader.round = leader.round.max(self.now.as_nanos());
        }
    }

    /// Answers a heartbeat, and grants the lease that it asks for if this node's clock has a drift bound.
    pub(super) fn answer_heartbeat(&mut self, leader: NodeId, round: u64, requested_ms: u32) {
        let (granted_ms, hold) = match self.config.lease_drift_ppm {
            Some(drift) if requested_ms <= LEASE_MS_MAX => {
                (requested_ms, scale(requested_ms, MILLION + drift))
            }
            _ => (0, Duration::ZERO),
        };
        self.lease_granted_until = self.lease_granted_until.max(self.now + hold);
        // The stored duration covers the grants in force. It changes only when a config does.
        if self.lease_granted_until == self.now + hold {
            let lease_ms = millis(hold + Duration::from_nanos(999_999));
            self.set_identity(Identity { lease_ms, ..self.identity });
        }
        let mut reply =
            self.outgoing(leader, Payload::HeartbeatReply { round, last: self.log.last() }, false);
        if let EngineOutput::Send { envelope: Envelope(Contents::Raft(Some(header), _)), .. } = &mut reply {
            header.lease_ms = granted_ms;
        }
        self.outbox.promise_hard_state(reply);
    }

    /// Counts a peer's grant from the time at which its heartbeat was sent.
    pub(super) fn lease_granted(&mut self, from: NodeId, round: u64, granted_ms: u32) {
        let Some(drift) = self.config.lease_drift_ppm.filter(|_| granted_ms > 0) else { return };
        let sent = Time::from_nanos(round).min(self.now);
        let expiry = sent + scale(granted_ms.min(self.lease_request_ms()), MILLION - drift);
        if let Some(peer) = self.peer(from) {
            peer.lease_expiry = peer.lease_expiry.max(expiry);
        }
    }

    /// Whether a leader may be relying on this node not to vote.
    pub(super) fn has_granted_lease(&self) -> bool {
        self.now < self.lease_granted_until
    }
}

fn scale(millis: u32, millionths: u32) -> Duration {
    Duration::from_nanos(u64::from(millis) * u64::from(millionths))
}

fn millis(duration: Duration) -> u32 {
    duration.as_millis().try_into().unwrap_or(u32::MAX)
}

/// Limits how long a leader with a wrong config can delay an election.
const LEASE_MS_MAX: u32 = 60_000;
const MILLION: u32 = 1_000_000;
