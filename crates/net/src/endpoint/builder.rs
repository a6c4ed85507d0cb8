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

/// Who a new [`Endpoint`] is, whom it knows, and within which limits.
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

    /// A boot of your own choosing, for tests that replay. By default it is drawn from the operating system at the start.
    ///
    /// It has to be another at each start of the node: it is how peers tell a restarted process from the one before. With
    /// the same again, what they had queued for the dead one reaches its successor.
    pub fn boot(mut self, boot: BootId) -> Self {
        self.boot = Some(boot);
        self
    }

    /// Limits and times other than the default ones.
    pub fn config(mut self, config: EndpointConfig) -> Self {
        self.config = config;
        self
    }

    /// A peer and its address, which is resolved at each attempt to dial it. More can be said later, with
    /// [`Endpoint::set_peer`].
    pub fn peer(mut self, node: NodeId, address: impl Into<String>) -> Self {
        self.peers.insert(node, address.into());
        self
    }

    /// Starts the endpoint over TCP, listening on `address` (`127.0.0.1:0` for a free port of this machine).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future starts nothing.
    ///
    /// # Errors
    ///
    /// [`StartError`]: a limit out of its range, an address that can't be listened on, no random bytes.
    pub async fn bind(self, address: &str) -> Result<Endpoint, StartError> {
        self.config.check()?;
        let bound = Tcp::bind(address).await;
        let acceptor = bound.map_err(|source| StartError::Bind { address: address.to_owned(), source })?;
        self.start(Tcp, acceptor)
    }

    /// Starts the endpoint over any kind of byte stream.
    ///
    /// # Errors
    ///
    /// [`StartError`]: a limit out of its range, no tokio runtime, no random bytes.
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
