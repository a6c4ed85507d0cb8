//! The endpoint, the failure detector and membership.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::FutureExt;
use quorate_core::{ClusterId, NodeId};
use quorate_driver::handle::Stop;
use quorate_failure_detector::FailureDetector;
use quorate_membership::Membership;
use quorate_net::Endpoint;
use quorate_net::connection::{Accepted, Acceptor, Connector, Stream};
use quorate_transport::{MemoryNetwork, Transport};
use tokio::sync::{Mutex, mpsc};

use super::contract::{check, check_closed_transport, check_lag, check_stop};
use super::recorder::{check_gauges_cleared, with_metrics};

const CLUSTER: ClusterId = ClusterId::new(1);
const TWO: NodeId = NodeId::new(2);

#[tokio::test(start_paused = true)]
async fn membership() {
    with_metrics("membership", async {
        let network = MemoryNetwork::new(CLUSTER);
        let config = quorate_membership::Config::default().with_seeds(["memory:1"]);
        let start = |id: u64| Membership::start(Arc::new(network.join(id.into())), config.clone()).unwrap();
        let (_seed, node, peer, mut version) = (start(1), start(2), start(3), 0);
        let mut update = async || {
            version += 1;
            peer.set_metadata(format!("{version}")).unwrap();
        };
        tokio::time::sleep(Duration::from_secs(5)).await;
        check_lag(&node, &mut update).await;
        check(&node, update).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn failure_detector() {
    with_metrics("failure_detector", async {
        let transport = Arc::new(MemoryNetwork::new(CLUSTER).join(1.into()));
        let detector =
            FailureDetector::start(transport, quorate_failure_detector::Config::default()).unwrap();
        let watch_a_silent_peer = async || {
            detector.forget(TWO);
            detector.watch(TWO).unwrap();
        };
        check_lag(&detector, watch_a_silent_peer).await;
        check(&detector, watch_a_silent_peer).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn endpoint() {
    with_metrics("net", async {
        let (dialled, arriving) = mpsc::channel(1);
        let builder = |id: u64| Endpoint::builder(CLUSTER, id.into());
        let _server = builder(2).start(Pipe(dialled.clone()), PipeEnd(Mutex::new(arriving))).unwrap();
        let client = builder(1).start_client(Pipe(dialled)).unwrap();
        let toggle_the_peer = async || match client.has_peer_address(TWO) {
            true => client.remove_peer(TWO),
            false => client.set_peer(TWO, "pipe"),
        };
        check_lag(&client, toggle_the_peer).await;
        check(&client, toggle_the_peer).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_stop_clears_the_gauges() {
    let transport = Arc::new(MemoryNetwork::new(CLUSTER).join(1.into()));
    let gossip = async { Membership::start(transport, quorate_membership::Config::default()).unwrap() };
    check_gauges_cleared("quorate_membership_members", gossip).await;
}

#[tokio::test(start_paused = true)]
async fn a_closed_transport_needs_a_restart() {
    let network = MemoryNetwork::new(CLUSTER);
    let config = quorate_membership::Config::default();
    let gossip = Membership::start(Arc::new(network.join(TWO)), config).unwrap();
    check_closed_transport(&gossip, async || network.crash(TWO)).await;

    let client = Endpoint::builder(CLUSTER, 1.into()).start_client(Pipe(mpsc::channel(1).0)).unwrap();
    let client = Arc::new(client);
    let config = quorate_failure_detector::Config::default();
    let detector = FailureDetector::start(client.clone(), config).unwrap();
    check_closed_transport(&detector, async || client.shutdown().await).await;
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_drain_stops_the_endpoint() {
    let (dialled, arriving) = mpsc::channel(1);
    let builder = Endpoint::builder(CLUSTER, TWO);
    let endpoint = Arc::new(builder.start(Pipe(dialled), PipeEnd(Mutex::new(arriving))).unwrap());
    let config = quorate_failure_detector::Config::default();
    let detector = FailureDetector::start(endpoint.clone(), config).unwrap();
    let cancel = async || assert!(endpoint.shutdown().now_or_never().is_none());
    assert!(matches!(check_stop(&*endpoint, cancel).await, Stop::Shutdown));
    // The handle's shutdown has released the handlers.
    assert!(quorate_driver::Handle::health(&detector).is_err());
}

struct Pipe(mpsc::Sender<Stream>);
struct PipeEnd(Mutex<mpsc::Receiver<Stream>>);

#[async_trait]
impl Connector for Pipe {
    async fn connect(&self, _: NodeId, _: &str) -> io::Result<Stream> {
        let (near, far) = tokio::io::duplex(4096);
        self.0.send(Stream::new(far)).await.map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(Stream::new(near))
    }
}

#[async_trait]
impl Acceptor for PipeEnd {
    async fn accept(&self) -> io::Result<Accepted> {
        let stream = self.0.lock().await.recv().await.ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Accepted::ready("pipe", stream))
    }

    fn address(&self) -> String {
        "pipe".into()
    }
}
