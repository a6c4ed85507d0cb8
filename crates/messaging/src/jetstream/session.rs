//! Pull requests. They can deliver after the fetch that sent them has returned, so a task owns them. It keeps such
//! messages leased for the next fetch.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use async_nats::{StatusCode, Subscriber};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use super::api::unavailable;
use super::format;
use super::group::{RemoteGroup, can_drop};
use crate::broker::{Lease, Session, Settlement};
use crate::error::{BoxError, Error, Result};
use crate::{DeadLetter, Outcome, handover};

pub(super) struct RemoteSession {
    group: Arc<RemoteGroup>,
    commands: mpsc::Sender<Command>,
}

enum Command {
    Fetch(Fetch),
    GiveBack(Vec<Lease>),
}

type Fetch = (usize, oneshot::Sender<Result<Vec<Lease>>>);

impl RemoteSession {
    pub(super) async fn start(group: RemoteGroup) -> Result<Self> {
        let (group, (commands, inbox)) = (Arc::new(group), mpsc::channel(16));
        let (config, _) = group.topic.load().await?;
        let client = &group.topic.api.client;
        let reply = client.new_inbox();
        let subscriber = enqueue(&group, client.subscribe(format!("{reply}.*"))).await?;
        let puller = Puller {
            pulls: vec![Pull { remaining: 0, until: Instant::now() }; group.lanes()],
            group: Arc::clone(&group),
            reply,
            subscriber,
            buffer: VecDeque::new(),
            fetches: VecDeque::new(),
            checks: JoinSet::new(),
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
        self.group.settle(lease, settlement).await
    }
}

struct Puller {
    group: Arc<RemoteGroup>,
    /// The start of the subscriber's subjects. The lane follows.
    reply: String,
    subscriber: Subscriber,
    pulls: Vec<Pull>,
    /// Messages that no fetch has taken, with their arrival times.
    buffer: VecDeque<(Instant, Lease)>,
    fetches: VecDeque<Fetch>,
    /// At most one inquiry into why pulls fail.
    checks: JoinSet<Result<()>>,
    /// For a topic that can drop messages: its first sequence number at the last count.
    counted_before: Option<u64>,
}

/// A lane's last pull request.
#[derive(Clone)]
struct Pull {
    remaining: usize,
    /// When the request counts as lost. With nothing remaining, when the next one may be sent.
    until: Instant,
}

impl Puller {
    async fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        let mut extension = interval(self.group.config.visibility_timeout / 4);
        let mut retry = interval(RETRY_PAUSE);
        extension.set_missed_tick_behavior(MissedTickBehavior::Delay);
        retry.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                command = commands.recv() => match command {
                    Some(Command::Fetch(fetch)) => self.fetches.push_back(fetch),
                    Some(Command::GiveBack(leases)) => self.keep(leases),
                    None => break,
                },
                message = self.subscriber.next() => match message {
                    Some(message) => self.receive(message).await,
                    None => return,
                },
                Some(checked) = self.checks.join_next() => if let Ok(Err(error)) = checked { self.fail(&error) },
                _ = extension.tick(), if !self.buffer.is_empty() => self.extend().await,
                _ = retry.tick(), if !self.fetches.is_empty() => {}
            }
            self.drain().await;
            if let Err(error) = self.serve().await {
                self.fail(&error);
            }
        }
        self.release().await;
    }

    /// Unsubscribes, and gives the buffered messages back.
    async fn release(mut self) {
        let _ = enqueue(&self.group, self.subscriber.drain()).await;
        while let Ok(Some(message)) = timeout(RETRY_PAUSE, self.subscriber.next()).await {
            self.receive(message).await;
        }
        if self.pulls.iter().any(|pull| pull.remaining > 0) {
            // NATS 2.9 spends a redelivery on a pull request that has no subscriber, so those must expire first.
            // Short leases may end meanwhile, and are left to do so.
            let wait = PULL_EXPIRY + RETRY_PAUSE;
            self.buffer.retain(|(_, lease)| lease.timeout > 2 * wait);
            sleep(wait).await;
        }
        join_all(self.buffer.iter().map(|(_, lease)| self.group.settle(lease, Settlement::Release))).await;
    }

    async fn drain(&mut self) {
        while let Some(Some(message)) = self.subscriber.next().now_or_never() {
            self.receive(message).await;
        }
    }

    async fn receive(&mut self, received: async_nats::Message) {
        let Some((receipt, (attempt, sequence))) =
            received.reply.and_then(|reply| Some(reply.clone()).zip(position(&reply)))
        else {
            let lane = received.subject.rsplit('.').next().and_then(|lane| lane.parse().ok());
            return self.end_pull(lane.unwrap_or(usize::MAX), received.status);
        };
        let (lane, subject) = self.group.topic.split_subject(&received.subject);
        let pull = &mut self.pulls[lane % self.group.lanes()];
        pull.remaining = pull.remaining.saturating_sub(1);
        if pull.remaining == 0 {
            pull.until = Instant::now();
        }
        let mut message = format::message(subject, received.headers.as_ref(), received.payload);
        (message.sequence, message.attempt) = (sequence, attempt);
        let lease =
            Lease::new(message, self.group.config.visibility_timeout, Bytes::from(receipt.into_string()));
        let only_for = received.headers.and_then(|headers| format::text(&headers, format::GROUP));
        let settlement = if only_for.is_some_and(|group| group != self.group.name) {
            Settlement::Ack
        } else if attempt > self.group.config.deliveries_max {
            Settlement::Nack { delay: None, reason: DeadLetter::EXHAUSTED.to_owned() }
        } else {
            return self.buffer.push_back((Instant::now(), lease));
        };
        if let Err(error) = Box::pin(self.group.settle(&lease, settlement)).await {
            tracing::warn!(%error, sequence, "cannot settle a message that is not to be delivered; retrying later");
        }
    }

    fn end_pull(&mut self, lane: usize, status: Option<StatusCode>) {
        let expired = status == Some(StatusCode::TIMEOUT);
        if let Some(pull) = self.pulls.get_mut(lane) {
            *pull = Pull {
                remaining: 0,
                until: Instant::now() + if expired { Duration::ZERO } else { RETRY_PAUSE },
            };
        }
        if !expired {
            self.check();
        }
    }

    /// Answers the fetches from the buffer, and pulls for the first one that is left.
    async fn serve(&mut self) -> Result<()> {
        self.fetches.retain(|(_, responder)| !responder.is_closed());
        while !self.buffer.is_empty() {
            let Some((max, responder)) = self.fetches.pop_front() else { break };
            let leases = self.buffer.drain(..max.min(self.buffer.len())).map(|(_, lease)| lease).collect();
            self.keep(handover::send(responder, Ok(leases)));
        }
        let now = Instant::now();
        let Some(&(max, _)) =
            self.fetches.front().filter(|_| self.pulls.iter().any(|pull| pull.until <= now))
        else {
            return Ok(());
        };
        Box::pin(self.count_dropped()).await?;

        for lane in 0..self.pulls.len() {
            if self.pulls[lane].until <= now {
                // The last lane is unordered.
                Box::pin(self.pull(lane, if lane + 1 == self.pulls.len() { max } else { 1 })).await?;
            }
        }
        Ok(())
    }

    async fn pull(&mut self, lane: usize, batch: usize) -> Result<()> {
        if self.pulls[lane].remaining > 0 {
            self.check();
        }
        let api = &self.group.topic.api;
        let subject = format!("$JS.API.CONSUMER.MSG.NEXT.{}", self.group.consumer_path(lane));
        let request = format!("{{\"batch\":{batch},\"expires\":{}}}", PULL_EXPIRY.as_nanos());
        let reply = format!("{}.{lane}", self.reply);
        enqueue(&self.group, api.client.publish_with_reply(subject, reply, request.into())).await?;
        self.pulls[lane] =
            Pull { remaining: batch, until: Instant::now() + PULL_EXPIRY + api.config.request_timeout };
        Ok(())
    }

    async fn count_dropped(&mut self) -> Result<()> {
        let Some(before) = self.counted_before else { return Ok(()) };
        let first = self.group.topic.load().await?.1.first_seq;
        if first > before {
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

    async fn extend(&mut self) {
        // A consumer that has stopped fetching must not hold messages for ever.
        let hold_max = self.group.config.visibility_timeout * HOLD_TIMEOUTS_MAX;
        self.buffer.retain(|(arrived, _)| arrived.elapsed() < hold_max);
        join_all(self.buffer.iter().map(|(_, lease)| self.group.settle(lease, Settlement::Extend))).await;
    }

    fn keep(&mut self, leases: Vec<Lease>) {
        leases.into_iter().rev().for_each(|lease| self.buffer.push_front((Instant::now(), lease)));
    }

    fn fail(&mut self, error: &Error) {
        for (_, responder) in self.fetches.drain(..) {
            let _ = responder.send(Err(error.clone()));
        }
    }
}

/// Bounds the wait for room in the client's queue, which stays full while it is disconnected.
async fn enqueue<T, E: Into<BoxError>>(
    group: &RemoteGroup,
    send: impl Future<Output = Result<T, E>>,
) -> Result<T> {
    let sent = timeout(group.topic.api.config.request_timeout, send).await;
    sent.map_err(|elapsed| unavailable(Outcome::NotDone, elapsed))?
        .map_err(|error| unavailable(Outcome::NotDone, error))
}

/// The delivery count and stream sequence in an acknowledgement subject. Newer servers add two tokens before them.
fn position(reply: &str) -> Option<(u32, u64)> {
    let tokens = reply.strip_prefix("$JS.ACK.")?.split('.');
    let mut numbers = tokens.clone().skip(if tokens.count() == 7 { 2 } else { 4 });
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

const BATCH_MAX: usize = 1024;
/// NATS 2.9 skips a redelivery that is due just as the waiting pull expires, and the message then waits for its
/// visibility timeout. A pull often starts with a delay or a lease, so this must not divide their usual lengths.
const PULL_EXPIRY: Duration = Duration::from_millis(1300);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
const HOLD_TIMEOUTS_MAX: u32 = 30;
