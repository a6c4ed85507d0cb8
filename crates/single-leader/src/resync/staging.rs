//! Collects a rollback or state transfer beside the node's data, which stays intact until the source is not
//! needed.
//!
//! Fetched records, and the changes of the entries that arrive meanwhile, go to the [`STAGED`] keyspace.
//! Until they are complete, a crash or a new epoch abandons them, and the node can lead with what it had. One
//! atomic batch then switches the log and starts the [installation](crate::records).

use bytes::Bytes;
use quorate_core::NodeId;

use super::rollback::Rollback;
use crate::context::Ctx;
use crate::entry::{Change, Epoch, Mark};
use crate::followers::Followers;
use crate::format::{RECORDS, STAGED, staged_write};
use crate::io::Event;
use crate::log::{Base, Log};
use crate::sync_state::SyncState;

/// A rollback or state transfer that has changed nothing yet.
#[derive(Clone, Debug)]
pub(super) struct Staging {
    pub(super) source: NodeId,
    /// The records that are still to be fetched.
    pub(super) progress: SyncState,
    /// The last index that the node's own log keeps, and the last entry of it that can have been
    /// acknowledged.
    pub(super) common: (u64, Mark),
    /// Set once the remains of earlier transfers are removed.
    pub(super) is_open: bool,
    /// The source's log, from where this node joins it.
    log: Log,
    /// Whether the staged records replace all others. In a rollback they replace only their own keys.
    is_full_copy: bool,
    /// The storage batch with the latest staged entry.
    written: u64,
}

impl Staging {
    /// Starts to refetch the keys of a rollback, or all records if the source's log must be joined at `base`.
    pub(super) fn begin(cx: &mut Ctx, rollback: Rollback, base: Option<Base>) -> Option<Self> {
        let is_full_copy = base.is_some();
        let common = (rollback.to, rollback.acknowledged);
        let (progress, base) = match base {
            Some(base) => {
                cx.event(Event::Filling);
                (SyncState::Transferring { cursor: Bytes::new(), through: base.mark.index }, base)
            }
            None => (SyncState::refetching(rollback.keys), cx.log.base_at(rollback.to)),
        };
        let source = cx.upstream()?;
        let log = Log::new(base);
        Some(Self { source, progress, common, is_open: false, log, is_full_copy, written: 0 })
    }

    pub(super) fn last(&self) -> Mark {
        self.log.last()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.progress.through().is_some_and(|through| through <= self.last().index)
    }

    pub(super) fn is_durable(&self, cx: &Ctx) -> bool {
        cx.out.is_durable(self.written)
    }

    pub(super) fn append(&mut self, cx: &mut Ctx, epoch: Epoch, entry: Bytes, changes: &[Change]) {
        cx.out.extend(changes.iter().map(|change| staged_write(change.key.clone(), change.value.as_deref())));
        self.log.push(epoch, entry, cx.config.tail_bytes_max);
        while self.log.bytes() > cx.config.log_bytes_max {
            self.log.trim();
        }
        self.written = cx.out.newest_batch();
    }

    /// Switches to the source's log. The node's own entries stay if all later ones are still in memory.
    pub(super) fn switch(self, cx: &mut Ctx, followers: &mut Followers, rollback: Rollback) {
        let first = self.log.base().index;
        let last = self.last().index;
        let entries = self.log.recent(first + 1, last, usize::MAX);
        let entries = entries.filter(|_| !self.is_full_copy && rollback.is_usable && first == rollback.to);
        if entries.is_some() {
            cx.log.truncate(&mut cx.out, first, rollback.kept);
        } else {
            cx.log.remove_segments(&mut cx.out);
            cx.log.restart_at(&mut cx.out, self.log.base_at(last), 0);
        }
        followers.log_replaced(&cx.log);
        for (index, entry) in (first + 1..).zip(entries.unwrap_or_default()) {
            cx.log.append(&mut cx.out, self.log.mark_at(index).epoch, entry);
        }
        cx.set_sync_state(SyncState::Installing {
            keyspace: if self.is_full_copy { RECORDS } else { STAGED },
        });
        cx.log.await_sync_of(&mut cx.out, last);
    }
}
