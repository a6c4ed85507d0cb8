//! A complete transport over an in-process message broker, checked by the conformance kit. It implements the
//! trait directly, with `Registry` and `Letter`. Between processes, use the `channel` module.
//!
//! `cargo run -p quorate-transport --example custom_transport --features conformance`

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use quorate_transport::backend::{BODY_MAX_LEAST, BootId, Letter, Registry};
use quorate_transport::error::RegisterError;
use quorate_transport::{
    CallError, ClusterId, Handler, Lane, Message, NodeId, NodeIdentity, ProtocolId, Registration, SendError,
    Transport, conformance,
};
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;

const CALLS_MAX: usize = 64;
const QUEUE_MESSAGES: usize = 256;
const QUEUE_BYTES: usize = 8 << 20;

/// The sender, the envelope, and its share of the queue's byte limit.
type Queued = (NodeIdentity, Letter, OwnedSemaphorePermit);
type Queue = (mpsc::Sender<Queued>, Arc<Semaphore>);
/// One queue per node and lane. A stopped node keeps its entry, with closed queues.
type Broker = Arc<Mutex<BTreeMap<NodeId, [Queue; 3]>>>;

struct BrokerTransport {
    local: NodeIdentity,
    broker: Broker,
    registry: Registry,
    _receivers: JoinSet<()>,
}

impl BrokerTransport {
    fn start(broker: &Broker, local: NodeIdentity) -> Self {
        let (registry, mut receivers) = (Registry::new(CALLS_MAX), JoinSet::new());
        // New queues keep the previous incarnation's messages from reaching this one.
        let queues = Lane::ALL.map(|_| {
            let (sender, receiver) = mpsc::channel(QUEUE_MESSAGES);
            receivers.spawn(receive(receiver, registry.clone()));
            (sender, Arc::new(Semaphore::new(QUEUE_BYTES)))
        });
        broker.lock().unwrap_or_else(PoisonError::into_inner).insert(local.node, queues);
        Self { local, broker: broker.clone(), registry, _receivers: receivers }
    }

    fn publish(&self, to: NodeId, letter: Letter) -> Result<(), SendError> {
        let (len, max) = (letter.message().body.len(), self.body_max());
        if len > max {
            return Err(SendError::TooLarge { message: letter.into_message(), max });
        }
        let nodes = self.broker.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(queues) = nodes.get(&to).filter(|_| to != self.local.node) else {
            return Err(SendError::UnknownPeer(letter.into_message()));
        };
        let (sender, free_bytes) = &queues[letter.message().lane.index()];
        let Ok(permit) = free_bytes.clone().try_acquire_many_owned(len as u32) else {
            return Err(SendError::Full(letter.into_message()));
        };
        sender.try_send((self.local, letter, permit)).map_err(|error| match error {
            TrySendError::Full((_, letter, _)) => SendError::Full(letter.into_message()),
            TrySendError::Closed((_, letter, _)) => SendError::Disconnected(letter.into_message()),
        })
    }
}

/// Dispatches one queue in order. Aborting this task also aborts its calls.
async fn receive(mut queue: mpsc::Receiver<Queued>, registry: Registry) {
    let mut calls = JoinSet::new();
    while let Some((from, letter, _permit)) = queue.recv().await {
        if let Some(call) = letter.open(from, &registry, BODY_MAX_LEAST) {
            calls.spawn(async move { call.await.send() });
        }
        while calls.try_join_next().is_some() {}
    }
}

#[async_trait::async_trait]
impl Transport for BrokerTransport {
    fn local(&self) -> &NodeIdentity {
        &self.local
    }
    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        self.publish(to, Letter::one_way(message))
    }
    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        let (letter, reply) = Letter::request(message)?;
        self.publish(to, letter)?;
        reply.wait().await
    }
    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        self.registry.register(protocol, handler)
    }
    fn registry(&self) -> Option<&Registry> {
        Some(&self.registry)
    }
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() {
    let report = conformance::run(|count| async move {
        let (broker, mut boots) = (Broker::default(), 0);
        let start = move |index| {
            boots += 1;
            let local =
                NodeIdentity::new(ClusterId::new(1), NodeId::new(index as u64 + 1), BootId::new(boots));
            Arc::new(BrokerTransport::start(&broker, local)) as Arc<dyn Transport>
        };
        conformance::Members::start(count, start).with_calls_max(CALLS_MAX).with_lanes_together()
    })
    .await;
    print!("{report}");
    report.assert_kept();
}
