//! For the state machine's task: reports dropped fields and a failed migration, and keeps the snapshot that
//! had the fields.

use std::collections::BTreeSet;
use std::io::Read;
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_core::schema::Dropped;

use crate::engine::tasks::{Completion, SnapshotDone};
use crate::engine::{AnyApplier, ApplyError, Event, Input, SnapshotReader, Snapshots};
use crate::node::recovery::Backup;
use crate::storage::StorageError;
use crate::types::entry::Index;
use crate::types::membership::Configuration;

/// What an upgrade of the application has run into. Events report it too, but may come before a caller can
/// subscribe.
#[derive(Debug)]
pub(crate) struct Findings(Mutex<Found>);

#[derive(Debug, Default)]
pub(crate) struct Found {
    pub(crate) dropped_fields: BTreeSet<String>,
    /// The dropped fields that an uncommitted version had added.
    unused_fields: BTreeSet<String>,
    pub(crate) migration_failure: String,
}

impl Found {
    pub(crate) fn all_fields(&self) -> Vec<String> {
        // The fields that held data have the first claim on the limit.
        let unused = self.unused_fields.difference(&self.dropped_fields);
        let mut fields = Vec::from_iter(self.dropped_fields.iter().chain(unused).take(FIELDS_MAX).cloned());
        fields.sort();
        fields
    }
}

impl Findings {
    /// Starts with the fields of the backups that earlier processes have kept. A damaged log cannot list
    /// them, and must still start.
    pub(super) fn new(snapshots: &Snapshots) -> Self {
        let kept = snapshots.files().and_then(|files| files.backed_up_fields().ok());
        let mut found = Found::default();
        for label in kept.into_iter().flatten() {
            match label.strip_prefix(UNUSED) {
                Some(field) if found.unused_fields.len() < FIELDS_MAX => {
                    found.unused_fields.insert(field.to_owned())
                }
                None if found.dropped_fields.len() < FIELDS_MAX => found.dropped_fields.insert(label),
                _ => continue,
            };
        }
        Self(Mutex::new(found))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Found> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The input that reports these fields, unless it would say nothing new.
    pub(super) fn dropped(&self, dropped: Dropped, index: Index, backup: Option<String>) -> Option<Input> {
        let are_unused = dropped.is_from_newer;
        let fields = Vec::from_iter(dropped.fields);
        let found = &mut *self.lock();
        let known = if are_unused { &mut found.unused_fields } else { &mut found.dropped_fields };
        let count = known.len();
        known.extend(fields.iter().take(FIELDS_MAX - count).cloned());
        let is_news = known.len() > count || (backup.is_some() && !fields.is_empty());
        if !is_news {
            return None;
        }
        Some(done(Completion::Report(Box::new(Event::FieldsDropped { fields, index, backup, are_unused }))))
    }

    pub(super) fn tried(&self, result: Result<u32, String>) -> Input {
        self.lock().migration_failure = result.clone().err().unwrap_or_default();
        done(Completion::Tried(result))
    }

    /// Restores a snapshot. If that drops a field, even a declared one, it keeps a backup before the node can
    /// take another.
    pub(super) fn restore(
        &self,
        applier: &mut AnyApplier,
        snapshot: SnapshotReader,
        snapshots: &Snapshots,
    ) -> Result<Option<Input>, ApplyError> {
        let again = snapshot.duplicate();
        applier.restore(snapshot)?;
        let Some(dropped) = applier.state.drops.take() else { return Ok(None) };
        let index = applier.applied().index;
        let prefix = if dropped.is_from_newer { UNUSED } else { "" };
        let labels = Vec::from_iter(dropped.fields.iter().map(|field| format!("{prefix}{field}")));
        let backup = match snapshots.files() {
            Some(files) => files.keep_backup(index, &labels, &as_backup(again)?.to_bytes())?,
            None => None,
        };
        Ok(self.dropped(dropped, index, backup))
    }
}

fn as_backup(mut snapshot: SnapshotReader) -> Result<Backup, StorageError> {
    let Configuration { predecessors: mut lineage, instance, .. } =
        Configuration::from_membership(&snapshot.meta.membership).unwrap_or_default();
    lineage.extend(instance);
    let last = snapshot.meta.last;
    let mut data = Vec::new();
    // The reader keeps its error for `finish`.
    let _ = snapshot.read_to_end(&mut data);
    snapshot.finish().map(|()| Backup { last, lineage, service: None, data: data.into() })
}

fn done(completion: Completion) -> Input {
    Input::Snapshot(SnapshotDone(completion))
}

const FIELDS_MAX: usize = 64;
/// Marks an unused field in a backup's name, from which later processes learn of the dropped fields.
const UNUSED: &str = "unused.";
