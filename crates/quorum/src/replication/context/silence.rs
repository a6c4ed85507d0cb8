//! Tracks which peers have stopped answering, so that they are asked last without a failure detector.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_storage::io::Urgency;

use super::Ctx;
use crate::types::message::Body;

impl Ctx {
    /// Notes that a peer was sent something that it would answer.
    pub(crate) fn expect_answer(&mut self, peer: NodeId) {
        if self.view.member(peer).is_some() {
            self.unanswered.entry(peer).or_insert(self.now);
        }
    }

    /// Notes that a message has come from a peer.
    pub(crate) fn heard_from(&mut self, peer: NodeId) {
        self.unanswered.remove(&peer);
    }

    /// How long a peer has sent nothing although it was asked. Zero until its answer is overdue.
    pub(crate) fn silence(&self, peer: NodeId) -> Duration {
        let waited = self.unanswered.get(&peer).map_or(Duration::ZERO, |asked| self.now.since(*asked));
        if waited >= self.config.resend_after { waited } else { Duration::ZERO }
    }

    /// Whether a peer has failed the driver's last probe, and has long sent nothing although it was asked.
    pub(crate) fn is_unreachable(&self, peer: NodeId) -> bool {
        self.unconfirmed.contains(&peer) && self.silence(peer) >= UNREACHABLE_AFTER
    }

    /// Sends a question that a running peer answers without its storage. It starts a handshake
    /// if there was none.
    pub(crate) fn probe(&mut self, peer: NodeId) {
        self.send(peer, Body::Standing { filled: 0, asks: true }, Urgency::Normal);
        self.expect_answer(peer);
    }
}

/// It allows for a few lost probes.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);
