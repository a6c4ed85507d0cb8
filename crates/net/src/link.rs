//! Send queues, outstanding calls and connection state for one peer and connection class. A link outlives its
//! connections and is driven by the task in `outbound`.

mod bulk;
mod calls;
mod locked;
mod phases;
mod queue;
mod streams;

use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use quorate_core::BootId;
use quorate_transport::error::Reason;
use quorate_transport::{CallError, Lane, Message, SendError, Status};
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::calls::Calls;
pub(crate) use self::calls::Ticket;
use self::locked::{Left, Locked};
pub(crate) use self::queue::Queued;
use self::queue::Queues;
use self::streams::Streams;
use crate::config::EndpointConfig;
use crate::frame::{Header, Room, request_lane};

/// Aligned to avoid false sharing between the reference count and the locked state.
#[repr(align(128))]
pub(crate) struct Link {
    state: Mutex<State>,
    body_max: usize,
}

struct State {
    phase: Phase,
    queues: Queues,
    calls: Calls,
    /// Calls that were cancelled after they were sent.
    cancels: Vec<u32>,
    streams: Streams,
    /// Whether the peer has sent a goaway. It holds until the connection ends.
    leaving: bool,
    /// The peer's last known incarnation. Queued messages are addressed to it.
    boot: Option<BootId>,
    /// The peer's maximum body length. Unlimited until the handshake reports it.
    peer_max: usize,
    /// Whether there is a connection to that incarnation.
    connected: bool,
    /// Whether the link connects only when there is something to send.
    is_suspended: bool,
    /// Whether it was closed for being unused, which a sender that still has it must not take for a shutdown.
    is_parked: bool,
    /// Another incarnation of the peer that was seen during the connection.
    heard: Option<BootId>,
    /// Reasons to redial soon: since the last attempt, the address has changed or the peer was seen.
    readdressed: bool,
    met: bool,
    /// The waker of the link's task, and the same waker once a wake-up is due.
    waker: Option<Waker>,
    due: Option<Waker>,
    /// The connection's task, while it yields to gather messages.
    gathering: Option<Waker>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// Connected or dialling: messages are queued.
    Open,
    /// Between attempts: messages are refused.
    Waiting,
    /// Queued messages are still sent, and new ones are refused.
    Closing,
    /// Nothing is sent.
    Closed,
}

/// What the task that serves the link should do next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Signal {
    /// Messages or cancellations are queued, and more may be about to be.
    Send,
    /// The queue holds only the sole in-flight call.
    SendAlone,
    /// Another incarnation of the peer than the connected one was seen.
    Restarted,
    /// The link is closing, or the peer is leaving, and nothing is left to do.
    Done,
}

/// What ends a wait early.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WakeReason {
    /// The peer was seen, or has a new address.
    Redial,
    /// The peer has a new address.
    Address,
    /// There is something to send.
    Demand,
    /// There is something to send, or the peer is not suspended.
    Wanted,
}

impl WakeReason {
    fn holds(self, state: &State) -> bool {
        match self {
            Self::Redial => state.met || state.readdressed,
            Self::Address => state.readdressed,
            Self::Demand => !state.queues.is_empty() || state.streams.has_work(),
            Self::Wanted => !state.is_suspended || Self::Demand.holds(state),
        }
    }
}

/// The next messages to send, dequeued from the link.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) cancels: Vec<u32>,
    /// How many messages were left in the queues.
    pub(crate) left: usize,
    pub(crate) messages: Vec<Queued>,
}

impl Link {
    pub(crate) fn new(config: &EndpointConfig) -> Self {
        let state = State {
            phase: Phase::Open,
            queues: Queues::new(config.queue_messages, config.queue_bytes),
            calls: Calls::new(config.calls_out_max),
            cancels: Vec::new(),
            streams: Streams::new(config.bulk_streams_max, config.bulk_buffer),
            leaving: false,
            boot: None,
            peer_max: usize::MAX,
            connected: false,
            is_suspended: false,
            is_parked: false,
            heard: None,
            readdressed: false,
            met: false,
            waker: None,
            gathering: None,
            due: None,
        };
        Self { state: Mutex::new(state), body_max: config.body_max }
    }

    /// Queues a one-way message.
    pub(crate) fn send(&self, message: Message) -> Result<(), SendError> {
        // Expired messages are dropped after the lock is released.
        let mut left = Vec::new();
        let expires = expiry(&message);
        let mut state = self.lock();
        if let Err(refused) = state.admit(&message, self.body_max, &mut left) {
            return Err(refused.with(message));
        }
        if message.lane == Lane::Control {
            state.due = state.gathering.take();
        }
        state.queues.push(Queued { message, expires, call: None }, &mut left);
        state.wake();
        Ok(())
    }

    /// Yields so that other tasks can queue more. Only the same Tokio worker resumes a task that has yielded,
    /// and it may be blocked, so a control message wakes the task too.
    pub(crate) async fn gather(&self) {
        let task = std::future::poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
        self.lock().gathering = Some(task);
        tokio::task::yield_now().await;
        self.lock().gathering = None;
    }

    /// Queues a request.
    #[inline(always)]
    pub(crate) fn call(self: std::sync::Arc<Self>, message: Message) -> Result<Ticket, CallError> {
        if message.deadline.is_some_and(|deadline| deadline.is_zero()) {
            return Err(CallError::DeadlineExceeded { sent: false });
        }
        let mut left = Vec::new();
        // Keep expensive work outside the contended lock.
        let expires = expiry(&message);
        let (answer, answered) = oneshot::channel();
        let mut state = self.lock();
        if let Err(refused) = state.admit(&message, self.body_max, &mut left) {
            drop(state);
            return Err(refused.with(message).into());
        }
        let queued = state.queues.next(message.lane);
        let Some(id) = state.calls.begin(message.lane, queued, expires, answer) else {
            drop(state);
            return Err(Refused::Full.with(message).into());
        };
        state.queues.push(Queued { message, expires, call: Some(id) }, &mut left);
        state.wake();
        drop(state);
        Ok(Ticket::new(self, id, answered))
    }

    fn cancel(&self, id: u32) {
        let mut left = Left::default();
        let mut state = self.lock();
        let state = &mut *state;
        let Some(call) = state.calls.remove(id) else { return };
        if call.sent {
            state.cancels.push(id);
            state.wake();
        } else {
            left.queued.extend(state.queues.remove(request_lane(id), call.queued));
        }
    }

    /// Polls for work for a live connection, given the lanes that have room. Also reports the next deadline.
    pub(crate) fn poll_signal(&self, cx: &Context<'_>, room: Room) -> (Poll<Signal>, Option<Instant>) {
        let mut state = self.lock();
        let earliest = state.calls.earliest();
        let has_work = match room {
            Room::None => false,
            Room::Control => !state.queues.is_control_empty() || !state.cancels.is_empty(),
            Room::All => !state.queues.is_empty() || !state.cancels.is_empty() || state.streams.has_work(),
        };
        let signal = if state.heard.is_some() {
            Signal::Restarted
        } else if has_work {
            if state.calls.is_one() && state.queues.len() == 1 { Signal::SendAlone } else { Signal::Send }
        } else if (state.leaving || matches!(state.phase, Phase::Closing | Phase::Closed))
            && state.queues.is_empty()
            && state.calls.is_empty()
            && state.streams.is_empty()
        {
            Signal::Done
        } else {
            state.waits(cx);
            return (Poll::Pending, earliest);
        };
        (Poll::Ready(signal), earliest)
    }

    /// Dequeues about `budget` bytes in priority order and marks the requests as sent.
    ///
    /// Messages over the peer's size limit, queued before it was known, are dropped here.
    pub(crate) fn take(&self, now: Instant, room: Room, budget: usize, batch: &mut Batch) {
        let lanes = if room == Room::Control { 1 } else { Lane::ALL.len() };
        // Declared before the lock is taken: callers are woken, and bodies dropped, after it is released.
        let mut left = Left::default();
        let mut state = self.lock();
        let state = &mut *state;
        batch.cancels.append(&mut state.cancels);
        let peer_max = state.peer_max;
        let mut taken = 0;
        while taken < budget {
            let Some(queued) = state.queues.pop(lanes) else { break };
            let len = queued.message.body.len();
            if queued.expires.is_some_and(|expires| expires <= now) {
                // If this is a call, its deadline fails it as not sent.
                left.queued.push(queued);
                continue;
            }
            if let Some(id) = queued.call {
                if len > peer_max {
                    left.ended.extend(state.calls.end(id, Err(CallError::TooLarge { len, max: peer_max })));
                    left.queued.push(queued);
                    continue;
                }
                if !state.calls.mark_sent(id) {
                    left.queued.push(queued);
                    continue;
                }
            } else if len > peer_max {
                crate::telemetry::refused("too_large");
                left.queued.push(queued);
                continue;
            }
            taken += len + Header::LEN;
            batch.messages.push(queued);
        }
        batch.left = state.queues.len();
    }

    /// Whether a call awaits a response on the connection, or a stream is active.
    pub(crate) fn has_sent(&self) -> bool {
        let state = self.lock();
        state.calls.has_sent() || state.streams.has_announced()
    }

    /// Ends the calls whose deadlines have passed.
    pub(crate) fn expire(&self, now: Instant) {
        let mut left = Left::default();
        let mut state = self.lock();
        while let Some((id, call)) = state.calls.take_passed(now) {
            if call.sent {
                state.cancels.push(id);
            } else {
                left.queued.extend(state.queues.remove(request_lane(id), call.queued));
            }
            left.ended.push(call.ending(|sent| CallError::DeadlineExceeded { sent }));
        }
    }

    /// Completes calls with the peer's responses. Responses to cancelled calls are dropped.
    pub(crate) fn answered(&self, answers: &mut Vec<(u32, Result<Bytes, Status>)>) {
        let mut ended = Vec::with_capacity(answers.len());
        {
            let mut state = self.lock();
            for (id, answer) in answers.drain(..) {
                ended.extend(state.calls.end_sent(id, answer.map_err(CallError::Remote)));
            }
        }
        drop(ended);
    }

    #[inline]
    fn lock(&self) -> Locked<'_> {
        Locked::new(self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl State {
    #[inline]
    fn admit(&mut self, message: &Message, max: usize, left: &mut Vec<Queued>) -> Result<(), Refused> {
        match self.phase {
            Phase::Open if self.leaving => return Err(Refused::Disconnected),
            Phase::Open => {}
            Phase::Waiting => return Err(Refused::Disconnected),
            _ if self.is_parked => return Err(Refused::Disconnected),
            Phase::Closing | Phase::Closed => return Err(Refused::Closed),
        }
        let max = max.min(self.peer_max);
        if message.body.len() > max {
            return Err(Refused::TooLarge { max });
        }
        let lane = message.lane;
        let len = message.body.len();
        if self.queues.has_room(lane, len) {
            return Ok(());
        }
        // Evict expired messages before reporting a full queue.
        self.queues.expire(lane, Instant::now(), left);
        if self.queues.has_room(lane, len) { Ok(()) } else { Err(Refused::Full) }
    }

    /// Fails the calls and streams that were already sent.
    fn end_sent(&mut self, why: Reason) -> Left {
        self.cancels.clear();
        let mut left = Left::default();
        left.ended = self.calls.end_all_sent(why);
        self.streams.lost(why, &mut left);
        left
    }

    /// Addresses messages to incarnation `boot` from now on, and drops those queued for another.
    fn mean(&mut self, boot: BootId) -> Left {
        let before = self.boot.replace(boot);
        if before.is_some_and(|before| before != boot) {
            self.purge(Reason::PeerRestarted)
        } else {
            Left::default()
        }
    }

    /// Empties the queues. Queued calls fail as not sent.
    fn purge(&mut self, why: Reason) -> Left {
        let mut left = Left::default();
        (left.queued, left.ended) = (self.queues.clear(), self.calls.end_all_unsent(why));
        self.streams.purge(why, &mut left);
        left
    }

    /// Queues messages for the attempt that is about to begin.
    fn reopen(&mut self) {
        if self.phase == Phase::Waiting {
            self.phase = Phase::Open;
        }
        self.wake();
    }

    /// Registers the waker of the link's task.
    fn waits(&mut self, cx: &Context<'_>) {
        match &mut self.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
    }

    /// Wakes the link's task once the lock is released.
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            self.due = Some(waker);
        }
    }
}

/// Why a message was refused.
enum Refused {
    Disconnected,
    Closed,
    TooLarge { max: usize },
    Full,
}

impl Refused {
    fn with(self, message: Message) -> SendError {
        crate::telemetry::refused(match self {
            Self::Disconnected => "disconnected",
            Self::Closed => "closed",
            Self::TooLarge { .. } => "too_large",
            Self::Full => "full",
        });
        match self {
            Self::Disconnected => SendError::Disconnected(message),
            Self::Closed => SendError::Closed(message),
            Self::TooLarge { max } => SendError::TooLarge { message, max },
            Self::Full => SendError::Full(message),
        }
    }
}

/// The message's absolute deadline, if any.
#[inline]
fn expiry(message: &Message) -> Option<Instant> {
    message.deadline.and_then(|deadline| Instant::now().checked_add(deadline))
}

/// The lanes are stored in the order of urgency.
const _: () =
    assert!(Lane::Control.index() < Lane::Normal.index() && Lane::Normal.index() < Lane::Bulk.index());

#[cfg(test)]
mod tests;
