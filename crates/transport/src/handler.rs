//! The receiving side of a protocol.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

use crate::{Access, Body, Lane, NodeIdentity, ProtocolId, Status, StatusCode};

/// Receives the messages and calls of one protocol.
///
/// Implement either method or both. A panic affects only the message being handled, and its caller receives
/// [`StatusCode::Failed`].
///
/// ```
/// use quorate_transport::{Handler, Incoming, NodeIdentity};
/// use tokio::sync::mpsc;
///
/// /// Passes one-way messages to another task.
/// struct Inbox(mpsc::Sender<Incoming>);
///
/// impl Handler for Inbox {
///     fn on_message(&self, _from: NodeIdentity, message: Incoming) {
///         // Drop the message if the task is behind. Blocking would stall the connection.
///         let _ = self.0.try_send(message);
///     }
/// }
/// ```
#[doc(alias = "service")]
#[async_trait]
pub trait Handler: Send + Sync + 'static {
    /// Handles a one-way message. The default drops it.
    ///
    /// Runs on the connection's read task, in send order per peer and lane, and must not block. Pass longer
    /// work to a bounded queue and drop the message if that is full.
    fn on_message(&self, from: NodeIdentity, message: Incoming) {
        let _ = (from, message);
    }

    /// Handles a request and returns the response. The default returns [`StatusCode::Unsupported`].
    ///
    /// The first poll may run on the connection's read task to avoid a spawn, so it must not block.
    ///
    /// # Cancel safety
    ///
    /// The future can be dropped at any `.await`: on cancellation, at the deadline or on connection loss.
    /// Move work that must complete to another task.
    ///
    /// # Errors
    ///
    /// The [`Status`] reaches the caller unchanged. Return [`StatusCode::Failed`] if the request may have
    /// taken effect; the other codes tell the caller that it did not.
    async fn on_call(&self, from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let _ = from;
        Err(Status::new(
            StatusCode::Unsupported,
            format!("protocol {} accepts only one-way messages; use `try_send`", call.protocol),
        ))
    }

    /// Whether senders below [`Access::Member`] reach this handler, which must then check
    /// [`Incoming::access`]. By default, their messages are dropped and their calls are rejected. A wrapper
    /// must forward it.
    fn accepts_clients(&self) -> bool {
        false
    }

    /// Whether a call that waits gets a task of its own. The default is `true`.
    ///
    /// With `false`, a transport may poll the future of [`on_call`](Self::on_call) on the task that serves
    /// the connection, which costs less. That future must then never block or compute for long. A wrapper
    /// should forward this method.
    fn needs_task(&self) -> bool {
        true
    }
}

/// A received message or request.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Incoming {
    /// The destination protocol.
    pub protocol: ProtocolId,
    /// The instance of the protocol.
    pub channel: u64,
    /// The lane that carried the message.
    pub lane: Lane,
    /// The time remaining on arrival, or `None` if there is no deadline.
    pub deadline: Option<Duration>,
    /// The body. It may keep a larger read buffer alive, so copy small values that you keep for long.
    pub body: Bytes,
    /// What the sender may do.
    pub access: Access,
}

impl Incoming {
    /// Creates a message from a member, on channel 0 and the normal lane, without a deadline.
    pub const fn new(protocol: ProtocolId, body: Bytes) -> Self {
        Self { protocol, channel: 0, lane: Lane::Normal, deadline: None, body, access: Access::Member }
    }
}

impl From<crate::Message> for Incoming {
    /// Joins the body's chunks and leaves the deadline unchanged.
    fn from(message: crate::Message) -> Self {
        let crate::Message { protocol, channel, lane, deadline, body } = message;
        Self { protocol, channel, lane, deadline, body: body.into_bytes(), access: Access::Member }
    }
}
