//! The handshake and failure detection for one peer.
//!
//! A connection is a pair of [`End`]s. A node accepts the peer's end only from a frame that names its own current end,
//! and takes a new epoch whenever it drops a connection. No frame of an old connection is therefore accepted again.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_core::NodeId;
use tokio::sync::Notify;

use super::Config;
use super::connection::{Arrival, Connection, Reply, Task};
use super::frame::{Content, End, Frame};
use crate::{Message, NodeIdentity, PeerEvent, PeerEventSender, Reason, SendError};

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

pub(super) struct Peer {
    pub(super) connection: Connection,
    pub(super) kept: Kept,
    /// Wakes the writer.
    pub(super) wake: Arc<Notify>,
    context: Arc<Context>,
    node: NodeId,
    local: End,
    /// Ticks since the last frame of the connection, or since the handshake began.
    silence: u32,
    /// The end to ping next.
    ping: Option<End>,
    owes_pong: bool,
    _writer: Task,
}

impl Peer {
    pub(super) fn new(
        context: Arc<Context>,
        node: NodeId,
        kept: Kept,
        wake: Arc<Notify>,
        writer: Task,
    ) -> Self {
        let local = End { node: context.local.node, boot: context.local.boot, epoch: context.next_number() };
        let (connection, ping) = (Connection::default(), Some(End { node, ..End::default() }));
        Self {
            connection,
            kept,
            wake,
            context,
            node,
            local,
            silence: 0,
            ping,
            owes_pong: false,
            _writer: writer,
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
        self.connection.cancel(call).inspect(|_| self.wake.notify_one())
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
        if let Some((remote, _)) = self.connection.remote {
            self.context.events.tell(PeerEvent::Down { peer: self.identity(remote), why });
        }
        std::mem::take(&mut self.connection).close(why);
        self.local.epoch = self.context.next_number();
        (self.silence, self.ping, self.owes_pong) = (TICKS_PER_TIMEOUT, None, false);
    }

    pub(super) fn next_frame(&mut self) -> Option<Frame> {
        let config = &self.context.config;
        let (to, content) = if let Some(to) = self.ping.take() {
            (to, Content::Ping)
        } else if let Some(fragment) = self.connection.next_fragment(config) {
            (self.remote(), Content::Fragment(fragment))
        } else if self.owes_pong || self.connection.owes_ack() {
            (self.remote(), Content::Pong)
        } else {
            return None;
        };
        // Any frame answers a ping.
        self.owes_pong = false;
        let (offset, ack) = self.connection.stamp(&content);
        let (cluster, body_max) = (config.cluster, config.body_max as u32);
        Some(Frame { cluster, from: self.local, to, offset, ack, body_max, content })
    }

    pub(super) fn receive(&mut self, frame: Frame) -> Option<Arrival> {
        self.wake.notify_one();
        match self.connection.remote {
            Some((remote, _)) if remote.boot != frame.from.boot => self.reconnect(Reason::PeerRestarted),
            Some((remote, _)) if remote.epoch < frame.from.epoch => self.reconnect(Reason::Disconnected),
            // Sent before this connection was made.
            Some((remote, _)) if remote != frame.from || frame.to != self.local => return None,
            _ => {}
        }
        if frame.to != self.local {
            self.ping = Some(frame.from);
            return None;
        }
        if self.connection.remote.is_none() {
            self.connection.remote = Some((frame.from, frame.body_max as usize));
            self.context.events.tell(PeerEvent::Up { peer: self.identity(frame.from) });
            (self.ping, self.owes_pong) = (None, true);
        }
        self.silence = 0;
        self.owes_pong |= matches!(frame.content, Content::Ping);
        self.connection.receive(frame, &self.context.config).unwrap_or_else(|why| {
            self.reconnect(why);
            None
        })
    }

    /// Drops the connection to a peer that is alive. New messages wait for the next one.
    fn reconnect(&mut self, why: Reason) {
        tracing::info!(node = %self.local.node, peer = %self.node, %why, "connection reset; reconnecting");
        self.lose(why);
        (self.silence, self.ping) = (0, Some(self.remote()));
    }

    fn remote(&self) -> End {
        self.connection.remote.map_or(End { node: self.node, ..End::default() }, |(remote, _)| remote)
    }

    fn identity(&self, end: End) -> NodeIdentity {
        NodeIdentity::new(self.context.local.cluster, end.node, end.boot)
    }
}

/// Heartbeats per `Config::loss_timeout`.
pub(super) const TICKS_PER_TIMEOUT: u32 = 6;
