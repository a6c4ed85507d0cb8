//! The [`Builder`] of a [`Store`]. [`phases`] has the steps of its start.

mod phases;
mod storage;

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use futures_util::future::BoxFuture;
use quorate_clocks::source::{TimeSource, WallSource};
use quorate_core::{Liveness, Time};
use quorate_storage::error::StartError;
use quorate_storage::internal::shared::SharedStorage;
use quorate_storage::{KeyspaceId, Storage};
use quorate_transport::{ProtocolId, Transport};

use super::{Detector, Store};
#[cfg(feature = "wal")]
use crate::hints::HintsOnDisk;
use crate::types::config::{Config, Seed};
use crate::types::io::Event;

/// The default transport protocol ID of a [`Store`].
pub const QUORUM_PROTOCOL: ProtocolId = ProtocolId::new(0x0020);

/// Starts a [`Store`] with optional components. Created by [`Store::builder`].
///
/// | The node finds its cluster | Use |
/// |---|---|
/// | behind a name, with the same settings on all nodes (recommended) | [`seed`](Self::seed) |
/// | in a fixed list, [`Config::view`] | no seed, and [`Config::start`] |
pub struct Builder {
    transport: Arc<dyn Transport>,
    storage: SharedStorage,
    config: Config,
    protocol: ProtocolId,
    client_protocol: Option<ProtocolId>,
    wall: Box<dyn TimeSource + Send>,
    liveness: Option<Detector>,
    #[cfg(feature = "wal")]
    hint_log: Option<HintsOnDisk>,
    retired: Vec<KeyspaceId>,
    seed: Option<Seed>,
    /// If the node changes the members by itself: the highest replication factor to which it rises.
    autopilot: Option<u8>,
    /// The store's name in a `Cluster`.
    service: Option<String>,
    /// Why this node must not help to form the store, not even after `init`.
    bootstrap_ban: Option<&'static str>,
    #[cfg(feature = "typed")]
    self_describing_merges: Vec<KeyspaceId>,
    observer: Box<dyn FnMut(&Event) + Send>,
}

/// # Starting
impl Store {
    /// For most programs: returns a builder, which takes a seed and optional components such as a failure
    /// detector.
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
            storage: SharedStorage::new(Box::new(storage)),
            config,
            protocol: QUORUM_PROTOCOL,
            client_protocol: None,
            wall: Box::new(WallSource::new()),
            liveness: None,
            #[cfg(feature = "wal")]
            hint_log: None,
            retired: Vec::new(),
            seed: None,
            autopilot: None,
            service: None,
            bootstrap_ban: None,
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
    /// For most clusters: finds the node's cluster behind a name. All nodes get the same seed, on every start.
    ///
    /// With empty storage, the node searches until a member answers, or until `quorate-admin init` or
    /// [`init`](crate::init()) creates the cluster. A node that the cluster lacks then adds itself; wait with
    /// [`Store::ready`]. One that was removed does not. A restart needs no other process to be up.
    ///
    /// It replaces [`Config::start`]. [`Config::view`] gives only this node's host
    /// and zone, and the replication factor of a new cluster.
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
    ///     .seed(Seed::new("memory:1", 1).with_may_bootstrap(true)) // A throwaway cluster.
    ///     .start()
    ///     .await?;
    /// store.ready().await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn seed(mut self, seed: Seed) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Has a node with a [`seed`](Self::seed) replace lost members, follow the seed's size, and raise the
    /// replication factor up to `rises_to`. An operator raises it further, to the configured one. It is only
    /// for `quorate::Cluster`.
    #[doc(hidden)]
    #[must_use]
    pub fn autopilot(mut self, rises_to: u8) -> Self {
        self.autopilot = Some(rises_to);
        self
    }

    /// Names the store for `init`, and keeps this node from forming it if there is a `bootstrap_ban`. Its search
    /// has no timeout. It is only for `quorate::Cluster`.
    #[doc(hidden)]
    #[must_use]
    pub fn of_service(mut self, name: &str, bootstrap_ban: Option<&'static str>) -> Self {
        self.service = Some(name.to_owned());
        self.bootstrap_ban = bootstrap_ban;
        self
    }

    /// Sets the protocol ID, so that several stores can share a transport. A store with another ID than the
    /// default serves clients only if it has a [`client_protocol`](Self::client_protocol).
    #[must_use]
    pub fn protocol(mut self, protocol: ProtocolId) -> Self {
        self.protocol = protocol;
        self
    }

    /// Sets the protocol ID on which the store serves [clients](crate::client). Default:
    /// [`CLIENT_PROTOCOL`](crate::client::CLIENT_PROTOCOL).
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

    /// Sets a failure detector that watches the nodes of the current view. It replaces
    /// [`liveness`](Self::liveness).
    ///
    /// All nodes need one, because it also sends their heartbeats. Operations that need a suspected node then
    /// fail immediately instead of timing out.
    ///
    /// ```
    /// # use quorate_quorum::{*, view::Member};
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

    /// Declares that a keyspace's merge function reads both encodings of typed values, as
    /// [`SelfDescribing::decode_checked`](quorate_transport::codec::SelfDescribing::decode_checked) does. Otherwise
    /// typed writes to a keyspace with a merge function over bytes are refused. Deploy that function to all nodes first.
    ///
    /// A new keyspace needs no declaration: use [`Keyspace::merged_as`](crate::Keyspace::merged_as).
    #[cfg(feature = "typed")]
    #[cfg_attr(docsrs, doc(cfg(feature = "typed")))]
    #[must_use]
    pub fn self_describing_merge(mut self, keyspace: KeyspaceId) -> Self {
        self.self_describing_merges.push(keyspace);
        self
    }

    /// Has the start move the hints of a write-ahead log into the storage, where the node keeps all its hints.
    ///
    /// The start checks that the log is this cluster's, copies its hints, syncs the storage, and then empties the
    /// log. A start that is refused or crashes loses no hint.
    #[cfg(feature = "wal")]
    #[cfg_attr(docsrs, doc(cfg(feature = "wal")))]
    #[must_use]
    pub fn hints(mut self, log: HintsOnDisk) -> Self {
        self.hint_log = Some(log);
        self
    }

    /// Sets a callback for events. It runs on the node's task and must not block. Unlike
    /// [`Handle::events`](crate::Handle::events), it misses none, not even those of the start.
    #[must_use]
    pub fn observer(mut self, observer: impl FnMut(&Event) + Send + 'static) -> Self {
        self.observer = Box::new(observer);
        self
    }

    /// Starts the node on the current Tokio runtime. It does not wait for the other nodes.
    ///
    /// With a [`seed`](Self::seed) and empty storage, the node then searches for its cluster. The handle's calls
    /// wait for that within their timeout, and [`Store::ready`] waits for the whole search. If the search fails,
    /// the node stops, and [`Store::ready`] and [`Store::ended`] give the reason.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves no node running.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid or does not fit the transport, the storage cannot be read, the
    /// protocol ID is in use, or the system's random number generator fails. Nothing is left running.
    pub async fn start(self) -> Result<Store, StartError> {
        self.start_boxed().await
    }

    /// The box makes this crate compile the driver. Otherwise each crate that awaits the start would.
    fn start_boxed(self) -> BoxFuture<'static, Result<Store, StartError>> {
        Box::pin(self.recover_and_start())
    }
}

struct WallClock<F>(F);

impl<F: Fn() -> SystemTime> TimeSource for WallClock<F> {
    /// The store takes only raw readings, which may go backwards.
    fn now(&self) -> Time {
        Time::ZERO + self.0().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("config", &self.config).finish_non_exhaustive()
    }
}
