//! For the state machine's task: backs up a state that a rebuild is about to replace.

use std::io;
use std::path::Path;

use crate::engine::tasks::{Completion, SnapshotDone};
use crate::engine::{AnyApplier, ApplyError, Event, Input, Snapshots};
use crate::node::recovery::{write_backup, write_file};
use crate::types::identity::Instance;

/// Backs up a state that a majority contradicts, unless an earlier process has done so.
///
/// A failure to write to the state machine's own path stops the node. The log's directory takes only a state
/// that is in memory, and a failure there is reported but does not hold up the repair.
pub(super) fn back_up_contradicted(
    applier: &mut AnyApplier,
    lineage: &[Instance],
    snapshots: &Snapshots,
) -> Result<Option<Event>, ApplyError> {
    // A restart then finds the same state, and so the same path.
    applier.commit_durably()?;
    let backup = match applier.diverged_backup_path()? {
        Some(path) => Ok(Some(to_path(applier, lineage, &path)?)),
        None if applier.is_on_disk() => return Ok(None),
        None => to_log_directory(applier, lineage, snapshots),
    };
    Ok(Some(describe(applier, backup)))
}

/// Backs up a state that an operator has decided against. The node is not rebuilt after a failure, and so
/// runs on.
///
/// Returns the inputs that report the result.
pub(super) fn back_up_overruled(
    applier: &mut AnyApplier,
    lineage: &[Instance],
    snapshots: &Snapshots,
) -> Result<[Input; 2], ApplyError> {
    applier.commit_durably()?;
    let backup = applier.diverged_backup_path().and_then(|path| match path {
        Some(path) => to_path(applier, lineage, &path).map(Some),
        None => to_log_directory(applier, lineage, snapshots),
    });
    applier.check_damage()?;
    let ended = Input::Snapshot(SnapshotDone(Completion::BackedUp(backup.is_ok())));
    Ok([report(describe(applier, backup)), ended])
}

pub(super) fn report(event: Event) -> Input {
    Input::Snapshot(SnapshotDone(Completion::Report(Box::new(event))))
}

fn to_path(applier: &mut AnyApplier, lineage: &[Instance], path: &Path) -> Result<String, ApplyError> {
    if !path.exists() {
        let written = write_file(path, lineage, applier.view()?, &|| true);
        applier.check_damage()?;
        written.map_err(not_backed_up)?;
    }
    Ok(path.display().to_string())
}

/// Returns the file's name, or `None` if the storage keeps no backups.
fn to_log_directory(
    applier: &mut AnyApplier,
    lineage: &[Instance],
    snapshots: &Snapshots,
) -> Result<Option<String>, ApplyError> {
    let Some(files) = snapshots.files() else { return Ok(None) };
    let view = applier.view()?;
    let index = view.last.index;
    let write = |out: &mut dyn io::Write| write_backup(out, lineage, view);
    files.keep_diverged(index, Box::new(write)).map_err(not_backed_up)
}

fn describe(applier: &AnyApplier, backup: Result<Option<String>, ApplyError>) -> Event {
    let index = applier.applied().index;
    match backup {
        Ok(backup) => Event::StateBackedUp { index, backup },
        Err(error) => Event::BackupFailed { index, reason: error.to_string() },
    }
}

fn not_backed_up(error: impl std::fmt::Display) -> ApplyError {
    ApplyError::machine(format!("cannot back up the diverged state: {error}"))
}
