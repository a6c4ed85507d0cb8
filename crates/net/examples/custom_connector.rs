//! A custom connection type: in-memory pipes between the nodes of one process.
//!
//! `cargo run -p quorate-net --example custom_connector`

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use quorate_net::connection::{Accepted, Acceptor, Connector, Stream};
use quorate_net::{ClusterId, Endpoint, NodeId};
use quorate_transport::{Body, Handler, Incoming, Message, NodeIdentity, ProtocolId, Status, Transport};
use tokio::io::duplex;
use tokio::sync::mpsc;

/// The listeners by address. Clones share the table.
#[derive(Clone, Default)]
struct Pipes(Arc<Mutex<BTreeMap<String, mpsc::Sender<Stream>>>>);

struct PipeAcceptor {
    arriving: tokio::sync::Mutex<mpsc::Receiver<Stream>>,
    address: String,
}

impl Pipes {
    fn listen(&self, address: &str) -> PipeAcceptor {
        // The accept backlog. `connect` waits while it is full.
        let (streams, arriving) = mpsc::channel(16);
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(address.to_owned(), streams);
        PipeAcceptor { arriving: tokio::sync::Mutex::new(arriving), address: address.to_owned() }
    }
}

#[async_trait]
impl Connector for Pipes {
    async fn connect(&self, _: NodeId, address: &str) -> io::Result<Stream> {
        let listener = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(address).cloned();
        let listener = listener.ok_or(io::ErrorKind::ConnectionRefused)?;
        let (mine, theirs) = duplex(64 << 10);
        listener.send(Stream::new(theirs)).await.map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(Stream::new(mine))
    }
}

#[async_trait]
impl Acceptor for PipeAcceptor {
    async fn accept(&self) -> io::Result<Accepted> {
        match self.arriving.lock().await.recv().await {
            Some(stream) => Ok(Accepted::ready("a pipe", stream)),
            // No connector is left. An error would make the endpoint log and retry.
            None => std::future::pending().await,
        }
    }

    fn address(&self) -> String {
        self.address.clone()
    }
}

struct Greeter;

#[async_trait]
impl Handler for Greeter {
    async fn on_call(&self, from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        Ok(format!("hello through a pipe, node {}: received {} bytes", from.node, call.body.len()).into())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (pipes, greet) = (Pipes::default(), ProtocolId::USER);
    let builder = |node| Endpoint::builder(ClusterId::new(1), NodeId::new(node));
    let two = builder(2).start(pipes.clone(), pipes.listen("two"))?;
    let _greeting = two.register(greet, Arc::new(Greeter))?;
    let one = builder(1).peer(NodeId::new(2), "two").start(pipes.clone(), pipes.listen("one"))?;
    // The endpoint adds framing, lanes, deadlines and reconnection.
    let answer = one.call(NodeId::new(2), Message::new(greet, vec![0; 1 << 20])).await?;
    println!("{}", String::from_utf8_lossy(&answer));
    one.shutdown().await;
    two.shutdown().await;
    Ok(())
}
