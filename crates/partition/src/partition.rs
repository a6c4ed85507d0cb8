use std::borrow::Cow;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use quorate_core::text::pad;
use quorate_core::{ClusterId, NodeId};
use quorate_ring::Slots;
use quorate_ring::hashing::KeyHash;

use crate::codec::{self, Reader, Writer};
use crate::{Error, Redirect};

/// The ID of a partition. A map never reuses one, so it can name a Raft group or a directory.
///
/// The left half of a split and the result of a merge keep the ID of the left partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(transparent))]
pub struct PartitionId(u64);

impl PartitionId {
    /// Creates an ID from its numeric value. A new map numbers its partitions from 1.
    pub const fn new(id: u64) -> Self {
        Self(id)
    }

    /// Returns the numeric value.
    pub const fn get(self) -> u64 {
        self.0
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        codec::counter(reader, "partition").map(Self)
    }
}

quorate_core::numeric_id!(PartitionId(u64), radix 10, label "p");

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        pad(f, format_args!("p{}", self.0))
    }
}

/// How a key maps to its position. A partition is a range of positions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Scheme {
    /// The position is the key, in bytewise order.
    Range,
    /// The position is the key's slot among this many, as four big-endian bytes. It agrees with
    /// [`Slots::slot`].
    HashSlots(u32),
}

impl Scheme {
    /// Returns the key's position.
    #[inline]
    pub fn position(self, key: &[u8]) -> Cow<'_, [u8]> {
        self.with_position(key, |position| match self {
            Self::Range => Cow::Borrowed(key),
            Self::HashSlots(_) => Cow::Owned(position.to_vec()),
        })
    }

    /// Like `position`, without allocating.
    #[inline]
    pub(crate) fn with_position<T>(self, key: &[u8], then: impl FnOnce(&[u8]) -> T) -> T {
        match self {
            Self::Range => then(key),
            Self::HashSlots(count) => {
                let slot = (u128::from(KeyHash::of(key).get()) * u128::from(count)) >> 64;
                then(&(slot as u32).to_be_bytes())
            }
        }
    }

    /// Whether there are positions on both sides of a boundary at `position`.
    pub(crate) fn is_boundary(self, position: &[u8]) -> bool {
        match self {
            Self::Range => !position.is_empty(),
            Self::HashSlots(count) => slot(position).is_some_and(|slot| (1..count).contains(&slot)),
        }
    }

    pub(crate) fn write(self, writer: &mut Writer) {
        writer.u32(match self {
            Self::Range => 0,
            Self::HashSlots(count) => count,
        });
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        match reader.u32()? {
            0 => Ok(Self::Range),
            count @ ..=Slots::COUNT_MAX => Ok(Self::HashSlots(count)),
            _ => Err(codec::invalid("scheme")),
        }
    }
}

/// A partition's descriptor: its range, replicas and epoch. Cloning it does not allocate.
#[doc(alias("shard", "region", "tablet", "range descriptor"))]
#[derive(Clone, Eq)]
pub struct Partition {
    pub(crate) cluster: ClusterId,
    pub(crate) id: PartitionId,
    pub(crate) epoch: u64,
    pub(crate) scheme: Scheme,
    pub(crate) start: Arc<[u8]>,
    pub(crate) end: Option<Arc<[u8]>>,
    pub(crate) replicas: Arc<[NodeId]>,
}

impl Partition {
    /// The partition's ID.
    pub fn id(&self) -> PartitionId {
        self.id
    }

    /// The [cluster](crate::PartitionMap::with_cluster) of the partition's map, or 0 if it is unknown. A
    /// router refuses a redirect with another cluster's descriptor. `==` ignores it.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Names the cluster. Call it after [`decode`](Self::decode): serde keeps the cluster, but `encode` does
    /// not.
    #[must_use]
    pub fn with_cluster(self, cluster: ClusterId) -> Self {
        Self { cluster, ..self }
    }

    /// Grows with each split, merge and replica change. Of two descriptors that contain a key, the one with
    /// the higher epoch is newer, even if their IDs differ.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The first [position](Scheme), inclusive. It is empty for the first partition.
    pub fn start(&self) -> &[u8] {
        &self.start
    }

    /// The start of the next partition, or `None` for the last.
    pub fn end(&self) -> Option<&[u8]> {
        self.end.as_deref()
    }

    /// The partition's hash slots, or `None` in a map of key ranges.
    pub fn slots(&self) -> Option<Range<u32>> {
        let Scheme::HashSlots(count) = self.scheme else { return None };
        Some(slot(&self.start).unwrap_or(0)..self.end().and_then(slot).unwrap_or(count))
    }

    /// The nodes that hold the partition: at least one, all distinct. The first is the preferred leader,
    /// which a router tries first.
    pub fn replicas(&self) -> &[NodeId] {
        &self.replicas
    }

    /// Whether the key belongs to this partition.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.scheme.with_position(key, |position| self.covers(position))
    }

    /// Decides whether a request that was routed with `epoch` may be served under this descriptor.
    ///
    /// Keep the descriptor with the partition's data, and check atomically with the read or write. In a Raft
    /// group, check when the command is applied. A former owner then cannot serve the key, however old its
    /// map is.
    ///
    /// # Errors
    ///
    /// [`Redirect::Stale`] if the request's epoch is older or the key is elsewhere. [`Redirect::Unavailable`]
    /// if the request's epoch is newer, which means that this replica is behind.
    pub fn check(&self, key: &[u8], epoch: u64) -> Result<(), Redirect> {
        if epoch < self.epoch || !self.contains(key) {
            Err(Redirect::Stale(vec![self.clone()]))
        } else if epoch > self.epoch {
            Err(Redirect::Unavailable)
        } else {
            Ok(())
        }
    }

    pub(crate) fn covers(&self, position: &[u8]) -> bool {
        self.start() <= position && self.end().is_none_or(|end| position < end)
    }

    pub(crate) fn can_split_at(&self, at: &[u8]) -> bool {
        self.scheme.is_boundary(at) && self.covers(at) && at != self.start()
    }

    pub(crate) fn split(&self, at: &[u8], right: PartitionId) -> Result<[Self; 2], Error> {
        if !self.can_split_at(at) {
            return Err(Error::SplitPosition { partition: self.id, at: at.to_vec() });
        }
        let at = Arc::<[u8]>::from(at);
        Ok([Self { end: Some(at.clone()), ..self.next() }, Self { id: right, start: at, ..self.next() }])
    }

    pub(crate) fn merge(&self, right: &Self) -> Result<Self, Error> {
        if self.end() != Some(right.start()) {
            return Err(Error::NotAdjacent { left: self.id, right: right.id });
        }
        if self.absent_from(right).chain(right.absent_from(self)).next().is_some() {
            return Err(Error::NotColocated { left: self.id, right: right.id });
        }
        Ok(Self { epoch: self.epoch.max(right.epoch) + 1, end: right.end.clone(), ..self.clone() })
    }

    pub(crate) fn with_replicas(&self, replicas: impl IntoIterator<Item = NodeId>) -> Result<Self, Error> {
        Ok(Self { replicas: replica_set(replicas)?, ..self.next() })
    }

    pub(crate) fn with(&self, node: NodeId) -> Result<Self, Error> {
        if self.replicas.contains(&node) {
            return Err(Error::AlreadyReplica { partition: self.id, node });
        }
        self.with_replicas(self.replicas.iter().copied().chain([node]))
    }

    pub(crate) fn without(&self, node: NodeId) -> Result<Self, Error> {
        if !self.replicas.contains(&node) {
            return Err(Error::NotReplica { partition: self.id, node });
        }
        self.with_replicas(self.replicas.iter().copied().filter(|other| *other != node))
    }

    pub(crate) fn led_by(&self, node: NodeId) -> Result<Self, Error> {
        if !self.replicas.contains(&node) {
            return Err(Error::NotReplica { partition: self.id, node });
        }
        self.with_replicas(
            [node].into_iter().chain(self.replicas.iter().copied().filter(|other| *other != node)),
        )
    }

    /// The replicas that `other` lacks.
    pub(crate) fn absent_from<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = NodeId> + 'a {
        self.replicas.iter().copied().filter(|node| !other.replicas.contains(node))
    }

    fn next(&self) -> Self {
        Self { epoch: self.epoch + 1, ..self.clone() }
    }

    pub(crate) fn write(&self, writer: &mut Writer) {
        self.scheme.write(writer);
        writer.u64(self.id.0).u64(self.epoch).bytes(&self.start).bytes(self.end().unwrap_or_default());
        writer.count(self.replicas.len());
        for node in self.replicas() {
            writer.u64(node.get());
        }
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        let scheme = Scheme::read(reader)?;
        let id = PartitionId::read(reader)?;
        let epoch = codec::counter(reader, "epoch")?;
        let start = codec::bytes(reader)?;
        let end = codec::bytes(reader)?;
        codec::check(start.is_empty() || scheme.is_boundary(start), "start")?;
        codec::check(end.is_empty() || (scheme.is_boundary(end) && start < end), "end")?;
        let replicas = replica_set(reader.list::<_, Vec<_>>(|reader| reader.u64().map(NodeId::new))?)?;
        Ok(Self {
            cluster: ClusterId::default(),
            id,
            epoch,
            scheme,
            start: start.into(),
            end: (!end.is_empty()).then(|| end.into()),
            replicas,
        })
    }

    fn read_cluster(&mut self, reader: &mut Reader<'_>, is_extended: bool) -> Result<(), Error> {
        if is_extended {
            self.cluster = reader.u64()?.into();
        }
        Ok(())
    }

    #[cfg(feature = "serde")]
    fn encode_with_cluster(&self) -> Vec<u8> {
        codec::encode(b'P', |writer| {
            self.write(writer);
            if self.cluster != ClusterId::default() {
                writer.extended().u64(self.cluster.get());
            }
        })
    }
}

codec::encoding!(Partition, b'P', Self::read_cluster, Self::encode_with_cluster);

impl PartialEq for Partition {
    fn eq(&self, other: &Self) -> bool {
        let Self { cluster: _, id, epoch, scheme, start, end, replicas } = self;
        (id, epoch, scheme, start, end, replicas)
            == (&other.id, &other.epoch, &other.scheme, &other.start, &other.end, &other.replicas)
    }
}

/// For example, `p2 ["g", "p") on [1, 2, 3] at epoch 4`.
impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.id;
        let start = self.start.escape_ascii();
        match (self.slots(), self.end()) {
            (Some(slots), _) => write!(f, "{id} slots {slots:?}")?,
            (None, Some(end)) => write!(f, "{id} [\"{start}\", \"{}\")", end.escape_ascii())?,
            (None, None) => write!(f, "{id} [\"{start}\", end)")?,
        }
        let nodes = Vec::from_iter(self.replicas.iter().map(|node| node.get()));
        write!(f, " on {nodes:?} at epoch {}", self.epoch)
    }
}

impl fmt::Debug for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

pub(crate) fn replica_set(
    nodes: impl IntoIterator<Item = impl Into<NodeId>>,
) -> Result<Arc<[NodeId]>, Error> {
    let nodes: Arc<[NodeId]> = nodes.into_iter().map(Into::into).collect();
    let valid = (1..=REPLICAS_MAX).contains(&nodes.len())
        && (1..nodes.len()).all(|index| !nodes[..index].contains(&nodes[index]));
    Error::require(valid, "replicas", &nodes, "1 to 64 distinct nodes").map(|()| nodes)
}

fn slot(position: &[u8]) -> Option<u32> {
    position.try_into().ok().map(u32::from_be_bytes)
}

const REPLICAS_MAX: usize = 64;
