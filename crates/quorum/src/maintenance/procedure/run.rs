//! One running procedure: its polls, the nodes' reports and its next step.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{NodeId, Outcome, Time};
use quorate_storage::Key;

use crate::replication::context::Ctx;
use crate::replication::membership::Membership;
use crate::replication::peers::Peers;
use crate::types::error::OUTDATED;
use crate::types::message::Epoch;
use crate::types::message::control::{Control, Report};
use crate::types::procedure::{Completed, Phase, Procedure, ProcedureError};

/// The state of one procedure.
#[derive(Clone, Debug)]
pub(super) struct Run {
    /// The epoch that `reports` belong to, and the token that marks them.
    pub(super) epoch: Epoch,
    pub(super) token: u64,
    pub(super) reports: BTreeMap<NodeId, Report>,
    pub(super) heard: BTreeMap<NodeId, Time>,
    /// The keys that may have lost their latest write.
    pub(super) lost: BTreeSet<Key>,
    pub(super) started: Time,
    pub(super) progressed: Time,
    pub(super) poll_at: Time,
    /// Whether it has done something that may take effect.
    pub(super) has_acted: bool,
    /// Whether it has seen its goal met, by a change in progress or since it acted.
    pub(super) has_begun: bool,
    /// Whether each node that it removes was found to be a present or former member.
    pub(super) knows_all_leaving: bool,
    pub(super) phase: Phase,
    pub(super) waiting_for: Vec<NodeId>,
}

pub(super) enum Step {
    /// The procedure waits for these nodes.
    Wait(Phase, Vec<NodeId>),
    /// The procedure has succeeded. The nodes are the removed ones that are silent.
    Done(Vec<NodeId>),
}

impl Run {
    pub(super) fn new(cx: &mut Ctx) -> Self {
        Self {
            epoch: cx.epoch,
            token: cx.rng.next_u64(),
            reports: BTreeMap::new(),
            heard: BTreeMap::new(),
            lost: BTreeSet::new(),
            started: cx.now,
            progressed: cx.now,
            poll_at: cx.now,
            has_acted: false,
            has_begun: false,
            knows_all_leaving: false,
            phase: Phase::Connecting,
            waiting_for: Vec::new(),
        }
    }

    pub(super) fn automatic(cx: &mut Ctx) -> Self {
        Self { token: AUTOMATIC, ..Self::new(cx) }
    }

    /// Does what the goal needs next, and polls the nodes. Returns `None` while the procedure goes on.
    pub(super) fn step(
        &mut self,
        cx: &mut Ctx,
        peers: &Peers,
        membership: &mut Membership,
        procedure: &Procedure,
    ) -> Result<Option<Completed>, ProcedureError> {
        self.poll_at = cx.now + cx.config.resend_after;
        if std::mem::replace(&mut self.epoch, cx.epoch) != cx.epoch {
            // What was reported before a change began concerns an earlier one.
            if cx.view.next.is_some() {
                self.lost.clear();
            }
            if self.token != AUTOMATIC {
                self.token = cx.rng.next_u64();
            }
            self.reports = BTreeMap::new();
            self.progressed = cx.now;
        }
        let mut nodes = BTreeSet::from_iter(cx.view.nodes());
        let step = match procedure {
            Procedure::Change(change) => {
                nodes.extend(change.joining().chain(change.leaving()));
                self.change(cx, peers, membership, change)?
            }
            Procedure::Repair => self.repair(cx, peers)?,
        };
        match step {
            Step::Done(unreachable) => {
                let lost_keys = self.lost.iter().cloned().collect();
                return Ok(Some(Completed { view: cx.view.clone(), unreachable, lost_keys }));
            }
            Step::Wait(phase, nodes) => {
                self.phase = phase;
                self.waiting_for = BTreeSet::from_iter(nodes).into_iter().collect();
            }
        }
        if cx.now.since(self.progressed) >= cx.config.resend_after.saturating_mul(STALL_INTERVALS) {
            // The nodes that answer are not the cause, unless all do.
            let silent = self.silent(cx, self.waiting_for.iter().copied(), ALIVE_INTERVALS);
            let waiting_for = if silent.is_empty() { self.waiting_for.clone() } else { silent };
            let outcome = if self.has_acted { Outcome::Unknown } else { Outcome::NotDone };
            return Err(ProcedureError::Stalled { phase: self.phase, waiting_for, outcome });
        }
        let repairs = *procedure == Procedure::Repair && self.phase == Phase::Transferring;
        for node in nodes {
            cx.send_control(node, Control::Poll { token: self.token, repairs });
        }
        Ok(None)
    }

    /// The next step of a repair: each member must merge the records of all others.
    fn repair(&mut self, cx: &Ctx, peers: &Peers) -> Result<Step, ProcedureError> {
        if cx.view.next.is_some() {
            return Ok(Step::Wait(Phase::Queued, self.behind(cx.view.nodes(), |report| report.is_caught_up)));
        }
        let absent = self.absent(cx, peers, cx.view.nodes())?;
        let behind = self.behind(cx.view.nodes(), |report| report.is_caught_up);
        let unrepaired =
            self.behind(cx.view.nodes(), |report| report.is_repaired || !report.unrepairable.is_empty());
        Ok(if unrepaired.is_empty() {
            let keys =
                BTreeSet::from_iter(self.reports.values().flat_map(|report| report.unrepairable.clone()));
            if !keys.is_empty() {
                return Err(ProcedureError::Damaged { keys: keys.into_iter().collect() });
            }
            Step::Done(Vec::new())
        } else if !absent.is_empty() || !behind.is_empty() {
            Step::Wait(Phase::Connecting, [absent, behind].concat())
        } else {
            self.has_acted = true;
            Step::Wait(Phase::Transferring, unrepaired)
        })
    }

    /// The nodes whose report does not show `is_done`, and the sources that they wait for.
    pub(super) fn behind(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        is_done: impl Fn(&Report) -> bool,
    ) -> Vec<NodeId> {
        let waits_for = |node| match self.reports.get(&node) {
            Some(report) if is_done(report) => Vec::new(),
            Some(report) => [&report.lacks[..], &[node]].concat(),
            None => vec![node],
        };
        nodes.into_iter().flat_map(waits_for).collect()
    }

    /// The nodes that have not answered for this many resend intervals, counting from the procedure's start.
    pub(super) fn silent(
        &self,
        cx: &Ctx,
        nodes: impl IntoIterator<Item = NodeId>,
        intervals: u32,
    ) -> Vec<NodeId> {
        let patience = cx.config.resend_after.saturating_mul(intervals);
        let is_silent =
            |node: &NodeId| cx.now.since(*self.heard.get(node).unwrap_or(&self.started)) >= patience;
        nodes.into_iter().filter(is_silent).collect()
    }

    /// The nodes that are not known to be up in this epoch. Fails if one cannot take part.
    pub(super) fn absent(
        &self,
        cx: &Ctx,
        peers: &Peers,
        nodes: Vec<NodeId>,
    ) -> Result<Vec<NodeId>, ProcedureError> {
        // What is known of a node may come from a process that was just restarted.
        if !self.has_acted
            && cx.now.since(self.started) >= cx.config.resend_after.saturating_mul(ALIVE_INTERVALS)
        {
            if let Some((peer, field)) = unfit(peers).find(|(peer, _)| nodes.contains(peer)) {
                return Err(ProcedureError::Mismatch { peer, field });
            }
        }
        let mut absent = self.silent(cx, nodes.iter().copied(), ALIVE_INTERVALS);
        absent.extend(unfit(peers).map(|(peer, _)| peer).filter(|peer| nodes.contains(peer)));
        absent.extend(nodes.into_iter().filter(|node| !self.reports.contains_key(node)));
        Ok(absent)
    }
}

/// The peers with a setting that blocks state transfer.
fn unfit(peers: &Peers) -> impl Iterator<Item = (NodeId, &'static str)> {
    peers
        .mismatches()
        .into_iter()
        .filter(|(_, field)| ["cluster", OUTDATED, "strategy", "keyspaces"].contains(field))
}

/// The token of the polls that no operator has asked for.
pub(super) const AUTOMATIC: u64 = 0;
/// In resend intervals: how long an answer shows that a node is up, and how long a procedure waits without
/// progress.
const ALIVE_INTERVALS: u32 = 10;
const STALL_INTERVALS: u32 = 600;
