//! Finds and records the command at which `apply` panics.
//!
//! The record is a snapshot file: a version (u8, 1), and the first and the last index (u64 each) of the
//! commands that may be the cause. The next process applies those one at a time, and removes the record once
//! it has passed them.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use super::error::ApplyError;
use crate::engine::panics::caught;
use crate::storage::streams::POISON_FILE;
use crate::storage::{SnapshotFiles, StorageError};
use crate::types::entry::Index;
use crate::types::state_machine::APPLYING;

#[derive(Default)]
pub(super) struct Poison {
    files: Option<AssertUnwindSafe<Arc<dyn SnapshotFiles>>>,
    suspects: Option<(Index, Index)>,
}

impl Poison {
    /// A record that cannot be read is only written again.
    pub(super) fn load(files: Option<Arc<dyn SnapshotFiles>>) -> Self {
        let suspects = files.as_deref().and_then(|files| recorded_poison(files).ok()?);
        Self { files: files.map(AssertUnwindSafe), suspects }
    }

    /// Whether a batch must end after this entry.
    #[inline]
    pub(super) fn ends_batch(&self, index: Index) -> bool {
        self.suspects.is_some_and(|(first, last)| (first.saturating_sub(1)..=last).contains(&index))
    }

    /// Runs `apply` for the commands from index `first` to `last`.
    #[inline]
    pub(super) fn guard<R>(
        &self,
        (first, last): (Index, Index),
        apply: impl FnOnce() -> R,
    ) -> Result<R, ApplyError> {
        APPLYING.set(0);
        caught(apply).map_err(|panic| {
            // The state machine may have noted which command it was applying.
            let index = APPLYING.get();
            self.record(&panic, if (first..=last).contains(&index) { (index, index) } else { (first, last) })
        })
    }

    #[cold]
    fn record(&self, panic: &str, (first, last): (Index, Index)) -> ApplyError {
        let record = [&[VERSION][..], &first.to_le_bytes(), &last.to_le_bytes()].concat();
        let is_recorded = self.files.as_ref().is_some_and(|files| files.write(POISON_FILE, &record).is_ok());
        ApplyError::machine(if first == last {
            format!(
                "{panic}, at entry {first}; fix `apply`, or see `quorate-admin skip` if all members stop there"
            )
        } else {
            let remedy = if is_recorded { "" } else { " with `apply_bytes_max` set to 1" };
            format!("{panic}, at one of the entries {first} to {last}; a restart{remedy} names it")
        })
    }

    /// The entries up to this index are applied.
    #[inline]
    pub(super) fn passed(&mut self, index: Index) -> Result<(), StorageError> {
        match (self.suspects.take_if(|(_, last)| *last <= index), &self.files) {
            (Some(_), Some(files)) => files.remove(POISON_FILE),
            _ => Ok(()),
        }
    }
}

/// The first and the last entry that may have caused the panic at which a node has stopped.
pub(crate) fn recorded_poison(files: &dyn SnapshotFiles) -> Result<Option<(Index, Index)>, StorageError> {
    Ok(files.read(POISON_FILE)?.and_then(|bytes| decode(&bytes)))
}

fn decode(bytes: &[u8]) -> Option<(Index, Index)> {
    let (first, last) = bytes.strip_prefix(&[VERSION])?.split_first_chunk()?;
    Some((Index::from_le_bytes(*first), Index::from_le_bytes(last.try_into().ok()?)))
}

const VERSION: u8 = 1;

#[cfg(test)]
mod tests {
    proptest::proptest! {
        #[test]
        fn only_a_whole_record_of_this_version_decodes(version in 0..3u8, first: u64, last: u64, len in 15..19usize) {
            let mut bytes = [&[version][..], &first.to_le_bytes(), &last.to_le_bytes()].concat();
            bytes.resize(len, 0);
            assert_eq!(super::decode(&bytes), (version == 1 && len == 17).then_some((first, last)));
        }
    }
}
