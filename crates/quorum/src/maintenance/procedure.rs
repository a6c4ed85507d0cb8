//! Membership changes and repairs, each as one call that runs to its end.
//!
//! A procedure stores nothing. In each step it polls the nodes, compares the current view with its goal, and
//! proposes what is missing. It can therefore be repeated on any node, and several can run at once.

pub(crate) mod autopilot;
mod change;
pub(crate) mod join_watch;
pub(crate) mod joining;
mod run;

use std::collections::BTreeMap;

use quorate_core::{NodeId, Time};

use self::autopilot::Autopilot;
use self::join_watch::JoinWatch;
use self::run::Run;
use crate::replication::context::Ctx;
use crate::replication::membership::Membership;
use crate::replication::peers::Peers;
use crate::types::message::control::Report;
use crate::types::procedure::{Completed, Procedure, ProcedureError, ProcedureId, ProcedureProgress};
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

    /// Handles a [`Control::Report`](crate::types::message::control::Control::Report) of the current epoch.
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

const RUNNING_MAX: usize = 64;
