//! The stored list of keyspaces, with their names. It lets an error name a keyspace that the program no
//! longer has.
//!
//! The entry is a list. Each item is the keyspace's ID (4 bytes), its mode (1 byte) and its name, which is
//! empty if unknown.
//!
//! It is the only metadata entry in a backup of a whole store. Restored storage that has it and no view
//! therefore holds all keys.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_storage::error::WireError;
use quorate_storage::internal::checksum::Location;
use quorate_storage::internal::restored;
use quorate_storage::internal::wire::Reader;
use quorate_storage::{KeyspaceId, Recovered};

use crate::types::fields::read_bytes;
use crate::types::io::{STATE_CATALOG, STATE_VIEW};
use crate::types::keyspace::Kind;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Catalog(pub(crate) Vec<Listed>);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Listed {
    pub(crate) keyspace: KeyspaceId,
    pub(crate) kind: Kind,
    pub(crate) name: String,
}

impl Catalog {
    /// It is empty if the entry is missing or corrupt.
    pub(crate) fn read(recovered: &Recovered) -> Self {
        let entry = recovered.states.iter().find(|(name, _)| *name == STATE_CATALOG);
        let value = entry.and_then(|(_, stored)| Location::from(STATE_CATALOG).verify(stored));
        value.and_then(|value| Self::decode(value).ok()).unwrap_or_default()
    }

    fn decode(bytes: Bytes) -> Result<Self, WireError> {
        let read_listed = |reader: &mut Reader| {
            Ok(Listed {
                keyspace: KeyspaceId::new(reader.u32()?),
                kind: Kind::from_u8(reader.u8()?).ok_or(WireError::Field("mode"))?,
                name: String::from_utf8(read_bytes(reader)?.into()).map_err(|_| WireError::Field("name"))?,
            })
        };
        Reader::new(bytes).list(read_listed).map(Self)
    }

    #[cfg_attr(not(feature = "driver"), expect(dead_code, reason = "only a `Store` writes the entry"))]
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        crate::types::fields::put_list(&mut out, &self.0, |listed, out| {
            out.put_u32_le(listed.keyspace.get());
            out.put_u8(listed.kind.to_u8());
            crate::types::fields::put_bytes(&Bytes::copy_from_slice(listed.name.as_bytes()), out);
        });
        out.freeze()
    }
}

#[cfg(feature = "driver")]
impl Catalog {
    /// The configured keyspaces, with the names that this process knows.
    pub(crate) fn of(config: &crate::types::config::Config) -> Self {
        let listed = config.keyspaces.iter().map(|(id, keyspace)| Listed {
            keyspace: *id,
            kind: keyspace.kind(),
            name: quorate_storage::internal::keyspace_names::name(*id).unwrap_or_default().to_owned(),
        });
        Self(listed.collect())
    }

    pub(crate) fn name(&self, keyspace: KeyspaceId) -> Option<&str> {
        let listed = self.0.iter().find(|listed| listed.keyspace == keyspace)?;
        Some(listed.name.as_str()).filter(|name| !name.is_empty())
    }
}

#[cfg(feature = "driver")]
impl super::Node {
    /// Replaces the `stored` entry, if the keyspaces have changed and any has a name. Call it before the
    /// first input.
    pub(crate) fn store_catalog(&mut self, stored: &Catalog) {
        let catalog = Catalog::of(&self.cx.config);
        if catalog != *stored && catalog.0.iter().any(|listed| !listed.name.is_empty()) {
            self.cx.outbox.write_state(STATE_CATALOG, &catalog.encode());
        }
    }
}

/// Whether the storage was restored from a backup of a whole store, and no node has started on it yet.
pub(crate) fn is_whole_backup(Recovered { states, .. }: &Recovered) -> bool {
    let has = |wanted| states.iter().any(|(name, _)| *name == wanted);
    matches!(restored::source(states), Ok(Some(_))) && has(STATE_CATALOG) && !has(STATE_VIEW)
}

#[cfg(all(test, feature = "driver"))]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::types::keyspace::Keyspace;

    fn sample(name: String) -> Catalog {
        Catalog(vec![Listed { keyspace: KeyspaceId::new(7), kind: Keyspace::COUNTER.kind(), name }])
    }

    #[test]
    fn the_entry_is_frozen() {
        assert_eq!(STATE_CATALOG.0, 21);
        assert_eq!(sample("a".to_owned()).encode()[..], [1, 0, 0, 0, 7, 0, 0, 0, 7, 1, 0, 0, 0, b'a']);
    }

    proptest! {
        #[test]
        fn it_round_trips_and_damage_causes_no_panic(name: String, at: prop::sample::Index, byte: u8) {
            let catalog = sample(name);
            let mut bytes = catalog.encode().to_vec();
            prop_assert_eq!(Catalog::decode(bytes.clone().into()), Ok(catalog));
            prop_assert!(Catalog::decode(bytes[..at.index(bytes.len())].to_vec().into()).is_err());
            *at.get_mut(&mut bytes) = byte;
            let _ = Catalog::decode(bytes.into());
        }
    }
}
