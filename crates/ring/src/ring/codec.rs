use quorate_core::NodeId;

use super::build::count_points;
use super::{Ring, RingConfig, Snapshot};
use crate::encoding::{Kind, Reader, Writer};
use crate::{Error, NODES_MAX, Node, PlacementId};

impl Ring {
    /// Encodes the epoch, configuration and members, in about 20 bytes plus 2 to 4 per node with consecutive IDs.
    ///
    /// The format is stable:
    ///
    /// 1. A header: the magic `QR`, a version byte and the little-endian [`PlacementId::code`].
    /// 2. A body of LEB128 numbers: the epoch, `points_per_weight`, the node count, then each node's ID delta and
    ///    weight in ID order.
    /// 3. The little-endian xxh3-64 of the preceding bytes.
    ///
    /// ```
    /// use quorate_ring::Ring;
    ///
    /// let ring = Ring::new([1, 2, 3])?;
    /// assert_eq!(Ring::decode(&ring.encode())?, ring);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new(Kind::Ring, self.config().placement);
        writer.number(self.epoch());
        writer.number(u64::from(self.config().points_per_weight));
        writer.nodes(self.nodes());
        writer.finish()
    }

    /// Decodes the output of [`encode`](Self::encode), with at most [`DECODED_POINTS_MAX`](Self::DECODED_POINTS_MAX)
    /// virtual nodes.
    ///
    /// A short input can describe a large ring. The limit bounds the table at 64 MiB, and twice that while it is built.
    ///
    /// # Errors
    ///
    /// The errors of [`decode_within`](Self::decode_within).
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        Self::decode_within(bytes, Self::DECODED_POINTS_MAX)
    }

    /// Like [`decode`](Self::decode), with a limit of `points_max` virtual nodes, up to
    /// [`POINTS_MAX`](crate::POINTS_MAX). Each uses 16 bytes, and twice that while the ring is built.
    ///
    /// # Errors
    ///
    /// [`Error::Encoding`] for corrupt input or an unknown version, [`Error::TooManyPoints`] above `points_max`
    /// (checked before building), or the errors of [`with_config`](Self::with_config).
    pub fn decode_within(bytes: &[u8], points_max: u64) -> Result<Self, Error> {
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
        Ok(Self::at(epoch, Snapshot::build(config, nodes)?))
    }

    /// The virtual node limit of [`decode`](Self::decode): 2²², or about 26,000 nodes with the default configuration.
    pub const DECODED_POINTS_MAX: u64 = 1 << 22;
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
        self.rising(2, |reader, id| Ok(Node { id, weight: reader.number_u32()? }))
    }

    /// Reads strictly ascending IDs.
    pub(crate) fn ids(&mut self) -> Result<Vec<NodeId>, Error> {
        self.rising(1, |_, id| Ok(id))
    }

    /// Reads items of a minimum size, each starting with a delta-encoded ID.
    pub(crate) fn rising<T>(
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

/// The placement code must fit in its two bytes of the header.
const _: () = assert!(PlacementId::V1.code() > 0);
