//! The handshake and failure detection for one peer.
//!
//! A connection is a pair of [`End`]s. A node accepts the peer's end only from a frame that names its own
//! current end, and takes a new epoch whenever it drops a connection. No frame of an old connection is
//! therefore accepted again.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_core::NodeId;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Config;
use super::connection::{Arrival, Connection, Remote, Reply, Task};
use super::frame::{End, Fragment, Frame, Header};
use super::retries::Retries;
use crate::error::Reason;
use crate::events::PeerEventSender;
use crate::{Access, Message, NodeIdentity, PeerEvent, SendError};

/// What the peers of a node share.
pub(super) struct Context {
    pub(super) local: NodeIdentity,
    pub(super) config: Config,
    pub(super) events: PeerEventSender,
    pub(super) numbers: AtomicU64,
}

impl Context {
    /// A new epoch, call ID or queue ticket. It is never zero.
    pub(super) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed) + 1
    }
}

/// How long a peer stays in the table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kept {
    WhileReachable,
    Always,
}

/// What the channel says about the sender of a frame.
pub(super) struct Origin {
    pub(super) access: Access,
    /// The return address, on a channel that routes by address.
    pub(super) reply_to: Option<Arc<str>>,
}

pub(super) struct Outgoing {
    pub(super) frame: Frame,
    pub(super) address: Arc<str>,
}

pub(super) struct Peer {
    pub(super) connection: Connection,
    pub(super) kept: Kept,
    /// The level of all frames that this peer accepts.
    pub(super) access: Access,
    /// Why the latest failed send has failed, or why the peer was refused.
    pub(super) last_error: Option<String>,
    /// Wakes the writer.
    pub(super) wake: Arc<Notify>,
    context: Arc<Context>,
    node: NodeId,
    /// The address with which the peer was added. A channel that routes by ID ignores it.
    address: Arc<str>,
    /// The return address of the peer's latest frame. It counts until the connection ends, because the peer
    /// may have moved.
    reply_to: Option<Arc<str>>,
    local: End,
    /// Ticks since the last frame of the connection, or since the handshake began.
    silence: u32,
    /// The end to ping next.
    ping: Option<End>,
    /// Set from a broken connection or a failed send until the peer has acknowledged data on a new
    /// connection. A channel that carries only handshakes therefore does not restart the backoff.
    retries: Option<Retries>,
    owes_pong: bool,
    /// Whether the peer waits for the confirmation of its probe.
    owes_confirmation: bool,
    _writer: Task,
}

impl Peer {
    pub(super) fn new(
        context: Arc<Context>,
        node: NodeId,
        address: Arc<str>,
        access: Access,
        wake: Arc<Notify>,
        writer: Task,
    ) -> Self {
        let local = End { node: context.local.node, boot: context.local.boot, epoch: context.next_number() };
        Self {
            connection: Connection::default(),
            kept: Kept::WhileReachable,
            access,
            last_error: None,
            wake,
            context,
            node,
            address,
            reply_to: None,
            local,
            silence: 0,
            ping: Some(End { node, ..End::default() }),
            retries: None,
            owes_pong: false,
            owes_confirmation: false,
            _writer: writer,
        }
    }

    /// Where the next frame goes.
    pub(super) fn address(&self) -> Arc<str> {
        self.reply_to.as_ref().unwrap_or(&self.address).clone()
    }

    /// A working connection stays where it is.
    pub(super) fn set_address(&mut self, address: &str) {
        if *self.address == *address {
            return;
        }
        self.address = address.into();
        if self.connection.remote.is_none() {
            self.reply_to = None;
        }
    }

    pub(super) fn epoch(&self) -> u64 {
        self.local.epoch
    }

    /// Whether sends fail until a handshake succeeds.
    pub(super) fn is_lost(&self) -> bool {
        self.silence >= TICKS_PER_TIMEOUT
    }

    /// Queues a message or request and returns its ticket.
    pub(super) fn send(&mut self, message: Message, reply: Option<Reply>) -> Result<u64, SendError> {
        if self.is_lost() {
            return Err(SendError::Disconnected(message));
        }
        let ticket = self.context.next_number();
        self.connection.push(ticket, message, reply, &self.context.config)?;
        self.wake.notify_one();
        Ok(ticket)
    }

    pub(super) fn cancel(&mut self, call: u64) -> Option<bool> {
        let was_sent = self.connection.cancel(call)?;
        self.wake.notify_one();
        Some(was_sent)
    }

    /// Sends a heartbeat. Counting ticks instead of time keeps a local pause from looking like a silent peer.
    pub(super) fn tick(&mut self) {
        if !self.is_lost() {
            self.silence += 1;
            if self.is_lost() {
                self.lose(Reason::Disconnected);
            }
        }
        self.ping.get_or_insert(self.remote());
        self.wake.notify_one();
    }

    /// Drops the connection, and refuses messages until there is a new one.
    pub(super) fn lose(&mut self, why: Reason) {
        if let Some(remote) = self.connection.remote {
            self.emit(PeerEvent::Down { peer: self.identity(remote.end), why });
        }
        std::mem::take(&mut self.connection).close(why);
        self.local.epoch = self.context.next_number();
        self.silence = TICKS_PER_TIMEOUT;
        self.reply_to = None;
        self.ping = None;
        self.owes_pong = false;
        self.owes_confirmation = false;
    }

    /// After the first failure, new messages wait for a handshake that starts at once. After a further one,
    /// they are refused.
    pub(super) fn record_failed_send(&mut self, error: String) {
        self.last_error = Some(error);
        if self.retries.is_none() && !self.is_lost() {
            self.reconnect(Reason::Disconnected);
        } else {
            self.lose(Reason::Disconnected);
            self.start_retries();
        }
    }

    /// When the writer must call [`next_frame`](Self::next_frame) although nothing wakes it.
    pub(super) fn next_retry(&self) -> Option<Instant> {
        self.retries.as_ref()?.next()
    }

    pub(super) fn next_frame(&mut self) -> Option<Outgoing> {
        let is_retry_due = self.retries.as_mut().is_some_and(Retries::take_due);
        if is_retry_due && self.connection.remote.is_none() {
            self.ping.get_or_insert(self.remote());
        }
        if std::mem::take(&mut self.owes_confirmation) {
            let header = Header { confirms_probe: true, ..self.header(self.connection.sent) };
            return Some(Outgoing {
                frame: Frame { header, fragments: Vec::new() },
                address: self.address(),
            });
        }
        let offset = self.connection.sent;
        let fragments = self.connection.next_fragments(&self.context.config);
        let ping = self.ping.take();
        if ping.is_none() && fragments.is_empty() && !self.owes_pong && !self.connection.owes_ack() {
            return None;
        }
        // Any frame answers a ping.
        self.owes_pong = false;
        self.connection.acknowledge();
        let header =
            Header { to: ping.unwrap_or(self.remote()), is_ping: ping.is_some(), ..self.header(offset) };
        Some(Outgoing { frame: Frame { header, fragments }, address: self.address() })
    }

    /// The header of a frame of the current connection.
    fn header(&self, offset: u64) -> Header {
        Header {
            cluster: self.context.config.cluster,
            from: self.local,
            to: self.remote(),
            offset,
            ack: self.connection.received,
            body_max: self.context.config.body_max as u32,
            is_ping: false,
            is_probe: false,
            confirms_probe: false,
        }
    }

    /// Advances the handshake, and passes a frame of the current connection to it.
    pub(super) fn receive(
        &mut self,
        header: &Header,
        fragment: Option<Fragment>,
        origin: &Origin,
    ) -> Option<Arrival> {
        assert_eq!(origin.access, self.access, "a connection has one access level");
        self.wake.notify_one();
        match self.connection.remote.map(|remote| remote.end) {
            Some(remote) if remote.boot != header.from.boot => self.reconnect(Reason::PeerRestarted),
            Some(remote) if remote.epoch < header.from.epoch => self.reconnect(Reason::Disconnected),
            // Sent before this connection was made.
            Some(remote) if remote != header.from || header.to != self.local => return None,
            _ => {}
        }
        self.reply_to.clone_from(&origin.reply_to);
        // A frame that does not name this node's current end may be a replay. The ping tells its sender that
        // end.
        if header.to != self.local {
            self.ping = Some(header.from);
            return None;
        }
        if self.connection.remote.is_none() {
            self.connection.remote = Some(Remote { end: header.from, body_max: header.body_max as usize });
            self.emit(PeerEvent::Up { peer: self.identity(header.from) });
            // The greeting completes the peer's handshake.
            self.ping = None;
        }
        self.silence = 0;
        if header.ack > 0 {
            self.retries = None;
        }
        self.owes_pong |= header.is_ping;
        self.owes_confirmation |= header.is_probe;
        if header.offset == 0 && fragment.as_ref().is_some_and(|first| !first.is_greeting()) {
            let error = "the peer runs a release before 0.1.5; upgrade all nodes to 0.1.5 first";
            if self.last_error.replace(error.to_owned()).is_none_or(|last| last != error) {
                tracing::error!(node = %self.local.node, peer = %self.node, "{error}");
            }
            self.lose(Reason::ProtocolViolation);
            return None;
        }
        match self.connection.receive(header, fragment, self.access, &self.context.config) {
            Ok(arrival) => arrival,
            Err(why) => {
                self.reconnect(why);
                None
            }
        }
    }

    /// Drops the connection to a peer that may be alive. New messages wait for the next one.
    fn reconnect(&mut self, why: Reason) {
        tracing::info!(node = %self.local.node, peer = %self.node, %why, "connection reset; reconnecting");
        self.lose(why);
        self.silence = 0;
        self.ping = Some(self.remote());
        self.start_retries();
    }

    fn start_retries(&mut self) {
        let heartbeat_interval = self.context.config.loss_timeout / TICKS_PER_TIMEOUT;
        self.retries.get_or_insert_with(|| Retries::start(heartbeat_interval));
    }

    /// Clients cause no events, because nothing can be sent to them.
    fn emit(&self, event: PeerEvent) {
        if self.access == Access::Member {
            self.context.events.tell(event);
        }
    }

    fn remote(&self) -> End {
        match self.connection.remote {
            Some(remote) => remote.end,
            None => End { node: self.node, ..End::default() },
        }
    }

    fn identity(&self, end: End) -> NodeIdentity {
        NodeIdentity::new(self.context.local.cluster, end.node, end.boot)
    }
}

/// Heartbeats per `Config::loss_timeout`.
pub(super) const TICKS_PER_TIMEOUT: u32 = 6;
