//! The file `raft-identity`, which says whose log a directory holds when the log itself cannot.
//!
//! It has a version (u8, 2), the number under which files are being set aside or zero (u32), the groups, and
//! a CRC-32C. A group is its ID, node, cluster instance or zero, number of voters (u64 each) and the voters.
//! A voter is its ID, the length of its address (u64 each) and that address; in version 1, only its ID.
//! Integers are little-endian.

use std::collections::BTreeMap;
use std::io;

use bytes::{Buf, BufMut};
use quorate_wal::disk::{Disk, File, Open};

use crate::storage::HardState;
use crate::types::identity::{Identity, Instance};
use crate::types::membership::VoterAddresses;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Identities {
    pub(super) setting_aside: Option<u32>,
    /// The groups that have something to lose. One without an instance can get no leader's confirmation.
    pub(super) groups: BTreeMap<u64, Identity>,
    /// The last voters of those groups, by which a node without its log recognizes a lost majority. No list
    /// is empty.
    pub(super) voters: BTreeMap<u64, VoterAddresses>,
}

/// What the file keeps of a group's hard state.
pub(super) fn recorded(hard: &HardState) -> Option<Identity> {
    let Identity { node, instance, fenced, .. } = Identity::read(hard).unwrap_or_default();
    let identity = Identity { node, instance: if fenced { None } else { instance }, ..Identity::default() };
    (instance.is_some() || hard.term > 0).then_some(identity)
}

impl Identities {
    /// Returns `None` if the file is missing or corrupt.
    pub(super) fn load(disk: &impl Disk) -> io::Result<Option<Self>> {
        let file = match disk.open(NAME, Open::Existing) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let mut bytes = vec![0; file.len()?.min(BYTES_MAX) as usize];
        let mut done = 0;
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
            let voters = self.voters.get(group).cloned().unwrap_or_default();
            out.put_u64_le(*group);
            out.put_u64_le(identity.node.get());
            out.put_u64_le(Instance::encode(identity.instance));
            out.put_u64_le(voters.len() as u64);
            for (node, address) in voters {
                out.put_u64_le(node.get());
                out.put_u64_le(address.len() as u64);
                out.put_slice(address.as_bytes());
            }
        }
        out.put_u32_le(crc32c::crc32c(&out));
        out
    }

    fn decode(bytes: &[u8]) -> io::Result<Option<Self>> {
        let verified = bytes
            .split_last_chunk()
            .filter(|(body, checksum)| crc32c::crc32c(body).to_le_bytes() == **checksum);
        let Some(([version, body @ ..], _)) = verified else { return Ok(None) };
        if !(1..=VERSION).contains(version) {
            return Err(io::Error::other(format!(
                "the file `{NAME}` has format version {version}; use the release that wrote it"
            )));
        }
        Ok(Self::decode_body(*version, body))
    }

    fn decode_body(version: u8, body: &[u8]) -> Option<Self> {
        let word = |rest: &mut &[u8]| (rest.len() >= 8).then(|| rest.get_u64_le());
        let (number, mut rest) = body.split_first_chunk()?;
        let setting_aside = Some(u32::from_le_bytes(*number)).filter(|number| *number > 0);
        let mut decoded = Self { setting_aside, ..Self::default() };
        while !rest.is_empty() {
            let group = word(&mut rest)?;
            let node = word(&mut rest)?.into();
            let instance = Instance::decode(word(&mut rest)?);
            decoded.groups.insert(group, Identity { node, instance, ..Identity::default() });
            for _ in 0..word(&mut rest)? {
                let voter = word(&mut rest)?.into();
                let length = if version == 1 { 0 } else { word(&mut rest)?.try_into().ok()? };
                let address = String::from_utf8(rest.get(..length)?.to_vec()).ok()?;
                rest.advance(length);
                decoded.voters.entry(group).or_default().insert(voter, address);
            }
        }
        Some(decoded)
    }
}

const NAME: &str = "raft-identity";
const TEMPORARY: &str = "raft-identity.new";
const VERSION: u8 = 2;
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
            voters: [(group, [(6.into(), "a:1".to_owned())].into())].into(),
        }
    }

    #[test]
    fn the_versions_are_frozen_and_a_newer_one_is_not_taken_for_damage() {
        let sealed = |body: &[u8]| [body, &crc32c::crc32c(body).to_le_bytes()].concat();
        let body = &b"\x02\0\0\0\x03\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0"[..];
        assert_eq!(sample(3, 5).encode(), sealed(&[b"\x02", body, b"\x03\0\0\0\0\0\0\0a:1"].concat()));
        let first = Identities { voters: [(3, [(6.into(), String::new())].into())].into(), ..sample(3, 5) };
        assert_eq!(Identities::decode(&sealed(&[b"\x01", body].concat())).unwrap(), Some(first));
        assert!(Identities::decode(&sealed(b"\x03\0\0\0\0")).is_err());
    }

    proptest! {
        #[test]
        fn it_round_trips_and_damage_is_noticed(group: u64, instance: u64, at in 0..60usize, mask in 1..=255u8) {
            let mut bytes = sample(group, instance).encode();
            prop_assert_eq!(Identities::decode(&bytes).unwrap(), Some(sample(group, instance)));
            prop_assert_eq!(Identities::decode(&bytes[..at]).unwrap(), None);
            bytes[at] ^= mask;
            prop_assert_eq!(Identities::decode(&bytes).unwrap(), None);
            prop_assert!(!(1..56).contains(&at) || Identities::decode_body(2, &bytes[1..56]) != Some(sample(group, instance)));
        }
    }
}
