use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use quorate_core::StoreId;

use crate::key::{KeyHasher, KeyMap};
use crate::{Key, KeyspaceId, Recovered, Scanned, StateName, Storage, StorageError, Write};

/// Volatile storage for tests, caches, and clusters that rely on their other replicas for durability.
///
/// A restarted node has a new [`StoreId`], so it counts as wiped and needs state transfer before it votes. Each record
/// has about 200 bytes of overhead.
///
/// Until it is deleted, a causal key keeps 24 bytes for each store ID that wrote it, in its record, contexts and
/// session tokens. A key written between each of 300 restarts grows by about 7 kB.
#[derive(Clone, Debug)]
pub struct MemoryStorage {
    store: StoreId,
    records: KeyMap<Bytes>,
    /// The keys in order, for scans.
    keys: BTreeSet<Key>,
    states: BTreeMap<StateName, Bytes>,
}

impl MemoryStorage {
    /// Creates empty storage. `store` must be unique among all storage ever created, so generate it randomly.
    pub fn new(store: StoreId) -> Self {
        let records = KeyMap::with_hasher(KeyHasher::new(store));
        Self { store, records, keys: BTreeSet::new(), states: BTreeMap::new() }
    }

    /// Creates empty storage with a random [`StoreId`].
    ///
    /// # Errors
    ///
    /// Fails if the system's random number generator fails.
    #[doc(alias = "random")]
    #[cfg(feature = "driver")]
    #[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
    pub fn drawn() -> Result<Self, StorageError> {
        let mut id = [0; 16];
        getrandom::fill(&mut id).map_err(|error| StorageError::Failed {
            doing: "generating a store ID",
            reason: error.to_string(),
            outcome: quorate_core::Outcome::NotDone,
        })?;
        Ok(Self::new(StoreId::new(u128::from_le_bytes(id))))
    }

    /// The number of records.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Whether there are no records.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    fn apply(&mut self, write: &Write) {
        match write {
            Write::Record { key, record: Some(record) } => match self.records.get_mut(key) {
                Some(known) => *known = record.clone(),
                None => {
                    // Copied, or it would keep a whole buffer of the network with it.
                    let key = Key { keyspace: key.keyspace, bytes: Bytes::copy_from_slice(&key.bytes) };
                    self.keys.insert(key.clone());
                    self.records.insert(key, record.clone());
                }
            },
            Write::Record { key, record: None } => {
                if self.records.remove(key).is_some() {
                    self.keys.remove(key);
                }
            }
            Write::State { name, value } => {
                self.states.insert(*name, value.clone());
            }
        }
    }
}

impl Storage for MemoryStorage {
    fn recover(&self) -> Result<Recovered, StorageError> {
        let states = self.states.iter().map(|(name, value)| (*name, value.clone())).collect();
        Ok(Recovered { store: self.store, states })
    }

    fn get(&self, key: &Key) -> Result<Option<Bytes>, StorageError> {
        Ok(self.records.get(key).cloned())
    }

    fn scan(&self, keyspace: KeyspaceId, from: &[u8], bytes_max: usize) -> Result<Scanned, StorageError> {
        let from = Key::new(keyspace, Bytes::copy_from_slice(from));
        let rest = self.keys.range((Bound::Included(from), Bound::Unbounded));
        let rest = rest.take_while(|key| key.keyspace == keyspace);
        let mut rest = rest.filter_map(|key| self.records.get_key_value(key)).peekable();
        let (mut records, mut bytes) = (Vec::new(), 0);
        while let Some((key, record)) = rest.peek() {
            bytes += key.bytes.len() + record.len();
            if bytes > bytes_max && !records.is_empty() {
                break;
            }
            records.push((key.bytes.clone(), (*record).clone()));
            rest.next();
        }
        Ok(Scanned { records, ended: rest.peek().is_none() })
    }

    fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
        batch.iter().for_each(|write| self.apply(write));
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    fn blocks(&self) -> bool {
        false
    }
}
