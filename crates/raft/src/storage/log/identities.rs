//! The file `raft-identity`, which says whose log a directory holds when the log itself cannot.
//!
//! It has a version (u8, 1), the number under which files are being set aside or zero (u32), the groups, and a CRC-32C.
//! A group is its ID, node, cluster instance or zero, number of voters and their IDs (u64 each). Integers are little-endian.

use std::collections::BTreeMap;
use std::io;

use bytes::{Buf, BufMut};
use quorate_core::NodeId;
use quorate_wal::disk::{Disk, File, Open};

use crate::identity::{Identity, Instance};
use crate::storage::HardState;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Identities {
    pub(super) setting_aside: Option<u32>,
    /// The groups that have something to lose. One without an instance can get no leader's confirmation.
    pub(super) groups: BTreeMap<u64, Identity>,
    /// The last voters of those groups, by which a node without its log recognizes a lost majority. No list is empty.
    pub(super) voters: BTreeMap<u64, Vec<NodeId>>,
}

/// What the file keeps of a group's hard state.
pub(super) fn recorded(hard: &HardState) -> Option<Identity> {
    let Identity { node, instance, fenced, .. } = Identity::read(hard).unwrap_or_default();
    let identity = Identity { node, instance: instance.filter(|_| !fenced), ..Identity::default() };
    (instance.is_some() || hard.term > 0).then_some(identity)
}

impl Identities {
    /// Returns `None` if the file is missing or corrupt.
    pub(super) fn load(disk: &impl Disk) -> io::Result<Option<Self>> {
        let file = match disk.open(NAME, Open::Existing) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let (mut bytes, mut done) = (vec![0; file.len()?.min(BYTES_MAX) as usize], 0);
        while done < bytes.len() {
            match file.read_at(&mut bytes[done..], done as u64)? {
                0 => return Ok(None),
                count => done += count,
            }
        }
        Self::decode(&bytes)
    }

    pub(super) fn save(&self, disk: &impl Disk) -> io::Result<()> {
        let file = disk.open(TEMPORARY, Open::Empty)?;
        file.write_at(&self.encode(), 0)?;
        file.sync()?;
        disk.rename(TEMPORARY, NAME)?;
        disk.sync_directory()
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        out.put_u32_le(self.setting_aside.unwrap_or(0));
        for (group, identity) in &self.groups {
            let voters = self.voters.get(group).map_or(&[][..], Vec::as_slice);
            let head =
                [*group, identity.node.get(), Instance::encode(identity.instance), voters.len() as u64];
            head.into_iter()
                .chain(voters.iter().map(|node| node.get()))
                .for_each(|word| out.put_u64_le(word));
        }
        out.put_u32_le(crc32c::crc32c(&out));
        out
    }

    fn decode(bytes: &[u8]) -> io::Result<Option<Self>> {
        let verified = bytes
            .split_last_chunk()
            .filter(|(body, checksum)| crc32c::crc32c(body).to_le_bytes() == **checksum);
        let Some(([version, body @ ..], _)) = verified else { return Ok(None) };
        let Some((number, groups)) = body.split_first_chunk().filter(|_| *version == VERSION) else {
            return Err(io::Error::other(format!(
                "the file `{NAME}` has format version {version}; use the release that wrote it"
            )));
        };
        let setting_aside = Some(u32::from_le_bytes(*number)).filter(|number| *number > 0);
        let mut decoded = Self { setting_aside, ..Self::default() };
        let mut words = groups.chunks_exact(8).map(|mut word| word.get_u64_le());
        while let [Some(group), Some(node), Some(instance), Some(count)] = [(); 4].map(|()| words.next()) {
            let identity =
                Identity { node: node.into(), instance: Instance::decode(instance), ..Identity::default() };
            decoded.groups.insert(group, identity);
            if count > 0 {
                decoded.voters.insert(group, words.by_ref().take(count as usize).map(NodeId::new).collect());
            }
        }
        Ok(Some(decoded))
    }
}

const NAME: &str = "raft-identity";
const TEMPORARY: &str = "raft-identity.new";
const VERSION: u8 = 1;
const BYTES_MAX: u64 = 64 << 20;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sample(group: u64, instance: u64) -> Identities {
        let identity =
            Identity { node: 4.into(), instance: Instance::decode(instance), ..Identity::default() };
        Identities {
            setting_aside: Some(2),
            groups: [(group, identity)].into(),
            voters: [(group, vec![6.into()])].into(),
        }
    }

    #[test]
    fn version_1_is_frozen_and_a_newer_one_is_not_taken_for_damage() {
        let sealed = |body: &[u8]| [body, &crc32c::crc32c(body).to_le_bytes()].concat();
        assert_eq!(
            sample(3, 5).encode(),
            sealed(b"\x01\x02\0\0\0\x03\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0")
        );
        assert!(Identities::decode(&sealed(b"\x02\0\0\0\0")).is_err());
    }

    proptest! {
        #[test]
        fn it_round_trips_and_damage_is_noticed(group: u64, instance: u64, at in 0..49usize, mask in 1..=255u8) {
            let mut bytes = sample(group, instance).encode();
            prop_assert_eq!(Identities::decode(&bytes).unwrap(), Some(sample(group, instance)));
            prop_assert_eq!(Identities::decode(&bytes[..at]).unwrap(), None);
            bytes[at] ^= mask;
            prop_assert_eq!(Identities::decode(&bytes).unwrap(), None);
        }
    }
}
