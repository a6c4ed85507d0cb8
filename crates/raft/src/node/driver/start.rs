//! Wires an engine to its links, its storage and its state machine, and starts their tasks.

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{Core, Time};
use quorate_driver::{Builder, Driver, handle, simulation};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

use super::applier::Worker;
use super::disk::Disk;
use super::integrity::{Policy, ScrubTimer};
use super::monitor::Monitor;
use super::observer::Observer;
use super::work::{Job, Waiting};
use super::{FeedGuard, Findings, Quota, RaftHost, queue, wall_clock};
use crate::engine::{AnyApplier, Engine, Event, Input, Setup, Snapshots, Status};
use crate::node::feed::buffer::Buffer;
use crate::node::links::{Inbox, Links};
use crate::node::no_leader::{NoLeader, NoLeaderProbe};
use crate::storage::{Damage, HealthCheck, Recovered, Storage};
use crate::types::config::{Config, Draws};
use crate::types::error::StartError;
use crate::types::read_token::ReadToken;

/// A storage after its recovery.
pub(crate) struct Opened {
    pub(crate) storage: Box<dyn Storage>,
    pub(crate) check: Option<HealthCheck>,
    /// Set if the recovery of a log that heals has failed.
    pub(crate) damage: Option<Damage>,
}

/// A started node, and the channels through which handles observe it.
pub(crate) struct Running {
    pub(crate) driver: Driver<RaftHost>,
    pub(crate) published: handle::Observer<Status, Event>,
    pub(crate) token: Arc<Mutex<ReadToken>>,
    pub(crate) was_ready: Arc<AtomicBool>,
    pub(crate) quota: Arc<Quota>,
    pub(crate) feed: Arc<Buffer>,
    pub(crate) findings: Arc<Findings>,
    pub(in crate::node) no_leader: Arc<Mutex<NoLeader>>,
}

/// What more than one of the engine's task, the state machine's task and the handles use.
struct Shared {
    snapshots: Snapshots,
    quota: Arc<Quota>,
    feed: Arc<Buffer>,
    findings: Arc<Findings>,
    no_leader: Arc<Mutex<NoLeader>>,
}

/// The state machine's task, and the queue of its jobs.
struct ApplierTask {
    handle: JoinHandle<()>,
    jobs: queue::Sender<Job>,
}

/// Starts the links and the tasks of a node on the current runtime.
pub(crate) fn start(
    config: &Config,
    recovered: Recovered,
    mut opened: Opened,
    mut applier: Box<AnyApplier>,
    links: Arc<dyn Links>,
    draws: Draws,
) -> Result<Running, StartError> {
    // 1. Create the engine. It can still refuse the start, and nothing has to be stopped yet.
    let (core, snapshots) = new_engine(config, recovered, &mut opened, &mut applier, links.as_ref(), draws)?;

    // 2. Start the links, which is the last step that can fail. Messages wait in the inbox until the event
    //    loop runs.
    let requests_max = config.proposals_max.saturating_add(config.reads_max);
    let builder = Builder::new().name(config.node).requests_max(requests_max);
    links.configure(config);
    links.start(Inbox::new(builder.inbox().clone()))?;

    // 3. Start the state machine's task and the storage's monitor, which report to the same inbox.
    let shared = Shared {
        quota: Arc::new(Quota::new(config)),
        feed: Arc::new(Buffer::new(applier.applied().index, config.feed_bytes_max)),
        findings: Arc::new(Findings::new(&snapshots)),
        no_leader: Arc::default(),
        snapshots,
    };
    let observer = Observer::new(config, core.status(), core.read_token(), Arc::clone(&shared.feed));
    let applier = spawn_applier(config, applier, &shared, &observer, builder.inbox());
    let Opened { storage, check, .. } = opened;
    let healer = check.as_ref().and_then(HealthCheck::healer);
    let monitor = check.map(|check| Monitor::start(check, config.scrub_interval, builder.inbox()));

    // 4. Start the event loop. It owns all the other parts, and stops them when it ends.
    let published = observer.publisher.observer();
    let token = Arc::clone(&observer.token);
    let was_ready = Arc::clone(&observer.was_ready);
    let host = new_host(config, &links, storage.as_ref(), applier, observer, &shared);
    let Shared { snapshots, quota, feed, findings, no_leader } = shared;
    let disk = Disk::new(config, storage, snapshots, Arc::downgrade(&links), monitor, healer);
    let driver = builder.start(core, host, disk);
    Ok(Running { driver, published, token, was_ready, quota, feed, findings, no_leader })
}

/// Creates the engine, and tells it what it must know before its first turn.
fn new_engine(
    config: &Config,
    recovered: Recovered,
    opened: &mut Opened,
    applier: &mut AnyApplier,
    links: &dyn Links,
    draws: Draws,
) -> Result<(Engine, Snapshots), StartError> {
    let storage = opened.storage.as_ref();
    let mut setup = Setup::new(applier, storage);
    setup.can_replace_log = opened.check.as_ref().and_then(HealthCheck::healer).is_some();
    let (mut core, snapshots) =
        Engine::with_setup(config.clone(), recovered, storage, applier, setup, draws, Time::ZERO)?;
    if let Some(links) = links.transport_links() {
        core.bind_cluster(&**links.transport())?;
    }
    if let Some(damage) = opened.damage.take() {
        core.handle(Time::ZERO, damage.into());
    }
    // The first hellos carry the clock.
    core.handle(Time::ZERO, Input::WallClock(config.start_time.unwrap_or_else(wall_clock)));
    Ok((core, snapshots))
}

fn spawn_applier(
    config: &Config,
    mut applier: Box<AnyApplier>,
    shared: &Shared,
    observer: &Observer,
    inbox: &quorate_driver::Inbox<RaftHost>,
) -> ApplierTask {
    let (jobs, queue) = queue::queue();
    let is_damaged = applier.state.damage.is_some();
    let needs_thread = config.snapshot_on_thread
        || config.apply_on_thread
        || (applier.is_on_disk() && !simulation::is_active());
    let worker = Worker {
        origin: observer.origin.clone(),
        findings: Arc::clone(&shared.findings),
        feed: Arc::clone(&shared.feed),
        quota: Arc::clone(&shared.quota),
        jobs: queue,
        publisher: Arc::downgrade(&observer.publisher),
        backlog: VecDeque::new(),
        inbox: inbox.clone(),
        snapshots: shared.snapshots.clone(),
        writers: JoinSet::new(),
        flushed: None,
        on_thread: config.apply_on_thread,
        inline: !needs_thread,
        policy: Policy { has_known_path: is_damaged || applier.has_known_path() },
        scrub: applier.is_on_disk().then(|| Box::new(ScrubTimer::new(config.scrub_interval))),
        is_damaged,
        simulated_load_time: simulation::DiskStall::current()
            .map_or(Duration::ZERO, |disk| disk.snapshot_load_time()),
        start: Instant::now(),
        check_interval: config.proposal_timeout.min(config.read_timeout) / 16,
    };
    ApplierTask { handle: tokio::spawn(worker.run(applier)), jobs }
}

fn new_host(
    config: &Config,
    links: &Arc<dyn Links>,
    storage: &dyn Storage,
    applier: ApplierTask,
    observer: Observer,
    shared: &Shared,
) -> RaftHost {
    RaftHost {
        links: Arc::clone(links),
        disk_acknowledges: storage.blocks() && !simulation::is_active() && links.sends_from_any_thread(),
        applier: applier.handle,
        seeding: None,
        failure_notice: None,
        no_leader: NoLeaderProbe::new(Arc::clone(&shared.no_leader)),
        jobs: applier.jobs,
        proposals: Waiting::new(),
        quota: Arc::clone(&shared.quota),
        feed: FeedGuard(Arc::clone(&shared.feed)),
        reads: Waiting::new(),
        admin: Waiting::new(),
        observer,
        snapshots: shared.snapshots.clone(),
        proposal_timeout: config.proposal_timeout,
        read_timeout: config.read_timeout,
        next_links_poll: Time::ZERO,
        links_poll_interval: config.election_timeout_min,
        next_clock: Time::ZERO,
        start_time: config.start_time,
    }
}
