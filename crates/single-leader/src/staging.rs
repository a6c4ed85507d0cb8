//! Collects a rollback or state transfer beside the node's data, which stays intact until the source is not needed.
//!
//! Fetched records, and the changes of the entries that arrive meanwhile, go to the [`STAGED`] keyspace. Until they are
//! complete, a crash or a new epoch abandons them, and the node can lead with what it had. One atomic batch then
//! switches the log and starts the [installation](super::install).

use bytes::Bytes;
use quorate_core::NodeId;

use super::entry::{Change, Epoch, Mark};
use super::fill::Rewind;
use super::install::staged_write;
use super::io::{Event, RECORDS, STAGED};
use super::log::{Base, Log};
use super::node::{Node, Promise};
use super::standing::Standing;

/// A rollback or state transfer that has changed nothing yet.
#[derive(Clone, Debug)]
pub(crate) struct Staging {
    source: NodeId,
    /// The source's log, from where this node joins it.
    log: Log,
    /// The records that are still to be fetched.
    pub(crate) progress: Standing,
    /// Whether the staged records replace all others. In a rollback they replace only their own keys.
    is_full_copy: bool,
    /// The last index that the node's own log keeps, and the last entry of it that can have been acknowledged.
    common: (u64, Mark),
    /// Set once the remains of earlier transfers are removed.
    pub(crate) is_open: bool,
    /// The storage batch with the latest staged entry.
    written: u64,
}

impl Node {
    /// The entry that the next pull continues from.
    pub(crate) fn position(&self) -> Mark {
        self.pulling.staging.as_ref().map_or(&self.log, |staging| &staging.log).last()
    }

    /// Starts to refetch the keys of a rollback, or all records if the source's log must be joined at `base`.
    pub(crate) fn begin_staging(&mut self, rewind: Rewind, base: Option<Base>) {
        let is_full_copy = base.is_some();
        let (base, progress) = match base {
            Some(base) => {
                self.event(Event::Filling);
                let through = base.mark.index;
                (base, Standing::Filling { cursor: Bytes::new(), through })
            }
            None => (self.log.base_at(rewind.to), Standing::mending(rewind.keys)),
        };
        self.pulling.staging = self.upstream().map(|source| Staging {
            source,
            log: Log::new(base),
            progress,
            is_full_copy,
            common: (rewind.to, rewind.acknowledged),
            is_open: false,
            written: 0,
        });
        self.install();
    }

    /// Abandons the transfer from `source`, if there is one.
    pub(crate) fn abandon_staging(&mut self, source: NodeId) {
        if self.pulling.staging.take_if(|staging| staging.source == source).is_some() {
            (self.pulling.rewind, self.pulling.fetching, self.pulling.leader_at) = (None, None, (0, 0));
            self.pulling.ask_again();
        }
    }

    /// Starts the switch once the staged records are complete. It first reports the entries that are rolled back.
    pub(crate) fn advance_staging(&mut self) {
        let Some(staging) = &self.pulling.staging else { return };
        if self.upstream() != Some(staging.source) {
            return self.abandon_staging(staging.source);
        }
        let is_complete = staging.progress.through().is_some_and(|through| through <= self.position().index);
        if is_complete && self.pulling.rewind.is_none() {
            let ((to, acknowledged), first) = (staging.common, self.log.base().index);
            self.pulling.rewind = Some(Rewind::new(to.max(first), acknowledged, true, None));
            self.pulling.ask_again();
        }
    }

    /// Whether the disk has caught up with the staged entries.
    pub(crate) fn can_stage(&self) -> bool {
        self.pulling.staging.as_ref().is_none_or(|staging| self.stage.is_durable(staging.written))
    }

    pub(crate) fn stage_entry(&mut self, epoch: Epoch, entry: Bytes, changes: &[Change]) {
        let Some(staging) = &mut self.pulling.staging else { return };
        self.stage
            .extend(changes.iter().map(|change| staged_write(change.key.clone(), change.value.as_deref())));
        staging.log.push(epoch, entry, self.config.tail_bytes_max);
        while staging.log.bytes() > self.config.log_bytes_max {
            staging.log.trim();
        }
        staging.written = self.stage.newest();
    }

    /// Switches to the source's log. The node's own entries stay if all later ones are still in memory.
    pub(crate) fn switch(&mut self, staging: Staging, rewind: Rewind) {
        let (first, last) = (staging.log.base().index, staging.log.last().index);
        let entries = staging.log.recent(first + 1, last, usize::MAX);
        let entries = entries.filter(|_| !staging.is_full_copy && rewind.is_usable && first == rewind.to);
        if let Some(entries) = entries {
            self.stage.extend(self.segments.truncate(first, rewind.kept));
            self.log.truncate(first);
            self.log_replaced();
            for (index, entry) in (first + 1..).zip(entries) {
                self.log.push(staging.log.mark_at(index).epoch, entry.clone(), self.config.tail_bytes_max);
                self.stage.extend(self.segments.push(index, entry));
            }
        } else {
            self.stage.extend(self.segments.trim(u64::MAX));
            (self.log, self.durable) = (Log::new(staging.log.base_at(last)), 0);
            self.log_replaced();
            self.write_base();
        }
        self.standing =
            Standing::Installing { keyspace: if staging.is_full_copy { RECORDS } else { STAGED } };
        self.write_standing();
        self.stage.promise(Promise::Durable { generation: self.generation, index: last });
    }
}
