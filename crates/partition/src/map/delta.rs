use std::collections::BTreeSet;

use quorate_core::ClusterId;

use super::table::Entry;
use crate::codec::{self, Reader, Writer};
use crate::{Error, Partition, PartitionId, Scheme};

/// The partitions that changed between two versions of a map. See
/// [`PartitionMap::apply`](crate::PartitionMap::apply).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delta {
    pub(super) cluster: ClusterId,
    pub(super) scheme: Scheme,
    pub(super) since: u64,
    pub(super) version: u64,
    pub(super) next_id: PartitionId,
    /// Sorted and disjoint, with distinct IDs below `next_id`.
    pub(super) entries: Vec<Entry>,
}

impl Delta {
    /// The oldest map version that the delta applies to.
    pub fn since(&self) -> u64 {
        self.since
    }

    /// The map's version after the delta.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The new descriptors, in order. Each replaces what covered its range before.
    pub fn partitions(&self) -> impl ExactSizeIterator<Item = &Partition> {
        self.entries.iter().map(|entry| &entry.partition)
    }

    pub(super) fn write(&self, writer: &mut Writer) {
        self.scheme.write(writer);
        writer.u64(self.cluster.get()).u64(self.since).u64(self.version).u64(self.next_id.get());
        writer.count(self.entries.len());
        for entry in &self.entries {
            entry.partition.write(writer.u64(entry.changed));
        }
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        let scheme = Scheme::read(reader)?;
        let cluster = ClusterId::new(reader.u64()?);
        let since = reader.u64()?;
        let version = codec::counter(reader, "version")?;
        let next_id = PartitionId::read(reader)?;
        let mut ids = BTreeSet::new();
        let entries: Vec<Entry> = reader.list(|reader| {
            let changed = reader.u64()?;
            let partition = Partition::read(reader)?.with_cluster(cluster);
            codec::check(since < changed && changed <= version, "changed")?;
            codec::check(partition.scheme == scheme, "scheme")?;
            codec::check(partition.id < next_id && ids.insert(partition.id), "partition")?;
            Ok(Entry { partition, changed })
        })?;
        for pair in entries.windows(2) {
            codec::check(
                pair[0].partition.end().is_some_and(|end| end <= pair[1].partition.start()),
                "start",
            )?;
        }
        Ok(Self { cluster, scheme, since, version, next_id, entries })
    }
}

codec::encoding!(Delta, b'D');
