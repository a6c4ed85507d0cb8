//! The transport conformance kit, run on each connection type. Types that need a feature run when it is
//! enabled.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{ClusterId, NodeId};
use quorate_net::{Builder, Endpoint, EndpointConfig};
use quorate_transport::conformance::{CaseOutcome, Revision};
use quorate_transport::{Transport, conformance};

/// The connection type of a cluster.
#[derive(Clone)]
enum Road {
    Tcp,
    #[cfg(unix)]
    Unix(Arc<tempfile::TempDir>),
    #[cfg(feature = "tls")]
    Tls(Arc<crate::roads::Authority>),
    #[cfg(feature = "quic")]
    Quic(Arc<crate::roads::Authority>),
}

impl Road {
    /// Starts an incarnation of a node.
    async fn start(&self, builder: Builder, node: u64, boot: u64) -> Endpoint {
        let (_, _) = (node, boot);
        let started = match self {
            Self::Tcp => builder.bind("127.0.0.1:0").await,
            #[cfg(unix)]
            Self::Unix(directory) => {
                let path = directory.path().join(boot.to_string());
                let acceptor =
                    quorate_net::connection::Unix::bind(path, Default::default()).expect("the path is free");
                builder.start(quorate_net::connection::Unix, acceptor)
            }
            #[cfg(feature = "tls")]
            Self::Tls(authority) => {
                use quorate_net::Tcp;
                let tls = authority.tls(node);
                let acceptor = Tcp::bind("127.0.0.1:0").await.expect("loopback is free");
                builder.start(tls.connector(Tcp), tls.acceptor(acceptor))
            }
            #[cfg(feature = "quic")]
            Self::Quic(authority) => {
                let tls = authority.tls(node);
                let bound = quorate_net::quic::Quic::bind("127.0.0.1:0", &tls, Default::default()).await;
                let (connector, acceptor) = bound.expect("loopback is free");
                builder.start(connector, acceptor)
            }
        };
        started.expect("the configuration is valid")
    }
}

struct Endpoints {
    road: Road,
    nodes: Vec<Option<Arc<Endpoint>>>,
    addresses: Vec<String>,
    boots: u64,
}

impl Endpoints {
    async fn start(road: Road, count: usize) -> Self {
        let mut cluster = Self { road, nodes: Vec::new(), addresses: Vec::new(), boots: 0 };
        for index in 0..count {
            let endpoint = cluster.bind(index).await;
            cluster.addresses.push(endpoint.local_addr().to_owned());
            cluster.nodes.push(Some(endpoint));
        }
        for index in 0..count {
            cluster.introduce(index);
        }
        cluster
    }

    async fn bind(&mut self, index: usize) -> Arc<Endpoint> {
        self.boots += 1;
        let mut config = EndpointConfig::default();
        config.backoff_min = Duration::from_millis(1);
        config.backoff_max = Duration::from_millis(20);
        config.calls_in_max = CALLS_MAX;
        if !matches!(self.road, Road::Tcp) {
            // In an unoptimised build on a busy machine, encrypting larger bodies takes seconds.
            config.body_max = quorate_transport::backend::BODY_MAX_LEAST;
        }
        config.seed = Some(self.boots);
        let builder = Endpoint::builder(ClusterId::new(1), node(index)).config(config);
        Arc::new(self.road.start(builder, node(index).get(), self.boots).await)
    }

    /// Gives a node the addresses of all others.
    fn introduce(&self, index: usize) {
        let Some(endpoint) = &self.nodes[index] else { return };
        for (other, address) in self.addresses.iter().enumerate().filter(|(other, _)| *other != index) {
            endpoint.set_peer(node(other), address);
        }
    }
}

fn node(index: usize) -> NodeId {
    NodeId::new(index as u64 + 1)
}

#[async_trait::async_trait]
impl conformance::Cluster for Endpoints {
    fn node(&self, index: usize) -> Arc<dyn Transport> {
        self.nodes[index].clone().expect("the kit doesn't ask for a crashed node")
    }

    async fn crash(&mut self, index: usize) {
        self.nodes[index] = None;
    }

    async fn restart(&mut self, index: usize) {
        let endpoint = self.bind(index).await;
        self.addresses[index] = endpoint.local_addr().to_owned();
        self.nodes[index] = Some(endpoint);
        for index in 0..self.nodes.len() {
            self.introduce(index);
        }
    }

    fn calls_max(&self) -> Option<usize> {
        Some(CALLS_MAX)
    }
}

/// The clause that is about peer events.
const EVENTS: u8 = 18;
/// How many calls of a protocol a node answers at a time.
const CALLS_MAX: usize = 32;

/// Each cluster gets its own network, so that they share nothing.
async fn kept(road: impl Fn() -> Road) {
    let report = conformance::run_revision(Revision::V2, |count| Endpoints::start(road(), count)).await;
    println!("{report}");
    report.assert_kept();
    // The kit skips this clause for a transport without events, so check that it ran.
    let events = report.outcomes().iter().filter(|outcome| outcome.clause == EVENTS);
    assert!(events.clone().count() > 0 && events.clone().all(CaseOutcome::is_kept), "{report}");
}

#[tokio::test]
async fn tcp_keeps_the_contract() {
    kept(|| Road::Tcp).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tcp_keeps_the_contract_on_threads() {
    kept(|| Road::Tcp).await;
}

#[cfg(unix)]
#[tokio::test]
async fn unix_sockets_keep_the_contract() {
    // Not below the target directory, whose path can be too long for a socket.
    let directory = || tempfile::TempDir::new_in("/tmp").expect("there is a directory for temporary files");
    kept(|| Road::Unix(Arc::new(directory()))).await;
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn tls_keeps_the_contract() {
    let authority = Arc::new(crate::roads::Authority::new());
    kept(|| Road::Tls(authority.clone())).await;
}

#[cfg(feature = "quic")]
#[tokio::test]
async fn quic_keeps_the_contract() {
    let authority = Arc::new(crate::roads::Authority::new());
    kept(|| Road::Quic(authority.clone())).await;
}

#[cfg(feature = "quic")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quic_keeps_the_contract_on_threads() {
    let authority = Arc::new(crate::roads::Authority::new());
    kept(|| Road::Quic(authority.clone())).await;
}
