//! The discrete-event simulator, its steps and its failure budget.

mod allowance;
mod clocks;
mod links;
mod nemesis;
mod run;
mod step;
mod waiting;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, Time};

pub use self::allowance::Allowance;
pub use self::step::{Step, StepKind};

use self::waiting::Waiting;

use crate::clock::Clock;
use crate::network::{Link, Network};
use crate::node::{Node, Start};
use crate::queue::Queue;
use crate::reduction::Reduction;
use crate::scheduler::{Scheduled, Scheduler};
use crate::swarm::Swarm;
use crate::trace::Trace;
use crate::violation::Violation;

/// A deterministic discrete-event simulator: a cluster's nodes, network and clocks in one thread.
///
/// Time jumps from event to event. Simultaneous events run in the order in which they were scheduled. All
/// randomness comes from the seed, so a run of deterministic nodes replays exactly.
///
/// Inject random faults with [`unleash`](Self::unleash), as the [crate example](crate#example) does, or
/// script them:
///
/// ```
/// use std::time::Duration;
/// use quorate_sim::traces::Trace;
/// use quorate_sim::{Action, Event, Node, NodeId, Swarm, Time, World};
///
/// struct Counter(u32);
/// impl Node for Counter {
///     type Message = ();
///     type Task = u32;
///     fn handle(&mut self, _: Time, event: Event<Self>) {
///         if let Event::Task(amount) = event { self.0 += amount }
///     }
///     fn poll(&mut self) -> Option<Action<Self>> { None }
///     fn deadline(&self) -> Option<Time> { None }
/// }
///
/// let id = NodeId::new(1);
/// let count = |world: &World<Counter>| world.node(id).map(|node| node.0);
/// let mut world = World::new(&mut Swarm::from_seed(1), &Trace::new(0), |_| Ok(Counter(0)));
/// world.add(id)?;
///
/// // A paused node handles its tasks when it resumes.
/// world.pause(id, Duration::from_secs(2));
/// world.task(id, Duration::ZERO, 5);
/// world.demand("the task runs", Duration::from_secs(3), |world| count(world) == Some(5))?;
/// assert_eq!(world.now(), Time::from_millis(2_000));
///
/// // A restart loses all state that is not taken from `Start::previous`.
/// world.crash(id)?;
/// world.start(id)?;
/// assert_eq!(count(&world), Some(0));
/// # Ok::<(), quorate_sim::Violation>(())
/// ```
#[doc(alias("simulator", "deterministic simulation", "DST"))]
pub struct World<N: Node> {
    now: Time,
    queue: Queue<Item<N>>,
    slots: BTreeMap<NodeId, Slot<N>>,
    clocks: BTreeMap<NodeId, Clock>,
    network: Network,
    scheduler: Scheduler,
    // The generation of the fault settings. Faults scheduled under an earlier one are skipped.
    generation: u64,
    // The next link fault ID.
    link_faults: u64,
    messages: u64,
    // The sequence number of the next deferred event.
    waited: u64,
    allowance: Allowance,
    start: Box<StartFn<N>>,
    invariants: Vec<(&'static str, Box<InvariantFn<N>>)>,
    // The seed of all the world's random streams.
    seed: u64,
    trace: Trace,
    reduction: Arc<Reduction>,
    // Events at the current time, for livelock detection.
    instant_events: u32,
}

type StartFn<N> = dyn FnMut(Start<N>) -> Result<N, Violation>;
type InvariantFn<N> = dyn FnMut(&World<N>, &Step) -> Result<(), String>;

struct Slot<N: Node> {
    node: N,
    up: bool,
    life: u64,
    paused_until: Time,
    stalled_until: Time,
    // Events deferred by a pause, and tasks deferred by a disk stall.
    held: Waiting<Held<N>>,
    stalled: Waiting<N::Task>,
    // The earliest timer in the queue for this node; later ones are stale.
    timer: Time,
    role: &'static str,
}

enum Item<N: Node> {
    Message(Letter<N>),
    Task {
        node: NodeId,
        life: u64,
        task: N::Task,
    },
    Timer {
        node: NodeId,
        life: u64,
    },
    /// A pause or disk stall may have ended.
    Wake {
        node: NodeId,
        life: u64,
    },
    Fault {
        generation: u64,
        fault: Scheduled,
    },
}

/// An event deferred while its node is paused.
enum Held<N: Node> {
    Message(Letter<N>),
    Task(N::Task),
    /// The timer that was due then.
    Timer(Time),
}

/// A message in flight.
struct Letter<N: Node> {
    number: u64,
    from: NodeId,
    to: NodeId,
    sent: Time,
    damage: Option<u64>,
    message: N::Message,
}

impl<N: Node> World<N> {
    /// Creates an empty world without faults. `start` builds a node initially and after each crash.
    pub fn new(
        swarm: &mut Swarm,
        trace: &Trace,
        start: impl FnMut(Start<N>) -> Result<N, Violation> + 'static,
    ) -> Self {
        let mut rng = swarm.rng().fork();
        let network = Network::new(Link::quiet(), rng.fork());
        let seed = rng.next_u64();
        Self {
            now: Time::ZERO,
            queue: Queue::new(),
            slots: BTreeMap::new(),
            clocks: BTreeMap::new(),
            network,
            scheduler: Scheduler::new(seed, swarm.reduction(), trace.clone()),
            generation: 0,
            link_faults: 0,
            messages: 0,
            waited: 0,
            allowance: Allowance::default(),
            start: Box::new(start),
            invariants: Vec::new(),
            seed,
            trace: trace.clone(),
            reduction: swarm.reduction(),
            instant_events: 0,
        }
    }

    /// Registers a safety invariant. An error ends the run with a [`Violation`] named `name`.
    ///
    /// Invariants run in registration order whenever a node starts, crashes or handles an event.
    #[doc(alias = "safety")]
    pub fn invariant(
        &mut self,
        name: &'static str,
        check: impl FnMut(&World<N>, &Step) -> Result<(), String> + 'static,
    ) {
        self.invariants.push((name, Box::new(check)));
    }

    /// Adds a node and starts it.
    ///
    /// # Errors
    ///
    /// See [`start`](World::start).
    pub fn add(&mut self, node: impl Into<NodeId>) -> Result<(), Violation> {
        self.start(node.into())
    }

    /// Returns the global simulated time. Under clock faults, nodes see different times.
    pub fn now(&self) -> Time {
        self.now
    }

    /// Returns the run's trace.
    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    /// Returns the network, for example to change its latency.
    ///
    /// Direct changes are not traced, so prefer [`cut`](World::cut), [`slow`](World::slow) and
    /// [`clog`](World::clog) for faults. Those use a separate range of fault IDs.
    pub fn network(&mut self) -> &mut Network {
        &mut self.network
    }

    /// Returns all node IDs, including nodes that are down.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.slots.keys().copied()
    }

    /// Returns the nodes that are up, including paused ones.
    pub fn alive(&self) -> impl Iterator<Item = (NodeId, &N)> {
        self.slots.iter().filter(|(_, slot)| slot.up).map(|(id, slot)| (*id, &slot.node))
    }

    /// Returns a node, or `None` for an unknown ID. A crashed node has the state it had at the crash.
    pub fn node(&self, node: NodeId) -> Option<&N> {
        self.slots.get(&node).map(|slot| &slot.node)
    }

    /// Returns whether a node is up.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.slots.get(&node).is_some_and(|slot| slot.up)
    }

    /// Returns the failure budget for nodes that inject their own disk failures.
    pub fn allowance(&self) -> Allowance {
        self.allowance.clone()
    }

    /// Returns a node's monotonic time, or the global time for an unknown ID.
    pub fn clock(&self, node: NodeId) -> Time {
        self.clocks.get(&node).map_or(self.now, |clock| clock.local(self.now))
    }

    /// Schedules a task, such as a client request, on a node after `delay`. A crash cancels it.
    ///
    /// Returns `false` if the node is down or shrinking removed the task. Later checks must not expect such a
    /// task to run, or shrinking will mistake its absence for the original failure.
    pub fn task(&mut self, node: NodeId, delay: Duration, task: N::Task) -> bool {
        if self.reduction.without_tasks.contains(&self.trace.next_task()) {
            return false;
        }
        let Some(slot) = self.slots.get(&node).filter(|slot| slot.up) else { return false };
        self.queue.push(self.now + delay, Item::Task { node, life: slot.life, task });
        true
    }

    /// Runs until the global time `limit`.
    ///
    /// # Errors
    ///
    /// Stops at the first violation and returns it.
    pub fn run_until(&mut self, limit: Time) -> Result<(), Violation> {
        while self.step(limit)? {}
        Ok(())
    }

    /// Runs **until** `done` returns true or the time reaches `limit`. Returns whether `done` was satisfied.
    ///
    /// `done` is called before each event.
    ///
    /// # Errors
    ///
    /// See [`run_until`](World::run_until).
    pub fn run_while(
        &mut self,
        limit: Time,
        mut done: impl FnMut(&World<N>) -> bool,
    ) -> Result<bool, Violation> {
        loop {
            if done(self) {
                return Ok(true);
            }
            if !self.step(limit)? {
                return Ok(false);
            }
        }
    }

    /// Checks liveness: runs until `reached` returns true, for at most `within`. Usually follows
    /// [`heal`](World::heal).
    ///
    /// # Errors
    ///
    /// Returns a violation named `liveness` on timeout, or any earlier violation.
    #[doc(alias("liveness", "eventually"))]
    pub fn demand(
        &mut self,
        liveness: &str,
        within: Duration,
        reached: impl FnMut(&World<N>) -> bool,
    ) -> Result<(), Violation> {
        self.trace.note_demanded();
        if self.run_while(self.now + within, reached)? {
            return Ok(());
        }
        let violation = Violation::new(liveness, format!("condition not met within {within:?}"));
        self.tell(None, &violation);
        Err(violation)
    }

    fn tell(&self, node: Option<NodeId>, violation: &Violation) {
        self.trace.advance(self.now);
        self.trace.violated(node, violation);
    }
}
