//! A node: a replica of the metadata group, and of each range that the metadata assigns to it.

mod handlers;
mod host;
mod machine;
mod replicas;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{NodeId, Rng};
use quorate_partition::{executor, hot_spots};
use quorate_raft::{Config, Draws, Node, StateMachine, TransportGroups};
use quorate_transport::Transport;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

pub use self::host::Host;
use self::host::ReplicaStorage;
use self::replicas::Replica;
use crate::metadata::{Command, Metadata};
use crate::protocol::ADMIN;
use crate::{BoxError, coordinator};

/// A node's settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// How it finds the cluster.
    pub start: Start,
    /// The node's ID, and the timing of all its Raft groups.
    pub raft: Config,
    /// When ranges split and merge.
    pub hot_spots: hot_spots::Config,
    /// How fast replicas move.
    pub executor: executor::Config,
    /// The pause between two rounds of the coordinator.
    pub interval: Duration,
    /// How long a call to another node may take.
    pub call_timeout: Duration,
    /// The size of a page of a scan or a transfer, in bytes.
    pub page_bytes: usize,
    /// The source of the node's random numbers. It must be new at each start.
    pub seed: u64,
}

/// How a node finds its cluster.
#[derive(Clone, Debug)]
pub enum Start {
    /// It forms a new one, unless it has data or an existing cluster contacts it.
    Bootstrap,
    /// It registers through the node at this address.
    Join(String),
    /// It has data, which names its peers.
    Restart,
}

impl Settings {
    /// Settings for a local network. Ranges split above `range_bytes`, and merge at a quarter of that.
    pub fn new(node: u64, start: Start, range_bytes: u64, seed: u64) -> Self {
        let second = Duration::from_secs(1);
        let mut raft = Config::new(node);
        (raft.proposal_timeout, raft.read_timeout, raft.change_timeout) =
            (2 * second, 2 * second, 2 * second);
        raft.sleep_after = Some(second);
        // A new replica should get a snapshot, not a long history.
        (raft.snapshot_after_bytes, raft.snapshot_keep_entries) = (range_bytes.max(1 << 20), 100);
        let mut hot_spots = hot_spots::Config::default();
        (hot_spots.split_bytes, hot_spots.merge_bytes) = (range_bytes, range_bytes / 4);
        (hot_spots.window, hot_spots.sustain, hot_spots.cooldown) = (second / 2, second, second / 2);
        let mut executor = executor::Config::default();
        (executor.attempts_max, executor.backoff_max) = (100, second / 5);
        executor.concurrency_max = 8;
        let (interval, call_timeout) = (second / 5, 3 * second);
        Self { start, raft, hot_spots, executor, interval, call_timeout, page_bytes: 128 << 10, seed }
    }
}

/// Runs a node until it fails or the future is dropped. Stopping at any point is safe.
pub async fn serve(
    settings: Settings,
    transport: Arc<dyn Transport>,
    host: Arc<dyn Host>,
) -> Result<Infallible, BoxError> {
    let address = transport.advertised_address().ok_or("the transport has no address")?;
    let mut config = settings.raft.clone();
    config.addresses.insert(config.node, address.clone());
    match settings.start {
        Start::Bootstrap => config = config.members([(settings.raft.node, &address)]),
        Start::Restart if host.stored().is_empty() => {
            return Err("the data directory is empty; mount it, or pass --join or --bootstrap".into());
        }
        _ => {}
    }
    let groups = TransportGroups::new(transport.clone())?;
    let mut launcher = Launcher { groups, host, rng: Rng::from_seed(settings.seed) };
    let server = Arc::new(Server {
        id: config.node.get(),
        metadata: launcher.start(config, METADATA_REPLICA, Metadata::default()).await?,
        view: watch::Sender::default(),
        replicas: watch::Sender::default(),
        detector: Arc::new(Mutex::new(hot_spots::Detector::new(settings.hot_spots.clone())?)),
        started: Instant::now(),
        transport,
        settings,
    });
    let _registrations = handlers::register(&server)?;
    tokio::select! {
        biased;
        reason = server.metadata.stopped() => Err(reason.into()),
        result = replicas::follow_metadata(&server, launcher) => result,
        result = server.stay_registered(address) => result,
        result = coordinator::run(&server) => result,
    }
}

/// The state that a node's tasks share.
pub(crate) struct Server {
    pub(crate) id: u64,
    pub(crate) settings: Settings,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) metadata: Node<Metadata>,
    /// The metadata that this node has acted on. It is empty at first.
    pub(crate) view: watch::Sender<Arc<Metadata>>,
    /// The running replicas, by partition ID.
    replicas: watch::Sender<BTreeMap<u64, Replica>>,
    detector: Arc<Mutex<hot_spots::Detector>>,
    started: Instant,
}

impl Server {
    /// A linearizable read of the metadata.
    pub(crate) async fn read_metadata(&self) -> Result<Metadata, BoxError> {
        Ok(self.metadata.read(Metadata::clone).await?)
    }

    fn boot(&self) -> u64 {
        self.transport.local().boot.get()
    }

    fn is_registered(&self, metadata: &Metadata) -> bool {
        metadata.nodes.get(&self.id).is_some_and(|member| member.boot == self.boot())
    }

    /// Records this process and its address in the metadata, and again if a delayed command overwrites them.
    async fn stay_registered(&self, address: String) -> Result<Infallible, BoxError> {
        let join = Command::Join { node: self.id, address, boot: self.boot() };
        let mut view = self.view.subscribe();
        loop {
            view.wait_for(|metadata| !self.is_registered(metadata)).await?;
            let answer = match (&self.settings.start, self.metadata.status().leader) {
                (Start::Join(peer), None) => self.call_peer(peer, &join).await,
                _ => self.metadata.propose(join.clone()).await.map_err(BoxError::from),
            };
            match answer {
                Ok(answer) => answer?,
                Err(error) => tracing::info!(%error, "cannot register with the cluster yet"),
            }
            sleep(self.settings.interval).await;
        }
    }

    async fn call_peer(
        &self,
        address: &str,
        command: &Command,
    ) -> Result<Result<(), crate::metadata::Rejection>, BoxError> {
        let peer: NodeId = self.transport.dial(address).await?;
        Ok(ADMIN.within(self.settings.call_timeout).call(&*self.transport, peer, command).await?)
    }
}

/// Starts Raft nodes on the shared transport and log.
struct Launcher {
    groups: TransportGroups,
    host: Arc<dyn Host>,
    rng: Rng,
}

impl Launcher {
    async fn start<S: StateMachine>(
        &mut self,
        config: Config,
        replica: u64,
        machine: S,
    ) -> Result<Node<S>, BoxError> {
        let links = Arc::new(self.groups.links(config.group));
        let draws = Draws { boot: self.rng.next_u64().into(), seed: self.rng.next_u64() };
        Ok(Node::start_with(config, ReplicaStorage::new(&*self.host, replica), machine, links, draws).await?)
    }
}

/// The replica ID of the metadata group on each node. The IDs of the ranges' replicas start at 1.
const METADATA_REPLICA: u64 = 0;
