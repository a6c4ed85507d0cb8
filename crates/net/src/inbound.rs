//! An accepted connection: receives messages, requests and streams, and sends responses.

mod hear;
mod wakers;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use quorate_driver::simulation::in_order;
use quorate_transport::{Access, Body, Incoming, NodeIdentity, Status, StatusCode};
use tokio::io::AsyncReadExt;
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, Sleep, sleep_until};

use self::wakers::{CallWaker, Signal, Wakers};
use crate::bulk::{Event, Receiving};
use crate::config::EndpointConfig;
use crate::deadlines::Deadlines;
use crate::frame::{Assembler, Class, FrameReader, Header, Kind, Line, Outbox, Violation, encode_status};
use crate::handshake::Hello;
use crate::services::{Services, Share, Taken};
use crate::shared::Visit;
use crate::stream::Stream;
use crate::telemetry::{self, Direction, Traffic};

/// One task reads, writes and runs the handlers that are immediately ready or need no task. Each other
/// handler gets its own task, which ends with the connection.
pub(crate) struct Inbound {
    stream: Stream,
    reader: FrameReader,
    assembler: Assembler,
    outbox: Outbox,
    peer: NodeIdentity,
    access: Access,
    class: Class,
    services: Services,
    /// The peer's usage of the call limits.
    share: Arc<Share>,
    config: EndpointConfig,
    /// The maximum response length that both ends accept.
    answer_max: usize,
    heard: Instant,
    /// Since when the peer has read none of the pending data.
    stuck: Option<Instant>,
    /// Requests that wait until there is room for their answers.
    postponed: Line<Postponed>,
    postponed_bytes: usize,
    /// Whether frame processing is paused because too many control responses are pending.
    is_paused: bool,
    /// Whether the peer has sent a message, request or stream.
    has_received: bool,
    /// Whether the peer was sent a goaway, and since when the connection has been idle.
    is_leaving: bool,
    idle_since: Option<Instant>,
    calls: BTreeMap<u32, InProgress>,
    wakers: Wakers,
    /// A buffer for the calls that have been woken.
    woken: Vec<Arc<Signal>>,
    /// The last request ID of each lane. IDs must increase.
    last: [Option<u32>; 3],
    /// Held by each call and stream handler's task, including cancelled ones that keep running.
    running: Arc<()>,
    streams: BTreeMap<u32, Receiving>,
    deadlines: Deadlines,
    told: mpsc::UnboundedReceiver<Event>,
    events: mpsc::UnboundedSender<Event>,
    /// The bytes of responses in that channel.
    unsorted: Arc<AtomicUsize>,
    /// A buffer for events received from that channel.
    drained: Vec<Event>,
    traffic: Traffic,
    visit: Option<Visit>,
}

/// A deferred request, whose handler has not started.
struct Postponed {
    header: Header,
    call: Incoming,
    came: Instant,
}

/// A pending handler. Dropping this drops its future.
struct InProgress {
    runner: Runner,
    lane: u8,
    expires: Option<Instant>,
}

enum Runner {
    Task {
        _task: AbortOnDrop,
    },
    /// The connection's task polls it.
    Polled {
        answer: Answer,
        waker: CallWaker,
        _held: Held,
    },
}

type Answer = Pin<Box<dyn Future<Output = Result<Body, Status>> + Send>>;

/// What a pending handler counts against the limits.
struct Held {
    _taken: Taken,
    _running: Arc<()>,
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[derive(Default)]
struct Step {
    reads: usize,
    timer: bool,
    told: bool,
}

/// Why a connection ended.
enum Ending {
    Silent,
    Stuck,
    Lost(io::Error),
    Violated(Violation),
}

impl Inbound {
    pub(crate) fn new(
        stream: Stream,
        mut reader: FrameReader,
        theirs: &Hello,
        access: Access,
        services: Services,
        config: &EndpointConfig,
    ) -> Self {
        reader.set_body_max(Header::BODY_MAX);
        let (events, told) = mpsc::unbounded_channel();
        let outbox = theirs.class.outbox().with_integrity(stream.integrity);
        Self {
            stream,
            reader,
            assembler: Assembler::new(config.body_max),
            outbox,
            peer: theirs.identity,
            access,
            class: theirs.class,
            share: services.limits.share(theirs.identity.node),
            services,
            config: config.clone(),
            answer_max: config.body_max.min(theirs.body_max as usize),
            heard: Instant::now(),
            stuck: None,
            postponed: Line::default(),
            postponed_bytes: 0,
            is_paused: false,
            has_received: false,
            is_leaving: false,
            idle_since: None,
            calls: BTreeMap::new(),
            wakers: Wakers::default(),
            woken: Vec::new(),
            last: [None; 3],
            running: Arc::default(),
            streams: BTreeMap::new(),
            deadlines: Deadlines::default(),
            told,
            events,
            unsorted: Arc::default(),
            drained: Vec::new(),
            traffic: Traffic::new(Direction::In, theirs.class),
            visit: None,
        }
    }

    /// Lets the endpoint invite the peer on this connection.
    pub(crate) fn with_visit(mut self, visit: Option<Visit>) -> Self {
        self.visit = visit;
        self
    }

    /// Serves the connection until it ends. When `closing` turns true, it sends a goaway, rejects new
    /// requests and ends once those in progress are answered.
    pub(crate) async fn run(mut self, mut closing: watch::Receiver<bool>) {
        if let Some(visit) = &self.visit {
            visit.serve(self.events.clone());
        }
        let mut closed = pin!(async move {
            // An error means that the endpoint was dropped.
            let _ = in_order(closing.wait_for(|closing| *closing)).await;
        });
        self.heard = Instant::now();
        let mut timer = pin!(sleep_until(self.heard + self.config.silence_max));
        // Frames that followed the hello may already be buffered.
        let mut unheard = true;
        loop {
            let step = poll_fn(|cx| {
                if !self.is_leaving && closed.as_mut().poll(cx).is_ready() {
                    self.leave();
                }
                if std::mem::take(&mut unheard) {
                    if let Err(violation) = self.hear(cx, self.heard) {
                        return Poll::Ready(Err(Ending::Violated(violation)));
                    }
                }
                self.poll(cx, timer.as_mut())
            });
            let step = match step.await {
                Ok(Some(step)) => step,
                Ok(None) => break,
                Err(ending) => return self.note(&ending),
            };
            if step.timer {
                let now = Instant::now();
                self.expire(now);
                self.heard = self.heard.max(self.stream.last_raw_read().unwrap_or(self.heard));
                if now.duration_since(self.heard) >= self.config.silence_max {
                    return self.note(&Ending::Silent);
                }
                self.stuck = self.stuck.map(|since| since.max(self.stream.last_raw_write().unwrap_or(since)));
                if self.stuck.is_some_and(|since| now.duration_since(since) >= self.stuck_max()) {
                    return self.note(&Ending::Stuck);
                }
            }
            if step.told {
                self.gather().await;
            }
            if step.reads == READS {
                // Yield so that a busy peer cannot starve other tasks.
                tokio::task::yield_now().await;
            }
        }
        // A peer that sent nothing has nothing to lose from an abrupt close.
        if self.has_received {
            self.stream.finish(self.config.shutdown_max / 4).await;
        }
    }

    /// Sends a goaway, which tells the peer to send no more requests.
    fn leave(&mut self) {
        self.is_leaving = true;
        self.outbox.push_urgent(Header::new(Kind::Goaway), &Body::new());
    }

    /// Whether the drain is complete: all requests are answered, and a peer that may have more in flight has
    /// had time to close.
    fn is_over(&mut self) -> bool {
        let is_busy = !(self.postponed.is_empty() && self.calls.is_empty() && self.streams.is_empty());
        if !self.is_leaving || is_busy || !self.outbox.is_done() {
            self.idle_since = None;
            return false;
        }
        let since = *self.idle_since.get_or_insert_with(Instant::now);
        !self.has_received || since.elapsed() >= self.linger()
    }

    /// How long an active peer may go without reading. On a paced connection, a slow link can look like that
    /// for a while.
    fn stuck_max(&self) -> std::time::Duration {
        4 * self.config.silence_max
    }

    fn linger(&self) -> std::time::Duration {
        LINGER.min(self.config.shutdown_max / 4)
    }

    /// Batches finished handlers' responses into one write.
    async fn gather(&mut self) {
        // With one call in progress there is nothing to wait for.
        if self.outbox.pending() == 0 && self.calls.len() > self.drained.len() {
            tokio::task::yield_now().await;
        }
        while self.drained.len() < DRAINED_MAX {
            let Ok(event) = self.told.try_recv() else { break };
            self.drained.push(event);
        }
        let mut drained = std::mem::take(&mut self.drained);
        for event in drained.drain(..) {
            match event {
                Event::Answered(request, result) => {
                    self.unsorted.fetch_sub(weight(&result), Ordering::Relaxed);
                    // If the call is gone, it was cancelled.
                    if let Some(call) = self.calls.remove(&request) {
                        self.answer(request, call.lane, result);
                    }
                }
                Event::Invited(invitation) => self.outbox.push_urgent(invitation.to_header(), &Body::new()),
                event => self.stream_event(event),
            }
        }
        self.drained = drained;
    }

    /// The next step; `None` when the endpoint is closing and everything is done.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        mut timer: Pin<&mut Sleep>,
    ) -> Poll<Result<Option<Step>, Ending>> {
        let mut step = Step::default();
        while step.reads < READS {
            // The responses of all woken calls then share one write.
            let has_polled = self.poll_calls(cx);
            match self.poll_stream(cx) {
                // Polling a call counts as a read, so that one that keeps waking itself cannot hold the
                // thread.
                Ok(has_read) if has_read || has_polled => step.reads += 1,
                Ok(_) => break,
                Err(ending) => return Poll::Ready(Err(ending)),
            }
        }
        if self.is_over() {
            return Poll::Ready(Ok(None));
        }
        step.told = self.told.poll_recv_many(cx, &mut self.drained, DRAINED_MAX).is_ready();
        let mut wanted = self.heard + self.config.silence_max;
        if let Some(since) = self.stuck {
            wanted = wanted.min(since + self.stuck_max());
        }
        if let Some(deadline) = self.deadlines.earliest() {
            wanted = wanted.min(deadline);
        }
        if let Some(since) = self.idle_since {
            wanted = wanted.min(since + self.linger());
        }
        if timer.is_elapsed() || wanted < timer.deadline() {
            timer.as_mut().reset(wanted);
        }
        step.timer = timer.poll(cx).is_ready();
        if step.reads > 0 || step.timer || step.told { Poll::Ready(Ok(Some(step))) } else { Poll::Pending }
    }

    /// Polls the calls without a task that have been woken. Returns false if there are none.
    fn poll_calls(&mut self, cx: &Context<'_>) -> bool {
        let mut woken = std::mem::take(&mut self.woken);
        self.wakers.collect(cx, &mut woken);
        let has_polled = !woken.is_empty();
        for signal in woken.drain(..) {
            let request = signal.acknowledge();
            // The call may have been cancelled.
            let Entry::Occupied(mut call) = self.calls.entry(request) else { continue };
            let Runner::Polled { answer, waker, .. } = &mut call.get_mut().runner else { continue };
            let Poll::Ready(result) = answer.as_mut().poll(&mut Context::from_waker(&waker.waker)) else {
                continue;
            };
            let InProgress { runner, lane, .. } = call.remove();
            if let Runner::Polled { waker, .. } = runner {
                self.wakers.give_back(waker);
            }
            self.answer(request, lane, result);
        }
        self.woken = woken;
        has_polled
    }

    /// Writes pending data and processes input. Returns false if neither can progress.
    fn poll_stream(&mut self, cx: &mut Context<'_>) -> Result<bool, Ending> {
        if !self.outbox.is_done() {
            self.write(cx).map_err(Ending::Lost)?;
        }
        // While reading is paused, pongs cannot arrive, so pacing is suspended.
        let may_read = self.may_read();
        self.outbox.set_reading_pongs(may_read);
        if !may_read {
            return Ok(false);
        }
        let now;
        if self.is_paused || (!self.postponed.is_empty() && self.has_room()) {
            now = Instant::now();
        } else {
            match pin!(self.stream.reader.read_buf(self.reader.room())).poll(cx) {
                Poll::Ready(Ok(0)) => return Err(Ending::Lost(io::ErrorKind::UnexpectedEof.into())),
                Poll::Ready(Err(error)) => return Err(Ending::Lost(error)),
                Poll::Ready(Ok(len)) => self.traffic.received(len),
                Poll::Pending => return Ok(false),
            }
            now = Instant::now();
            self.heard = now;
        }
        self.hear(cx, now).map_err(Ending::Violated)?;
        Ok(true)
    }

    fn write(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let before = self.outbox.pending();
        match self.outbox.poll_write(cx, &mut self.stream.writer) {
            Poll::Ready(written) => {
                self.stuck = None;
                written?;
            }
            Poll::Pending if self.outbox.pending() < before => self.stuck = Some(Instant::now()),
            Poll::Pending => {
                self.stuck.get_or_insert_with(Instant::now);
            }
        }
        if self.outbox.take_unstuck() {
            self.heard = Instant::now();
        }
        Ok(())
    }

    /// Whether there is room for another response, and so for another non-control request.
    fn has_room(&self) -> bool {
        self.outbox.pending() + self.unsorted.load(Ordering::Relaxed) < ANSWERS_MAX
    }

    /// Whether pending control responses are below the limit at which reading stops.
    fn may_read(&self) -> bool {
        self.outbox.urgent() < URGENT_MAX
    }

    /// Drops handlers whose callers have given up by now. They need no answer.
    fn expire(&mut self, now: Instant) {
        let live = self.calls.iter().filter_map(|(request, call)| Some((call.expires?, *request)));
        self.deadlines.look_ahead(now, live);
        while let Some((at, request)) = self.deadlines.take_passed(now) {
            if self.calls.get(&request).is_some_and(|call| call.expires == Some(at)) {
                self.calls.remove(&request);
            }
        }
    }

    #[inline]
    fn answer(&mut self, request: u32, lane: u8, result: Result<Body, Status>) {
        match &result {
            Ok(body) if body.len() <= self.answer_max => self.reply(Kind::Reply, request, lane, body),
            Ok(body) => {
                let text = format!(
                    "response of {} bytes exceeds the limit of {}; split it",
                    body.len(),
                    self.answer_max
                );
                self.refuse(request, lane, &Status::new(StatusCode::Failed, text));
            }
            Err(status) => self.refuse(request, lane, status),
        }
    }

    #[cold]
    fn refuse(&mut self, request: u32, lane: u8, status: &Status) {
        telemetry::refused_call(status.code());
        self.reply(Kind::Failure, request, lane, &encode_status(status));
    }

    fn reply(&mut self, kind: Kind, request: u32, lane: u8, body: &Body) {
        let mut header = Header::of_request(kind, request);
        header.lane = lane;
        self.traffic.sent(lane, Header::LEN + body.len());
        self.outbox.push(header, body);
    }

    fn note(&self, ending: &Ending) {
        let peer = self.peer;
        match ending {
            Ending::Silent => {
                tracing::debug!(%peer, "closed incoming connection: no activity within silence_max")
            }
            Ending::Stuck => {
                tracing::debug!(%peer, "closed incoming connection: peer is not reading responses")
            }
            Ending::Lost(error) => tracing::debug!(%peer, %error, "incoming connection lost"),
            Ending::Violated(violation) if self.services.warnings.is_due() => {
                tracing::warn!(
                    %peer, %violation,
                    "closed incoming connection: protocol violation; check the peer's version and the network"
                );
            }
            Ending::Violated(violation) => {
                tracing::debug!(%peer, %violation, "closed incoming connection: protocol violation");
            }
        }
    }
}

/// The accounted size of a pending response, in bytes.
fn weight(result: &Result<Body, Status>) -> usize {
    Header::LEN + result.as_ref().map_or_else(|status| status.text().len(), Body::len)
}

/// The maximum number of responses in one write.
const DRAINED_MAX: usize = 256;
/// Pending response bytes above which non-control requests are deferred.
const ANSWERS_MAX: usize = 1 << 20;
/// Pending control and already scheduled bytes above which reading stops.
const URGENT_MAX: usize = 2 << 20;
/// The maximum number of consecutive reads.
const READS: usize = 8;
/// How long a draining node waits for an idle peer to close, so that requests in transit get a response.
const LINGER: std::time::Duration = std::time::Duration::from_millis(250);

#[cfg(test)]
mod tests;
