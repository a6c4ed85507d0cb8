//! The transports: an endpoint, or a channel whose frames travel over plain sockets.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use quorate::core::{ClusterId, NodeId};
use quorate::net::Endpoint;
use quorate::transport::Transport;
use quorate::transport::channel::{ChannelTransport, Config, Publisher, Receiver, Sender};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use crate::Result;
use crate::protocol::{CLUSTER_NAME, Network, Settings};

/// Starts the transport of a node with a fixed ID. It knows no peers yet, unless it is a channel.
pub(crate) async fn start(settings: &Settings) -> Result<Arc<dyn Transport>> {
    let cluster = ClusterId::from_name(CLUSTER_NAME)?;
    let node = NodeId::new(settings.id.ok_or("the node needs an ID")?);
    if settings.network == Network::Tcp {
        return Ok(Arc::new(Endpoint::builder(cluster, node).bind(&settings.address).await?));
    }
    let addresses: BTreeMap<_, _> = (1..).map(NodeId::new).zip(settings.nodes.clone()).collect();
    let mut config = channel_config(cluster, node);
    config.peers = addresses.keys().copied().collect();
    let sender = ById { addresses, sockets: Sockets::default() };
    Ok(Arc::new(ChannelTransport::start(config, sender, listen(&settings.address).await?)?))
}

/// Starts a channel that routes by address.
pub(crate) async fn channel_at(
    address: &str,
    cluster: ClusterId,
    node: NodeId,
) -> Result<Arc<dyn Transport>> {
    let config = channel_config(cluster, node);
    Ok(Arc::new(ChannelTransport::start_at(address, config, Sockets::default(), listen(address).await?)?))
}

fn channel_config(cluster: ClusterId, node: NodeId) -> Config {
    let mut config = Config::new(cluster, node);
    // The longest values then travel in fragments.
    config.frame_bytes_max = 4096;
    config
}

/// The idle connection to each address.
#[derive(Default)]
struct Sockets(Mutex<BTreeMap<String, TcpStream>>);

#[async_trait]
impl Publisher for Sockets {
    async fn publish(&self, address: &str, frame: Bytes) -> Result {
        // A send that fails or is cancelled drops its connection, which may hold half a frame.
        let idle = self.0.lock().expect("no holder panics").remove(address);
        let mut stream = match idle {
            Some(stream) => stream,
            None => {
                let stream = TcpStream::connect(address).await?;
                stream.set_nodelay(true)?;
                stream
            }
        };
        let length = u32::try_from(frame.len())?.to_be_bytes();
        stream.write_all(&[&length, &frame[..]].concat()).await?;
        self.0.lock().expect("no holder panics").insert(address.to_owned(), stream);
        Ok(())
    }
}

struct ById {
    addresses: BTreeMap<NodeId, String>,
    sockets: Sockets,
}

#[async_trait]
impl Sender for ById {
    async fn send(&self, to: NodeId, frame: Bytes) -> Result {
        self.sockets.publish(self.addresses.get(&to).ok_or("no such node")?, frame).await
    }
}

struct Inbox(mpsc::Receiver<Bytes>);

#[async_trait]
impl Receiver for Inbox {
    async fn receive(&mut self) -> Option<Bytes> {
        self.0.recv().await
    }
}

async fn listen(address: &str) -> Result<Inbox> {
    let listener = TcpListener::bind(address).await?;
    let (frames, inbox) = mpsc::channel(256);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(forward_frames(stream, frames.clone()));
        }
    });
    Ok(Inbox(inbox))
}

async fn forward_frames(mut stream: TcpStream, frames: mpsc::Sender<Bytes>) -> Result {
    loop {
        let mut frame = vec![0; stream.read_u32().await? as usize];
        stream.read_exact(&mut frame).await?;
        frames.send(frame.into()).await?;
    }
}
