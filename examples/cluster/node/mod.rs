//! One node: a replica of the store, with a Redis server in front of it.

mod quorum;
mod raft;

use std::io::{self, BufRead as _, Write as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;

use quorate_core::{ClusterId, NodeId};
use quorate_net::Endpoint;
use quorate_transport::Transport;
use quorate_transport::faulty::Faulty;
use thiserror::Error;
use tokio::net::{TcpListener, TcpSocket};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};

pub use self::quorum::{KEYSPACES, RECORDS_FILE};
pub(crate) use self::raft::Replicated;
use crate::cli::{NodeOptions, StoreKind};
use crate::control::{Order, Report};
use crate::resp::{Backend, Server};

/// A replica of either store.
pub(crate) trait Member: Backend + Clone {
    /// Reports the replica's state to the supervisor until it stops.
    fn follow(self) -> impl Future<Output = ()> + Send;

    /// Waits until the replica stops by itself, and returns the reason.
    fn stopped(&self) -> impl Future<Output = NodeError> + Send;

    /// Shuts the replica down.
    fn shutdown(self) -> impl Future<Output = ()> + Send;
}

/// Runs a node until it receives a shutdown command or signal, or the supervisor exits.
///
/// # Errors
///
/// Returns [`NodeError`] if startup, storage or the state machine fails. Acknowledged writes are on disk.
pub async fn run(options: NodeOptions) -> Result<(), NodeError> {
    let links = Links::bind(&options).await?;
    let (directory, transport) = (options.dir.clone(), links.transport());
    match options.store {
        StoreKind::Raft => {
            let member = raft::start(&options, directory, transport).await?;
            serve(options, links, member).await
        }
        StoreKind::Quorum => {
            let member = quorum::start(&options, directory, transport).await?;
            serve(options, links, member).await
        }
    }
}

async fn serve(options: NodeOptions, links: Links, member: impl Member) -> Result<(), NodeError> {
    let Links { endpoint, faulty, mut interrupt, mut terminate, mut orders } = links;
    let peer =
        endpoint.local_addr().parse().map_err(|_| NodeError::Address(endpoint.local_addr().to_owned()))?;
    let listener = listen(options.redis_port).await?;
    let redis = listener.local_addr()?;
    let (closing, closed) = watch::channel(false);
    let server = tokio::spawn(Server::new(listener, member.clone()).run(closed));
    tell(&Report::Ready { peer, redis });
    let following = tokio::spawn(member.clone().follow());

    let end = loop {
        tokio::select! {
            order = orders.recv() => match order {
                Some(Order::Peer { node, address }) => endpoint.set_peer(NodeId::new(node), address.to_string()),
                Some(Order::Cut(nodes)) => {
                    if let Some(faulty) = &faulty {
                        faulty.partition(nodes.into_iter().map(NodeId::new));
                    }
                }
                Some(Order::Heal) => {
                    if let Some(faulty) = &faulty {
                        faulty.heal();
                    }
                }
                Some(Order::Shutdown) | None => break Ok(()),
            },
            _ = interrupt.recv() => break Ok(()),
            _ = terminate.recv() => break Ok(()),
            reason = member.stopped() => break Err(reason),
        }
    };
    closing.send_replace(true);
    // Clients first, while the node can still answer them; then the node, while it can still reach others.
    let _ = server.await;
    following.abort();
    member.shutdown().await;
    endpoint.shutdown().await;
    end
}

/// A node's connections to its peers, the supervisor and the operating system.
struct Links {
    endpoint: Arc<Endpoint>,
    faulty: Option<Arc<Faulty>>,
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
    orders: mpsc::Receiver<Order>,
}

impl Links {
    async fn bind(options: &NodeOptions) -> Result<Self, NodeError> {
        // A signal that arrives during startup is kept until it is polled.
        let (interrupt, terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        let orders = orders()?;
        let cluster = u64::from_str_radix(&options.cluster, 16)
            .map_err(|_| NodeError::Cluster(options.cluster.clone()))?;
        let builder = Endpoint::builder(ClusterId::new(cluster), NodeId::new(options.id));
        let endpoint = Arc::new(builder.bind("127.0.0.1:0").await?);
        let faulty = options.faulty.then(|| Arc::new(Faulty::new(endpoint.clone(), options.id)));
        Ok(Self { endpoint, faulty, interrupt, terminate, orders })
    }

    /// The transport to the other nodes.
    fn transport(&self) -> Arc<dyn Transport> {
        match &self.faulty {
            Some(faulty) => faulty.clone(),
            None => self.endpoint.clone(),
        }
    }
}

/// Binds the previous port if it is free. `SO_REUSEADDR` lets this succeed while a killed process's
/// connections linger.
async fn listen(port: u16) -> io::Result<TcpListener> {
    let bind = |port| {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind(SocketAddr::from(([127, 0, 0, 1], port)))?;
        socket.listen(BACKLOG)
    };
    if port == 0 { bind(0) } else { bind(port).or_else(|_| bind(0)) }
}

/// Sends a report. Errors are ignored, because the end of standard input already signals that the supervisor
/// has exited.
fn tell(report: &Report) {
    let mut out = io::stdout().lock();
    let _ = writeln!(out, "{}", report.to_line()).and_then(|()| out.flush());
}

/// The supervisor's commands. The channel closes with standard input, when the supervisor exits.
fn orders() -> io::Result<mpsc::Receiver<Order>> {
    let (sender, orders) = mpsc::channel(64);
    // Use a dedicated thread, because a read of standard input can be neither awaited nor cancelled. It does
    // not delay the process's exit.
    thread::Builder::new().name("orders".to_owned()).spawn(move || {
        for line in io::stdin().lock().lines() {
            let Ok(line) = line else { return };
            let sent = Order::from_line(&line).map(|order| sender.blocking_send(order));
            if matches!(sent, Some(Err(_))) {
                return;
            }
        }
    })?;
    Ok(orders)
}

/// Why a node did not start, or has stopped.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum NodeError {
    /// An I/O operation failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The cluster ID is not hexadecimal.
    #[error("invalid cluster ID {0:?}: expected a hexadecimal number")]
    Cluster(String),
    /// The endpoint's address is not an IP socket address.
    #[error("invalid address {0:?}: expected an address with a port")]
    Address(String),
    /// The endpoint did not start.
    #[error("the endpoint did not start: {0}")]
    Endpoint(#[from] quorate_net::StartError),
    /// The log can't be opened.
    #[error(transparent)]
    Log(#[from] quorate_raft::storage::StorageError),
    /// The raft node did not start.
    #[error("the node did not start: {0}")]
    Raft(#[from] quorate_raft::error::StartError),
    /// The replica of the quorum store did not start.
    #[error("the node did not start: {0}")]
    Quorum(#[from] quorate_quorum::error::StartError),
    /// The records or hints of the quorum store can't be opened.
    #[error(transparent)]
    Records(#[from] quorate_quorum::storage::StorageError),
    /// The quorum store has no such keyspace.
    #[error(transparent)]
    Keyspace(#[from] quorate_quorum::error::KeyspaceError),
    /// The failure detector did not start.
    #[error("the failure detector did not start: {0}")]
    Detector(#[from] quorate_failure_detector::Error),
    /// The node stopped unexpectedly.
    #[error("the node has stopped: {0}")]
    Stopped(String),
}

/// How many clients may wait to be accepted.
const BACKLOG: u32 = 1024;
