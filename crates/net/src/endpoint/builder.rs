use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use quorate_core::{BootId, ClusterId, NodeId, Rng};
use quorate_transport::{NodeIdentity, PeerEventSender, Registry};
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::{EVENTS_KEPT, Endpoint, Shared};
use crate::boots::Boots;
use crate::bulk::BulkRegistry;
use crate::inbound::{CallLimits, Services};
use crate::listen::Listener;
use crate::{Acceptor, Connector, EndpointConfig, StartError, Tcp};

/// Configures and starts an [`Endpoint`]. Created by [`Endpoint::builder`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is bound or started"]
pub struct Builder {
    cluster: ClusterId,
    node: NodeId,
    boot: Option<BootId>,
    config: EndpointConfig,
    peers: BTreeMap<NodeId, String>,
}

impl Builder {
    pub(super) fn new(cluster: ClusterId, node: NodeId) -> Self {
        Self { cluster, node, boot: None, config: EndpointConfig::default(), peers: BTreeMap::new() }
    }

    /// Sets the process incarnation ID, for reproducible tests. The default is random.
    ///
    /// It must differ on each start. Otherwise peers miss the restart and deliver messages that were meant for the
    /// previous process.
    pub fn boot(mut self, boot: BootId) -> Self {
        self.boot = Some(boot);
        self
    }

    /// Sets the limits and timeouts.
    pub fn config(mut self, config: EndpointConfig) -> Self {
        self.config = config;
        self
    }

    /// Adds a peer. Its address is resolved on each connection attempt. See also [`Endpoint::set_peer`].
    pub fn peer(mut self, node: NodeId, address: impl Into<String>) -> Self {
        self.peers.insert(node, address.into());
        self
    }

    /// Starts the endpoint over plain TCP, listening on `address`. Port 0 selects a free port.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future starts nothing.
    ///
    /// # Errors
    ///
    /// [`StartError::Bind`] if the address cannot be bound, or an error of [`start`](Self::start).
    pub async fn bind(self, address: &str) -> Result<Endpoint, StartError> {
        self.config.check()?;
        let bound = Tcp::bind(address).await;
        let acceptor = bound.map_err(|source| StartError::Bind { address: address.to_owned(), source })?;
        self.start(Tcp, acceptor)
    }

    /// Starts the endpoint over the given connection type.
    ///
    /// # Errors
    ///
    /// A [`StartError`] if the configuration is invalid, the node is its own peer, there is no Tokio runtime, or system
    /// randomness is unavailable.
    pub fn start(self, connector: impl Connector, acceptor: impl Acceptor) -> Result<Endpoint, StartError> {
        let Self { cluster, node, boot, config, peers } = self;
        config.check()?;
        if peers.contains_key(&node) {
            return Err(StartError::OwnPeer(node));
        }
        let runtime = Handle::try_current().map_err(|_| StartError::NoRuntime)?;
        let drawn = || getrandom::u64().map_err(|error| StartError::Random(error.into()));
        let seed = config.seed.map_or_else(drawn, Ok)?;
        let boot = boot.map_or_else(|| drawn().map(BootId::new), Ok)?;
        let boots_max = config.connections_max;
        let shared = Arc::new(Shared {
            local: NodeIdentity::new(cluster, node, boot),
            services: Services {
                registry: Registry::new(config.calls_in_max),
                limits: CallLimits::new(&config),
                bulk: BulkRegistry::default(),
                warnings: Arc::default(),
            },
            config,
            events: PeerEventSender::new(EVENTS_KEPT),
            connector: Arc::new(connector),
            boots: Boots::new(boots_max),
            started: now(),
            peers: ArcSwap::default(),
            changing: Mutex::default(),
            rng: Mutex::new(Rng::from_seed(seed)),
        });
        let (closing, closed) = watch::channel(false);
        let address = acceptor.address();
        let listening = Listener::new(shared.clone(), closed).run(acceptor);
        let (alive, tasks) = (watch::Sender::new(0), Mutex::default());
        let endpoint = Endpoint { shared, address, closing, alive, tasks, runtime };
        endpoint.spawn(listening);
        for (node, address) in peers {
            endpoint.set_peer(node, address);
        }
        Ok(endpoint)
    }
}

/// Nanoseconds since 1970. Only says which of two boots of a node is the later one.
#[expect(
    clippy::disallowed_methods,
    reason = "processes on different machines have no other clock in common"
)]
fn now() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
