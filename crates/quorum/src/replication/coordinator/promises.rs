//! Ballots promised in advance, which let the next change of a register skip the prepare phase.

use std::collections::BTreeMap;

use quorate_storage::Key;

use crate::types::message::Epoch;
use crate::types::record::Proposal;
use crate::types::version::Ordinal;

/// A ballot that a quorum promised when it accepted this value.
#[derive(Clone, Debug)]
pub(super) struct Promised {
    pub(super) ballot: Ordinal,
    pub(super) value: Proposal,
    pub(super) epoch: Epoch,
}

/// The most recent promises. A change of any other key starts with the prepare phase.
#[derive(Clone, Debug, Default)]
pub(super) struct Promises {
    by_key: BTreeMap<Key, (u64, Promised)>,
    by_age: BTreeMap<u64, Key>,
    last: u64,
    bytes: usize,
}

impl Promises {
    pub(super) fn get(&self, key: &Key) -> Option<&Promised> {
        self.by_key.get(key).map(|(_, promised)| promised)
    }

    pub(super) fn take(&mut self, key: &Key) -> Option<Promised> {
        let (age, promised) = self.by_key.remove(key)?;
        self.by_age.remove(&age);
        self.bytes -= size(key, &promised);
        Some(promised)
    }

    /// Stores a promise, and evicts the oldest ones beyond the limits.
    pub(super) fn keep(&mut self, key: &Key, promised: Promised) {
        self.take(key);
        self.last += 1;
        self.bytes += size(key, &promised);
        self.by_age.insert(self.last, key.clone());
        self.by_key.insert(key.clone(), (self.last, promised));
        while self.bytes > BYTES_MAX || self.by_key.len() > PROMISES_MAX {
            let Some(oldest) = self.by_age.values().next().cloned() else { return };
            self.take(&oldest);
        }
    }
}

fn size(key: &Key, promised: &Promised) -> usize {
    key.bytes.len() + promised.value.value.as_ref().map_or(0, |value| value.len())
}

/// The maximum number of promises.
const PROMISES_MAX: usize = 4096;
/// The maximum total size of their keys and values.
const BYTES_MAX: usize = 16 << 20;

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_storage::KeyspaceId;

    use super::*;

    fn key(at: usize) -> Key {
        Key::new(KeyspaceId::new(1), at.to_string())
    }

    fn promised(bytes: usize) -> Promised {
        let value = Proposal { value: Some(Bytes::from(vec![0; bytes])), ..Proposal::default() };
        Promised { ballot: Ordinal::ZERO, value, epoch: Epoch::default() }
    }

    #[test]
    fn the_oldest_promises_are_evicted() {
        let mut promises = Promises::default();
        for at in 0..=PROMISES_MAX {
            promises.keep(&key(at), promised(1));
        }
        assert!(promises.get(&key(0)).is_none() && promises.get(&key(1)).is_some());
        for at in 0..20 {
            promises.keep(&key(at), promised(1 << 20));
        }
        assert!(promises.bytes <= BYTES_MAX && promises.by_key.len() < 20);
        assert!(promises.get(&key(4)).is_none() && promises.get(&key(19)).is_some());
        promises.keep(&key(1), promised(BYTES_MAX + 1));
        assert_eq!((promises.bytes, promises.by_age.len()), (0, 0));
    }
}
