//! Two nodes watch each other; one is cut off, and comes back.
//!
//! `cargo run -p quorate-failure-detector --features tokio --example hello_failure_detector`

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{ClusterId, NodeId};
use quorate_failure_detector::{Config, FailureDetector};
use quorate_transport::MemoryNetwork;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (one, two) = (NodeId::new(1), NodeId::new(2));
    let network = MemoryNetwork::new(ClusterId::new(1));
    let config = Config::for_detection_within(Duration::from_millis(250));
    let watcher = FailureDetector::start(Arc::new(network.join(one)), config.clone())?;
    let watched = FailureDetector::start(Arc::new(network.join(two)), config)?;
    watcher.watch(two)?;
    watched.watch(one)?;

    let mut events = watcher.events();
    println!("{:?}", events.next().await);
    network.isolate(two);
    println!("{:?}", events.next().await);
    network.heal(one, two);
    println!("{:?}", events.next().await);
    println!("{:?}", watcher.quality(two));
    Ok(())
}
