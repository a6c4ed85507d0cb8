//! Completes a membership change once all new members have caught up. Former replicas, including those that missed
//! intermediate views, then delete their copies.

use quorate_core::{NodeId, StoreId, Time};

use super::Node;
use super::epoch::Known;
use crate::io::Urgency;
use crate::leaderless::message::{Body, Epoch, Roster};
use crate::leaderless::view::View;

/// A view with other members, which waits until these are known to have been filled.
#[derive(Clone, Debug)]
pub(crate) struct Completing {
    view: View,
    /// The epoch in which they must have been filled.
    begun: u64,
    /// How many need not be.
    spare: usize,
    /// When the others are asked again how far they are.
    wake: Time,
    kin: Kin,
}

/// Whether a view is of this node's cluster. The very next one has the members that this one names. Of a later one, a member has
/// to know a store that this node knows, for these are drawn at random: another cluster's node that is given wrong addresses has
/// views, too.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kin {
    /// It is the very next one.
    Next,
    /// No member has said so yet.
    Open,
    /// One that was asked knows none.
    Doubted,
    /// One does.
    Shown,
}

impl Completing {
    pub(super) fn is_after(&self, view: &View) -> bool {
        self.view.epoch > view.epoch
    }

    fn is_kin(&self) -> bool {
        matches!(self.kin, Kin::Next | Kin::Shown)
    }
}

impl Node {
    /// Another view is wanted, by the application, or because another node has it. It is taken over at once, unless this node
    /// would remove what nobody else may have yet.
    pub(super) fn follow(&mut self, view: View, from: NodeId) {
        let is_next = view.epoch == self.view.epoch.saturating_add(1);
        let ends_change =
            is_next && self.view.members != view.members && self.view.next.as_ref() == Some(&view.members);
        let has_records = self.standing.is_full || self.standing.filled >= self.view.epoch;
        let leaves = has_records && self.view.members != view.members;
        let is_sound = view.epoch > self.view.epoch && view.validate().is_ok() && view.may_follow(&self.view);
        let is_shown = is_next || !self.knows_others() || view.nodes() == [self.config.node];
        if self.view.epoch == 0 || !is_sound || (is_shown && !ends_change && !leaves) {
            return self.adopt(view, Known::New, from);
        }
        // Others have completed the change then; a member may have lost its storage since, and is filled in the new view.
        let is_known = !is_next || from != self.config.node;
        let spare = match (ends_change || leaves, is_known) {
            (false, _) => usize::MAX,
            (true, true) => view.members.len().min(view.replicas.into()) / 2,
            (true, false) => 0,
        };
        // They were filled in the view that began the change: the one before, or, if another change has begun, before that.
        let mut begun = view.epoch.saturating_sub(if view.next.is_some() { 2 } else { 1 });
        if from != self.config.node && self.view.next.as_ref() == Some(&view.members) {
            // The sender has completed this node's change, and later ones were aborted.
            begun = begun.min(self.view.epoch);
        }
        // One that may prove to be another cluster's does not stand in the way of the next.
        let kin = match (is_next, is_shown) {
            (true, _) => Kin::Next,
            (false, true) => Kin::Shown,
            (false, false) => Kin::Open,
        };
        let is_rival = |other: &Completing| (other.kin == Kin::Next) == is_next;
        if let Some(at) = self.completing.iter().position(is_rival) {
            let other = &self.completing[at];
            let is_later = other.is_kin() && other.view.epoch > view.epoch;
            if is_later || (other.view == view && other.spare >= spare && other.begun <= begun) {
                return;
            }
            self.completing.remove(at);
        }
        self.completing.push(Completing { view, begun, spare, wake: self.now, kin });
        if is_next {
            self.write_view();
        }
        self.wake_completing();
    }

    /// The next view, if it is to survive a restart.
    pub(super) fn pending_view(&self) -> Option<View> {
        let next =
            self.completing.iter().find(|completing| completing.kin == Kin::Next && completing.spare == 0);
        next.map(|completing| completing.view.clone())
    }

    /// The result of submitting a view, once it is durable and a majority has adopted it or `is_overdue`.
    #[cfg(feature = "driver")]
    pub(crate) fn view_outcome(&self, view: &View, is_overdue: bool) -> Option<Result<(), crate::Error>> {
        let is_past = view.epoch < self.view.epoch && self.view.may_follow(view);
        if !is_past
            && *view != self.view
            && !self.completing.iter().any(|completing| completing.view == *view)
        {
            let reason = "cannot follow the current view; build it with `View::joint`, `complete` or `abort`";
            return Some(Err(crate::Error::Invalid { field: "view", reason }));
        }
        if self.view_written > self.outbox.persisted_sequence() {
            return None;
        }
        let mut members = view.members.iter().map(|member| member.node);
        let agrees = |node: &NodeId| *node == self.config.node || self.peers.agrees(*node, view.epoch);
        if *view != self.view || members.clone().filter(agrees).count() > view.members.len() / 2 {
            return Some(Ok(()));
        }
        let rival =
            members.find_map(|peer| Some(crate::Error::Mismatch { peer, field: self.peers.rejected(peer)? }));
        is_overdue.then(|| rival.map_or(Ok(()), Err))
    }

    pub(super) fn completing_next(&self) -> Option<Time> {
        self.completing.iter().map(|completing| completing.wake).min()
    }

    /// Takes over the view that ends the change, if all are filled. Otherwise those are asked of whom that is not known.
    pub(super) fn wake_completing(&mut self) {
        while let Some(at) = self.completing.iter().position(|completing| completing.wake <= self.now) {
            let mut completing = self.completing.remove(at);
            let unfilled = self.unfilled(&completing);
            if completing.is_kin() && unfilled.len() <= completing.spare {
                self.complete(completing);
                continue;
            }
            completing.wake = self.now + self.config.resend_after;
            let (this, filled) = (self.config.node, self.filled_as_of());
            if unfilled.len() > completing.spare {
                for node in unfilled.into_iter().filter(|node| *node != this) {
                    self.send(node, Body::Standing { filled, asks: true }, Urgency::Normal);
                }
            }
            if !completing.is_kin() {
                self.ask_for_kin(&completing.view);
            }
            self.completing.push(completing);
        }
    }

    fn complete(&mut self, Completing { view, spare, .. }: Completing) {
        // Those that leave may have nobody else to hear it from, unless others have completed the change before.
        let nodes = if spare == 0 { self.view.nodes() } else { Vec::new() };
        let this = self.config.node;
        self.adopt(view, Known::New, this);
        for node in nodes.into_iter().filter(|node| *node != this) {
            let view = self.view.clone();
            self.send(node, Body::View(view), Urgency::Normal);
        }
    }

    /// Has one of the members send its roster: who knows nothing is told everything.
    fn ask_for_kin(&mut self, view: &View) {
        let this = self.config.node;
        let others: Vec<NodeId> =
            view.members.iter().map(|member| member.node).filter(|node| *node != this).collect();
        if !others.is_empty() {
            let node = others[self.rng.index(others.len())];
            self.send(node, Body::Roster(Roster::default()), Urgency::Normal);
        }
    }

    /// Whether this node knows the store of any other in its view.
    fn knows_others(&self) -> bool {
        let this = self.config.node;
        self.view.nodes().into_iter().any(|node| node != this && self.roster.known(node).is_some())
    }

    /// Looks in another node's roster for stores that this one knows. False if the other belongs to another cluster, for all that
    /// is known.
    pub(super) fn is_kin(&mut self, from: NodeId, roster: &Roster) -> bool {
        let is_asked = |completing: &&mut Completing| !completing.is_kin() && completing.view.is_member(from);
        let Some(completing) = self.completing.iter_mut().find(is_asked) else { return true };
        let is_ours = |(node, (_, store)): (&NodeId, &(u32, StoreId))| {
            let known = self.roster.known(*node).filter(|_| self.view.member(*node).is_some());
            *store == self.store || known.is_some_and(|(_, known)| known == *store)
        };
        if roster.stores.iter().any(is_ours) {
            (completing.kin, completing.wake) = (Kin::Shown, self.now);
            self.wake_completing();
            return true;
        }
        if std::mem::replace(&mut completing.kin, Kin::Doubted) == Kin::Open {
            self.refuse(from, "the view appears to be from another cluster; check the peer addresses");
        }
        self.view.member(from).is_some()
    }

    /// The last epoch as of which this node has all that it owns.
    fn filled_as_of(&self) -> u64 {
        let full =
            if self.standing.is_full { self.view.epoch - u64::from(self.view.next.is_some()) } else { 0 };
        self.standing.filled.max(full)
    }

    /// Which members of a view that waits are not known to have all that they own by it.
    fn unfilled(&self, Completing { view, begun, .. }: &Completing) -> Vec<NodeId> {
        let is_filled = |node: NodeId| {
            let told = self.filled_by.get(&node).copied().unwrap_or(0);
            let filled = if node == self.config.node { self.filled_as_of() } else { told };
            filled >= *begun
        };
        view.members.iter().map(|member| member.node).filter(|node| !is_filled(*node)).collect()
    }

    /// Another node says how far it has been filled.
    pub(super) fn standing_told(&mut self, from: NodeId, epoch: Epoch, filled: u64, asks: bool) {
        if epoch.view > self.view.epoch {
            // An old view is answered with the newer one. Where nobody reads or writes, nothing else would bring it.
            let view = self.view.clone();
            self.send(from, Body::View(view), Urgency::Normal);
        }
        let awaited = self.completing.iter().filter(|completing| completing.view.is_member(from));
        let awaited = awaited.map(|completing| completing.view.epoch).max();
        if self.view.member(from).is_some() || awaited.is_some() {
            // What it says of changes to come counts for none of them.
            let latest = awaited.unwrap_or(0).max(self.view.epoch);
            let filled = filled.min(latest);
            let known = self.filled_by.entry(from).or_default();
            *known = filled.max(*known);
        }
        if asks {
            let filled = self.filled_as_of();
            self.send(from, Body::Standing { filled, asks: false }, Urgency::Normal);
        }
        let is_ready = |completing: &Completing| {
            completing.is_kin() && self.unfilled(completing).len() <= completing.spare
        };
        if let Some(at) = self.completing.iter().position(is_ready) {
            self.completing[at].wake = self.now;
            self.wake_completing();
        }
    }
}
