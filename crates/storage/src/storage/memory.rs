mod blob;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;

use bytes::Bytes;
use quorate_core::StoreId;

use self::blob::Blob;
use crate::internal::keys::KeyHasher;
use crate::{Key, KeyspaceId, Recovered, Scanned, StateName, Storage, StorageError, Write};

/// Volatile storage for tests, caches, and clusters that rely on their other replicas for durability.
///
/// A restarted node has a new [`StoreId`], so it counts as wiped and needs state transfer before it votes.
/// Each record has about 200 bytes of overhead.
///
/// Until it is deleted, a causal key keeps 24 bytes for each store ID that wrote it, in its record, contexts
/// and session tokens. A key written between each of 300 restarts grows by about 7 kB.
#[derive(Clone, Debug)]
pub struct MemoryStorage {
    store: StoreId,
    keyspaces: BTreeMap<KeyspaceId, Table>,
    states: BTreeMap<StateName, Bytes>,
}

#[derive(Clone, Debug)]
struct Table {
    records: HashMap<Blob, Blob, KeyHasher>,
    /// The keys in order, for scans.
    keys: BTreeSet<Blob>,
}

impl MemoryStorage {
    /// Creates empty storage. `store` must be unique among all storage ever created, so generate it randomly.
    pub fn new(store: StoreId) -> Self {
        Self { store, keyspaces: BTreeMap::new(), states: BTreeMap::new() }
    }

    /// Creates empty storage with a random [`StoreId`].
    ///
    /// # Errors
    ///
    /// Fails if the system's random number generator fails.
    #[cfg(feature = "driver")]
    #[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
    pub fn random() -> Result<Self, StorageError> {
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
        self.keyspaces.values().map(|table| table.records.len()).sum()
    }

    /// Whether there are no records.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn apply(&mut self, write: &Write) {
        let (key, record) = match write {
            Write::Record { key, record } => (key, record),
            Write::State { name, value } => return drop(self.states.insert(*name, value.clone())),
        };
        let Table { records, keys } = self.keyspaces.entry(key.keyspace).or_insert_with(|| Table {
            records: HashMap::with_hasher(KeyHasher::new(self.store)),
            keys: BTreeSet::new(),
        });
        let key = &key.bytes[..];
        let Some(record) = record else {
            records.remove(key);
            keys.remove(key);
            return;
        };
        let record = Blob::inline(record).unwrap_or_else(|| Blob::Shared(record.clone()));
        if let Some(known) = records.get_mut(key) {
            *known = record;
        } else {
            // A shared key would keep a whole network buffer alive.
            let key = Blob::inline(key).unwrap_or_else(|| Blob::Shared(Bytes::copy_from_slice(key)));
            keys.insert(key.clone());
            records.insert(key, record);
        }
    }
}

impl Storage for MemoryStorage {
    fn recover(&self) -> Result<Recovered, StorageError> {
        let states = self.states.iter().map(|(name, value)| (*name, value.clone())).collect();
        Ok(Recovered { store: self.store, states })
    }

    fn get(&self, key: &Key) -> Result<Option<Bytes>, StorageError> {
        Ok(self
            .keyspaces
            .get(&key.keyspace)
            .and_then(|table| table.records.get(&key.bytes[..]))
            .map(Blob::to_bytes))
    }

    fn scan(&self, keyspace: KeyspaceId, from: &[u8], bytes_max: usize) -> Result<Scanned, StorageError> {
        let mut rest = (self.keyspaces.get(&keyspace).into_iter())
            .flat_map(|table| {
                let keys = table.keys.range::<[u8], _>((Bound::Included(from), Bound::Unbounded));
                keys.filter_map(|key| table.records.get_key_value(key))
            })
            .peekable();
        let mut records = Vec::new();
        let mut bytes = 0;
        while let Some((key, record)) = rest.peek() {
            bytes += key.as_slice().len() + record.as_slice().len();
            if bytes > bytes_max && !records.is_empty() {
                break;
            }
            records.push((key.to_bytes(), record.to_bytes()));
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
