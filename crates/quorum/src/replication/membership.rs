//! Membership: decides when this node adopts a view.
//!
//! A change goes from a view, through a joint view in which operations need a quorum of both the old and the
//! new replicas, to the view that completes it. Consecutive views therefore always have intersecting quorums.
//!
//! Former replicas delete their copies when they adopt the view that completes a change. The new members must
//! therefore have caught up first, and the current members must have [agreed](agreement) on that view.
//!
//! Views come from the agreement, on what a procedure proposes or what is [`submitted`], or from peers
//! ([`Membership::follow`]).

pub(crate) mod agreement;
pub(crate) mod roster;
mod submitted;

use std::collections::BTreeMap;

use quorate_core::{NodeId, StoreId, Time};
use quorate_storage::io::Urgency;

use self::agreement::Agreement;
use self::submitted::{Submitted, begins_change};
use crate::replication::context::Ctx;
use crate::replication::context::standing::Leftovers;
use crate::replication::peers::{Peers, Witness};
use crate::types::message::control::Votes;
use crate::types::message::{Body, Epoch};
use crate::types::roster::Roster;
use crate::types::view::{PlannedView, View};

#[derive(Clone, Debug)]
pub(crate) struct Membership {
    submitted: Submitted,
    pub(crate) agreement: Agreement,
    /// Views from peers that are not known to be reliable. At most two: the very next view, and the latest
    /// one.
    waiting: Vec<WaitingView>,
    /// The latest view epoch for which each peer reports that it has caught up.
    caught_up: BTreeMap<NodeId, u64>,
    /// When the members of an unconfirmed view may be asked again.
    probe_at: Time,
}

#[derive(Clone, Debug)]
struct WaitingView {
    value: PlannedView,
    /// The epoch for which its members must have caught up.
    begun: u64,
    /// How many of them may lag.
    spare: usize,
    /// When to ask them again.
    poll_at: Time,
    provenance: Provenance,
}

/// Whether a view belongs to this cluster. A node of another cluster with wrong addresses can send views too.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Provenance {
    /// It directly follows the current view.
    Next,
    Unverified,
    /// A member's roster shares no store ID with this node's.
    Doubted,
    /// A member's roster shares one.
    Verified,
}

impl WaitingView {
    fn is_trusted(&self) -> bool {
        matches!(self.provenance, Provenance::Next | Provenance::Verified)
    }
}

impl Membership {
    pub(crate) fn new(votes: Votes) -> Self {
        Self {
            submitted: Submitted::default(),
            agreement: Agreement::new(votes),
            waiting: Vec::new(),
            caught_up: BTreeMap::new(),
            probe_at: Time::ZERO,
        }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let waiting = self.waiting.iter().map(|waiting| waiting.poll_at);
        waiting.chain(self.submitted.deadline()).chain(self.agreement.deadline()).min()
    }

    /// Queues a view that no procedure has proposed. An old or malformed one is ignored.
    pub(crate) fn submit(&mut self, cx: &mut Ctx, view: View) -> Result<(), &'static str> {
        if view.epoch <= cx.view.epoch || view.validate().is_err() {
            return Ok(());
        }
        self.submitted.add(cx, view)
    }

    /// Returns a peer's view if it may be adopted now. Queues it if it may be foreign, or if the peer may
    /// have been given it too early.
    pub(crate) fn follow(
        &mut self,
        cx: &mut Ctx,
        value: PlannedView,
        witness: Witness,
    ) -> Option<PlannedView> {
        let view = &value.view;
        let current = &cx.view;
        if view.epoch == current.epoch {
            // A view from the configuration lacks its plan.
            return (value.plan.is_some() && cx.plan.is_none()).then_some(value);
        }
        match witness {
            Witness::Known => return Some(value),
            Witness::Configured if begins_change(cx, view) => return Some(value),
            Witness::Configured => {
                // If the view is real, its members answer with it. Their answers can lead here again.
                if self.probe_at <= cx.now {
                    self.probe_at = cx.now + cx.config.resend_after;
                    ask_standing(cx, view.nodes());
                }
                return None;
            }
            Witness::Unknown => {}
        }
        self.follow_unproven(cx, value)
    }

    /// Follows a later view from a peer that cannot vouch for it. Returns the view if adopting it risks
    /// nothing, and otherwise queues it until its members confirm it.
    fn follow_unproven(&mut self, cx: &Ctx, value: PlannedView) -> Option<PlannedView> {
        let view = &value.view;
        let current = &cx.view;
        let is_next = view.epoch == current.epoch.saturating_add(1);
        let has_our_next = current.next.as_ref() == Some(&view.members);
        let has_records = cx.standing.is_caught_up || cx.standing.transferred_epoch >= current.epoch;
        let is_same = current.members == view.members && current.replicas == view.replicas;
        let moves_keys = !is_same && (has_records || (is_next && has_our_next));
        let knows_peers = cx.peers().into_iter().any(|node| cx.roster.known(node).is_some());
        let is_trusted = is_next || !knows_peers || view.nodes() == [cx.config.node];
        if is_trusted && !moves_keys {
            return Some(value);
        }
        // Other nodes have completed the change. A member that has lost its storage since catches up in the
        // new view.
        let spare = if moves_keys { view.members.len().min(view.replicas.into()) / 2 } else { usize::MAX };
        // The change began in the previous view, or in the one before that if another change has begun.
        let mut begun = view.epoch.saturating_sub(if view.next.is_some() { 2 } else { 1 });
        if has_our_next {
            // The sender has completed this node's change, and later ones were aborted.
            begun = begun.min(current.epoch);
        }
        let provenance = match (is_next, is_trusted) {
            (true, _) => Provenance::Next,
            (false, true) => Provenance::Verified,
            (false, false) => Provenance::Unverified,
        };
        // A view that may be foreign does not displace the next one.
        let is_rival = |other: &WaitingView| (other.provenance == Provenance::Next) == is_next;
        if let Some(at) = self.waiting.iter().position(is_rival) {
            let other = &self.waiting[at];
            let is_later = other.is_trusted() && other.value.view.epoch > view.epoch;
            if is_later || (other.value == value && other.spare >= spare && other.begun <= begun) {
                return None;
            }
            self.waiting.remove(at);
        }
        self.waiting.push(WaitingView { value, begun, spare, poll_at: cx.now, provenance });
        assert!(self.waiting.len() <= 2, "only the very next view and the latest one wait");
        None
    }

    /// Returns a view that may be adopted now, and the nodes to send it to. Works on the other due views.
    pub(crate) fn next_view(&mut self, cx: &mut Ctx, peers: &Peers) -> Option<(PlannedView, Vec<NodeId>)> {
        self.agreement.wake(cx, peers);
        let decided = self.poll_submitted(cx, peers).map(PlannedView::from);
        if let Some(value) = decided.or_else(|| self.agreement.take_chosen()) {
            // Leaving nodes may hear of it from no one else.
            let peers = if value.view.epoch > cx.view.epoch { cx.peers() } else { Vec::new() };
            return Some((value, peers));
        }
        while let Some(at) = self.waiting.iter().position(|waiting| waiting.poll_at <= cx.now) {
            let mut waiting = self.waiting.remove(at);
            let lagging = self.lagging(cx, &waiting.value.view, waiting.begun);
            if lagging.len() > waiting.spare {
                ask_standing(cx, lagging);
            } else if waiting.is_trusted() {
                return Some((waiting.value, Vec::new()));
            }
            let members = waiting.value.view.members.iter().map(|member| member.node);
            let others: Vec<NodeId> = members.filter(|node| *node != cx.config.node).collect();
            if !waiting.is_trusted() && !others.is_empty() {
                // An empty roster requests the member's.
                let node = others[cx.rng.index(others.len())];
                cx.send(node, Body::Roster(Roster::default()), Urgency::Normal);
            }
            waiting.poll_at = cx.now + cx.config.resend_after;
            self.waiting.push(waiting);
        }
        None
    }

    /// Makes a view current, unless it is old. Returns whether the node may now hold keys of other nodes.
    pub(crate) fn install(&mut self, cx: &mut Ctx, PlannedView { view, plan }: PlannedView) -> Option<bool> {
        let adds_plan = view == cx.view && plan.is_some() && cx.plan.is_none();
        if view.epoch <= cx.view.epoch && !adds_plan {
            return None;
        }
        self.waiting.retain(|waiting| waiting.value.view.epoch > view.epoch);
        // A report may concern a rival of the new view.
        self.caught_up.clear();
        let planned_replicas = cx.next_replicas();
        let old = std::mem::replace(&mut cx.view, view);
        cx.plan = plan;
        cx.epoch.view = cx.view.epoch;
        cx.config.strategy.prepare(&cx.view.members, cx.view.next.as_deref());
        cx.layout.update(&cx.config, &cx.view, cx.next_replicas());
        cx.suspected.retain(|node| cx.view.member(*node).is_some());
        cx.unanswered.retain(|node, _| cx.view.member(*node).is_some());
        if !cx.is_member() {
            // It misses the writes of later quorums, so it must catch up if it comes back.
            cx.standing.is_caught_up = false;
        } else if old.epoch > 0 {
            let is_now =
                |members, replicas| members == Some(&cx.view.members) && replicas == cx.view.replicas;
            let has_joined =
                is_now(old.next.as_ref(), planned_replicas) && cx.standing.transferred_epoch >= old.epoch;
            cx.standing.is_caught_up =
                has_joined || (cx.standing.is_caught_up && is_now(Some(&old.members), old.replicas));
            // A restored node holds the keys of the old members only.
            cx.standing.is_bootstrapping &= is_now(Some(&old.members), old.replicas);
        }
        assert!(cx.is_member() || !cx.standing.is_caught_up, "only a member counts as caught up");
        let is_same = old.members == cx.view.members && old.replicas == cx.view.replicas;
        let keys_moved = old.epoch > 0 && (old.next.is_some() || !is_same);
        if keys_moved {
            cx.standing.leftovers = cx.standing.leftovers.max(Leftovers::Unowned);
        }
        self.submitted.view_changed(cx);
        self.agreement.view_changed(cx, &old);
        Some(keys_moved)
    }

    /// Stores the changed roster. Returns whether it starts a new epoch.
    pub(crate) fn roster_changed(&mut self, cx: &mut Ctx) -> bool {
        cx.outbox.epoch_batch = cx.write_roster();
        // A node with a new store has yet to catch up.
        self.caught_up.clear();
        let hash = cx.roster.hash();
        std::mem::replace(&mut cx.epoch.roster, hash) != hash
    }

    /// Whether a roster shows that a waiting view belongs to this cluster. `None` if no view depends on it.
    pub(crate) fn verify_cluster(&mut self, cx: &mut Ctx, from: NodeId, roster: &Roster) -> Option<bool> {
        let is_asked =
            |waiting: &&mut WaitingView| !waiting.is_trusted() && waiting.value.view.is_member(from);
        let waiting = self.waiting.iter_mut().find(is_asked)?;
        let is_shared = |(node, (_, store)): (&NodeId, &(u32, StoreId))| {
            *store == cx.store || (cx.view.member(*node).is_some() && cx.roster.has(*node, *store))
        };
        let is_verified = roster.stores.iter().any(is_shared);
        if is_verified {
            waiting.provenance = Provenance::Verified;
            waiting.poll_at = cx.now;
        } else if std::mem::replace(&mut waiting.provenance, Provenance::Doubted) == Provenance::Unverified {
            cx.refuse(from, "the view appears to be from another cluster; check the peer addresses");
        }
        Some(is_verified)
    }

    /// Records a peer's state transfer progress.
    pub(crate) fn standing_received(
        &mut self,
        cx: &mut Ctx,
        from: NodeId,
        epoch: Epoch,
        filled: u64,
        asks: bool,
    ) {
        if epoch.view > cx.view.epoch {
            // The peer answers with its newer view, which nothing else would bring to an idle node.
            cx.send_view(from);
        }
        if asks {
            cx.send(from, Body::Standing { filled: caught_up(cx), asks: false }, Urgency::Normal);
        }
        let views = self.waiting.iter().map(|waiting| &waiting.value.view);
        let awaited = views.filter(|view| view.is_member(from)).map(|view| view.epoch).max();
        // A report does not count for views that this node has yet to see.
        let filled = filled.min(awaited.unwrap_or(0).max(cx.view.epoch));
        let is_relevant = cx.view.member(from).is_some() || awaited.is_some();
        if !is_relevant || self.caught_up.get(&from).is_some_and(|known| *known >= filled) {
            return;
        }
        self.caught_up.insert(from, filled);
        let is_complete = |waiting: &WaitingView| {
            waiting.is_trusted()
                && self.lagging(cx, &waiting.value.view, waiting.begun).len() <= waiting.spare
        };
        if let Some(at) = self.waiting.iter().position(is_complete) {
            self.waiting[at].poll_at = cx.now;
        }
        if cx.pending_view.as_ref().is_some_and(|view| self.lagging(cx, view, cx.view.epoch).is_empty()) {
            self.submitted.poll_at = cx.now;
        }
    }

    /// The members of a view that are not known to have caught up for the epoch `begun`.
    fn lagging(&self, cx: &Ctx, view: &View, begun: u64) -> Vec<NodeId> {
        let reported = |node| self.caught_up.get(&node).copied().unwrap_or(0);
        let epoch_of = |node| if node == cx.config.node { caught_up(cx) } else { reported(node) };
        view.members.iter().map(|member| member.node).filter(|node| epoch_of(*node) < begun).collect()
    }
}

fn ask_standing(cx: &mut Ctx, nodes: Vec<NodeId>) {
    let this = cx.config.node;
    for node in nodes.into_iter().filter(|node| *node != this) {
        cx.send(node, Body::Standing { filled: caught_up(cx), asks: true }, Urgency::Normal);
    }
}

/// Whether to follow a peer's view. An old one is answered with this node's.
pub(crate) fn check_view(cx: &mut Ctx, from: NodeId, view: &View) -> bool {
    if view.validate().is_err() {
        cx.refuse(from, "invalid view");
    } else if view.epoch < cx.view.epoch {
        cx.send_view(from);
    } else if view.epoch == cx.view.epoch && *view != cx.view {
        cx.refuse(from, "the sender has a different view of the same epoch; check `Config::view`");
    } else if view.epoch - cx.view.epoch > VIEWS_MISSED_MAX {
        cx.refuse(from, "the view's epoch is too far ahead");
    } else {
        return true;
    }
    false
}

/// The latest view epoch for which this node holds all its keys.
pub(crate) fn caught_up(cx: &Ctx) -> u64 {
    let full = if cx.standing.is_caught_up { cx.view.epoch - u64::from(cx.view.next.is_some()) } else { 0 };
    cx.standing.transferred_epoch.max(full)
}

/// A node that has missed more views must be restarted with a current one.
const VIEWS_MISSED_MAX: u64 = 1 << 20;
