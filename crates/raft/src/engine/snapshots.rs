//! Sends a snapshot to a follower that is too far behind (Raft, section 7).

use bytes::Bytes;
use quorate_core::NodeId;

use super::Engine;
use super::event::Event;
use super::io::Output;
use super::progress::Pace;
use super::tasks::Task;
use super::transfer::Transfer;
use crate::entry::EntryId;
use crate::membership::Configuration;
use crate::message::{Payload, SnapshotProgress};
use crate::storage::SnapshotMeta;

impl Engine {
    /// Asks the storage for the chunk that a peer needs next.
    pub(super) fn load_snapshot(&mut self, to: NodeId) {
        let max_bytes = self.config.snapshot_chunk_bytes;
        let Some(transfer) = self.transfer(to) else { return };
        transfer.is_loading = true;
        let offset = transfer.next;
        if self.compaction.attached {
            self.outbox.push(Task::Load { to, meta: self.snapshot_meta(), offset, max_bytes });
        } else {
            self.outbox.push(Output::LoadSnapshot { to, offset, max_bytes });
        }
    }

    fn transfer(&mut self, to: NodeId) -> Option<&mut Transfer> {
        let Pace::Snapshot(transfer) = &mut self.peer(to)?.pace else { return None };
        Some(transfer)
    }

    /// Chunks are read one after another, because one ends early at the end of a part.
    fn fill_window(&mut self, to: NodeId) {
        let (messages_max, bytes_max) = (self.config.inflight_messages_max, self.config.inflight_bytes_max);
        if self.transfer(to).is_some_and(|transfer| transfer.has_room(messages_max, bytes_max)) {
            self.load_snapshot(to);
        }
    }

    /// Release 0.1.1 drops the chunks that arrive while it stores a part, so a follower must ask for more than one.
    pub(super) fn snapshot_window_received(&mut self, from: NodeId, bytes: u64) {
        if let Some(transfer) = self.transfer(from) {
            transfer.peer_window = bytes;
        }
    }

    pub(super) fn snapshot_loaded(
        &mut self,
        to: NodeId,
        meta: SnapshotMeta,
        total: u64,
        offset: u64,
        data: Bytes,
    ) {
        let (now, managed) = (self.now, self.managed);
        let Some(transfer) = self.transfer(to) else { return };
        transfer.total = total;
        if transfer.meta.as_ref().is_some_and(|sent| sent.last != meta.last) && transfer.next > 0 {
            // A newer snapshot has replaced the one that was being sent: begin again. It may be shorter than
            // the offset that was asked for, so that is not looked at before.
            *transfer = Transfer::new(now);
            return self.load_snapshot(to);
        }
        if transfer.next != offset {
            return;
        }
        // All releases receive a format 1 snapshot in memory, without a pause.
        let is_format_1 =
            || Configuration::from_membership(&meta.membership).is_ok_and(|it| it.is_format_1());
        if transfer.meta.is_none() && managed && is_format_1() {
            transfer.peer_window = u64::MAX;
        }
        transfer.meta = Some(meta.clone());
        transfer.sent(data.len() as u64, now);
        self.send(to, Payload::Snapshot { meta, total, offset, data });
        self.fill_window(to);
    }

    pub(super) fn snapshot_answered(&mut self, from: NodeId, last: EntryId, progress: SnapshotProgress) {
        let (now, patience) = (self.now, self.config.election_timeout_max);
        let log_last = self.log.last();
        let Some(peer) = self.peer(from) else { return };
        let is_checking = peer.is_checking();
        let Pace::Snapshot(transfer) = &mut peer.pace else { return };
        if transfer.meta.as_ref().is_none_or(|meta| meta.last != last) {
            return;
        }
        match progress {
            SnapshotProgress::Installed => {
                let matched = last.index.min(log_last);
                peer.acknowledged(matched);
                peer.probe(matched + 1);
                self.compaction.catching_up.insert(from);
                self.advance_commit();
            }
            SnapshotProgress::Received(next) if next > transfer.total => {
                self.refuse(from, "an acknowledgement beyond the end of the snapshot");
            }
            SnapshotProgress::Received(next) => {
                if next > transfer.offset {
                    transfer.acknowledged(next, patience, now);
                } else if is_checking || (next < transfer.offset && transfer.peer_window == 0) {
                    transfer.rewind(next, now);
                } else {
                    // With several chunks in flight, this may only be reordering. A loss check will tell.
                    return;
                }
                peer.answered();
                self.fill_window(from);
            }
            SnapshotProgress::Refused => {
                // Asking again at once would not help: its limit has to be raised first.
                *transfer = Transfer::new(now + patience.saturating_mul(REFUSED_PATIENCE));
                peer.answered();
                self.event(Event::SnapshotRefused { node: from, last });
            }
        }
    }
}

/// How many election timeouts a leader waits before it offers a refused snapshot again.
const REFUSED_PATIENCE: u32 = 16;
