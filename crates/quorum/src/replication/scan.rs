//! Lists the keys of a keyspace in order, with their small records, for scans and backups. A node answers its
//! peers even without a driver.

#[cfg(feature = "driver")]
pub(crate) mod agreed;
#[cfg(feature = "driver")]
pub(crate) mod listing;

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::internal::keys::after;
use quorate_storage::io::Urgency;
use quorate_storage::{Key, Scanned};

use crate::replication::context::Ctx;
use crate::replication::context::standing::Leftovers;
use crate::replication::replica::Replica;
use crate::types::io::ScanId;
use crate::types::message::{Body, Epoch, List, Listed};
use crate::types::record::{Record, Stored};

#[derive(Clone, Debug, Default)]
pub(crate) struct Scans {
    /// Scans of the local storage, and who asked in which epoch.
    serving: BTreeMap<ScanId, (NodeId, Epoch, List)>,
    /// Listings that this node coordinates.
    #[cfg(feature = "driver")]
    running: BTreeMap<u64, listing::Listing>,
    #[cfg(feature = "driver")]
    finished: Vec<(u64, Result<listing::Keys, crate::types::error::Error>)>,
}

impl Scans {
    pub(crate) fn is_serving(&self, scan: ScanId) -> bool {
        self.serving.contains_key(&scan)
    }

    pub(crate) fn requested(&mut self, cx: &mut Ctx, from: NodeId, epoch: Epoch, mut list: List) {
        if cx.accepts_epoch(from, epoch)
            && cx.standing.is_caught_up
            && cx.config.keyspaces.contains_key(&list.from.keyspace)
            && self.serving.len() < LISTS_MAX
        {
            if !can_send_records(cx) {
                list.records = 0;
            }
            let bytes_max = (list.limit as usize).saturating_mul(1024).min(SCAN_BYTES_MAX);
            let (id, _) = cx.outbox.scan(list.from.clone(), bytes_max);
            self.serving.insert(id, (from, epoch, list));
        }
    }

    pub(crate) fn scanned(&mut self, cx: &mut Ctx, replica: &Replica, id: ScanId, scanned: Scanned) {
        let Some((to, _, list)) = self.serving.remove(&id).filter(|(_, epoch, _)| *epoch == cx.epoch) else {
            return;
        };
        let next = if scanned.ended { None } else { scanned.records.last().map(|(key, _)| after(key)) };
        let mut listed = Listed { id: list.id, keys: Vec::new(), next, records: Vec::new() };
        let records_max = if can_send_records(cx) { list.records as usize } else { 0 };
        for (key, stored) in scanned.records {
            let key = Key::new(list.from.keyspace, key);
            let bytes = Stored::decode((&key).into(), stored).record;
            let record = Record::decode(&bytes);
            if record.as_ref().is_ok_and(Record::holds_nothing) {
                continue;
            }
            if listed.keys.len() >= list.limit as usize {
                listed.next = Some(key.bytes);
                break;
            }
            if listed.keys.len() < records_max && list.records_end.as_ref().is_none_or(|end| key.bytes < end)
            {
                // Only a record with which the replica would answer a read at once.
                let is_sent = bytes.len() <= RECORD_BYTES_MAX
                    && record.is_ok_and(|record| Some(record.manner()) == cx.manner_of(key.keyspace))
                    && !cx.is_void(&bytes)
                    && replica.is_durable(cx, &key);
                listed.records.push(if is_sent { bytes } else { Bytes::new() });
            }
            listed.keys.push(key.bytes);
        }
        #[cfg(feature = "driver")]
        if to == cx.config.node {
            return self.listed(cx, to, cx.store, cx.epoch, listed);
        }
        cx.send_now(to, Body::Listed(listed), Urgency::Normal);
    }
}

/// Whether this node would answer a read of each key that it replicates. During a membership change, that
/// depends on the key.
fn can_send_records(cx: &Ctx) -> bool {
    cx.standing.is_caught_up
        && cx.standing.leftovers != Leftovers::Everything
        && cx.view.next.is_none()
        && cx.outbox.is_durable(cx.outbox.epoch_batch)
}

/// A larger record is cheaper to read by itself, because only one replica then sends it.
const RECORD_BYTES_MAX: usize = 4 << 10;
/// The maximum number of listings that a node coordinates, and that it serves.
const LISTS_MAX: usize = 256;
const SCAN_BYTES_MAX: usize = 256 << 10;
