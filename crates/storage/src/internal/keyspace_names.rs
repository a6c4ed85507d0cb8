//! Remembers the names from which this process has derived keyspace IDs, so that an error can show them.
//!
//! A [`KeyspaceId`] is only a number. The table has a fixed size and takes no lock, because a program may
//! convert a name for each request. It affects nothing but the text of errors.

use std::sync::OnceLock;

use crate::KeyspaceId;

type Slot = OnceLock<(KeyspaceId, Box<str>)>;

static SLOTS: [Slot; 256] = [const { OnceLock::new() }; 256];

/// Describes a keyspace by its name, or by its number if the name is unknown.
pub fn describe(keyspace: KeyspaceId) -> String {
    match name(keyspace) {
        Some(name) => format!("keyspace {name:?}"),
        None => keyspace.to_string(),
    }
}

/// The name from which this process has derived the ID.
pub fn name(keyspace: KeyspaceId) -> Option<&'static str> {
    let (_, name) = slots_of(keyspace).filter_map(OnceLock::get).find(|(id, _)| *id == keyspace)?;
    Some(name)
}

/// Does nothing if the name is too long or its slots are taken.
pub(crate) fn remember(keyspace: KeyspaceId, name: &str) {
    if name.len() > NAME_BYTES_MAX {
        return;
    }
    for slot in slots_of(keyspace) {
        let (id, _) = slot.get_or_init(|| (keyspace, name.into()));
        if *id == keyspace {
            return;
        }
    }
}

fn slots_of(keyspace: KeyspaceId) -> impl Iterator<Item = &'static Slot> {
    let first = keyspace.get() as usize % SLOTS.len();
    (first..first + PROBES_MAX).map(|at| &SLOTS[at % SLOTS.len()])
}

const NAME_BYTES_MAX: usize = 128;
const PROBES_MAX: usize = 8;
