//! The networks of the table, written as a transport's author would write them.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate::net::Endpoint;
use quorate::net::EndpointConfig;
use quorate::net::connection::{Accepted, Acceptor, Connector, Stream};
use quorate::transport::channel::{self, ChannelTransport, Publisher, Receiver, Sender};
use quorate::transport::{Access, ClusterId, NodeId, Transport};
use tokio::sync::mpsc;

/// How long a slow send waits for its acknowledgement.
pub(super) const ROUND_TRIP: Duration = Duration::from_millis(20);
const SMALL_FRAME_BYTES: usize = 1024;
const BODY_MAX: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    ByteStream,
    SlowSends,
    SmallFrames,
    NoSelfDial,
}

#[derive(Clone)]
pub(super) struct Network {
    kind: Kind,
    listeners: Arc<Mutex<BTreeMap<String, mpsc::Sender<Stream>>>>,
    topics: Arc<Mutex<BTreeMap<String, mpsc::UnboundedSender<Delivery>>>>,
    /// The level that the others give to the processes that join through this clone.
    access: Access,
}

impl Network {
    pub(super) fn new(kind: Kind) -> Self {
        Self { kind, listeners: Arc::default(), topics: Arc::default(), access: Access::Member }
    }

    pub(super) fn with_access(&self, access: Access) -> Self {
        Self { access, ..self.clone() }
    }

    pub(super) fn join(&self, cluster: ClusterId, node: NodeId, address: &str) -> Arc<dyn Transport> {
        match self.kind {
            Kind::ByteStream | Kind::NoSelfDial => Arc::new(self.listen(cluster, node, address)),
            Kind::SlowSends | Kind::SmallFrames => Arc::new(self.subscribe(cluster, node, address)),
        }
    }

    /// Joins a channel that routes by node ID.
    pub(super) fn join_by_id(&self, cluster: ClusterId, node: NodeId) -> Arc<dyn Transport> {
        let (topic, frames) = mpsc::unbounded_channel();
        self.topics.lock().unwrap().insert(node.to_string(), topic);
        let subscription = Subscription { frames, access: Access::Member };
        let config = channel::Config::new(cluster, node);
        Arc::new(ChannelTransport::start(config, self.clone(), subscription).unwrap())
    }

    fn listen(&self, cluster: ClusterId, node: NodeId, address: &str) -> Endpoint {
        let (listener, streams) = mpsc::channel(16);
        self.listeners.lock().unwrap().insert(address.to_owned(), listener);
        let connector = Dialler { network: self.clone(), own_address: address.to_owned() };
        let acceptor = Listener { streams: streams.into(), address: address.to_owned() };
        let mut config = EndpointConfig::default();
        config.body_max = BODY_MAX;
        config.seed = Some(node.get());
        Endpoint::builder(cluster, node).config(config).start(connector, acceptor).unwrap()
    }

    fn subscribe(&self, cluster: ClusterId, node: NodeId, address: &str) -> ChannelTransport {
        let (topic, frames) = mpsc::unbounded_channel();
        self.topics.lock().unwrap().insert(address.to_owned(), topic);
        let mut config = channel::Config::new(cluster, node);
        config.body_max = BODY_MAX;
        if self.kind == Kind::SmallFrames {
            config.frame_bytes_max = SMALL_FRAME_BYTES;
        }
        let subscription = Subscription { frames, access: Access::Member };
        ChannelTransport::start_at(address, config, self.clone(), subscription).unwrap()
    }
}

struct Dialler {
    network: Network,
    own_address: String,
}

#[async_trait]
impl Connector for Dialler {
    async fn connect(&self, _: NodeId, address: &str) -> io::Result<Stream> {
        if self.network.kind == Kind::NoSelfDial && address == self.own_address {
            return Err(io::Error::other("connecting to ourself is not supported"));
        }
        let listener = self.network.listeners.lock().unwrap().get(address).cloned();
        let listener = listener.ok_or(io::ErrorKind::ConnectionRefused)?;
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        let access = self.network.access;
        let theirs = Stream::new(theirs).restricted(move |_| access);
        listener.send(theirs).await.map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(Stream::new(ours))
    }
}

struct Listener {
    streams: tokio::sync::Mutex<mpsc::Receiver<Stream>>,
    address: String,
}

#[async_trait]
impl Acceptor for Listener {
    async fn accept(&self) -> io::Result<Accepted> {
        let stream = self.streams.lock().await.recv().await.ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Accepted::ready("a pipe", stream))
    }

    fn address(&self) -> String {
        self.address.clone()
    }
}

#[async_trait]
impl Publisher for Network {
    async fn publish(&self, address: &str, frame: Bytes) -> Result<(), Box<dyn Error + Send + Sync>> {
        match self.kind {
            Kind::SlowSends => tokio::time::sleep(ROUND_TRIP).await,
            Kind::SmallFrames if frame.len() > SMALL_FRAME_BYTES => return Err("too large".into()),
            _ => {}
        }
        if let Some(topic) = self.topics.lock().unwrap().get(address) {
            // Like a broker, it drops the frames of a node that has stopped.
            let _ = topic.send(Delivery { frame, access: self.access });
        }
        Ok(())
    }
}

#[async_trait]
impl Sender for Network {
    async fn send(&self, to: NodeId, frame: Bytes) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.publish(&to.to_string(), frame).await
    }
}

struct Delivery {
    frame: Bytes,
    access: Access,
}

struct Subscription {
    frames: mpsc::UnboundedReceiver<Delivery>,
    access: Access,
}

#[async_trait]
impl Receiver for Subscription {
    async fn receive(&mut self) -> Option<Bytes> {
        let delivery = self.frames.recv().await?;
        self.access = delivery.access;
        Some(delivery.frame)
    }

    fn access(&self) -> Access {
        self.access
    }
}
