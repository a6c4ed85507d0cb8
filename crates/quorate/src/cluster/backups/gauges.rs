//! Reports the age of the newest backup on each node, whichever node has written that backup.

use std::time::{Duration, SystemTime};

use metrics::gauge;
use quorate_core::NodeId;
use quorate_kv::{Entry, Kv};
use quorate_raft::client::Consistency;
use tokio::time::sleep;

use super::{NEWEST_KEY, folder};
use crate::cluster::lifecycle::{Lifecycle, Urgency};
use crate::cluster::wall_clock::WallClock;

/// The task ends when the node stops.
pub(super) fn spawn(node: NodeId, store: &Kv, interval: Duration, lifecycle: Lifecycle, clock: WallClock) {
    let labels = [("node", node.to_string())];
    gauge!("quorate_cluster_backup_interval_seconds", &labels).set(interval);
    let gauge = gauge!("quorate_cluster_backup_age_seconds", &labels);
    gauge.set(f64::INFINITY);
    let store = store.with_consistency(Consistency::Local);
    let update = async move {
        let mut newest = None;
        loop {
            // While the store cannot be read, the last known backup keeps aging.
            if let Ok(entry) = store.get(NEWEST_KEY).await {
                newest = entry;
            }
            let age = newest.as_ref().and_then(|record| age(record, clock.now()));
            gauge.set(age.map_or(f64::INFINITY, |age| age.as_secs_f64()));
            sleep(UPDATE_INTERVAL).await;
        }
    };
    tokio::spawn(async move {
        tokio::select! {
            biased;
            _ = lifecycle.requested(Urgency::Urgent) => {}
            () = update => {}
        }
    });
}

fn age(record: &Entry, now: SystemTime) -> Option<Duration> {
    folder::age(std::str::from_utf8(&record.value).ok()?, now)
}

const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
