//! Leader leases (Ongaro's thesis, section 6.4.1).
//!
//! A heartbeat asks for a lease of some duration. A node that grants it neither votes nor campaigns for that
//! long, even across a restart. While a quorum's grants last, no other leader can be elected.
//!
//! The duration is real time. Each side applies the drift bound of its own clock to it, so safety needs no
//! two configs to agree.

use std::time::Duration;

use quorate_core::Time;

use super::state::State;
use crate::types::config::Config;
use crate::types::identity::Identity;

/// The leases that this node has granted. Until they end it votes and campaigns only in a leadership
/// transfer.
#[derive(Clone, Debug)]
pub(crate) struct Grant {
    until: Time,
}

impl Grant {
    /// Assumes that the previous process granted a lease just before this one started.
    pub(super) fn recover(state: &State) -> Self {
        Self { until: state.now + Duration::from_millis(state.identity().lease_ms.into()) }
    }

    pub(super) fn in_force_until(&self, now: Time) -> Option<Time> {
        (now < self.until).then_some(self.until)
    }

    /// Grants a lease if this node's clock has a drift bound. Returns its duration in milliseconds, or zero.
    pub(super) fn extend(&mut self, state: &mut State, requested_ms: u32) -> u32 {
        // This node's clock may run fast, so it holds the grant for longer than it was asked to.
        let (granted_ms, hold) = match state.config.lease_drift_ppm {
            Some(drift) if requested_ms <= LEASE_MS_MAX => {
                (requested_ms, scale(requested_ms, MILLION + drift))
            }
            _ => (0, Duration::ZERO),
        };
        self.until = self.until.max(state.now + hold);
        // The stored duration covers the grants in force. It changes only when a config does.
        if self.until == state.now + hold {
            let lease_ms = millis(hold + Duration::from_nanos(999_999));
            state.set_identity(Identity { lease_ms, ..state.identity() });
        }
        granted_ms
    }
}

/// The lease duration that a leader's heartbeats ask for, in milliseconds.
pub(super) fn request_ms(config: &Config) -> u32 {
    config.lease_drift_ppm.map_or(0, |_| millis(config.election_timeout_min).min(LEASE_MS_MAX))
}

/// When a peer's grant ends on the leader's clock. It counts from the start of the heartbeat round.
pub(super) fn grant_expiry(state: &State, round: u64, granted_ms: u32) -> Option<Time> {
    if granted_ms == 0 {
        return None;
    }
    let drift = state.config.lease_drift_ppm?;
    let sent = Time::from_nanos(round).min(state.now);
    // The leader's clock may run slow, so it relies on less than was granted.
    Some(sent + scale(granted_ms.min(request_ms(&state.config)), MILLION - drift))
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
