//! Verifies and decodes the metadata entries.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{NodeId, StoreId};
use quorate_storage::error::{ConfigError, WireError};
use quorate_storage::internal::checksum::Location;
use quorate_storage::internal::owner;
use quorate_storage::internal::wire::Reader;
use quorate_storage::{StateName, Write};

use super::format::Migration;
use super::handshake::Settings;
use super::io::{Recovered, STATE_BASE, STATE_FORMAT, STATE_GROUP, STATE_OWNER, STATE_REIGN, STATE_STANDING};
use super::log::{Base, Log, read_base};
use super::node::Node;
use super::reign::{Reign, read_reign};
use super::restart::Restore;
use super::standing::Standing;

/// The metadata of format 1 or 2.
pub(crate) struct Metadata {
    owner: Option<Bytes>,
    base: Base,
    pub(crate) reign: Reign,
    pub(crate) standing: Standing,
    /// `None` in format 1 and in new storage.
    pub(crate) group: Option<Group>,
    pub(crate) migration: Option<Migration>,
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

impl Metadata {
    pub(crate) fn read(recovered: &Recovered) -> Result<Self, WireError> {
        // Format 1 is decoded to the last byte, so an entry with a trailer cannot pass as format 1.
        let is_format_1 = [STATE_FORMAT, STATE_GROUP].iter().all(|name| recovered.state(*name).is_none());
        let state = |name| match recovered.state(name) {
            stored if is_format_1 => Ok(stored.cloned()),
            stored => {
                let verified = stored.and_then(|stored| Location::from(name).verify(stored));
                verified.map(Some).ok_or(WireError::Field("checksum"))
            }
        };
        let reign = state(STATE_REIGN)?.as_ref().map(read_reign).transpose()?;
        let base = state(STATE_BASE)?.map(|bytes| read_base(&mut Reader::new(bytes))).transpose()?;
        let standing = state(STATE_STANDING)?.as_ref().map(Standing::from_bytes).transpose()?;
        Ok(Self {
            owner: state(STATE_OWNER)?,
            base: base.unwrap_or_default(),
            standing: standing.unwrap_or(Standing::New { through: None }),
            group: state(STATE_GROUP)?.map(Group::decode).transpose()?,
            migration: match state(STATE_FORMAT)? {
                Some(bytes) => Migration::decode(bytes)?,
                None => reign.is_some().then_some(Migration::START),
            },
            reign: reign.unwrap_or_default(),
        })
    }

    /// Checks that the storage is this node's, and returns the entry that says so.
    pub(crate) fn bind(&self, node: NodeId) -> Result<Option<Bytes>, ConfigError> {
        // Format 1 names only the leader.
        if self.reign.has_led && self.reign.leader != Some(node) {
            return Err(owner::wrong_node(node, self.reign.leader));
        }
        Ok(match owner::bind(STATE_OWNER, self.owner.as_ref(), node)? {
            Some(Write::State { value, .. }) => Some(value),
            _ => self.owner.clone(),
        })
    }

    pub(crate) fn log(&self, recovered: &Recovered) -> Result<Log, ConfigError> {
        let mut log = Log::new(self.base.clone());
        // A log that is being erased need not be complete.
        let entries = if self.standing == Standing::Clearing { &[] } else { &recovered.log[..] };
        // The first segment can begin with compacted entries.
        for (index, epoch, len) in entries.iter().skip_while(|(index, ..)| *index <= self.base.mark.index) {
            if log.push_known(*epoch, *len) != *index {
                let reason = "the stored log has a gap; rejoin with empty storage";
                return Err(ConfigError { field: "recovered", reason });
            }
        }
        Ok(log)
    }
}

/// Whether these are the entries of a node that has caught up.
#[cfg(feature = "driver")]
pub(super) fn is_caught_up(recovered: &quorate_storage::Recovered) -> bool {
    let stored = recovered.states.iter().find(|(name, _)| *name == STATE_STANDING);
    stored.and_then(|(name, stored)| Location::from(*name).verify(stored)) == Some(Standing::Full.to_bytes())
}

impl Group {
    fn encode(&self) -> BytesMut {
        let mut out = BytesMut::new();
        out.put_u128_le(self.store.get());
        out.put_u8(u8::from(self.is_unfollowed));
        out.put_u8(self.restore.map_or(0, |restore| restore as u8));
        self.settings.put(&mut out);
        out
    }

    fn decode(bytes: Bytes) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes);
        let (store, is_unfollowed) = (StoreId::new(reader.u128()?), reader.flag("followers")?);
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

impl Node {
    pub(crate) fn write_group(&mut self) {
        self.write_state(STATE_GROUP, &self.group.encode());
    }

    pub(crate) fn write_state(&mut self, name: StateName, value: &[u8]) {
        self.stage.write(Write::State { name, value: Location::from(name).protect(value) });
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::Config;

    proptest! {
        #[test]
        fn a_changed_group_entry_decodes_or_is_refused(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
            let (store, settings) = (StoreId::new(7), Settings::of(&Config::new(1, [1, 2])));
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
