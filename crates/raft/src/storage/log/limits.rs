//! The size limits of a log's writes.

use crate::storage::layout::ENTRY_HEAD_BYTES;

/// Size limits derived from the WAL's config.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// The largest payload of an entry.
    pub(super) entry_bytes_max: usize,
    /// The most bytes to buffer before writing.
    pub(super) stage_bytes_max: usize,
    /// The most bytes to leave in the buffer. The rest must fit the states and removals of any group's next
    /// call.
    pub(super) deferred_bytes_max: usize,
}

impl Limits {
    pub(super) fn of(config: &quorate_wal::Config) -> Self {
        let reserved = config.state_bytes_max.saturating_add(RECORD_OVERHEAD_BYTES).saturating_mul(4);
        Self {
            deferred_bytes_max: config.stage_bytes_max.saturating_sub(reserved).min(STAGE_BYTES_MAX),
            entry_bytes_max: config.record_bytes_max.saturating_sub(ENTRY_HEAD_BYTES),
            stage_bytes_max: config.stage_bytes_max.min(STAGE_BYTES_MAX),
        }
    }
}

/// The most bytes to buffer before writing. Larger writes are no faster.
const STAGE_BYTES_MAX: usize = 8 << 20;
/// An upper bound for two WAL headers and the entry's own.
pub(super) const RECORD_OVERHEAD_BYTES: usize = 128;
