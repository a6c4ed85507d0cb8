//! Decides when and how to return free space to the file system.

use std::fs;

use redb::{CompactionError, CompactionMode, Database, Error, ReadableDatabase, ReadableTableMetadata};

use super::engine::caught;
use super::file::Watched;
use super::replacement::Replacement;
use super::tables::{OFFSET_BYTES, RECORDS, Sizes};
use crate::Write;
use crate::internal::LOG_TARGET;
use crate::storage::file::sync_name;

#[derive(Debug)]
pub(super) struct Compaction {
    /// The bytes that the records need, and their maximum since the last compaction began.
    live: u64,
    peak: u64,
    replacement: Option<Replacement>,
    /// The most that one call copies or moves.
    pub(super) step_bytes: u64,
}

/// The call during which compaction runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Occasion {
    /// It has read the whole file already, and no request is waiting.
    Open,
    /// Acknowledgements are waiting, and another sync may follow at once.
    Sync,
    HealthCheck,
}

impl Compaction {
    pub(super) fn new(database: &Database, file: Option<&Watched>) -> Result<Self, Error> {
        let records = database.begin_read()?.open_table(RECORDS)?;
        let live = records.stats()?.stored_bytes() + records.len()? * OFFSET_BYTES;
        let mut peak = live;
        if let Some(file) = file {
            // Left by a crash. If it stays, the next copy fails and logs why.
            let _ = fs::remove_file(file.replacement_path());
            peak = peak.max(file.file.metadata()?.len() / FILE_RATIO_MAX);
        }
        Ok(Self { live, peak, replacement: None, step_bytes: STEP_BYTES })
    }

    /// Follows a batch that was written to the tables.
    pub(super) fn written(&mut self, batch: &[Write], sizes: Sizes) {
        if batch.is_empty() {
            return;
        }
        self.live = (self.live + sizes.stored).saturating_sub(sizes.removed);
        self.peak = self.peak.max(self.live);
        if let Some(mut replacement) = self.replacement.take() {
            let mirror = move || replacement.mirror(batch).map(|()| replacement);
            self.replacement = caught(mirror).inspect_err(postponed).ok();
        }
    }

    pub(super) fn cancel(&mut self) {
        self.replacement = None;
    }

    /// Whether [`run`](Self::run) has work. Each compaction needs a third of the data removed since the last,
    /// which bounds the bytes copied per byte removed.
    pub(super) fn is_due(&self, file: Option<&Watched>) -> bool {
        let is_oversized = |file: &Watched| {
            file.file.metadata().is_ok_and(|file| file.len() > FILE_RATIO_MAX * self.live + SLACK_BYTES)
        };
        self.replacement.is_some()
            || self.peak - self.live >= (self.peak / 3).max(SLACK_BYTES / FILE_RATIO_MAX)
                && file.is_none_or(is_oversized)
    }

    /// Does one step. No transaction may be open. After an error, the database must not be used.
    pub(super) fn run(
        &mut self,
        database: &mut Database,
        file: Option<&mut Watched>,
        occasion: Occasion,
    ) -> Result<(), Error> {
        let started = self.replacement.take();
        if started.is_none() {
            self.peak = self.live;
            if self.live <= self.step_bytes || occasion == Occasion::Open {
                match database.compact(CompactionMode::Balanced) {
                    Ok(_) => {}
                    Err(CompactionError::Storage(error)) => return Err(error.into()),
                    Err(error) => postponed(&error),
                }
                return Ok(());
            }
        }
        let Some(file) = file else { return Ok(()) };
        let bytes = if occasion == Occasion::Sync { self.step_bytes / 32 } else { self.step_bytes };
        let step = || {
            let mut replacement = started.map_or_else(|| Replacement::create(file), Ok)?;
            if replacement.step(database, bytes)? {
                return replacement.install(database, file).map(Some);
            }
            self.replacement = Some(replacement);
            Ok(None)
        };
        if let Ok(Some((new_database, new_file))) = caught(step).inspect_err(postponed) {
            let _old =
                (std::mem::replace(database, new_database), std::mem::replace(&mut file.file, new_file));
            // A crash must not bring the old file back once the new one has later writes.
            sync_name(&file.path)?;
            tracing::info!(target: LOG_TARGET, record_bytes = self.live, "compacted {}", file.path.display());
        }
        Ok(())
    }
}

fn postponed(error: &impl std::fmt::Display) {
    tracing::warn!(target: LOG_TARGET, %error, "the redb file was not compacted; that is retried after more removals and at the next start");
}

/// A file may be this many times the size of its records, plus the slack.
const FILE_RATIO_MAX: u64 = 3;
const SLACK_BYTES: u64 = 2 << 20;
const STEP_BYTES: u64 = 8 << 20;
