//! Redis Cluster's hash slots.

use std::ops::RangeInclusive;

use crc::{CRC_16_XMODEM, Crc};
use quorate_core::{InvalidConfig, NodeId};

use crate::{Error, Placement};

/// Returns a key's Redis Cluster hash slot, from 0 to 16,383, using the CRC-16 of the key or its hash tag.
///
/// The hash tag is the text between the first `{` and the next `}`, if it is not empty. Keys with the same
/// tag share a slot.
///
/// ```
/// use quorate_ring::compat::redis_slot;
/// assert_eq!(redis_slot(b"{user1000}.following"), redis_slot(b"{user1000}.followers"));
/// ```
pub fn redis_slot(key: &[u8]) -> u16 {
    CRC16.checksum(tag(key)) % SLOTS
}

fn tag(key: &[u8]) -> &[u8] {
    let find = |bytes: &[u8], wanted| bytes.iter().position(|byte| *byte == wanted);
    let Some(open) = find(key, b'{') else { return key };
    let behind = &key[open + 1..];
    match find(behind, b'}') {
        Some(len) if len > 0 => &behind[..len],
        _ => key,
    }
}

/// A Redis Cluster slot map, as reported by `CLUSTER SLOTS`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RedisCluster {
    owners: Vec<Option<NodeId>>,
    nodes: Vec<NodeId>,
}

impl RedisCluster {
    /// Creates a map from slot ranges. A node may have several ranges, and unlisted slots are unassigned.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if ranges overlap or a slot exceeds 16,383.
    pub fn new(ranges: impl IntoIterator<Item = (NodeId, RangeInclusive<u16>)>) -> Result<Self, Error> {
        let mut owners = vec![None; usize::from(SLOTS)];
        let mut nodes = Vec::new();
        for (node, range) in ranges {
            if range.is_empty() {
                continue;
            }
            nodes.push(node);
            for slot in range {
                let entry = owners.get_mut(usize::from(slot));
                let entry = entry.ok_or_else(|| InvalidConfig::new("ranges", slot, "slots up to 16,383"))?;
                if entry.replace(node).is_some() {
                    return Err(InvalidConfig::new("ranges", slot, "each slot in at most one range").into());
                }
            }
        }
        nodes.sort_unstable();
        nodes.dedup();
        Ok(Self { owners, nodes })
    }

    /// Returns the owner of the key's slot, or `None` if the slot is unassigned.
    pub fn owner(&self, key: &[u8]) -> Option<NodeId> {
        self.owners.get(usize::from(redis_slot(key))).copied().flatten()
    }
}

impl Placement for RedisCluster {
    fn owner(&self, key: &[u8]) -> Option<NodeId> {
        RedisCluster::owner(self, key)
    }

    /// Returns the owner, then the other masters in ID order, wrapping around. These are not Redis replicas.
    fn owners_into(&self, key: &[u8], count: usize, owners: &mut Vec<NodeId>) {
        let Some(owner) = RedisCluster::owner(self, key) else { return };
        let at = self.nodes.partition_point(|node| *node < owner);
        let (before, from) = self.nodes.split_at(at);
        owners.extend(from.iter().chain(before).copied().take(count));
    }

    fn len(&self) -> usize {
        self.nodes.len()
    }
}

/// The variant in appendix A of the cluster specification.
static CRC16: Crc<u16> = Crc::<u16>::new(&CRC_16_XMODEM);

const SLOTS: u16 = 16_384;
