//! Lists the keys of a keyspace in order, for scans. A node answers its peers even without the `scan`
//! feature.

#[cfg(feature = "driver")]
pub(crate) mod listing;

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::Scanned;
use quorate_storage::internal::checksum::Location;
use quorate_storage::internal::keys::after;
use quorate_storage::io::Urgency;

use crate::replication::context::Ctx;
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

    pub(crate) fn requested(&mut self, cx: &mut Ctx, from: NodeId, epoch: Epoch, list: List) {
        if cx.accepts_epoch(from, epoch)
            && cx.standing.is_caught_up
            && cx.config.keyspaces.contains_key(&list.from.keyspace)
            && self.serving.len() < LISTS_MAX
        {
            let bytes_max = (list.limit as usize).saturating_mul(1024).min(SCAN_BYTES_MAX);
            let (id, _) = cx.outbox.scan(list.from.clone(), bytes_max);
            self.serving.insert(id, (from, epoch, list));
        }
    }

    pub(crate) fn scanned(&mut self, cx: &mut Ctx, id: ScanId, scanned: Scanned) {
        let Some((to, _, list)) = self.serving.remove(&id).filter(|(_, epoch, _)| *epoch == cx.epoch) else {
            return;
        };
        let mut next = if scanned.ended { None } else { scanned.records.last().map(|(key, _)| after(key)) };
        let is_deleted = |key: &Bytes, record: Bytes| {
            let stored = Stored::decode(Location::record(list.from.keyspace, key), record);
            Record::decode(&stored.record).is_ok_and(|record| record.holds_nothing())
        };
        let records = scanned.records.into_iter();
        let mut keys = records.filter_map(|(key, record)| (!is_deleted(&key, record)).then_some(key));
        let page = keys.by_ref().take(list.limit as usize).collect();
        next = keys.next().or(next);
        let listed = Listed { id: list.id, keys: page, next };
        #[cfg(feature = "driver")]
        if to == cx.config.node {
            return self.listed(cx, to, cx.epoch, listed);
        }
        cx.send_now(to, Body::Listed(listed), Urgency::Normal);
    }
}

/// The maximum number of listings that a node coordinates, and that it serves.
const LISTS_MAX: usize = 256;
const SCAN_BYTES_MAX: usize = 256 << 10;
