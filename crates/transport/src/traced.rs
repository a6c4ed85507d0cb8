//! A transport wrapper that records `tracing` spans and events.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::NodeId;
use tracing::{Instrument, Span, debug, debug_span, field, trace};

use crate::error::RegisterError;
use crate::{
    Body, CallError, Handler, Incoming, Message, NodeIdentity, ProtocolId, Registration, SendError, Status,
    Transport,
};

/// Adds `tracing` spans and events to any [`Transport`].
///
/// ```
/// use std::sync::Arc;
/// use quorate_transport::telemetry::Traced;
/// use quorate_transport::{ClusterId, MemoryNetwork, NodeId, Transport};
///
/// # tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(async {
/// let network = MemoryNetwork::new(ClusterId::new(1));
/// let transport: Arc<dyn Transport> =
///     Arc::new(Traced::new(Arc::new(network.join(NodeId::new(1)))));
/// # drop(transport);
/// # Ok::<_, Box<dyn std::error::Error>>(()) })?; Ok::<_, Box<dyn std::error::Error>>(())
/// ```
///
/// | Name | Kind | Level | Covers | Extra fields |
/// |---|---|---|---|---|
/// | `call` | span | debug | An outgoing call | `outcome` |
/// | `answer` | span | debug | [`Handler::on_call`] | `boot`, `outcome` |
/// | `message` | span | trace | [`Handler::on_message`] | `boot` |
/// | `sent` | event | trace | A queued one-way message | |
/// | `refused` | event | debug | A failed `try_send` | `error` |
///
/// All have the target `quorate_transport` and the fields `node`, `peer`, `protocol`, `channel`, `lane` and
/// `bytes`. Bodies are not recorded. Trace context is not propagated between nodes.
#[doc(alias = "tracing")]
pub struct Traced {
    inner: Arc<dyn Transport>,
}

impl Traced {
    /// Wraps `inner`.
    pub fn new(inner: Arc<dyn Transport>) -> Self {
        Self { inner }
    }
}

#[async_trait]
impl Transport for Traced {
    fn wrapped(&self) -> Option<&dyn Transport> {
        Some(&*self.inner)
    }

    fn local(&self) -> &NodeIdentity {
        self.inner.local()
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        let protocol = message.protocol;
        let channel = message.channel;
        let lane = message.lane;
        let bytes = message.body.len();
        let sent = self.inner.try_send(to, message);
        let node = self.inner.local().node;
        match &sent {
            Ok(()) => trace!(
                target: "quorate_transport", %node, peer = %to, %protocol, channel, ?lane, bytes, "sent"
            ),
            Err(error) => debug!(
                target: "quorate_transport", %node, peer = %to, %protocol, channel, ?lane, bytes, %error, "refused"
            ),
        }
        sent
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        let span = debug_span!(
            target: "quorate_transport", "call", node = %self.inner.local().node, peer = %to,
            protocol = %message.protocol, channel = message.channel, lane = ?message.lane,
            bytes = message.body.len(), outcome = field::Empty,
        );
        let ended = self.inner.call(to, message).instrument(span.clone()).await;
        match &ended {
            Ok(_) => span.record("outcome", "answered"),
            Err(error) => span.record("outcome", field::display(error)),
        };
        ended
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        let node = self.inner.local().node;
        self.inner.register(protocol, Arc::new(TracedHandler { node, handler }))
    }
}

impl fmt::Debug for Traced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Traced").field("local", self.inner.local()).finish_non_exhaustive()
    }
}

struct TracedHandler {
    node: NodeId,
    handler: Arc<dyn Handler>,
}

#[async_trait]
impl Handler for TracedHandler {
    fn accepts_clients(&self) -> bool {
        self.handler.accepts_clients()
    }

    fn needs_task(&self) -> bool {
        self.handler.needs_task()
    }

    fn on_message(&self, from: NodeIdentity, message: Incoming) {
        let span = tracing::trace_span!(
            target: "quorate_transport", "message", node = %self.node, peer = %from.node, boot = %from.boot,
            protocol = %message.protocol, channel = message.channel, lane = ?message.lane,
            bytes = message.body.len(),
        );
        span.in_scope(|| self.handler.on_message(from, message));
    }

    async fn on_call(&self, from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let span: Span = debug_span!(
            target: "quorate_transport", "answer", node = %self.node, peer = %from.node, boot = %from.boot,
            protocol = %call.protocol, channel = call.channel, lane = ?call.lane, bytes = call.body.len(),
            outcome = field::Empty,
        );
        let answer = self.handler.on_call(from, call).instrument(span.clone()).await;
        match &answer {
            Ok(_) => span.record("outcome", "answered"),
            Err(status) => span.record("outcome", field::display(status)),
        };
        answer
    }
}
