//! Clients and backends that a test scripts byte by byte.

use std::net::SocketAddr;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::fixture::{Running, any_port, soon};

pub(crate) const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";

pub(crate) struct Peer(pub(crate) BufReader<TcpStream>);

impl Peer {
    pub(crate) async fn connect(address: SocketAddr, request: &str) -> Self {
        let mut peer = Self(BufReader::new(TcpStream::connect(address).await.unwrap()));
        peer.write(request).await;
        peer
    }

    /// Accepts the next connection that is not a health check, and reads its request head.
    pub(crate) async fn accept(listener: &TcpListener) -> (Self, String) {
        let accept = async {
            loop {
                let mut stream = BufReader::new(listener.accept().await.unwrap().0);
                if stream.fill_buf().await.is_ok_and(|bytes| !bytes.is_empty()) {
                    return Self(stream);
                }
            }
        };
        let mut peer = soon(accept).await;
        let head = peer.head().await;
        (peer, head)
    }

    pub(crate) async fn write(&mut self, text: &str) {
        soon(self.0.write_all(text.as_bytes())).await.unwrap();
    }

    /// Reads through `end`, or until the connection closes.
    pub(crate) async fn read_to(&mut self, end: &str) -> String {
        let mut text = String::new();
        while !text.ends_with(end) {
            let Ok(byte) = soon(self.0.read_u8()).await else { break };
            text.push(byte.into());
        }
        text
    }

    /// Reads through the next empty line.
    pub(crate) async fn head(&mut self) -> String {
        self.read_to("\r\n\r\n").await
    }

    pub(crate) async fn rest(&mut self) -> std::io::Result<String> {
        let mut text = String::new();
        soon(self.0.read_to_string(&mut text)).await.map(|_| text)
    }
}

/// A gateway in front of one scripted backend.
pub(crate) struct Scripted {
    pub(crate) gateway: Running,
    listener: TcpListener,
}

impl Scripted {
    pub(crate) async fn start(top: &str, upstream: &str) -> Self {
        let listener = TcpListener::bind(any_port()).await.unwrap();
        Self { gateway: Running::before(&[listener.local_addr().unwrap()], top, upstream).await, listener }
    }

    pub(crate) async fn client(&self, request: &str) -> Peer {
        Peer::connect(self.gateway.front.address(), request).await
    }

    pub(crate) async fn backend(&self) -> (Peer, String) {
        Peer::accept(&self.listener).await
    }
}

/// Returns the request head that the backend gets, and all that the client gets until the connection closes.
pub(crate) async fn exchange(request: &str, response: &str) -> (String, String) {
    let script = Scripted::start("", "attempts = 1").await;
    let mut client = script.client(request).await;
    let (mut backend, head) = script.backend().await;
    backend.write(response).await;
    (head, client.rest().await.unwrap())
}
