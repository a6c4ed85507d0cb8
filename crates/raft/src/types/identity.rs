//! Binds stored state to its node and its cluster instance.

use std::num::NonZeroU64;

use quorate_core::{ClusterId, NodeId, StoreId};

use crate::types::stored::HardState;

/// Identifies one bootstrap of a cluster. Logs of different instances never mix.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Instance(pub(crate) NonZeroU64);

impl Instance {
    /// For a new or recovered cluster.
    pub(crate) fn fresh(random: u64) -> Self {
        Self(NonZeroU64::MIN | (random & !Self::UPGRADED))
    }

    /// For a cluster that began in format 1.
    #[cfg(feature = "driver")]
    pub(crate) fn upgraded(hash: u64) -> Self {
        Self(NonZeroU64::MIN | hash | Self::UPGRADED)
    }

    pub(crate) fn is_upgraded(self) -> bool {
        self.0.get() & Self::UPGRADED != 0
    }

    pub(crate) fn decode(bits: u64) -> Option<Self> {
        NonZeroU64::new(bits).map(Self)
    }

    pub(crate) fn encode(instance: Option<Self>) -> u64 {
        instance.map_or(0, |instance| instance.0.get())
    }

    const UPGRADED: u64 = 2;
}

/// Who owns a store. It is kept under reserved keys of [`HardState::stores`], so every `Storage`
/// writes it atomically with the term and before the entries that depend on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Identity {
    pub(crate) node: NodeId,
    /// Mixed into the store ID. Changing it gives up the store's vote.
    pub(crate) salt: u64,
    pub(crate) instance: Option<Instance>,
    /// The store has seen an existing cluster, so it never bootstraps one.
    pub(crate) joining: bool,
    /// Another cluster has replaced `instance`, or claims this node.
    pub(crate) fenced: bool,
    /// The state machine's data is not to be used until a leader's snapshot has replaced it.
    pub(crate) quarantined: bool,
    /// Replicas are known to differ with no majority on either side, so the node refuses users' calls.
    pub(crate) disputed: bool,
    /// How long after a start this store may still be bound by a lease that it granted, in milliseconds.
    pub(crate) lease_ms: u32,
    /// A restore has begun. Unless there is a log, it was interrupted.
    pub(crate) restored: bool,
    /// The named cluster ID under which the node has known a leader.
    pub(crate) name: Option<ClusterId>,
}

impl Identity {
    /// Bits 8 to 31 of the flags are reserved: stored state may have a hash of its program there.
    pub(crate) fn read(hard: &HardState) -> Option<Self> {
        let owner = hard.stores.get(&OWNER_KEY)?.get();
        let cluster = hard.stores.get(&CLUSTER_KEY).map_or(0, |value| value.get());
        Some(Self {
            node: NodeId::new((owner >> 64) as u64),
            salt: owner as u64,
            instance: Instance::decode((cluster >> 64) as u64),
            joining: cluster & 1 != 0,
            fenced: cluster & 2 != 0,
            quarantined: cluster & 4 != 0,
            lease_ms: (cluster >> 32) as u32,
            restored: cluster & 8 != 0,
            disputed: cluster & 16 != 0,
            name: hard.stores.get(&NAME_KEY).map(|value| ClusterId::new(value.get() as u64)),
        })
    }

    pub(crate) fn write(self, hard: &mut HardState) {
        let pack = |high: u64, low: u64| StoreId::new(u128::from(high) << 64 | u128::from(low));
        let flags = u64::from(self.joining)
            | u64::from(self.fenced) << 1
            | u64::from(self.quarantined) << 2
            | u64::from(self.restored) << 3
            | u64::from(self.disputed) << 4
            | u64::from(self.lease_ms) << 32;
        hard.stores.insert(OWNER_KEY, pack(self.node.get(), self.salt));
        hard.stores.insert(CLUSTER_KEY, pack(Instance::encode(self.instance), flags));
        hard.stores.extend(self.name.map(|name| (NAME_KEY, pack(0, name.get()))));
    }

    /// The hard state of an empty store that takes this one's place. It has no vote, and never bootstraps.
    pub(crate) fn replacement(self, salt: u64) -> HardState {
        let Self { node, instance, name, .. } = self;
        let mut hard = HardState::default();
        Self { node, salt, instance, name, joining: true, quarantined: true, ..Self::default() }
            .write(&mut hard);
        hard
    }

    /// The store ID that peers see.
    pub(crate) fn store(self, disk: StoreId) -> StoreId {
        StoreId::new(disk.get() ^ u128::from(self.salt))
    }
}

const OWNER_KEY: NodeId = NodeId::new(u64::from_be_bytes(*b"\xffqrOWNER"));
const CLUSTER_KEY: NodeId = NodeId::new(u64::from_be_bytes(*b"\xffqrCLUST"));
const NAME_KEY: NodeId = NodeId::new(u64::from_be_bytes(*b"\xffqrCNAME"));

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_of_a_program_is_ignored() {
        let identity = Identity { joining: true, lease_ms: 300, ..Identity::default() };
        let mut hard = HardState::default();
        identity.write(&mut hard);
        hard.stores.entry(CLUSTER_KEY).and_modify(|flags| *flags = StoreId::new(flags.get() | 0xFFFF_FF00));
        assert_eq!(Identity::read(&hard), Some(identity));
    }
}
