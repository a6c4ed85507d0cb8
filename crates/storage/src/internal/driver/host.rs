//! Runs the single-leader and multi-leader state machines, which emit [`Work`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_clocks::{TimeSource, WallSource};
use quorate_core::{BootId, Core, NodeId, Time};
use quorate_driver::{Context, Driver, Error, Host};
use quorate_transport::{ProtocolId, Transport};
use tokio::sync::{oneshot, watch};

use super::alarms::{Alarm, Events, Observer};
use super::health::{HealthCheck, HealthChecks};
use super::network::{Network, check_node, fit};
use super::{Stop, recover};
use crate::error::StopReason;
use crate::error::WireError;
use crate::error::{ConfigError, StartError};
use crate::internal::LOG_TARGET;
use crate::internal::Source;
use crate::internal::shared::SharedStorage;
use crate::io::Urgency;
use crate::io::{Finished, Work};
use crate::{Storage, StorageError};

/// Translates a state machine's inputs and outputs.
pub trait Hosted: Core<Input: Send> + Send + 'static {
    type Request: Send;
    type Reply: Send;
    type Event: std::fmt::Debug;
    type Status: Clone + PartialEq + Send + Sync;

    fn decode(from: NodeId, body: Bytes) -> Result<Self::Input, WireError>;
    fn finished(finished: Finished) -> Self::Input;
    fn timer() -> Self::Input;
    /// The wall clock, for cores that use it.
    fn wall(wall: Time) -> Option<Self::Input>;
    /// Starts a request, which an [`Effect::Reply`] with this ID answers.
    fn request(&mut self, now: Time, id: u64, request: Self::Request, deadline: Time);
    fn effect(output: Self::Output) -> Effect<Self::Reply, Self::Event>;
    /// The log message for an event that an operator must see.
    fn alarm(event: &Self::Event) -> Option<Alarm>;
    fn status(&self) -> Self::Status;
}

/// An output of a [`Hosted`] core.
pub enum Effect<R, E> {
    Send { to: NodeId, head: Bytes, slices: Vec<Bytes>, urgency: Urgency },
    Work(Work),
    Reply { id: u64, reply: R },
    Event(E),
}

/// The handle of a running core. Dropping it stops the core and releases its storage.
pub struct Running<C: Hosted> {
    driver: Driver<WorkHost<C>>,
    status: watch::Receiver<C::Status>,
    pub source: Source,
}

/// Checks that a node fits its transport, then creates its core from the stored state.
pub async fn open<R: Send + 'static, C>(
    transport: &dyn Transport,
    node: NodeId,
    limits: &[(&'static str, usize)],
    storage: impl Storage,
    read: fn(&dyn Storage) -> Result<R, StorageError>,
    new: impl FnOnce(R, BootId) -> Result<C, ConfigError>,
) -> Result<(C, Box<dyn Storage>), StartError> {
    check_node(transport, node)?;
    fit(transport, limits)?;
    let boot = getrandom::u64().map_err(|error| StartError::Random(error.to_string()))?;
    let opened = async {
        let (recovered, storage) = recover(storage.blocks(), move || Ok((read(&storage)?, storage))).await?;
        Ok((new(recovered, BootId::new(boot))?, Box::new(storage) as Box<dyn Storage>))
    };
    opened.await.inspect_err(|error| tracing::error!(target: LOG_TARGET, %node, "node cannot start: {error}"))
}

impl<C: Hosted> Running<C> {
    /// Starts a core on the current runtime, unless the transport refuses the protocol.
    pub fn start(
        core: C,
        storage: Box<dyn Storage>,
        transport: Arc<dyn Transport>,
        protocol: ProtocolId,
        observer: Observer<C::Event>,
        requests_max: usize,
    ) -> Result<Self, StartError> {
        let local = *transport.local();
        let node = local.node;
        let builder = super::builder::<WorkHost<C>>(node, requests_max);
        let host = WorkHost {
            network: Network::register(transport, protocol, builder.inbox(), C::decode)?,
            events: Events::new(node, observer),
            wall: WallSource::new(),
            waiting: BTreeMap::new(),
            requests: 0,
            status: watch::Sender::new(core.status()),
            is_status_due: false,
            health: HealthChecks::default(),
        };
        let shared = SharedStorage::new(storage);
        let (status, source) =
            (host.status.subscribe(), Source { local, storage: shared.downgrade(), hints: None });
        Ok(Self { driver: builder.start(core, host, shared), status, source })
    }

    /// Once polled, the request continues even if the future is dropped.
    pub async fn call(&self, request: C::Request, within: Duration) -> Result<C::Reply, Error> {
        self.driver.call(|reply| (request, within, reply)).await
    }

    pub fn status(&self) -> C::Status {
        self.status.borrow().clone()
    }

    pub async fn until(&self, reached: impl FnMut(&C::Status) -> bool) -> Result<C::Status, StopReason> {
        if let Ok(status) = self.status.clone().wait_for(reached).await {
            return Ok(status.clone());
        }
        Err(StopReason::of(self.driver.stopped().await))
    }

    pub async fn shutdown(&self) -> StopReason {
        StopReason::of(self.driver.shutdown().await)
    }
}

struct WorkHost<C: Hosted> {
    network: Network,
    events: Events<C::Event>,
    wall: WallSource,
    waiting: BTreeMap<u64, oneshot::Sender<C::Reply>>,
    requests: u64,
    status: watch::Sender<C::Status>,
    /// Set by ticks and events. Publishing in each turn would cost too much.
    is_status_due: bool,
    health: HealthChecks,
}

enum Job {
    Work(Work),
    Check(HealthCheck),
}

impl<C: Hosted> Host for WorkHost<C> {
    type Core = C;
    type Request = (C::Request, Duration, oneshot::Sender<C::Reply>);
    type Job = Job;
    type Error = Arc<StorageError>;

    fn timer() -> C::Input {
        C::timer()
    }

    fn request(&mut self, (request, within, reply): Self::Request, cx: &mut Context<'_, Self>) {
        self.requests += 1;
        self.waiting.insert(self.requests, reply);
        let now = cx.now();
        cx.core_mut().request(now, self.requests, request, now + within);
    }

    fn output(&mut self, output: C::Output, cx: &mut Context<'_, Self>) {
        match C::effect(output) {
            Effect::Send { to, head, slices, urgency } => self.network.send(to, head, slices, urgency),
            Effect::Work(work) => cx.submit(Job::Work(work)),
            Effect::Reply { id, reply } => {
                if let Some(waiting) = self.waiting.remove(&id) {
                    let _ = waiting.send(reply);
                }
            }
            Effect::Event(event) => {
                self.events.emit(&event, C::alarm(&event));
                self.is_status_due = true;
            }
        }
    }

    fn tick(&mut self, cx: &mut Context<'_, Self>) {
        self.is_status_due = true;
        if let Some(check) = self.health.due(cx.now()) {
            cx.submit(Job::Check(check));
        }
        if let Some(wall) = C::wall(self.wall.reading()) {
            cx.handle(wall);
        }
    }

    fn end_turn(&mut self, cx: &mut Context<'_, Self>) {
        if std::mem::take(&mut self.is_status_due) {
            let status = cx.core().status();
            self.status.send_if_modified(|published| std::mem::replace(published, status) != *published);
        }
    }

    fn close(self, stop: &Stop) -> impl Future<Output = ()> + Send {
        StopReason::of(stop.clone()).log(self.events.node);
        async {}
    }
}

impl<C: Hosted> quorate_driver::Storage<WorkHost<C>> for SharedStorage {
    /// Runs the jobs in order. If any was a write, syncs once and reports the newest.
    fn run(
        &mut self,
        jobs: impl Iterator<Item = Job>,
        mut complete: impl FnMut(C::Input),
    ) -> Result<(), Arc<StorageError>> {
        let mut newest = None;
        for job in jobs {
            match job {
                Job::Work(work) => match work.carry_out(self)? {
                    Finished::Persisted(id) => newest = Some(id),
                    read => complete(C::finished(read)),
                },
                Job::Check(check) => check.run(self)?,
            }
        }
        if let Some(newest) = newest {
            self.sync()?;
            complete(C::finished(Finished::Persisted(newest)));
        }
        Ok(())
    }

    fn blocks(&self) -> bool {
        Storage::blocks(self)
    }
}
