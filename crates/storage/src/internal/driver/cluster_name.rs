//! Binds storage to a named cluster.
//!
//! The entry is the little-endian cluster ID and a byte that is 1 if the storage was first used without a
//! name, with a checksum. Later versions may append fields.

use bytes::Bytes;
use quorate_core::ClusterId;

use super::SyncedWrite;
use crate::StateName;
use crate::error::InvalidConfig;
use crate::internal::checksum::Location;
use crate::internal::restored;

/// How the storage relates to the transport's cluster ID.
pub struct ClusterName {
    /// The stored name, or else the transport's ID.
    pub id: ClusterId,
    /// Whether the cluster has a name, and had none when the storage was first used.
    pub is_adopted: bool,
    /// The entry, until it is written.
    unstored: Option<Bytes>,
}

impl ClusterName {
    /// Refuses the storage of another named cluster, unless it has just been restored from a backup.
    pub fn check(
        states: &[(StateName, Bytes)],
        cluster: ClusterId,
        adopting: Option<ClusterId>,
    ) -> Result<Self, InvalidConfig> {
        let location = Location::from(STATE_NAME);
        let is_new = states.is_empty() || !matches!(restored::source(states), Ok(None));
        let entry = states.iter().find(|(name, value)| *name == STATE_NAME && !value.is_empty());
        let Some((_, stored)) = entry.filter(|_| !is_new) else {
            let is_adopted = cluster.is_named() && !is_new;
            let value = location.protect(&[&cluster.get().to_le_bytes()[..], &[is_adopted.into()]].concat());
            // A restore by an earlier release keeps the backup's entry.
            let unstored = if cluster.is_named() { Some(value) } else { entry.map(|_| Bytes::new()) };
            return Ok(Self { id: cluster, is_adopted, unstored });
        };
        let [id @ .., adopted]: [u8; 9] =
            location.verify(stored).and_then(|it| it.first_chunk().copied()).ok_or_else(corrupt)?;
        match ClusterId::new(u64::from_le_bytes(id)) {
            id if id == adopting.unwrap_or(cluster) => {
                Ok(Self { id, is_adopted: adopted == 1, unstored: None })
            }
            stored => Err(other_cluster(cluster, stored)),
        }
    }

    /// Whether the node may still start under another ID.
    pub fn is_tentative(&self) -> bool {
        self.is_adopted && self.unstored.is_some()
    }

    /// The job that stores the name. An adopted name waits for a peer's answer, so that a mistyped one can be
    /// corrected.
    pub fn due(&mut self, is_isolated: impl FnOnce() -> bool) -> Option<SyncedWrite> {
        let value = self.unstored.take_if(|_| !(self.is_adopted && is_isolated()))?;
        Some(SyncedWrite::new(STATE_NAME, value, || ()))
    }
}

pub(crate) const STATE_NAME: StateName = StateName(0xff05);

fn corrupt() -> InvalidConfig {
    let reason = "the stored cluster name is corrupt; start this node on empty storage, or restore a backup";
    InvalidConfig::conflict("recovered", reason)
}

fn other_cluster(cluster: ClusterId, stored: ClusterId) -> InvalidConfig {
    let reason = format!(
        "the storage belongs to a cluster with another name and was not changed (got cluster ID {cluster}, the storage's is \
         {stored}); use that name or empty storage, or copy the data into a new cluster: take a backup, `restore` it into \
         empty storage and start that under the new name"
    );
    InvalidConfig::conflict("cluster", reason)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn only_an_intact_entry_of_the_same_name_passes(name in "[a-z]{1,9}", bit in 0..14 * 8usize, other: Vec<u8>) {
            let cluster = ClusterId::from_name(name).unwrap();
            let passes = |entry: &[u8]| ClusterName::check(&[(STATE_NAME, entry.to_vec().into())], cluster, None).is_ok();
            let mut entry = ClusterName::check(&[], cluster, None).unwrap().unstored.unwrap().to_vec();
            prop_assert_eq!(&entry[..9], [&cluster.get().to_le_bytes()[..], &[0]].concat());
            prop_assert!(passes(&entry));
            let adopting = ClusterName::check(&[(STATE_NAME, entry.clone().into())], 1.into(), Some(cluster));
            prop_assert_eq!(adopting.map(|name| name.id).ok(), Some(cluster));
            entry[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(!passes(&entry) && !passes(&Location::from(STATE_NAME).protect(&other)));
        }
    }
}
