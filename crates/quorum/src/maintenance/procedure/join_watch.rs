//! Aborts a change whose joining node has gone silent.
//!
//! A change completes only once its joining nodes have caught up. Until then no other node can join, and each
//! operation needs a quorum of the new replicas too. So each member polls the joining nodes, and proposes the
//! abort if one of them misses too many polls in a row. A node whose disk has stalled answers no poll.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{NodeId, Time};

use super::run::AUTOMATIC;
use crate::replication::context::Ctx;
use crate::replication::membership::Membership;
use crate::replication::peers::Peers;
use crate::types::message::control::Control;

/// One member's watch over the joining nodes of one view.
#[derive(Clone, Debug)]
pub(super) struct JoinWatch {
    /// How many polls in a row each joining node has missed.
    missed: BTreeMap<NodeId, u32>,
    /// The nodes that have answered since the last poll.
    answered: BTreeSet<NodeId>,
    pub(super) poll_at: Time,
}

impl JoinWatch {
    /// Returns `None` unless this node is a member, and a procedure is adding nodes. A joint view without a
    /// plan belongs to the application that submitted it.
    pub(super) fn of_current_view(cx: &Ctx) -> Option<Self> {
        if cx.plan.is_none() || !cx.is_member() {
            return None;
        }
        let joining = cx.view.nodes().into_iter().filter(|node| !cx.view.is_member(*node));
        let missed = BTreeMap::from_iter(joining.map(|node| (node, 0)));
        if missed.is_empty() {
            return None;
        }
        Some(Self { missed, answered: BTreeSet::new(), poll_at: cx.now })
    }

    pub(super) fn reported(&mut self, cx: &Ctx, from: NodeId) {
        if cx.view.member(from).is_some() {
            self.answered.insert(from);
        }
    }

    pub(super) fn wake(&mut self, cx: &mut Ctx, peers: &Peers, membership: &mut Membership) {
        if self.poll_at > cx.now {
            return;
        }
        self.poll_at = cx.now + cx.config.resend_after.saturating_mul(POLL_INTERVALS);
        let answered = std::mem::take(&mut self.answered);
        // A member that is cut off itself learns nothing from silence.
        let members_heard = answered.iter().filter(|node| cx.view.is_member(**node)).count();
        let hears_majority = members_heard > cx.view.members.len() / 2;
        for (node, missed) in &mut self.missed {
            if answered.contains(node) {
                *missed = 0;
            } else if hears_majority {
                *missed = missed.saturating_add(1);
            }
        }
        if hears_majority && self.missed.values().any(|missed| *missed >= MISSED_MAX) {
            let abort = cx.view.abort();
            membership.agreement.propose(cx, peers, abort.into());
        }

        // The members are polled only while a joining node is silent.
        let is_any_silent = self.missed.keys().any(|node| !answered.contains(node));
        let polled = if is_any_silent { cx.view.nodes() } else { self.missed.keys().copied().collect() };
        for node in polled {
            cx.send_control(node, Control::Poll { token: AUTOMATIC, repairs: false });
        }
    }
}

/// Whether the members may have aborted this node's join for its silence, given when it last answered a poll.
pub(crate) fn was_silent(cx: &Ctx, polled: Option<Time>) -> bool {
    let patience = cx.config.resend_after.saturating_mul(POLL_INTERVALS * MISSED_MAX / 2);
    polled.is_none_or(|polled| cx.now.since(polled) >= patience)
}

/// The time between two polls, in resend intervals.
const POLL_INTERVALS: u32 = 10;
/// Half a minute by default, which outlasts an ordinary restart.
const MISSED_MAX: u32 = 30;
