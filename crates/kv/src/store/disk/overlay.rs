//! Lets redb recover and check a file without changing it.

use std::collections::BTreeMap;
use std::io;
use std::sync::mpsc::Sender;
use std::sync::{Mutex, MutexGuard, PoisonError};

use redb::{BackendError, StorageBackend};

use super::blocks::BLOCK;

/// Keeps writes in memory. redb's accesses start at the start of a block.
#[derive(Debug)]
pub(in crate::store) struct Overlay {
    file: Box<dyn StorageBackend>,
    changes: Mutex<Changes>,
    /// Receives the size of each read.
    reads: Option<Sender<usize>>,
}

#[derive(Debug)]
struct Changes {
    length: u64,
    blocks: BTreeMap<u64, Vec<u8>>,
}

impl Overlay {
    pub(in crate::store) fn new(file: impl StorageBackend, reads: Option<Sender<usize>>) -> io::Result<Self> {
        let changes = Mutex::new(Changes { length: file.len()?, blocks: BTreeMap::new() });
        Ok(Self { file: Box::new(file), changes, reads })
    }

    fn changes(&self) -> MutexGuard<'_, Changes> {
        self.changes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StorageBackend for Overlay {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.changes().length)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        for (offset, part) in (offset..).step_by(BLOCK).zip(out.chunks_mut(BLOCK)) {
            match self.changes().blocks.get(&offset).and_then(|block| block.get(..part.len())) {
                Some(block) => part.copy_from_slice(block),
                None => self.file.read(offset, part)?,
            }
        }
        if let Some(reads) = &self.reads {
            let _ = reads.send(out.len());
        }
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.changes().length = length;
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.changes().blocks.extend((offset..).step_by(BLOCK).zip(data.chunks(BLOCK).map(Vec::from)));
        Ok(())
    }
}
