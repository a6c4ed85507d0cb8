//! The [`Cluster`] type: starting a node, and its handle. The sibling modules add its other methods.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate_core::{Checkable, ClusterId, InvalidConfig, NodeId};
use quorate_driver::handle::{
    Events, Handle, Observer, Publisher, Replicated, Stop, Task, Unhealthy, UnsafeToStop, Watch,
};
use quorate_driver::seed::require_dial;
use quorate_net::Endpoint;
use quorate_net::tls::Tls;
use quorate_raft::Seed;
use quorate_transport::Transport;
use tokio::time::timeout;

use super::directory::Directory;
use super::error::BoxError;
use super::handles::Handles;
use super::lifecycle::Lifecycle;
use super::readiness::Readiness;
use super::ready_members::{Subscription, Tracker};
use super::registry::Registry;
use super::status::{Board, Reporter};
use super::supervisor::{POLL_INTERVAL, Supervisor};
use super::{Config, Error, Event, Status, calls, listening, signals};

/// This process's node of a cluster, with its services. The [manual](crate::cluster) has an example.
///
/// It is [healthy](crate::cluster#readiness) while its services are, its checks pass and it is not stopping.
/// It may stop if all its services may.
/// A node with data skips a new service that awaits [`init`](Self::init), and those in [`Config::removing`].
/// If a service stops and is not [optional](Self::set_optional), the node stops the others.
///
/// Clones are cheap, and share the node. Dropping the last one stops the services too, so keep it as long as
/// their handles are in use. A job or a call handler that holds a clone keeps the node running until it is
/// stopped.
///
/// # Services
///
/// Each of these methods starts this node's part of a service, and returns its handle without waiting for the
/// other nodes. The handle's calls wait, within their timeout.
///
/// | For | Use |
/// |---|---|
/// | keys and values, with transactions, watches, leases and locks | `kv` |
/// | your own state machine, with remote clients | [`raft`](Self::raft) |
/// | your own state machine, which only the nodes call | [`state_machine`](Self::state_machine) |
/// | more data or writes than one Raft group can take | `sharded` |
/// | a leaderless store, with a consistency level for each call | `quorum` |
/// | a service registry | `discovery` |
///
/// All nodes must start the same services under the same names. A name has 1 to 64 lower-case ASCII letters,
/// digits, `-` and `_`. It identifies the service's data, so neither it nor its kind can change. Dropping
/// such a method's future stops what it started, which releases its files soon after.
#[derive(Clone)]
#[must_use = "the node and its services stop when this is dropped"]
pub struct Cluster {
    pub(super) config: Arc<Config>,
    pub(super) registry: Arc<Registry>,
    pub(super) handles: Arc<Handles>,
    pub(super) own_handlers: quorate_transport::backend::Registry,
    pub(super) lifecycle: Lifecycle,
    pub(super) readiness: Readiness,
    pub(super) ready_members: Subscription,
    pub(super) board: Arc<Board>,
    pub(super) signals: Arc<signals::Listener>,
    /// The task owns them, so that a stop releases them.
    resources: Weak<Resources>,
    node: NodeId,
    address: Option<String>,
    http_address: Option<std::net::SocketAddr>,
    observer: Observer<Status, Event>,
    task: Arc<Task>,
}

/// What the services share.
pub(super) struct Resources {
    pub(super) directory: Directory,
    pub(super) transport: Arc<dyn Transport>,
}

/// The parts of a node that need no transport.
struct Front {
    readiness: Readiness,
    board: Arc<Board>,
    http: Option<(Task, std::net::SocketAddr)>,
}

impl Front {
    /// Binds the HTTP routes, if there are any.
    async fn bind(config: &Config) -> Result<Self, Error> {
        let readiness = Readiness {
            registry: Arc::new(Registry::new(config)),
            lifecycle: Lifecycle::new(config),
            checks: Arc::default(),
        };
        let board = Arc::new(Board::default());
        #[cfg(feature = "cluster-http")]
        let http = match &config.http {
            Some(address) => {
                Some(super::http::Routes::bind(address, readiness.clone(), Arc::clone(&board)).await?)
            }
            None => None,
        };
        #[cfg(not(feature = "cluster-http"))]
        let http = None;
        Ok(Self { readiness, board, http })
    }
}

/// # Starting
impl Cluster {
    /// Opens the directory, and listens for peers and clients with TLS. Start the services next.
    ///
    /// ```
    /// use quorate::cluster::{Cluster, Config, Error};
    ///
    /// async fn start() -> Result<Cluster, Error> {
    ///     // `QUORATE_CLUSTER_NAME`, `QUORATE_SEED_ADDRESS` and the other settings.
    ///     Cluster::start(Config::from_env()?).await
    /// }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Dropping the future stops what it started.
    ///
    /// # Errors
    ///
    /// [`Error::Config`], or [`Error::Start`] if the directory or an address is in use or cannot be opened.
    /// A directory with the data of a program without a `Cluster` is refused too, and is not changed:
    /// [move that data](crate::cluster#moving-from-the-separate-crates) instead.
    pub async fn start(mut config: Config) -> Result<Self, Error> {
        config.check()?;
        let tls = Tls::with_secret(&config.secrets()?).map_err(|error| Error::start("TLS", error))?;
        let directory = open(&config).await?;
        let (endpoint, hold) = listening::bind(&config, directory.node, &tls).await?;
        let endpoint = Arc::new(endpoint);
        config.set_bound_port(endpoint.local_addr());
        let front = Front::bind(&config).await?;
        let cluster =
            Self::spawn(config, front, Resources { directory, transport: endpoint.clone() }, Some(endpoint));
        drop(hold);
        Ok(cluster)
    }

    /// Waits until the node is healthy, which may take until the other nodes have started. A new cluster also
    /// waits for [`init`](Self::init). It is cancel safe.
    ///
    /// The node logs what it waits for, through `tracing`. Await this inside [`run_until`](Self::run_until),
    /// and a signal ends the wait. It also waits for the [checks](Self::add_check), so bind a port that one of
    /// them tests first.
    ///
    /// ```
    /// use quorate::cluster::{Cluster, Error};
    ///
    /// /// Call it after the services have been started.
    /// async fn announce(cluster: &Cluster) -> Result<(), Error> {
    ///     cluster.ready().await?;
    ///     println!("node {} is ready", cluster.node_id());
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Stopped`] if the node stops first, or [`Error::Stopping`] if it is told to stop.
    pub async fn ready(&self) -> Result<(), Error> {
        let mut pause = Duration::from_millis(1);
        while self.health().is_err() {
            // A node that is already closing its services will soon give its reason.
            if self.lifecycle.is_stopping() && !self.lifecycle.is_closing() {
                return Err(Error::Stopping);
            }
            if let Ok(stop) = timeout(pause, self.stopped()).await {
                return Err(Error::Stopped(stop));
            }
            pause = POLL_INTERVAL.min(pause + pause / 8);
        }
        #[cfg(feature = "resilience-distributed")]
        self.update_rate_limit_members().await;
        Ok(())
    }

    /// Like [`start`](Self::start), on the transport that `connect` makes for this cluster and node.
    ///
    /// The transport must support addresses and `dial`, as the
    /// [manual](super::manual::embedding#a-network-of-your-own) explains. It authenticates its peers itself,
    /// so the config must have no secrets. `listen` and `advertise` are not used. Shut the transport down
    /// after the node.
    ///
    /// ```
    /// use std::{convert::Infallible, sync::Arc};
    /// use quorate::cluster::{Cluster, Config};
    /// use quorate::transport::{MemoryNetwork, Transport};
    ///
    /// async fn start(
    ///     mut config: Config,
    ///     network: MemoryNetwork,
    /// ) -> Result<Cluster, quorate::cluster::Error> {
    ///     config.secret.clear();
    ///     Cluster::start_with(config, |_cluster, node| async move {
    ///         Ok::<Arc<dyn Transport>, Infallible>(Arc::new(network.join(node)))
    ///     })
    ///     .await
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// As for `start`. Also if `connect` fails, if its transport has other IDs, or if it lacks `dial` and the
    /// node has no data.
    pub async fn start_with<F, E>(
        config: Config,
        connect: impl FnOnce(ClusterId, NodeId) -> F,
    ) -> Result<Self, Error>
    where
        F: Future<Output = Result<Arc<dyn Transport>, E>>,
        E: Into<BoxError>,
    {
        config.check_common()?;
        let require_unset = |field: &'static str, is_unset: bool| {
            let allowed = "none, because your transport would not use it";
            InvalidConfig::require(is_unset, field, format_args!("set"), allowed)
        };
        require_unset("secret", config.secret.is_empty())?;
        require_unset("client_secret", config.client_secret.is_none())?;
        let directory = open(&config).await?;
        let cluster = config.cluster_id()?;
        let node = directory.node;
        // The transport may accept connections at once, so nothing is awaited between it and the handlers.
        let front = Front::bind(&config).await?;
        let transport = connect(cluster, node).await.map_err(|error| Error::start("the transport", error))?;
        let local = transport.local();
        if local.cluster != cluster || local.node != node {
            let text = format!(
                "it is node {} of cluster {}, and must be node {node} of cluster {cluster}",
                local.node, local.cluster
            );
            return Err(Error::start("the transport", text));
        }
        // A member may still reach its peers by their IDs and recorded addresses.
        if !directory.has_data().map_err(|error| Error::start("the directory", error))? {
            require_dial(&*transport).map_err(|error| Error::start("the transport", error))?;
            if config.node.is_none() {
                warn_of_unlisted_id(&*transport, &config.seed);
            }
        }
        Ok(Self::spawn(config, front, Resources { directory, transport }, None))
    }

    /// Registers the node's own protocols, and starts its task.
    ///
    /// It is not async, so that the node's task is compiled in this crate and not in each that starts a node.
    fn spawn(config: Config, front: Front, resources: Resources, endpoint: Option<Arc<Endpoint>>) -> Self {
        let Front { readiness, board, http } = front;
        let Readiness { registry, lifecycle, checks } = readiness.clone();
        let node = resources.transport.local().node;
        let address = resources.transport.advertised_address();
        let (routes, http_address) = http.unzip();
        let config = Arc::new(config);
        let handles = Arc::<Handles>::default();
        let reporter =
            Reporter::new(Arc::clone(&config), readiness.clone(), Arc::clone(&handles), address.clone());
        let supervisor = Supervisor {
            registry: Arc::clone(&registry),
            handles,
            checks,
            lifecycle: lifecycle.clone(),
            publisher: Publisher::new(Status::default()),
            resources: Arc::new(resources),
            endpoint,
            routes,
            board: Arc::clone(&board),
            reporter: Arc::new(reporter),
        };
        let answers = supervisor.answer_calls(readiness.clone());
        let (tracker, ready_members) = Tracker::new(readiness.clone(), config.round_trip);
        #[cfg(feature = "metrics")]
        crate::telemetry::describe();
        #[cfg(all(feature = "metrics", unix))]
        super::disk_gauges::spawn(node, config.directory.clone(), lifecycle.clone());
        tracing::info!(cluster = config.name, %node, address, directory = %config.directory.display(), "started the node");
        Self {
            config,
            board,
            registry,
            handles: Arc::clone(&supervisor.handles),
            own_handlers: calls::own_handlers(),
            lifecycle,
            readiness,
            ready_members,
            signals: Arc::default(),
            resources: Arc::downgrade(&supervisor.resources),
            node,
            address,
            http_address,
            observer: supervisor.publisher.observer(),
            task: Arc::new(Task::spawn(|shutdown| supervisor.run(answers, tracker, shutdown))),
        }
    }

    /// This node's ID, which lasts as long as its directory.
    pub fn node_id(&self) -> NodeId {
        self.node
    }

    /// The address at which peers reach this node, unless it comes from the seed.
    pub fn address(&self) -> Option<&str> {
        self.address.as_deref()
    }

    /// The address on which the HTTP routes listen.
    pub fn http_address(&self) -> Option<std::net::SocketAddr> {
        self.http_address
    }

    /// The transport, for protocols of your own. It is `None` once the node has stopped.
    pub fn transport(&self) -> Option<Arc<dyn Transport>> {
        Some(Arc::clone(&self.resources.upgrade()?.transport))
    }

    pub(super) async fn resources(&self) -> Result<Arc<Resources>, Error> {
        match self.resources.upgrade() {
            Some(resources) => Ok(resources),
            None => Err(Error::Stopped(self.stopped().await)),
        }
    }
}

/// Warns if an empty node's only address is its generated ID. The seed cannot list that address, so the node
/// can join a cluster but cannot form one. It is not refused, because that cluster may start later.
fn warn_of_unlisted_id(transport: &dyn Transport, seed: &str) {
    // This is the documented address of a `ChannelTransport` that routes by node ID.
    let own_address = format!("channel:{}", transport.local().node);
    let routes_by_id = transport.advertised_address().as_ref() == Some(&own_address);
    if routes_by_id && !Seed::new(seed, 1).addresses.contains(&own_address) {
        tracing::warn!(
            "the seed {seed:?} does not list {own_address}, so this node can only join an existing cluster; to form \
             one, use `ChannelTransport::start_at`, or set `node` on each node and list `channel:ID` for each"
        );
    }
}

async fn open(config: &Config) -> Result<Directory, Error> {
    let path = config.directory.clone();
    let cluster = config.cluster_id()?;
    let node = config.node;
    let part = format!("the node in {}", path.display());
    blocking(move || Directory::open(path, cluster, node)).await?.map_err(|error| Error::start(part, error))
}

/// Runs disk work off the runtime's threads.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.map_err(|error| match error.try_into_panic() {
        Ok(panic) => Error::Stopped(Stop::from_panic(&*panic)),
        Err(_) => Error::Stopped(Stop::Runtime),
    })
}

/// `status` and the streams follow the services within 100 ms. `health` asks them at once.
impl Handle for Cluster {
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
        self.readiness.health()
    }

    async fn shutdown(&self) -> Stop {
        self.task.shutdown().await
    }

    async fn stopped(&self) -> Stop {
        self.task.stopped().await
    }
}

/// If a service refuses a reservation just after all have said yes, those before it keep theirs for its time.
impl Replicated for Cluster {
    async fn reserve_stop(&self, time: Duration) -> Result<(), UnsafeToStop> {
        self.registry.reserve_stop(time).await
    }

    /// In a service with only one or two voters, this node first gives its vote to a spare.
    async fn shutdown_when_safe(&self, limit: Duration) -> Result<Stop, UnsafeToStop> {
        self.hand_over_and_shut_down(limit).await
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster")
            .field("name", &self.config.name)
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}
