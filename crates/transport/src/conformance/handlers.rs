//! The handlers that the cases register.
//!
//! Instructions travel in the channel number, so a transport that corrupts bodies fails only clause 3.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::{Semaphore, mpsc};

use super::case::During;
use crate::{
    Body, Handler, Incoming, Lane, Message, NodeIdentity, ProtocolId, Registration, Status, StatusCode,
    Transport,
};

/// The protocol that most cases use.
pub(super) const PROTOCOL: ProtocolId = ProtocolId::USER;
/// A second protocol.
pub(super) const OTHER: ProtocolId = ProtocolId::new(ProtocolId::USER.get() + 1);
/// A protocol that no case registers.
pub(super) const UNREGISTERED: ProtocolId = ProtocolId::new(0xfffe);

/// What a message asks of its handler: the lowest eight bits of the channel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Ask {
    /// Respond with the same body. One-way messages always use this.
    Echo = 0,
    /// Never respond.
    Stick = 1,
    /// Panic.
    Panic = 2,
    /// Respond once the case opens the gate.
    Wait = 3,
    /// Respond with as many bytes as the message's number.
    Sized = 4,
    /// Respond with a status. This value and the next ones select its code.
    Failed = 5,
    Rejected = 6,
    Overloaded = 7,
    Unsupported = 8,
    /// Respond with a status that has the longest allowed text.
    LongText = 9,
}

impl Ask {
    /// The statuses that a handler can be asked for, with their codes.
    pub(super) const STATUSES: [(Self, StatusCode); 4] = [
        (Self::Failed, StatusCode::Failed),
        (Self::Rejected, StatusCode::Rejected),
        (Self::Overloaded, StatusCode::Overloaded),
        (Self::Unsupported, StatusCode::Unsupported),
    ];

    /// A message with this instruction. Its number, below 2²⁴, identifies it within the case.
    pub(super) fn message(self, number: u64, body: impl Into<Body>) -> Message {
        debug_assert!(number < 1 << 24, "a channel keeps to 32 bits, as not every transport may carry more");
        Message::new(PROTOCOL, body).on_channel(number << 8 | self as u64)
    }

    /// The most bytes that the response to a request has, apart from the text of a status.
    pub(super) fn response_len(request: &Message) -> usize {
        if Self::Sized.is_asked(request.channel) {
            number_in(request.channel) as usize
        } else {
            request.body.len()
        }
    }

    fn is_asked(self, channel: u64) -> bool {
        channel & 0xff == self as u64
    }
}

/// The number of a message that [`Ask::message`] made.
pub(super) fn number(incoming: &Incoming) -> u64 {
    number_in(incoming.channel)
}

fn number_in(channel: u64) -> u64 {
    (channel & 0xffff_ffff) >> 8
}

/// A numbered one-way message on a lane, whose number names its lane as well.
pub(super) fn numbered(number: u64, lane: Lane) -> Message {
    Ask::Echo.message(number * 4 + lane.index() as u64, number.to_le_bytes().to_vec()).on_lane(lane)
}

/// The number and the lane that [`numbered`] encoded, regardless of the lane that the message arrived on.
pub(super) fn numbered_parts(incoming: &Incoming) -> (u64, Lane) {
    let number = number(incoming);
    (number / 4, Lane::from_index(number as usize % 4).unwrap_or(Lane::Bulk))
}

/// Registers a handler for the protocol that most cases use.
pub(super) fn register(node: &dyn Transport, handler: impl Handler) -> Result<Registration, String> {
    node.register(PROTOCOL, Arc::new(handler)).during("registering a handler")
}

/// Forwards one-way messages, and detects concurrent deliveries on one lane from one sender.
pub(super) struct Recorder {
    messages: mpsc::UnboundedSender<(NodeIdentity, Incoming)>,
    inside: [AtomicUsize; 3],
    overlaps: Arc<AtomicUsize>,
    pace: Pace,
}

/// How long a [`Recorder`] takes for a message.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pace {
    Quick,
    /// Long enough for another thread to enter, if the transport allows that.
    Lingering,
}

/// The other end of a [`Recorder`].
pub(super) struct Recording {
    pub(super) messages: mpsc::UnboundedReceiver<(NodeIdentity, Incoming)>,
    overlaps: Arc<AtomicUsize>,
}

impl Recorder {
    pub(super) fn new() -> (Self, Recording) {
        Self::with_pace(Pace::Quick)
    }

    pub(super) fn lingering() -> (Self, Recording) {
        Self::with_pace(Pace::Lingering)
    }

    fn with_pace(pace: Pace) -> (Self, Recording) {
        let (sender, messages) = mpsc::unbounded_channel();
        let overlaps = Arc::new(AtomicUsize::new(0));
        let recorder =
            Self { messages: sender, inside: Default::default(), overlaps: overlaps.clone(), pace };
        (recorder, Recording { messages, overlaps })
    }
}

impl Recording {
    /// How many messages arrived while another of the same lane was being handled.
    pub(super) fn overlaps(&self) -> usize {
        self.overlaps.load(Ordering::SeqCst)
    }
}

#[async_trait]
impl Handler for Recorder {
    fn on_message(&self, from: NodeIdentity, message: Incoming) {
        if Ask::Panic.is_asked(message.channel) {
            planned_panic();
        }
        let inside = &self.inside[message.lane.index()];
        if inside.fetch_add(1, Ordering::SeqCst) > 0 {
            self.overlaps.fetch_add(1, Ordering::SeqCst);
        }
        if self.pace == Pace::Lingering {
            linger();
        }
        // An error, here and below, only means that the case has ended.
        let _ = self.messages.send((from, message));
        inside.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Blocks the thread for a moment. It waits instead of yielding, because each yield costs a time slice on a
/// busy machine.
fn linger() {
    let (_never_sends, silent) = std::sync::mpsc::channel::<()>();
    let _ = silent.recv_timeout(LINGER);
}

/// Blocks delivery until its [`Hold`] is dropped. Otherwise a fast receiver could keep a queue from filling.
pub(super) struct Holder(Arc<Gate>);

/// Keeps a [`Holder`] from returning. Nothing may be awaited meanwhile, as the receiver may need this very
/// thread.
pub(super) struct Hold(Arc<Gate>);

#[derive(Default)]
struct Gate {
    is_open: Mutex<bool>,
    opened: Condvar,
}

impl Holder {
    pub(super) fn new() -> (Self, Hold) {
        let gate = Arc::new(Gate::default());
        (Self(gate.clone()), Hold(gate))
    }
}

#[async_trait]
impl Handler for Holder {
    fn on_message(&self, _from: NodeIdentity, _message: Incoming) {
        let Gate { is_open, opened } = &*self.0;
        let is_open = is_open.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = opened.wait_timeout_while(is_open, HOLD_MAX, |is_open| !*is_open);
        // A transport that calls its handlers inside `try_send` is blocked once, not for each message.
        *waited.unwrap_or_else(PoisonError::into_inner).0 = true;
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        *self.0.is_open.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.0.opened.notify_all();
    }
}

/// Answers calls as their channels [`Ask`].
pub(super) struct Answerer {
    begun: mpsc::UnboundedSender<(NodeIdentity, Incoming)>,
    dropped: mpsc::UnboundedSender<u64>,
    gate: Arc<Semaphore>,
}

/// The events and controls of an [`Answerer`].
pub(super) struct Answering {
    /// Each call, when it begins.
    pub(super) begun: mpsc::UnboundedReceiver<(NodeIdentity, Incoming)>,
    /// The number of each stuck call, when its future is dropped.
    pub(super) dropped: mpsc::UnboundedReceiver<u64>,
    /// A permit for each waiting call that may be answered.
    pub(super) gate: Arc<Semaphore>,
}

impl Answerer {
    pub(super) fn new() -> (Self, Answering) {
        let (begun, begun_seen) = mpsc::unbounded_channel();
        let (dropped, dropped_seen) = mpsc::unbounded_channel();
        let gate = Arc::new(Semaphore::new(0));
        let answering = Answering { begun: begun_seen, dropped: dropped_seen, gate: gate.clone() };
        (Self { begun, dropped, gate }, answering)
    }
}

#[async_trait]
impl Handler for Answerer {
    async fn on_call(&self, from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let _ = self.begun.send((from, call.clone()));
        let asked = |ask: Ask| ask.is_asked(call.channel);
        if asked(Ask::Stick) {
            let _guard = SendOnDrop { sender: self.dropped.clone(), number: number(&call) };
            std::future::pending::<()>().await;
        }
        if asked(Ask::Panic) {
            planned_panic();
        }
        if asked(Ask::Wait) {
            // The gate is never closed, so this cannot fail.
            let permit = self.gate.acquire().await;
            permit.map_err(|_| Status::new(StatusCode::Failed, "the gate is gone"))?.forget();
        }
        if asked(Ask::Sized) {
            return Ok(pattern(number(&call) as usize).into());
        }
        if asked(Ask::LongText) {
            return Err(Status::new(StatusCode::Rejected, long_text()));
        }
        match Ask::STATUSES.iter().find(|(ask, _)| asked(*ask)) {
            Some((_, code)) => Err(Status::new(*code, REASON)),
            None => Ok(call.body.into()),
        }
    }
}

/// Uses `resume_unwind`, so that the panic hook does not fill the test's output.
fn planned_panic() -> ! {
    std::panic::resume_unwind(Box::new("a panic that belongs to the kit"))
}

/// A byte pattern that reveals reordering, loss and duplication.
pub(super) fn pattern(len: usize) -> Vec<u8> {
    let block: Vec<u8> = (0..4093u32).map(|at| (at * 31 + at / 251) as u8).collect();
    let mut bytes = block.repeat(len / block.len() + 1);
    bytes.truncate(len);
    for (at, page) in bytes.chunks_mut(4096).enumerate() {
        page[0] = page[0].wrapping_add(at as u8);
    }
    bytes
}

/// The text of a status; not only ASCII.
pub(super) const REASON: &str = "kein Anschluß: ∅";

/// A status text of the maximum length that does not repeat.
pub(super) fn long_text() -> String {
    (0..Status::TEXT_MAX / 4).map(|at| format!("{at:03} ")).collect()
}

struct SendOnDrop {
    sender: mpsc::UnboundedSender<u64>,
    number: u64,
}

impl Drop for SendOnDrop {
    fn drop(&mut self) {
        let _ = self.sender.send(self.number);
    }
}

/// In real time.
const LINGER: Duration = Duration::from_millis(2);
/// In real time.
const HOLD_MAX: Duration = Duration::from_secs(1);
