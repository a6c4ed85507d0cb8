//! Converts storage format 1 to format 2.
//!
//! Format 1 has no checksums, one storage record for each log entry, and neither [`STATE_GROUP`] nor
//! [`STATE_FORMAT`]. The first batch converts the metadata. Each later batch converts a page of the log or of
//! the records, and stores the next position in [`STATE_FORMAT`].

use bytes::Bytes;
use quorate_core::StoreId;
use quorate_storage::error::{StartError, WireError};
use quorate_storage::internal::checksum::Location;
use quorate_storage::internal::outbox::{key_number, next_page};
use quorate_storage::internal::wire::Reader;
use quorate_storage::internal::{owner, restored};
use quorate_storage::{KeyspaceId, Recovered, StateName, Storage, StorageError, Tenant, Write};

use super::config::Config;
use super::format::{
    LOG, RECORDS, STATE_BASE, STATE_EPOCH, STATE_FORMAT, STATE_GROUP, STATE_OWNER, STATE_SYNC,
    checksum_write, segment_write,
};
use super::metadata::{Metadata, damaged, find, verified};

/// For a custom driver: converts storage of format 1, which has no checksums, to the current format. Call it
/// before each start, as `Replica::start` does. It does not write to storage that is new or current.
///
/// It blocks on I/O, and reads all records once. If it is interrupted, the next call continues.
///
/// # Errors
///
/// Fails without a write if `config` is invalid, or if the storage is another node's, belongs to another
/// replication style, is an unfinished restore or has corrupt metadata. Also fails if the storage does.
pub fn upgrade(storage: &mut dyn Storage, config: &Config) -> Result<(), StartError> {
    config.validate()?;
    let Recovered { store, mut states } = storage.recover()?;
    Tenant::SingleLeader.check(&states)?;
    restored::source(&states)?;
    let is_unconverted = is_format_1(&states);
    if is_unconverted {
        states = convert_metadata(&states, config, store);
    }
    // A corrupt entry is reported when the storage is read.
    let Ok(stored) = verified(&states, STATE_FORMAT) else { return Ok(()) };
    let Some(mut cursor) = Cursor::decode(stored).map_err(damaged)? else { return Ok(()) };

    // Format 1 is decoded to the last byte, so an entry with a checksum cannot pass as format 1.
    let metadata = Metadata::decode(&states)?;
    // Storage of format 1 may name no owner, but that of a leader names the leader.
    if metadata.state.has_led && metadata.state.leader != Some(config.node) {
        return Err(owner::wrong_node(config.node, metadata.state.leader).into());
    }
    owner::check(&metadata.owner, config.node)?;

    if is_unconverted {
        storage
            .write(&Vec::from_iter(states.into_iter().map(|(name, value)| Write::State { name, value })))?;
    }
    while let Some(next) = convert_page(storage, cursor)? {
        cursor = next;
    }
    Ok(())
}

/// The first key that is still in format 1. The log is converted first, then the records.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Cursor {
    keyspace: KeyspaceId,
    from: Bytes,
}

impl Cursor {
    const START: Self = Self { keyspace: LOG, from: Bytes::new() };

    fn encode(&self) -> Bytes {
        [&[u8::from(self.keyspace == LOG)], &self.from[..]].concat().into()
    }

    /// Returns `None` if the conversion is complete.
    fn decode(bytes: Bytes) -> Result<Option<Self>, WireError> {
        let mut reader = Reader::new(bytes);
        if reader.is_empty() {
            return Ok(None);
        }
        let keyspace = if reader.flag("keyspace")? { LOG } else { RECORDS };
        Ok(Some(Self { keyspace, from: reader.rest() }))
    }
}

fn is_format_1(states: &[(StateName, Bytes)]) -> bool {
    let has = |name| find(states, name).is_some();
    !has(STATE_FORMAT)
        && !has(STATE_GROUP)
        && [STATE_OWNER, STATE_EPOCH, STATE_BASE, STATE_SYNC].into_iter().any(has)
}

/// Adds a checksum to each entry. One that is missing gets the value of new storage.
fn convert_metadata(
    states: &[(StateName, Bytes)],
    config: &Config,
    store: StoreId,
) -> Vec<(StateName, Bytes)> {
    let convert = |(name, new): (StateName, Bytes)| {
        let value = match find(states, name) {
            Some(stored) => stored.clone(),
            None if name == STATE_FORMAT => Cursor::START.encode(),
            None => new,
        };
        (name, Location::from(name).protect(&value))
    };
    Metadata::new(config, store).entries().map(convert).into()
}

/// Durably converts the page at `cursor`, and returns the next position.
fn convert_page(storage: &mut dyn Storage, cursor: Cursor) -> Result<Option<Cursor>, StorageError> {
    let Cursor { keyspace, from } = cursor;
    let page = storage.scan(keyspace, &from, PAGE_BYTES)?;
    let next = match next_page(&page) {
        Some(from) => Some(Cursor { keyspace, from }),
        None => (keyspace == LOG).then(|| Cursor { keyspace: RECORDS, from: Bytes::new() }),
    };
    let mut batch = Vec::new();
    for (key, value) in page.records {
        if keyspace == RECORDS {
            batch.push(checksum_write(key, Some(&value)));
        } else if let Some(index) = key_number(&key) {
            batch.push(segment_write(index, &[value]));
        }
    }
    let position = next.as_ref().map(Cursor::encode).unwrap_or_default();
    batch.push(Write::State { name: STATE_FORMAT, value: Location::from(STATE_FORMAT).protect(&position) });
    storage.write(&batch)?;
    storage.sync()?;
    Ok(next)
}

const PAGE_BYTES: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_cursor_decodes_exactly_or_is_rejected(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
            if let Ok(cursor) = Cursor::decode(bytes.clone().into()) {
                prop_assert_eq!(cursor.as_ref().map(Cursor::encode).unwrap_or_default(), bytes);
            }
        }
    }
}
