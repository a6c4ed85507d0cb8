//! Receives a leader's snapshot, in memory or part by part into the storage.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use quorate_core::NodeId;

use super::files::sweep_files;

use crate::engine::consensus::replication::Chunk;
use crate::engine::consensus::{Hooks, State};
use crate::engine::tasks::{Download, Task};
use crate::storage::streams::IN_FILES;
use crate::storage::{Snapshot, SnapshotMeta};
use crate::types::entry::Index;
use crate::types::envelope::Control;
use crate::types::membership::Configuration;
use crate::types::message::{Payload, SnapshotProgress};

/// The snapshot that is arriving, if any.
#[derive(Clone, Debug, Default)]
pub(super) struct Incoming(Option<Box<Partial>>);

/// A complete snapshot, ready to install.
pub(super) struct Received {
    pub(super) from: NodeId,
    pub(super) snapshot: Snapshot,
    pub(super) configuration: Configuration,
    pub(super) bytes: u64,
}

#[derive(Clone, Debug)]
struct Partial {
    from: NodeId,
    download: Download,
    meta: SnapshotMeta,
    configuration: Configuration,
    /// Whether the parts go to the storage as they arrive. Otherwise all of the snapshot is kept in `buffer`.
    is_streamed: bool,
    /// The bytes that were passed to the storage. `buffer` follows them.
    stored: u64,
    is_storing: bool,
    buffer: BytesMut,
    /// Chunks by offset that arrived after a gap, or while a part was being stored.
    waiting: BTreeMap<u64, Bytes>,
}

impl Partial {
    fn received(&self) -> u64 {
        self.stored + self.buffer.len() as u64
    }

    /// Keeps a chunk if it is the next one, or if the waiting ones leave room.
    fn keep(&mut self, offset: u64, data: Bytes, bytes_max: usize) {
        let has_room = self.waiting.len() < WAITING_MAX
            && self.waiting.values().map(Bytes::len).sum::<usize>() < bytes_max;
        if !data.is_empty() && (has_room || offset == self.received()) {
            self.waiting.insert(offset, data);
        }
    }

    /// Moves the chunks that continue the buffer into it, until it holds a part.
    fn assemble(&mut self, part_bytes: usize) {
        while !self.is_streamed || self.buffer.len() < part_bytes {
            let received = self.received();
            let Some(first) = self.waiting.first_entry().filter(|first| *first.key() <= received) else {
                return;
            };
            let (offset, data) = first.remove_entry();
            let known = usize::try_from(received - offset).unwrap_or(usize::MAX);
            self.buffer.extend_from_slice(data.get(known..).unwrap_or_default());
        }
    }
}

impl Incoming {
    /// The bytes received, and the total.
    pub(super) fn progress(&self) -> Option<(u64, u64)> {
        self.0.as_ref().map(|partial| (partial.received(), partial.download.total))
    }

    #[inline]
    pub(super) fn abandon_if_redundant(&mut self, state: &State, hooks: &impl Hooks) {
        self.0.take_if(|partial| is_redundant(state, hooks, partial.meta.last.index));
    }

    /// The receiver of InstallSnapshot (Raft, figure 13). Returns the snapshot once it is complete.
    pub(super) fn chunk_received(
        &mut self,
        state: &mut State,
        hooks: &mut impl Hooks,
        from: NodeId,
        Chunk { meta, total, offset, data }: Chunk,
    ) -> Option<Received> {
        let last = meta.last;
        if is_redundant(state, hooks, last.index) {
            // What is committed here matches the leader's log, so the snapshot has nothing to add.
            let progress = SnapshotProgress::Installed;
            state.send_after_sync(from, Payload::SnapshotReply { last, progress });
            return None;
        }
        let end = offset.checked_add(data.len() as u64);
        let is_possible = last.term <= state.term()
            && last.index < Index::MAX / 2
            && !meta.membership.voters.is_empty()
            && end.is_some_and(|end| end <= total);
        let configuration = match Configuration::from_membership(&meta.membership) {
            Ok(configuration) if is_possible => configuration,
            _ => {
                state.refuse(from, "a snapshot with an invalid position, membership or length");
                return None;
            }
        };
        hooks.leader_has_committed(last.index);
        let is_streamed = state.driver.has_snapshot_files
            && configuration.has_instance()
            && total > state.config.snapshot_part_bytes as u64;
        if total > state.config.snapshot_bytes_max && !(is_streamed && state.driver.is_on_disk) {
            let progress = SnapshotProgress::Refused;
            state.send_after_hard_state(from, Payload::SnapshotReply { last, progress });
            return None;
        }
        // A late chunk of an older snapshot must not restart the download.
        if self.0.as_ref().is_some_and(|partial| partial.meta.last.index > last.index) {
            return None;
        }
        let download = Download { term: state.term(), last, total };
        self.0.take_if(|partial| partial.download != download);
        let is_new = self.0.is_none();
        // The offer can be lost, so it is repeated for each part and for each loss check, which is empty.
        let repeats = data.is_empty() || offset % state.config.snapshot_part_bytes as u64 == 0;
        if (is_new || repeats) && (data.len() as u64) < total {
            state.send_control(from, Control::SnapshotWindow(state.config.inflight_bytes_max as u64));
        }
        let partial = self.0.get_or_insert_with(|| {
            let buffer = BytesMut::new();
            Box::new(Partial {
                from,
                download,
                meta,
                configuration,
                is_streamed,
                stored: 0,
                is_storing: false,
                buffer,
                waiting: BTreeMap::new(),
            })
        });
        partial.keep(offset, data, state.config.inflight_bytes_max);
        if is_new && is_streamed {
            // Asks for the parts that were stored before a restart.
            partial.is_storing = true;
            state.outbox.push(Task::Store { download, offset: 0, data: Bytes::new() });
            sweep_files(state);
        }
        self.advance(state)
    }

    pub(super) fn part_stored(
        &mut self,
        state: &mut State,
        download: Download,
        stored: u64,
    ) -> Option<Received> {
        let partial = self.0.as_mut().filter(|partial| partial.download == download)?;
        // The storage may hold more parts from before a restart. The buffer then no longer follows them.
        if partial.stored != stored {
            partial.stored = stored;
            partial.buffer.clear();
        }
        partial.is_storing = false;
        let received = self.advance(state);
        // If waiting chunks have filled the next part already, the leader can send more while that is stored.
        let is_busy = |partial: &&Partial| partial.is_storing && partial.stored < download.total;
        if let Some(&Partial { from, stored, .. }) = self.0.as_deref().filter(is_busy) {
            let progress = SnapshotProgress::Received(stored);
            state.send_after_hard_state(from, Payload::SnapshotReply { last: download.last, progress });
        }
        received
    }

    /// Stores a full part, asks for the next chunk, or returns the complete snapshot.
    fn advance(&mut self, state: &mut State) -> Option<Received> {
        let partial = self.0.as_mut().filter(|partial| !partial.is_storing)?;
        partial.assemble(state.config.snapshot_part_bytes);
        let from = partial.from;
        let download = partial.download;
        let received = partial.received();
        let last = download.last;
        let is_complete = received == download.total;
        let part_bytes = if is_complete { 1 } else { state.config.snapshot_part_bytes };
        if partial.is_streamed && partial.buffer.len() >= part_bytes {
            let offset = partial.stored;
            let data = std::mem::take(&mut partial.buffer).freeze();
            partial.stored = received;
            partial.is_storing = true;
            state.outbox.push(Task::Store { download, offset, data });
        } else if is_complete {
            let Partial { meta, configuration, is_streamed, buffer, .. } = *self.0.take()?;
            let snapshot = Snapshot { meta, data: if is_streamed { IN_FILES } else { buffer.freeze() } };
            return Some(Received { from, snapshot, configuration, bytes: download.total });
        } else {
            state.send_after_hard_state(
                from,
                Payload::SnapshotReply { last, progress: SnapshotProgress::Received(received) },
            );
        }
        None
    }
}

/// Whether a snapshot at this index has nothing to add: its entries are committed here, and no rebuild needs
/// it.
fn is_redundant(state: &State, hooks: &impl Hooks, index: Index) -> bool {
    index <= state.log.commit() && hooks.rebuild_from().is_none_or(|from| index < from)
}

/// The most chunks that wait behind a gap.
const WAITING_MAX: usize = 1024;
