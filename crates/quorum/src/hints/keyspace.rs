//! Chooses the keyspace of the stored hints, so that they never share one with the application's records.
//!
//! The hints are in [`USUAL`], unless the application uses that ID or [`SPARE`] has entries already.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_storage::error::{InvalidConfig, StartError};
use quorate_storage::{Key, KeyspaceId, Storage, Write};

use super::stored::{MARKER, protected};
use crate::types::config::Config;
use crate::upgrade;

const USUAL: KeyspaceId = KeyspaceId::new(0xffff_ff48);
const SPARE: KeyspaceId = KeyspaceId::new(0xff48_494e);

/// Returns the hints' keyspace, and moves the stored hints there if the application is about to take theirs.
///
/// `stored` are the application's keyspaces of which the storage holds records.
pub(crate) fn choose(
    storage: &mut dyn Storage,
    config: &Config,
    stored: &BTreeSet<KeyspaceId>,
) -> Result<KeyspaceId, StartError> {
    let is_taken = |id| config.keyspaces.contains_key(&id) || stored.contains(&id);
    if is_taken(SPARE) {
        return if is_taken(USUAL) {
            Err(InvalidConfig::conflict("keyspaces", NO_KEYSPACE).into())
        } else {
            Ok(USUAL)
        };
    }
    if !is_taken(USUAL) {
        let has_moved = !storage.scan(SPARE, &[], 1)?.records.is_empty();
        return Ok(if has_moved { SPARE } else { USUAL });
    }
    let mut batch = Vec::new();
    if stored.contains(&USUAL) {
        batch.push(protected(Key::new(SPARE, Bytes::from_static(MARKER)), &[]));
    } else {
        for (name, bytes) in storage.scan(USUAL, &[], usize::MAX)?.records {
            let key = Key::new(USUAL, name.clone());
            let Some(hint) = upgrade::hint_unless_record(&key, &bytes) else { continue };
            batch.push(protected(Key::new(SPARE, name), &hint));
            batch.push(Write::Record { key, record: None });
        }
    }
    if !batch.is_empty() {
        storage.write(&batch)?;
        storage.sync()?;
    }
    Ok(SPARE)
}

const NO_KEYSPACE: &str =
    "the hints need the ID 0xffffff48 or 0xff48494e, and both are in use; give the newer keyspace another ID";
