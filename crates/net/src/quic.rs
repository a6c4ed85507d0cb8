//! QUIC: TLS, loss recovery and congestion control in user space, over one UDP socket.

mod sockets;
mod writer;

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{Incoming, ServerConfig, TransportConfig, ValidationTokenConfig, VarInt};
use quorate_core::{Checkable, InvalidConfig, NodeId, Outcome};
use rustls::pki_types::CertificateDer;
use thiserror::Error;

use self::sockets::Sockets;
use self::writer::Writer;
use crate::config::{Rule, check};
use crate::names::lookup;
use crate::race::race;
use crate::stream::{Accepted, Acceptor, Connector, Stream};
use crate::tls::Tls;
use crate::waiter::Used;

/// QUIC connections for an [`Endpoint`](crate::Endpoint).
///
/// Each endpoint connection is a QUIC connection with one stream, so bulk traffic has its own congestion
/// window. All of them share one UDP socket, apart from a second one for dialling the other IP version.
/// Certificates, node names and reloading come from [`Tls`]. Compared with TLS over TCP, QUIC saves a round
/// trip when connecting and uses more CPU per byte.
///
/// ```no_run
/// use quorate_net::quic::{Quic, QuicConfig};
/// use quorate_net::tls::{ClusterNames, Tls, TlsConfig, TlsMaterial};
/// use quorate_net::ClusterId;
/// # async fn start(builder: quorate_net::Builder) -> Result<(), Box<dyn std::error::Error>> {
/// let material = TlsMaterial::from_files("node.pem", "node.key", "roots.pem")?;
/// let tls = Tls::new(ClusterNames(ClusterId::from_name("orders-prod")?), material, TlsConfig::default())?;
/// let (connector, acceptor) = Quic::bind("0.0.0.0:7000", &tls, QuicConfig::default()).await?;
/// let endpoint = builder.start(connector, acceptor)?;
/// # Ok(()) }
/// ```
///
/// # Limits
///
/// - Session resumption, 0-RTT data and connection migration are disabled.
/// - A node that restarts at the same address with the same private key resets its old connections at their
///   next packet. With a new key, peers wait for [`QuicConfig::idle_max`], unless the node connects to them
///   first.
/// - Give each node its own private key, because the key also authenticates those resets.
/// - The endpoint's `shutdown` frees the port, and takes about 50 ms longer for it. If the endpoint is only
///   dropped, the port stays bound until its connections have drained.
#[derive(Clone, Copy, Debug)]
pub struct Quic;

/// QUIC limits and timeouts.
#[derive(Clone, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
#[non_exhaustive]
pub struct QuicConfig {
    /// Idle time before a keepalive packet, above zero. This also refreshes NAT mappings. Default: 2 s.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub keep_alive: Duration,
    /// Idle timeout, above [`keep_alive`](Self::keep_alive) and at most one hour. Default: 6 s.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub idle_max: Duration,
    /// Flow-control window per connection in bytes: 64 KiB to 1 GiB. Default: 4 MiB.
    ///
    /// It bounds the receive buffer and the data sent per round trip. At most 64 KiB beyond the congestion
    /// window is buffered for sending, which limits head-of-line blocking.
    pub window: u32,
    /// Number of pending handshakes at which clients must validate their address with a stateless Retry,
    /// costing one round trip. Zero always requires it. Default: 32.
    ///
    /// Keep it below [`handshakes_max`](crate::EndpointConfig::handshakes_max), where the endpoint stops
    /// accepting.
    pub unproven_max: usize,
}

impl Default for QuicConfig {
    fn default() -> Self {
        Self {
            keep_alive: Duration::from_secs(2),
            idle_max: Duration::from_secs(6),
            window: 4 << 20,
            unproven_max: 32,
        }
    }
}

/// An error from [`Quic::bind`].
// `r#source` keeps thiserror from returning a cause that the text already gives.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum QuicError {
    /// A configuration field is out of range.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// The UDP socket could not be bound.
    #[error(
        "cannot bind UDP socket {address}: {source}; check that the address is local and its port is free"
    )]
    Bind {
        /// The address.
        address: String,
        /// The underlying error.
        r#source: io::Error,
    },
}

impl QuicError {
    /// Always [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

quorate_core::impl_has_outcome!(QuicError);

impl Quic {
    /// Binds a UDP socket and returns its connector and acceptor. Port 0 selects a free port.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves nothing open.
    ///
    /// # Errors
    ///
    /// A [`QuicError`] if the configuration is invalid or the address cannot be bound.
    pub async fn bind(
        address: &str,
        tls: &Tls,
        config: QuicConfig,
    ) -> Result<(QuicConnector, QuicAcceptor), QuicError> {
        config.check()?;
        let failed = |source| QuicError::Bind { address: address.to_owned(), source };
        let resolved = lookup(address).await.map_err(failed)?;
        let nowhere = || failed(io::ErrorKind::NotFound.into());
        let first = *resolved.first().ok_or_else(nowhere)?;
        let (sockets, endpoint) = Sockets::bind(first, tls.current().key.secret_der()).map_err(failed)?;
        let local = endpoint.local_addr().map_err(failed)?;
        let tls = tls.clone();
        let transport = Arc::new(config.transport());
        let window = config.window;
        let socket = Socket { tls, transport, window, local };
        let server = socket.server().map_err(failed)?;
        endpoint.set_server_config(Some((*server).clone()));
        let acceptor = QuicAcceptor {
            socket: socket.clone(),
            endpoint,
            unproven_max: config.unproven_max,
            unfinished: Arc::default(),
            told: AtomicBool::new(false),
        };
        Ok((QuicConnector { socket, sockets, used: Used::default() }, acceptor))
    }
}

impl Checkable for QuicConfig {
    fn check(&self) -> Result<(), InvalidConfig> {
        let rules: &[Rule<'_>] = &[
            ("keep_alive", &self.keep_alive, "above zero", !self.keep_alive.is_zero()),
            ("idle_max", &self.idle_max, "above keep_alive", self.idle_max > self.keep_alive),
            ("idle_max", &self.idle_max, "at most an hour", self.idle_max <= Duration::from_secs(3600)),
            ("window", &self.window, "64 KiB to 1 GiB", (64 << 10..=1 << 30).contains(&self.window)),
        ];
        check(rules)
    }
}

impl QuicConfig {
    fn transport(&self) -> TransportConfig {
        let mut transport = TransportConfig::default();
        let window = VarInt::from_u32(self.window);
        let idle = VarInt::from_u32(u32::try_from(self.idle_max.as_millis()).unwrap_or(u32::MAX));
        transport
            .initial_rtt(INITIAL_RTT)
            .keep_alive_interval(Some(self.keep_alive))
            .max_idle_timeout(Some(idle.into()))
            .max_concurrent_bidi_streams(1u8.into())
            .max_concurrent_uni_streams(0u8.into())
            .datagram_receive_buffer_size(None)
            .stream_receive_window(window)
            .receive_window(window)
            .send_window(u64::from(self.window));
        transport
    }
}

/// State shared by the connector and acceptor.
#[derive(Clone)]
struct Socket {
    tls: Tls,
    transport: Arc<TransportConfig>,
    window: u32,
    local: SocketAddr,
}

impl Socket {
    /// Rebuilt for each handshake, so that it uses the current certificates.
    fn client(&self) -> io::Result<(quinn::ClientConfig, u64)> {
        let current = self.tls.current();
        let crypto = QuicClientConfig::try_from(current.client).map_err(io::Error::other)?;
        let mut config = quinn::ClientConfig::new(Arc::new(crypto));
        config.transport_config(self.transport.clone());
        Ok((config, current.generation))
    }

    fn server(&self) -> io::Result<Arc<ServerConfig>> {
        let crypto = QuicServerConfig::try_from(self.tls.current().server).map_err(io::Error::other)?;
        let mut config = ServerConfig::with_crypto(Arc::new(crypto));
        config
            .transport_config(self.transport.clone())
            .migration(false)
            .validation_token_config(ValidationTokenConfig::default().sent(0).clone())
            .max_incoming(INCOMING_MAX)
            .incoming_buffer_size(INCOMING_BYTES_MAX)
            .incoming_buffer_size_total(INCOMING_BYTES_MAX * 64);
        Ok(Arc::new(config))
    }
}

/// The QUIC [`Connector`], from [`Quic::bind`]. It resolves `host:port` on each attempt.
pub struct QuicConnector {
    socket: Socket,
    sockets: Sockets,
    /// The certificate generation last used for each node.
    used: Used,
}

impl QuicConnector {
    /// Connects to `node`, or to any node.
    async fn open(&self, node: Option<NodeId>, address: &str) -> io::Result<Stream> {
        let (config, generation) = self.socket.client()?;
        if let Some(node) = node {
            self.used.note(node, generation);
        }
        let name = self.socket.tls.server_name(node)?.to_str().into_owned();
        let connection = race(lookup(address).await?, |address| {
            let endpoint = self.sockets.towards(address);
            let connecting = endpoint
                .and_then(|from| from.connect_with(config.clone(), address, &name).map_err(io::Error::other));
            async move { Ok(connecting?.await?) }
        });
        let connection = connection.await?;
        let chain = peer_chain(&connection);
        let resolved = connection.remote_address();
        // One is allowed, so that it opens at once; the peer sees it with the first byte.
        let (writer, reader) = connection.open_bi().await?;
        let writer = Writer::new(writer, connection, self.socket.window.into());
        let stream = Stream::from_halves(reader, writer).sealed().resolved_to(Some(resolved));
        self.socket.tls.bind_dialled(stream, chain, node)
    }
}

#[async_trait]
impl Connector for QuicConnector {
    async fn connect(&self, node: NodeId, address: &str) -> io::Result<Stream> {
        self.open(Some(node), address).await
    }

    async fn connect_seed(&self, address: &str) -> io::Result<Stream> {
        self.open(None, address).await
    }

    async fn resolve_seed(&self, address: &str) -> io::Result<Vec<String>> {
        Ok(lookup(address).await?.iter().map(ToString::to_string).collect())
    }

    fn check_address(&self, address: &str) -> io::Result<()> {
        crate::address::check(address)
    }

    async fn shutdown(&self) {
        self.sockets.shutdown().await;
    }

    async fn changed(&self, node: NodeId, _address: &str) {
        self.socket.tls.newer_than(self.used.last(node)).await;
    }
}

impl fmt::Debug for QuicConnector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "QuicConnector({})", self.socket.local)
    }
}

/// The QUIC [`Acceptor`], from [`Quic::bind`]. Dropping it rejects further connections.
pub struct QuicAcceptor {
    socket: Socket,
    endpoint: quinn::Endpoint,
    unproven_max: usize,
    unfinished: Arc<AtomicUsize>,
    /// Whether the socket's failure has been logged.
    told: AtomicBool,
}

#[async_trait]
impl Acceptor for QuicAcceptor {
    async fn accept(&self) -> io::Result<Accepted> {
        loop {
            let Some(incoming) = self.endpoint.accept().await else {
                // The listener stops before the socket is shut down, so the socket driver has failed
                // permanently.
                if !self.told.swap(true, Ordering::Relaxed) {
                    tracing::error!(
                        address = %self.socket.local,
                        "UDP socket failed; restart the endpoint to accept QUIC connections again"
                    );
                }
                return std::future::pending().await;
            };
            let unfinished = self.unfinished.load(Ordering::Relaxed);
            if !incoming.remote_address_validated() && unfinished >= self.unproven_max {
                // It can't fail: an address that isn't validated may always be asked to try again.
                let _ = incoming.retry();
                continue;
            }
            let counted = Unfinished::new(self.unfinished.clone());
            let origin = incoming.remote_address().to_string();
            let server = self.socket.server()?;
            let tls = self.socket.tls.clone();
            let window = self.socket.window;
            return Ok(Accepted::later(origin, async move {
                let _counted = counted;
                welcome(incoming, server, tls, window).await
            }));
        }
    }

    fn address(&self) -> String {
        self.socket.local.to_string()
    }
}

impl Drop for QuicAcceptor {
    fn drop(&mut self) {
        self.endpoint.set_server_config(None);
    }
}

impl fmt::Debug for QuicAcceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "QuicAcceptor({})", self.socket.local)
    }
}

/// Runs the server side of the handshake.
async fn welcome(incoming: Incoming, server: Arc<ServerConfig>, tls: Tls, window: u32) -> io::Result<Stream> {
    let connection = incoming.accept_with(server)?.await?;
    let chain = peer_chain(&connection);
    let (writer, reader) = connection.accept_bi().await?;
    let stream = Stream::from_halves(reader, Writer::new(writer, connection, window.into())).sealed();
    tls.bind(stream, chain)
}

fn peer_chain(connection: &quinn::Connection) -> Vec<CertificateDer<'static>> {
    connection.peer_identity().and_then(|chain| chain.downcast().ok()).map_or_else(Vec::new, |chain| *chain)
}

/// Counts an unfinished handshake.
struct Unfinished(Arc<AtomicUsize>);

impl Unfinished {
    fn new(count: Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Paces the first retransmissions. UDP has no "connection refused", so the default of 333 ms would add
/// seconds to the restart of a peer.
const INITIAL_RTT: Duration = Duration::from_millis(50);
/// Limits on pending incoming connections, and on the buffered bytes of each.
const INCOMING_MAX: usize = 1024;
const INCOMING_BYTES_MAX: u64 = 64 << 10;
