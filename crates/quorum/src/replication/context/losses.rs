//! The losses that the operator has accepted with [`Input::Forsake`](crate::protocol::Input::Forsake).
//!
//! A loss reaches all waiting nodes. It names the view and the stores that were known when it was accepted,
//! so it does not apply to a later change, or to a store that is lost later.

use bytes::BytesMut;
use quorate_core::NodeId;

use super::Ctx;
use crate::types::io::STATE_LOSSES;
use crate::types::message::losses::{Loss, Losses};

impl Loss {
    /// Whether a node may rely on it: a joining node, or a member that is still on the same store.
    fn covers(&self, cx: &Ctx, node: NodeId) -> bool {
        self.epoch == cx.view.epoch
            && (!cx.view.is_member(node) || self.stores.known(node) == cx.roster.known(node))
    }

    /// Orders the losses that one node has accepted.
    fn version(&self) -> (u64, u64, usize) {
        let generations = self.stores.stores.values().map(|(generation, _)| u64::from(*generation));
        (self.epoch, generations.sum(), self.forsaken.len())
    }
}

impl Ctx {
    /// The members that `node` need not wait for.
    pub(crate) fn forsaken_for(&self, node: NodeId) -> Vec<NodeId> {
        let accepted = self.losses_for(node).flat_map(|loss| &loss.forsaken);
        accepted.chain(self.plan.iter().flat_map(|plan| &plan.lost)).copied().collect()
    }

    /// Whether `receiver` takes the records of `source` even if they are incomplete, because both are part of
    /// a loss.
    pub(crate) fn shares_loss(&self, source: NodeId, receiver: NodeId) -> bool {
        let is_part =
            |loss: &Loss| loss.forsaken.contains(&source) || (loss.by == source && loss.covers(self, source));
        self.losses_for(receiver).any(is_part)
    }

    fn losses_for(&self, node: NodeId) -> impl Iterator<Item = &Loss> {
        self.losses.0.iter().filter(move |loss| loss.covers(self, node))
    }

    /// The losses of the current view, if there are any.
    pub(crate) fn current_losses(&self) -> Option<Losses> {
        let current: Vec<_> =
            self.losses.0.iter().filter(|loss| loss.epoch == self.view.epoch).cloned().collect();
        (!current.is_empty()).then_some(Losses(current))
    }

    /// Records that the operator has accepted, on this node, the loss of another node's data.
    pub(crate) fn accept_loss(&mut self, node: NodeId) {
        let is_open = |loss: &&Loss| self.is_waiting() || loss.stores == self.roster;
        let mut forsaken = self.own_loss().filter(is_open).map_or(Vec::new(), |loss| loss.forsaken.clone());
        if !forsaken.contains(&node) {
            forsaken.push(node);
        }
        let loss =
            Loss { by: self.config.node, epoch: self.view.epoch, stores: self.roster.clone(), forsaken };
        self.store_loss(loss);
    }

    /// Extends this node's loss to the stores that the forsaken nodes have registered since, as long as it
    /// waits for them.
    pub(crate) fn update_loss(&mut self) {
        if self.standing.is_caught_up {
            return;
        }
        let Some(mut loss) = self.own_loss().cloned() else { return };
        let stores = loss.forsaken.iter().filter_map(|node| Some((*node, self.roster.known(*node)?)));
        loss.stores.stores.extend(stores);
        self.merge_losses(Losses(vec![loss]));
    }

    /// The nodes that were forsaken here, if this node still waits to catch up.
    pub(crate) fn open_loss(&self) -> Vec<NodeId> {
        // The roster may already list the store that this node is about to supersede.
        let this = self.config.node;
        let own = Some((self.standing.generation, self.store));
        let is_open =
            |loss: &&Loss| loss.by == this && loss.epoch == self.view.epoch && loss.stores.known(this) == own;
        match self.losses.0.iter().find(is_open) {
            Some(loss) if !self.standing.is_caught_up => loss.forsaken.clone(),
            _ => Vec::new(),
        }
    }

    /// Returns whether any loss was new.
    pub(crate) fn merge_losses(&mut self, Losses(others): Losses) -> bool {
        let is_news = |cx: &Self, loss: &Loss| {
            loss.epoch == cx.view.epoch
                && cx.losses.0.iter().all(|known| known.by != loss.by || known.version() < loss.version())
        };
        let mut has_news = false;
        for loss in others {
            if is_news(self, &loss) {
                self.store_loss(loss);
                has_news = true;
            }
        }
        has_news
    }

    fn is_waiting(&self) -> bool {
        !self.standing.is_caught_up || self.view.next.is_some()
    }

    fn own_loss(&self) -> Option<&Loss> {
        self.losses_for(self.config.node).find(|loss| loss.by == self.config.node)
    }

    fn store_loss(&mut self, loss: Loss) {
        let losses = &mut self.losses.0;
        losses.retain(|other| other.by != loss.by && other.epoch == loss.epoch);
        losses.drain(..(losses.len() + 1).saturating_sub(LOSSES_MAX));
        losses.push(loss);
        let mut value = BytesMut::new();
        self.losses.encode(&mut value);
        self.outbox.write_state(STATE_LOSSES, &value);
    }
}

/// Keeps a message with all of them below 1 MiB in the largest cluster.
const LOSSES_MAX: usize = 12;
