//! Changes the members and the replication factor with no operator. Only a `quorate::Cluster` turns it on.
//!
//! Each node polls its peers once a second. A member is *lost* if neither this node nor any peer that answers
//! has heard from it for 10 s. The rules are:
//!
//! 1. A node that is no member adds itself, and removes the lost members in the same change. So does a member
//!    that returns during its removal, which ends that removal.
//! 2. A member removes the lost members, if `size` members remain. If the store would then have fewer
//!    replicas, it waits until they have been lost for 5 minutes.
//! 3. A member raises the replication factor up to [`Sizing::rises_to`], as far as there are members.
//!
//! Each rule starts an ordinary [procedure](super), which keeps all quorum writes. So a wrong suspicion costs
//! only a state transfer: the removed node returns by the first rule. The exception is a node that an
//! operator removes while it runs. That node stays out until its next start.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{NodeId, Time};

use super::run::{AUTOMATIC, Run};
use crate::replication::context::Ctx;
use crate::replication::membership::Membership;
use crate::replication::peers::Peers;
use crate::types::message::control::{Control, Report};
use crate::types::procedure::{MemberChange, Procedure, ProcedureError, Sizing};
use crate::types::view::Member;

#[derive(Clone, Debug)]
pub(crate) struct Autopilot {
    /// This node.
    member: Member,
    pub(super) sizing: Sizing,
    /// When each peer last sent a message, or else when it appeared in the view.
    heard: BTreeMap<NodeId, Time>,
    /// The peers' latest reports in the current view.
    reports: BTreeMap<NodeId, Received>,
    pub(super) poll_at: Time,
    /// The change that this node is proposing.
    pub(super) attempt: Option<(Procedure, Run)>,
    /// When an operator's procedure last polled this node.
    operator_polled: Option<Time>,
    /// Whether an operator has removed this node while it was running.
    pub(crate) is_retired: bool,
    /// Whether the last attempt failed because of a setting.
    pub(crate) is_refused: bool,
}

#[derive(Clone, Debug)]
struct Received {
    at: Time,
    report: Report,
}

impl Autopilot {
    pub(crate) fn new(cx: &Ctx, member: Member, sizing: Sizing) -> Self {
        Self {
            member,
            sizing,
            heard: cx.peers().into_iter().map(|peer| (peer, cx.now)).collect(),
            reports: BTreeMap::new(),
            poll_at: cx.now,
            attempt: None,
            operator_polled: None,
            is_retired: false,
            is_refused: false,
        }
    }

    /// Notes any message, so that a peer which is starting or unhealthy is not lost.
    pub(crate) fn heard_from(&mut self, cx: &Ctx, peer: NodeId) {
        if let Some(heard) = self.heard.get_mut(&peer) {
            *heard = cx.now;
        }
    }

    /// The peers that this node does not take for lost.
    pub(crate) fn live_peers(&self, cx: &Ctx) -> Vec<NodeId> {
        let live = self.heard.iter().filter(|(_, heard)| cx.now.since(**heard) < LOST_AFTER);
        live.map(|(peer, _)| *peer).collect()
    }

    /// Notes a poll. An operator's procedure polls the nodes that it removes until they have handed over
    /// their records.
    pub(crate) fn polled(&mut self, cx: &Ctx, token: u64) {
        if token != AUTOMATIC {
            self.operator_polled = Some(cx.now);
            self.is_retired |= !cx.completed_view().is_member(self.member.node);
        }
    }

    pub(super) fn reported(&mut self, cx: &Ctx, from: NodeId, report: &Report) {
        if self.heard.contains_key(&from) {
            self.reports.insert(from, Received { at: cx.now, report: report.clone() });
        }
    }

    pub(super) fn view_changed(&mut self, cx: &Ctx) {
        let heard = |peer| self.heard.get(&peer).copied().unwrap_or(cx.now);
        self.heard = cx.peers().into_iter().map(|peer| (peer, heard(peer))).collect();
        self.reports.clear();
        self.attempt = None;
        self.poll_at = cx.now;
        self.is_refused = false;
        self.is_retired &= !cx.completed_view().is_member(self.member.node);
    }

    pub(super) fn wake(&mut self, cx: &mut Ctx, peers: &Peers, membership: &mut Membership) {
        let is_poll_due = self.poll_at <= cx.now;
        if is_poll_due {
            self.poll_at = cx.now + POLL_INTERVAL;
            for peer in cx.peers() {
                cx.send_control(peer, Control::Poll { token: AUTOMATIC, repairs: false });
            }
        }
        let is_step_due = self.attempt.as_ref().is_some_and(|(_, run)| run.poll_at <= cx.now);
        if is_poll_due || is_step_due {
            self.step(cx, peers, membership);
        }
    }

    /// Works on the change that the rules ask for now. Once the members have agreed on it, they complete it
    /// by themselves.
    fn step(&mut self, cx: &mut Ctx, peers: &Peers, membership: &mut Membership) {
        let Some(change) = self.goal(cx) else {
            self.attempt = None;
            return;
        };
        let procedure = Procedure::Change(change.following(self.sizing));
        let mut run = match self.attempt.take() {
            Some((earlier, run)) if earlier == procedure => run,
            _ => Run::automatic(cx),
        };
        if let Err(error) = run.step(cx, peers, membership, &procedure) {
            self.is_refused = !matches!(error, ProcedureError::Stalled { .. });
            run = Run { poll_at: run.poll_at, ..Run::automatic(cx) };
        }
        self.attempt = Some((procedure, run));
    }

    fn goal(&self, cx: &Ctx) -> Option<MemberChange> {
        if self.is_retired || !self.irreplaceable(cx).is_empty() {
            return None;
        }
        let target = cx.completed_view();
        let mut lost = self.lost(cx, LOST_AFTER);
        lost.retain(|node| target.is_member(*node));
        // Without enough answers, this node may be the one that is cut off.
        if !lost.is_empty() && !self.hears_majority(cx) {
            return None;
        }
        let removal = lost.iter().fold(MemberChange::new(), |change, node| change.remove_node(*node));
        if !cx.is_member() {
            let is_joining = target.is_member(self.member.node);
            return (!is_joining || !lost.is_empty()).then(|| removal.add_node(self.member));
        }
        if !cx.standing.is_caught_up {
            return None;
        }
        if !target.is_member(self.member.node) {
            return self.may_stay(cx).then(|| removal.add_node(self.member));
        }
        let remaining = target.members.len() - lost.len();
        let replicas = usize::from(target.replicas);
        let is_due = if lost.is_empty() {
            cx.view.next.is_none() && replicas < remaining.min(self.sizing.rises_to.into())
        } else {
            // A change in progress waits for the lost members too, so this amends it.
            remaining >= self.sizing.size && (remaining >= replicas || lost == self.lost(cx, REMOVE_AFTER))
        };
        is_due.then_some(removal)
    }

    /// Whether this member may end its own removal. An operator's procedure polls it before the change begins,
    /// but the poll that retires it can arrive after the view.
    fn may_stay(&self, cx: &Ctx) -> bool {
        cx.plan.as_ref().is_some_and(|plan| !plan.lost.contains(&self.member.node))
            && self.operator_polled.is_none_or(|at| cx.now.since(at) >= REPORT_LIFE)
    }

    /// The other members that are lost or lack their data, if the store cannot do without them. They may then
    /// hold the only copies of a quorum write, or the other members cannot agree on a view.
    pub(crate) fn irreplaceable(&self, cx: &Ctx) -> Vec<NodeId> {
        let mut missing = self.lost(cx, LOST_AFTER);
        missing.retain(|node| cx.view.is_member(*node));
        let can_agree = is_majority(cx, |node| !missing.contains(&node));
        // During a change, a report says whether its sender has the keys of the next view.
        if cx.view.next.is_none() {
            let empty = self.recent_reports(cx).filter(|(_, report)| !report.is_caught_up);
            missing.extend(empty.map(|(node, _)| node));
        }
        let lacks_own_data = cx.is_member() && !cx.standing.is_caught_up;
        let replicas = cx.view.members.len().min(cx.view.replicas.into());
        if can_agree && missing.len() + usize::from(lacks_own_data) <= replicas / 2 {
            return Vec::new();
        }
        missing.sort_unstable();
        missing
    }

    /// The peers that have been silent for this long, and that no other peer hears.
    fn lost(&self, cx: &Ctx, silence: Duration) -> Vec<NodeId> {
        let silent = self.heard.iter().filter(|(_, heard)| cx.now.since(**heard) >= silence);
        let is_heard = |peer: &NodeId| self.recent_reports(cx).any(|(_, report)| report.live.contains(peer));
        silent.map(|(peer, _)| *peer).filter(|peer| !is_heard(peer)).collect()
    }

    fn hears_majority(&self, cx: &Ctx) -> bool {
        is_majority(cx, |node| {
            node == self.member.node || self.recent_reports(cx).any(|(peer, _)| peer == node)
        })
    }

    fn recent_reports(&self, cx: &Ctx) -> impl Iterator<Item = (NodeId, &Report)> {
        let now = cx.now;
        let recent = self.reports.iter().filter(move |(_, received)| now.since(received.at) < REPORT_LIFE);
        recent.map(|(peer, received)| (*peer, &received.report))
    }
}

/// Whether the members for which `is_up` holds can agree on a view. Of two members, the first breaks the tie.
fn is_majority(cx: &Ctx, is_up: impl Fn(NodeId) -> bool) -> bool {
    match cx.view.members.as_slice() {
        [first, _] => is_up(first.node),
        members => members.iter().filter(|member| is_up(member.node)).count() > members.len() / 2,
    }
}

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REPORT_LIFE: Duration = Duration::from_secs(3);
/// These two are the times of Raft's autopilot, so that all services of a cluster act alike.
const LOST_AFTER: Duration = Duration::from_secs(10);
const REMOVE_AFTER: Duration = Duration::from_secs(300);
