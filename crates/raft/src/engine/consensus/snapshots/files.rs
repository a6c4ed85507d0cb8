//! The files in which a storage keeps its snapshots.

use crate::engine::consensus::State;
use crate::engine::tasks::Task;

/// Removes the files of older snapshots, once the newest is durable.
pub(super) fn sweep_files(state: &mut State) {
    if state.driver.has_snapshot_files {
        state.outbox.push_after_sync(Task::Sweep(state.log.snapshot().index).into());
    }
}
