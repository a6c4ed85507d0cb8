use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_transport::error::Reason;
use quorate_transport::{Body, Status};
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::config::EndpointConfig;
use crate::frame::{
    Abandoned, Assembler, Class, Frame, FrameReader, Header, Invitation, Kind, Outbox, Room, Violation,
    decode_status,
};
use crate::handshake::Dialled;
use crate::link::{Batch, Link, Queued, Signal};
use crate::shared::Shared;
use crate::stream::Stream;
use crate::telemetry::{self, Direction, Traffic};

/// A dialled connection: sends messages, requests and cancellations, and receives responses.
///
/// Its task yields once before writing, to batch concurrent senders into one system call.
pub(super) struct Connection<'a> {
    stream: Stream,
    reader: FrameReader,
    assembler: Assembler,
    outbox: Outbox,
    link: &'a Link,
    peer: NodeId,
    class: Class,
    config: &'a EndpointConfig,
    invitations: &'a mpsc::Sender<(NodeId, Invitation)>,
    /// The replacement that takes over once this connection is idle.
    retiring: Option<Retiring>,
    has_sent_data: bool,
    /// The number of responses in the last read that had any. About as many new calls are likely to follow.
    crowd: usize,
    /// The times of the last read, write and ping.
    heard: Instant,
    spoke: Instant,
    pinged: Instant,
    /// Whether a ping is outstanding.
    is_pinging: bool,
    batch: Batch,
    pieces: Vec<(Header, Body)>,
    answers: Vec<(u32, Result<Bytes, Status>)>,
    traffic: Traffic,
}

/// Why a connection isn't used any more.
pub(super) enum Ended {
    /// It ended for this reason.
    For(Reason),
    /// A renewal replaces it, so it must be closed gracefully.
    Succeeded { old: Stream, by: Box<Dialled> },
}

/// A pending renewal. The switch happens as soon as no call is in flight. New sends pause at `hold_from`,
/// remaining calls fail at `end`, and partial writes must finish by `last`.
struct Retiring {
    by: Box<Dialled>,
    hold_from: Instant,
    end: Instant,
    last: Instant,
}

impl Retiring {
    fn new(by: Dialled, now: Instant, grace: Duration) -> Self {
        let end = now + grace;
        Self { by: Box::new(by), hold_from: end - HOLD_MAX.min(grace / 2), end, last: end + grace }
    }

    /// The next time that something changes.
    fn deadline(&self, now: Instant) -> Instant {
        let next = [self.hold_from, self.end].into_iter().find(|at| now < *at);
        next.unwrap_or(self.last)
    }
}

/// The work for one turn of the connection's loop.
#[derive(Default)]
struct Step {
    read: bool,
    timer: bool,
    signal: Option<Signal>,
}

impl<'a> Connection<'a> {
    pub(super) fn new(
        stream: Stream,
        mut reader: FrameReader,
        link: &'a Link,
        shared: &'a Shared,
        peer: NodeId,
        class: Class,
    ) -> Self {
        reader.set_body_max(Header::BODY_MAX);
        let now = Instant::now();
        let config = &shared.config;
        let outbox = class.outbox().with_integrity(stream.integrity);
        Self {
            stream,
            reader,
            assembler: Assembler::new(config.body_max),
            outbox,
            link,
            peer,
            class,
            config,
            invitations: &shared.invitations,
            retiring: None,
            has_sent_data: false,
            crowd: 0,
            heard: now,
            spoke: now,
            pinged: now,
            is_pinging: false,
            batch: Batch::default(),
            pieces: Vec::new(),
            answers: Vec::new(),
            traffic: Traffic::new(Direction::Out, class),
        }
    }

    /// Extends the first keepalive timeout while the peer drains the previous connection.
    pub(super) fn extend_first_timeout(mut self, patience: Duration) -> Self {
        self.heard += patience;
        self
    }

    /// Runs until the connection ends or `successor` replaces it, and returns which happened.
    pub(super) async fn run(
        mut self,
        mut successor: Pin<&mut (impl Future<Output = Result<Dialled, Reason>> + Send)>,
    ) -> Ended {
        let mut timer = pin!(sleep_until(self.ping_at()));
        // Frames that followed the hello may already be buffered.
        if let Err(violation) = self.hear() {
            return cut(self.peer, violation);
        }
        loop {
            let step = poll_fn(|cx| {
                self.poll_successor(cx, successor.as_mut())?;
                self.poll(cx, timer.as_mut())
            });
            let step = match step.await {
                Ok(step) => step,
                Err(why) => return Ended::For(why),
            };
            if step.read {
                if let Err(violation) = self.hear() {
                    return cut(self.peer, violation);
                }
            }
            if step.timer && !self.tick(Instant::now()) {
                return Ended::For(Reason::Disconnected);
            }
            match step.signal {
                Some(Signal::Restarted) => return Ended::For(Reason::PeerRestarted),
                Some(Signal::Done) => {
                    // A peer that was sent nothing has nothing to lose, and need not be waited for.
                    if self.has_sent_data {
                        self.stream.finish(self.config.shutdown_max / 2).await;
                    }
                    return Ended::For(if self.link.is_peer_leaving() {
                        Reason::Disconnected
                    } else {
                        Reason::Closed
                    });
                }
                Some(signal) => {
                    // Unless this is a lone call, other tasks are probably about to send too.
                    let is_alone = signal == Signal::SendAlone && self.crowd <= 1;
                    if !is_alone && self.outbox.pending() == 0 {
                        self.link.gather().await;
                    }
                    self.speak();
                }
                None => {}
            }
            if let Some(Retiring { by, .. }) = self.retired() {
                // Unwritten data is lost, which must be reported as a disconnect.
                if !self.outbox.is_done() {
                    return Ended::For(Reason::Disconnected);
                }
                return Ended::Succeeded { old: self.stream, by };
            }
        }
    }

    /// The replacement, if it is time to switch.
    fn retired(&mut self) -> Option<Retiring> {
        if !self.must_retire() {
            return None;
        }
        if self.link.has_sent() {
            self.link.fail_sent();
        }
        let is_last = Instant::now() >= self.retiring.as_ref()?.last;
        if self.outbox.is_done() || is_last { self.retiring.take() } else { None }
    }

    /// Whether it is time to switch to the replacement, or to fail the calls that prevent that.
    fn must_retire(&self) -> bool {
        self.retiring.as_ref().is_some_and(|retiring| {
            let now = Instant::now();
            let is_due = if self.link.has_sent() { now >= retiring.end } else { self.outbox.is_done() };
            is_due || now >= retiring.last
        })
    }

    /// Polls for the replacement connection.
    fn poll_successor(
        &mut self,
        cx: &mut Context<'_>,
        successor: Pin<&mut impl Future<Output = Result<Dialled, Reason>>>,
    ) -> Result<(), Reason> {
        if self.retiring.is_none() {
            if let Poll::Ready(by) = successor.poll(cx) {
                let grace = self.config.connection_age_grace;
                self.retiring = Some(Retiring::new(by?, Instant::now(), grace));
            }
        }
        Ok(())
    }

    /// Handles the timer. Returns false if the peer has been silent for too long.
    fn tick(&mut self, now: Instant) -> bool {
        self.link.expire(now);
        self.heard = self.stream.last_raw_read().map_or(self.heard, |beneath| beneath.max(self.heard));
        if now.duration_since(self.heard) >= self.config.silence_max {
            return false;
        }
        if now >= self.ping_at() {
            self.pinged = now;
            self.is_pinging = true;
            self.outbox.ping();
        }
        true
    }

    fn poll(&mut self, cx: &mut Context<'_>, mut timer: Pin<&mut Sleep>) -> Poll<Result<Step, Reason>> {
        let mut step = Step::default();
        if !self.outbox.is_done() {
            if let Poll::Ready(Err(_)) = self.outbox.poll_write(cx, &mut self.stream.writer) {
                return Poll::Ready(Err(Reason::Disconnected));
            }
            // A long frame on a slow link: the peer is reading, although it has sent nothing yet.
            if self.outbox.take_unstuck() {
                self.heard = self.heard.max(Instant::now());
            }
        }
        match pin!(self.stream.reader.read_buf(self.reader.room())).poll(cx) {
            Poll::Ready(Ok(0) | Err(_)) => return Poll::Ready(Err(Reason::Disconnected)),
            Poll::Ready(Ok(len)) => {
                self.traffic.received(len);
                step.read = true;
                self.heard = Instant::now();
            }
            Poll::Pending => {}
        }
        let mut room = self.outbox.room();
        let mut wanted = self.ping_at();
        if let Some(retiring) = &self.retiring {
            let now = Instant::now();
            wanted = wanted.min(retiring.deadline(now));
            if now >= retiring.hold_from {
                room = Room::None;
            }
        }
        let (signal, deadline) = self.link.poll_signal(cx, room);
        step.signal = match signal {
            // The last frames are still to be written; that will wake the task.
            Poll::Ready(Signal::Done) if !self.outbox.is_done() => None,
            Poll::Ready(signal) => Some(signal),
            Poll::Pending => None,
        };
        wanted = deadline.map_or(wanted, |deadline| deadline.min(wanted));
        if timer.is_elapsed() || wanted < timer.deadline() {
            timer.as_mut().reset(wanted);
        }
        step.timer = timer.poll(cx).is_ready();
        let is_over = self.must_retire();
        if step.read || step.timer || step.signal.is_some() || is_over {
            Poll::Ready(Ok(step))
        } else {
            Poll::Pending
        }
    }

    /// When the next ping is due: after either direction has been idle, but not right after the last ping.
    fn ping_at(&self) -> Instant {
        self.heard.min(self.spoke).max(self.pinged) + self.config.ping_interval
    }

    fn speak(&mut self) {
        let now = Instant::now();
        let budget = self.outbox.budget();
        self.spoke = now;
        self.has_sent_data = true;
        let has_pieces = self.class == Class::Bulk && self.link.has_pieces();
        let share = if has_pieces { budget / 2 } else { budget };
        let mut batch = std::mem::take(&mut self.batch);
        self.link.take(now, self.outbox.room(), share, &mut batch);
        telemetry::queue_depth(self.class, batch.left);
        let mut taken = 0;
        for queued in &batch.messages {
            let header = header_of(queued, now);
            let len = Header::LEN + queued.message.body.len();
            taken += len;
            self.traffic.sent(header.lane, len);
            self.outbox.push(header, &queued.message.body);
        }
        batch.messages.clear();
        // Cancellations follow the requests, because they may refer to one in this batch.
        for request in batch.cancels.drain(..) {
            if self.outbox.abandon(request) != Abandoned::Untouched {
                self.outbox.push_urgent(Header::of_request(Kind::Cancel, request), &Body::new());
            }
        }
        self.batch = batch;
        if has_pieces {
            self.send_stream_data(budget.saturating_sub(self.outbox.pending()).max(taken));
        }
    }

    /// Streams get the rest of the budget, and at least as many bytes as messages got. So a flood of either
    /// takes at most half of the connection.
    fn send_stream_data(&mut self, budget: usize) {
        let mut pieces = std::mem::take(&mut self.pieces);
        self.link.take_pieces(budget, &mut pieces);
        for (header, body) in pieces.drain(..) {
            self.traffic.sent_piece(Header::LEN + body.len());
            self.outbox.push(header, &body);
        }
        self.pieces = pieces;
    }

    fn hear(&mut self) -> Result<(), Violation> {
        while let Some(Frame { mut header, mut body }) = self.reader.next()? {
            if !self.assembler.passes(&header) {
                let Some(whole) = self.assembler.take(Frame { header, body })? else { continue };
                Frame { header, body } = whole;
            }
            match header.kind {
                Kind::Reply => self.answers.push((header.request, Ok(body))),
                Kind::Failure => self.answers.push((header.request, Err(decode_status(body)))),
                Kind::Pong => {
                    let was_asked = std::mem::take(&mut self.is_pinging);
                    let took = self.outbox.pong().or_else(|| was_asked.then(|| self.pinged.elapsed()));
                    if let Some(took) = took {
                        telemetry::round_trip(self.class, took);
                    }
                }
                Kind::Ping if self.class == Class::Bulk => {
                    self.outbox.answer_ping();
                }
                Kind::Open if self.class == Class::Main => {
                    // If too many are waiting, the peer asks again.
                    let _ = self.invitations.try_send((self.peer, Invitation::from_header(&header)?));
                }
                Kind::Goaway => self.link.peer_leaves(),
                Kind::Accept | Kind::Credit | Kind::Done | Kind::Reset if self.class == Class::Bulk => {
                    self.link.on_stream_frame(header, &body)?;
                }
                other => return Err(Violation::Unexpected(other)),
            }
        }
        if !self.answers.is_empty() {
            self.crowd = self.answers.len();
            self.link.answered(&mut self.answers);
        }
        Ok(())
    }
}

fn cut(peer: NodeId, violation: Violation) -> Ended {
    tracing::warn!(
        %peer, %violation,
        "closed outgoing connection: protocol violation; reconnecting; check the peer's version and the network"
    );
    Ended::For(Reason::ProtocolViolation)
}

fn header_of(queued: &Queued, now: Instant) -> Header {
    let message = &queued.message;
    let mut header = match queued.call {
        Some(request) => Header::of_request(Kind::Request, request),
        None => Header::new(Kind::OneWay),
    };
    header.lane = message.lane.index() as u8;
    header.protocol = message.protocol.get();
    header.channel = message.channel;
    header.deadline_ms = queued.expires.map_or(0, |expires| {
        let remaining = expires.duration_since(now).saturating_add(Duration::from_nanos(999_999)).as_millis();
        u32::try_from(remaining).unwrap_or(u32::MAX).max(1)
    });
    header
}

/// How long new sends are paused before a renewal fails the remaining calls. It is long enough for quick
/// calls to finish, and short enough for heartbeats to wait.
const HOLD_MAX: Duration = Duration::from_millis(100);
