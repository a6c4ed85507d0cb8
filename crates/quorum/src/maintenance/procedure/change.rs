//! The steps of a membership change.

use quorate_core::NodeId;

use super::run::{AUTOMATIC, Run, Step};
use crate::replication::context::Ctx;
use crate::replication::membership::Membership;
use crate::replication::membership::agreement::renumbered;
use crate::replication::peers::Peers;
use crate::types::procedure::{MemberChange, Phase, ProcedureError};
use crate::types::view::{Member, Plan, PlannedView, View};

impl Run {
    /// Compares the current view with the change's goal, and takes the next step:
    ///
    /// 1. Once the nodes of the new view answer, propose the joint view. Another change in progress ends
    ///    first, or is amended.
    /// 2. Wait until the new members have caught up, and the members have agreed on the view that completes
    ///    the change.
    /// 3. Wait until the removed nodes have handed over their records and hints.
    pub(super) fn change(
        &mut self,
        cx: &mut Ctx,
        peers: &Peers,
        membership: &mut Membership,
        change: &MemberChange,
    ) -> Result<Step, ProcedureError> {
        if let Some(node) = self.unknown_node(cx, change) {
            // A node that has missed a view may not know the newest member, so the others get some time to
            // tell it.
            let unconfirmed = self.unconfirmed(cx);
            if unconfirmed.is_empty()
                || cx.now.since(self.started) >= cx.config.resend_after.saturating_mul(DEAD_INTERVALS)
            {
                return Err(ProcedureError::UnknownNode { node, members: cx.view.nodes() });
            }
            return Ok(Step::Wait(Phase::Connecting, unconfirmed));
        }
        let target = cx.completed_view();
        let (members, replicas) = change.apply(&target)?;
        let is_met = members == target.members && replicas == target.replicas;
        if self.has_begun && !is_met {
            return Err(ProcedureError::Superseded);
        }
        // A rival view would keep its nodes out of the change.
        let named = change.joining().chain(change.leaving());
        if cx.view.nodes().into_iter().chain(named).any(|node| peers.is_rival(cx, node)) {
            return Ok(self.propose(cx, peers, membership, renumbered(cx.planned_view())));
        }
        let is_joint = cx.view.next.is_some();
        let lost = lost(cx, change, &members);
        let adds_lost = is_joint && lost.len() > cx.plan.as_ref().map_or(0, |plan| plan.lost.len());
        if is_met && !is_joint {
            self.has_begun = self.has_acted;
            return Ok(self.drain(cx, change));
        }
        let behind = self.behind(nodes(&target.members), |report| report.is_caught_up);
        if is_met && !adds_lost {
            // A change without a plan needs its completion to be submitted.
            self.has_begun = cx.plan.is_some();
            self.has_acted = true;
            let _ = membership.submit(cx, target);
            return Ok(match behind.is_empty() {
                true => Step::Wait(Phase::Agreeing, membership.agreement.silent(cx)),
                false => Step::Wait(Phase::Transferring, behind),
            });
        }
        let value = next_view(cx, members, Plan { replicas, lost });
        let validity = View { replicas, ..value.view.clone() }.validate();
        // A member that returns during its removal keeps its place.
        let returns = self.token == AUTOMATIC && change.joining().any(|node| cx.view.is_member(node));
        // The change in progress may be waiting for a node that this one removes, so it is amended.
        let amends = adds_lost || returns || change.leaving().any(|node| target.is_member(node));
        if is_joint && (!amends || validity.is_err()) {
            return Ok(Step::Wait(Phase::Queued, behind));
        }
        // A node that has missed a view would judge by the wrong members.
        let unconfirmed = self.unconfirmed(cx);
        if let Err(error) = validity {
            let is_sure = unconfirmed.is_empty() || !(1..=View::REPLICAS_MAX).contains(&replicas);
            return match is_sure {
                true => Err(ProcedureError::Invalid(error)),
                false => Ok(Step::Wait(Phase::Connecting, unconfirmed)),
            };
        }
        let absent = self.absent(cx, peers, value.view.next.as_deref().map_or(Vec::new(), nodes))?;
        if !absent.is_empty() {
            return Ok(Step::Wait(Phase::Connecting, absent));
        }
        Ok(self.propose(cx, peers, membership, value))
    }

    /// A node to remove that is not known to have been a member. The roster keeps the stores of former
    /// members.
    fn unknown_node(&mut self, cx: &Ctx, change: &MemberChange) -> Option<NodeId> {
        if self.knows_all_leaving {
            return None;
        }
        let unknown =
            change.leaving().find(|node| cx.view.member(*node).is_none() && cx.roster.known(*node).is_none());
        self.knows_all_leaving = unknown.is_none();
        unknown
    }

    fn propose(
        &mut self,
        cx: &mut Ctx,
        peers: &Peers,
        membership: &mut Membership,
        value: PlannedView,
    ) -> Step {
        self.has_acted = true;
        membership.agreement.propose(cx, peers, value);
        Step::Wait(Phase::Agreeing, membership.agreement.silent(cx))
    }

    /// The members that have not confirmed the current view, unless a majority has.
    fn unconfirmed(&self, cx: &Ctx) -> Vec<NodeId> {
        let missing = self.behind(nodes(&cx.view.members), |_| true);
        if missing.len() * 2 < cx.view.members.len() { Vec::new() } else { missing }
    }

    /// Waits until the view is established, the added nodes serve, and the removed ones hold nothing.
    fn drain(&self, cx: &Ctx, change: &MemberChange) -> Step {
        let unconfirmed = self.unconfirmed(cx);
        let behind = self.behind(change.joining(), |report| report.is_caught_up);
        let undrained =
            change.leaving().filter(|node| self.reports.get(node).is_none_or(|it| !it.is_drained));
        let (lost, mut undrained): (Vec<_>, Vec<_>) =
            undrained.partition(|node| change.lost.contains(node) && !self.heard.contains_key(node));
        let silent = self.silent(cx, undrained.iter().copied(), DEAD_INTERVALS);
        undrained.retain(|node| !silent.contains(node));
        if !unconfirmed.is_empty() {
            Step::Wait(Phase::Connecting, unconfirmed)
        } else if !behind.is_empty() {
            Step::Wait(Phase::Transferring, behind)
        } else if !undrained.is_empty() {
            Step::Wait(Phase::Draining, undrained)
        } else {
            Step::Done([lost, silent].concat())
        }
    }
}

/// The view that begins a change, or that amends the one in progress.
fn next_view(cx: &Ctx, members: Vec<Member>, plan: Plan) -> PlannedView {
    if members == cx.view.members && plan.replicas == cx.view.replicas {
        return cx.view.abort().into();
    }
    // The very next epoch is left to joint views that are adopted without agreement.
    let mut view = cx.view.joint(members);
    view.epoch += u64::from(cx.view.next.is_none());
    PlannedView { view, plan: Some(plan) }
}

/// The current members that this change or the one in progress gives up.
fn lost(cx: &Ctx, change: &MemberChange, next: &[Member]) -> Vec<NodeId> {
    let planned = cx.plan.as_ref().map_or(&[][..], |plan| &plan.lost);
    let is_lost = |node: &NodeId| {
        (change.lost.contains(node) || planned.contains(node))
            && next.iter().all(|member| member.node != *node)
    };
    nodes(&cx.view.members).into_iter().filter(is_lost).collect()
}

fn nodes(members: &[Member]) -> Vec<NodeId> {
    members.iter().map(|member| member.node).collect()
}

/// For how many resend intervals a removed node must be silent to count as dead.
const DEAD_INTERVALS: u32 = 50;
