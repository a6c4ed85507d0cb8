//! The sending ends of bulk streams, under the lock of their link.

use std::collections::{BTreeMap, VecDeque};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use quorate_transport::error::Reason;
use quorate_transport::{Body, Status, StatusCode};

use super::Left;
use crate::error::BulkError;
use crate::frame::{Header, Kind, Violation, decode_status, encode_status};

/// All streams of a link.
pub(super) struct Streams {
    open: BTreeMap<u32, Sending>,
    /// Streams that were cancelled after they were announced to the peer.
    resets: Vec<u32>,
    next: u32,
    /// The stream served last, for round-robin.
    served: u32,
    max: usize,
    buffer_max: usize,
}

struct Sending {
    protocol: u16,
    channel: u64,
    head: Bytes,
    /// Whether the stream was announced to the peer.
    told: bool,
    /// The receiver's start offset, once it has accepted the stream.
    accepted: Option<u64>,
    chunks: VecDeque<Bytes>,
    queued: usize,
    /// The offset of the first unsent byte, and the credit limit.
    at: u64,
    granted: u64,
    finished: bool,
    finish_sent: bool,
    result: Option<Result<Bytes, BulkError>>,
    waker: Option<Waker>,
}

impl Sending {
    fn end(&mut self, result: Result<Bytes, BulkError>, left: &mut Left) {
        left.bodies.extend(self.chunks.drain(..));
        left.bodies.push(std::mem::take(&mut self.head));
        left.wakers.extend(self.waker.take());
        self.queued = 0;
        self.result.get_or_insert(result);
    }

    fn is_over(&self) -> bool {
        self.result.is_some()
    }

    fn has_work(&self) -> bool {
        if self.is_over() {
            return false;
        }
        !self.told || self.sendable() > 0 || (self.finished && !self.finish_sent && self.chunks.is_empty())
    }

    fn sendable(&self) -> usize {
        let credit = usize::try_from(self.granted.saturating_sub(self.at)).unwrap_or(usize::MAX);
        self.chunks.front().map_or(0, |chunk| chunk.len().min(credit).min(Header::BODY_MAX))
    }
}

impl Streams {
    pub(super) fn new(max: usize, buffer_max: usize) -> Self {
        Self { open: BTreeMap::new(), resets: Vec::new(), next: 0, served: 0, max, buffer_max }
    }

    pub(super) fn has_work(&self) -> bool {
        !self.resets.is_empty() || self.open.values().any(Sending::has_work)
    }

    /// Whether no stream is active and the peer has been notified of the abandoned ones.
    pub(super) fn is_empty(&self) -> bool {
        self.resets.is_empty() && self.open.values().all(Sending::is_over)
    }

    /// Whether an active stream has been announced to the peer.
    pub(super) fn has_announced(&self) -> bool {
        self.open.values().any(|stream| stream.told && !stream.is_over())
    }

    /// Opens a stream with its header. `None` if there are too many.
    pub(super) fn begin(&mut self, protocol: u16, channel: u64, head: &mut Bytes) -> Option<u32> {
        if self.open.len() >= self.max {
            return None;
        }
        while self.open.contains_key(&self.next) {
            self.next = self.next.wrapping_add(1);
        }
        let id = self.next;
        self.next = self.next.wrapping_add(1);
        let stream = Sending {
            protocol,
            channel,
            head: std::mem::take(head),
            told: false,
            accepted: None,
            chunks: VecDeque::new(),
            queued: 0,
            at: 0,
            granted: 0,
            finished: false,
            finish_sent: false,
            result: None,
            waker: None,
        };
        self.open.insert(id, stream);
        Some(id)
    }

    /// The offset at which the receiver wants the stream to begin.
    pub(super) fn poll_accepted(&mut self, id: u32, cx: &Context<'_>) -> Poll<Result<u64, BulkError>> {
        let Some(stream) = self.open.get_mut(&id) else { return Poll::Ready(Err(gone())) };
        match (stream.accepted, &stream.result) {
            (Some(offset), _) => Poll::Ready(Ok(offset)),
            (None, Some(result)) => Poll::Ready(Err(result.clone().err().unwrap_or_else(gone))),
            (None, None) => pend(stream, cx),
        }
    }

    /// Buffers bytes if there is room.
    pub(super) fn poll_write(
        &mut self,
        id: u32,
        cx: &Context<'_>,
        bytes: &mut Bytes,
    ) -> Poll<Result<(), BulkError>> {
        let Some(stream) = self.open.get_mut(&id) else { return Poll::Ready(Err(gone())) };
        if let Some(result) = &stream.result {
            return Poll::Ready(Err(result.clone().err().unwrap_or_else(gone)));
        }
        if stream.queued > 0 && stream.queued.saturating_add(bytes.len()) > self.buffer_max {
            return pend(stream, cx);
        }
        stream.queued += bytes.len();
        if !bytes.is_empty() {
            stream.chunks.push_back(std::mem::take(bytes));
        }
        Poll::Ready(Ok(()))
    }

    /// Polls until all bytes are sent and the receiver has responded.
    pub(super) fn poll_finish(&mut self, id: u32, cx: &Context<'_>) -> Poll<Result<Bytes, BulkError>> {
        let Some(stream) = self.open.get_mut(&id) else { return Poll::Ready(Err(gone())) };
        stream.finished = true;
        match stream.result.clone() {
            Some(result) => Poll::Ready(result),
            None => pend(stream, cx),
        }
    }

    /// A value that changes whenever the stream advances. The sink uses it to distinguish a slow peer from a
    /// stalled one.
    pub(super) fn progress(&self, id: u32) -> (u64, u64) {
        self.open.get(&id).map_or((0, 0), |stream| (stream.at, stream.granted))
    }

    /// Releases a stream for its sink. Returns whether it had been announced to the peer.
    pub(super) fn release(&mut self, id: u32, left: &mut Left) -> bool {
        let Some(mut stream) = self.open.remove(&id) else { return false };
        if stream.told && !stream.is_over() {
            self.resets.push(id);
        }
        stream.end(Err(BulkError::Abandoned), left);
        stream.told
    }

    /// Dequeues about `budget` bytes, round-robin over the streams.
    pub(super) fn take(&mut self, budget: usize, pieces: &mut Vec<(Header, Body)>, left: &mut Left) {
        for id in self.resets.drain(..) {
            let text = Status::new(StatusCode::Failed, "the sender cancelled the stream");
            pieces.push((on_bulk(Header::of_request(Kind::Reset, id)), encode_status(&text)));
        }
        let mut idle = 0;
        let mut taken = 0;
        while idle < self.open.len() && taken < budget {
            let after = (std::ops::Bound::Excluded(self.served), std::ops::Bound::Unbounded);
            let next = self.open.range(after).next().or_else(|| self.open.iter().next());
            let Some(id) = next.map(|(id, _)| *id) else { return };
            self.served = id;
            let Some(stream) = self.open.get_mut(&id) else { return };
            if stream.has_work() {
                idle = 0;
                let (header, body) = stream.advance(id);
                taken += Header::LEN + body.len();
                pieces.push((header, body));
                left.wakers.extend(stream.waker.take());
            } else {
                idle += 1;
            }
        }
    }

    /// Handles a frame about a stream. Frames about cancelled streams are ignored.
    pub(super) fn hear(&mut self, header: Header, body: &Bytes, left: &mut Left) -> Result<(), Violation> {
        let id = header.request;
        let Some(stream) = self.open.get_mut(&id).filter(|stream| stream.told && !stream.is_over()) else {
            return Ok(());
        };
        match header.kind {
            Kind::Accept if stream.accepted.is_none() => {
                stream.accepted = Some(header.channel);
                stream.at = header.channel;
                stream.granted = header.channel.saturating_add(u64::from(header.deadline_ms));
                left.wakers.extend(stream.waker.take());
            }
            Kind::Credit if stream.accepted.is_some() => {
                stream.granted = stream.granted.max(header.channel);
            }
            Kind::Done if stream.finish_sent => stream.end(Ok(body.clone()), left),
            Kind::Reset => {
                let status = decode_status(body.clone());
                stream.end(Err(BulkError::Refused(status)), left);
            }
            _ => return Err(Violation::Stream(id)),
        }
        Ok(())
    }

    /// Handles a lost connection. Announced streams fail, and the others wait for the next connection.
    pub(super) fn lost(&mut self, why: Reason, left: &mut Left) {
        self.resets.clear();
        self.end_where(|stream| stream.told, &BulkError::Lost(why), left);
    }

    /// Fails the streams that were never announced.
    pub(super) fn purge(&mut self, why: Reason, left: &mut Left) {
        self.end_where(|stream| !stream.told, &BulkError::NotSent(why), left);
    }

    fn end_where(&mut self, which: impl Fn(&Sending) -> bool, error: &BulkError, left: &mut Left) {
        let ending = self.open.values_mut().filter(|stream| !stream.is_over() && which(stream));
        ending.for_each(|stream| stream.end(Err(error.clone()), left));
    }
}

impl Sending {
    /// The next piece.
    fn advance(&mut self, id: u32) -> (Header, Body) {
        if !self.told {
            self.told = true;
            let mut header = on_bulk(Header::of_request(Kind::Open, id));
            header.protocol = self.protocol;
            header.channel = self.channel;
            return (header, Body::from(std::mem::take(&mut self.head)));
        }
        let len = self.sendable();
        if let Some(first) = self.chunks.front_mut().filter(|_| len > 0) {
            let piece = first.split_to(len);
            if first.is_empty() {
                self.chunks.pop_front();
            }
            let mut header = on_bulk(Header::of_request(Kind::Data, id));
            header.channel = self.at;
            self.at += len as u64;
            self.queued -= len;
            (header, Body::from(piece))
        } else {
            self.finish_sent = true;
            let mut header = on_bulk(Header::of_request(Kind::Finish, id));
            header.channel = self.at;
            (header, Body::new())
        }
    }
}

fn pend<T>(stream: &mut Sending, cx: &Context<'_>) -> Poll<T> {
    stream.waker = Some(cx.waker().clone());
    Poll::Pending
}

/// The error for a stream unknown to its link. Unreachable, as the owner releases a stream only at its end.
const fn gone() -> BulkError {
    BulkError::Lost(Reason::Closed)
}

fn on_bulk(mut header: Header) -> Header {
    header.lane = quorate_transport::Lane::Bulk.index() as u8;
    header
}
