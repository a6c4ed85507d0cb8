//! A node: a replica of the metadata group, and of each range that the metadata assigns to it.

mod handlers;
mod members;
mod replacement;
mod replicas;
mod reports;
mod stop_checks;
mod storage;
mod trial;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::{Checkable, InvalidConfig, Rng};
use quorate_driver::handle::{Events, Handle, Observer, Publisher, Stop, Task, Unhealthy, Watch};
use quorate_driver::network::Network;
use quorate_partition::{BoxError, PartitionId, hot_spots};
use quorate_raft::config::Draws;
use quorate_raft::links::TransportGroups;
use quorate_raft::{Log, Node};
use quorate_transport::{NodeIdentity, Transport};
use quorate_wal::Disk;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio::time::{sleep, timeout};

use self::replicas::{Failed, Launcher, METADATA_REPLICA, Replica};
use crate::client::lock;
use crate::machine::{Entry, Machine};
use crate::metadata::{Command, Metadata, Rejection};
use crate::protocol::{PROTOCOL, Peers, Reports};
use crate::{Client, ClientConfig, Config, Event, Shard, StartError, Status, coordinator};

/// One process of a sharded service. It hosts the replicas that the cluster assigns to it. Dropping it stops it.
///
/// As a [`Handle`], it is healthy while it is a member of the metadata group that is in touch with a leader, the first
/// range exists, and it has its vote in each of its ranges that has a majority. A new node also waits until
/// the replicas of silent nodes are replaced. Its status is its own copy of the metadata, which may be behind.
///
/// It stops if its disk fails, or if the program cannot read a range's data. A panic in [`Shard::apply`] stops only that
/// range's replica. A shutdown first hands its leaderships to other nodes.
#[doc(alias("node", "multi-raft"))]
#[must_use = "the server stops when this is dropped"]
pub struct Server<S: Shard> {
    shared: Weak<Shared<S>>,
    client: Client<S>,
    observer: Observer<Status, Event>,
    task: Task,
}

/// The state that a node's tasks share.
pub(crate) struct Shared<S: Shard> {
    pub(crate) id: u64,
    pub(crate) config: Config,
    pub(crate) peers: Peers,
    pub(crate) metadata: Node<Machine<Metadata>>,
    /// The metadata that this node has acted on. It is empty at first.
    pub(crate) view: watch::Sender<Arc<Metadata>>,
    replicas: Mutex<BTreeMap<PartitionId, Replica<S>>>,
    /// By replica ID. They are not started again.
    failed: Mutex<BTreeMap<u64, Failed>>,
    /// Since when this process has seen each node as down.
    pub(crate) down_since: Mutex<BTreeMap<u64, Instant>>,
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
    /// Starts a server, which then forms or joins its cluster in the background. See the [example](crate#example).
    ///
    /// All its groups share `log` and `transport`. Other crates can use both too, outside [`Config::first_group`].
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
        config.check()?;
        let (id, theirs) = (config.raft.node, transport.local().node);
        InvalidConfig::require(
            id == theirs,
            "raft.node",
            id.get(),
            format_args!("the transport's node ID, {theirs}"),
        )?;
        let detector = hot_spots::Detector::new(config.hot_spots.clone()).expect("the config was checked");
        let mut rng =
            Rng::from_seed(config.simulation_seed.map_or_else(|| Draws::random().map(|it| it.seed), Ok)?);
        let store = Arc::new(storage::Groups::new(log, &config));
        let mut launcher =
            Launcher { groups: TransportGroups::new(transport.clone())?, store, rng: rng.fork() };
        let is_log_empty = launcher.store.stored().is_empty();
        let machine = Machine::new(Metadata::default(), |_| {});
        let metadata = launcher.start(config.of_metadata(), METADATA_REPLICA, machine).await?;
        let shared = Arc::new_cyclic(|this: &Weak<Shared<S>>| Shared {
            id: id.get(),
            peers: Peers::new(transport, Some(this.clone()), None, config.call_timeout),
            config,
            metadata,
            view: watch::Sender::default(),
            replicas: Mutex::default(),
            failed: Mutex::default(),
            down_since: Mutex::default(),
            obstacle: Mutex::new(Some(STARTING.to_owned())),
            reports: Mutex::default(),
            reserving: tokio::sync::Mutex::default(),
            reserved_until: Mutex::new(Instant::now()),
            detector: Arc::new(Mutex::new(detector)),
            publisher: Publisher::new(Status { is_stale: true, ..Status::default() }),
        });
        let this = Arc::downgrade(&shared);
        let respond = move |from: NodeIdentity, call| {
            Ok::<_, Infallible>(handlers::respond(this.clone(), from.node, call))
        };
        let network =
            Network::serve_clients(shared.peers.transport.clone(), PROTOCOL, |_, _| Ok(()), respond)?;
        let limits =
            ClientConfig { timeout: shared.config.call_timeout.saturating_mul(5), ..ClientConfig::default() };
        let (client, observer) =
            (Client::new(shared.peers.clone(), &limits, rng), shared.publisher.observer());
        let weak = Arc::downgrade(&shared);
        let task = Task::spawn(|shutdown| async move {
            let result = tokio::select! {
                biased;
                () = shutdown.requested() => Ok(()),
                Err(error) = shared.run(launcher, is_log_empty) => Err(Failure::Other(error)),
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
        Ok(Self { shared: weak, client, observer, task })
    }

    /// Waits until the server is [healthy](Handle::health), which may take until the other nodes have started. It is cancel
    /// safe.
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

impl<S: Shard> Shared<S> {
    async fn run(self: &Arc<Self>, launcher: Launcher, is_log_empty: bool) -> Result<Infallible, BoxError> {
        tokio::select! {
            biased;
            stop = Handle::stopped(&self.metadata) => Err(format!("the metadata group stopped: {stop}").into()),
            result = replicas::follow_metadata(self, launcher) => result,
            result = self.stay_registered() => result,
            result = coordinator::run(self) => result,
            result = reports::measure(self) => result,
            result = members::maintain(self) => result,
            result = replacement::await_repairs(self, is_log_empty) => result,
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

    fn is_registered(&self, metadata: &Metadata) -> bool {
        metadata.nodes.get(&self.id).is_some_and(|member| member.boot == self.boot())
    }

    /// Records this process in the metadata, and again if a delayed command overwrites it. It leaves the metadata group once
    /// it is drained.
    async fn stay_registered(&self) -> Result<Infallible, BoxError> {
        let mut view = self.view.subscribe();
        loop {
            view.wait_for(|metadata| !self.is_registered(metadata) || metadata.is_drained(self.id)).await?;
            if self.is_registered(&self.view()) {
                if self.metadata.leave().await.is_ok() {
                    return std::future::pending().await;
                }
            } else {
                match self.register().await {
                    Ok(Ok(())) => {}
                    Ok(Err(rejection)) => {
                        // The autopilot removes it later if this fails.
                        if self.view().replicas_on(self.id) == 0 && matches!(rejection, Rejection::Removed(_))
                        {
                            let _ = self.metadata.leave().await;
                        }
                        return Err(rejection.into());
                    }
                    Err(error) => tracing::debug!(%error, "cannot register with the cluster yet"),
                }
            }
            sleep(self.config.interval / 4).await;
        }
    }

    async fn register(&self) -> Result<Result<(), Rejection>, BoxError> {
        self.metadata.wait(|status| status.leader.is_some()).await?;
        // A transport that listens on all interfaces learns its address from the seed.
        let recorded = self.metadata.local_members().await?.get(self.id).map(|member| member.address.clone());
        let address =
            self.peers.transport.advertised_address().or(recorded).ok_or("this node has no address")?;
        let zone = self.config.raft.seed.as_ref().and_then(|seed| seed.zone.clone()).unwrap_or_default();
        self.propose(Command::Join {
            node: self.id,
            address,
            zone,
            boot: self.boot(),
            replicas: self.config.replicas,
            version: S::APPLICATION_VERSION,
        })
        .await
    }

    fn health(&self) -> Result<(), Unhealthy> {
        let view = self.view();
        if view.is_drained(self.id) {
            return Err(Unhealthy::new("this node is drained and can be stopped"));
        }
        self.metadata.health()?;
        Err(Unhealthy::new(match view.map().map(|map| &view.groups[&map.lookup(b"").id()]) {
            _ if !self.is_registered(&view) => STARTING.to_owned(),
            None => format!(
                "{} of the {} nodes that the first range needs have joined",
                view.nodes.len(),
                view.replicas
            ),
            Some(first) if first.bootstrapper.is_some() => "the first range is being created".to_owned(),
            Some(_) => match self.without_vote(&view).find(|(partition, _)| view.has_majority(partition)) {
                Some((partition, _)) => match lock(&self.failed)
                    .values()
                    .find(|it| it.range == partition.id())
                {
                    Some(Failed { range, cause }) => format!("the replica of {range} has stopped: {cause}"),
                    None => format!("the replica of {} is catching up, and has no vote yet", partition.id()),
                },
                None => return lock(&self.obstacle).clone().map_or(Ok(()), |why| Err(Unhealthy::new(why))),
            },
        }))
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
