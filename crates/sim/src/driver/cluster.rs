use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{ClusterId, NodeId, Rng, Time};
use quorate_transport::faulty::Faulty;
use quorate_transport::{Incoming, MemoryNetwork, Transport};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::boot::{Boot, Tasks};
use super::links::Links;
use super::nemesis::Nemesis;
use super::program::{Plan, Program};
use super::witness::{Kind, Seen, TransportEvent, Watched, Wires};
use crate::faults::Faults;
use crate::partition::Partition;
use crate::scheduler::{LinkFault, Scheduler};
use crate::seeds::{Run, panics};
use crate::trace::{Trace, What, cut};
use crate::violation::Violation;
use crate::world::StepKind;

/// A handle to the simulated nodes and network of a [`Program`].
///
/// Clones share the cluster. Spawn client tasks that hold one with `tokio::task::spawn_local`. See the
/// [module example](super).
pub struct Cluster<P: Program>(pub(super) Rc<Inner<P>>);

pub(super) struct Inner<P: Program> {
    pub(super) program: P,
    network: MemoryNetwork,
    nodes: Vec<NodeId>,
    pub(super) slots: RefCell<BTreeMap<NodeId, Slot<P::Node>>>,
    pub(super) links: RefCell<Links>,
    pub(super) nemesis: RefCell<Nemesis>,
    invariants: RefCell<Vec<Invariant<P::Node>>>,
    violation: RefCell<Option<Violation>>,
    broken: Notify,
    pub(super) trace: Trace,
    link_faults: Cell<u64>,
    rng: RefCell<Rng>,
    pub(super) seed: u64,
    began: Instant,
    wires: Wires,
}

pub(super) struct Slot<N> {
    pub(super) state: State<N>,
    life: u64,
    tasks: Tasks,
    faulty: Option<Arc<Faulty>>,
}

pub(super) enum State<N> {
    Down,
    Starting,
    Up(N),
}

type Invariant<N> = (&'static str, Box<dyn FnMut(&[(NodeId, N)]) -> Result<(), String>>);

impl<P: Program> Cluster<P> {
    pub(super) fn new(run: &mut Run, plan: &Plan, program: P) -> Self {
        let mut rng = run.swarm.rng().fork();
        let seed = rng.next_u64();
        let began = Instant::now();
        let nodes: Vec<NodeId> = (1..=plan.nodes).map(NodeId::new).collect();
        let down = || Slot { state: State::Down, life: 0, tasks: Tasks::default(), faulty: None };
        Self(Rc::new(Inner {
            program,
            network: MemoryNetwork::new(ClusterId::new(seed)),
            slots: RefCell::new(nodes.iter().map(|node| (*node, down())).collect()),
            nodes,
            links: RefCell::new(Links::quiet()),
            nemesis: RefCell::new(Nemesis::new(Scheduler::new(
                seed,
                run.swarm.reduction(),
                run.trace.clone(),
            ))),
            invariants: RefCell::default(),
            violation: RefCell::default(),
            broken: Notify::new(),
            trace: run.trace.clone(),
            link_faults: Cell::new(0),
            rng: RefCell::new(rng),
            seed,
            began,
            wires: Wires::new(began, run.trace.is_verbose()),
        }))
    }

    /// Returns the simulated time since the run began.
    pub fn now(&self) -> Time {
        Time::ZERO + self.0.began.elapsed()
    }

    /// Returns all node IDs in ascending order, including nodes that are down.
    pub fn nodes(&self) -> &[NodeId] {
        &self.0.nodes
    }

    /// Returns a node's handle, or `None` if it is not running.
    pub fn node(&self, node: impl Into<NodeId>) -> Option<P::Node> {
        match &self.0.slots.borrow().get(&node.into())?.state {
            State::Up(handle) => Some(handle.clone()),
            State::Down | State::Starting => None,
        }
    }

    /// Returns the running nodes in ID order.
    pub fn running(&self) -> Vec<(NodeId, P::Node)> {
        let up = |(id, slot): (&NodeId, &Slot<P::Node>)| match &slot.state {
            State::Up(handle) => Some((*id, handle.clone())),
            State::Down | State::Starting => None,
        };
        self.0.slots.borrow().iter().filter_map(up).collect()
    }

    /// Returns the program, which holds the nodes' durable state.
    pub fn program(&self) -> &P {
        &self.0.program
    }

    /// Returns the run's trace. Messages are added in batches every few milliseconds, so a note can appear
    /// before slightly earlier messages.
    pub fn trace(&self) -> &Trace {
        &self.0.trace
    }

    /// Returns a new seeded RNG for the scenario or a client.
    pub fn rng(&self) -> Rng {
        self.0.rng.borrow_mut().fork()
    }

    /// Sleeps for `duration` of simulated time.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    #[doc(alias = "sleep")]
    pub async fn pass(&self, duration: Duration) {
        sleep(duration).await;
    }

    /// Registers an invariant over the running nodes. An error ends the run with a [`Violation`] named
    /// `name`.
    ///
    /// `check` runs every few milliseconds of simulated time, around scheduled faults and at the end. It can
    /// miss a violation that lasts less than that interval.
    pub fn invariant(
        &self,
        name: &'static str,
        check: impl FnMut(&[(NodeId, P::Node)]) -> Result<(), String> + 'static,
    ) {
        self.0.invariants.borrow_mut().push((name, Box::new(check)));
    }

    /// Checks liveness: `future` must complete within the given simulated time.
    ///
    /// The future is dropped on timeout, so no invariant should depend on its completion.
    ///
    /// # Errors
    ///
    /// Returns a violation named `what` on timeout.
    #[doc(alias("liveness", "eventually"))]
    pub async fn demand<T>(
        &self,
        what: &str,
        within: Duration,
        future: impl Future<Output = T>,
    ) -> Result<T, Violation> {
        self.0.trace.note_demanded();
        let ended = timeout(within, future).await;
        ended.map_err(|_| Violation::new(what, format!("timed out after {within:?}, at {}", self.now())))
    }

    /// Starts fault injection, which lasts until [`heal`](Self::heal).
    ///
    /// Generate `faults` within [`promise`](super::promise). [`Seeds`](crate::Seeds) fails the run if they
    /// include corruption, pauses, clock faults, or disk faults that [`Program::disk_faults`] does not
    /// declare.
    #[doc(alias("fault injection", "nemesis"))]
    pub fn unleash(&self, faults: Faults) {
        let ignored = if faults.link.corruption > 0 {
            Some("the async driver does not support message corruption; use driver::promise()")
        } else if faults.pauses.is_some() {
            Some("the async driver does not support process pauses; use driver::promise()")
        } else if !faults.clocks.are_exact() {
            Some("the async driver does not support clock faults; use driver::promise()")
        } else {
            None
        };
        let undeclared = || faults.disks.beyond(&self.0.program.disk_faults(), "Program::disk_faults");
        self.0.trace.note_unleashed(ignored.map(str::to_owned).or_else(undeclared));
        self.0.links.borrow_mut().set_link(faults.link.clone());
        self.refresh();
        self.0.nemesis.borrow_mut().begin(self.now(), faults);
    }

    /// Stops fault injection, restores all links, and waits until all nodes are running.
    ///
    /// Delayed messages keep their arrival times.
    ///
    /// # Errors
    ///
    /// If a node fails to restart, [`simulate`](super::simulate) ends the scenario and returns that
    /// violation.
    pub async fn heal(&self) -> Result<(), Violation> {
        self.0.nemesis.borrow_mut().end();
        *self.0.links.borrow_mut() = Links::quiet();
        self.refresh();
        self.record_traffic();
        self.0.trace.advance(self.now());
        self.0.trace.record(|| What::Healed);
        self.start_all().await
    }

    /// Partitions the network until [`heal_fault`](Self::heal_fault) or [`heal`](Self::heal). Returns the
    /// fault's ID.
    #[doc(alias = "partition")]
    pub fn cut(&self, links: Partition) -> u64 {
        self.add_link_fault(LinkFault::Cut(links))
    }

    /// Heals the link fault with this ID.
    pub fn heal_fault(&self, number: u64) {
        self.event(StepKind::Network, number);
        self.0.trace.record(|| What::Mended { number });
        self.0.links.borrow_mut().heal_fault(number);
        self.refresh();
    }

    /// Crashes a node and disconnects it immediately. Does nothing if it is not running.
    pub fn crash(&self, node: impl Into<NodeId>) {
        let node = node.into();
        let (handle, tasks) = {
            let mut slots = self.0.slots.borrow_mut();
            let Some(slot) = slots.get_mut(&node) else { return };
            match std::mem::replace(&mut slot.state, State::Down) {
                State::Up(handle) => (handle, std::mem::take(&mut slot.tasks)),
                // Leave a node that is still starting untouched.
                other => {
                    slot.state = other;
                    return;
                }
            }
        };
        self.0.network.crash(node);
        self.0.wires.disconnected(node);
        tasks.abort();
        self.event(StepKind::Crashed, node.get());
        self.0.trace.record(|| What::Crashed { node });
        self.0.program.crash(node, handle);
    }

    /// Restarts a node and waits until it is running. Returns immediately unless the node is down.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: dropping the future leaves the node stuck between down and running.
    ///
    /// # Errors
    ///
    /// Returns the violation `a node starts` if [`Program::start`] fails or takes over a minute of simulated
    /// time.
    pub async fn start(&self, node: impl Into<NodeId>) -> Result<(), Violation> {
        let node = node.into();
        let Some(boot) = self.boot(node) else { return Ok(()) };
        let life = boot.life;
        let tasks = boot.tasks.clone();
        self.event(StepKind::Started, node.get());
        self.0.trace.record(|| What::Started { node, life });
        let failed = |detail| Violation::new("a node starts", format!("n{node}: {detail}"));
        let started = timeout(START_MAX, self.0.program.start(boot)).await;
        let handle = started
            .map_err(|_| {
                failed(format!(
                    "Program::start timed out after {START_MAX:?}; move long waits into Boot::spawn"
                ))
            })?
            .map_err(failed)?;
        if let Some(slot) = self.0.slots.borrow_mut().get_mut(&node) {
            slot.state = State::Up(handle);
            slot.tasks = tasks;
        }
        Ok(())
    }

    /// Starts all stopped nodes concurrently, and returns when all are running.
    pub(super) async fn start_all(&self) -> Result<(), Violation> {
        for node in &self.0.nodes {
            self.start_in_background(*node);
        }
        // A start that fails ends the run.
        while self.running().len() < self.0.nodes.len() {
            sleep(POLL).await;
        }
        Ok(())
    }

    pub(super) fn start_in_background(&self, node: NodeId) {
        let cluster = self.clone();
        tokio::task::spawn_local(async move {
            if let Err(violation) = cluster.start(node).await {
                cluster.fail(violation);
            }
        });
    }

    /// Builds the startup context for a node that is down.
    fn boot(&self, node: NodeId) -> Option<Boot> {
        let mut slots = self.0.slots.borrow_mut();
        let slot = slots.get_mut(&node).filter(|slot| matches!(slot.state, State::Down))?;
        let life = slot.life;
        let mut rng =
            Rng::from_seed(self.0.seed ^ node.get().wrapping_mul(NODE) ^ (life + 1).wrapping_mul(LIFE));
        let faulty = Arc::new(Faulty::new(Arc::new(self.0.network.join(node)), rng.next_u64()));
        slot.state = State::Starting;
        slot.life = life + 1;
        slot.faulty = Some(Arc::clone(&faulty));
        drop(slots);
        self.refresh();
        let transport: Arc<dyn Transport> = Arc::new(Watched::new(faulty, self.0.wires.clone()));
        let nodes = self.0.nodes.clone();
        Some(Boot { node, nodes, life, transport, seed: rng.next_u64(), tasks: Tasks::default() })
    }

    /// Applies the current link faults to the transports.
    pub(super) fn refresh(&self) {
        let now = self.now();
        let slots = self.0.slots.borrow();
        let links = self.0.links.borrow();
        for (from, slot) in slots.iter() {
            let Some(faulty) = &slot.faulty else { continue };
            for to in slots.keys().filter(|to| *to != from) {
                faulty.set_peer(*to, links.between(now, *from, *to));
            }
        }
    }

    /// Adds a link fault and returns its ID.
    pub(super) fn add_link_fault(&self, fault: LinkFault) -> u64 {
        let (kind, links) = match &fault {
            LinkFault::Cut(links) => ("cut", links),
            LinkFault::Slow(links, _) => ("slow", links),
            LinkFault::Clog(links, _) => ("clog", links),
        };
        let number = self.0.link_faults.replace(self.0.link_faults.get() + 1);
        self.event(StepKind::Network, number);
        self.0.trace.record(|| What::Links { number, fault: kind, label: links.to_string() });
        self.0.links.borrow_mut().add(number, fault);
        self.refresh();
        number
    }

    fn event(&self, kind: StepKind, who: u64) {
        self.record_traffic();
        self.0.trace.event(self.now(), kind.code(), who);
    }

    /// Checks the invariants and looks for panicked tasks.
    pub(super) fn check(&self) -> Result<(), Violation> {
        if let Some(violation) = self.0.violation.borrow().clone() {
            return Err(violation);
        }
        self.record_traffic();
        self.0.trace.advance(self.now());
        let running = self.running();
        for (id, slot) in self.0.slots.borrow().iter() {
            if let Some(panic) = slot.tasks.panicked() {
                let located = panics::take_first().filter(|first| first.starts_with(&panic));
                return Err(Violation::new("nothing panics", format!("n{id}: {}", located.unwrap_or(panic))));
            }
        }
        if let Some(panic) = panics::take_first() {
            return Err(Violation::new("nothing panics", panic));
        }
        // A check may register another, which runs from the next round on.
        let mut checks = std::mem::take(&mut *self.0.invariants.borrow_mut());
        let broken = checks
            .iter_mut()
            .find_map(|(name, check)| check(&running).err().map(|detail| Violation::new(*name, detail)));
        let mut invariants = self.0.invariants.borrow_mut();
        checks.append(&mut invariants);
        *invariants = checks;
        broken.map_or(Ok(()), Err)
    }

    /// Fails the run, keeping the first violation.
    pub(super) fn fail(&self, violation: Violation) {
        self.0.violation.borrow_mut().get_or_insert(violation);
        self.0.broken.notify_one();
    }

    pub(super) async fn violated(&self) -> Violation {
        loop {
            if let Some(violation) = self.0.violation.borrow().clone() {
                return violation;
            }
            self.0.broken.notified().await;
        }
    }

    pub(super) fn tell(&self, violation: &Violation) {
        self.record_traffic();
        self.0.trace.advance(self.now());
        self.0.trace.violated(None, violation);
    }

    /// Moves newly observed messages into the trace.
    fn record_traffic(&self) {
        let trace = &self.0.trace;
        for Seen { at, from, to, hash, transport_event } in self.0.wires.take() {
            match transport_event {
                TransportEvent::Sent { message } => {
                    trace.mix(hash);
                    trace.advance(at);
                    trace.record(|| What::Sent { message, from, to });
                }
                TransportEvent::Arrived { message, sent, kind, content } => {
                    trace.event(at, StepKind::Message { from }.code(), to.get());
                    let Some(content) = content else { continue };
                    trace.record(|| What::Delivered {
                        message,
                        from,
                        to,
                        sent,
                        label: self.label(kind, &content),
                    });
                }
                TransportEvent::Lost { message, sent, kind, content, how } => {
                    trace.advance(at);
                    trace.record(|| What::Lost {
                        message,
                        from,
                        to,
                        sent,
                        how,
                        label: self.label(kind, &content),
                    });
                }
            }
        }
    }

    fn label(&self, kind: Kind, content: &Incoming) -> String {
        cut(match kind {
            Kind::OneWay => self.0.program.describe(content),
            Kind::Call => format!("call {}", self.0.program.describe(content)),
            Kind::Answer => format!("answer {}", self.0.program.describe_answer(content)),
        })
    }

    /// Stops all nodes and mixes their network events into the trace.
    pub(super) fn stop_all(&self) {
        self.0.nemesis.borrow_mut().end();
        self.record_traffic();
        self.0.trace.mix(self.now().as_nanos());
        for node in self.nodes() {
            self.crash(*node);
            let faulty = self.0.slots.borrow_mut().get_mut(node).and_then(|slot| slot.faulty.take());
            let counts = faulty.map(|faulty| faulty.counts()).unwrap_or_default();
            for count in [counts.lost, counts.duplicated, counts.reordered] {
                self.0.trace.mix(count);
            }
        }
        self.0.invariants.borrow_mut().clear();
    }

    /// The running nodes that are priority fault targets.
    pub(super) fn prominent(&self) -> BTreeSet<NodeId> {
        let prominent = |(_, handle): &(NodeId, P::Node)| self.0.program.prominent(handle);
        self.running().into_iter().filter(prominent).map(|(id, _)| id).collect()
    }
}

impl<P: Program> Clone for Cluster<P> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl<P: Program> fmt::Debug for Cluster<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let running: Vec<_> = self.running().into_iter().map(|(id, _)| id).collect();
        f.debug_struct("Cluster").field("now", &self.now()).field("running", &running).finish_non_exhaustive()
    }
}

const START_MAX: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(1);
// Arbitrary odd multipliers that separate the random streams.
const NODE: u64 = 0x8ebc_6af0_9c88_c6e3;
const LIFE: u64 = 0x5899_65cc_7537_4cc3;
