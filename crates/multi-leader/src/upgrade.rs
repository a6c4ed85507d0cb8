//! Converts storage format 1 to format 2.
//!
//! Format 1 has no checksums and no identity entry, and its counters have a length that those of format 2 do
//! not. So neither a corrupt value nor a corrupt name makes one format pass for the other.
//!
//! The first batch converts the metadata and the checkpoints. The index entries without a checksum are then
//! removed. Each later batch converts and indexes a page of the records, and stores the next key in the
//! identity entry.

use bytes::{Bytes, BytesMut};
use quorate_core::{InvalidConfig, NodeId};
use quorate_storage::error::StartError;
use quorate_storage::internal::outbox::{key_number, next_page};
use quorate_storage::internal::{owner, restored};
use quorate_storage::{Key, KeyspaceId, Storage, StorageError, Write};

use super::config::Config;
use super::evicted::Evicted;
use super::index::{Stored, protected, read_entry, write_entry};
use super::io::{
    CHANGES, LINKS, LONG, RECORDS, REMOVED, Recovered, STATE_COUNTS, STATE_IDENTITY, STATE_KNOWLEDGE,
    STATE_OWNER,
};
use super::knowledge::Knowledge;
use super::metadata::{Checkpoint, Counts, Identity, corrupt, is_new, parse, read};
use super::origins::is_long;

/// For a custom driver: converts storage of format 1, which has no checksums, to the current format. Call it
/// before each start, as `Site::start` does. It does not write to storage that is new or current.
///
/// It blocks on I/O, and rewrites all records. If it is interrupted, the next call continues. It binds the
/// records to [`Config::conflicts`].
///
/// # Errors
///
/// Fails without a write if `config` is invalid, or if the storage is another node's, belongs to another
/// replication style or conflict policy, is an unfinished restore or has corrupt metadata. Also fails if the
/// storage does.
pub fn upgrade(storage: &mut dyn Storage, config: &Config) -> Result<(), StartError> {
    config.validate()?;
    let mut recovered = Recovered::read(storage)?;
    if is_new(&recovered) {
        return Ok(());
    }
    if recovered.state(STATE_IDENTITY).is_none() {
        storage.write(&convert_metadata(&recovered, config)?)?;
        storage.sync()?;
        recovered = Recovered::read(storage)?;
    }
    let (identity, Some(unconverted)) = read(&recovered, STATE_IDENTITY, Identity::read)? else {
        return Ok(());
    };
    let counts = read(&recovered, STATE_COUNTS, Counts::read)?;
    identity.check(config, &counts)?;
    for keyspace in [CHANGES, REMOVED] {
        remove_unchecked_entries(storage, keyspace)?;
    }
    Ok(convert_records(storage, &identity, counts, &unconverted)?)
}

/// Checks the owner, and returns the first batch.
fn convert_metadata(recovered: &Recovered, config: &Config) -> Result<Vec<Write>, StartError> {
    if let Some(stored) = recovered.state(STATE_OWNER) {
        owner::check(stored, config.node)?;
    }
    // The writes of format 1 have the store ID as their origin.
    let store = restored::source(&recovered.states)?.unwrap_or(recovered.store);
    let mut counts = Counts::default();
    if let Some(stored) = recovered.state(STATE_COUNTS) {
        let with_unknown_keys = [stored, &u64::MAX.to_le_bytes()[..]].concat();
        counts = parse(with_unknown_keys.into(), Counts::read)?;
    }
    let knowledge = recovered.state(STATE_KNOWLEDGE).map(Knowledge::from_bytes).transpose();
    let knowledge = knowledge.map_err(|_| corrupt())?.unwrap_or_default();
    let mut evicted = Evicted::default();
    if counts.last_evicted > 0 {
        evicted.all = knowledge.of_any_key();
        evicted.all.raise(store, counts.writes).map_err(|_| corrupt())?;
    }
    let mut identity = Identity::new(config, store);
    let mut batch = convert_links(recovered, config.node, &mut identity)?;
    let unconverted = (counts.keys > 0).then_some(&[][..]);
    batch.extend([
        counts.write(),
        identity.write_converting(unconverted),
        knowledge.write(),
        evicted.write(),
    ]);
    Ok(batch)
}

/// Adds the peers' stores to the roster. A corrupt checkpoint gets no checksum, so the site reports it.
fn convert_links(
    recovered: &Recovered,
    own: NodeId,
    identity: &mut Identity,
) -> Result<Vec<Write>, InvalidConfig> {
    let mut batch = Vec::new();
    for (key, stored) in &recovered.links {
        let checkpoint = parse(stored.clone(), Checkpoint::read).ok();
        let Some((peer, checkpoint)) = key_number(key).map(NodeId::new).zip(checkpoint) else { continue };
        // Storage of format 1 may name no owner, but no site has a link to itself.
        if peer == own {
            return Err(owner::wrong_node(own, None));
        }
        if let Some(place) = checkpoint.place {
            identity.roster.add(place.store, peer);
        }
        batch.push(protected(LINKS, key.clone(), stored));
    }
    Ok(batch)
}

fn remove_unchecked_entries(storage: &mut dyn Storage, keyspace: KeyspaceId) -> Result<(), StorageError> {
    let mut next = Some(Bytes::new());
    while let Some(from) = next {
        let page = storage.scan(keyspace, &from, PAGE_BYTES)?;
        next = next_page(&page);
        let unchecked = page.records.into_iter().filter(|entry| read_entry(keyspace, entry).is_none());
        let batch: Vec<Write> =
            unchecked.map(|(key, _)| Write::Record { key: Key::new(keyspace, key), record: None }).collect();
        if !batch.is_empty() {
            storage.write(&batch)?;
            storage.sync()?;
        }
    }
    Ok(())
}

/// Converts the records from `unconverted` on. The earlier ones are read too, because the last batch stores
/// the number of records.
fn convert_records(
    storage: &mut dyn Storage,
    identity: &Identity,
    mut counts: Counts,
    unconverted: &Bytes,
) -> Result<(), StorageError> {
    counts.keys = 0;
    counts.tombstones = 0;
    let mut buffer = BytesMut::new();
    let mut next = Some(Bytes::new());
    while let Some(from) = next {
        let page = storage.scan(RECORDS, &from, PAGE_BYTES)?;
        next = next_page(&page);
        let mut batch = Vec::new();
        for (key, bytes) in page.records {
            let is_converted = key < *unconverted;
            let stored =
                if is_converted { Stored::decode(&key, &bytes) } else { Stored::decode_unchecked(bytes) };
            let Some(stored) = stored else {
                // The site then rebuilds its indexes, which finds the corrupt record and repairs it.
                counts.keys = u64::MAX;
                continue;
            };
            counts.keys = counts.keys.saturating_add(1);
            counts.tombstones += u64::from(stored.record.is_removed());
            if !is_converted {
                batch.push(stored.write(&key, &mut buffer));
            }
            // The entries of a converted record are written again, in case one was corrupt.
            batch.push(write_entry(CHANGES, stored.change, Some(&key)));
            if stored.record.is_removed() {
                batch.push(write_entry(REMOVED, stored.change, Some(&key)));
            }
            if is_long(&stored.record) {
                batch.push(write_entry(LONG, stored.change, Some(&key)));
            }
        }
        match &next {
            Some(next) => batch.push(identity.write_converting(Some(&next.max(unconverted)[..]))),
            None => batch.extend([identity.write(), counts.write()]),
        }
        storage.write(&batch)?;
        storage.sync()?;
    }
    Ok(())
}

const PAGE_BYTES: usize = 1 << 20;
