use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use quorate_core::{ClusterId, NodeId};
use quorate_ring::Slots;

use crate::codec::{self, Reader, Writer};
use crate::partition::replica_set;
use crate::{Error, Partition, PartitionId, Redirect, Scheme};

mod delta;
mod table;

pub use delta::Delta;
use table::{Entry, Table};

/// A versioned map from keys to partitions, with no gap and no overlap.
///
/// One authority changes the map, and copies follow it with [`Delta`]s. A lookup takes logarithmic time and
/// does not allocate. A clone takes linear time.
///
/// ```
/// use quorate_partition::PartitionMap;
/// # fn main() -> Result<(), quorate_partition::Error> {
/// let mut map = PartitionMap::ranges([1, 2, 3])?;
/// let mut copy = map.clone();
/// let delta = map.split(map.lookup(b"m").id(), b"m")?;
/// assert_eq!(map.lookup(b"pear").start(), b"m");
/// assert_eq!(map.scan("apple".."pear").count(), 2);
/// copy.apply(&delta)?;
/// assert_eq!(copy, map);
/// # Ok(())
/// # }
/// ```
#[doc(alias("shard map", "routing table", "range map"))]
#[derive(Clone)]
pub struct PartitionMap {
    cluster: ClusterId,
    scheme: Scheme,
    version: u64,
    next_id: PartitionId,
    table: Table,
    /// A partition keeps its start for life.
    starts: BTreeMap<PartitionId, Arc<[u8]>>,
}

impl PartitionMap {
    /// Creates a map of key ranges with one partition, on `replicas`.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] unless there are 1 to 64 distinct replicas.
    pub fn ranges(replicas: impl IntoIterator<Item = impl Into<NodeId>>) -> Result<Self, Error> {
        Self::new(Scheme::Range, [(b"", replicas)])
    }

    /// Creates a map with one partition for each of the table's slots, on the slot's holders.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if a slot is unassigned.
    pub fn from_slots(slots: &Slots) -> Result<Self, Error> {
        let partitions = (0..slots.slots()).map(|slot| (slot.to_be_bytes(), slots.holders(slot)));
        Self::new(Scheme::HashSlots(slots.slots()), partitions)
    }

    /// Creates a pre-split map at version 1 from each partition's start [position](Scheme) and replicas.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] unless the starts ascend from the empty key or slot 0, each partition has 1 to 64
    /// distinct replicas, and a hash scheme has 1 to 1,048,576 slots.
    pub fn new<R: IntoIterator<Item: Into<NodeId>>>(
        scheme: Scheme,
        partitions: impl IntoIterator<Item = (impl AsRef<[u8]>, R)>,
    ) -> Result<Self, Error> {
        let valid = matches!(scheme, Scheme::Range | Scheme::HashSlots(1..=Slots::COUNT_MAX));
        Error::require(valid, "scheme", scheme, "1 to 1,048,576 slots")?;
        let mut entries: Vec<Entry> = Vec::new();
        for ((start, replicas), id) in partitions.into_iter().zip(1..) {
            let given = start.as_ref();
            let start = Arc::<[u8]>::from(if id == 1 { &[] } else { given });
            let valid = match entries.last_mut() {
                None => given.is_empty() || (scheme != Scheme::Range && given == [0; 4]),
                Some(Entry { partition: previous, .. }) => {
                    previous.end = Some(start.clone());
                    scheme.is_boundary(given) && previous.start() < given
                }
            };
            let allowed = "positions that ascend from the empty key or slot 0";
            Error::require(valid, "start", format_args!("\"{}\"", given.escape_ascii()), allowed)?;
            let id = PartitionId::new(id);
            let replicas = replica_set(replicas)?;
            entries.push(Entry {
                partition: Partition {
                    cluster: ClusterId::default(),
                    id,
                    epoch: 1,
                    scheme,
                    start,
                    end: None,
                    replicas,
                },
                changed: 1,
            });
        }
        Error::positive("partitions", entries.len())?;
        let next_id = PartitionId::new(entries.len() as u64 + 1);
        Self::from_delta(Delta {
            cluster: ClusterId::default(),
            scheme,
            since: 0,
            version: 1,
            next_id,
            entries,
        })
    }

    /// Names the map's cluster, so that it rejects the deltas and plans of another, and a router its
    /// redirects. The default is cluster 0.
    #[must_use]
    pub fn with_cluster(self, cluster: ClusterId) -> Self {
        let named =
            |entry: &Entry| Entry { partition: entry.partition.clone().with_cluster(cluster), ..*entry };
        Self { cluster, table: Table::new(self.table.iter_from(&[]).map(named).collect()), ..self }
    }

    /// The cluster that the map belongs to.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// How keys map to positions.
    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    /// The version, which grows by one with each change.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The number of partitions.
    #[expect(clippy::len_without_is_empty, reason = "a map is never empty")]
    pub fn len(&self) -> usize {
        self.starts.len()
    }

    /// Returns the partition that contains `key`.
    #[inline]
    pub fn lookup(&self, key: &[u8]) -> &Partition {
        self.scheme.with_position(key, |position| self.at(position))
    }

    /// Returns the partition with this ID.
    pub fn get(&self, id: PartitionId) -> Option<&Partition> {
        self.starts.get(&id).map(|start| self.at(start))
    }

    /// Returns the partition that starts where `id` ends.
    pub fn successor(&self, id: PartitionId) -> Option<&Partition> {
        self.get(id)?.end().map(|end| self.at(end))
    }

    /// Iterates over the partitions in order.
    pub fn iter(&self) -> impl Iterator<Item = &Partition> {
        self.table.iter_from(&[]).map(|entry| &entry.partition)
    }

    /// Iterates in order over the partitions that a scan of `keys` touches. With hash slots, that is all of
    /// them. An empty or reversed range touches none.
    pub fn scan<K: AsRef<[u8]>, R: RangeBounds<K>>(
        &self,
        keys: R,
    ) -> impl Iterator<Item = &Partition> + use<'_, K, R> {
        let after = |key: &K| [key.as_ref(), &[0]].concat();
        let mut start = match keys.start_bound() {
            Bound::Included(key) => key.as_ref().to_vec(),
            Bound::Excluded(key) => after(key),
            Bound::Unbounded => Vec::new(),
        };
        let mut end = match keys.end_bound() {
            Bound::Included(key) => Some(after(key)),
            Bound::Excluded(key) => Some(key.as_ref().to_vec()),
            Bound::Unbounded => None,
        };
        if end.as_ref().is_some_and(|end| *end <= start) {
            end = Some(Vec::new());
        } else if self.scheme != Scheme::Range {
            start = Vec::new();
            end = None;
        }
        let partitions = self.table.iter_from(&start).map(|entry| &entry.partition);
        partitions.take_while(move |partition| end.as_deref().is_none_or(|end| partition.start() < end))
    }

    /// Like [`Partition::check`], and also checks that `node` is a replica. Returns the key's partition.
    ///
    /// This suffices only if a node's map is updated before the node gives up a partition.
    ///
    /// # Errors
    ///
    /// The [`Redirect`] to answer with.
    pub fn check(&self, node: NodeId, key: &[u8], epoch: u64) -> Result<&Partition, Redirect> {
        let partition = self.lookup(key);
        partition.check(key, epoch)?;
        if partition.replicas.contains(&node) {
            Ok(partition)
        } else {
            Err(Redirect::Stale(vec![partition.clone()]))
        }
    }

    /// Splits a partition. The right half starts at the [position](Scheme) `at` and gets a new ID.
    ///
    /// # Errors
    ///
    /// [`Error::UnknownPartition`] or [`Error::SplitPosition`].
    pub fn split(&mut self, id: PartitionId, at: &[u8]) -> Result<Delta, Error> {
        let halves = self.require(id)?.split(at, self.next_id)?;
        Ok(self.commit(halves))
    }

    /// Merges a partition with its successor.
    ///
    /// # Errors
    ///
    /// [`Error::UnknownPartition`], [`Error::NotAdjacent`] or [`Error::NotColocated`].
    pub fn merge(&mut self, left: PartitionId, right: PartitionId) -> Result<Delta, Error> {
        let merged = self.require(left)?.merge(self.require(right)?)?;
        Ok(self.commit([merged]))
    }

    /// Replaces a partition's replicas.
    ///
    /// # Errors
    ///
    /// [`Error::UnknownPartition`], or [`Error::Config`] unless there are 1 to 64 distinct replicas.
    pub fn set_replicas(
        &mut self,
        id: PartitionId,
        replicas: impl IntoIterator<Item = impl Into<NodeId>>,
    ) -> Result<Delta, Error> {
        let partition = self.require(id)?.with_replicas(replicas.into_iter().map(Into::into))?;
        Ok(self.commit([partition]))
    }

    /// Returns what changed after `version`, however old that is. It scans the map and needs no log.
    pub fn delta_since(&self, version: u64) -> Delta {
        let changed = self.table.iter_from(&[]).filter(|entry| entry.changed > version);
        self.delta(version, changed.cloned().collect())
    }

    /// Brings a copy up to the delta's version. A delta that is not newer than the map is ignored.
    ///
    /// # Errors
    ///
    /// [`Error::DeltaGap`] if an earlier delta is missing. [`Error::WrongCluster`], [`Error::WrongScheme`] or
    /// [`Error::Inconsistent`] if the delta is from another map.
    pub fn apply(&mut self, delta: &Delta) -> Result<(), Error> {
        self.require_cluster(delta.cluster)?;
        if delta.scheme != self.scheme {
            return Err(Error::WrongScheme { ours: self.scheme, theirs: delta.scheme });
        }
        if delta.version <= self.version {
            return Ok(());
        }
        if delta.since > self.version {
            return Err(Error::DeltaGap { since: delta.since, version: self.version });
        }
        check_runs(&delta.entries, |bound| bound.is_none_or(|bound| self.at(bound).start() == bound))?;
        for new in delta.partitions() {
            let old = self.at(new.start());
            let reason = if self.starts.get(&new.id).is_some_and(|start| *start != new.start) {
                "its ID is in use elsewhere"
            } else if new.epoch <= old.epoch && new != old {
                "it does not descend from the partition that it replaces"
            } else {
                continue;
            };
            return Err(Error::Inconsistent { partition: new.id, reason });
        }
        self.install(delta);
        Ok(())
    }

    /// Replaces whole partitions with descriptors that were derived from them.
    pub(crate) fn commit(&mut self, partitions: impl IntoIterator<Item = Partition>) -> Delta {
        self.version += 1;
        let entries = Vec::from_iter(
            partitions.into_iter().map(|partition| Entry { partition, changed: self.version }),
        );
        for entry in &entries {
            self.next_id = self.next_id.max(PartitionId::new(entry.partition.id.get() + 1));
        }
        let delta = self.delta(self.version - 1, entries);
        self.install(&delta);
        delta
    }

    /// Keeps later splits from using the IDs below `next_id`.
    pub(crate) fn reserve(&mut self, next_id: PartitionId) {
        if next_id > self.next_id {
            (self.next_id, self.version) = (next_id, self.version + 1);
        }
    }

    pub(crate) fn next_id(&self) -> PartitionId {
        self.next_id
    }

    pub(crate) fn require(&self, id: PartitionId) -> Result<&Partition, Error> {
        self.get(id).ok_or(Error::UnknownPartition(id))
    }

    pub(crate) fn require_cluster(&self, theirs: ClusterId) -> Result<(), Error> {
        if theirs == self.cluster { Ok(()) } else { Err(Error::WrongCluster { ours: self.cluster, theirs }) }
    }

    #[inline]
    pub(crate) fn at(&self, position: &[u8]) -> &Partition {
        &self.table.find(position).partition
    }

    fn delta(&self, since: u64, entries: Vec<Entry>) -> Delta {
        let Self { cluster, scheme, version, next_id, .. } = *self;
        Delta { cluster, scheme, since, version, next_id, entries }
    }

    fn install(&mut self, delta: &Delta) {
        for entry in &delta.entries {
            let new = &entry.partition;
            if let Some(replaced) = self.table.insert(entry.clone()) {
                self.starts.remove(&replaced.partition.id);
            }
            self.starts.insert(new.id, new.start.clone());
            let later = self.table.iter_from(new.start()).skip(1).map(|entry| &entry.partition);
            for absorbed in Vec::from_iter(later.take_while(|old| new.covers(old.start())).cloned()) {
                self.table.remove(absorbed.start());
                self.starts.remove(&absorbed.id);
            }
        }
        self.version = delta.version;
        self.next_id = self.next_id.max(delta.next_id);
    }

    fn from_delta(delta: Delta) -> Result<Self, Error> {
        let Delta { cluster, scheme, since, version, next_id, entries } = delta;
        codec::check(since == 0 && !entries.is_empty(), "partitions")?;
        check_runs(&entries, |bound| bound.is_none_or(<[u8]>::is_empty))?;
        let starts =
            entries.iter().map(|entry| (entry.partition.id, entry.partition.start.clone())).collect();
        Ok(Self { cluster, scheme, version, next_id, table: Table::new(entries), starts })
    }

    pub(crate) fn write(&self, writer: &mut Writer) {
        self.delta_since(0).write(writer);
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        Self::from_delta(Delta::read(reader)?)
    }
}

codec::encoding!(PartitionMap, b'M');

impl PartialEq for PartitionMap {
    fn eq(&self, other: &Self) -> bool {
        self.delta(0, Vec::new()) == other.delta(0, Vec::new())
            && self.table.iter_from(&[]).eq(other.table.iter_from(&[]))
    }
}

impl Eq for PartitionMap {}

/// One partition on each line.
impl fmt::Display for PartitionMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.iter().try_for_each(|partition| writeln!(f, "{partition}"))
    }
}

impl fmt::Debug for PartitionMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PartitionMap")
            .field("cluster", &self.cluster)
            .field("version", &self.version)
            .field("partitions", &Vec::from_iter(self.iter()))
            .finish()
    }
}

/// Checks that each run of adjacent entries starts and ends at a bound that `fits`.
fn check_runs(entries: &[Entry], fits: impl Fn(Option<&[u8]>) -> bool) -> Result<(), Error> {
    for run in entries.chunk_by(|left, right| left.partition.end() == Some(right.partition.start())) {
        let first = &run[0].partition;
        let last = &run[run.len() - 1].partition;
        for (partition, bound) in [(first.id, Some(first.start())), (last.id, last.end())] {
            if !fits(bound) {
                return Err(Error::Inconsistent { partition, reason: "it would leave a gap or an overlap" });
            }
        }
    }
    Ok(())
}
