//! Fingerprints of the settings that decide where and how keys are stored.
//!
//! A strategy is opaque, so its fingerprint is the placement of sample keys.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::{BufMut, BytesMut};
use quorate_storage::error::{InvalidConfig, WireError};
use quorate_storage::internal::keyspace_names;
use quorate_storage::internal::wire::Reader;
use quorate_storage::{Key, KeyspaceId};
use xxhash_rust::xxh3::xxh3_64;

use crate::types::config::Config;
use crate::types::keyspace::Kind;
use crate::types::view::{Member, View};

/// The fingerprint of one keyspace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Entry {
    pub(crate) keyspace: KeyspaceId,
    pub(crate) kind: Kind,
    pub(crate) placement: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Layout {
    /// Placement on the current members, and whether this node has stored a record of the keyspace.
    current: BTreeMap<KeyspaceId, (Entry, bool)>,
    /// Placement on the current and the joining members.
    joint: Vec<Entry>,
}

impl Entry {
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        out.put_u32_le(self.keyspace.get());
        out.put_u8(self.kind.to_u8());
        out.put_u64_le(self.placement);
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        let keyspace = KeyspaceId::new(reader.u32()?);
        let kind = Kind::from_u8(reader.u8()?).ok_or(WireError::Field("manner"))?;
        Ok(Self { keyspace, kind, placement: reader.u64()? })
    }
}

impl Layout {
    /// Recomputes the fingerprints for a view that the strategy is prepared for.
    pub(crate) fn update(&mut self, config: &Config, view: &View, next_replicas: u8) {
        self.joint.clear();
        for (&keyspace, settings) in &config.keyspaces {
            let [current, joint] = placements(config, view, next_replicas, keyspace);
            let entry = Entry { keyspace, kind: settings.kind(), placement: current };
            self.current.entry(keyspace).or_insert((entry, false)).0 = entry;
            self.joint.push(Entry { placement: joint, ..entry });
        }
    }

    /// Rejects a configuration that differs from the one under which records were stored.
    pub(crate) fn check(&mut self, stored: &[Entry]) -> Result<(), InvalidConfig> {
        for entry in stored {
            let (field, reason) = match self.current.get_mut(&entry.keyspace) {
                None => (
                    "keyspaces",
                    "lacks a keyspace that the storage holds; restore it, or use `retire_keyspace`",
                ),
                Some((configured, _)) if configured.kind != entry.kind => (
                    "keyspaces",
                    "gives a stored keyspace another consistency mode or data type; restore it, and use a new ID",
                ),
                Some((configured, _)) if configured.placement != entry.placement => {
                    ("strategy", "places keys differently than when they were stored; restore it")
                }
                Some((_, is_used)) => {
                    *is_used = true;
                    continue;
                }
            };
            let keyspace = keyspace_names::describe(entry.keyspace);
            let reason = format!("{reason} ({keyspace} is stored as {:?})", entry.kind);
            return Err(InvalidConfig::conflict(field, reason));
        }
        Ok(())
    }

    pub(crate) fn placement(&self, keyspace: KeyspaceId) -> Option<u64> {
        self.current.get(&keyspace).map(|(entry, _)| entry.placement)
    }

    /// Notes that the storage holds a record of the keyspace. Returns whether it is the first.
    pub(crate) fn use_keyspace(&mut self, keyspace: KeyspaceId) -> bool {
        self.current.get_mut(&keyspace).is_some_and(|(_, is_used)| !std::mem::replace(is_used, true))
    }

    /// The entries to store. A keyspace without records can still be corrected.
    pub(crate) fn used(&self) -> Vec<Entry> {
        self.current.values().filter(|(_, is_used)| *is_used).map(|(entry, _)| *entry).collect()
    }

    pub(crate) fn joint(&self) -> &[Entry] {
        &self.joint
    }
}

/// Hashes the replicas of sample keys: the current ones, then those and the joining ones.
fn placements(config: &Config, view: &View, next_replicas: u8, keyspace: KeyspaceId) -> [u64; 2] {
    let sample = || {
        let mut current = Vec::new();
        let mut joint = Vec::new();
        for sample in 1..=SAMPLES {
            let key = format!("{:032x}", sample.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835));
            let owners = view.owners(&*config.strategy, &Key::new(keyspace, key), next_replicas);
            // Only the sets matter, not their order.
            let set = |members: &[Member]| {
                let mut nodes: Vec<u64> = members.iter().map(|member| member.node.get()).collect();
                nodes.sort_unstable();
                nodes.into_iter().flat_map(u64::to_le_bytes).collect::<Vec<u8>>()
            };
            current.extend(set(&owners.current));
            joint.extend(owners.sets().flat_map(set));
        }
        [xxh3_64(&current), xxh3_64(&joint)]
    };
    // A strategy may accept only its application's keys.
    catch_unwind(AssertUnwindSafe(sample)).unwrap_or_default()
}

const SAMPLES: u128 = 32;
