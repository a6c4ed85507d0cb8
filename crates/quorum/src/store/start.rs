//! Starts a [`Store`]: recovers its storage, finds its cluster and spawns its task.

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use futures_util::future::BoxFuture;
use quorate_causality::{TimeSource, WallSource};
use quorate_core::{BootId, ClusterId, Liveness, Time};
use quorate_storage::error::{ConfigError, StartError};
use quorate_storage::internal::driver::alarms::Events;
use quorate_storage::internal::driver::cluster_name::ClusterName;
use quorate_storage::internal::shared::SharedStorage;
use quorate_storage::internal::{driver, restored};
use quorate_storage::{KeyspaceId, Storage, Tenant};
use quorate_transport::{ProtocolId, Transport};

use super::disk::Disk;
use super::drain::Gate;
use super::host::StoreHost;
use super::remote::CLIENT_PROTOCOL;
use super::seeds::{AddressBook, Found, Seeds, own_address};
use super::server::Server;
use super::{Detector, Shared, Store};
use crate::hints::stored::HINTS;
use crate::hints::{self, HintLog, Shelf};
use crate::node::catalog::{self, Catalog};
use crate::node::{Node, recovery};
use crate::types::config::{Config, Start};
use crate::types::io::{Event, Input};
use crate::types::view::View;
use crate::types::wire;

/// The default transport protocol ID of a [`Store`].
pub const QUORUM_PROTOCOL: ProtocolId = ProtocolId::new(0x0020);

/// Starts a [`Store`] with optional components. Created by [`Store::builder`].
///
/// | The node finds its cluster | Use |
/// |---|---|
/// | behind a name, with the same settings on all nodes (recommended) | `seed` (feature `procedures`) |
/// | through running nodes, and an operator admits it | [`seeds`](Self::seeds) |
/// | in a fixed list, [`Config::view`] | neither, and [`Config::start`] |
pub struct Builder {
    transport: Arc<dyn Transport>,
    storage: Box<dyn Storage>,
    config: Config,
    protocol: ProtocolId,
    client_protocol: Option<ProtocolId>,
    wall: Box<dyn TimeSource + Send>,
    liveness: Option<Detector>,
    hints: Option<Box<dyn HintLog>>,
    retired: Vec<KeyspaceId>,
    seeds: Seeds,
    /// Whether the node changes the members by itself.
    #[cfg(feature = "procedures")]
    has_autopilot: bool,
    self_describing: bool,
    #[cfg(feature = "typed")]
    self_describing_merges: Vec<KeyspaceId>,
    observer: Box<dyn FnMut(&Event) + Send>,
}

/// # Starting
impl Store {
    /// For most programs: returns a builder, which takes a seed and optional components such as a failure
    /// detector or a hint log.
    ///
    /// ```
    /// use std::{error::Error, sync::Arc};
    /// use quorate_quorum::storage::Storage;
    /// use quorate_quorum::{Config, Keyspace, KeyspaceId, Seed, Store};
    /// use quorate_transport::Transport;
    ///
    /// async fn start(
    ///     transport: Arc<dyn Transport>,
    ///     storage: impl Storage,
    /// ) -> Result<Store, Box<dyn Error>> {
    ///     let config = Config::for_node(1).keyspace(KeyspaceId::new(1), Keyspace::LAST_WRITER);
    ///     let seed = Seed::new("users.example.org:7000", 3);
    ///     Ok(Store::builder(transport, storage, config).seed(seed).start().await?)
    /// }
    /// ```
    pub fn builder(transport: Arc<dyn Transport>, storage: impl Storage, config: Config) -> Builder {
        Builder {
            transport,
            storage: Box::new(storage),
            config,
            protocol: QUORUM_PROTOCOL,
            client_protocol: None,
            wall: Box::new(WallSource::new()),
            liveness: None,
            hints: None,
            retired: Vec::new(),
            seeds: Seeds::None,
            #[cfg(feature = "procedures")]
            has_autopilot: false,
            self_describing: true,
            #[cfg(feature = "typed")]
            self_describing_merges: Vec::new(),
            observer: Box::new(|_| {}),
        }
    }

    /// For a node without a seed: starts it with the members of [`Config::view`] and default components.
    ///
    /// Most programs use [`builder`](Self::builder), and give it a seed.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves no node running.
    ///
    /// # Errors
    ///
    /// As for [`Builder::start`].
    pub async fn start(
        transport: Arc<dyn Transport>,
        storage: impl Storage,
        config: Config,
    ) -> Result<Self, StartError> {
        Self::builder(transport, storage, config).start().await
    }
}

impl Builder {
    /// For most clusters: finds the node's cluster behind a name, or forms one. All nodes get the same seed,
    /// on every start.
    ///
    /// With empty storage, [`start`](Self::start) waits until a member answers or enough empty processes have met, so
    /// start those at the same time. A node that the cluster lacks then adds itself; wait with [`Store::ready`]. One that
    /// was removed does not. A restart needs no other process to be up.
    ///
    /// It replaces [`seeds`](Self::seeds) and [`Config::start`]. [`Config::view`] gives only this node's host and zone,
    /// and the replication factor of a new cluster.
    ///
    /// ```
    /// # use quorate_quorum::*;
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let network = quorate_transport::MemoryNetwork::new(ClusterId::new(1));
    /// # let transport = std::sync::Arc::new(network.join(NodeId::new(1)));
    /// # let storage = MemoryStorage::random()?;
    /// let config = Config::for_node(1).keyspace(KeyspaceId::new(1), Keyspace::LAST_WRITER);
    /// let store = Store::builder(transport, storage, config)
    ///     .seed(Seed::new("memory:1", 1))
    ///     .start()
    ///     .await?;
    /// store.ready().await?;
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "procedures")]
    #[cfg_attr(docsrs, doc(cfg(feature = "procedures")))]
    #[must_use]
    pub fn seed(mut self, seed: crate::types::config::Seed) -> Self {
        self.seeds = Seeds::Name(seed);
        self
    }

    /// Has a node with a [`seed`](Self::seed) replace lost members, and follow the seed's size and the configured replication factor.
    /// It is only for `quorate::Cluster`.
    #[cfg(feature = "procedures")]
    #[doc(hidden)]
    #[must_use]
    pub fn autopilot(mut self) -> Self {
        self.has_autopilot = true;
        self
    }

    /// For a cluster in which an operator admits each node: sets the addresses of running nodes, from which
    /// new storage learns the view and the members' addresses.
    ///
    /// With any seed, [`Config::view`] is ignored, and new storage joins whatever [`Config::start`] says. The node is no
    /// member until [`Store::add_node`], unless it replaces a member's disk. A restart does not need the seeds to be up.
    ///
    /// The first node of a cluster can have none, so it needs a configuration of its own.
    /// [`seed`](Self::seed) avoids that.
    #[doc(alias = "join")]
    #[must_use]
    pub fn seeds(mut self, seeds: impl IntoIterator<Item = impl ToString>) -> Self {
        let seeds = Vec::from_iter(seeds.into_iter().map(|seed| seed.to_string()));
        self.seeds = if seeds.is_empty() { Seeds::None } else { Seeds::Running(seeds) };
        self
    }

    /// Sets the protocol ID, so that several stores can share a transport. A store with another ID than the default serves
    /// clients only if it has a [`client_protocol`](Self::client_protocol).
    #[must_use]
    pub fn protocol(mut self, protocol: ProtocolId) -> Self {
        self.protocol = protocol;
        self
    }

    /// Sets the protocol ID on which the store serves [clients](crate::client). Default: [`CLIENT_PROTOCOL`].
    #[must_use]
    pub fn client_protocol(mut self, protocol: ProtocolId) -> Self {
        self.client_protocol = Some(protocol);
        self
    }

    /// Sets the wall clock, which must return nanoseconds since the Unix epoch.
    #[must_use]
    pub fn wall(mut self, wall: impl TimeSource + Send + 'static) -> Self {
        self.wall = Box::new(wall);
        self
    }

    /// [`wall`](Self::wall) for `quorate::Cluster`.
    #[doc(hidden)]
    #[must_use]
    pub fn wall_clock(self, clock: impl Fn() -> SystemTime + Send + 'static) -> Self {
        self.wall(WallClock(clock))
    }

    /// Sets a failure detector, which is polled every 100 ms.
    #[doc(alias = "failure detector")]
    #[must_use]
    pub fn liveness(mut self, liveness: impl Liveness + Send + 'static) -> Self {
        self.liveness = Some(Detector::Custom(Box::new(liveness)));
        self
    }

    /// Sets a failure detector that watches the nodes of the current view. It replaces [`liveness`](Self::liveness).
    ///
    /// All nodes need one, because it also sends their heartbeats. Operations that need a suspected node then fail
    /// immediately instead of timing out.
    ///
    /// ```
    /// # use quorate_quorum::*;
    /// use quorate_failure_detector::FailureDetector;
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = NodeId::new(1);
    /// # let transport = std::sync::Arc::new(quorate_transport::MemoryNetwork::new(ClusterId::new(1)).join(node));
    /// # let storage = MemoryStorage::random()?;
    /// # let config = Config::new(node, View::new(1, [Member::new(node)]));
    /// let store = Store::builder(transport.clone(), storage, config)
    ///     .failure_detector(FailureDetector::start(transport, Default::default())?)
    ///     .start()
    ///     .await?;
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "failure-detector")]
    #[cfg_attr(docsrs, doc(cfg(feature = "failure-detector")))]
    #[must_use]
    pub fn failure_detector(
        mut self,
        detector: impl Into<Arc<quorate_failure_detector::FailureDetector>>,
    ) -> Self {
        self.liveness = Some(Detector::Following(detector.into()));
        self
    }

    /// Lets the node start without a keyspace that its storage holds records of. One such start is enough.
    ///
    /// The records stay in the storage and are no longer replicated. Do not use the ID again.
    #[doc(alias = "drop keyspace")]
    #[must_use]
    pub fn retire_keyspace(mut self, keyspace: KeyspaceId) -> Self {
        self.retired.push(keyspace);
        self
    }

    /// Sets whether typed values may be written in the self-describing encoding. Default: `true`.
    ///
    /// While one member sets `false`, it and the nodes that have met it write bincode. Use that to keep the way back to
    /// release 0.1.1 open, or if the application decodes typed values from their bytes. Both encodings are always read.
    #[must_use]
    pub fn self_describing_values(mut self, allowed: bool) -> Self {
        self.self_describing = allowed;
        self
    }

    /// Declares that a keyspace's merge function reads both encodings of typed values, as
    /// [`SelfDescribing::decode_checked`](quorate_transport::SelfDescribing::decode_checked) does. Otherwise a keyspace
    /// with a merge function stays in bincode. Deploy that function to all nodes first.
    ///
    /// A new keyspace needs no declaration: use [`Keyspace::merged_as`](crate::Keyspace::merged_as).
    #[cfg(feature = "typed")]
    #[cfg_attr(docsrs, doc(cfg(feature = "typed")))]
    #[must_use]
    pub fn self_describing_merge(mut self, keyspace: KeyspaceId) -> Self {
        self.self_describing_merges.push(keyspace);
        self
    }

    /// Sets the log for hinted handoff. Stores cannot share a log.
    ///
    /// By default, hints are kept in the storage under keyspace `0xffff_ff48`, or in memory if the application uses it.
    #[must_use]
    pub fn hints(mut self, hints: impl HintLog) -> Self {
        self.hints = Some(Box::new(hints));
        self
    }

    /// Sets a callback for events. It runs on the node's task and must not block. Unlike
    /// [`Handle::events`](crate::Handle::events), it misses none, not even those of the start.
    #[must_use]
    pub fn observer(mut self, observer: impl FnMut(&Event) + Send + 'static) -> Self {
        self.observer = Box::new(observer);
        self
    }

    /// Starts the node on the current Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves no node running.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid or does not fit the transport, the storage cannot be read, the protocol ID
    /// is in use, new storage finds no cluster through its seeds in time, or the system's random number generator fails. Nothing is
    /// left running.
    pub async fn start(self) -> Result<Store, StartError> {
        self.start_boxed().await
    }

    /// The box makes this crate compile the driver. Otherwise each crate that awaits the start would.
    fn start_boxed(self) -> BoxFuture<'static, Result<Store, StartError>> {
        Box::pin(self.recover_and_start())
    }

    async fn recover_and_start(self) -> Result<Store, StartError> {
        let Self {
            transport,
            storage,
            mut config,
            protocol,
            wall,
            liveness,
            mut hints,
            retired,
            observer,
            ..
        } = self;
        driver::check_node(&*transport, config.node)?;
        self.seeds.prepare(&mut config)?;
        let shared = SharedStorage::new(storage);
        #[cfg(feature = "backup")]
        let storage = shared.downgrade();
        let local = *transport.local();
        let limits = config.hints;
        let blocks = shared.blocks() || hints.as_ref().is_some_and(|log| log.blocks());
        let bootstraps = config.start == Start::Found;
        let has_keyspace = !config.keyspaces.contains_key(&HINTS);
        let adopting = transport.adopted_cluster();
        let read = move || {
            let recovered = shared.recover()?;
            Tenant::Quorums.check(&recovered.states)?;
            let name = match ClusterName::check(&recovered.states, local.cluster, adopting) {
                Ok(name) => name,
                Err(error) => return Ok(Err(error)),
            };
            if let Some(log) = &mut hints {
                let is_new_cluster = bootstraps && matches!(restored::source(&recovered.states), Ok(Some(_)));
                let is_own =
                    |cluster: ClusterId| cluster == name.id || (name.is_adopted && !cluster.is_named());
                if log.cluster()?.is_some_and(|cluster| !is_own(cluster) || is_new_cluster) {
                    return Ok(Err(FOREIGN_HINTS));
                }
                if !name.is_tentative() {
                    log.set_cluster(name.id)?;
                }
            }
            let (hints, weak) = hints::shared::open(hints, has_keyspace.then(|| shared.clone()));
            Ok(Ok((Disk::new(Box::new(shared), Shelf::new(hints, limits)?), recovered, weak, name)))
        };
        #[cfg_attr(not(feature = "backup"), expect(unused_variables, reason = "only backups read the hints"))]
        let (disk, mut recovered, hints, name) = driver::recover(blocks, read).await??;
        #[cfg(feature = "backup")]
        let source = quorate_storage::internal::Source {
            local,
            storage,
            hints: hints.map(|hints| Arc::new(hints) as _),
        };
        restored::start_in(&mut recovered.states, local.cluster);
        for keyspace in retired {
            recovered.retire_keyspace(keyspace);
        }
        let mut stored = recovery::stored_view(&recovered);
        let member = config.own_member();
        let catalog = Catalog::read(&recovered);
        if catalog::is_whole_backup(&recovered) {
            stored = Some(View::new(config.view.replicas, [member]));
            config.start = Start::Found;
        }
        #[cfg(feature = "procedures")]
        let replicas_target = config.view.replicas;
        #[cfg(feature = "procedures")]
        let is_new = stored.is_none();
        let Found { view, mut addresses, start } =
            self.seeds.find(&transport, protocol, &config, stored).await?;
        config.view = view;
        config.start = start;
        let replicas = config.view.replicas;
        #[cfg(feature = "procedures")]
        let replicas = if self.has_autopilot { replicas.max(replicas_target) } else { replicas };
        if config.message_bytes_max(replicas) > transport.body_max() {
            let reason =
                "the largest record does not fit in a message; lower it or raise the transport's `body_max`";
            let error = ConfigError { field: "record_bytes_max", reason };
            let needed = config.message_bytes_max(replicas);
            let room = transport.body_max();
            return Err(error
                .logged(format_args!("a message needs {needed} bytes, `body_max` is {room}"))
                .into());
        }
        #[cfg(feature = "procedures")]
        let replicas_max = (1..=View::REPLICAS_MAX)
            .rfind(|replicas| config.message_bytes_max(*replicas) <= transport.body_max())
            .unwrap_or(0);
        let random = || {
            quorate_driver::simulation::random()
                .map_or_else(getrandom::u64, Ok)
                .map_err(|error| StartError::Random(error.to_string()))
        };
        let mut core = Node::new(config.clone(), recovered, BootId::new(random()?), random()?, Time::ZERO)?;
        core.allow_self_describing(self.self_describing);
        #[cfg(feature = "procedures")]
        match &self.seeds {
            Seeds::Name(seed) if self.has_autopilot => {
                core.start_autopilot(member, seed.size, replicas_target)
            }
            Seeds::Name(_) => core.join(member, is_new),
            Seeds::None | Seeds::Running(_) => {}
        }
        core.store_catalog(&catalog);
        core.addresses().0.append(&mut addresses.0);
        core.addresses().0.remove(&config.node);
        core.addresses().0.extend(own_address(&*transport).0);
        let builder = driver::builder::<StoreHost>(config.node, config.operations_max);
        let decode = |from, body| Ok(Input::Message { from, message: wire::decode(body)? });
        let network = driver::connect(Arc::clone(&transport), protocol, builder.inbox(), decode)?;
        let server = Arc::new(Server::default());
        let client_protocol =
            self.client_protocol.or((protocol == QUORUM_PROTOCOL).then_some(CLIENT_PROTOCOL));
        let clients = client_protocol.map(|protocol| transport.register(protocol, server.clone()));
        let clients = clients.transpose().map_err(|error| StartError::Transport(error.to_string()))?;
        let mut addresses = AddressBook::new(transport, protocol, self.seeds);
        addresses.update(core.addresses());
        let events = Events::new(config.node, observer);
        let mut host =
            StoreHost::new(&core, network, name, addresses, events, wall, liveness, disk.shared.clone());
        host.clients = clients;
        let store = Store(Arc::new(Shared {
            node: config.node,
            gate: Gate::default(),
            observer: host.publisher.observer(),
            stop_checks: host.stop_checks.mailbox().clone(),
            unfit: host.unfit.subscribe(),
            view: host.view.subscribe(),
            is_ready: host.is_ready.subscribe(),
            #[cfg(feature = "analysis")]
            times: host.times.subscribe(),
            progress: host.progress.subscribe(),
            self_describing: host.self_describing.subscribe(),
            #[cfg(feature = "typed")]
            bincode_keyspaces: (config.keyspaces.iter())
                .filter(|(id, keyspace)| {
                    keyspace.has_untyped_merge() && !self.self_describing_merges.contains(id)
                })
                .map(|(id, _)| *id)
                .collect(),
            #[cfg(feature = "typed")]
            value_bytes_max: config.value_bytes_max,
            driver: builder.start(core, host, disk),
            #[cfg(feature = "backup")]
            source,
            keyspaces: config.keyspaces,
            operation_max: config.operation_max,
            #[cfg(feature = "procedures")]
            replicas_max,
        }));
        server.serve(&store);
        Ok(store)
    }
}

struct WallClock<F>(F);

impl<F: Fn() -> SystemTime> TimeSource for WallClock<F> {
    /// The store takes only raw readings, which may go backwards.
    fn now(&self) -> Time {
        Time::ZERO + self.0().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
    }
}

const FOREIGN_HINTS: ConfigError = ConfigError {
    field: "hints",
    reason: "the log holds hints of another cluster, or of the one that was backed up; give this node an empty log",
};

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("config", &self.config).finish_non_exhaustive()
    }
}
