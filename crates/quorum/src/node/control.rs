//! The operator's inputs, and the messages of membership changes.

use quorate_core::{NodeId, StoreId};
use quorate_storage::io::Urgency;

use super::Node;
use crate::maintenance::state_transfer::send_losses;
use crate::replication::context::standing::Leftovers;
use crate::replication::membership::{caught_up, roster};
use crate::types::message::Epoch;
use crate::types::message::control::{Control, Report};

impl Node {
    /// Tells the node the [length of its hint queue](crate::hints::HintQueue::len). Call it about as often as
    /// [`HintQueue::due`](crate::hints::HintQueue::due).
    pub fn report_hints(&mut self, queued: usize) {
        self.handoff.set_queued(queued);
    }

    /// Stops waiting for a member, because the operator accepts the loss of its data.
    pub(super) fn forsake(&mut self, node: NodeId) {
        self.procedures.forsake(node);
        if node == self.cx.config.node || !self.cx.view.is_member(node) {
            return;
        }
        // The handshakes may yet show the loss that the call is about.
        if self.peers.is_starting() {
            self.forsaken_early.retain(|other| *other != node);
            return self.forsaken_early.push(node);
        }
        self.cx.accept_loss(node);
        for peer in self.cx.peers() {
            send_losses(&mut self.cx, peer);
        }
        self.loss_accepted();
    }

    fn loss_accepted(&mut self) {
        self.transfer.loss_accepted();
        if !self.cx.forsaken_for(self.cx.config.node).is_empty() {
            self.keep_records();
        }
    }

    pub(super) fn control_received(&mut self, from: NodeId, store: StoreId, epoch: Epoch, control: Control) {
        let Self { cx, peers, membership, .. } = self;
        // A node that has yet to join has a roster of its own, which does not matter to a poll.
        let roster = if control.is_voting() { epoch.roster } else { cx.epoch.roster };
        let epoch = Epoch { roster, ..epoch };
        match control {
            Control::View(value) => self.view_received(from, value),
            Control::Seek(address) => {
                peers.addresses.learn(cx, from, &address);
                // A restored cluster also waits for its members, but an empty one must not pass for complete
                // there.
                let is_forming = cx.standing.is_bootstrapping
                    && peers.origin == Default::default()
                    && cx.layout.used().is_empty();
                let found = Control::Found(cx.planned_view(), peers.addresses.of_view(cx), is_forming);
                cx.send_now(from, found.into(), Urgency::Normal);
            }
            Control::Found(..) => {}
            Control::Losses(losses) => {
                if cx.merge_losses(losses) {
                    self.loss_accepted();
                }
            }
            _ if !cx.accepts_epoch(from, epoch) => {}
            // Only a member's registered store may vote.
            _ if control.is_voting() && !roster::recognise(cx, from, store, None) => {}
            Control::Propose { ballot, value } => membership.agreement.proposed(cx, from, ballot, value),
            Control::Vote { ballot, votes } => {
                membership.agreement.voted(cx, peers, from, ballot, votes);
                self.complete_views();
            }
            // No change that needs this node begins without its report, and its own join is aborted.
            Control::Poll { .. } if cx.backlog.is_stalled => {}
            Control::Poll { .. }
                if self.may_stop && cx.view.next.is_none() && cx.view.member(cx.config.node).is_some() => {}
            Control::Poll { token, repairs } => self.report(from, token, repairs),
            Control::Report(report) => self.procedures.reported(cx, from, report),
        }
    }

    /// Tells this node's procedures of a poll, and returns the peers that its autopilot hears.
    fn note_poll(&mut self, token: u64) -> Vec<NodeId> {
        {
            self.procedures.polled = Some(self.cx.now);
            if let Some(autopilot) = &mut self.procedures.autopilot {
                autopilot.polled(&self.cx, token);
                return autopilot.live_peers(&self.cx);
            }
        }
        Vec::new()
    }

    /// Answers a procedure's poll. With `repairs`, the first poll of a token also starts a repair.
    fn report(&mut self, to: NodeId, token: u64, repairs: bool) {
        let live = self.note_poll(token);
        let lacks = self.lacks(true);
        let hints = self.handoff.queued();
        let is_regaining_vote = self.membership.agreement.is_regaining_vote(&self.cx);
        let cx = &mut self.cx;
        // The caller may be adding a node whose address it lacks.
        if cx.view.member(to).is_none() && self.peers.addresses.outsiders(cx, to).next().is_some() {
            self.peers.greet(cx, to);
        }
        let repair = &mut self.maintenance.repair;
        if repairs && self.transfer.request_repair(token) {
            repair.verify(cx);
        }
        let skipped = self.transfer.repaired(token);
        let is_intact = repair.is_clean() && !self.sweep.is_active();
        let failed = repair.unrepairable();
        // `None` while the repair is still running.
        let unrepairable = match skipped {
            Some(skipped) if is_intact || !failed.is_empty() => Some([skipped, &failed].concat()),
            _ => None,
        };
        let is_listed = cx.view.member(cx.config.node).is_some();
        let report = Report {
            token,
            is_caught_up: caught_up(cx) >= cx.view.epoch && !is_regaining_vote,
            is_drained: cx.standing.leftovers == Leftovers::Nothing && hints == Some(0),
            is_repaired: unrepairable.as_ref().is_some_and(Vec::is_empty),
            work: cx.pages
                + if repairs { self.sweep.pages } else { 0 }
                + if is_listed { 0 } else { hints.unwrap_or(0) as u64 },
            transferred: cx.counts.transferred,
            lacks,
            lost: self.transfer.lost.recent(cx),
            unrepairable: unrepairable.unwrap_or_default(),
            live,
        };
        cx.send_when_durable(0, to, Control::Report(report));
    }
}
