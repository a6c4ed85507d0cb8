//! The metadata entries and their encodings.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{NodeId, Outcome, StoreId};
use quorate_storage::error::{InvalidConfig, WireError};
use quorate_storage::internal::checksum::Location;
use quorate_storage::internal::owner;
use quorate_storage::internal::wire::Reader;
use quorate_storage::{StateName, StorageError};

use super::config::Config;
use super::entry::{Epoch, Mark, put_epoch, put_mark, read_epoch, read_mark};
use super::format::{STATE_BASE, STATE_EPOCH, STATE_FORMAT, STATE_GROUP, STATE_OWNER, STATE_SYNC};
use super::log::{Base, Log, put_base, read_base};
use super::settings::Settings;
use super::sync_state::SyncState;

/// The metadata entries, which a node writes together at its first start.
pub(crate) struct Metadata {
    /// The entry that names the node.
    pub(crate) owner: Bytes,
    pub(crate) base: Base,
    pub(crate) state: EpochState,
    pub(crate) sync: SyncState,
    pub(crate) group: Group,
}

/// What a node knows about its place in the group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Group {
    /// The store that this entry was written to. In any other it is a copy.
    pub(crate) store: StoreId,
    /// Whether this node bootstrapped the log and has never had a follower.
    pub(crate) is_unfollowed: bool,
    /// Set from the detection of a restore until the node has caught up.
    pub(crate) restore: Option<Restore>,
    /// The settings under which the leader acknowledged writes.
    pub(crate) settings: Settings,
}

/// The current epoch and what this node has done in it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EpochState {
    /// The ID of the cluster instance and its log; zero while none is known.
    pub(crate) history: StoreId,
    pub(crate) epoch: Epoch,
    /// The epoch's leader or candidate, if known.
    pub(crate) leader: Option<NodeId>,
    /// Whether this node has led in this epoch. If so, it resumes after a restart.
    pub(crate) has_led: bool,
    /// Whether this store has once held all that its node had acknowledged. From then on it knows what it
    /// lacks.
    pub(crate) is_trusted: bool,
    /// The last entry that this node can have acknowledged before it discarded entries.
    pub(crate) floor: Mark,
}

/// How a node came to hold older data than it had acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Restore {
    /// A peer has shown that the storage is an older copy.
    Copy = 1,
    /// The storage was restored from a backup file.
    Backup = 2,
}

impl Metadata {
    /// The metadata of new storage.
    pub(crate) fn new(config: &Config, store: StoreId) -> Self {
        Self {
            owner: owner::entry(config.node),
            base: Base::default(),
            state: EpochState::default(),
            sync: SyncState::New { through: None },
            group: Group { store, is_unfollowed: false, restore: None, settings: Settings::of(config) },
        }
    }

    /// Returns `None` for new storage.
    pub(crate) fn read(states: &[(StateName, Bytes)]) -> Result<Option<Self>, StorageError> {
        if NAMES.iter().all(|name| find(states, *name).is_none()) {
            return Ok(None);
        }
        if find(states, STATE_FORMAT).is_none() && find(states, STATE_GROUP).is_none()
            || verified(states, STATE_FORMAT).is_ok_and(|cursor| !cursor.is_empty())
        {
            let reason = "it has format 1; call `protocol::upgrade` first".to_owned();
            return Err(StorageError::Failed { doing: "opening", reason, outcome: Outcome::NotDone });
        }
        Self::decode(states).map(Some)
    }

    /// Decodes the entries, whether or not the records and the log are converted.
    pub(crate) fn decode(states: &[(StateName, Bytes)]) -> Result<Self, StorageError> {
        let decode = || {
            verified(states, STATE_FORMAT)?;
            Ok(Self {
                owner: verified(states, STATE_OWNER)?,
                base: read_base(&mut Reader::new(verified(states, STATE_BASE)?))?,
                state: EpochState::decode(&verified(states, STATE_EPOCH)?)?,
                sync: SyncState::decode(&verified(states, STATE_SYNC)?)?,
                group: Group::decode(verified(states, STATE_GROUP)?)?,
            })
        };
        decode().map_err(damaged)
    }

    /// All entries, without their checksums.
    pub(crate) fn entries(&self) -> [(StateName, Bytes); NAMES.len()] {
        let mut base = BytesMut::new();
        put_base(&mut base, &self.base);
        [
            (STATE_OWNER, self.owner.clone()),
            (STATE_EPOCH, self.state.encode().freeze()),
            (STATE_BASE, base.freeze()),
            (STATE_SYNC, self.sync.encode()),
            (STATE_GROUP, self.group.encode().freeze()),
            (STATE_FORMAT, Bytes::new()),
        ]
    }

    /// `stored` has the index, epoch and length of each entry in the storage.
    pub(crate) fn log(&self, stored: &[(u64, Epoch, usize)]) -> Result<Log, InvalidConfig> {
        let mut log = Log::new(self.base.clone());
        // A log that is being erased need not be complete.
        let entries = if self.sync == SyncState::Clearing { &[] } else { stored };
        // The first segment can begin with compacted entries.
        for (index, epoch, len) in entries.iter().skip_while(|(index, ..)| *index <= self.base.mark.index) {
            if log.push_known(*epoch, *len) != *index {
                let reason = "the stored log has a gap; rejoin with empty storage";
                return Err(InvalidConfig::conflict("recovered", reason));
            }
        }
        Ok(log)
    }
}

/// Whether these are the entries of a node that has caught up.
#[cfg(feature = "driver")]
pub(super) fn is_caught_up(recovered: &quorate_storage::Recovered) -> bool {
    verified(&recovered.states, STATE_SYNC) == Ok(SyncState::CaughtUp.encode())
}

pub(crate) fn find(states: &[(StateName, Bytes)], name: StateName) -> Option<&Bytes> {
    states.iter().find(|(other, _)| *other == name).map(|(_, value)| value)
}

/// Returns an entry without its checksum.
pub(crate) fn verified(states: &[(StateName, Bytes)], name: StateName) -> Result<Bytes, WireError> {
    find(states, name)
        .and_then(|stored| Location::from(name).verify(stored))
        .ok_or(WireError::Field("checksum"))
}

pub(crate) fn damaged(error: WireError) -> StorageError {
    let reason = format!("{error}; it may also be from a newer version");
    StorageError::Damaged { what: "the metadata".to_owned(), reason }
}

impl Group {
    pub(crate) fn encode(&self) -> BytesMut {
        let mut out = BytesMut::new();
        out.put_u128_le(self.store.get());
        out.put_u8(u8::from(self.is_unfollowed));
        out.put_u8(self.restore.map_or(0, |restore| restore as u8));
        self.settings.put(&mut out);
        out
    }

    fn decode(bytes: Bytes) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes);
        let store = StoreId::new(reader.u128()?);
        let is_unfollowed = reader.flag("followers")?;
        let restore = match reader.u8()? {
            0 => None,
            1 => Some(Restore::Copy),
            2 => Some(Restore::Backup),
            _ => return Err(WireError::Field("restore")),
        };
        let settings = Settings::read(&mut reader)?;
        reader.finish().map(|()| Self { store, is_unfollowed, restore, settings })
    }
}

impl EpochState {
    pub(crate) fn encode(&self) -> BytesMut {
        let mut out = BytesMut::new();
        out.put_u128_le(self.history.get());
        put_epoch(&mut out, self.epoch);
        out.put_slice(&[self.is_trusted, self.has_led, self.leader.is_some()].map(u8::from));
        out.put_u64_le(self.leader.map_or(0, NodeId::get));
        put_mark(&mut out, self.floor);
        out
    }

    fn decode(bytes: &Bytes) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes.clone());
        let history = StoreId::new(reader.u128()?);
        let epoch = read_epoch(&mut reader)?;
        let is_trusted = reader.flag("trust")?;
        let has_led = reader.flag("reign")?;
        let is_known = reader.flag("leader")?;
        let leader = Some(NodeId::new(reader.u64()?)).filter(|_| is_known);
        let floor = read_mark(&mut reader)?;
        reader.finish().map(|()| Self { history, epoch, leader, has_led, is_trusted, floor })
    }
}

const NAMES: [StateName; 6] = [STATE_OWNER, STATE_EPOCH, STATE_BASE, STATE_SYNC, STATE_GROUP, STATE_FORMAT];

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::Config;

    proptest! {
        #[test]
        fn a_changed_group_entry_decodes_or_is_rejected(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
            let store = StoreId::new(7);
            let settings = Settings::of(&Config::new(1, [1, 2]));
            let group = Group { store, is_unfollowed: true, restore: Some(Restore::Backup), settings };
            let mut bytes = group.encode();
            prop_assert_eq!(Group::decode(bytes.clone().freeze()), Ok(group));
            let at = at.index(bytes.len());
            prop_assert!(Group::decode(bytes.clone().freeze().slice(..at)).is_err());
            bytes[at] = byte;
            if let Ok(group) = Group::decode(bytes.freeze()) {
                prop_assert_eq!(Group::decode(group.encode().freeze()), Ok(group));
            }
        }
    }
}
