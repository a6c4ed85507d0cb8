//! Reads the storage page by page, for the tombstones, cleanups and corrupt records that the queues in memory
//! had no room for.
//!
//! It waits until the work of each page has started, so memory stays bounded. Unlike the storage scan, it
//! leaves the anti-entropy summaries and membership changes alone.

use bytes::Bytes;
use quorate_core::Time;
use quorate_storage::{Key, Scanned};

use crate::maintenance::storage_scan::{Maintenance, next_page};
use crate::replication::context::Ctx;
use crate::types::io::ScanId;
use crate::types::record::{Record, Stored, Traits};

#[derive(Clone, Debug, Default)]
pub(crate) struct Sweep {
    /// The first key that was not read; `None` between sweeps.
    from: Option<Key>,
    reading: Option<ScanId>,
    resume_at: Time,
    /// The pages that all sweeps have read.
    pub(crate) pages: u64,
}

impl Sweep {
    pub(crate) fn deadline(&self, cx: &Ctx, maintenance: &Maintenance) -> Option<Time> {
        let Maintenance { tombstones, repair, cleanup, .. } = maintenance;
        if self.is_active() {
            let may_read =
                self.reading.is_none() && !tombstones.is_busy() && !repair.is_busy(cx) && !cleanup.is_busy();
            return may_read.then_some(self.resume_at);
        }
        tombstones
            .schedule
            .sweep_at
            .into_iter()
            .chain(repair.schedule.sweep_at)
            .chain(cleanup.sweep_at(cx))
            .min()
    }

    pub(crate) fn is_active(&self) -> bool {
        self.from.is_some()
    }

    pub(crate) fn is_reading(&self, scan: ScanId) -> bool {
        self.reading == Some(scan)
    }

    pub(crate) fn wake(&mut self, cx: &mut Ctx, maintenance: &mut Maintenance) {
        if self.deadline(cx, maintenance).is_none_or(|deadline| deadline > cx.now) {
            return;
        }
        if !self.is_active() {
            maintenance.tombstones.schedule.sweep_at = None;
            maintenance.repair.schedule.sweep_at = None;
            maintenance.cleanup.sweep_started();
            self.from = cx.config.keyspaces.keys().next().map(|keyspace| Key::new(*keyspace, Bytes::new()));
        }
        self.reading = self.from.clone().map(|from| cx.outbox.scan(from, cx.page_bytes()).0);
    }

    pub(crate) fn scanned(&mut self, cx: &mut Ctx, maintenance: &mut Maintenance, page: Scanned) {
        let Maintenance { tombstones, repair, cleanup, .. } = maintenance;
        let Some(from) = self.from.take() else { return };
        (self.from, self.resume_at) = next_page(cx, from.keyspace, &page);
        self.reading = None;
        self.pages += 1;
        for (key, bytes) in page.records {
            let key = Key::new(from.keyspace, key);
            let Stored { record: bytes, written } = Stored::decode((&key).into(), bytes);
            match Record::decode(&bytes) {
                Ok(record) if !cx.is_void(&bytes) => {
                    if let Some(reclaimable) = record.reclaimable() {
                        cleanup.swept(cx, &key, reclaimable);
                    }
                    if let Some(deleted) = Traits::of(Some(&record), Some(&bytes)).tombstone {
                        tombstones.swept(cx, &key, deleted, written);
                    }
                }
                _ => repair.swept(cx, &key),
            }
        }
    }
}
