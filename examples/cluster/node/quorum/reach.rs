//! Tracks peer reachability from heartbeats and from connections, which break as soon as a process dies.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::{Liveness, NodeId};
use quorate_failure_detector::{Config, Error, FailureDetector};
use quorate_transport::{PeerEvent, PeerEvents, Transport};
use tokio::task::JoinHandle;

/// Suspects peers whose heartbeats are overdue or whose connection has broken.
pub(super) struct Reach {
    detector: FailureDetector,
    lost: Lost,
    following: JoinHandle<()>,
}

/// The peers whose last connection broke.
type Lost = Arc<Mutex<BTreeSet<NodeId>>>;

impl Reach {
    pub(super) fn watch(
        transport: Arc<dyn Transport>,
        others: impl Iterator<Item = NodeId>,
    ) -> Result<Self, Error> {
        let detector = FailureDetector::start(transport.clone(), Config::default())?;
        for node in others {
            detector.watch(node)?;
        }
        let lost = Lost::default();
        let following = tokio::spawn(follow(transport.events(), lost.clone()));
        Ok(Self { detector, lost, following })
    }
}

impl Liveness for Reach {
    fn is_suspected(&self, node: NodeId) -> bool {
        lock(&self.lost).contains(&node) || self.detector.is_suspected(node)
    }
}

impl Drop for Reach {
    fn drop(&mut self) {
        self.following.abort();
    }
}

async fn follow(mut events: PeerEvents, lost: Lost) {
    while let Some(event) = events.next().await {
        match event {
            PeerEvent::Up { peer } => drop(lock(&lost).remove(&peer.node)),
            PeerEvent::Down { peer, .. } => drop(lock(&lost).insert(peer.node)),
            // Connected peers are reported again, and heartbeats cover the others.
            PeerEvent::Missed { .. } => lock(&lost).clear(),
            _ => {}
        }
    }
}

fn lock(lost: &Lost) -> MutexGuard<'_, BTreeSet<NodeId>> {
    lost.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_core::ClusterId;
    use quorate_transport::MemoryNetwork;

    use super::*;

    /// The clock is paused, so this happens before any heartbeat is missed.
    #[tokio::test(start_paused = true)]
    async fn a_disconnected_peer_is_suspected_until_it_reconnects() {
        let network = MemoryNetwork::new(ClusterId::new(1));
        let other = NodeId::new(2);
        let reach = Reach::watch(Arc::new(network.join(NodeId::new(1))), [other].into_iter()).unwrap();
        let becomes = async |suspected| {
            let started = tokio::time::Instant::now();
            while reach.is_suspected(other) != suspected {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            assert!(started.elapsed() < Duration::from_millis(100), "{:?}", started.elapsed());
        };
        let peer = network.join(other);
        becomes(false).await;
        tokio::time::sleep(Duration::from_millis(10)).await;
        drop(peer);
        becomes(true).await;
        let _peer = network.join(other);
        becomes(false).await;
    }
}
