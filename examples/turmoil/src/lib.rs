//! Runs an [`Endpoint`](quorate_net::Endpoint) on turmoil's TCP. Copy this file into your tests.

use std::io;

use async_trait::async_trait;
use quorate_net::NodeId;
use quorate_net::connection::{Accepted, Acceptor, Connector, Stream};
use turmoil::net::{TcpListener, TcpStream};

/// Dials addresses of the form `host:port`, where `host` is the name of a turmoil host.
pub struct Turmoil;

/// Accepts connections on the current turmoil host.
pub struct Listener {
    listener: TcpListener,
    address: String,
}

#[async_trait]
impl Connector for Turmoil {
    async fn connect(&self, _: NodeId, address: &str) -> io::Result<Stream> {
        TcpStream::connect(address).await.map(Stream::new)
    }
}

impl Listener {
    /// Listens on `port`, and advertises `host:port` to peers.
    ///
    /// # Errors
    ///
    /// If the port is in use on this host.
    pub async fn bind(host: &str, port: u16) -> io::Result<Self> {
        Ok(Self { listener: TcpListener::bind(("0.0.0.0", port)).await?, address: format!("{host}:{port}") })
    }
}

#[async_trait]
impl Acceptor for Listener {
    async fn accept(&self) -> io::Result<Accepted> {
        let (stream, peer) = self.listener.accept().await?;
        Ok(Accepted::ready(peer.to_string(), Stream::new(stream)))
    }

    fn address(&self) -> String {
        self.address.clone()
    }
}
