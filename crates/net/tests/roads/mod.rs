//! Helpers for the tests of connection types: certificates, and an in-memory network for a paused clock.
#![allow(dead_code, unused_imports, reason = "each test uses a part")]

#[cfg(feature = "tls")]
mod certificates;
mod lines;
#[cfg(feature = "tls")]
mod secure;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::{BootId, ClusterId, NodeId};
use quorate_net::{Builder, Endpoint, EndpointConfig};
use quorate_transport::error::Refusal;
use quorate_transport::{
    Body, Handler, Incoming, Message, NodeIdentity, PeerEvent, PeerEvents, ProtocolId, Registration, Status,
    Transport,
};

#[cfg(feature = "tls")]
pub(crate) use self::certificates::{Authority, tls};
pub(crate) use self::lines::{Lines, WithLatency};
#[cfg(feature = "tls")]
pub(crate) use self::secure::{SECURE, Secure};

pub(crate) const PROTOCOL: ProtocolId = ProtocolId::USER;
pub(crate) const ONE: NodeId = NodeId::new(1);
pub(crate) const TWO: NodeId = NodeId::new(2);
pub(crate) const CLUSTER: ClusterId = ClusterId::new(1);

/// Short backoffs and a fixed seed. After a refusal, the next attempt is an hour later unless something
/// changes.
pub(crate) fn config() -> EndpointConfig {
    let mut config = EndpointConfig::default();
    config.backoff_min = Duration::from_millis(1);
    config.backoff_max = Duration::from_millis(20);
    config.refused_retry = Duration::from_secs(3600);
    config.seed = Some(7);
    config
}

/// The same for real time, with limits that no busy machine reaches.
pub(crate) fn patient() -> EndpointConfig {
    let mut config = config();
    config.handshake_timeout = Duration::from_secs(60);
    config.silence_max = Duration::from_secs(60);
    config.shutdown_max = Duration::from_secs(60);
    config
}

pub(crate) fn builder(node: NodeId) -> Builder {
    builder_with(node, patient())
}

pub(crate) fn builder_with(node: NodeId, config: EndpointConfig) -> Builder {
    Endpoint::builder(CLUSTER, node).boot(BootId::new(node.get())).config(config)
}

/// Awaits a future, with a timeout.
pub(crate) async fn soon<T>(coming: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), coming).await.expect("it comes within a minute")
}

pub(crate) async fn refusal(events: &mut PeerEvents) -> Refusal {
    loop {
        match soon(events.next()).await.expect("the endpoint lives") {
            PeerEvent::Refused { why, .. } => return why,
            _ => continue,
        }
    }
}

/// Echoes calls and counts messages. It never answers `stick`.
#[derive(Default)]
pub(crate) struct Echo {
    pub(crate) calls: AtomicUsize,
    messages: std::sync::Mutex<Vec<u64>>,
}

impl Echo {
    pub(crate) fn register(endpoint: &Endpoint) -> (Arc<Self>, Registration) {
        let echo = Arc::new(Self::default());
        let registration = endpoint.register(PROTOCOL, echo.clone()).expect("it is the only handler");
        (echo, registration)
    }

    /// The numbers received in one-way messages.
    pub(crate) fn messages(&self) -> Vec<u64> {
        self.messages.lock().expect("no panic").clone()
    }

    pub(crate) fn count(&self) -> usize {
        self.calls.load(SeqCst)
    }
}

#[async_trait]
impl Handler for Echo {
    fn on_message(&self, _: NodeIdentity, message: Incoming) {
        let number = message.body[..].try_into().map_or(u64::MAX, u64::from_le_bytes);
        self.messages.lock().expect("no panic").push(number);
    }

    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        self.calls.fetch_add(1, SeqCst);
        if &call.body[..] == b"stick" {
            std::future::pending::<()>().await;
        }
        Ok(call.body.into())
    }
}

/// Retries a call until the connection is established and the call is answered.
pub(crate) async fn echoed(from: &Endpoint, to: NodeId, body: &'static str) {
    let answered = async {
        loop {
            match from.call(to, Message::new(PROTOCOL, body)).await {
                Ok(answer) => return assert_eq!(answer, body),
                Err(_) => tokio::time::sleep(Duration::from_millis(1)).await,
            }
        }
    };
    soon(answered).await;
}

/// Dials node 2 directly, and checks that the stream and the peer's hello both offer integrity protection.
pub(crate) async fn assert_sealed(connector: impl quorate_net::connection::Connector, two: &Endpoint) {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut stream = soon(connector.connect(TWO, two.local_addr())).await.expect("two listens");
    assert!(stream.is_sealed());
    let mut frame = [0; 32 + 64];
    (frame[0], frame[8]) = (64, 1);
    frame[32..39].copy_from_slice(b"quorate");
    for (at, over) in [(4, 32..96), (28, 0..28)] {
        let crc = crc32c::crc32c(&frame[over]);
        frame[at..at + 4].copy_from_slice(&crc.to_le_bytes());
    }
    stream.write_all(&frame).await.expect("two reads");
    stream.flush().await.expect("two reads");
    soon(stream.read_exact(&mut frame)).await.expect("two answers");
    assert_eq!(frame[32 + 15], 1);
}
