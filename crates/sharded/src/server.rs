//! A node: a replica of the metadata group, and of each range that the metadata assigns to it.

mod admin;
mod calls;
mod coordinator;
mod downloads;
mod handlers;
mod health;
mod launcher;
pub(crate) mod managed;
mod members;
mod overview;
mod range_node;
mod registration;
mod removal;
mod replacement;
mod replicas;
mod reports;
mod shard_type;
mod stop_checks;
mod storage;
mod successor;
pub(crate) mod trial;
mod views;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use quorate_core::{Checkable, InvalidConfig, NodeId, Rng};
use quorate_driver::handle::{Events, Handle, Observer, Publisher, Stop, Task, Unhealthy, Watch};
use quorate_driver::network::Network;
use quorate_partition::{BoxError, PartitionId, hot_spots};
use quorate_raft::config::Draws;
use quorate_raft::error::{self, Misconfiguration};
use quorate_raft::links::TransportGroups;
use quorate_raft::status::StopReason;
use quorate_raft::{Log, Node};
use quorate_transport::{NodeIdentity, Transport};
use quorate_wal::disk::Disk;
use tokio::sync::{Notify, RwLock, watch};
use tokio::time::{Instant, timeout};
use tracing::Instrument;

use self::downloads::Downloads;
use self::launcher::{Launcher, METADATA_REPLICA};
use self::replicas::{Idle, Replica};
use self::shard_type::ShardType;
use self::storage::Store;
use crate::protocol::{PROTOCOL, Peers, ReplicaState, Reports};
use crate::state::machine::{Entry, Machine};
use crate::state::metadata::{Command, Metadata, RESIZE_VERSION, Rejection};
use crate::types::blocking::lock;
use crate::{Client, ClientConfig, Config, Event, Shard, StartError, Status, client};

/// One process of a sharded service. It hosts the replicas that the cluster assigns to it. Dropping it stops
/// it.
///
/// As a [`Handle`], it is healthy while it is a member of the metadata group that is in touch with a leader,
/// the first range exists, and it has its data and its vote in each of its ranges that has a majority. It is
/// not while a replica is damaged or has failed a migration, nor during a restore. A new node also waits
/// until the replicas of silent nodes are replaced. Its status is its own copy of the metadata, which may be
/// behind.
///
/// It stops if its disk fails, or if the program cannot read a range's data. A panic in [`Shard::apply`]
/// stops only that range's replica. A shutdown first hands its leaderships to other nodes.
#[doc(alias("node", "multi-raft"))]
#[must_use = "the server stops when this is dropped"]
pub struct Server<S: Shard> {
    shared: Weak<Shared>,
    client: Client<S>,
    observer: Observer<Status, Event>,
    task: Task,
}

/// The state that a node's tasks share.
pub(crate) struct Shared {
    pub(crate) id: u64,
    pub(crate) config: Config,
    shard_type: ShardType,
    pub(crate) peers: Peers,
    pub(crate) metadata: Node<Machine<Metadata>>,
    /// The metadata that this node has acted on. It is empty at first.
    pub(crate) view: watch::Sender<Arc<Metadata>>,
    replicas: Mutex<BTreeMap<PartitionId, Replica>>,
    /// By group ID.
    idle: Mutex<BTreeMap<u64, Idle>>,
    /// The replicas that recoveries have left behind, by the ID of the new group.
    spares: Mutex<BTreeMap<u64, ReplicaState>>,
    /// Whether its replica of the first range waits for a restore.
    is_closed: Arc<AtomicBool>,
    /// Notified when a replica has split, so that its new range starts.
    keys_changed: Arc<Notify>,
    /// The ranges' replicas that the log had at the start.
    first_replicas: Vec<u64>,
    /// Whether it registers as a new node if the cluster has no replica for it.
    may_be_new: AtomicBool,
    /// The node that has last asked for a report. It has the metadata while this node's log is corrupt.
    coordinator: Mutex<Option<NodeId>>,
    pub(crate) client: Arc<client::Shared>,
    downloads: Mutex<Downloads>,
    pub(crate) rng: Mutex<Rng>,
    /// What a new node waits for before it is healthy.
    obstacle: Mutex<Option<String>>,
    /// The latest measurements of this node's replicas.
    reports: Mutex<Reports>,
    detector: Arc<Mutex<hot_spots::Detector>>,
    publisher: Publisher<Status, Event>,
    /// Locked while this node reserves a stop.
    reserving: tokio::sync::Mutex<()>,
    /// Until then it may stop, and so starts no new replica.
    reserved_until: Mutex<Instant>,
    /// Until then it gives its replicas away.
    leaving_until: Mutex<Instant>,
    /// Whether it turns the calls of other processes away, because it is about to stop.
    refuses_calls: AtomicBool,
    /// Each such call holds a read lock until it is answered.
    accepted_calls: RwLock<()>,
    /// Why this node's own restore has last failed.
    restore_failure: Mutex<Option<String>>,
    /// The Raft instance of the metadata group, once it is known.
    instance: OnceLock<u64>,
}

/// The parts of a [`Server`] that has just started.
struct Started {
    shared: Weak<Shared>,
    client: Arc<client::Shared>,
    observer: Observer<Status, Event>,
    task: Task,
}

/// Why a server stopped.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("the transport has shut down")]
    TransportClosed,
    #[error(transparent)]
    Other(BoxError),
}

/// Gives a closed transport the reason that other handles give it.
fn reason(stop: Stop) -> Stop {
    match &stop {
        Stop::Failed(error) if matches!(error.downcast_ref(), Some(Failure::TransportClosed)) => {
            Stop::TransportClosed
        }
        _ => stop,
    }
}

impl<S: Shard> Server<S> {
    /// Starts a server, which then joins its cluster in the background. A new cluster waits for
    /// `quorate-admin init` or [`init`](crate::init()). See the [example](crate#example).
    ///
    /// All its groups share `log` and `transport`. Other crates can use both too, outside
    /// [`Config::first_group`].
    ///
    /// # Errors
    ///
    /// [`StartError`].
    pub async fn start<D: Disk>(
        config: Config,
        log: Log<D>,
        transport: Arc<dyn Transport>,
    ) -> Result<Self, StartError>
    where
        Log<D>: Sync,
    {
        let store = Arc::new(storage::Groups::new(log, &config));
        let Started { shared, client, observer, task } =
            start(config, store, transport, ShardType::of::<S>()).await?;
        Ok(Self { shared, client: Client::of(client), observer, task })
    }

    /// Waits until the server is [healthy](Handle::health), which may take until the other nodes have
    /// started. It is cancel safe.
    ///
    /// # Errors
    ///
    /// If the server stops first.
    pub async fn ready(&self) -> Result<(), Unhealthy> {
        while self.health().is_err() {
            if let Ok(stop) = timeout(READY_INTERVAL, self.stopped()).await {
                return Err(Unhealthy::stopped(stop));
            }
        }
        Ok(())
    }

    /// A client in this process. It reaches all ranges, and calls those on this node without the network.
    pub fn client(&self) -> Client<S> {
        self.client.clone()
    }
}

/// The future is boxed, so that it is compiled here and not in each crate that starts a server.
fn start(
    config: Config,
    store: Arc<dyn Store>,
    transport: Arc<dyn Transport>,
    shard_type: ShardType,
) -> BoxFuture<'static, Result<Started, StartError>> {
    Box::pin(async move {
        config.check()?;
        let id = config.raft.node;
        let theirs = transport.local().node;
        InvalidConfig::require(
            id == theirs,
            "raft.node",
            id.get(),
            format_args!("the transport's node ID, {theirs}"),
        )?;
        let detector = hot_spots::Detector::new(config.hot_spots.clone()).expect("the config was checked");
        let mut rng =
            Rng::from_seed(config.simulation_seed.map_or_else(|| Draws::random().map(|it| it.seed), Ok)?);
        let stored = store.stored();
        let first_replicas = Vec::from_iter(stored.iter().copied().filter(|id| *id != METADATA_REPLICA));
        let mut launcher = Launcher {
            node: id,
            groups: TransportGroups::new(transport.clone())?,
            store,
            rng: rng.fork(),
            started: Instant::now(),
            simulated_disk: quorate_driver::simulation::DiskStall::current(),
        };
        if config.has_backup {
            launcher.create_for_restore().await.map_err(error::StartError::from)?;
        }
        let raft = config.of_metadata().ban_bootstrap((!first_replicas.is_empty()).then_some(HAS_RANGES));
        let mut machine = Machine::new(Metadata::default(), |_| {});
        if config.managed.is_some() {
            machine.version = RESIZE_VERSION;
        }
        let metadata =
            launcher.prepare(raft, METADATA_REPLICA).start(machine).await.inspect_err(|error| {
                if matches!(error, error::StartError::Misconfigured(Misconfiguration::Fenced)) {
                    config.raft.log_span().in_scope(|| tracing::error!("{FENCED}"));
                }
            })?;
        let limits =
            ClientConfig { timeout: config.call_timeout.saturating_mul(5), ..ClientConfig::default() };
        let shared = Arc::new_cyclic(|this: &Weak<Shared>| {
            let peers = Peers::new(transport, Some(this.clone()), None, config.call_timeout);
            Shared {
                id: id.get(),
                client: client::Shared::new(peers.clone(), &limits, rng.fork()),
                peers,
                config,
                shard_type,
                metadata,
                view: watch::Sender::default(),
                replicas: Mutex::default(),
                idle: Mutex::default(),
                keys_changed: Arc::default(),
                spares: Mutex::default(),
                is_closed: Arc::default(),
                first_replicas,
                may_be_new: AtomicBool::new(stored.is_empty()),
                coordinator: Mutex::default(),
                downloads: Mutex::default(),
                rng: Mutex::new(rng),
                obstacle: Mutex::new(Some(STARTING.to_owned())),
                reports: Mutex::default(),
                reserving: tokio::sync::Mutex::default(),
                reserved_until: Mutex::new(Instant::now()),
                leaving_until: Mutex::new(Instant::now()),
                refuses_calls: AtomicBool::new(false),
                accepted_calls: RwLock::default(),
                restore_failure: Mutex::default(),
                instance: OnceLock::new(),
                detector: Arc::new(Mutex::new(detector)),
                publisher: Publisher::new(Status { is_stale: true, ..Status::default() }),
            }
        });
        let this = Arc::downgrade(&shared);
        let respond = move |from: NodeIdentity, call| {
            Ok::<_, Infallible>(handlers::respond(this.clone(), from.node, call))
        };
        let network =
            Network::serve_clients(shared.peers.transport.clone(), PROTOCOL, |_, _| Ok(()), respond)?;
        let client = shared.client.clone();
        let observer = shared.publisher.observer();
        let weak = Arc::downgrade(&shared);
        let task = Task::spawn(|shutdown| async move {
            let result = tokio::select! {
                biased;
                () = shutdown.requested() => Ok(()),
                Err(error) = shared.run(launcher).instrument(shared.config.raft.log_span()) => Err(Failure::Other(error)),
            };
            let replicas = std::mem::take(&mut *lock(&shared.replicas));
            let (_, stop) = tokio::join!(
                join_all(replicas.values().map(|replica| replica.node.shutdown())),
                Handle::shutdown(&shared.metadata)
            );
            drop(network);
            result.map_err(|error| {
                if matches!(stop, Stop::TransportClosed) { Failure::TransportClosed } else { error }
            })
        });
        Ok(Started { shared: weak, client, observer, task })
    })
}

impl Shared {
    async fn run(self: &Arc<Self>, launcher: Launcher) -> Result<Infallible, BoxError> {
        let stopped = async {
            tokio::select! {
                biased;
                stop = Handle::stopped(&self.metadata) => stop.to_string(),
                stop = launcher::watch(self.metadata.clone(), None, self.publisher.clone()) => stop.to_string(),
            }
        };
        let fenced = StopReason::Misconfigured(Misconfiguration::Fenced).to_string();
        tokio::select! {
            biased;
            stop = stopped => Err(if stop.contains(&fenced) { FENCED.into() } else { format!("the metadata group stopped: {stop}").into() }),
            result = views::follow_metadata(self, launcher) => result,
            result = views::store_metadata(self) => result,
            result = self.stay_registered() => result,
            result = self.keep_record_current() => result,
            result = coordinator::run(self) => result,
            result = reports::measure(self) => result,
            result = members::maintain(self) => result,
            result = replacement::await_repairs(self) => result,
        }
    }

    pub(crate) fn view(&self) -> Arc<Metadata> {
        self.view.borrow().clone()
    }

    pub(crate) async fn propose(&self, command: Command) -> Result<Result<(), Rejection>, BoxError> {
        Ok(self.metadata.propose(Entry::new(command)).await?)
    }

    fn boot(&self) -> u64 {
        self.peers.transport.local().boot.get()
    }
}

impl<S: Shard> Handle for Server<S> {
    type Status = Status;
    type Event = Event;

    fn status(&self) -> Status {
        self.observer.status()
    }

    fn watch(&self) -> Watch<Status> {
        self.observer.watch()
    }

    fn events(&self) -> Events<Event> {
        self.observer.events()
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.task.health()?;
        self.shared.upgrade().ok_or_else(|| Unhealthy::stopped("the server has stopped"))?.health()
    }

    async fn shutdown(&self) -> Stop {
        reason(self.task.shutdown().await)
    }

    async fn stopped(&self) -> Stop {
        reason(self.task.stopped().await)
    }
}

impl<S: Shard> fmt::Debug for Server<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("health", &self.health()).finish_non_exhaustive()
    }
}

const READY_INTERVAL: Duration = Duration::from_millis(50);
const STARTING: &str = "this node is still starting";
const HAS_RANGES: &str =
    "it has ranges of a cluster whose metadata is lost; recover that, or restore a backup";
const FENCED: &str = "another node has recovered the metadata group; call `recovery::force_rejoin` on this node, which keeps its ranges";
