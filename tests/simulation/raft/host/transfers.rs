//! Watches the snapshots that a host receives, and crashes it in the middle of some.

use std::collections::BTreeSet;

use quorate_raft::wire::{Payload, SnapshotProgress};

use super::Host;

/// What has arrived since the host started.
#[derive(Default)]
pub(super) struct Transfers {
    bytes: u64,
    /// Whether the latest snapshot is larger than one file.
    is_streamed: bool,
    has_resumed: bool,
}

impl Host {
    /// How many streamed snapshots have files on its disk.
    pub fn stored_streams(&self) -> usize {
        let names = self.disk.medium.disk.names();
        let streams = names.iter().filter_map(|name| name.strip_prefix("parts-0-p-")?.split('-').next());
        streams.collect::<BTreeSet<_>>().len()
    }

    /// Returns true if the host crashes instead of handling this message.
    pub(super) fn crashes_in_transfer(&mut self, payload: &Payload) -> bool {
        let Payload::Snapshot { total, offset, data, .. } = payload else { return false };
        let features = &self.options.features;
        self.transfers.bytes += data.len() as u64;
        self.transfers.is_streamed = features.part_bytes.is_some_and(|part| *total > part as u64);
        // About once in a transfer.
        let crashes = features.crashes_in_transfers
            && *offset > 0
            && self.may_stop()
            && self.rng.range(0..*total) < data.len() as u64;
        if crashes {
            self.count("crashes during a transfer");
            self.stop();
        }
        crashes
    }

    /// A host that reports more bytes than it has received must have found them on its disk.
    pub(super) fn watch_reply(&mut self, payload: &Payload) {
        let Payload::SnapshotReply { progress: SnapshotProgress::Received(bytes), .. } = payload else {
            return;
        };
        if *bytes > self.transfers.bytes && !std::mem::replace(&mut self.transfers.has_resumed, true) {
            self.count("transfers resumed after a restart");
        }
    }

    pub(super) fn snapshot_installed(&mut self) {
        self.count(if self.transfers.is_streamed {
            "streamed snapshots installed"
        } else {
            "whole snapshots installed"
        });
    }
}
