//! Connects a protocol to a [`Transport`]: registration, decoding and sending.

use std::fmt::{self, Display};
use std::future::Ready;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use quorate_core::{Core, NodeId};
use quorate_transport::error::RegisterError;
use quorate_transport::{
    Body, Handler, Incoming, Message, NodeIdentity, ProtocolId, Registration, SendError, Status, StatusCode,
    Transport,
};
use tokio::sync::watch;

use crate::{Host, Inbox};

/// One protocol on a transport. It receives until it is dropped.
///
/// The callbacks run on the transport's tasks and must not block. The transport owns them, so they must not
/// own the transport. A callback's error means that the body cannot be decoded. Such input, and each
/// oversized message, is counted and logged whenever the count reaches a power of two, so that a peer cannot
/// flood the log.
///
/// Each constructor fails if the transport is shut down, or if the protocol is already registered.
pub struct Network {
    transport: Arc<dyn Transport>,
    protocol: ProtocolId,
    undecodable: Arc<Counter>,
    oversized: Counter,
    /// Dropped before the registration, so that unregistering does not look like a shutdown.
    is_closed: Arc<watch::Sender<bool>>,
    _registration: Registration,
}

impl Network {
    /// Decodes each one-way message and [delivers](Inbox::deliver) it. A full inbox loses it, as the network
    /// may. The network is [attached](Self::attach) to the inbox.
    pub fn to_inbox<H: Host, E: Display>(
        transport: Arc<dyn Transport>,
        protocol: ProtocolId,
        inbox: &Inbox<H>,
        decode: impl Fn(NodeIdentity, Incoming) -> Result<<H::Core as Core>::Input, E> + Send + Sync + 'static,
    ) -> Result<Self, RegisterError> {
        let receiver = inbox.clone();
        Self::receive(transport, protocol, move |from, message| {
            let bytes = message.body.len() + MESSAGE_OVERHEAD_BYTES;
            decode(from, message).map(|input| _ = receiver.deliver(input, bytes))
        })
        .inspect(|network| network.attach(inbox))
    }

    /// Passes each one-way message to `on_message`. Calls fail with [`StatusCode::Unsupported`].
    pub fn receive<E: Display>(
        transport: Arc<dyn Transport>,
        protocol: ProtocolId,
        on_message: impl Fn(NodeIdentity, Incoming) -> Result<(), E> + Send + Sync + 'static,
    ) -> Result<Self, RegisterError> {
        Self::serve(transport, protocol, on_message, move |_, _| Ok(unsupported(protocol)))
    }

    /// Passes one-way messages to `on_message`, and calls to `on_call`.
    ///
    /// `on_call` decodes the request and returns the future of the response. If it fails, the caller gets
    /// [`StatusCode::Rejected`] with the error's text.
    pub fn serve<E: Display, F: Future<Output = Result<Body, Status>> + Send>(
        transport: Arc<dyn Transport>,
        protocol: ProtocolId,
        on_message: impl Fn(NodeIdentity, Incoming) -> Result<(), E> + Send + Sync + 'static,
        on_call: impl Fn(NodeIdentity, Incoming) -> Result<F, E> + Send + Sync + 'static,
    ) -> Result<Self, RegisterError> {
        Self::register(transport, protocol, Serving::MEMBERS, on_message, on_call)
    }

    /// Like [`serve`](Self::serve), also for senders with a client's credential. Both callbacks must check
    /// [`Incoming::access`].
    pub fn serve_clients<E: Display, F: Future<Output = Result<Body, Status>> + Send>(
        transport: Arc<dyn Transport>,
        protocol: ProtocolId,
        on_message: impl Fn(NodeIdentity, Incoming) -> Result<(), E> + Send + Sync + 'static,
        on_call: impl Fn(NodeIdentity, Incoming) -> Result<F, E> + Send + Sync + 'static,
    ) -> Result<Self, RegisterError> {
        Self::register(
            transport,
            protocol,
            Serving { accepts_clients: true, ..Serving::MEMBERS },
            on_message,
            on_call,
        )
    }

    /// Like [`serve_clients`](Self::serve_clients), for futures that never block, and so
    /// [need no task](Handler::needs_task).
    pub fn serve_clients_without_tasks<E: Display, F: Future<Output = Result<Body, Status>> + Send>(
        transport: Arc<dyn Transport>,
        protocol: ProtocolId,
        on_message: impl Fn(NodeIdentity, Incoming) -> Result<(), E> + Send + Sync + 'static,
        on_call: impl Fn(NodeIdentity, Incoming) -> Result<F, E> + Send + Sync + 'static,
    ) -> Result<Self, RegisterError> {
        Self::register(
            transport,
            protocol,
            Serving { accepts_clients: true, needs_task: false },
            on_message,
            on_call,
        )
    }

    fn register<E: Display, F: Future<Output = Result<Body, Status>> + Send>(
        transport: Arc<dyn Transport>,
        protocol: ProtocolId,
        serving: Serving,
        on_message: impl Fn(NodeIdentity, Incoming) -> Result<(), E> + Send + Sync + 'static,
        on_call: impl Fn(NodeIdentity, Incoming) -> Result<F, E> + Send + Sync + 'static,
    ) -> Result<Self, RegisterError> {
        let undecodable = Arc::<Counter>::default();
        let is_closed = Arc::new(watch::Sender::new(false));
        let receiver = Receiver {
            protocol,
            serving,
            on_message,
            on_call,
            undecodable: Arc::clone(&undecodable),
            is_closed: Arc::downgrade(&is_closed),
        };
        let registration = transport.register(protocol, Arc::new(receiver))?;
        Ok(Self {
            transport,
            protocol,
            undecodable,
            oversized: Counter::default(),
            is_closed,
            _registration: registration,
        })
    }

    /// Makes the [`health`](crate::Driver::health) of this inbox's driver fail, and its handle stop, once the
    /// transport has shut down. It replaces any network that was attached before.
    ///
    /// The shutdown is noticed when the transport drops its handlers, or else at the next
    /// [`send`](Self::send).
    pub fn attach<H: Host>(&self, inbox: &Inbox<H>) {
        inbox.follow_transport(self.is_closed.subscribe());
    }

    /// Whether the transport has been [noticed](Self::attach) to have shut down.
    pub fn is_closed(&self) -> bool {
        *self.is_closed.borrow()
    }

    /// Creates a message of this protocol.
    pub fn message(&self, body: impl Into<Body>) -> Message {
        Message::new(self.protocol, body)
    }

    /// Queues a one-way message without waiting. A protocol that resends may ignore the error.
    ///
    /// # Errors
    ///
    /// As for [`Transport::try_send`].
    pub fn send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        self.transport.try_send(to, message).inspect_err(|error| {
            if let SendError::Closed(_) = error {
                set_closed(&self.is_closed);
            }
            let SendError::TooLarge { message, max } = error else { return };
            if let Some(total) = self.oversized.count() {
                tracing::error!(
                    protocol = %self.protocol, peer = %to, bytes = message.body.len(), max, total,
                    "dropped an oversized message; raise the transport's `body_max`"
                );
            }
        })
    }

    /// The transport, for calls and addresses.
    pub fn transport(&self) -> &Arc<dyn Transport> {
        &self.transport
    }

    /// The number of received messages and calls that could not be decoded.
    pub fn undecodable(&self) -> u64 {
        self.undecodable.0.load(Ordering::Relaxed)
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Network")
            .field("local", self.transport.local())
            .field("protocol", &self.protocol)
            .finish_non_exhaustive()
    }
}

/// A handler's answers to the methods of the same names.
#[derive(Clone, Copy)]
struct Serving {
    accepts_clients: bool,
    needs_task: bool,
}

impl Serving {
    const MEMBERS: Self = Self { accepts_clients: false, needs_task: true };
}

struct Receiver<M, C> {
    protocol: ProtocolId,
    serving: Serving,
    on_message: M,
    on_call: C,
    undecodable: Arc<Counter>,
    is_closed: Weak<watch::Sender<bool>>,
}

/// A transport drops a handler that is still registered only when it shuts down.
impl<M, C> Drop for Receiver<M, C> {
    fn drop(&mut self) {
        if let Some(is_closed) = self.is_closed.upgrade() {
            set_closed(&is_closed);
        }
    }
}

impl<M, C> Receiver<M, C> {
    fn report(&self, peer: NodeId, error: &dyn Display) {
        if let Some(total) = self.undecodable.count() {
            tracing::warn!(
                protocol = %self.protocol, %peer, %error, total,
                "dropped a message that cannot be decoded; check the peer's version and protocol ID"
            );
        }
    }
}

#[async_trait]
impl<M, C, E, F> Handler for Receiver<M, C>
where
    M: Fn(NodeIdentity, Incoming) -> Result<(), E> + Send + Sync + 'static,
    C: Fn(NodeIdentity, Incoming) -> Result<F, E> + Send + Sync + 'static,
    E: Display,
    F: Future<Output = Result<Body, Status>> + Send,
{
    fn accepts_clients(&self) -> bool {
        self.serving.accepts_clients
    }

    fn needs_task(&self) -> bool {
        self.serving.needs_task
    }

    fn on_message(&self, from: NodeIdentity, message: Incoming) {
        if let Err(error) = (self.on_message)(from, message) {
            self.report(from.node, &error);
        }
    }

    async fn on_call(&self, from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let response = (self.on_call)(from, call).map_err(|error| {
            self.report(from.node, &error);
            Status::new(StatusCode::Rejected, error.to_string())
        })?;
        response.await
    }
}

#[derive(Default)]
struct Counter(AtomicU64);

impl Counter {
    /// Adds one, and returns the total if it should be logged.
    fn count(&self) -> Option<u64> {
        Some(self.0.fetch_add(1, Ordering::Relaxed) + 1).filter(|total| total.is_power_of_two())
    }
}

fn set_closed(is_closed: &watch::Sender<bool>) {
    is_closed.send_if_modified(|is_closed| !std::mem::replace(is_closed, true));
}

fn unsupported(protocol: ProtocolId) -> Ready<Result<Body, Status>> {
    let text = format!("protocol {protocol} accepts only one-way messages; use `try_send`");
    std::future::ready(Err(Status::new(StatusCode::Unsupported, text)))
}

/// What a queued message counts for beyond its body.
const MESSAGE_OVERHEAD_BYTES: usize = 128;
