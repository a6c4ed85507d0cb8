//! One connection to a peer: sequence and flow control, reassembly, and the calls in both directions.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

use super::Config;
use super::frame::{self, End, Fragment, Head, Header, Kind};
use super::outbox::{Outbox, Packet, expiry};
use super::turns::Turns;
use crate::error::Reason;
use crate::{Access, Body, CallError, Incoming, Lane, Message, SendError, Status, StatusCode};

pub(super) type Reply = oneshot::Sender<Result<Bytes, CallError>>;

#[derive(Default)]
pub(super) struct Connection {
    /// `None` until the handshake is complete.
    pub(super) remote: Option<Remote>,
    outboxes: [Outbox; 3],
    turns: Turns,
    /// For each lane, the packet that is being reassembled.
    partial: [Option<(Head, BytesMut)>; 3],
    calls: BTreeMap<u64, Call>,
    answers: BTreeMap<u64, Answer>,
    /// The total cost of the fragments that were taken for sending.
    pub(super) sent: u64,
    /// How much of `sent` the peer has acknowledged.
    acked: u64,
    /// The total cost of the fragments that have arrived.
    pub(super) received: u64,
    /// How much of `received` this node has acknowledged.
    reported: u64,
}

/// What the handshake has shown of the peer.
#[derive(Clone, Copy)]
pub(super) struct Remote {
    pub(super) end: End,
    pub(super) body_max: usize,
}

/// An outgoing call. Its ID is also the ticket of its request.
struct Call {
    lane: Lane,
    is_sent: bool,
    reply: Reply,
}

/// An incoming call.
enum Answer {
    Running { _handler: Task },
    Queued { lane: Lane, ticket: u64 },
}

/// Aborts a task when dropped.
pub(super) struct Task(pub(super) AbortHandle);

/// What a frame completes for the handlers.
pub(super) enum Arrival {
    Message(Incoming),
    Request(u64, Incoming),
}

impl Connection {
    /// Queues a message, or a request if there is a `reply`.
    pub(super) fn push(
        &mut self,
        ticket: u64,
        message: Message,
        reply: Option<Reply>,
        config: &Config,
    ) -> Result<(), SendError> {
        let max = self.body_max(config);
        if message.body.len() > max {
            return Err(SendError::TooLarge { message, max });
        }
        let outbox = &mut self.outboxes[message.lane.index()];
        if !outbox.has_room(message.body.len(), config) || (reply.is_some() && self.calls.len() >= CALLS_MAX)
        {
            return Err(SendError::Full(message));
        }
        let Message { protocol, channel, lane, deadline, body } = message;
        let mut head = Head { kind: Kind::Message, call: 0, protocol, channel, deadline: None };
        if let Some(reply) = reply {
            head.kind = Kind::Request;
            head.call = ticket;
            self.calls.insert(ticket, Call { lane, is_sent: false, reply });
        }
        outbox.push(ticket, Packet { head, expires: expiry(deadline), body });
        Ok(())
    }

    /// Withdraws or cancels a call. Returns whether it was sent, or `None` if it has already ended.
    pub(super) fn cancel(&mut self, id: u64) -> Option<bool> {
        let Call { lane, is_sent, .. } = self.calls.remove(&id)?;
        let outbox = &mut self.outboxes[lane.index()];
        if is_sent {
            outbox.push_cancel(id);
        } else {
            outbox.remove(id);
        }
        Some(is_sent)
    }

    /// Whether so many response bytes are queued that no handler should start.
    pub(super) fn is_backlogged(&self, lane: Lane, config: &Config) -> bool {
        self.outboxes[lane.index()].response_bytes() > config.queue_bytes
    }

    pub(super) fn answering(&mut self, call: u64, handler: Task) {
        self.answers.insert(call, Answer::Running { _handler: handler });
    }

    /// Queues the result of a handler, unless its call was cancelled.
    pub(super) fn respond(
        &mut self,
        call: u64,
        lane: Lane,
        ticket: u64,
        result: Result<Body, Status>,
        config: &Config,
    ) {
        let max = self.body_max(config);
        let Some(answer) = self.answers.get_mut(&call) else { return };
        *answer = Answer::Queued { lane, ticket };
        let result = result.and_then(|body| Status::check_response(body, max));
        let (kind, body) = match result {
            Ok(body) => (Kind::Response, body),
            Err(status) => (Kind::Status, [&[status.code() as u8], status.text().as_bytes()].concat().into()),
        };
        self.outboxes[lane.index()]
            .push(ticket, Packet { head: Head::of_call(kind, call), expires: None, body });
    }

    /// Takes the fragments for one frame: as many as the frame and the window allow.
    pub(super) fn next_fragments(&mut self, config: &Config) -> Vec<Fragment> {
        if self.remote.is_none() {
            return Vec::new();
        }
        if self.sent == 0 {
            let greeting = Fragment::greeting();
            self.sent += greeting.cost();
            return vec![greeting];
        }
        let overhead = frame::BATCHED_BYTES_MAX;
        let mut room = config.frame_bytes_max - frame::HEADER_BYTES;
        let mut fragments = Vec::new();
        for lane in self.turns.order() {
            while room > overhead {
                let Some(fragment) = self.next_fragment(lane, room - overhead, config) else { break };
                room -= overhead + fragment.payload.len();
                fragments.push(fragment);
            }
        }
        if let Some(first) = fragments.first() {
            self.turns.record(first.lane, |lane| !self.outboxes[lane.index()].is_empty());
        }
        fragments
    }

    /// Takes a lane's next fragment, if the window has room.
    fn next_fragment(&mut self, lane: Lane, len_max: usize, config: &Config) -> Option<Fragment> {
        debug_assert!(self.acked <= self.sent, "`receive` refuses an acknowledgement of unsent data");
        if self.sent - self.acked >= WINDOW_BYTES {
            return None;
        }
        let max = self.body_max(config);
        let start = |packet: &Packet| {
            // The peer's limit was unknown while the connection was being made.
            let id = packet.head.call;
            let len = packet.body.len();
            match packet.head.kind {
                Kind::Request if len > max => {
                    end_call(&mut self.calls, id, Err(CallError::TooLarge { len, max }))
                }
                Kind::Request => {
                    if let Some(call) = self.calls.get_mut(&id) {
                        call.is_sent = true;
                    }
                }
                Kind::Response | Kind::Status => {
                    self.answers.remove(&id);
                }
                Kind::Message | Kind::Cancel => {}
            }
            len <= max
        };
        let fragment = self.outboxes[lane.index()].next(lane, len_max, start)?;
        self.sent += fragment.cost();
        Some(fragment)
    }

    pub(super) fn owes_ack(&self) -> bool {
        self.received - self.reported >= ACK_BYTES
    }

    /// Records that a frame is being sent with the current acknowledgement.
    pub(super) fn acknowledge(&mut self) {
        self.reported = self.received;
    }

    /// Processes a heartbeat or a fragment of this connection. An error ends the connection.
    pub(super) fn receive(
        &mut self,
        header: &Header,
        fragment: Option<Fragment>,
        access: Access,
        config: &Config,
    ) -> Result<Option<Arrival>, Reason> {
        if header.ack > self.sent {
            return Err(Reason::ProtocolViolation);
        }
        if header.offset > self.received {
            // An earlier frame was lost or overtaken.
            return Err(Reason::Disconnected);
        }
        self.acked = self.acked.max(header.ack);
        let fragment = match fragment {
            Some(fragment) if header.offset == self.received => fragment,
            // A heartbeat or a duplicate.
            _ => return Ok(None),
        };
        self.received += fragment.cost();
        let Fragment { lane, head, is_last, payload } = fragment;
        let partial = &mut self.partial[lane.index()];
        let (head, mut body) = match (head, partial.take()) {
            (Some(head), None) if is_last && payload.len() <= config.body_max => {
                return self.dispatch(head, lane, payload, access);
            }
            (Some(head), None) => (head, BytesMut::new()),
            (None, Some(begun)) => begun,
            _ => return Err(Reason::ProtocolViolation),
        };
        if body.len() + payload.len() > config.body_max {
            return Err(Reason::ProtocolViolation);
        }
        body.extend_from_slice(&payload);
        if is_last {
            return self.dispatch(head, lane, body.freeze(), access);
        }
        *partial = Some((head, body));
        Ok(None)
    }

    /// Fails the outgoing calls and drops the handlers of the incoming ones.
    pub(super) fn close(self, why: Reason) {
        for Call { is_sent, reply, .. } in self.calls.into_values() {
            let _ = reply.send(Err(if is_sent {
                CallError::Indeterminate(why)
            } else {
                CallError::NotSent(why)
            }));
        }
    }

    fn dispatch(
        &mut self,
        head: Head,
        lane: Lane,
        body: Bytes,
        access: Access,
    ) -> Result<Option<Arrival>, Reason> {
        let Head { kind, call, protocol, channel, deadline } = head;
        let incoming = |body| Incoming { protocol, channel, lane, deadline, body, access };
        match kind {
            Kind::Message if protocol == frame::GREETING => {}
            Kind::Message => return Ok(Some(Arrival::Message(incoming(body)))),
            // Each lane may still carry the cancellations of a full table of calls.
            Kind::Request
                if self.answers.len() >= Lane::ALL.len() * CALLS_MAX || self.answers.contains_key(&call) =>
            {
                return Err(Reason::ProtocolViolation);
            }
            Kind::Request => return Ok(Some(Arrival::Request(call, incoming(body)))),
            Kind::Response => end_call(&mut self.calls, call, Ok(body)),
            Kind::Status => {
                let (code, text) = body.split_first().ok_or(Reason::ProtocolViolation)?;
                let status = Status::new(StatusCode::from_wire(*code), String::from_utf8_lossy(text));
                end_call(&mut self.calls, call, Err(CallError::Remote(status)));
            }
            Kind::Cancel => {
                if let Some(Answer::Queued { lane, ticket }) = self.answers.remove(&call) {
                    self.outboxes[lane.index()].remove(ticket);
                }
            }
        }
        Ok(None)
    }

    fn body_max(&self, config: &Config) -> usize {
        match self.remote {
            Some(remote) => config.body_max.min(remote.body_max),
            None => config.body_max,
        }
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn end_call(calls: &mut BTreeMap<u64, Call>, id: u64, result: Result<Bytes, CallError>) {
    if let Some(call) = calls.remove(&id) {
        // An error only means that the caller has cancelled.
        let _ = call.reply.send(result);
    }
}

/// No fragment is sent while this much is unacknowledged, so that a slow receiver does not fill the broker.
const WINDOW_BYTES: u64 = 1 << 20;
const ACK_BYTES: u64 = WINDOW_BYTES / 8;
/// Outgoing calls in flight per peer. The receiver relies on it, so it is part of the protocol.
const CALLS_MAX: usize = 4096;
