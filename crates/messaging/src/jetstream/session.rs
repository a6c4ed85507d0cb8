//! Pull requests can deliver after the fetch that sent them has returned, so a task owns them. It keeps such
//! messages for the next fetch, and gives them back if none comes soon.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_nats::StatusCode;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::{BoxStream, FuturesOrdered};
use futures_util::{FutureExt, StreamExt};
use quorate_core::internal::with_sources;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::format::{self, Receipt};
use super::group::{RemoteGroup, can_drop};
use super::lanes::{End, Lanes, Request, Status};
use super::settlement::{screen, settle};
use crate::broker::{Lease, Session, Settlement};
use crate::error::{Error, Result};
use crate::handover;

pub(super) struct RemoteSession {
    pub(super) group: Arc<RemoteGroup>,
    commands: mpsc::Sender<Command>,
}

enum Command {
    Fetch(Fetch),
    GiveBack(Vec<Lease>),
    Drain,
}

type Fetch = (usize, oneshot::Sender<Result<Vec<Lease>>>);

impl RemoteSession {
    pub(super) async fn start(group: RemoteGroup) -> Result<Self> {
        let group = Arc::new(group);
        let (commands, inbox) = mpsc::channel(16);
        let topic = &group.topic;
        let (config, _) = group.topic.load().await?;
        let reply = topic.api.inbox();
        let largest = config.message_bytes_max.min(topic.payload_max) as usize;
        let can_watch = topic.has_sound_consumers();
        let puller = Puller {
            lanes: Lanes::new(group.lanes, can_watch, topic.api.request_timeout, largest, Instant::now()),
            answers: topic.api.subscribe(format!("{reply}.*.*")).await?,
            group: Arc::clone(&group),
            reply,
            screening: FuturesOrdered::new(),
            buffer: VecDeque::new(),
            fetches: VecDeque::new(),
            checks: JoinSet::new(),
            releases: JoinSet::new(),
            counted_before: can_drop(&config).then_some(1),
        };
        tokio::spawn(puller.run(inbox));
        Ok(Self { group, commands })
    }
}

#[async_trait]
impl Session for RemoteSession {
    async fn fetch(&self, max: usize) -> Result<Vec<Lease>> {
        let (responder, response) = oneshot::channel();
        let fetch = Command::Fetch((max.clamp(1, BATCH_MAX), responder));
        self.commands.send(fetch).await.map_err(|_| Error::Closed)?;
        handover::receive(response, |leases| _ = self.commands.try_send(Command::GiveBack(leases))).await
    }

    async fn settle(&self, lease: &Lease, settlement: Settlement) -> Result<()> {
        settle(&self.group, lease, settlement).await
    }

    async fn drain(&self) -> Result<()> {
        let _ = self.commands.send(Command::Drain).await;
        self.commands.closed().await;
        Ok(())
    }
}

struct Puller {
    group: Arc<RemoteGroup>,
    lanes: Lanes,
    /// The start of the subjects of `answers`. A lane and a request ID follow.
    reply: String,
    answers: BoxStream<'static, async_nats::Message>,
    /// Deliveries that need requests of their own, and those behind them.
    screening: FuturesOrdered<BoxFuture<'static, Option<Lease>>>,
    /// Messages that no fetch has taken.
    buffer: VecDeque<Lease>,
    fetches: VecDeque<Fetch>,
    /// At most one inquiry into why pulls fail.
    checks: JoinSet<Result<()>>,
    releases: JoinSet<()>,
    /// For a topic that can drop messages: its first sequence number at the last count.
    counted_before: Option<u64>,
}

impl Puller {
    async fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        let mut timer = pin!(sleep(Duration::ZERO));
        let mut deadline = None;
        loop {
            tokio::select! {
                command = commands.recv() => match command {
                    Some(Command::Fetch(fetch)) => self.fetches.push_back(fetch),
                    Some(Command::GiveBack(leases)) => self.keep(leases),
                    Some(Command::Drain) | None => break,
                },
                answer = self.answers.next() => match answer {
                    Some(answer) => {
                        self.receive(answer);
                        if self.lanes.has_lost() {
                            self.check();
                        }
                    }
                    None => return,
                },
                Some(screened) = self.screening.next() => self.buffer.extend(screened),
                Some(checked) = self.checks.join_next() => match checked {
                    Ok(Err(error)) => self.fail(&error),
                    _ => {
                        self.receive_ready();
                        self.lanes.resume(Instant::now());
                    }
                },
                Some(_) = self.releases.join_next() => {}
                () = &mut timer, if deadline.is_some() => deadline = None,
            }
            self.receive_ready();
            while let Some(Some(screened)) = self.screening.next().now_or_never() {
                self.buffer.extend(screened);
            }
            self.serve();
            let now = Instant::now();
            if let Err(error) = self.pull(now).await {
                self.fail(&error);
            }
            let pulls = if self.fetches.is_empty() { None } else { self.lanes.deadline(now) };
            let next = pulls.into_iter().chain(self.buffer.iter().map(|lease| self.held_until(lease))).min();
            // Waking early does no harm, and is cheaper than moving the timer for each message.
            if let Some(next) = next.filter(|&next| deadline.is_none_or(|deadline| next < deadline)) {
                deadline = Some(next);
                timer.as_mut().reset(next);
            }
        }
        self.fail(&Error::Closed);
        self.finish().await;
    }

    /// Listens until no pull can deliver, and gives all messages back.
    async fn finish(mut self) {
        // A busy server may have yet to see a pull, and what it sends after the subscription ends loses an attempt.
        self.inquire_about_abandoned().await;
        self.receive_ready();
        loop {
            while let Some(screened) = self.screening.next().await {
                self.buffer.extend(screened);
            }
            let until = self.lanes.busy_until().unwrap_or_else(Instant::now);
            let Ok(Some(answer)) = timeout_at(until, self.answers.next()).await else { break };
            self.receive(answer);
        }
        self.answers = futures_util::stream::empty().boxed();
        if self.lanes.abandoned().next().is_some() {
            // Once the server knows that the subscription has ended, an inquiry makes it discard the
            // requests.
            sleep(UNSUBSCRIBE_PAUSE).await;
            self.inquire_about_abandoned().await;
        }
        while let Some(lease) = self.buffer.pop_front() {
            self.release(lease);
        }
        self.releases.join_all().await;
    }

    /// Waits for an answer from each lane on which an old server still has a pull.
    async fn inquire_about_abandoned(&mut self) {
        let inquiries = join_all(self.lanes.abandoned().map(|lane| self.group.lane(lane).info()));
        let _ = timeout(self.group.topic.api.request_timeout, inquiries).await;
    }

    fn receive_ready(&mut self) {
        while let Some(Some(answer)) = self.answers.next().now_or_never() {
            self.receive(answer);
        }
    }

    fn receive(&mut self, received: async_nats::Message) {
        let Some((receipt, subject)) =
            received.reply.as_ref().and_then(|reply| Receipt::parse(reply).zip(Some(reply)))
        else {
            return self.receive_status(&received);
        };
        let now = Instant::now();
        let headers = received.headers.as_ref();
        let (lane, own_subject) = self.group.topic.split_subject(&received.subject);
        let leased = self.lanes.on_message(lane, received.length + subject.len(), now);
        let mut message = format::message(own_subject, headers, received.payload, receipt.published_at);
        message.sequence = receipt.sequence;
        message.attempt = receipt.deliveries;
        let is_for_other = headers.is_some_and(|headers| format::is_for_other(headers, &self.group.name));
        let settings = self.group.settings();
        let is_plain = message.attempt == 1
            && message.due_at.is_none()
            && !is_for_other
            && settings.ack_wait == settings.config.visibility_timeout;
        let receipt = Bytes::copy_from_slice(subject.as_bytes());
        let mut lease = Lease::new(message, settings.ack_wait, receipt);
        lease.sent = Some(leased);
        if leased + lease.timeout <= now {
            return tracing::warn!(
                sequence = lease.message.sequence,
                "a message arrived after its lease had ended"
            );
        }
        // One delivery of a burst reads the settings, and the others wait behind it.
        let is_stale = self.screening.is_empty() && !self.group.are_settings_recent();
        if is_plain && self.screening.is_empty() && !is_stale {
            return self.buffer.push_back(lease);
        }
        let group = Arc::clone(&self.group);
        self.screening.push_back(Box::pin(async move {
            if is_stale {
                let _ = timeout(SETTINGS_WAIT.min(lease.timeout / 4), group.read_settings()).await;
            }
            let sequence = lease.message.sequence;
            match timeout_at(leased + lease.timeout, screen(&group, lease, is_for_other)).await {
                Ok(Ok(lease)) => return lease,
                Ok(Err(error)) => {
                    tracing::warn!(error = %with_sources(&error), sequence, "cannot process a delivery; it will come again")
                }
                Err(_) => tracing::warn!(sequence, "a delivery outlasted its lease; it will come again"),
            }
            None
        }));
    }

    fn receive_status(&mut self, received: &async_nats::Message) {
        let mut tokens = received.subject.rsplit('.');
        let Some((Ok(id), Ok(lane))) = tokens.next().map(str::parse).zip(tokens.next().map(str::parse))
        else {
            return;
        };
        let unfilled = received.headers.as_ref().and_then(|headers| headers.get(UNFILLED));
        let unfilled = unfilled.and_then(|count| count.as_str().parse().ok()).unwrap_or(usize::MAX);
        let status = match (received.status, received.description.as_deref().unwrap_or_default()) {
            (Some(StatusCode::IDLE_HEARTBEAT), _) => Status::Heartbeat,
            (Some(StatusCode::TIMEOUT), _) | (_, "Batch Completed") => Status::Ended(End::Finished, unfilled),
            (_, "Message Size Exceeds MaxBytes") => Status::Ended(End::TooLarge, unfilled),
            _ => Status::Failed,
        };
        if self.lanes.on_status(lane, id, status, Instant::now()) && status == Status::Failed {
            self.check();
        }
    }

    /// Answers the fetches from the buffer, and gives back what has waited too long for one.
    fn serve(&mut self) {
        self.fetches.retain(|(_, responder)| !responder.is_closed());
        while !self.buffer.is_empty() {
            let Some((max, responder)) = self.fetches.pop_front() else { break };
            let hand_out = |lease: Lease| {
                let earlier = |sent: Instant| sent.checked_sub(self.lanes.transit_max(lease.timeout));
                Lease { sent: lease.sent.and_then(earlier).or(lease.sent), ..lease }
            };
            let leases = self.buffer.drain(..max.min(self.buffer.len())).map(hand_out).collect();
            self.keep(responder.send(Ok(leases)).err().and_then(Result::ok).unwrap_or_default());
        }
        let now = Instant::now();
        while let Some(index) = self.buffer.iter().position(|lease| self.held_until(lease) <= now) {
            self.buffer.remove(index).into_iter().for_each(|lease| self.release(lease));
        }
    }

    /// Sends the requests that the first waiting fetch needs.
    async fn pull(&mut self, mut now: Instant) -> Result<()> {
        let Some(&(max, _)) = self.fetches.front() else { return Ok(()) };
        let group = Arc::clone(&self.group);
        let api = &group.topic.api;
        let subject = |lane| group.topic.api.subject(PULL, &group.lane(lane).path());
        if let Some(lane) = self.lanes.take_lost(now) {
            let error = api.silence(&subject(lane), api.request_timeout).into();
            if !matches!(error, Error::Unavailable { .. }) {
                return Err(error);
            }
        }
        if self.lanes.has_lost() {
            self.check();
        }
        let Some(room @ 1..) = max.checked_sub(self.screening.len()) else { return Ok(()) };
        let settings = group.settings();
        self.lanes.lease = settings.ack_wait.min(settings.config.visibility_timeout);
        if self.counted_before.is_some() && self.lanes.next_lane(room, now).is_some() {
            Box::pin(self.count_dropped()).await?;
            now = Instant::now();
        }
        while let Some(request) = self.lanes.next_request(room, now) {
            let Request { lane, id, batch, bytes_max, expiry, heartbeat, .. } = request;
            let expires = expiry.as_nanos();
            let heartbeat = heartbeat.as_nanos();
            let body = format!(
                r#"{{"batch":{batch},"max_bytes":{bytes_max},"expires":{expires},"idle_heartbeat":{heartbeat}}}"#
            );
            if api.send(subject(lane), format!("{}.{lane}.{id}", self.reply), body.into()).await.is_err() {
                self.lanes.on_status(lane, id, Status::Failed, Instant::now());
                self.check();
                break;
            }
        }
        Ok(())
    }

    async fn count_dropped(&mut self) -> Result<()> {
        let first = self.group.topic.load().await?.1.state.first_seq;
        if self.counted_before.is_some_and(|before| first > before) {
            self.group.count_dropped(first, &self.group.consumers().await?).await?;
            self.counted_before = Some(first);
        }
        Ok(())
    }

    /// Finds out whether the group was deleted or the server is unreachable.
    fn check(&mut self) {
        if self.checks.is_empty() {
            let group = Arc::clone(&self.group);
            self.checks.spawn(async move { group.consumers().await.map(drop) });
        }
    }

    /// In an ordered group, a buffered message with a key keeps its whole lane from the other consumers.
    fn held_until(&self, lease: &Lease) -> Instant {
        let blocks_lane = self.lanes.is_ordered() && lease.message.key.is_some();
        let hold = if blocks_lane { ORDERED_HOLD } else { Duration::MAX };
        lease.sent.unwrap_or_else(Instant::now) + hold.min(lease.timeout / 4)
    }

    fn release(&mut self, lease: Lease) {
        let group = Arc::clone(&self.group);
        let end = lease.sent.unwrap_or_else(Instant::now) + lease.timeout;
        // After the lease has ended, the server would apply this to another consumer's delivery.
        if Instant::now() < end {
            self.releases
                .spawn(async move { _ = timeout_at(end, settle(&group, &lease, Settlement::Release)).await });
        }
    }

    fn keep(&mut self, leases: Vec<Lease>) {
        leases.into_iter().rev().for_each(|lease| self.buffer.push_front(lease));
    }

    fn fail(&mut self, error: &Error) {
        for (_, responder) in self.fetches.drain(..) {
            let _ = responder.send(Err(error.clone()));
        }
    }
}

const PULL: &str = "CONSUMER.MSG.NEXT";
const UNFILLED: &str = "Nats-Pending-Messages";
const BATCH_MAX: usize = 1024;
const ORDERED_HOLD: Duration = Duration::from_millis(100);
const SETTINGS_WAIT: Duration = Duration::from_millis(600);
const UNSUBSCRIBE_PAUSE: Duration = Duration::from_millis(20);
