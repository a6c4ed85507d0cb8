//! Keeps a node from storing a write that it knows it cannot finish.
//!
//! A failed write is not rolled back, so it can take effect much later. A write that was never sent is simply
//! not done.

use quorate_core::NodeId;

use super::Coordinator;
use super::pending::{Pending, Phase};
use crate::replication::context::{ClockCheck, Ctx};
use crate::types::error::Error;
use crate::types::keyspace::Manner;
use crate::types::tally::Tally;

impl Coordinator {
    /// Returns a last-writer-wins write if this node may timestamp it now. Otherwise the write waits or
    /// fails.
    pub(super) fn admit_timestamp(&mut self, cx: &mut Ctx, pending: Box<Pending>) -> Option<Box<Pending>> {
        match cx.clock_check {
            ClockCheck::Agrees => return self.admit_write(cx, pending),
            // Even a write that needs no peer waits for a peer's clock. With a timestamp from the future, it
            // would hide the writes that the other nodes take meanwhile.
            ClockCheck::Unknown | ClockCheck::Pending => self.await_peers(cx, pending),
            // An earlier timestamp of this write has been sent.
            ClockCheck::Ahead(_) | ClockCheck::Behind(_) if pending.maybe_written => {
                self.give_up(cx, pending)
            }
            ClockCheck::Ahead(drift) => {
                self.finish(cx, pending, Err(Error::WrongClock { drift, is_ahead: true }))
            }
            ClockCheck::Behind(drift) => {
                self.finish(cx, pending, Err(Error::WrongClock { drift, is_ahead: false }))
            }
        }
        None
    }

    /// Returns a write unless its level needs replicas that are unreachable. The write then waits for them.
    pub(super) fn admit_write(&mut self, cx: &mut Ctx, pending: Box<Pending>) -> Option<Box<Pending>> {
        if cx.unconfirmed.is_empty()
            || pending.sloppy.is_some()
            || pending.can_meet_level(cx, |node| !cx.is_unreachable(node))
        {
            return Some(pending);
        }
        self.await_peers(cx, pending);
        None
    }

    fn await_peers(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        for replica in pending.owners.all() {
            if replica.node != cx.config.node && cx.clock_check != ClockCheck::Pending {
                cx.probe(replica.node);
            }
        }
        pending.phase = Phase::Pause { until: cx.now + cx.config.handshake_wait() / 5 };
        self.put(pending);
    }
}

impl Pending {
    /// Whether a write has the replicas for its level, and waits for more peers to confirm this node's clock.
    pub(super) fn awaits_only_clock(&self, cx: &Ctx) -> bool {
        let is_paused = self.manner == Manner::LastWriter && matches!(self.phase, Phase::Pause { .. });
        let is_up = |node| cx.peer_clocks.contains_key(&node) && cx.silence(node).is_zero();
        is_paused
            && cx.clock_check != ClockCheck::Agrees
            && self.can_meet_level(cx, |node| node == cx.config.node || is_up(node))
    }

    pub(super) fn can_meet_level(&self, cx: &Ctx, answers: impl Fn(NodeId) -> bool) -> bool {
        let tally = Tally::new(&self.owners, self.level, cx.zone(), cx.epoch, 0);
        tally.sized_for(&cx.view, cx.next_replicas()).shortfall(answers).is_none()
    }
}
