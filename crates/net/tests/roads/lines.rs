use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::NodeId;
use quorate_net::connection::{Accepted, Acceptor, Connector, Stream};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex, split};
use tokio::sync::mpsc;
use tokio::time::sleep;

/// In-memory streams between addresses, which are any text. Clones share the network.
#[derive(Clone, Default)]
pub(crate) struct Lines(Arc<Inner>);

#[derive(Default)]
struct Inner {
    listening: Mutex<BTreeMap<String, mpsc::UnboundedSender<Stream>>>,
    dialled: Mutex<Vec<String>>,
}

impl Lines {
    pub(crate) fn listen(&self, address: &str) -> LineAcceptor {
        let (streams, arriving) = mpsc::unbounded_channel();
        self.0.listening.lock().expect("no panic").insert(address.to_owned(), streams);
        LineAcceptor { arriving: tokio::sync::Mutex::new(arriving), address: address.to_owned() }
    }

    /// Every address that was dialled, in order.
    pub(crate) fn dialled(&self) -> Vec<String> {
        self.0.dialled.lock().expect("no panic").clone()
    }

    /// Dials an address endlessly, and sends only `begun` on each connection.
    pub(crate) async fn flood(&self, address: &str, begun: &[u8], every: Duration) {
        let mut open = VecDeque::new();
        loop {
            let mut stream = self.dial(address).expect("somebody listens");
            stream.write_all(begun).await.expect("there is room");
            open.push_back(stream);
            // By then the other end has closed it, or never will.
            if open.len() > 1000 {
                open.pop_front();
            }
            sleep(every).await;
        }
    }

    pub(crate) fn dial(&self, address: &str) -> io::Result<DuplexStream> {
        self.dial_with_buffer(address, 64 << 10)
    }

    pub(crate) fn dial_with_buffer(&self, address: &str, bytes: usize) -> io::Result<DuplexStream> {
        self.0.dialled.lock().expect("no panic").push(address.to_owned());
        let listening = self.0.listening.lock().expect("no panic");
        let listener = listening.get(address).ok_or(io::ErrorKind::ConnectionRefused)?;
        let (mine, theirs) = duplex(bytes);
        listener.send(Stream::new(theirs)).map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(mine)
    }
}

#[async_trait]
impl Connector for Lines {
    async fn connect(&self, _: NodeId, address: &str) -> io::Result<Stream> {
        Ok(Stream::new(self.dial(address)?))
    }
}

/// A network with latency.
pub(crate) struct WithLatency(pub(crate) Lines, pub(crate) Duration);

#[async_trait]
impl Connector for WithLatency {
    async fn connect(&self, _: NodeId, address: &str) -> io::Result<Stream> {
        let (near, here) = duplex(64 << 10);
        let (far_hear, far_say) = split(self.0.dial(address)?);
        let (hear, say) = split(here);
        tokio::spawn(delay(hear, far_say, self.1));
        tokio::spawn(delay(far_hear, say, self.1));
        Ok(Stream::new(near))
    }
}

async fn delay(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, by: Duration) {
    let mut piece = vec![0; 8 << 10];
    while let Ok(len @ 1..) = from.read(&mut piece).await {
        sleep(by).await;
        if to.write_all(&piece[..len]).await.is_err() {
            return;
        }
    }
    sleep(by).await;
    let _ = to.shutdown().await;
}

pub(crate) struct LineAcceptor {
    arriving: tokio::sync::Mutex<mpsc::UnboundedReceiver<Stream>>,
    address: String,
}

#[async_trait]
impl Acceptor for LineAcceptor {
    async fn accept(&self) -> io::Result<Accepted> {
        match self.arriving.lock().await.recv().await {
            Some(stream) => Ok(Accepted::ready("a line", stream)),
            None => std::future::pending().await,
        }
    }

    fn address(&self) -> String {
        self.address.clone()
    }
}
