//! The members that this node caught up without. Their records may be the only copies, so one that returns
//! keeps them, and gets no state transfer from this node until this node has merged them.

use quorate_core::NodeId;

use super::Peers;
use crate::replication::context::Ctx;

impl Peers {
    pub(crate) fn forsake(&mut self, cx: &mut Ctx, peer: NodeId) {
        if !self.is_forsaken(peer) {
            self.marks.forsaken.push(peer);
            self.write_marks(cx);
        }
    }

    /// Names this node's cluster until it has caught up, instead of the one that it met when its storage was
    /// new.
    pub(crate) fn remember_cluster(&mut self, cx: &mut Ctx) {
        self.marks.cluster = self.origin.stores(cx, cx.config.node, &[]);
        self.write_marks(cx);
    }

    pub(crate) fn is_forsaken(&self, peer: NodeId) -> bool {
        self.marks.forsaken.contains(&peer)
    }

    /// Whether a peer caught up without this node, and takes its records even if they are incomplete.
    pub(crate) fn is_forsaken_by(&self, peer: NodeId) -> bool {
        self.links.get(&peer).is_some_and(|link| link.has_forsaken)
    }

    pub(crate) fn forget_forsaken(&mut self, cx: &mut Ctx, forgets: impl Fn(&Ctx, NodeId) -> bool) {
        let before = self.marks.forsaken.len();
        self.marks.forsaken.retain(|peer| !forgets(cx, *peer));
        if self.marks.forsaken.len() < before {
            self.write_marks(cx);
            self.greet_all(cx);
        }
    }

    /// Whether a forsaken peer must wait for its state transfer. It is sent a hello, which tells it to keep
    /// its records.
    pub(crate) fn must_keep(&mut self, cx: &mut Ctx, peer: NodeId) -> bool {
        let must_keep = self.is_forsaken(peer) && !self.is_forsaken_by(peer);
        if must_keep {
            self.greet(cx, peer);
        }
        must_keep
    }
}
