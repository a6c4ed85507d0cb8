//! Verifies the pages that redb reads from an open file.
//!
//! redb checks its own checksums only while it opens the file. Later damage to a key or a branch page would
//! hide a record, and the next write to that page would give the damage a valid checksum.

use std::fs::File;
use std::num::NonZeroU64;
use std::ops::Bound;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fmt, io};

use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};
use xxhash_rust::xxh3::xxh3_64;

use crate::internal::LOG_TARGET;

/// A file, and each page's checksum from its last write or else its first read. The integrity check makes
/// that read.
pub(super) struct VerifiedFile {
    file: FileBackend,
    checksums: Mutex<Vec<Option<NonZeroU64>>>,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "the page at byte {0} changed on disk; move the file away, then restore a backup or start with empty storage"
)]
pub(super) struct CorruptPage(u64);

impl VerifiedFile {
    pub(super) fn new(file: File) -> Self {
        Self { file: FileBackend::new(file), checksums: Mutex::default() }
    }

    /// Locks the checksums, with an entry for each page that starts before `end`.
    fn checksums(&self, end: u64) -> MutexGuard<'_, Vec<Option<NonZeroU64>>> {
        let mut checksums = self.checksums.lock().unwrap_or_else(PoisonError::into_inner);
        let pages = checksums.len().max(end.div_ceil(PAGE) as usize);
        checksums.resize(pages, None);
        checksums
    }

    /// Undoes a single flipped bit. redb fails all calls after a read error, which would cost the whole
    /// replica.
    fn correct(&self, offset: u64, page: &mut [u8], expected: NonZeroU64) -> io::Result<()> {
        for bit in 0..page.len() * 8 {
            page[bit / 8] ^= 1 << (bit % 8);
            if checksum(page) == expected {
                tracing::error!(target: LOG_TARGET, offset, "corrected a corrupt bit in the redb file; check the disk");
                return Ok(self.file.write(offset, page)?);
            }
            page[bit / 8] ^= 1 << (bit % 8);
        }
        Err(io::Error::other(CorruptPage(offset)))
    }
}

// Only the header is accessed in parts of a page. redb verifies it, and reads it only while it opens the
// file.
impl StorageBackend for VerifiedFile {
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.file.read(offset, out)?;
        if offset % PAGE == 0 {
            let mut checksums = self.checksums(offset + out.len() as u64);
            for (number, page) in (offset / PAGE..).zip(out.chunks_exact_mut(PAGE as usize)) {
                let found = checksum(page);
                let expected = *checksums[number as usize].get_or_insert(found);
                if found != expected {
                    self.correct(number * PAGE, page, expected)?;
                }
            }
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let end = offset + data.len() as u64;
        let mut checksums = self.checksums(end);
        let changed = &mut checksums[(offset / PAGE) as usize..end.div_ceil(PAGE) as usize];
        changed.fill(None);
        self.file.write(offset, data)?;
        if offset % PAGE == 0 {
            for (entry, page) in changed.iter_mut().zip(data.chunks_exact(PAGE as usize)) {
                *entry = Some(checksum(page));
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.checksums(0).truncate((len / PAGE) as usize);
        self.file.set_len(len)
    }

    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.file.sync_data()
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_range(start, end)
    }

    fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.query_lock_range(start, end)
    }
}

impl fmt::Debug for VerifiedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.fmt(f)
    }
}

fn checksum(page: &[u8]) -> NonZeroU64 {
    NonZeroU64::MIN | xxh3_64(page)
}

/// redb's smallest page, in bytes.
const PAGE: u64 = 4096;
