//! A hint log in memory.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::StorageError;

use super::{HintLog, KeptHint};

/// A hint log that is lost on restart. Anti-entropy then recovers the writes that at least one replica
/// holds.
#[derive(Clone, Debug, Default)]
pub struct HintsInMemory(BTreeMap<(NodeId, u64), Bytes>);

impl HintsInMemory {
    /// Creates an empty log.
    pub fn new() -> Self {
        Self::default()
    }
}

impl HintLog for HintsInMemory {
    fn recover(&mut self) -> Result<Vec<KeptHint>, StorageError> {
        let hint = |((owner, index), bytes): (&(NodeId, u64), &Bytes)| KeptHint {
            owner: *owner,
            index: *index,
            bytes: bytes.clone(),
        };
        Ok(self.0.iter().map(hint).collect())
    }

    fn append(&mut self, owner: NodeId, index: u64, hint: &Bytes) -> Result<(), StorageError> {
        self.0.insert((owner, index), hint.clone());
        Ok(())
    }

    fn read(&self, owner: NodeId, index: u64) -> Result<Option<Bytes>, StorageError> {
        Ok(self.0.get(&(owner, index)).cloned())
    }

    fn remove_before(&mut self, owner: NodeId, index: u64) -> Result<(), StorageError> {
        let removed: Vec<_> = self.0.range((owner, 0)..(owner, index)).map(|(place, _)| *place).collect();
        for place in &removed {
            self.0.remove(place);
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    fn blocks(&self) -> bool {
        false
    }
}
