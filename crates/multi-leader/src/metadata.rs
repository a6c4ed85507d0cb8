//! The metadata entries. Storage that has been used has all four, each with a checksum.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_clocks::VersionVector;
use quorate_core::{BootId, NodeId, StoreId};
use quorate_storage::error::{InvalidConfig, WireError};
use quorate_storage::internal::checksum::Location;
use quorate_storage::internal::outbox::{key_number, number_key};
use quorate_storage::internal::wire::Reader;
use quorate_storage::internal::{owner, restored};
use quorate_storage::{Key, StateName, Storage, StorageError, Write};

use super::config::Config;
use super::conflicts::Conflicts;
use super::epochs::Epochs;
use super::evicted::Evicted;
use super::index::protected;
use super::io::{
    LINKS, Recovered, STATE_COUNTS, STATE_EVICTED, STATE_IDENTITY, STATE_KNOWLEDGE, STATE_OWNER,
};
use super::knowledge::Knowledge;
use super::place::{Place, put_place, read_place};
use super::record::{put_vector, read_vector};
use super::roster::Roster;
use super::scope::Scope;

/// Changes the conflict policy that a stopped site's storage is bound to. Blocks on I/O.
///
/// A site with records does not start if [`Config::conflicts`] changes to or from [`Conflicts::LastWriter`],
/// which discards siblings. Let all sites catch up, stop them, and call this on the storage of each.
///
/// # Errors
///
/// Fails if the storage cannot be read or written, is corrupt, or belongs to another replication style.
pub fn change_conflicts(storage: &mut dyn Storage, conflicts: Conflicts) -> Result<(), StorageError> {
    let recovered = Recovered::read(storage)?;
    if recovered.state(STATE_IDENTITY).is_none() {
        return Ok(());
    }
    let (mut identity, unconverted) = read(&recovered, STATE_IDENTITY, Identity::read).map_err(|_| {
        StorageError::Damaged { what: "the site's identity".to_owned(), reason: CORRUPT.to_owned() }
    })?;
    identity.keeps_siblings = conflicts.keeps_siblings();
    storage.write(&[identity.write_converting(unconverted.as_deref())])?;
    storage.sync()
}

/// A site's counters, written with each batch.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Counts {
    /// Local writes, over all epochs.
    pub(crate) writes: u64,
    /// Record changes, local or replicated.
    pub(crate) changes: u64,
    /// The last change whose tombstone was evicted, or whose context was [pruned](super::prune).
    pub(crate) last_evicted: u64,
    /// Tombstones.
    pub(crate) tombstones: u64,
    /// The greatest timestamp written or received.
    pub(crate) latest: u64,
    /// The greatest time in the timestamp of an evicted tombstone.
    pub(crate) latest_evicted: u64,
    /// Records, including tombstones; `u64::MAX` if that is unknown, which makes the site rebuild its indexes.
    pub(crate) keys: u64,
}

/// What the storage is bound to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Identity {
    node: NodeId,
    keeps_siblings: bool,
    /// [`Counts::writes`] when the current epoch began.
    pub(crate) writes_before: u64,
    pub(crate) epochs: Epochs,
    pub(crate) roster: Roster,
}

/// How far this site has come in one peer's changes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Checkpoint {
    /// `None` before the first reply.
    pub(crate) place: Option<Place>,
    /// During a resynchronization, the peer's version vector at the first page.
    pub(crate) resync: Option<VersionVector>,
}

/// The state in which a site starts.
pub(crate) struct Metadata {
    pub(crate) counts: Counts,
    pub(crate) identity: Identity,
    pub(crate) knowledge: Knowledge,
    pub(crate) evicted: Evicted,
    pub(crate) checkpoints: BTreeMap<NodeId, Checkpoint>,
    /// Whether a corrupt checkpoint was discarded.
    pub(crate) lost_checkpoint: bool,
    /// The first batch, which stores all of this.
    pub(crate) writes: Vec<Write>,
}

impl Metadata {
    /// Checks the stored state against the configuration and begins a new epoch.
    pub(crate) fn open(config: &Config, recovered: &Recovered, boot: BootId) -> Result<Self, InvalidConfig> {
        let source = restored::source(&recovered.states)
            .map_err(|_| InvalidConfig::conflict("recovered", UNFINISHED))?;
        let mut metadata = if is_new(recovered) {
            let identity = Identity::new(config, source.unwrap_or(recovered.store));
            Self::new(Counts::default(), identity, Knowledge::default(), Evicted::default())
        } else if recovered.state(STATE_IDENTITY).is_none() {
            return Err(InvalidConfig::conflict("recovered", UNCONVERTED));
        } else {
            let (identity, None) = read(recovered, STATE_IDENTITY, Identity::read)? else {
                return Err(InvalidConfig::conflict("recovered", UNCONVERTED));
            };
            Self::new(
                read(recovered, STATE_COUNTS, Counts::read)?,
                identity,
                read(recovered, STATE_KNOWLEDGE, |reader| Knowledge::from_bytes(&reader.rest()))?,
                read(recovered, STATE_EVICTED, Evicted::read)?,
            )
        };
        metadata.read_links(recovered);
        let Self { counts, identity, knowledge, evicted, writes, .. } = &mut metadata;
        identity.check(config, counts)?;
        identity.keeps_siblings = config.policy().keeps_siblings();
        if counts.writes > identity.writes_before {
            let own = VersionVector::from_counts([(identity.epochs.current, counts.writes)]);
            knowledge.learn(&Scope::everything(), &own.map_err(|_| corrupt())?);
        }
        identity.writes_before = counts.writes;
        identity.epochs.begin(recovered.store, boot, counts.changes);
        if let Some(rename) = restored::Rename::of(&recovered.states) {
            identity.roster.rename(rename, config.links.keys().copied().chain([config.node]));
        }
        identity.roster.add(recovered.store, config.node);
        writes.extend([counts.write(), identity.write(), knowledge.write(), evicted.write()]);
        writes.extend(source.map(|_| restored::handled()));
        Ok(metadata)
    }

    fn new(counts: Counts, identity: Identity, knowledge: Knowledge, evicted: Evicted) -> Self {
        let checkpoints = BTreeMap::new();
        let writes = Vec::new();
        Self { counts, identity, knowledge, evicted, checkpoints, lost_checkpoint: false, writes }
    }

    fn read_links(&mut self, recovered: &Recovered) {
        for (key, stored) in &recovered.links {
            let node = key_number(key).map(NodeId::new);
            let value = Location::record(LINKS, key).verify(stored);
            let link = value.and_then(|value| parse(value, Checkpoint::read).ok());
            if let Some((node, link)) = node.zip(link) {
                self.checkpoints.insert(node, link);
            } else {
                // The link starts from the beginning.
                self.writes.push(Write::Record { key: Key::new(LINKS, key.clone()), record: None });
                self.lost_checkpoint = true;
            }
        }
    }
}

/// Whether no site has written to the storage.
pub(crate) fn is_new(recovered: &Recovered) -> bool {
    let names = [STATE_COUNTS, STATE_KNOWLEDGE, STATE_IDENTITY, STATE_EVICTED, STATE_OWNER];
    recovered.links.is_empty() && names.into_iter().all(|name| recovered.state(name).is_none())
}

impl Counts {
    pub(crate) fn write(&self) -> Write {
        let Self { writes, changes, last_evicted, tombstones, latest, latest_evicted, keys } = *self;
        let counts =
            [writes, changes, last_evicted, tombstones, latest, latest_evicted, keys].map(u64::to_le_bytes);
        state(STATE_COUNTS, counts.as_flattened())
    }

    pub(crate) fn read(reader: &mut Reader) -> Result<Self, WireError> {
        let mut next = || reader.u64();
        Ok(Self {
            writes: next()?,
            changes: next()?,
            last_evicted: next()?,
            tombstones: next()?,
            latest: next()?,
            latest_evicted: next()?,
            keys: next()?,
        })
    }
}

impl Identity {
    /// The identity before the first epoch. `store` is the origin of any writes so far.
    pub(crate) fn new(config: &Config, store: StoreId) -> Self {
        let mut roster = Roster::default();
        roster.add(store, config.node);
        Self {
            node: config.node,
            keeps_siblings: config.policy().keeps_siblings(),
            writes_before: 0,
            epochs: Epochs { current: store, past: Vec::new() },
            roster,
        }
    }

    /// Checks that the storage is this node's, and that its records were written under this conflict policy.
    pub(crate) fn check(&self, config: &Config, counts: &Counts) -> Result<(), InvalidConfig> {
        if self.node != config.node {
            return Err(owner::wrong_node(config.node, Some(self.node)));
        }
        if self.keeps_siblings != config.policy().keeps_siblings() && counts.changes > 0 {
            return Err(InvalidConfig::conflict("conflicts", OTHER_POLICY));
        }
        Ok(())
    }

    pub(crate) fn write(&self) -> Write {
        self.write_converting(None)
    }

    /// During an [upgrade](super::upgrade), the entry ends with the first key whose record is `unconverted`.
    pub(crate) fn write_converting(&self, unconverted: Option<&[u8]>) -> Write {
        let mut out = BytesMut::new();
        out.put_u64_le(self.node.get());
        out.put_u8(self.keeps_siblings.into());
        out.put_u64_le(self.writes_before);
        out.put_u128_le(self.epochs.current.get());
        out.put_u32_le(self.epochs.past.len() as u32);
        for (epoch, last) in &self.epochs.past {
            out.put_u128_le(epoch.get());
            out.put_u64_le(*last);
        }
        out.put_u32_le(self.roster.members().len() as u32);
        for (store, node) in self.roster.members() {
            out.put_u64_le(store);
            out.put_u64_le(node);
        }
        out.put_u8(unconverted.is_some().into());
        out.put_slice(unconverted.unwrap_or_default());
        state(STATE_IDENTITY, &out)
    }

    /// Also returns the first unconverted key, if there is one.
    pub(crate) fn read(reader: &mut Reader) -> Result<(Self, Option<Bytes>), WireError> {
        let node = NodeId::new(reader.u64()?);
        let keeps_siblings = reader.flag("conflict policy")?;
        let writes_before = reader.u64()?;
        let mut epochs = Epochs { current: StoreId::new(reader.u128()?), past: Vec::new() };
        for _ in 0..reader.count(24)? {
            epochs.past.push((StoreId::new(reader.u128()?), reader.u64()?));
        }
        let mut roster = Roster::default();
        for _ in 0..reader.count(16)? {
            roster.insert(reader.u64()?, reader.u64()?);
        }
        let unconverted = reader.flag("conversion")?.then(|| reader.rest());
        Ok((Self { node, keeps_siblings, writes_before, epochs, roster }, unconverted))
    }
}

impl Checkpoint {
    pub(crate) fn write(&self, peer: NodeId) -> Option<Write> {
        let mut out = BytesMut::new();
        put_place(&mut out, self.place.as_ref()?);
        out.put_u8(u8::from(self.resync.is_some()));
        self.resync.iter().for_each(|known| put_vector(&mut out, known));
        Some(protected(LINKS, number_key(peer.get()), &out))
    }

    pub(crate) fn read(reader: &mut Reader) -> Result<Self, WireError> {
        let place = Some(read_place(reader)?);
        Ok(Self { place, resync: reader.flag("comparison")?.then(|| read_vector(reader)).transpose()? })
    }
}

impl Knowledge {
    pub(crate) fn write(&self) -> Write {
        state(STATE_KNOWLEDGE, &self.to_bytes())
    }
}

impl Evicted {
    pub(crate) fn write(&self) -> Write {
        let mut out = BytesMut::new();
        put_vector(&mut out, &self.all);
        put_vector(&mut out, &self.unlisted);
        state(STATE_EVICTED, &out)
    }

    fn read(reader: &mut Reader) -> Result<Self, WireError> {
        Ok(Self { all: read_vector(reader)?, unlisted: read_vector(reader)?, is_dirty: false })
    }
}

fn state(name: StateName, value: &[u8]) -> Write {
    Write::State { name, value: Location::from(name).protect(value) }
}

pub(crate) fn read<T>(
    recovered: &Recovered,
    name: StateName,
    decode: impl FnOnce(&mut Reader) -> Result<T, WireError>,
) -> Result<T, InvalidConfig> {
    let value = recovered.state(name).and_then(|stored| Location::from(name).verify(stored));
    parse(value.ok_or_else(corrupt)?, decode)
}

pub(crate) fn parse<T>(
    value: Bytes,
    decode: impl FnOnce(&mut Reader) -> Result<T, WireError>,
) -> Result<T, InvalidConfig> {
    let mut reader = Reader::new(value);
    decode(&mut reader).and_then(|value| reader.finish().map(|()| value)).map_err(|_| corrupt())
}

pub(crate) fn corrupt() -> InvalidConfig {
    InvalidConfig::conflict("recovered", CORRUPT)
}

const CORRUPT: &str =
    "stored metadata is corrupt or from a newer version; restore a backup or start with empty storage";
const UNCONVERTED: &str = "the storage has format 1 or corrupt metadata; call `protocol::upgrade` first";
const UNFINISHED: &str = "the restore did not finish; restore the backup again into empty storage";
const OTHER_POLICY: &str =
    "differs from the policy of the stored records; restore the setting or call `change_conflicts`";

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The metadata after two starts.
    fn started() -> Recovered {
        let mut recovered = Recovered { store: StoreId::new(7), ..Recovered::default() };
        for boot in [1, 2] {
            let writes = Metadata::open(
                &Config::new(1).conflicts(Conflicts::LastWriter),
                &recovered,
                BootId::new(boot),
            )
            .unwrap()
            .writes;
            let state = |write| match write {
                Write::State { name, value } => (name, value),
                Write::Record { .. } => panic!("there are no links"),
            };
            recovered.states = writes.into_iter().map(state).collect();
        }
        recovered
    }

    #[test]
    fn the_layout_is_frozen() {
        let states = started().states;
        let stored: Vec<u8> = states.iter().flat_map(|(_, value)| value.to_vec()).collect();
        let names: Vec<u16> = states.iter().map(|(name, _)| name.0).collect();
        assert_eq!(names, [0x200, 0x202, 0x201, 0x203]);
        assert_eq!((stored.len(), xxhash_rust::xxh3::xxh3_64(&stored)), (192, 15_794_020_372_548_750_270));
    }

    proptest! {
        #[test]
        fn changed_entries_decode_or_are_refused(
            entry in 0..4usize, at in any::<prop::sample::Index>(), byte in any::<u8>(), cut in 0..9usize,
        ) {
            let mut recovered = started();
            let (name, stored) = &mut recovered.states[entry];
            let mut value = Location::from(*name).verify(stored).unwrap().to_vec();
            value.push(0);
            *at.get_mut(&mut value) = byte;
            value.truncate(value.len().saturating_sub(cut));
            *stored = Location::from(*name).protect(&value);
            let _ = Metadata::open(&Config::new(1).conflicts(Conflicts::LastWriter), &recovered, BootId::new(3));
        }
    }
}
