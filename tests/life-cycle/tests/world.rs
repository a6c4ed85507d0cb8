//! The cluster under load, and the operator's steps from which the events are made.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::cluster::{Backups, Cluster, Config, Handle, Replicated, TestCluster};
use quorate::core::Rng;
use quorate::driver::simulation::DiskStall;
use quorate::kv::Kv;
use quorate::kv::lock::job::Runner;
use quorate_life_cycle::{Access, Entrance, Load, Property, Release, Result, STORE, Violation};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::backups;
use crate::events::Event;
use crate::observer::{Cause, Causes, Observer};
use crate::restores::Restores;
use crate::status::Expectation;

pub(crate) struct World {
    pub(crate) cluster: TestCluster<App>,
    pub(crate) load: Load,
    pub(crate) causes: Causes,
    pub(crate) rng: Rng,
    pub(crate) environment: Environment,
    /// The release that the deployment runs, apart from a canary.
    pub(crate) release: Release,
    restores: Restores,
    _backup_watch: JoinSet<()>,
    _backups: TempDir,
}

/// What each start of the application needs.
#[derive(Clone)]
pub(crate) struct Environment {
    load: Load,
    causes: Causes,
    expectation: Expectation,
    pub(crate) backups: PathBuf,
    /// While it is set, no entrance takes a call.
    pub(crate) is_idle: Arc<AtomicBool>,
    /// How long the nodes that start from now on take to load a snapshot.
    pub(crate) snapshot_load_time: Rc<Cell<Duration>>,
    pub(crate) store: Rc<Cell<StoreStage>>,
}

/// What the nodes that start from now on do with the leaderless store.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum StoreStage {
    /// The program does not have it.
    Absent,
    /// The program starts it, and does not call it yet.
    Started,
    Used,
}

/// The application on one node.
pub(crate) struct App {
    pub(crate) disk: DiskStall,
    pub(crate) started: Instant,
    pub(crate) kv: Kv,
    /// Whether the application's own port is open. The in-memory network has no ports, so the check reads this.
    pub(crate) is_port_open: Arc<AtomicBool>,
    /// The handles of a store that the load does not call yet.
    unused: Vec<Access>,
    pub(crate) backups: RefCell<Runner>,
    entrance: Arc<Entrance>,
    load: Load,
    observer: JoinSet<()>,
}

impl Drop for App {
    fn drop(&mut self) {
        self.load.close(&self.entrance);
        self.observer.abort_all();
    }
}

impl Environment {
    fn application(&self, release: Release) -> impl AsyncFn(&Cluster) -> Result<App> + use<> {
        let environment = self.clone();
        async move |node: &Cluster| environment.start(node, release).await
    }

    async fn start(&self, node: &Cluster, release: Release) -> Result<App> {
        // The address of node 0 is `memory:1`.
        let number = node.address().unwrap().trim_start_matches("memory:").parse::<usize>()? - 1;
        let started = Instant::now();
        let floors = self.load.floors();
        let disk = DiskStall::default();
        disk.set_snapshot_load_time(self.snapshot_load_time.get());
        self.causes.add(number, Cause::Joining);
        let is_port_open = add_port_check(node)?;
        let application = match self.store.get() {
            StoreStage::Absent => disk.scope(quorate_life_cycle::start_without_store(node, release)).await?,
            StoreStage::Started | StoreStage::Used => {
                disk.scope(quorate_life_cycle::start(node, release)).await?
            }
        };
        // As most programs do, it binds its port after it has started its services.
        is_port_open.store(true, Ordering::Relaxed);
        let (accesses, unused) = self.split_off_unused(application.accesses);
        let kv = application.kv;
        let backups = self.schedule_backups(node, &kv, backups::INTERVAL)?.into();

        let probed = node.clone();
        let is_busy = self.is_busy();
        let is_ready = move || is_busy() && probed.health().is_ok();
        let entrance = self.load.open(format!("node {number}"), accesses, is_ready);
        let observer = Observer {
            number,
            node: node.clone(),
            entrance: Arc::clone(&entrance),
            load: self.load.clone(),
            causes: self.causes.clone(),
            floors,
        };
        let mut observer = JoinSet::from_iter([observer.run()]);
        observer.spawn(self.expectation.clone().watch(node.clone(), self.causes.clone()));
        Ok(App {
            disk,
            started,
            kv,
            is_port_open,
            unused,
            backups,
            entrance,
            load: self.load.clone(),
            observer,
        })
    }

    pub(crate) fn schedule_backups(&self, node: &Cluster, kv: &Kv, interval: Duration) -> Result<Runner> {
        Ok(node.schedule_backups(kv, Backups::new(&self.backups, interval).keep(backups::KEEP))?)
    }

    fn split_off_unused(&self, accesses: Vec<Access>) -> (Vec<Access>, Vec<Access>) {
        accesses
            .into_iter()
            .partition(|access| access.service() != STORE || self.store.get() == StoreStage::Used)
    }

    fn is_busy(&self) -> impl Fn() -> bool + use<> {
        let is_idle = Arc::clone(&self.is_idle);
        move || !is_idle.load(Ordering::Relaxed)
    }
}

impl World {
    /// Starts the old release and two remote clients, and lets them store some data.
    pub(crate) async fn start(seed: u64, nodes: usize, store: StoreStage) -> Result<Self> {
        let load = Load::new(seed, CALL_PAUSE);
        let causes = Causes::default();
        let backups = tempfile::tempdir()?;
        let environment = Environment {
            load: load.clone(),
            causes: causes.clone(),
            expectation: Expectation::default(),
            backups: backups.path().to_owned(),
            is_idle: Arc::default(),
            snapshot_load_time: Rc::default(),
            store: Rc::new(Cell::new(store)),
        };
        // The first backup and the first writes can come before the start has returned.
        let restores = Restores::watch(environment.backups.clone(), load.clone(), seed);
        let cluster =
            TestCluster::start_with(nodes, configure, environment.application(Release::Old)).await?;
        // Without any latency, no call would be in flight when something happens.
        cluster.set_round_trip(ROUND_TRIP);
        for client in 0..2 {
            let (accesses, _) = environment.split_off_unused(quorate_life_cycle::connect(&cluster.client())?);
            load.open(format!("client {client}"), accesses, environment.is_busy());
        }
        let rng = Rng::from_seed(seed).fork();
        let watch = JoinSet::from_iter([backups::watch(environment.backups.clone(), load.clone())]);
        let world = Self {
            cluster,
            load,
            causes,
            rng,
            environment,
            release: Release::Old,
            restores,
            _backup_watch: watch,
            _backups: backups,
        };
        world.settle().await?;
        sleep(Duration::from_secs(5)).await;
        Ok(world)
    }

    /// Runs an event, and checks that the cluster is then as good as before.
    pub(crate) async fn go_through(&mut self, event: &Event) -> Vec<Violation> {
        self.environment.expectation.begin(event.name, self.release);
        let steps = async {
            (event.run)(self).await?;
            self.settle().await?;
            self.load.check_all().await;
            for node in self.nodes() {
                self.cluster.node(node).verify().await?;
            }
            Result::Ok(())
        };
        if let Err(error) = steps.await {
            self.load.report("the cluster", Property::Recovers, error.to_string());
        } else if let Err(error) = self.environment.expectation.end(self.cluster.node(self.nodes()[0])).await
        {
            self.load.report("the status", Property::TrueReason, error.to_string());
        }
        if let Err(error) = self.restores.check(self.release) {
            self.load.report("backups", Property::Consistent, error.to_string());
        }
        self.load.take_violations()
    }

    pub(crate) async fn shut_down(self) {
        self.load.stop().await;
        self.cluster.shutdown().await;
    }

    /// The numbers of the nodes.
    pub(crate) fn nodes(&self) -> Vec<usize> {
        self.cluster.numbers()
    }

    /// The nodes in a random order.
    pub(crate) fn shuffled_nodes(&mut self) -> Vec<usize> {
        let by_chance = BTreeMap::from_iter(self.nodes().into_iter().map(|node| (self.rng.next_u64(), node)));
        by_chance.into_values().collect()
    }

    pub(crate) fn any_node(&mut self) -> usize {
        self.shuffled_nodes()[0]
    }

    /// Lets the load run for about this long.
    pub(crate) async fn run_for(&mut self, seconds: u64) {
        let time = Duration::from_secs(seconds);
        sleep(self.rng.duration(time..time + Duration::from_secs(1))).await;
    }

    /// Waits until all nodes are ready, which is all that a deployment's controller waits for. No call may
    /// fail from then on.
    pub(crate) async fn until_ready(&self) -> Result {
        self.cluster.ready().await?;
        self.load.end_fault();
        Ok(())
    }

    /// Waits for full health: all nodes are ready, and a cluster of three or more can do without any one of
    /// them.
    pub(crate) async fn settle(&self) -> Result {
        self.until_ready().await?;
        if self.nodes().len() >= 3 {
            for node in self.nodes() {
                let spared = self.cluster.node(node).until_safe_to_stop(Duration::from_secs(60)).await;
                spared.map_err(|refusal| format!("node {node} is {refusal}"))?;
            }
        }
        self.cluster.ready().await?;
        self.causes.clear();
        Ok(())
    }

    /// Lets a node's application finish its calls, as it does after SIGTERM.
    pub(crate) async fn drain(&self, node: usize) {
        self.load.drain(&self.cluster.app(node).entrance).await;
    }

    /// Makes the calls that the new release has changed, on the only node that runs it.
    pub(crate) async fn check_canary(&self, node: usize) {
        self.load.check_canary(&self.cluster.app(node).entrance).await;
    }

    /// Returns while many calls are in flight. They and all later ones may fail, until all nodes are ready
    /// again.
    pub(crate) async fn begin_fault(&mut self) {
        self.load.surge(FAULT_SURGE);
        sleep(self.rng.duration(Duration::ZERO..FAULT_SURGE)).await;
        self.load.begin_fault();
    }

    /// Crashes the nodes in turn. A crash can take seconds, during which the others may lack a majority.
    pub(crate) async fn crash_all(&mut self) {
        for node in self.nodes() {
            self.causes.add(node, Cause::NoMajority);
        }
        for node in self.nodes() {
            self.cluster.crash(node).await;
        }
        self.causes.clear();
    }

    /// Stops a node with SIGTERM, starts it with a release, and waits until it is ready.
    pub(crate) async fn deploy(&mut self, node: usize, release: Release) -> Result {
        self.drain(node).await;
        self.load.surge(STOP_SURGE_MAX);
        let began = Instant::now();
        self.cluster.stop_when_safe(node).await?;
        self.load.surge(Duration::ZERO);
        let stop_timeout = self.cluster.config_mut(node).stop_timeout;
        if began.elapsed() >= stop_timeout {
            return Err(format!("it never became safe to stop node {node}").into());
        }
        self.run_for(1).await;
        self.cluster.restart_with(node, self.environment.application(release)).await?;
        self.until_ready().await
    }

    /// Runs `init` from a client, and checks which services it has created.
    pub(crate) async fn init(&self, expected: &[&str]) -> Result {
        let created = self.cluster.client().init(TASK_LIMIT).await?.created;
        if created != expected {
            return Err(format!("`init` has created {created:?}, and not {expected:?}").into());
        }
        Ok(())
    }

    /// Has the load call the added leaderless store, through each node and a new client. No node may stop
    /// afterwards, because these entrances stay open.
    pub(crate) fn use_added_store(&self) -> Result {
        let (_, remote) =
            self.environment.split_off_unused(quorate_life_cycle::connect(&self.cluster.client())?);
        self.load.open("the store's client".to_owned(), remote, self.environment.is_busy());
        for node in self.nodes() {
            let accesses = self.cluster.app(node).unused.clone();
            self.load.open(format!("the store on node {node}"), accesses, self.environment.is_busy());
        }
        self.environment.store.set(StoreStage::Used);
        Ok(())
    }

    /// Deploys a release on one node at a time.
    pub(crate) async fn roll(&mut self, nodes: Vec<usize>, release: Release) -> Result {
        for node in nodes {
            self.deploy(node, release).await?;
        }
        Ok(())
    }
}

/// Returns the switch that opens the port.
fn add_port_check(node: &Cluster) -> Result<Arc<AtomicBool>> {
    let is_open = Arc::<AtomicBool>::default();
    let checked = Arc::clone(&is_open);
    let check =
        move || std::future::ready(checked.load(Ordering::Relaxed).then_some(()).ok_or("it is closed"));
    node.add_check("port", PORT_CHECK_INTERVAL, check)?;
    Ok(is_open)
}

/// Keeps a deployment's timeouts, which `TestCluster` shortens, and its need for `init`. Snapshots are frequent,
/// so that a new disk gets one.
fn configure(config: &mut Config) {
    config.may_bootstrap = false;
    config.cache_bytes = 4 << 20;
    config.tune = |raft| {
        raft.snapshot_after_entries = Some(25);
        raft.snapshot_keep_entries = 5;
    };
}

/// Prints the nodes' logs with the simulated time, until the result is dropped.
pub(crate) fn log_to_stdout() -> impl Sized {
    use tracing_subscriber::fmt::format::Writer;
    use tracing_subscriber::fmt::time::FormatTime;
    use tracing_subscriber::util::SubscriberInitExt;

    struct Since(Instant);

    impl FormatTime for Since {
        fn format_time(&self, out: &mut Writer<'_>) -> std::fmt::Result {
            write!(out, "{:.3?}", self.0.elapsed())
        }
    }

    tracing_subscriber::fmt()
        .with_ansi(false)
        .with_timer(Since(Instant::now()))
        .with_test_writer()
        .set_default()
}

pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(4);
/// It is short, so that it hides no service that is ready too early.
const PORT_CHECK_INTERVAL: Duration = Duration::from_millis(20);
const TASK_LIMIT: Duration = Duration::from_secs(60);
const FAULT_SURGE: Duration = Duration::from_millis(30);
/// Long enough for the round trips of an ordinary stop.
const STOP_SURGE_MAX: Duration = Duration::from_millis(300);
/// The time goes into the calls, so they are rare except in a surge.
const CALL_PAUSE: Duration = Duration::from_millis(1500);
