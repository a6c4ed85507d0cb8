//! The views that the application has submitted on this node, until they are adopted or superseded.

use std::collections::VecDeque;

use bytes::BytesMut;
use quorate_core::Time;
use xxhash_rust::xxh3::xxh3_64;

use super::Membership;
use crate::replication::context::Ctx;
use crate::replication::peers::Peers;
#[cfg(feature = "driver")]
use crate::types::error::Error;
use crate::types::view::View;
use crate::types::wire::put_view;

#[derive(Clone, Debug, Default)]
pub(super) struct Submitted {
    /// Sorted by epoch.
    views: Vec<View>,
    pub(super) poll_at: Time,
    /// The epochs and hashes of the latest adopted views.
    adopted: VecDeque<(u64, u64)>,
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
        if self.adopted.len() == ADOPTED_MAX {
            self.adopted.pop_front();
        }
        self.adopted.push_back((cx.view.epoch, hash(&cx.view)));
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

    /// The result of submitting a view `waited` ago, once there is one.
    #[cfg(feature = "driver")]
    pub(crate) fn outcome(
        &self,
        cx: &Ctx,
        peers: &Peers,
        view: &View,
        waited: std::time::Duration,
    ) -> Option<Result<(), Error>> {
        let Submitted { views, adopted, .. } = &self.submitted;
        let invalid = |reason| Some(Err(Error::Invalid { field: "view", reason }));
        let is_queued = views.contains(view);
        if view.epoch > cx.view.epoch && !is_queued {
            return invalid(self.submitted.check(cx, view).err().unwrap_or(SUPERSEDED));
        }
        match adopted.iter().find(|(epoch, _)| *epoch == view.epoch) {
            Some((_, known)) if *known != hash(view) => return invalid(SUPERSEDED),
            None if !is_queued && !cx.view.may_follow(view) => return invalid(CANNOT_FOLLOW),
            _ if !cx.outbox.is_durable(cx.outbox.view_batch) => return None,
            _ => {}
        }
        if is_queued {
            // The result of an abort is known only once the members have agreed.
            let aborts = |earlier: &View| earlier.next.is_some() && earlier.abort() == *view;
            if !views.iter().any(aborts) && (views[0] != *view || relation(cx, view) != Relation::Keeps) {
                return Some(Ok(()));
            }
            let (acked, needed) = self.agreement.tally(cx);
            return (waited >= AGREEMENT_WAIT).then_some(Err(Error::Indeterminate { acked, needed }));
        }
        let mut members = view.members.iter().map(|member| member.node);
        let agrees = |node: &quorate_core::NodeId| *node == cx.config.node || peers.agrees(*node, view.epoch);
        if *view != cx.view || members.clone().filter(agrees).count() > view.members.len() / 2 {
            return Some(Ok(()));
        }
        let rival = members.find_map(|peer| Some(Error::Mismatch { peer, field: peers.rejected(peer)? }));
        (waited >= ADOPTION_WAIT).then(|| rival.map_or(Ok(()), Err))
    }
}

fn hash(view: &View) -> u64 {
    let mut bytes = BytesMut::new();
    put_view(view, &mut bytes);
    xxh3_64(&bytes)
}

const CANNOT_FOLLOW: &str =
    "cannot follow the current view; build it with `View::joint`, `complete` or `abort`";
const IN_PROGRESS: &str = "another change is in progress; wait for it, or submit `View::abort` first";
#[cfg(feature = "driver")]
const SUPERSEDED: &str = "another view has taken its epoch; build the change again from the current view";
#[cfg(feature = "driver")]
const ADOPTION_WAIT: std::time::Duration = std::time::Duration::from_secs(1);
#[cfg(feature = "driver")]
const AGREEMENT_WAIT: std::time::Duration = std::time::Duration::from_secs(10);
const VIEWS_MAX: usize = 16;
const ADOPTED_MAX: usize = 64;
