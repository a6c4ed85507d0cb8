//! The views that this node works towards without a procedure, until they are adopted or superseded:
//!
//! - the completion of a planned change, on the first of its new members;
//! - a [`Config::view`](crate::Config::view) that is later than the stored one;
//! - a view that an application has submitted on the previous release, and that the storage still holds.

use quorate_core::Time;

use super::Membership;
use crate::replication::context::Ctx;
use crate::replication::peers::Peers;
use crate::types::view::View;

#[derive(Clone, Debug, Default)]
pub(super) struct Submitted {
    /// Sorted by epoch.
    views: Vec<View>,
    pub(super) poll_at: Time,
}

/// How a view relates to the current one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    /// It begins a change, which needs no agreement.
    Begins,
    /// It keeps the members, as an abort does.
    Keeps,
    Completes,
    /// This node has missed a view in between.
    Distant,
}

fn relation(cx: &Ctx, view: &View) -> Relation {
    if view.members == cx.view.members && view.replicas == cx.view.replicas {
        let begins = cx.view.next.is_none() && view.next.is_some() && view.epoch == cx.view.epoch + 1;
        if begins { Relation::Begins } else { Relation::Keeps }
    } else if cx.view.next.as_ref() == Some(&view.members) && view.replicas == cx.next_replicas() {
        Relation::Completes
    } else {
        Relation::Distant
    }
}

/// Whether a view may be adopted without agreement.
pub(super) fn begins_change(cx: &Ctx, view: &View) -> bool {
    relation(cx, view) == Relation::Begins
}

impl Submitted {
    pub(super) fn deadline(&self) -> Option<Time> {
        (!self.views.is_empty()).then_some(self.poll_at)
    }

    /// Queues a valid view that is later than the current one, or says why it cannot.
    pub(super) fn add(&mut self, cx: &mut Ctx, view: View) -> Result<(), &'static str> {
        if self.views.contains(&view) {
            return Ok(());
        }
        self.check(cx, &view)?;
        self.views.retain(|other| other.epoch != view.epoch);
        self.views.insert(self.views.partition_point(|other| other.epoch < view.epoch), view);
        self.views.truncate(VIEWS_MAX);
        self.poll_at = cx.now;
        self.update_pending(cx);
        cx.write_view();
        Ok(())
    }

    fn check(&self, cx: &Ctx, view: &View) -> Result<(), &'static str> {
        let is_next = view.epoch == cx.view.epoch + 1;
        let has_rival = self.views.iter().any(|other| other.epoch == view.epoch && other != view);
        match relation(cx, view) {
            Relation::Distant if is_next || view.replicas != cx.next_replicas() => Err(CANNOT_FOLLOW),
            Relation::Keeps if view.next.is_none() => Ok(()),
            Relation::Keeps if cx.plan.is_some() => Err(IN_PROGRESS),
            _ if is_next && has_rival => Err(IN_PROGRESS),
            _ => Ok(()),
        }
    }

    /// Drops the views that the new current one supersedes, and those that were built on them.
    pub(super) fn view_changed(&mut self, cx: &mut Ctx) {
        if self.views.iter().any(|view| view.epoch == cx.view.epoch && *view != cx.view) {
            self.views.clear();
            cx.refuse(cx.config.node, "the members have agreed on another view than the submitted one");
        }
        self.views.retain(|view| view.epoch > cx.view.epoch);
        // All new members must be up for the change to complete, so one of them is enough to see to that.
        let first = cx.view.next.iter().flatten().next();
        if cx.plan.is_some() && first.is_some_and(|member| member.node == cx.config.node) {
            self.views = vec![cx.completed_view()];
        }
        self.poll_at = cx.now;
        self.update_pending(cx);
    }

    fn update_pending(&self, cx: &mut Ctx) {
        assert!(
            self.views.is_sorted_by(|a, b| a.epoch < b.epoch),
            "each epoch has one submitted view, in order"
        );
        cx.pending_view = self.views.first().filter(|view| view.epoch == cx.view.epoch + 1).cloned();
    }
}

impl Membership {
    /// Works on the earliest submitted view that can follow the current one. Returns it if it needs no
    /// agreement.
    pub(super) fn poll_submitted(&mut self, cx: &mut Ctx, peers: &Peers) -> Option<View> {
        if self.submitted.deadline()? > cx.now {
            return None;
        }
        self.submitted.poll_at = cx.now + cx.config.resend_after;
        for view in &self.submitted.views {
            let relation = relation(cx, view);
            let lagging = self.lagging(cx, view, cx.view.epoch);
            // A member that was started with this view on a new disk catches up afterwards, as after any lost
            // disk.
            let spare = view.members.len().min(view.replicas.into()).saturating_sub(1) / 2;
            let is_ready = lagging.len() <= spare && lagging.iter().all(|node| peers.is_ahead(cx, *node));
            match relation {
                Relation::Begins => return Some(view.clone()),
                Relation::Completes if !is_ready => super::ask_standing(cx, lagging),
                // The members answer with their view if it is later.
                Relation::Distant => super::ask_standing(cx, view.nodes()),
                _ => self.agreement.propose(cx, peers, view.clone().into()),
            }
            if relation != Relation::Distant {
                break;
            }
        }
        None
    }
}

const CANNOT_FOLLOW: &str =
    "the view cannot follow the current one; change members with `add_node` or `remove_node`";
const IN_PROGRESS: &str = "another change is in progress; a call of `change_members` completes it";
const VIEWS_MAX: usize = 16;
