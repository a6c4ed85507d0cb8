use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use quorate_transport::{Access, Body, Incoming, Lane, ProtocolId, Status, StatusCode};
use tokio::time::Instant;

use super::{AbortOnDrop, Answer, Event, Held, InProgress, Inbound, Postponed, Receiving, Runner, weight};
use crate::bulk::BulkOpen;
use crate::frame::{Class, Frame, Header, Kind, Violation, detached, encode_status};

/// Incoming frame processing.
impl Inbound {
    /// Processes deferred requests, then new frames. Only non-control requests wait for response buffer
    /// space.
    pub(super) fn hear(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<(), Violation> {
        if !self.postponed.is_empty() {
            self.resume(cx, now);
        }
        loop {
            self.is_paused = !self.may_read();
            if self.is_paused {
                return Ok(());
            }
            let Some(Frame { mut header, mut body }) = self.reader.next()? else { return Ok(()) };
            self.has_received |= matches!(header.kind, Kind::OneWay | Kind::Request | Kind::Open);
            if !self.assembler.passes(&header) {
                let Some(whole) = self.assembler.take(Frame { header, body })? else { continue };
                Frame { header, body } = whole;
            }
            match header.kind {
                Kind::OneWay | Kind::Request => {
                    let mut incoming = Incoming::new(ProtocolId::new(header.protocol), body);
                    incoming.channel = header.channel;
                    incoming.access = self.access;
                    incoming.lane = self.class.lane(header.lane)?;
                    if header.deadline_ms > 0 {
                        incoming.deadline = Some(Duration::from_millis(u64::from(header.deadline_ms)));
                    }
                    self.traffic.heard(header.lane);
                    if let Some(visit) = &self.visit {
                        visit.heard();
                    }
                    if header.kind == Kind::OneWay {
                        self.services.registry.deliver(self.peer, incoming);
                        continue;
                    }
                    self.count(header.request, incoming.lane)?;
                    if incoming.lane == Lane::Control || (self.postponed.is_empty() && self.has_room()) {
                        self.begin(cx, &header, incoming, now);
                    } else {
                        self.postpone(header, incoming, now);
                    }
                }
                Kind::Cancel => self.cancel(header.request),
                Kind::Ping => self.outbox.answer_ping(),
                Kind::Pong if self.class == Class::Bulk => {
                    self.outbox.pong().ok_or(Violation::Unexpected(Kind::Pong))?;
                }
                Kind::Open | Kind::Data | Kind::Finish | Kind::Reset if self.class == Class::Bulk => {
                    self.on_bulk_frame(header, body)?;
                }
                other => return Err(Violation::Unexpected(other)),
            }
        }
    }

    /// Cancels a request, whether it is being received, handled or answered.
    fn cancel(&mut self, request: u32) {
        if let Some(postponed) = self.postponed.remove(request) {
            self.postponed_bytes -= weight_of(&postponed.call);
        } else if !self.assembler.forget(request) && self.calls.remove(&request).is_none() {
            self.outbox.abandon(request);
        }
    }

    /// Rejects duplicate and out-of-order request IDs.
    fn count(&mut self, request: u32, lane: Lane) -> Result<(), Violation> {
        let last = &mut self.last[lane.index()];
        if last.is_some_and(|last| !is_after(request, last)) || self.calls.contains_key(&request) {
            return Err(Violation::Duplicate(request));
        }
        *last = Some(request);
        Ok(())
    }

    /// Defers a request until there is room for its response.
    #[cold]
    fn postpone(&mut self, header: Header, mut call: Incoming, now: Instant) {
        let bytes = self.postponed_bytes + weight_of(&call);
        if bytes > self.config.queue_bytes && !self.postponed.is_empty() {
            let text = format!(
                "{} request bytes are waiting for the caller to read responses; retry later",
                self.postponed_bytes
            );
            let status = Status::new(StatusCode::Overloaded, text);
            // The control lane overtakes the pending responses.
            return self.answer(header.request, Lane::Control.index() as u8, Err(status));
        }
        self.postponed_bytes = bytes;
        // A body longer than a frame was reassembled into its own allocation, so it pins no read buffer.
        call.body = detached(&call.body, Header::BODY_MAX);
        self.postponed.push(Some(header.request), Postponed { header, call, came: now });
    }

    /// Starts deferred requests while there is room.
    #[cold]
    fn resume(&mut self, cx: &mut Context<'_>, now: Instant) {
        while self.has_room() {
            let Some(Postponed { header, mut call, came }) = self.postponed.pop() else { return };
            self.postponed_bytes -= weight_of(&call);
            if let Some(deadline) = &mut call.deadline {
                *deadline = deadline.saturating_sub(now.duration_since(came));
                if deadline.is_zero() {
                    continue;
                }
            }
            self.begin(cx, &header, call, now);
        }
    }

    #[inline(always)]
    fn begin(&mut self, cx: &mut Context<'_>, header: &Header, call: Incoming, now: Instant) {
        let request = header.request;
        let lane = header.lane;
        let urgency = call.lane;
        let len = call.body.len();
        if let Err(status) = self.admit(&call) {
            return self.answer(request, lane, Err(status));
        }
        let expires = call.deadline.and_then(|deadline| now.checked_add(deadline));
        let waker = (!self.services.registry.needs_task(call.protocol)).then(|| self.wakers.take(request));
        let mut answer = Box::pin(self.services.registry.answer(self.peer, call));
        // Poll once inline, because most handlers are immediately ready and need no task.
        let polled = match &waker {
            Some(waker) => answer.as_mut().poll(&mut Context::from_waker(&waker.waker)),
            None => answer.as_mut().poll(cx),
        };
        if let Poll::Ready(result) = polled {
            drop(answer);
            if let Some(waker) = waker {
                self.wakers.give_back(waker);
            }
            return self.answer(request, lane, result);
        }
        let held = Held { _taken: self.share.take(urgency, len), _running: self.running.clone() };
        let runner = match waker {
            Some(waker) => Runner::Polled { answer, waker, _held: held },
            None => self.spawn(request, answer, held),
        };
        self.calls.insert(request, InProgress { runner, lane, expires });
        if let Some(expires) = expires {
            let calls = &self.calls;
            self.deadlines.add(expires, request, calls.len(), |at, id| {
                calls.get(&id).is_some_and(|call| call.expires == Some(at))
            });
        }
    }

    fn spawn(&self, request: u32, answer: Answer, held: Held) -> Runner {
        let events = self.events.clone();
        let unsorted = self.unsorted.clone();
        let task = tokio::spawn(async move {
            let result = answer.await;
            drop(held);
            unsorted.fetch_add(weight(&result), Ordering::Relaxed);
            // An error means that the connection has closed.
            let _ = events.send(Event::Answered(request, result));
        });
        Runner::Task { _task: AbortOnDrop(task.abort_handle()) }
    }

    /// Whether a call may begin.
    #[inline]
    fn admit(&self, call: &Incoming) -> Result<(), Status> {
        if self.is_leaving {
            return Err(Status::new(StatusCode::Rejected, "the node is shutting down; use another node"));
        }
        self.check_orphans()?;
        self.share.check(call.lane, call.body.len())
    }

    /// Limits handlers that keep running after cancellation.
    #[inline]
    fn check_orphans(&self) -> Result<(), Status> {
        let wanted = self.calls.len() + self.streams.len();
        let orphans = (Arc::strong_count(&self.running) - 1).saturating_sub(wanted);
        if orphans < self.config.orphans_max {
            return Ok(());
        }
        let text =
            format!("{orphans} cancelled handlers are still running (orphans_max); check for blocking code");
        Err(Status::new(StatusCode::Overloaded, text))
    }

    fn on_bulk_frame(&mut self, header: Header, body: Bytes) -> Result<(), Violation> {
        let id = header.request;
        match (header.kind, self.streams.get(&id)) {
            (Kind::Open, Some(_)) => return Err(Violation::Stream(id)),
            (Kind::Open, None) => self.open(header, body),
            (Kind::Data, Some(stream)) => stream.data(header, body)?,
            (Kind::Finish, Some(stream)) => stream.finish(header)?,
            (_, Some(stream)) => {
                stream.abandon();
                self.streams.remove(&id);
            }
            // The stream was refused or failed here, and the sender does not know yet.
            (_, None) => {}
        }
        Ok(())
    }

    fn open(&mut self, header: Header, head: Bytes) {
        let begun = if self.is_leaving {
            Err(Status::new(StatusCode::Rejected, "the node is shutting down; use another node"))
        } else if self.streams.len() >= self.config.bulk_streams_max {
            let text =
                format!("{} streams are in progress (bulk_streams_max); retry later", self.streams.len());
            Err(Status::new(StatusCode::Overloaded, text))
        } else if head.len() > BulkOpen::HEAD_MAX {
            Err(Status::new(StatusCode::Rejected, format!("head of {} bytes exceeds 16 KiB", head.len())))
        } else {
            let limits = (self.config.bulk_window, self.config.bulk_idle_max);
            self.access.require(Access::Member).and(self.check_orphans()).and_then(|()| {
                let told = (&self.events, self.running.clone());
                Receiving::begin(self.peer, header, head, &self.services.bulk, limits, told)
            })
        };
        match begun {
            Ok(stream) => drop(self.streams.insert(header.request, stream)),
            Err(status) => self.say(Kind::Reset, header.request, 0, &encode_status(&status)),
        }
    }

    /// Handles an event from a stream's handler.
    pub(super) fn stream_event(&mut self, event: Event) {
        match event {
            Event::Accepted(id, offset) => {
                let Some(stream) = self.streams.get(&id) else { return };
                let mut header = Header::of_request(Kind::Accept, id);
                header.channel = offset;
                header.deadline_ms = stream.window();
                self.outbox.push_urgent(header, &Body::new());
            }
            Event::Credit(id, granted) if self.streams.contains_key(&id) => {
                self.say(Kind::Credit, id, granted, &Body::new());
            }
            Event::Ended(id, result) => {
                if self.streams.remove(&id).is_none() {
                    return;
                }
                match result {
                    Ok(answer) => self.say(Kind::Done, id, 0, &Body::from(answer)),
                    Err(status) => self.say(Kind::Reset, id, 0, &encode_status(&status)),
                }
            }
            Event::Credit(..) | Event::Answered(..) | Event::Invited(_) => {}
        }
    }

    fn say(&mut self, kind: Kind, stream: u32, channel: u64, body: &Body) {
        let mut header = Header::of_request(kind, stream);
        header.channel = channel;
        self.outbox.push_urgent(header, body);
    }
}

/// The accounted size of a deferred request, in bytes.
fn weight_of(call: &Incoming) -> usize {
    size_of::<Postponed>() + call.body.len()
}

/// Compares request IDs modulo 2³⁰.
fn is_after(request: u32, last: u32) -> bool {
    let ahead = request.wrapping_sub(last) & (u32::MAX >> 2);
    ahead > 0 && ahead < 1 << 29
}
