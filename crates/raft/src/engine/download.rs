//! Receives a leader's snapshot, in memory or part by part into the storage, and installs it.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use quorate_core::NodeId;

use super::Engine;
use super::event::Event;
use super::io::Output;
use super::tasks::{Download, Task};
use crate::entry::Index;
use crate::envelope::Control;
use crate::membership::Configuration;
use crate::message::{Payload, SnapshotProgress};
use crate::storage::streams::IN_FILES;
use crate::storage::{Snapshot, SnapshotMeta};

/// A snapshot that is arriving.
#[derive(Clone, Debug)]
pub(super) struct Incoming {
    from: NodeId,
    download: Download,
    meta: SnapshotMeta,
    configuration: Configuration,
    is_streamed: bool,
    /// The bytes that were passed to the storage. `buffer` follows them.
    stored: u64,
    is_storing: bool,
    buffer: BytesMut,
    /// Chunks by offset that arrived after a gap, or while a part was being stored.
    waiting: BTreeMap<u64, Bytes>,
}

impl Incoming {
    /// Whether a commit has overtaken it.
    pub(super) fn is_covered_by(&self, commit: Index) -> bool {
        self.meta.last.index <= commit
    }

    /// The bytes received, and the total.
    pub(super) fn progress(&self) -> (u64, u64) {
        (self.received(), self.download.total)
    }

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

impl Engine {
    pub(super) fn snapshot_received(
        &mut self,
        from: NodeId,
        meta: SnapshotMeta,
        total: u64,
        offset: u64,
        data: Bytes,
    ) {
        let last = meta.last;
        if last.index <= self.commit {
            // What is committed here matches the leader's log, so the snapshot has nothing to add.
            let progress = SnapshotProgress::Installed;
            return self.promise(from, Payload::SnapshotReply { last, progress });
        }
        let end = offset.checked_add(data.len() as u64);
        let is_possible = last.term <= self.hard.term
            && last.index < Index::MAX / 2
            && !meta.membership.voters.is_empty()
            && end.is_some_and(|end| end <= total);
        let (true, Ok(configuration)) = (is_possible, Configuration::from_membership(&meta.membership))
        else {
            return self.refuse(from, "a snapshot with an invalid position, membership or length");
        };
        self.readiness.leader_has_committed(last.index);
        let is_streamed = self.compaction.streams
            && !configuration.is_format_1()
            && total > self.config.snapshot_part_bytes as u64;
        if total > self.config.snapshot_bytes_max && !(is_streamed && self.compaction.on_disk) {
            let progress = SnapshotProgress::Refused;
            return self.promise_term(from, Payload::SnapshotReply { last, progress });
        }
        // A late chunk of an older snapshot must not restart the download.
        if self.incoming.as_ref().is_some_and(|incoming| incoming.meta.last.index > last.index) {
            return;
        }
        let download = Download { term: self.hard.term, last, total };
        self.incoming.take_if(|incoming| incoming.download != download);
        let is_new = self.incoming.is_none();
        // The offer can be lost, so it is repeated for each part and for each loss check, which is empty.
        let repeats = data.is_empty() || offset % self.config.snapshot_part_bytes as u64 == 0;
        if (is_new || repeats) && (data.len() as u64) < total && !configuration.is_format_1() {
            self.send_control(from, Control::SnapshotWindow(self.config.inflight_bytes_max as u64));
        }
        let incoming = self.incoming.get_or_insert_with(|| {
            let buffer = BytesMut::new();
            Box::new(Incoming {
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
        incoming.keep(offset, data, self.config.inflight_bytes_max);
        if is_new && is_streamed {
            // Asks for the parts that were stored before a restart.
            incoming.is_storing = true;
            self.outbox.push(Task::Store { download, offset: 0, data: Bytes::new() });
            self.sweep_snapshots();
        }
        self.continue_download();
    }

    pub(super) fn part_stored(&mut self, download: Download, stored: u64) {
        let Some(incoming) = self.incoming.as_mut().filter(|incoming| incoming.download == download) else {
            return;
        };
        if std::mem::replace(&mut incoming.stored, stored) != stored {
            incoming.buffer.clear();
        }
        incoming.is_storing = false;
        self.continue_download();
        // If waiting chunks have filled the next part already, the leader can send more while that is stored.
        let is_busy = |incoming: &&Incoming| incoming.is_storing && incoming.stored < download.total;
        if let Some(&Incoming { from, stored, .. }) = self.incoming.as_deref().filter(is_busy) {
            let progress = SnapshotProgress::Received(stored);
            self.promise_term(from, Payload::SnapshotReply { last: download.last, progress });
        }
    }

    /// Stores a full part, asks for the next chunk, or installs the snapshot.
    fn continue_download(&mut self) {
        let Some(incoming) = self.incoming.as_mut().filter(|incoming| !incoming.is_storing) else { return };
        incoming.assemble(self.config.snapshot_part_bytes);
        let (from, download, received) = (incoming.from, incoming.download, incoming.received());
        let (last, is_complete) = (download.last, received == download.total);
        let part_bytes = if is_complete { 1 } else { self.config.snapshot_part_bytes };
        if incoming.is_streamed && incoming.buffer.len() >= part_bytes {
            let (offset, data) = (incoming.stored, std::mem::take(&mut incoming.buffer).freeze());
            (incoming.stored, incoming.is_storing) = (received, true);
            self.outbox.push(Task::Store { download, offset, data });
        } else if let Some(incoming) = self.incoming.take_if(|_| is_complete) {
            self.install(*incoming);
            self.promise(from, Payload::SnapshotReply { last, progress: SnapshotProgress::Installed });
        } else {
            self.promise_term(
                from,
                Payload::SnapshotReply { last, progress: SnapshotProgress::Received(received) },
            );
        }
    }

    fn install(&mut self, Incoming { download, meta, configuration, is_streamed, buffer, .. }: Incoming) {
        let last = meta.last;
        let snapshot =
            Snapshot { meta: meta.clone(), data: if is_streamed { IN_FILES } else { buffer.freeze() } };
        if self.log.contains(last) {
            self.outbox.snapshot(snapshot, last.index + 1);
            self.log.discard(last.index);
            self.configurations.retain(|(index, _)| *index > last.index);
        } else {
            self.outbox.restart(Some(snapshot), last);
            self.log.restart(last);
            self.configurations.clear();
            self.contacts.truncate(last.index + 1);
        }
        self.configurations.insert(0, (last.index, configuration));
        self.publish_addresses();
        self.commit = last.index;
        self.applying.restore(last);
        self.clocks.command_appended(self.now);
        self.compaction.installed(download.total);
        self.proposals_overtaken(last.index);
        self.outbox.withdraw_restores();
        self.outbox.promise(Output::Restore(meta).into());
        self.sweep_snapshots();
        self.event(Event::SnapshotInstalled { last });
    }
}

const WAITING_MAX: usize = 1024;
