//! The Tokio driver for state machines that emit [`Work`](crate::Work). It makes no protocol decision.

mod disk;
mod inbox;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use quorate_clocks::TimeSource;
use quorate_core::{Core, NodeId, Outcome, Time};
use quorate_transport::{
    Body, Handler, Lane, Message as Carried, ProtocolId, Registration, SendError, Transport,
};
use tokio::sync::{oneshot, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, Sleep, timeout};

use self::disk::Disk;
use self::inbox::{Batch, Inbox, Request};
use super::alarms::{Alarm, Alarms};
use super::stop::{StopReason, panic_text};
use crate::error::ConfigError;
use crate::io::Urgency;
use crate::storage::shared::{SharedStorage, WeakStorage};
use crate::storage::{Storage, StorageError};
use crate::wire::WireError;
use crate::work::{Finished, Work};

/// A core that can be hosted: how its inputs and outputs are read.
pub(crate) trait Hosted: Core<Input: Send, Output: Send> + Send + 'static {
    /// What nodes say to each other.
    type Message: Send + 'static;
    /// What callers want.
    type Request: Send + 'static;
    /// What they get.
    type Reply: Send + 'static;
    /// What observers are told.
    type Event: std::fmt::Debug;
    /// How the core stands.
    type Status: Clone + PartialEq + Send + Sync + 'static;

    fn decode(body: Bytes) -> Result<Self::Message, WireError>;
    fn message(from: NodeId, message: Self::Message) -> Self::Input;
    fn finished(finished: Finished) -> Self::Input;
    fn request(id: u64, request: Self::Request, deadline: Time) -> Self::Input;
    fn passed() -> Self::Input;
    /// The wall clock, for cores that go by it.
    fn wall(wall: Time) -> Option<Self::Input>;
    fn effect(output: Self::Output) -> Effect<Self::Reply, Self::Event>;
    /// What to tell of an event that an operator must hear of. Without keys and values: it goes to the log.
    fn alarm(event: &Self::Event) -> Option<Alarm>;
    fn status(&self) -> Self::Status;
}

/// What a core wants of the world.
pub(crate) enum Effect<R, E> {
    Send { to: NodeId, head: Bytes, slices: Vec<Bytes>, urgency: Urgency },
    Work(Work),
    Reply { id: u64, reply: R },
    Event(E),
}

/// Is told what happens, and must not block.
pub(crate) type Observer<E> = Box<dyn FnMut(&E) + Send>;

/// What a core lives in.
pub(crate) struct Around<C: Hosted> {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) protocol: ProtocolId,
    pub(crate) wall: Box<dyn TimeSource + Send>,
    pub(crate) observer: Observer<C::Event>,
    pub(crate) requests_max: usize,
}

/// A core that is hosted. When the last of these is dropped, the core ends, and its storage is let go.
pub(crate) struct Host<C: Hosted> {
    inbox: Arc<Inbox<C>>,
    status: watch::Receiver<C::Status>,
    ended: watch::Receiver<Option<StopReason>>,
    pub(crate) storage: WeakStorage,
}

/// Why a request has no reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unanswered {
    /// So many wait already. Nothing was begun.
    Full { limit: usize },
    /// The core had ended before. Nothing was begun.
    NotRunning,
    /// It has ended meanwhile.
    Stopped,
}

impl<C: Hosted> Host<C> {
    /// Starts a core on the current runtime, unless the transport refuses the protocol.
    pub(crate) fn start(core: C, storage: Box<dyn Storage>, around: Around<C>) -> Result<Self, String> {
        let inbox = Arc::new(Inbox::new(around.requests_max));
        let registration = around
            .transport
            .register(around.protocol, Arc::clone(&inbox) as Arc<dyn Handler>)
            .map_err(|error| error.to_string())?;
        let (status, status_seen) = watch::channel(core.status());
        let (ended, ended_seen) = watch::channel(None);
        let end = End { inbox: Arc::clone(&inbox), ended };
        let shared = SharedStorage::new(storage);
        let storage = shared.downgrade();
        let task = Task {
            core,
            start: Instant::now(),
            now: Time::ZERO,
            disk: Disk::new(Box::new(shared), Arc::clone(&inbox)),
            inbox: Arc::clone(&inbox),
            around,
            _registration: registration,
            alarms: Alarms::new(),
            waiting: BTreeMap::new(),
            requests: 0,
            look: Time::ZERO,
            status,
        };
        tokio::spawn(task.run(end));
        Ok(Self { inbox, status: status_seen, ended: ended_seen, storage })
    }

    /// Has a request answered. Once the future has been polled, the request is carried out even if it is dropped,
    /// without anybody to hear of it.
    pub(crate) async fn ask(&self, request: C::Request, within: Duration) -> Result<C::Reply, Unanswered> {
        let (reply, answer) = oneshot::channel();
        self.inbox.request(Request { request, within, reply })?;
        answer.await.map_err(|_| Unanswered::Stopped)
    }

    pub(crate) fn status(&self) -> watch::Receiver<C::Status> {
        self.status.clone()
    }

    pub(crate) fn stop(&self) {
        self.inbox.stop(StopReason::Shutdown);
    }

    pub(crate) async fn ended(&self) -> StopReason {
        let mut ended = self.ended.clone();
        let reason = ended.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        reason.unwrap_or(StopReason::Runtime)
    }
}

impl<C: Hosted> Drop for Host<C> {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Refuses limits, named and in bytes, up to which a message could be too long for the transport: nothing behind it
/// would ever arrive.
pub(crate) fn fit(transport: &dyn Transport, limits: &[(&'static str, usize)]) -> Result<(), ConfigError> {
    let room = transport.body_max().saturating_sub(HEAD_BYTES_MAX);
    match limits.iter().find(|(_, bytes)| *bytes > room) {
        Some((field, _)) => {
            Err(ConfigError { field, reason: "must be at least 64 KiB below the transport's `body_max`" })
        }
        None => Ok(()),
    }
}

/// Reads what a core is started from, on a thread that may block if the storage does.
pub(crate) async fn recover<R: Send + 'static>(
    storage: Box<dyn Storage>,
    read: fn(&dyn Storage) -> Result<R, StorageError>,
) -> Result<(Box<dyn Storage>, R), StorageError> {
    if !storage.blocks() {
        let recovered = read(storage.as_ref())?;
        return Ok((storage, recovered));
    }
    let read = move || read(storage.as_ref()).map(|recovered| (storage, recovered));
    spawn_blocking(read).await.unwrap_or_else(|error| {
        let (doing, reason) = ("recovering its state", error.to_string());
        Err(StorageError::Failed { doing, reason, outcome: Outcome::NotDone })
    })
}

struct Task<C: Hosted> {
    core: C,
    start: Instant,
    now: Time,
    inbox: Arc<Inbox<C>>,
    disk: Disk<C>,
    around: Around<C>,
    _registration: Registration,
    alarms: Alarms<C::Event>,
    waiting: BTreeMap<u64, oneshot::Sender<C::Reply>>,
    requests: u64,
    /// When the wall clock is looked at next, and the status told.
    look: Time,
    status: watch::Sender<C::Status>,
}

impl<C: Hosted> Task<C> {
    async fn run(mut self, end: End<C>) {
        let reason = self.turns().await;
        let node = self.around.transport.local().node;
        match &reason {
            StopReason::Shutdown => tracing::info!(%node, "node stopping"),
            reason => tracing::error!(%node, %reason, "node stopping"),
        }
        end.inbox.close();
        let Self { disk, around, waiting, status, _registration, .. } = self;
        // Who waits for an answer hears of the end by the loss of its sender.
        drop((around, waiting, status, _registration));
        if timeout(STOP_WAIT_MAX, disk.release()).await.is_err() {
            tracing::error!(
                %node,
                "timed out waiting for a storage call during shutdown; the storage may still be open"
            );
        }
        end.ended.send_replace(Some(reason));
    }

    /// Turns until there is a reason to stop: take all that has come in, carry out all that comes of it.
    async fn turns(&mut self) -> StopReason {
        let mut batch = Batch::default();
        let mut alarm = pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            match catch_unwind(AssertUnwindSafe(|| self.turn(&mut batch))) {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(reason)) => return reason,
                Err(payload) => return StopReason::Bug(panic_text(payload.as_ref())),
            }
            self.sleep(alarm.as_mut()).await;
            // Whoever is about to put something in, too, does so before the batch is taken.
            tokio::task::yield_now().await;
            self.inbox.take(&mut batch);
        }
    }

    /// Until something has come in, or there is something to do.
    async fn sleep(&mut self, mut alarm: Pin<&mut Sleep>) {
        let deadline = self.core.deadline().map_or(self.look, |deadline| deadline.min(self.look));
        let deadline = self.start + deadline.since(Time::ZERO).min(FAR);
        // An alarm that is early does no harm, and setting one costs more.
        if alarm.is_elapsed() || deadline < alarm.deadline() {
            alarm.as_mut().reset(deadline);
        }
        poll_fn(|cx| match self.inbox.poll_ready(cx) {
            Poll::Ready(()) => Poll::Ready(()),
            Poll::Pending => alarm.as_mut().poll(cx),
        })
        .await;
    }

    fn turn(&mut self, batch: &mut Batch<C>) -> ControlFlow<StopReason> {
        self.now = self.now.max(Time::ZERO + self.start.elapsed());
        let looks = self.now >= self.look;
        if looks {
            self.look = self.now + LOOK_EACH;
            let wall = C::wall(self.around.wall.reading());
            wall.into_iter().for_each(|wall| self.core.handle(self.now, wall));
        }
        for finished in batch.finished.drain(..) {
            self.core.handle(self.now, C::finished(finished));
        }
        for (from, message) in batch.messages.drain(..) {
            self.core.handle(self.now, C::message(from, message));
        }
        for request in batch.requests.drain(..) {
            self.begin(request);
        }
        // Last: an answer that waited in the inbox while the process was stalled still counts.
        if self.core.deadline().is_some_and(|deadline| deadline <= self.now) {
            self.core.handle(self.now, C::passed());
        }
        let told = self.outputs()?;
        if looks || told {
            let status = self.core.status();
            self.status.send_if_modified(|told| {
                let changed = *told != status;
                *told = status;
                changed
            });
        }
        batch.stop.take().map_or(ControlFlow::Continue(()), ControlFlow::Break)
    }

    fn begin(&mut self, request: Request<C>) {
        let Request { request, within, reply } = request;
        self.requests += 1;
        self.waiting.insert(self.requests, reply);
        self.core.handle(self.now, C::request(self.requests, request, self.now + within));
    }

    /// Carries out all that the core wants, and what comes of it in place. Whether there was something to tell
    /// observers.
    fn outputs(&mut self) -> ControlFlow<StopReason, bool> {
        let mut told = false;
        loop {
            while let Some(output) = self.core.poll() {
                match C::effect(output) {
                    Effect::Send { to, head, slices, urgency } => {
                        let lane = if urgency == Urgency::Bulk { Lane::Bulk } else { Lane::Normal };
                        let body = Body::with_slices(head, slices);
                        let carried = Carried::new(self.around.protocol, body).on_lane(lane);
                        // A message that isn't taken is lost, as messages may be: the core asks again.
                        let sent = self.around.transport.try_send(to, carried);
                        if let Err(SendError::TooLarge { message, max }) = sent {
                            let len = message.body.len();
                            tracing::error!(
                                %to, len, max,
                                "dropped an oversized message; raise the transport's `body_max`"
                            );
                        }
                    }
                    Effect::Work(work) => self.disk.push(work),
                    Effect::Reply { id, reply } => {
                        if let Some(waiting) = self.waiting.remove(&id) {
                            let _ = waiting.send(reply);
                        }
                    }
                    Effect::Event(event) => {
                        let node = self.around.transport.local().node;
                        tracing::debug!(%node, ?event);
                        self.alarms.hear(node, &event, C::alarm(&event));
                        (self.around.observer)(&event);
                        told = true;
                    }
                }
            }
            let (core, now, mut done) = (&mut self.core, self.now, false);
            let flushed = self.disk.flush(|finished| {
                core.handle(now, C::finished(finished));
                done = true;
            });
            if let Err(reason) = flushed {
                return ControlFlow::Break(reason);
            }
            if !done {
                return ControlFlow::Continue(told);
            }
        }
    }
}

/// Says how a core ended, however it does.
struct End<C: Hosted> {
    inbox: Arc<Inbox<C>>,
    ended: watch::Sender<Option<StopReason>>,
}

impl<C: Hosted> Drop for End<C> {
    fn drop(&mut self) {
        if self.ended.borrow().is_none() {
            self.inbox.close();
            self.ended.send_replace(Some(StopReason::Runtime));
        }
    }
}

/// What a message has beside the records or entries that it carries.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// How often the wall clock is looked at, and the status told.
const LOOK_EACH: Duration = Duration::from_millis(100);
/// How long a core that stops waits for a call of the storage to come to an end.
const STOP_WAIT_MAX: Duration = Duration::from_secs(10);
/// Instants overflow; no deadline is set further ahead.
const FAR: Duration = Duration::from_secs(365 * 24 * 3600);
