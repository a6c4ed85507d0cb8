//! Reports the space on the volume that holds the node's directory.

use std::path::PathBuf;
use std::time::Duration;

use metrics::gauge;
use quorate_core::NodeId;
use tokio::time::sleep;

use super::lifecycle::{Lifecycle, Urgency};
use super::node::blocking;
use super::volume::Volume;

/// The task ends when the node stops.
pub(super) fn spawn(node: NodeId, directory: PathBuf, lifecycle: Lifecycle) {
    let labels = [("node", node.to_string())];
    let update = async move {
        loop {
            let directory = directory.clone();
            // The last values stay while the volume cannot be read. The log's own check reports that failure.
            if let Ok(Some(volume)) = blocking(move || Volume::of(&directory)).await {
                // They are looked up each time, because the program may install its recorder after the node's
                // start.
                gauge!("quorate_cluster_disk_available_bytes", &labels).set(volume.available_bytes as f64);
                gauge!("quorate_cluster_disk_size_bytes", &labels).set(volume.size_bytes as f64);
            }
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

const UPDATE_INTERVAL: Duration = Duration::from_secs(10);
