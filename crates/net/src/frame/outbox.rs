use std::collections::VecDeque;
use std::io;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use quorate_transport::Body;
use tokio::io::AsyncWrite;
use tokio::time::Instant;

use super::assembler::split_chunks;
use super::line::Line;
use super::pace::{FRAGMENT_MIN, Pace};
use super::writer::SHORT;
use super::{FrameWriter, Header, Integrity, Kind, detached};

/// A connection's priority write scheduler.
///
/// At most `budget` bytes are passed to the writer, where their order is fixed. Large messages are
/// fragmented, so this bounds head-of-line blocking.
///
/// While writes do not block, the budget doubles up to [`GROWTH`] times its minimum to save system calls. It
/// resets when a write blocks.
pub(crate) struct Outbox {
    writer: FrameWriter,
    lanes: [Line<Sending>; 3],
    /// The queued bytes in each lane, including headers.
    waiting: [usize; 3],
    budget: usize,
    least: usize,
    /// Pongs owed. A counter bounds memory against a peer that pings without reading.
    pings: u64,
    /// The congestion window of a bulk connection, and whether it is enforced.
    pace: Option<Pace>,
    is_paced: bool,
}

/// A message that has not been passed to the writer in full.
struct Sending {
    header: Header,
    chunks: VecDeque<Bytes>,
    left: usize,
}

/// Which lanes have room for more.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Room {
    /// No lane has room.
    None,
    /// Only the control lane has room.
    Control,
    /// All lanes have room.
    All,
}

/// The result of cancelling a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Abandoned {
    /// None of it was passed to the writer, and none will be.
    Untouched,
    /// It was partly sent, so the peer must be notified.
    Cut,
    /// It was already passed to the writer in full, or was never queued.
    Gone,
}

impl Outbox {
    pub(crate) fn new(budget: usize) -> Self {
        Self {
            writer: FrameWriter::default(),
            lanes: Default::default(),
            waiting: [0; 3],
            budget,
            least: budget,
            pings: 0,
            pace: None,
            is_paced: false,
        }
    }

    /// Enables delay-based pacing, for bulk connections.
    pub(crate) fn paced(mut self) -> Self {
        self.pace = Some(Pace::new(Instant::now()));
        self.is_paced = true;
        self
    }

    /// Sets the negotiated integrity mode.
    pub(crate) fn with_integrity(mut self, integrity: Integrity) -> Self {
        self.writer.integrity = integrity;
        self
    }

    /// Suspends pacing while pongs cannot be read.
    pub(crate) fn set_reading_pongs(&mut self, is_reading: bool) {
        self.is_paced = is_reading;
    }

    /// The current limit on the bytes passed to the writer.
    pub(crate) fn budget(&self) -> usize {
        self.budget
    }

    /// The bytes passed to the writer, which urgent messages can no longer overtake.
    #[cfg(test)]
    pub(crate) fn handed(&self) -> usize {
        self.writer.pending()
    }

    /// How many bytes wait to be written.
    pub(crate) fn pending(&self) -> usize {
        self.writer.pending() + self.waiting.iter().sum::<usize>()
    }

    /// The pending bytes that would precede a new control message.
    pub(crate) fn urgent(&self) -> usize {
        self.writer.pending() + self.waiting[0]
    }

    /// Whether everything has been written and flushed.
    pub(crate) fn is_done(&self) -> bool {
        self.writer.is_done() && self.pings == 0 && self.lanes.iter().all(Line::is_empty)
    }

    /// Which lanes may be filled further.
    pub(crate) fn room(&self) -> Room {
        // Control messages must be ready when the writer unblocks, so they are accepted even if it is full.
        if self.waiting[0] >= self.budget {
            Room::None
        } else if self.pending() >= self.budget {
            Room::Control
        } else {
            Room::All
        }
    }

    pub(crate) fn take_unstuck(&mut self) -> bool {
        self.writer.take_unstuck()
    }

    /// Adds a message on the lane of its header.
    #[inline]
    pub(crate) fn push(&mut self, header: Header, body: &Body) {
        let lane = usize::from(header.lane).min(2);
        let size = Header::LEN + body.len();
        let overtakes = self.lanes[..=lane].iter().all(Line::is_empty);
        if overtakes && body.len() <= Header::BODY_MAX && size <= self.free() {
            self.hand_over(header, body);
        } else {
            self.line_up(lane, header, body);
        }
    }

    fn line_up(&mut self, lane: usize, header: Header, body: &Body) {
        let chunks = body.chunks().map(|chunk| detached(chunk, SHORT)).collect();
        let request = matches!(header.kind, Kind::Request | Kind::Reply | Kind::Failure);
        let request = request.then_some(header.request);
        self.lanes[lane].push(request, Sending { header, chunks, left: body.len() });
        self.waiting[lane] += Header::LEN + body.len();
    }

    /// Adds an unfragmented frame ahead of all messages: a ping, a cancellation or a credit.
    pub(crate) fn push_urgent(&mut self, header: Header, body: &Body) {
        self.writer.push(header, body);
    }

    /// Queues a ping.
    pub(crate) fn ping(&mut self) {
        self.push_urgent(Header::new(Kind::Ping), &Body::new());
        if let Some(pace) = &mut self.pace {
            pace.ping(Instant::now());
        }
    }

    /// Queues a pong, which is sent as soon as the writer has room.
    pub(crate) fn answer_ping(&mut self) {
        self.pings += 1;
    }

    /// Handles a pong. Returns the round-trip time if this outbox is paced.
    pub(crate) fn pong(&mut self) -> Option<Duration> {
        self.pace.as_mut()?.pong(Instant::now())
    }

    /// Abandons a cancelled request, or its response.
    pub(crate) fn abandon(&mut self, request: u32) -> Abandoned {
        for (lane, waiting) in self.lanes.iter_mut().zip(&mut self.waiting) {
            let Some(sending) = lane.of_request(request) else { continue };
            let begun = sending.is_begun();
            // A partly sent response cannot be withdrawn, so its remainder is still sent.
            if begun && sending.header.kind != Kind::Request {
                return Abandoned::Gone;
            }
            *waiting -= sending.left + if begun { 0 } else { Header::LEN };
            lane.remove(request);
            return if begun { Abandoned::Cut } else { Abandoned::Untouched };
        }
        Abandoned::Gone
    }

    /// Writes as much as the stream accepts. Ready once everything is written and flushed.
    pub(crate) fn poll_write<W>(&mut self, cx: &mut Context<'_>, writer: &mut W) -> Poll<io::Result<()>>
    where
        W: AsyncWrite + Unpin + ?Sized,
    {
        loop {
            self.pump();
            if self.writer.is_done() && !self.lanes.iter().all(Line::is_empty) {
                // Pacing holds the data until a pong arrives, which wakes the task.
                return Poll::Pending;
            }
            let filled = self.writer.pending() >= self.budget / 2;
            let written = self.writer.poll_write(cx, writer);
            if written.is_pending() {
                self.budget = self.least;
            } else if filled {
                self.budget = (2 * self.budget).min(GROWTH * self.least);
            }
            ready!(written)?;
            if self.is_done() {
                return Poll::Ready(Ok(()));
            }
        }
    }

    /// Passes frames to the writer while it has room.
    fn pump(&mut self) {
        while self.pings > 0 && self.writer.pending() < self.budget {
            self.pings -= 1;
            self.push_urgent(Header::new(Kind::Pong), &Body::new());
        }
        while let Some(lane) = self.lanes.iter().position(|lane| !lane.is_empty()) {
            let room = self.free();
            let Some(sending) = self.lanes[lane].front_mut() else { return };
            let whole = Header::LEN + sending.left;
            // Avoid tiny fragments.
            if room < whole.min(FRAGMENT_MIN) {
                // Data may be held back only while a ping is outstanding.
                if self.pace.as_ref().is_some_and(Pace::needs_ping) {
                    self.ping();
                }
                return;
            }
            let piece = self.pace.as_ref().map_or(room, |pace| room.min(pace.piece()));
            let most = piece.saturating_sub(Header::LEN).min(Header::BODY_MAX);
            let len = if sending.may_be_cut() { sending.left.min(most) } else { sending.left };
            let was_begun = sending.is_begun();
            let mut header = sending.header;
            if was_begun {
                header = Header::new(Kind::Fragment);
                header.lane = lane as u8;
            }
            let body = Body::with_slices(Bytes::new(), split_chunks(&mut sending.chunks, len));
            sending.left -= len;
            self.waiting[lane] -= len;
            if sending.left == 0 {
                self.waiting[lane] -= if was_begun { 0 } else { Header::LEN };
                self.lanes[lane].pop();
            } else if header.kind == Kind::Data {
                // The remainder becomes a separate data frame.
                sending.header.channel += len as u64;
            } else {
                self.waiting[lane] -= if was_begun { 0 } else { Header::LEN };
                header.lane |= Header::MORE;
                // The flag marks the message as partly sent.
                sending.header.lane |= Header::MORE;
            }
            self.hand_over(header, &body);
        }
    }

    /// How many bytes may be handed to the writer.
    #[inline]
    fn free(&self) -> usize {
        let free = self.budget.saturating_sub(self.writer.pending());
        self.pace.as_ref().filter(|_| self.is_paced).map_or(free, |pace| free.min(pace.room()))
    }

    #[inline(always)]
    fn hand_over(&mut self, header: Header, body: &Body) {
        self.writer.push(on_wire(header), body);
        if self.pace.as_mut().is_some_and(|pace| pace.sent(Header::LEN + body.len())) {
            self.ping();
        }
    }
}

/// Stream frames are scheduled on a lane but carry none on the wire.
#[inline]
fn on_wire(mut header: Header) -> Header {
    if matches!(header.kind, Kind::Open | Kind::Data | Kind::Finish | Kind::Reset) {
        header.lane = 0;
    }
    header
}

impl Sending {
    /// Whether the frame is a message or stream data. Other frames are at most 16 KiB.
    fn may_be_cut(&self) -> bool {
        matches!(self.header.kind, Kind::OneWay | Kind::Request | Kind::Reply | Kind::Failure | Kind::Data)
    }

    fn is_begun(&self) -> bool {
        self.header.lane & Header::MORE != 0
    }
}

/// The maximum budget, as a multiple of the minimum.
const GROWTH: usize = 8;
