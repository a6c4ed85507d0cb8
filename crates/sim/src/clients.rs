//! Simulated clients, and the history of their requests.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use quorate_core::{NodeId, Rng, Time};

use crate::check::{Call, Value};
use crate::node::Node;
use crate::swarm::Swarm;
use crate::violation::Violation;
use crate::world::World;

pub use crate::recorder::{Recorder, Ticket};

/// Simulated clients that send requests to nodes and record a history for the [checkers](crate::check).
///
/// Each client has one request in flight. A request that times out is recorded as *unknown*, because it may
/// still take effect. The client then continues under a new process ID, and a late response is ignored.
///
/// Give each node a clone of [`answers`](Self::answers) to respond through.
///
/// ```
/// use quorate_sim::check::{Budget, Call, Register, Value};
/// use quorate_sim::clients::{Answers, Asked, Clients, RequestId};
/// use quorate_sim::{Action, Event, Node, Seeds, Time, World};
/// /// One node with a number in memory.
/// struct Server { number: Value, answers: Answers }
/// impl Node for Server {
///     type Message = ();
///     type Task = (RequestId, Call);
///     fn handle(&mut self, _: Time, event: Event<Self>) {
///         let Event::Task((request, call)) = event else { return };
///         match call {
///             Call::Write(number) => { self.number = number; self.answers.done(request, Value::Nil) }
///             Call::Read => self.answers.done(request, self.number.clone()),
///             _ => self.answers.failed(request),
///         }
///     }
///     fn poll(&mut self) -> Option<Action<Self>> { None }
///     fn deadline(&self) -> Option<Time> { None }
/// }
/// Seeds::from_env(0..5, "cargo test")?.check(|run| {
///     let mut clients = Clients::new(&mut run.swarm, 3);
///     let answers = clients.answers();
///     let mut world = World::new(&mut run.swarm, &run.trace, move |_start| {
///         Ok(Server { number: Value::Nil, answers: answers.clone() })
///     });
///     world.add(1)?;
///     clients.run(&mut world, Time::from_millis(2_000), |rng, request| {
///         let call = if rng.chance(500_000) { Call::Read } else { Call::Write((request.0 as i64).into()) };
///         Asked { key: Value::Nil, call: call.clone(), task: (request, call) }
///     })?;
///     clients.recorder().demand_linearizable(&Register::default(), &Budget::default(), &run.trace)
/// });
/// # Ok::<(), quorate_sim::seeds::SeedsError>(())
/// ```
#[doc(alias("workload", "load generator"))]
#[derive(Debug)]
pub struct Clients<I = Call, O = Value> {
    recorder: Recorder<I, O>,
    answers: Answers<O>,
    clients: Vec<Client>,
    /// The client index of each request in flight.
    open: BTreeMap<RequestId, usize>,
    processes: u64,
    requests: u64,
    rng: Rng,
    /// Think time between a response and the client's next request. Default: 1 to 50 ms.
    pub think: Range<Duration>,
    /// How long a client waits before it records the outcome as unknown. Default: 1 s.
    pub timeout: Duration,
}

/// A request ID, unique within one [`Clients`]. IDs count up from 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestId(pub u64);

/// A client request: the operation to record and the task to deliver.
#[doc(alias = "request")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Asked<I, T> {
    /// The object's key, or [`Value::Nil`] if there is only one object.
    pub key: Value,
    /// The operation to record in the history.
    pub call: I,
    /// The task to deliver to the node.
    pub task: T,
}

/// The channel through which nodes respond to [`Clients`]. Clones share the channel.
#[doc(alias = "responses")]
#[derive(Debug)]
pub struct Answers<O = Value>(Rc<RefCell<Vec<Answered<O>>>>);

type Answered<O> = (RequestId, Option<O>);

#[derive(Debug)]
struct Client {
    process: u64,
    /// When the client next sends a request or times out.
    next: Time,
    asked: Option<(RequestId, Ticket)>,
}

impl<I, O> Clients<I, O> {
    /// Creates `clients` clients with an empty history.
    pub fn new(swarm: &mut Swarm, clients: usize) -> Self {
        let client = |process| Client { process, next: Time::ZERO, asked: None };
        Self {
            recorder: Recorder::new(),
            answers: Answers(Rc::default()),
            clients: (0..clients as u64).map(client).collect(),
            open: BTreeMap::new(),
            processes: clients as u64,
            requests: 0,
            rng: swarm.rng().fork(),
            think: Duration::from_millis(1)..Duration::from_millis(50),
            timeout: Duration::from_secs(1),
        }
    }

    /// Returns the response channel to give to the nodes.
    pub fn answers(&self) -> Answers<O> {
        self.answers.clone()
    }

    /// Returns the recorder that holds the history.
    pub fn recorder(&self) -> &Recorder<I, O> {
        &self.recorder
    }

    /// Returns the number of requests generated so far.
    pub fn requests(&self) -> u64 {
        self.requests
    }

    /// Returns the number of requests in flight.
    pub fn waiting(&self) -> usize {
        self.open.len()
    }

    /// Runs the world under client load until `limit`. `ask` generates each request, which goes to a random
    /// running node.
    ///
    /// # Errors
    ///
    /// See [`World::run_until`].
    pub fn run<N: Node>(
        &mut self,
        world: &mut World<N>,
        limit: Time,
        mut ask: impl FnMut(&mut Rng, RequestId) -> Asked<I, N::Task>,
    ) -> Result<(), Violation> {
        for client in &mut self.clients {
            // Stagger the clients' first requests, starting from the current time.
            let first = world.now() + self.rng.duration(Duration::ZERO..self.think.end);
            client.next = if client.asked.is_some() { client.next } else { first };
        }
        while world.now() < limit {
            let next = self.clients.iter().map(|client| client.next).min().unwrap_or(limit);
            let answers = self.answers.clone();
            world.run_while(next.min(limit), |_| !answers.0.borrow().is_empty())?;
            self.take_answers(world.now());
            for place in 0..self.clients.len() {
                if self.clients[place].next <= world.now() && world.now() < limit {
                    self.turn(world, place, &mut ask);
                }
            }
        }
        Ok(())
    }

    /// Runs the world, without new requests, until each request in flight completes or times out.
    ///
    /// # Errors
    ///
    /// See [`World::run_until`].
    pub fn finish<N: Node>(&mut self, world: &mut World<N>) -> Result<(), Violation> {
        while let Some(next) = self.clients.iter().filter(|c| c.asked.is_some()).map(|c| c.next).min() {
            let answers = self.answers.clone();
            world.run_while(next, |_| !answers.0.borrow().is_empty())?;
            self.take_answers(world.now());
            for place in 0..self.clients.len() {
                if self.clients[place].next <= world.now() {
                    self.give_up(place);
                }
            }
        }
        Ok(())
    }

    fn take_answers(&mut self, now: Time) {
        for (request, output) in self.answers.0.take() {
            // Ignore a late response: the client already saw an unknown outcome.
            let Some(client) = self.open.remove(&request).and_then(|place| self.clients.get_mut(place))
            else {
                continue;
            };
            client.next = now + soon(self.rng.duration(self.think.clone()));
            match (client.asked.take(), output) {
                (Some((_, ticket)), Some(output)) => self.recorder.returned(ticket, output),
                (Some((_, ticket)), None) => self.recorder.failed(ticket),
                (None, _) => {}
            }
        }
    }

    fn turn<N: Node>(
        &mut self,
        world: &mut World<N>,
        place: usize,
        ask: &mut impl FnMut(&mut Rng, RequestId) -> Asked<I, N::Task>,
    ) {
        self.give_up(place);
        let client = &mut self.clients[place];
        let nodes: Vec<NodeId> = world.alive().map(|(id, _)| id).collect();
        client.next = world.now() + soon(self.rng.duration(self.think.clone()));
        if nodes.is_empty() {
            // Wait for a node to restart.
            client.next = client.next.max(world.now() + ALL_DOWN_RETRY);
            return;
        }
        let node = nodes[self.rng.index(nodes.len())];
        self.requests += 1;
        let request = RequestId(self.requests);
        let Asked { key, call, task } = ask(&mut self.rng, request);
        // A request that shrinking removed is not recorded in the history.
        if world.task(node, Duration::ZERO, task) {
            let ticket = self.recorder.invoke(client.process, key, call);
            client.asked = Some((request, ticket));
            client.next = world.now() + soon(self.timeout);
            self.open.insert(request, place);
        }
    }

    /// Leaves the pending request unknown and gives the client a new process ID.
    fn give_up(&mut self, place: usize) {
        let client = &mut self.clients[place];
        if let Some((request, ticket)) = client.asked.take() {
            drop(ticket);
            self.open.remove(&request);
            client.process = self.processes;
            self.processes += 1;
        }
    }
}

impl<O> Answers<O> {
    /// Reports that a request succeeded with `output`.
    pub fn done(&self, request: RequestId, output: O) {
        self.0.borrow_mut().push((request, Some(output)));
    }

    /// Reports that a request did not and will not take effect. If the outcome is uncertain, do not respond.
    pub fn failed(&self, request: RequestId) {
        self.0.borrow_mut().push((request, None));
    }
}

impl<O> Clone for Answers<O> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

/// Enforces a minimum delay so that simulated time advances.
fn soon(duration: Duration) -> Duration {
    duration.max(Duration::from_micros(1))
}

/// Retry delay while all nodes are down.
const ALL_DOWN_RETRY: Duration = Duration::from_millis(1);
