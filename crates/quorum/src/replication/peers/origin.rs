//! Ties a backup that is started with [`Start::Found`](crate::config::Start::Found) to the cluster that it
//! came from.
//!
//! Such a node has a new roster. If it presented that like empty storage, any cluster would admit it and take
//! its records. Its handshakes therefore list the stores of the old roster, which only that cluster shares,
//! and their complements, which only nodes restored from that cluster share.

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::NodeId;
use quorate_storage::StateName;
use quorate_storage::error::WireError;
use quorate_storage::internal::checksum::Location;
use quorate_storage::internal::wire::Reader;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::replication::context::Ctx;
use crate::types::fields::put_list;
use crate::types::roster::Roster;

/// The store hashes of the cluster that this one was restored from. Empty if it was not restored.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Origin(Vec<u64>);

impl Origin {
    pub(crate) fn of(roster: &Roster) -> Self {
        Self(hashes(roster).collect())
    }

    pub(crate) fn read(states: &[(StateName, Bytes)]) -> Result<Self, WireError> {
        let Some((_, stored)) = states.iter().find(|(name, _)| *name == STATE_ORIGIN) else {
            return Ok(Self::default());
        };
        let value = Location::from(STATE_ORIGIN).verify(stored).ok_or(WireError::Field("checksum"))?;
        Reader::new(value).list(Reader::u64).map(Self)
    }

    pub(crate) fn write(&self, cx: &mut Ctx) {
        let mut out = BytesMut::new();
        put_list(&mut out, &self.0, |store, out| out.put_u64_le(*store));
        cx.outbox.write_state(STATE_ORIGIN, &out);
    }

    /// The store hashes for a handshake with `peer`. `adopted` are those of the first cluster that new
    /// storage met.
    pub(super) fn stores(&self, cx: &Ctx, peer: NodeId, adopted: &[u64]) -> Vec<u64> {
        let adopted = if cx.has_cluster() { &[] } else { adopted };
        if self.0.is_empty() && !cx.has_cluster() {
            return adopted.to_vec();
        }
        let mut stores: Vec<u64> = hashes(&cx.roster).chain(adopted.iter().copied()).collect();
        // Once a peer has a store in this cluster, a backup of the old cluster must not replace it.
        if !cx.has_cluster() || cx.roster.known(peer).is_none() {
            stores.extend(self.0.iter().map(|store| !store));
            // A node that has caught up belongs to the new cluster, which rejects the old one.
            if cx.standing.transferred_epoch == 0 {
                stores.extend(&self.0);
            }
        }
        let mut seen = BTreeSet::new();
        stores.retain(|store| seen.insert(*store));
        stores
    }
}

fn hashes(roster: &Roster) -> impl Iterator<Item = u64> {
    roster.stores.iter().map(|(node, (_, store))| hash(*node, *store))
}

pub(super) fn hash(node: NodeId, store: quorate_core::StoreId) -> u64 {
    xxh3_64_with_seed(&store.get().to_le_bytes(), node.get())
}

/// A list of 8-byte hashes. Only restored storage has this entry.
const STATE_ORIGIN: StateName = StateName(16);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn an_entry_decodes_unless_it_is_truncated(stores: Vec<u64>, cut: prop::sample::Index) {
            let read = |value: &[u8]| Origin::read(&[(STATE_ORIGIN, Location::from(STATE_ORIGIN).protect(value))]);
            let mut value = BytesMut::new();
            put_list(&mut value, &stores, |store, out| out.put_u64_le(*store));
            prop_assert_eq!(read(&value), Ok(Origin(stores)));
            prop_assert!(read(&value[..cut.index(value.len())]).is_err());
        }
    }
}
