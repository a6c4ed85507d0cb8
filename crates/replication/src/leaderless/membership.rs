//! Membership changes. A view that completes a change waits until its members have caught up, because former replicas
//! delete their copies when they adopt it.

pub(super) mod roster;

use std::collections::BTreeMap;

use quorate_core::{NodeId, StoreId, Time};

use super::context::Ctx;
use super::context::metadata::Leftovers;
use crate::{Body, Epoch, Roster, Urgency, View};

#[derive(Clone, Debug, Default)]
pub(super) struct Membership {
    /// At most two: the very next view, and the latest one received.
    waiting: Vec<WaitingView>,
    /// The latest view epoch for which each peer reports that it has caught up.
    caught_up: BTreeMap<NodeId, u64>,
}

/// What to do with a view.
pub(super) enum Follow {
    Adopt(View),
    /// It waits, and may be complete already.
    Queued,
    Ignored,
}

#[derive(Clone, Debug)]
struct WaitingView {
    view: View,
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
    pub(super) fn deadline(&self) -> Option<Time> {
        self.waiting.iter().map(|waiting| waiting.poll_at).min()
    }

    /// Queues a view if adopting it could delete records that no other node has yet, or if it may be foreign.
    pub(super) fn follow(&mut self, cx: &mut Ctx, view: View, from: NodeId) -> Follow {
        let (this, current) = (cx.config.node, &cx.view);
        let is_next = view.epoch == current.epoch.saturating_add(1);
        let has_our_next = current.next.as_ref() == Some(&view.members);
        let has_records = cx.standing.is_full || cx.standing.filled >= current.epoch;
        let moves_keys = current.members != view.members && (has_records || (is_next && has_our_next));
        let is_valid = view.epoch > current.epoch && view.validate().is_ok() && view.may_follow(current);
        let knows_peers = cx.peers().into_iter().any(|node| cx.roster.known(node).is_some());
        let is_trusted = is_next || !knows_peers || view.nodes() == [this];
        if current.epoch == 0 || !is_valid || (is_trusted && !moves_keys) {
            return Follow::Adopt(view);
        }
        // Other nodes have completed the change. A member that has lost its storage since catches up in the new view.
        let is_completed = !is_next || from != this;
        let spare = match (moves_keys, is_completed) {
            (false, _) => usize::MAX,
            (true, true) => view.members.len().min(view.replicas.into()) / 2,
            (true, false) => 0,
        };
        // The change began in the previous view, or in the one before that if another change has begun.
        let mut begun = view.epoch.saturating_sub(if view.next.is_some() { 2 } else { 1 });
        if from != this && has_our_next {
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
            let is_later = other.is_trusted() && other.view.epoch > view.epoch;
            if is_later || (other.view == view && other.spare >= spare && other.begun <= begun) {
                return Follow::Ignored;
            }
            self.waiting.remove(at);
        }
        if is_next {
            cx.pending_view = (spare == 0).then(|| view.clone());
            cx.write_view();
        }
        self.waiting.push(WaitingView { view, begun, spare, poll_at: cx.now, provenance });
        Follow::Queued
    }

    /// Returns a view that may be adopted now, and the nodes to send it to. Polls the members of the other due views.
    pub(super) fn next_completed(&mut self, cx: &mut Ctx) -> Option<(View, Vec<NodeId>)> {
        while let Some(at) = self.waiting.iter().position(|waiting| waiting.poll_at <= cx.now) {
            let mut waiting = self.waiting.remove(at);
            let (this, lagging) = (cx.config.node, self.lagging(cx, &waiting));
            if lagging.len() > waiting.spare {
                for node in lagging.into_iter().filter(|node| *node != this) {
                    cx.send(node, Body::Standing { filled: caught_up(cx), asks: true }, Urgency::Normal);
                }
            } else if waiting.is_trusted() {
                // Leaving nodes may hear of it from no one else, unless others have completed the change before.
                return Some((waiting.view, if waiting.spare == 0 { cx.peers() } else { Vec::new() }));
            }
            let members = waiting.view.members.iter().map(|member| member.node);
            let others: Vec<NodeId> = members.filter(|node| *node != this).collect();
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

    /// Makes a view current, unless it is old or invalid. Returns whether the node may now hold keys of other nodes.
    pub(super) fn install(&mut self, cx: &mut Ctx, view: View, from: NodeId) -> Option<bool> {
        if view.epoch <= cx.view.epoch || view.validate().is_err() {
            return None;
        }
        if !view.may_follow(&cx.view) {
            cx.refuse(from, "the view cannot follow the current one");
            return None;
        }
        self.waiting.retain(|waiting| waiting.view.epoch > view.epoch);
        cx.pending_view.take_if(|pending| pending.epoch <= view.epoch);
        cx.epoch.view = view.epoch;
        cx.config.strategy.prepare(&view.members, view.next.as_deref());
        cx.layout.update(&cx.config, &view);
        cx.suspected.retain(|node| view.member(*node).is_some());
        let old = std::mem::replace(&mut cx.view, view);
        if !cx.is_member() {
            // It misses the writes of later quorums, so it must catch up if it comes back.
            cx.standing.is_full = false;
        } else if old.epoch > 0 {
            let is_now = |members| old.replicas == cx.view.replicas && members == Some(&cx.view.members);
            let has_joined = is_now(old.next.as_ref()) && cx.standing.filled >= old.epoch;
            cx.standing.is_full = has_joined || (cx.standing.is_full && is_now(Some(&old.members)));
        }
        let keys_moved = old.epoch > 0 && (old.next.is_some() || old.members != cx.view.members);
        if keys_moved {
            cx.standing.leftovers = cx.standing.leftovers.max(Leftovers::Unowned);
        }
        Some(keys_moved)
    }

    /// Stores the changed roster. Returns whether it starts a new epoch.
    pub(super) fn roster_changed(&mut self, cx: &mut Ctx) -> bool {
        cx.outbox.fence = cx.write_roster();
        // A node with a new store has yet to catch up.
        self.caught_up.clear();
        let hash = cx.roster.hash();
        std::mem::replace(&mut cx.epoch.roster, hash) != hash
    }

    /// Whether a roster shows that a waiting view belongs to this cluster. `None` if no view depends on it.
    pub(super) fn verify_cluster(&mut self, cx: &mut Ctx, from: NodeId, roster: &Roster) -> Option<bool> {
        let is_asked = |waiting: &&mut WaitingView| !waiting.is_trusted() && waiting.view.is_member(from);
        let waiting = self.waiting.iter_mut().find(is_asked)?;
        let is_shared = |(node, (_, store)): (&NodeId, &(u32, StoreId))| {
            *store == cx.store || (cx.view.member(*node).is_some() && cx.roster.has(*node, *store))
        };
        let is_verified = roster.stores.iter().any(is_shared);
        if is_verified {
            (waiting.provenance, waiting.poll_at) = (Provenance::Verified, cx.now);
        } else if std::mem::replace(&mut waiting.provenance, Provenance::Doubted) == Provenance::Unverified {
            cx.refuse(from, "the view appears to be from another cluster; check the peer addresses");
        }
        Some(is_verified)
    }

    /// Records a peer's state transfer progress. Returns whether a waiting view is now complete.
    pub(super) fn standing_received(
        &mut self,
        cx: &mut Ctx,
        from: NodeId,
        epoch: Epoch,
        filled: u64,
        asks: bool,
    ) -> bool {
        if epoch.view > cx.view.epoch {
            // The peer answers with its newer view, which nothing else would bring to an idle node.
            cx.send_view(from);
        }
        let awaited = self.waiting.iter().filter(|waiting| waiting.view.is_member(from));
        let awaited = awaited.map(|waiting| waiting.view.epoch).max();
        if cx.view.member(from).is_some() || awaited.is_some() {
            // A report does not count for views that this node has yet to see.
            let latest = awaited.unwrap_or(0).max(cx.view.epoch);
            let known = self.caught_up.entry(from).or_default();
            *known = filled.min(latest).max(*known);
        }
        if asks {
            cx.send(from, Body::Standing { filled: caught_up(cx), asks: false }, Urgency::Normal);
        }
        let is_complete =
            |view: &WaitingView| view.is_trusted() && self.lagging(cx, view).len() <= view.spare;
        self.waiting.iter().position(is_complete).inspect(|at| self.waiting[*at].poll_at = cx.now).is_some()
    }

    #[cfg(feature = "driver")]
    pub(super) fn outcome(
        &self,
        cx: &Ctx,
        peers: &super::peers::Peers,
        view: &View,
        is_overdue: bool,
    ) -> Option<Result<(), crate::Error>> {
        let is_past = view.epoch < cx.view.epoch && cx.view.may_follow(view);
        if !is_past && *view != cx.view && !self.waiting.iter().any(|waiting| waiting.view == *view) {
            let reason = "cannot follow the current view; build it with `View::joint`, `complete` or `abort`";
            return Some(Err(crate::Error::Invalid { field: "view", reason }));
        }
        if !cx.outbox.is_durable(cx.outbox.view_batch) {
            return None;
        }
        let mut members = view.members.iter().map(|member| member.node);
        let agrees = |node: &NodeId| *node == cx.config.node || peers.agrees(*node, view.epoch);
        if *view != cx.view || members.clone().filter(agrees).count() > view.members.len() / 2 {
            return Some(Ok(()));
        }
        let rival =
            members.find_map(|peer| Some(crate::Error::Mismatch { peer, field: peers.rejected(peer)? }));
        is_overdue.then(|| rival.map_or(Ok(()), Err))
    }

    /// The members of a waiting view that are not known to have caught up.
    fn lagging(&self, cx: &Ctx, WaitingView { view, begun, .. }: &WaitingView) -> Vec<NodeId> {
        let reported = |node| self.caught_up.get(&node).copied().unwrap_or(0);
        let epoch_of = |node| if node == cx.config.node { caught_up(cx) } else { reported(node) };
        view.members.iter().map(|member| member.node).filter(|node| epoch_of(*node) < *begun).collect()
    }
}

/// Whether to follow a peer's view. An old one is answered with this node's.
pub(super) fn check_view(cx: &mut Ctx, from: NodeId, view: &View) -> bool {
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
fn caught_up(cx: &Ctx) -> u64 {
    let full = if cx.standing.is_full { cx.view.epoch - u64::from(cx.view.next.is_some()) } else { 0 };
    cx.standing.filled.max(full)
}

/// A node that has missed more views must be restarted with a current one.
const VIEWS_MISSED_MAX: u64 = 1 << 20;
