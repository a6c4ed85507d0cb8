//! Runs the single-leader and multi-leader state machines, which emit [`Work`].

mod telemetry;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_clocks::source::{TimeSource, WallSource};
use quorate_core::{BootId, Core, HasOutcome, NodeId, Time};
use quorate_driver::handle::{self, Publisher, Unhealthy, Watch};
use quorate_driver::network::Network;
use quorate_driver::{Context, Driver, Error, Handle, Host};
use quorate_transport::{ProtocolId, Transport};
use tokio::sync::{oneshot, watch};

pub use self::telemetry::Telemetry;
use super::alarms::{Alarm, Events, Observer};
use super::cluster_name::ClusterName;
use super::health::{HealthCheck, HealthChecks};
use super::stop_checks::{Mailbox, Redundancy, StopChecks};
use super::{Stop, SyncedWrite, check_node, connect, fit, recover, send};
use crate::error::{InvalidConfig, StartError, StopReason, WireError};
use crate::internal::LOG_TARGET;
use crate::internal::Source;
use crate::internal::shared::SharedStorage;
use crate::io::{Finished, Urgency, Work};
use crate::{Storage, StorageError};

/// Translates a state machine's inputs and outputs.
pub trait Hosted: Core<Input: Send> + Redundancy + Sized + Send + 'static {
    type Request: Send;
    type Reply: Send;
    type Error: HasOutcome + Send;
    type Event: Clone + Debug + Send;
    type Status: Clone + PartialEq + Debug + Send + Sync;

    /// The prefix of its metrics' names.
    const METRICS: &'static str;

    fn decode(from: NodeId, body: Bytes) -> Result<Self::Input, WireError>;
    fn finished(finished: Finished) -> Self::Input;
    fn timer() -> Self::Input;
    /// The wall clock, for cores that use it.
    fn wall(wall: Time) -> Option<Self::Input>;
    /// Starts a request, which an [`Effect::Reply`] with this ID answers.
    fn request(&mut self, now: Time, id: u64, request: Self::Request, deadline: Time);
    fn effect(output: Self::Output) -> Effect<Self>;
    /// The error for a request that the driver refused or could not finish.
    fn unanswered(error: Error) -> Self::Error;
    /// The log message for an event that an operator must see.
    fn alarm(event: &Self::Event) -> Option<Alarm>;
    /// The `kind` label of an event's counter.
    fn kind(event: &Self::Event) -> &'static str;
    fn status(&self) -> Self::Status;
    /// Whether the running node may serve.
    fn health(&self, now: Time) -> Result<(), Unhealthy>;
    /// Reports the gauges that are particular to this style.
    fn gauges(status: &Self::Status, telemetry: &Telemetry);
}

/// An output of a [`Hosted`] core.
pub enum Effect<C: Hosted> {
    Send { to: NodeId, head: Bytes, slices: Vec<Bytes>, urgency: Urgency },
    Work(Work),
    Reply { id: u64, result: Result<C::Reply, C::Error> },
    Event(C::Event),
}

/// The handle of a running core. Dropping it stops the core and releases its storage.
pub struct Running<C: Hosted> {
    driver: Driver<WorkHost<C>>,
    published: handle::Observer<C::Status, C::Event>,
    readiness: watch::Receiver<Result<(), Unhealthy>>,
    telemetry: Telemetry,
    pub source: Source,
    pub stop_checks: Mailbox,
}

/// Checks that a node fits its transport and that the storage is of its cluster, then creates its core.
///
/// `read` converts an older format and returns the stored state. It runs on the blocking pool if the storage
/// blocks.
pub async fn open<R: Send + 'static, C>(
    transport: &dyn Transport,
    node: NodeId,
    limits: &[(&'static str, usize)],
    mut storage: impl Storage,
    read: impl FnOnce(&mut dyn Storage) -> Result<R, StartError> + Send + 'static,
    new: impl FnOnce(R, BootId) -> Result<C, InvalidConfig>,
) -> Result<(C, ClusterName, Box<dyn Storage>), StartError> {
    check_node(transport, node)?;
    fit(transport, limits)?;
    let boot = quorate_driver::simulation::random()
        .map_or_else(getrandom::u64, Ok)
        .map_err(|error| StartError::Random(error.to_string()))?;
    let cluster = transport.local().cluster;
    let adopting = transport.adopted_cluster();
    let check_and_read = move |storage: &mut dyn Storage| -> Result<_, StartError> {
        let name = ClusterName::check(&storage.recover()?.states, cluster, adopting)?;
        Ok((name, read(storage)?))
    };
    let opened = async {
        let blocks = storage.blocks();
        let (result, storage) = recover(blocks, move || Ok((check_and_read(&mut storage), storage))).await?;
        let (name, recovered) = result?;
        Ok((new(recovered, BootId::new(boot))?, name, Box::new(storage) as Box<dyn Storage>))
    };
    opened.await.inspect_err(|error| tracing::error!(target: LOG_TARGET, %node, "node cannot start: {error}"))
}

impl<C: Hosted> Running<C> {
    /// Starts a core on the current runtime, unless the transport refuses the protocol.
    pub fn start(
        core: C,
        name: ClusterName,
        storage: Box<dyn Storage>,
        transport: Arc<dyn Transport>,
        protocol: ProtocolId,
        observer: Observer<C::Event>,
        requests_max: usize,
    ) -> Result<Self, StartError> {
        let local = *transport.local();
        let node = local.node;
        let builder = super::builder::<WorkHost<C>>(node, requests_max);
        let telemetry = Telemetry { prefix: C::METRICS, node, protocol, is_stopped: false };
        let (network, stop_checks) = connect(transport, protocol, builder.inbox(), C::decode)?;
        let host = WorkHost {
            network,
            stop_checks,
            name,
            events: Events::new(node, observer),
            wall: WallSource::new(),
            waiting: BTreeMap::new(),
            requests: 0,
            requests_reported: 0,
            publisher: Publisher::new(core.status()),
            readiness: watch::Sender::new(core.health(Time::ZERO)),
            telemetry,
            is_status_due: false,
            health: HealthChecks::default(),
        };
        let shared = SharedStorage::new(storage);
        let published = host.publisher.observer();
        let readiness = host.readiness.subscribe();
        let source = Source { local, storage: shared.downgrade() };
        let stop_checks = host.stop_checks.mailbox().clone();
        Ok(Self {
            driver: builder.start(core, host, shared),
            published,
            readiness,
            telemetry,
            source,
            stop_checks,
        })
    }

    /// Once polled, the request continues even if the future is dropped.
    pub async fn call(&self, request: C::Request, within: Duration) -> Result<C::Reply, C::Error> {
        let result = self.driver.call(|reply| (request, within, reply)).await;
        let result = result.unwrap_or_else(|error| Err(C::unanswered(error)));
        result.inspect_err(|error| self.telemetry.failure(error.outcome()))
    }

    pub async fn until(&self, reached: impl FnMut(&C::Status) -> bool) -> Result<C::Status, StopReason> {
        if let Ok(status) = self.published.receiver().clone().wait_for(reached).await {
            return Ok(status.clone());
        }
        Err(StopReason::of(self.driver.stopped().await))
    }

    pub async fn shutdown(&self) -> StopReason {
        StopReason::of(self.driver.shutdown().await)
    }
}

impl<C: Hosted> Handle for Running<C> {
    type Status = C::Status;
    type Event = C::Event;

    fn status(&self) -> C::Status {
        self.published.status()
    }

    fn watch(&self) -> Watch<C::Status> {
        self.driver.watch(self.published.receiver().clone())
    }

    fn events(&self) -> handle::Events<C::Event> {
        self.driver.events(self.published.events())
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.driver.health()?;
        self.readiness.borrow().clone()
    }

    async fn shutdown(&self) -> handle::Stop {
        self.driver.handle_shutdown().await
    }

    async fn stopped(&self) -> handle::Stop {
        self.driver.handle_stopped().await
    }
}

type ReplySender<C> = oneshot::Sender<Result<<C as Hosted>::Reply, <C as Hosted>::Error>>;

struct WorkHost<C: Hosted> {
    network: Network,
    stop_checks: StopChecks,
    name: ClusterName,
    events: Events<C::Event>,
    wall: WallSource,
    waiting: BTreeMap<u64, ReplySender<C>>,
    requests: u64,
    requests_reported: u64,
    publisher: Publisher<C::Status, C::Event>,
    readiness: watch::Sender<Result<(), Unhealthy>>,
    telemetry: Telemetry,
    /// Set by ticks and events. Publishing in each turn would cost too much.
    is_status_due: bool,
    health: HealthChecks,
}

impl<C: Hosted> WorkHost<C> {
    fn check(&self, core: &C, now: Time) -> Result<(), Unhealthy> {
        self.health.responsive(now).map_err(Unhealthy::new).and_then(|()| core.health(now))
    }

    fn publish(&mut self, core: &C, now: Time) {
        let status = core.status();
        let health = self.check(core, now);
        // A change of health alone wakes the watchers too, so that they can wait for it.
        let has_changed = self.readiness.send_replace(health.clone()) != health;
        self.publisher
            .update_status(|published| std::mem::replace(published, status) != *published || has_changed);
    }

    /// Reports once per tick, to keep the cost off the path of requests.
    fn report(&mut self, core: &C, now: Time) {
        C::gauges(&core.status(), &self.telemetry);
        let is_healthy = self.check(core, now).is_ok() && !self.network.is_closed();
        self.telemetry.gauge("healthy", None, is_healthy.into());
        self.telemetry.gauge("fault_tolerance", None, self.stop_checks.mailbox().fault_tolerance() as f64);
        self.telemetry
            .requests(self.requests - std::mem::replace(&mut self.requests_reported, self.requests));
    }
}

/// A stopped node must not go on looking like a leader.
impl<C: Hosted> Drop for WorkHost<C> {
    fn drop(&mut self) {
        self.telemetry.is_stopped = true;
        C::gauges(&self.publisher.observer().status(), &self.telemetry);
        self.telemetry.gauge("healthy", None, 0.0);
        self.telemetry.gauge("fault_tolerance", None, 0.0);
    }
}

enum Job {
    Work(Work),
    Check(HealthCheck),
    Write(SyncedWrite),
}

impl<C: Hosted> Host for WorkHost<C> {
    type Core = C;
    type Request = (C::Request, Duration, ReplySender<C>);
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
            Effect::Send { to, head, slices, urgency } => _ = send(&self.network, to, head, slices, urgency),
            Effect::Work(work) => cx.submit(Job::Work(work)),
            Effect::Reply { id, result } => {
                if let Some(waiting) = self.waiting.remove(&id) {
                    let _ = waiting.send(result);
                }
            }
            Effect::Event(event) => {
                self.events.emit(&event, C::alarm(&event));
                self.telemetry.event(C::kind(&event));
                self.publisher.emit(event);
                self.is_status_due = true;
            }
        }
    }

    fn tick(&mut self, cx: &mut Context<'_, Self>) {
        if let Some(write) = self.name.due(|| self.stop_checks.is_isolated(cx.core())) {
            cx.submit(Job::Write(write));
        }
        self.stop_checks.tick(cx.core(), cx.now(), self.readiness.borrow().is_ok());
        self.is_status_due = true;
        if cfg!(feature = "metrics") {
            self.report(cx.core(), cx.now());
        }
        if let Some(check) = self.health.due(cx.now()) {
            cx.submit(Job::Check(check));
        }
        if let Some(wall) = C::wall(self.wall.reading()) {
            cx.handle(wall);
        }
    }

    fn end_turn(&mut self, cx: &mut Context<'_, Self>) {
        let is_healthy = || self.health.responsive(cx.now()).is_ok() && cx.core().health(cx.now()).is_ok();
        if let Some(write) = self.stop_checks.turn(cx.core(), cx.now(), is_healthy) {
            cx.submit(Job::Write(write));
        }
        if std::mem::take(&mut self.is_status_due) {
            self.publish(cx.core(), cx.now());
        }
    }

    fn close(mut self, stop: &Stop) -> impl Future<Output = ()> + Send {
        StopReason::of(stop.clone()).log(self.events.node);
        self.stop_checks.close()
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
                Job::Write(write) => write.run(self)?,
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
