//! Plain TCP.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::NodeId;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};

use crate::names::lookup;
use crate::race::race;
use crate::stream::{Accepted, Acceptor, Connector, Stream};

/// Plain TCP connections, without encryption or authentication.
///
/// Addresses are `host:port` and are resolved on each attempt. Up to eight addresses of a host are tried
/// concurrently, started 250 ms apart (RFC 8305, section 5). Wrap it in [`Names`](crate::names::Names) to also fail
/// over when a handshake fails.
///
/// Sockets use keepalive and `TCP_NODELAY`; the endpoint batches frames itself. On Linux and Android,
/// `TCP_NOTSENT_LOWAT` limits unsent kernel data to 64 KiB, so that control messages can overtake queued
/// data.
#[derive(Clone, Copy, Default, Debug)]
pub struct Tcp;

impl Tcp {
    /// Listens on `address`. Port 0 selects a free port.
    ///
    /// # Errors
    ///
    /// An I/O error if the address is invalid, in use, not local or not permitted.
    pub async fn bind(address: &str) -> io::Result<TcpAcceptor> {
        let listener = TcpListener::bind(&*lookup(address).await?).await?;
        SockRef::from(&listener).listen(BACKLOG)?;
        let address = listener.local_addr()?;
        Ok(TcpAcceptor { listener, address })
    }
}

#[async_trait]
impl Connector for Tcp {
    async fn connect(&self, _node: NodeId, address: &str) -> io::Result<Stream> {
        let addresses = lookup(address).await?;
        tuned(race(addresses, TcpStream::connect).await?)
    }

    async fn resolve_seed(&self, address: &str) -> io::Result<Vec<String>> {
        Ok(lookup(address).await?.iter().map(ToString::to_string).collect())
    }

    fn check_address(&self, address: &str) -> io::Result<()> {
        crate::address::check(address)
    }
}

/// A listening TCP socket, made by [`Tcp::bind`].
#[derive(Debug)]
pub struct TcpAcceptor {
    listener: TcpListener,
    address: SocketAddr,
}

#[async_trait]
impl Acceptor for TcpAcceptor {
    async fn accept(&self) -> io::Result<Accepted> {
        let (stream, origin) = self.listener.accept().await?;
        // This fails if the peer has already closed, which must not count as an accept error.
        Ok(Accepted::later(origin.to_string(), async move { tuned(stream) }))
    }

    fn address(&self) -> String {
        self.address.to_string()
    }
}

fn tuned(stream: TcpStream) -> io::Result<Stream> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(&stream);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE))?;
    #[cfg(any(target_os = "linux", target_os = "android"))]
    socket.set_tcp_notsent_lowat(UNSENT_MAX)?;
    let resolved = stream.peer_addr().ok();
    let (reader, writer) = stream.into_split();
    Ok(Stream::from_halves(reader, writer).resolved_to(resolved))
}

/// Connections wait here while the endpoint is at its handshake limit. Tokio's 128 would make a further one
/// repeat its SYN after a second. The system may cap it.
const BACKLOG: i32 = 1024;
/// Both the idle time before the first probe and the pause between probes.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// The limit on unsent bytes in the kernel's buffer.
#[cfg(any(target_os = "linux", target_os = "android"))]
const UNSENT_MAX: u32 = 64 << 10;
