//! The transport addresses that nodes advertise. Hellos spread them, so a node that knows one seed reaches
//! all members.

use bytes::BytesMut;
use quorate_core::NodeId;

use crate::replication::context::Ctx;
use crate::types::io::STATE_ADDRESSES;
use crate::types::message::addresses::Addresses;
use crate::types::view::View;

impl Addresses {
    /// The addresses of this node and of the view's nodes.
    pub(crate) fn of_view(&self, cx: &Ctx) -> Self {
        let is_listed = |node: NodeId| node == cx.config.node || cx.view.member(node).is_some();
        Self(
            self.0
                .iter()
                .filter(|(node, _)| is_listed(**node))
                .map(|(node, at)| (*node, at.clone()))
                .collect(),
        )
    }

    /// The addresses to send to a peer. A peer outside the view also gets those of the other outsiders, which
    /// it may want to add.
    pub(crate) fn for_peer(&self, cx: &Ctx, peer: NodeId) -> Self {
        let mut addresses = self.of_view(cx);
        if cx.view.member(peer).is_none() {
            addresses
                .0
                .extend(self.outsiders(cx, peer).take(OUTSIDERS_MAX).map(|(node, at)| (*node, at.clone())));
        }
        addresses
    }

    /// The nodes outside the view, except this one and `peer`. The highest IDs come first, because they tend
    /// to be new.
    pub(crate) fn outsiders(
        &self,
        cx: &Ctx,
        peer: NodeId,
    ) -> impl Iterator<Item = (&NodeId, &(u32, String))> {
        let is_outside =
            move |node: NodeId| ![cx.config.node, peer].contains(&node) && cx.view.member(node).is_none();
        self.0.iter().rev().filter(move |(node, _)| is_outside(**node))
    }

    /// Merges a peer's list. The peer's own address always replaces the known one, and another node's does if
    /// it is newer.
    pub(crate) fn learn(&mut self, cx: &mut Ctx, from: NodeId, theirs: &Self) {
        let mut is_news = false;
        for (node, (version, address)) in theirs.0.iter().filter(|(node, _)| **node != cx.config.node) {
            let version = match self.0.get(node) {
                Some((known, old)) if *node == from && old != address => known.saturating_add(1),
                Some((known, _)) if *node != from && known < version => *version,
                None if *node == from || cx.view.member(*node).is_some() || !cx.is_member() => *version,
                _ => continue,
            };
            self.0.insert(*node, (version, address.clone()));
            is_news = true;
        }
        if self.0.len() > 3 * View::MEMBERS_MAX {
            *self = self.of_view(cx);
        }
        if is_news {
            let mut value = BytesMut::new();
            self.encode(&mut value);
            cx.outbox.write_state(STATE_ADDRESSES, &value);
        }
    }
}

const OUTSIDERS_MAX: usize = 256;
