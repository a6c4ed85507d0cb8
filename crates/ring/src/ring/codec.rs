//! The encoding of a ring, and the delta-coded lists of IDs that the other encodings share.

use quorate_core::NodeId;

use super::build::count_points;
use super::{Ring, RingConfig, Snapshot};
use crate::encoding::{Kind, Reader, Writer};
use crate::hash::PlacementId;
use crate::{Error, NODES_MAX, Node};

pub(super) fn encode(ring: &Ring) -> Vec<u8> {
    let mut writer = Writer::new(Kind::Ring, ring.config().placement);
    writer.number(ring.epoch());
    writer.number(u64::from(ring.config().points_per_weight));
    writer.nodes(ring.nodes());
    writer.finish()
}

pub(super) fn decode_within(bytes: &[u8], points_max: u64) -> Result<Ring, Error> {
    let (mut reader, placement) = Reader::open(bytes, Kind::Ring)?;
    let epoch = reader.number()?;
    let points_per_weight = reader.number_u32()?;
    let nodes = reader.nodes()?;
    reader.finish()?;
    let config = RingConfig { points_per_weight, placement };
    let points = count_points(config, &nodes)? as u64;
    if points > points_max {
        return Err(Error::TooManyPoints { points, max: points_max });
    }
    Ok(Ring::at(epoch, Snapshot::build(config, nodes)?))
}

impl Writer {
    /// Writes nodes that are in ID order.
    pub(crate) fn nodes(&mut self, nodes: impl ExactSizeIterator<Item = Node>) {
        self.numbered(nodes.map(|node| (node.id, node.weight)));
    }

    /// Writes ascending IDs, each with a number.
    pub(crate) fn numbered(&mut self, ids: impl ExactSizeIterator<Item = (NodeId, u32)>) {
        self.number(ids.len() as u64);
        let mut before = 0;
        for (id, number) in ids {
            self.number(id.get() - before);
            self.number(u64::from(number));
            before = id.get();
        }
    }

    /// Writes ascending IDs.
    pub(crate) fn ids(&mut self, ids: &[NodeId]) {
        self.number(ids.len() as u64);
        let mut before = 0;
        for id in ids {
            self.number(id.get() - before);
            before = id.get();
        }
    }
}

impl Reader<'_> {
    /// Reads nodes with strictly ascending IDs.
    pub(crate) fn nodes(&mut self) -> Result<Vec<Node>, Error> {
        self.ascending(2, |reader, id| Ok(Node { id, weight: reader.number_u32()? }))
    }

    /// Reads strictly ascending IDs.
    pub(crate) fn ids(&mut self) -> Result<Vec<NodeId>, Error> {
        self.ascending(1, |_, id| Ok(id))
    }

    /// Reads items of a minimum size, each starting with a delta-encoded ID.
    pub(crate) fn ascending<T>(
        &mut self,
        bytes: usize,
        mut item: impl FnMut(&mut Self, NodeId) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let count = self.count(bytes, NODES_MAX)?;
        let mut items = Vec::with_capacity(count);
        let mut before = None;
        for _ in 0..count {
            let distance = self.number()?;
            if before.is_some() && distance == 0 {
                return Err(self.error("duplicate node ID"));
            }
            let id = before.unwrap_or(0u64).checked_add(distance);
            let id = id.ok_or_else(|| self.error("a node id beyond 64 bits"))?;
            before = Some(id);
            items.push(item(self, NodeId::new(id))?);
        }
        Ok(items)
    }
}

/// No placement has the code zero.
const _: () = assert!(PlacementId::V1.code() > 0);
