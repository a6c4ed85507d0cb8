//! Membership changes and repairs, each as one call that runs to its end.
//!
//! A procedure stores nothing. In each step it polls the nodes, compares the current view with its goal, and
//! proposes what is missing. It can therefore be repeated on any node, and several can run at once.

pub(crate) mod autopilot;
mod change;
pub(crate) mod join_watch;
pub(crate) mod joining;

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{NodeId, Outcome, Time};
use quorate_storage::Key;

use self::autopilot::Autopilot;
use self::join_watch::JoinWatch;
use crate::replication::context::Ctx;
use crate::replication::membership::Membership;
use crate::replication::peers::Peers;
use crate::types::error::OUTDATED;
use crate::types::message::Epoch;
use crate::types::message::control::{Control, Report};
use crate::types::procedure::{Completed, Phase, Procedure, ProcedureError, ProcedureId, ProcedureProgress};
use crate::types::view::Member;

pub(crate) type Finished = (ProcedureId, Result<Completed, ProcedureError>);

#[derive(Clone, Debug, Default)]
pub(crate) struct Procedures {
    running: BTreeMap<ProcedureId, (Procedure, Run)>,
    pub(crate) joining: Option<joining::Joining>,
    /// It takes the place of `joining`.
    pub(crate) autopilot: Option<Autopilot>,
    /// This node, if it has a seed and so adds itself.
    pub(crate) seeded: Option<Member>,
    /// When this node was last polled.
    pub(crate) polled: Option<Time>,
    join_watch: Option<JoinWatch>,
    finished: Vec<Finished>,
    last: u64,
}

/// The state of one procedure.
#[derive(Clone, Debug)]
struct Run {
    /// The epoch that `reports` belong to, and the token that marks them.
    epoch: Epoch,
    token: u64,
    reports: BTreeMap<NodeId, Report>,
    heard: BTreeMap<NodeId, Time>,
    /// The keys that may have lost their latest write.
    lost: BTreeSet<Key>,
    started: Time,
    progressed: Time,
    poll_at: Time,
    /// Whether it has done something that may take effect.
    has_acted: bool,
    /// Whether it has seen its goal met, by a change in progress or since it acted.
    has_begun: bool,
    /// Whether each node that it removes was found to be a present or former member.
    knows_all_leaving: bool,
    phase: Phase,
    waiting_for: Vec<NodeId>,
}

enum Step {
    /// The procedure waits for these nodes.
    Wait(Phase, Vec<NodeId>),
    /// The procedure has succeeded. The nodes are the removed ones that are silent.
    Done(Vec<NodeId>),
}

impl Procedures {
    pub(crate) fn deadline(&self) -> Option<Time> {
        let watch = self.join_watch.as_ref().map(|watch| watch.poll_at);
        let autopilot = self.autopilot.as_ref().map(|autopilot| autopilot.poll_at);
        self.all().map(|(_, run)| run.poll_at).chain(watch).chain(autopilot).min()
    }

    fn all(&self) -> impl Iterator<Item = &(Procedure, Run)> {
        let joining = self.joining.iter().map(|joining| &joining.attempt);
        let automatic = self.autopilot.iter().flat_map(|autopilot| &autopilot.attempt);
        self.running.values().chain(joining).chain(automatic)
    }

    pub(crate) fn start(&mut self, cx: &mut Ctx, procedure: Procedure) -> ProcedureId {
        let procedure = match (procedure, &self.autopilot) {
            (Procedure::Change(change), Some(autopilot)) => {
                Procedure::Change(change.following(autopilot.sizing))
            }
            (procedure, _) => procedure,
        };
        self.last += 1;
        let id = ProcedureId(self.last);
        if self.running.len() >= RUNNING_MAX {
            self.finished.push((id, Err(ProcedureError::Overloaded)));
        } else {
            self.running.insert(id, (procedure, Run::new(cx)));
        }
        id
    }

    pub(crate) fn cancel(&mut self, id: ProcedureId) {
        self.running.remove(&id);
    }

    pub(crate) fn take_finished(&mut self) -> Vec<Finished> {
        std::mem::take(&mut self.finished)
    }

    pub(crate) fn progress(&self) -> Vec<ProcedureProgress> {
        let progress = |(procedure, run): &(Procedure, Run)| ProcedureProgress {
            procedure: procedure.clone(),
            phase: run.phase,
            waiting_for: run.waiting_for.clone(),
            transferred: run.reports.values().fold(0, |sum, report| report.transferred.saturating_add(sum)),
        };
        self.all().map(progress).collect()
    }

    /// Notifies each procedure of the new view. One that missed a view could keep undoing another's work.
    pub(crate) fn view_changed(&mut self, cx: &Ctx) {
        if cx.view.member(cx.config.node).is_some() {
            self.joining = None;
        }
        self.join_watch = JoinWatch::of_current_view(cx);
        if let Some(autopilot) = &mut self.autopilot {
            autopilot.view_changed(cx);
        }
        for (_, run) in self.running.values_mut() {
            run.poll_at = cx.now;
        }
    }

    /// Lets the changes that remove a node proceed without it.
    pub(crate) fn forsake(&mut self, node: NodeId) {
        for (procedure, _) in self.running.values_mut() {
            match procedure {
                Procedure::Change(change)
                    if change.removed.contains(&node) && !change.lost.contains(&node) =>
                {
                    change.lost.push(node);
                }
                _ => {}
            }
        }
    }

    /// Handles a [`Control::Report`] of the current epoch.
    pub(crate) fn reported(&mut self, cx: &Ctx, from: NodeId, report: Report) {
        if let Some(watch) = &mut self.join_watch {
            watch.reported(cx, from);
        }
        if let Some(autopilot) = &mut self.autopilot {
            autopilot.reported(cx, from, &report);
        }
        let joining = self.joining.iter_mut().map(|joining| &mut joining.attempt);
        let automatic = self.autopilot.iter_mut().flat_map(|autopilot| &mut autopilot.attempt);
        let mut all = self.running.values_mut().chain(joining).chain(automatic);
        let Some((_, run)) = all.find(|(_, run)| run.token == report.token) else {
            return;
        };
        run.heard.insert(from, cx.now);
        run.lost.extend(report.lost.iter().cloned());
        if run.reports.insert(from, report.clone()).is_none_or(|earlier| {
            earlier != Report { lacks: earlier.lacks.clone(), live: earlier.live.clone(), ..report }
                && run.waiting_for.contains(&from)
        }) {
            run.progressed = cx.now;
        }
    }

    pub(crate) fn wake(&mut self, cx: &mut Ctx, peers: &Peers, membership: &mut Membership) {
        if let Some(joining) = &mut self.joining {
            joining.wake(cx, peers, membership);
        }
        if let Some(watch) = &mut self.join_watch {
            watch.wake(cx, peers, membership);
        }
        if let Some(autopilot) = &mut self.autopilot {
            autopilot.wake(cx, peers, membership);
        }
        self.running.retain(|id, (procedure, run)| {
            if run.poll_at > cx.now {
                return true;
            }
            let Some(result) = run.step(cx, peers, membership, procedure).transpose() else { return true };
            self.finished.push((*id, result));
            false
        });
    }
}

impl Run {
    fn new(cx: &mut Ctx) -> Self {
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

    fn automatic(cx: &mut Ctx) -> Self {
        Self { token: AUTOMATIC, ..Self::new(cx) }
    }

    /// Does what the goal needs next, and polls the nodes. Returns `None` while the procedure goes on.
    fn step(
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
    fn behind(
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
    fn silent(&self, cx: &Ctx, nodes: impl IntoIterator<Item = NodeId>, intervals: u32) -> Vec<NodeId> {
        let patience = cx.config.resend_after.saturating_mul(intervals);
        let is_silent =
            |node: &NodeId| cx.now.since(*self.heard.get(node).unwrap_or(&self.started)) >= patience;
        nodes.into_iter().filter(is_silent).collect()
    }

    /// The nodes that are not known to be up in this epoch. Fails if one cannot take part.
    fn absent(&self, cx: &Ctx, peers: &Peers, nodes: Vec<NodeId>) -> Result<Vec<NodeId>, ProcedureError> {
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
const AUTOMATIC: u64 = 0;
const RUNNING_MAX: usize = 64;
/// In resend intervals: how long an answer shows that a node is up, and how long a procedure waits without
/// progress.
const ALIVE_INTERVALS: u32 = 10;
const STALL_INTERVALS: u32 = 600;
