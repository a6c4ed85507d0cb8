//! Sends a snapshot to a follower that is too far behind (Raft, section 7).

use bytes::Bytes;
use quorate_core::NodeId;

use super::Engine;
use super::event::Event;
use super::io::Output;
use super::progress::Pace;
use super::tasks::Task;
use crate::entry::EntryId;
use crate::message::{Payload, SnapshotProgress};
use crate::storage::SnapshotMeta;

impl Engine {
    /// Asks the storage for the chunk that a peer needs next.
    pub(super) fn load_snapshot(&mut self, to: NodeId) {
        let max_bytes = self.config.snapshot_chunk_bytes;
        let Some(Pace::Snapshot(transfer)) = self.peer(to).map(|peer| &peer.pace) else { return };
        let offset = transfer.offset;
        if self.compaction.attached {
            self.outbox.push(Task::Load { to, meta: self.snapshot_meta(), offset, max_bytes });
        } else {
            self.outbox.push(Output::LoadSnapshot { to, offset, max_bytes });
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
        let now = self.now;
        let Some(peer) = self.peer(to) else { return };
        let Pace::Snapshot(transfer) = &mut peer.pace else { return };
        transfer.total = total;
        if transfer.meta.as_ref().is_some_and(|sent| sent.last != meta.last) && transfer.offset > 0 {
            // A newer snapshot has replaced the one that was being sent: begin again. It may be shorter than
            // the offset that was asked for, so that is not looked at before.
            (transfer.meta, transfer.offset) = (None, 0);
            return self.load_snapshot(to);
        }
        if transfer.offset != offset {
            return;
        }
        transfer.meta = Some(meta.clone());
        transfer.since = now;
        self.send(to, Payload::Snapshot { meta, total, offset, data });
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
                    transfer.round_trip = now.since(transfer.since);
                }
                if next != transfer.offset || is_checking {
                    (transfer.offset, transfer.since) = (next, now);
                    peer.answered();
                    self.load_snapshot(from);
                }
            }
            SnapshotProgress::Refused => {
                // Asking again at once would not help: its limit has to be raised first.
                transfer.since = now + patience.saturating_mul(REFUSED_PATIENCE);
                (transfer.meta, transfer.offset) = (None, 0);
                peer.answered();
                self.event(Event::SnapshotRefused { node: from, last });
            }
        }
    }
}

/// How many election timeouts a leader waits before it offers a refused snapshot again.
const REFUSED_PATIENCE: u32 = 16;
