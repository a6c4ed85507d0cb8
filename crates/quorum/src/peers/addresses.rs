//! The transport addresses that nodes advertise. Hellos spread them, so a node that knows one seed reaches all members.

use std::collections::BTreeMap;

use bytes::{BufMut, BytesMut};
use quorate_core::NodeId;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use crate::View;
use crate::context::Ctx;
use crate::io::STATE_ADDRESSES;
use crate::wire::put_list;

/// Each node's address, after a count of how often it was seen to change.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Addresses(pub(crate) BTreeMap<NodeId, (u32, String)>);

impl Addresses {
    #[cfg(feature = "driver")]
    pub(crate) const BYTES_MAX: usize = 255;

    pub(crate) fn encode(&self, out: &mut BytesMut) {
        put_list(out, &self.0, |(node, (version, address)), out| {
            out.put_u64_le(node.get());
            out.put_u32_le(*version);
            out.put_u8(address.len() as u8);
            out.put_slice(address.as_bytes());
        });
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        let entry = |reader: &mut Reader| {
            let node = NodeId::new(reader.u64()?);
            let version = reader.u32()?;
            let length = reader.u8()?;
            let address = String::from_utf8(reader.bytes(length.into())?.into());
            Ok((node, (version, address.map_err(|_| WireError::Field("address"))?)))
        };
        reader.list(entry).map(Self)
    }

    /// Those of this node and of the view's nodes.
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

    /// Those to send to a peer. One that is not in the view also gets the other such nodes, which it may want to add.
    pub(crate) fn for_peer(&self, cx: &Ctx, peer: NodeId) -> Self {
        let mut addresses = self.of_view(cx);
        if cx.view.member(peer).is_none() {
            addresses
                .0
                .extend(self.outsiders(cx, peer).take(OUTSIDERS_MAX).map(|(node, at)| (*node, at.clone())));
        }
        addresses
    }

    /// The nodes outside the view, except this one and `peer`. The highest IDs come first, because they tend to be new.
    pub(crate) fn outsiders(
        &self,
        cx: &Ctx,
        peer: NodeId,
    ) -> impl Iterator<Item = (&NodeId, &(u32, String))> {
        let is_outside =
            move |node: NodeId| ![cx.config.node, peer].contains(&node) && cx.view.member(node).is_none();
        self.0.iter().rev().filter(move |(node, _)| is_outside(**node))
    }

    /// A peer's own address replaces a known one. One that it passes on does if it is newer.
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
