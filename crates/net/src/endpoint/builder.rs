//! Starts an endpoint.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use quorate_core::{BootId, ClusterId, InvalidConfig, NodeId};
use quorate_driver::simulation;
use quorate_transport::NodeIdentity;
use quorate_transport::error::Refusal;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

use super::Endpoint;
use super::handle::ListenerGuard;
use crate::address;
use crate::config::EndpointConfig;
use crate::error::StartError;
use crate::listen::Listener;
use crate::loopback::{AnyHost, with_any_host};
use crate::names::{Names, SystemResolver};
use crate::shared::Shared;
use crate::stream::{Accepted, Acceptor, Connector};
use crate::tcp::{Tcp, TcpAcceptor};
use crate::trust::refusal_in;

/// Configures and starts an [`Endpoint`]. Created by [`Endpoint::builder`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is bound or started"]
pub struct Builder {
    cluster: ClusterId,
    adopted: Option<ClusterId>,
    node: NodeId,
    boot: Option<BootId>,
    config: EndpointConfig,
    peers: BTreeMap<NodeId, String>,
    advertised: Option<String>,
    allows_insecure_plaintext: bool,
}

impl Builder {
    pub(super) fn new(cluster: ClusterId, node: NodeId) -> Self {
        Self {
            cluster,
            node,
            adopted: None,
            boot: None,
            config: EndpointConfig::default(),
            peers: BTreeMap::new(),
            advertised: None,
            allows_insecure_plaintext: false,
        }
    }

    /// The ID is above those that people and `Log::node_id` choose.
    pub(super) fn anonymous(cluster: ClusterId) -> Result<Self, StartError> {
        Ok(Self::new(cluster, NodeId::new(random()? | 1 << 63)))
    }

    /// Sets the process incarnation ID, for reproducible tests. The default is random.
    ///
    /// It must differ on each start. Otherwise peers miss the restart and deliver messages that were meant
    /// for the previous process.
    pub fn boot(mut self, boot: BootId) -> Self {
        self.boot = Some(boot);
        self
    }

    /// Also connects to the nodes and clients that have this [named ID](ClusterId::from_name), and to none
    /// with another. It is the first of two steps that
    /// [give a running cluster a name](crate::manual::operations#name-the-cluster).
    pub fn adopting(mut self, name: ClusterId) -> Self {
        self.adopted = Some(name);
        self
    }

    /// Sets the limits and timeouts.
    pub fn config(mut self, config: EndpointConfig) -> Self {
        self.config = config;
        self
    }

    /// Adds a peer, as [`Endpoint::set_peer`] does. Its address is resolved on each connection attempt.
    pub fn peer(mut self, node: NodeId, address: impl Into<String>) -> Self {
        self.peers.insert(node, address.into());
        self
    }

    /// Sets the address that other nodes should dial, which membership and discovery publish.
    ///
    /// The default is the listening address. Set it when listening on a wildcard such as `0.0.0.0`, or behind
    /// NAT or a container's port mapping. Port 0 stands for the listening port.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate_net::{ClusterId, Endpoint, NodeId};
    /// use quorate_transport::Transport;
    ///
    /// let builder = Endpoint::builder(ClusterId::from_name("orders-prod")?, NodeId::new(1));
    /// let endpoint = builder.advertise("db-1.example.org:7000").bind("127.0.0.1:0").await?;
    /// assert_eq!(endpoint.advertised_address().as_deref(), Some("db-1.example.org:7000"));
    /// # Ok(()) }
    /// ```
    #[doc(alias = "advertised_address", alias = "external address")]
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.advertised = Some(address.into());
        self
    }

    /// Lets plain TCP listen on and dial addresses other than [loopback](Tcp#loopback-only).
    ///
    /// **Any host that reaches the port can then read and change the cluster's data,** and any host on the
    /// path can read and alter the traffic. Use it only if something else keeps strangers out, such as a
    /// service mesh, a VPN, or a layer of your own around [`Tcp`] that authenticates peers.
    #[doc(alias = "insecure", alias = "plaintext")]
    pub fn allow_insecure_plaintext(mut self) -> Self {
        self.allows_insecure_plaintext = true;
        self
    }

    /// Starts the endpoint over plain TCP, listening on `address`. Port 0 selects a free port. Host names are
    /// resolved by [`Names`] with the [`SystemResolver`].
    ///
    /// The endpoint listens and dials [only on loopback](Tcp#loopback-only). Between hosts, use `bind_tls`
    /// (feature `tls`), which authenticates peers and encrypts.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future starts nothing.
    ///
    /// # Errors
    ///
    /// [`StartError::Bind`] if the address cannot be resolved, or an error of [`start`](Self::start).
    pub async fn bind(self, address: &str) -> Result<Endpoint, StartError> {
        let acceptor = self.acceptor(address).await?;
        self.start(Names::new(Tcp, SystemResolver), acceptor)
    }

    /// Like [`bind`](Self::bind), with TLS over the TCP connections, and on any address.
    ///
    /// # Errors
    ///
    /// The same as [`bind`](Self::bind).
    #[cfg(feature = "tls")]
    #[cfg_attr(docsrs, doc(cfg(feature = "tls")))]
    pub async fn bind_tls(self, address: &str, tls: &crate::tls::Tls) -> Result<Endpoint, StartError> {
        let acceptor = tls.acceptor(self.acceptor(address).await?);
        self.start(Names::new(tls.connector(Tcp), SystemResolver), acceptor)
    }

    async fn acceptor(&self, address: &str) -> Result<TcpAcceptor, StartError> {
        self.config.check()?;
        let resolved = TcpAcceptor::unbound(address).await;
        resolved.map_err(|source| StartError::Bind { address: address.to_owned(), source })
    }

    /// Starts an endpoint without a listener. The nodes that it connects to can still send to it, over
    /// [reverse connections](Endpoint#reverse-connections). Each client needs a node ID of its own.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate_net::{ClusterId, Endpoint, NodeId, Tcp};
    /// use quorate_transport::Transport;
    ///
    /// let server = Endpoint::builder(ClusterId::from_name("orders-prod")?, NodeId::new(1)).bind("127.0.0.1:0").await?;
    /// let client = Endpoint::builder(ClusterId::from_name("orders-prod")?, NodeId::new(1000)).start_client(Tcp)?;
    /// assert_eq!(client.dial(server.local_addr()).await?, NodeId::new(1));
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`start`](Self::start).
    #[doc(alias = "client")]
    pub fn start_client(self, connector: impl Connector) -> Result<Endpoint, StartError> {
        Self { advertised: None, ..self }.start(connector, NoListener)
    }

    /// Starts the endpoint over the given connection type.
    ///
    /// # Errors
    ///
    /// A [`StartError`] if the configuration or an address is invalid, the node is its own peer, there is no
    /// Tokio runtime, the address cannot be bound, or system randomness is unavailable.
    /// [`StartError::NotLoopback`] if plain TCP would [leave this host](Tcp#loopback-only).
    pub fn start(self, connector: impl Connector, acceptor: impl Acceptor) -> Result<Endpoint, StartError> {
        if self.allows_insecure_plaintext {
            self.start_erased(Arc::new(AnyHost(connector)), Box::new(AnyHost(acceptor)))
        } else {
            self.start_erased(Arc::new(connector), Box::new(acceptor))
        }
    }

    /// It is not generic, so that the listener and its tasks are compiled only in this crate.
    fn start_erased(
        self,
        connector: Arc<dyn Connector>,
        acceptor: Box<dyn Acceptor>,
    ) -> Result<Endpoint, StartError> {
        let Self { cluster, adopted, node, boot, config, peers, advertised, .. } = self;
        config.check()?;
        if let Some(name) =
            adopted.filter(|name| !name.is_named() || (cluster.is_named() && cluster != *name))
        {
            let allowed = "a named ID, for a cluster that has no name yet";
            return Err(InvalidConfig::new("adopting", name, allowed).into());
        }
        if peers.contains_key(&node) {
            return Err(StartError::OwnPeer(node));
        }
        for (node, address) in &peers {
            connector.check_address(address).map_err(|source| match refusal_in(&source) {
                Some(Refusal::NotLoopback) => StartError::NotLoopback { address: address.clone() },
                _ => StartError::PeerAddress { node: *node, address: address.clone(), source },
            })?;
        }
        let runtime = Handle::try_current().map_err(|_| StartError::NoRuntime)?;
        acceptor.listen().map_err(|source| match refusal_in(&source) {
            Some(Refusal::NotLoopback) => StartError::NotLoopback { address: acceptor.address() },
            _ => StartError::Bind { address: acceptor.address(), source },
        })?;
        let address = acceptor.address();
        let advertised = match advertised {
            Some(given) => {
                let checked = checked_advertised(&given, &address, &*connector);
                Some(checked.map_err(|source| StartError::AdvertisedAddress { address: given, source })?)
            }
            None => {
                Some(address.clone()).filter(|address| !address.is_empty() && !address::is_wildcard(address))
            }
        };

        let seed = config.seed.map_or_else(random, Ok)?;
        let boot = boot.map_or_else(|| random().map(BootId::new), Ok)?;
        let local = NodeIdentity::new(cluster, node, boot);
        let has_listener = !address.is_empty();
        let (invitations, invited) = mpsc::channel(INVITATIONS_MAX);
        let shared =
            Arc::new(Shared::new(local, adopted, config, seed, connector, has_listener, invitations));
        let (closing, closed) = watch::channel(false);
        let guard = ListenerGuard { reporter: shared.reporter.clone(), closing: closed.clone() };
        let listening = Listener::new(shared.clone(), closed).run(acceptor, invited);
        let alive = watch::Sender::new(0);
        let tasks = Arc::default();
        let endpoint = Endpoint { shared, address, advertised, closing, alive, tasks, runtime };
        endpoint.spawn(async move {
            let _guard = guard;
            listening.await;
        });
        for (node, address) in peers {
            endpoint.set_peer(node, address);
        }
        Ok(endpoint)
    }
}

fn checked_advertised(given: &str, listening: &str, connector: &dyn Connector) -> io::Result<String> {
    let given = address::clean(given);
    if address::is_wildcard(given) {
        return Err(address::invalid(
            "a wildcard cannot be dialled; give this node's host name or IP address",
        ));
    }
    let advertised = match (given.strip_suffix(":0"), address::split(listening)) {
        (Some(host), Ok((_, port))) => format!("{host}:{port}"),
        _ => given.to_owned(),
    };
    // Other nodes dial this address, so only its syntax matters here.
    with_any_host(|| connector.check_address(&advertised))?;
    Ok(advertised)
}

fn random() -> Result<u64, StartError> {
    simulation::random().map_or_else(getrandom::u64, Ok).map_err(|error| StartError::Random(error.into()))
}

struct NoListener;

#[async_trait]
impl Acceptor for NoListener {
    async fn accept(&self) -> io::Result<Accepted> {
        std::future::pending().await
    }

    fn address(&self) -> String {
        String::new()
    }
}

/// How many invitations may wait for the listener. Further ones are dropped, and their senders retry.
const INVITATIONS_MAX: usize = 1024;
