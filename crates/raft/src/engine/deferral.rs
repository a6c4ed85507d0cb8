//! Which inputs can wait for the driver's next turn. With many busy groups, a turn costs more than its work,
//! because the group's state has left the processor's cache.

use quorate_core::NodeId;

use super::{Engine, Input, RoleKind};
use crate::storage::WriteId;
use crate::types::envelope::Envelope;
use crate::types::message::Payload;

impl Engine {
    /// A key for [`is_deferred`]: flags, and above them the commit index. The node must be available and
    /// awake.
    pub(crate) fn deferral_key(&self) -> u64 {
        let state = &self.state;
        let commit = self.state.log.commit();
        let applied = self.consensus.applying.is_restored()
            && self.consensus.applying.dispatched() == commit
            && !self.parts.proposals.has_held();
        // Until the last entry is committed, a message is sure to follow and to bring the status up to date.
        let mut persisted =
            (commit..state.log.last()).contains(&state.log.stable()) && !state.outbox.holds_outputs();
        let mut accepted = false;
        if let Some(leadership) = state.leadership() {
            let is_plain = self.is_membership_settled() && self.parts.admin.deadline().is_none();
            let peers = leadership.peers().values();
            // If it is no more than one voter of a majority, the leader's own write commits nothing.
            persisted &= is_plain
                && state.configuration().voters.len() > 1
                && peers.clone().all(|peer| peer.matched <= commit);
            accepted = is_plain
                && state.config.piggyback_commits
                && peers.clone().all(|peer| peer.awaits_nothing(state));
        } else {
            persisted &= state.role() == RoleKind::Follower && state.log.stable() > 0;
        }
        let flag = |bit: u64, is_set: bool| if is_set { bit } else { 0 };
        (commit << FLAG_BITS) | flag(APPLIED, applied) | flag(PERSISTED, persisted) | flag(ACCEPTED, accepted)
    }

    /// Takes the follower's acknowledgement of this write, if nothing else waits for the disk. The caller may
    /// send it once the write is durable, without a turn.
    pub(crate) fn take_acknowledgement(&mut self, write: WriteId) -> Option<(NodeId, Envelope)> {
        if self.state.is_stopped() { None } else { self.state.outbox.take_acknowledgement(write.sequence) }
    }
}

/// Whether the input would cause no output in the state that gave `key`.
pub(crate) fn is_deferred(input: &Input, key: u64) -> bool {
    match input {
        Input::Applied(_) => key & APPLIED != 0,
        Input::Persisted(_) => key & PERSISTED != 0,
        Input::Received { envelope, .. } if key & ACCEPTED != 0 => matches!(
            envelope.message().map(|message| &message.payload),
            Some(Payload::AppendAccepted { matched }) if *matched <= key >> FLAG_BITS
        ),
        _ => false,
    }
}

/// `Input::Applied` can wait.
const APPLIED: u64 = 1;
/// `Input::Persisted` can wait.
const PERSISTED: u64 = 2;
/// An acknowledgement of committed entries can wait.
const ACCEPTED: u64 = 4;
const FLAG_BITS: u32 = 3;
