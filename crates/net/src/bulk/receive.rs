use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use quorate_transport::error::Reason;
use quorate_transport::{Body, NodeIdentity, ProtocolId, Status, StatusCode};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

use super::{BulkError, BulkOpen, BulkRegistry};
use crate::frame::{Header, Invitation, Violation};

/// Receives bulk streams.
///
/// The example on [`Endpoint::open_bulk`](crate::Endpoint::open_bulk) implements a handler, registers it and
/// resumes a transfer between two endpoints.
#[async_trait]
pub trait BulkHandler: Send + Sync + 'static {
    /// Handles one stream: [accept](BulkOffer::accept) the offer, read to the end and return a response.
    ///
    /// The sender gets the response, at most [`BulkOpen::HEAD_MAX`] bytes, from
    /// [`finish`](crate::bulk::BulkSink::finish). An early response is held until the sender finishes; if more data
    /// arrives instead, the stream fails.
    ///
    /// # Cancel safety
    ///
    /// The future can be dropped at any `.await` when the sender cancels or the connection is lost. To
    /// support resuming, store data as it arrives.
    ///
    /// # Errors
    ///
    /// A [`Status`] ends the stream immediately and reaches the sender unchanged.
    async fn on_bulk(&self, offer: BulkOffer) -> Result<Bytes, Status>;
}

/// An incoming bulk stream that has not been accepted yet. To reject it, return a [`Status`] from the
/// handler.
pub struct BulkOffer {
    /// The sender.
    pub from: NodeIdentity,
    /// The destination protocol.
    pub protocol: ProtocolId,
    /// The instance of the protocol.
    pub channel: u64,
    /// The sender's metadata, from [`BulkOpen::head`].
    pub head: Bytes,
    shared: Arc<Shared>,
}

impl BulkOffer {
    /// Accepts the stream from byte `offset`. Pass 0 for a new transfer, or the stored length to resume.
    pub fn accept(self, offset: u64) -> BulkStream {
        let mut state = self.shared.lock();
        state.at = offset;
        state.consumed = offset;
        state.granted = offset.saturating_add(self.shared.window as u64);
        drop(state);
        self.shared.tell(Event::Accepted(self.shared.id, offset));
        BulkStream { shared: self.shared }
    }
}

impl fmt::Debug for BulkOffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BulkOffer({} from {})", self.protocol, self.from)
    }
}

/// The receiving end of a bulk stream.
pub struct BulkStream {
    shared: Arc<Shared>,
}

impl BulkStream {
    /// Returns the next chunk, or `None` at the end of the stream.
    ///
    /// Chunks are contiguous and 1 byte to 64 KiB long, regardless of the sender's write sizes. Reading
    /// grants the sender more credit.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses no data.
    ///
    /// # Errors
    ///
    /// A [`BulkError`], which ends the stream.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BulkError> {
        let polled = poll_fn(|cx| {
            let mut state = self.shared.lock();
            if let Some(chunk) = state.chunks.pop_front() {
                let credit = state.consume(chunk.len(), self.shared.window);
                drop(state);
                if let Some(granted) = credit {
                    self.shared.tell(Event::Credit(self.shared.id, granted));
                }
                return Poll::Ready(Ok(Some(chunk)));
            }
            if let Some(error) = &state.error {
                return Poll::Ready(Err(error.clone()));
            }
            if state.finished {
                return Poll::Ready(Ok(None));
            }
            state.waker = Some(cx.waker().clone());
            Poll::Pending
        });
        tokio::time::timeout(self.shared.idle_max, polled).await.unwrap_or(Err(BulkError::Idle))
    }

    /// Returns the absolute offset of the next byte to read.
    pub fn offset(&self) -> u64 {
        self.shared.lock().consumed
    }
}

impl fmt::Debug for BulkStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BulkStream(at {})", self.offset())
    }
}

/// A notification from a handler task to its connection's task.
pub(crate) enum Event {
    /// A call's handler has responded.
    Answered(u32, Result<Body, Status>),
    /// A stream was accepted, starting at this offset.
    Accepted(u32, u64),
    /// The sender may send up to this offset.
    Credit(u32, u64),
    /// A stream's handler has finished.
    Ended(u32, Result<Bytes, Status>),
    /// A link needs a reverse connection from the peer.
    Invited(Invitation),
}

struct Shared {
    id: u32,
    window: usize,
    idle_max: Duration,
    events: mpsc::UnboundedSender<Event>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    chunks: VecDeque<Bytes>,
    /// Offsets: the next byte to arrive, the next to be consumed, and the end of the granted credit.
    at: u64,
    consumed: u64,
    granted: u64,
    finished: bool,
    error: Option<BulkError>,
    waker: Option<Waker>,
}

impl State {
    /// Records consumed bytes and returns the new credit limit if an update is due.
    fn consume(&mut self, len: usize, window: usize) -> Option<u64> {
        self.consumed += len as u64;
        let granted = self.consumed.saturating_add(window as u64);
        // Grant half a window at a time, so that credit frames are few and the sender does not stall.
        let is_due = granted - self.granted >= (window as u64 / 2).max(1) && !self.finished;
        is_due.then(|| {
            self.granted = granted;
            granted
        })
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn tell(&self, event: Event) {
        // An error means that the connection has closed.
        let _ = self.events.send(event);
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let waker = {
            let mut state = self.lock();
            change(&mut state);
            state.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Waits for the sender's finish frame after the handler has returned.
    async fn finished(shared: &Arc<Self>) -> Result<(), Status> {
        let was_accepted = shared.lock().granted > 0;
        let mut rest = BulkStream { shared: shared.clone() };
        if was_accepted && rest.next().await?.is_none() {
            return Ok(());
        }
        Err(Status::new(StatusCode::Failed, "the receiver stopped before the end"))
    }
}

/// The connection's side of a stream. Dropping this drops the handler's future.
pub(crate) struct Receiving {
    shared: Arc<Shared>,
    task: AbortHandle,
}

impl Receiving {
    /// Spawns the handler, which reports through `events` and holds `running` until it ends.
    pub(crate) fn begin(
        from: NodeIdentity,
        header: Header,
        head: Bytes,
        handlers: &BulkRegistry,
        (window, idle_max): (usize, Duration),
        (events, running): (&mpsc::UnboundedSender<Event>, Arc<()>),
    ) -> Result<Self, Status> {
        let protocol = ProtocolId::new(header.protocol);
        let Some(handler) = handlers.handler(protocol) else {
            let text = format!("protocol {protocol} has no bulk handler; register one on the peer");
            return Err(Status::new(StatusCode::Unsupported, text));
        };
        let id = header.request;
        let events = events.clone();
        let state = Mutex::default();
        let shared = Arc::new(Shared { id, window, idle_max, events, state });
        let offer = BulkOffer { from, protocol, channel: header.channel, head, shared: shared.clone() };
        let ending = Ending { shared: shared.clone(), result: None };
        let task = tokio::spawn(async move {
            let _running = running;
            let mut ending = ending;
            let mut result = handler.on_bulk(offer).await;
            if result.is_ok() {
                result = Shared::finished(&ending.shared).await.and(result);
            }
            ending.result = Some(result);
        });
        Ok(Self { shared, task: task.abort_handle() })
    }

    /// The initial credit, for the accept frame.
    pub(crate) fn window(&self) -> u32 {
        u32::try_from(self.shared.window).unwrap_or(u32::MAX)
    }

    /// Handles a data frame.
    pub(crate) fn data(&self, header: Header, body: Bytes) -> Result<(), Violation> {
        let mut fits = false;
        self.shared.change(|state| {
            let end = header.channel.checked_add(body.len() as u64);
            fits = header.channel == state.at
                && !body.is_empty()
                && !state.finished
                && end.is_some_and(|end| end <= state.granted);
            if fits {
                state.at += body.len() as u64;
                state.keep(body, self.shared.window);
            }
        });
        if fits { Ok(()) } else { Err(Violation::Stream(header.request)) }
    }

    /// Handles the sender's finish frame.
    pub(crate) fn finish(&self, header: Header) -> Result<(), Violation> {
        let mut fits = false;
        self.shared.change(|state| {
            fits = header.channel == state.at && !state.finished && state.granted > 0;
            state.finished = true;
        });
        if fits { Ok(()) } else { Err(Violation::Stream(header.request)) }
    }

    /// Handles the sender's cancellation.
    pub(crate) fn abandon(&self) {
        self.shared.change(|state| state.error = Some(BulkError::Abandoned));
    }
}

impl Drop for Receiving {
    fn drop(&mut self) {
        self.shared.change(|state| {
            state.error.get_or_insert(BulkError::Lost(Reason::Disconnected));
        });
        self.task.abort();
    }
}

impl State {
    /// Buffers received data. A slice pins its whole read buffer, so slices beyond the window's worth of
    /// buffers are copied. Small chunks are merged.
    fn keep(&mut self, body: Bytes, window: usize) {
        if body.len() >= SHORT {
            let is_slice = self.chunks.len() < window / READ_MAX;
            return self.chunks.push_back(if is_slice { body } else { Bytes::copy_from_slice(&body) });
        }
        if let Some(last) = self.chunks.back_mut().filter(|last| last.len() < SHORT) {
            // The only reference, so this appends in place.
            let mut joined =
                std::mem::take(last).try_into_mut().unwrap_or_else(|last| BytesMut::from(&last[..]));
            joined.extend_from_slice(&body);
            *last = joined.freeze();
        } else {
            self.chunks.push_back(Bytes::copy_from_slice(&body));
        }
    }
}

/// Reports how a handler ended, even if it panicked.
struct Ending {
    shared: Arc<Shared>,
    result: Option<Result<Bytes, Status>>,
}

impl Drop for Ending {
    fn drop(&mut self) {
        let panicked =
            || Err(Status::new(StatusCode::Failed, "the handler panicked; see the peer's panic output"));
        let mut result = self.result.take().unwrap_or_else(panicked);
        let len = result.as_ref().map_or(0, Bytes::len);
        if len > BulkOpen::HEAD_MAX {
            let text = format!("response of {len} bytes exceeds BulkOpen::HEAD_MAX (16 KiB); shorten it");
            result = Err(Status::new(StatusCode::Failed, text));
        }
        self.shared.tell(Event::Ended(self.shared.id, result));
    }
}

/// Chunks shorter than this many bytes are merged.
const SHORT: usize = 4 << 10;
/// The number of bytes that a slice of a read buffer can pin.
const READ_MAX: usize = 128 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    /// A 128 KiB read buffer, of which one slice is kept.
    struct Read {
        bytes: Vec<u8>,
        _alive: Arc<()>,
    }

    impl AsRef<[u8]> for Read {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }

    #[test]
    fn unconsumed_chunks_pin_few_read_buffers() {
        let mut state = State::default();
        let alive = Arc::new(());
        let window = 1 << 20;
        for number in 0..window / SHORT {
            let read = Read { bytes: vec![number as u8; READ_MAX], _alive: alive.clone() };
            let read = Bytes::from_owner(read);
            state.keep(read.slice(..SHORT), window);
        }
        let held = (Arc::strong_count(&alive) - 1) * READ_MAX;
        assert!(held <= window, "{held} bytes are held for a window of {window}");
        let kept: Vec<_> = state.chunks.iter().map(|chunk| (chunk[0], chunk.len())).collect();
        assert!(kept.iter().enumerate().all(|(at, chunk)| *chunk == (at as u8, SHORT)), "in order");
    }
}
