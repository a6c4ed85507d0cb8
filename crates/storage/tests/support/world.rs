//! Runs a single-leader or multi-leader core in the simulator. A crash loses unsynced writes, and messages
//! pass through the wire format.
#![allow(dead_code, reason = "each test file uses a part")]

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;
use std::rc::Rc;
use std::time::Duration;

use quorate_core::{BootId, Core, NodeId, Outcome, Rng, StoreId, Time};
use quorate_sim::check::{Call, Value};
use quorate_sim::clients::{Recorder, Ticket};
use quorate_sim::faults::DiskPromise;
use quorate_sim::node::{Start, WallClock};
use quorate_sim::{Action, Event, Node, Violation, World};
use quorate_storage::io::{Finished, Work, WriteId};
use quorate_storage::{SimulatedStorage, Storage};

/// A core that the simulator can run.
pub(crate) trait Machine: Core + Sized + 'static {
    type Config: Clone + 'static;
    type Message: Clone + Debug + PartialEq;
    type Request: Clone + Debug;
    type Reply: Clone + Debug;
    type Event: Clone + Debug;

    fn recover(config: &Self::Config, storage: &SimulatedStorage, boot: BootId, now: Time) -> Self;
    fn input(happening: Happening<Self>) -> Self::Input;
    fn effect(output: Self::Output) -> Effect<Self>;
    /// Encodes and decodes a message.
    fn carried(message: &Self::Message) -> Self::Message;
    fn leads(&self) -> bool {
        false
    }
    /// The checker's operation for a request, if it is recorded.
    fn call(_: &Self::Request) -> Option<Call> {
        None
    }
    /// The checker's result for a reply: `Err(NotDone)` if the request certainly had no effect.
    fn output(_: &Self::Reply) -> Result<Value, Outcome> {
        Err(Outcome::Unknown)
    }
}

/// The items of [`Machine`] that both cores implement alike. The type names resolve at the call site.
macro_rules! alike_in_both_cores {
    () => {
        type Config = Config;
        type Message = Message;
        type Request = Request;
        type Reply = Result<Reply, Error>;
        type Event = Event;

        fn recover(config: &Config, storage: &SimulatedStorage, boot: BootId, now: Time) -> Self {
            let recovered = Recovered::read(storage).expect("readable storage");
            Self::new(config.clone(), &recovered, boot, now).expect("a valid configuration")
        }

        fn effect(output: Output) -> Effect<Self> {
            match output {
                Output::Send { to, message, .. } => Effect::Send(to, message),
                Output::Work(work) => Effect::Work(work),
                Output::Reply { id, result } => Effect::Reply(id.0, result),
                Output::Event(event) => Effect::Event(event),
            }
        }
    };
}
pub(crate) use alike_in_both_cores;

pub(crate) enum Happening<C: Machine> {
    Message(NodeId, C::Message),
    Finished(Finished),
    Request(u64, C::Request, Time),
    Wall(Time),
    Passed,
}

pub(crate) enum Effect<C: Machine> {
    Send(NodeId, C::Message),
    Work(Work),
    Reply(u64, C::Reply),
    Event(C::Event),
}

/// The outputs of all nodes, and the faults to inject.
pub(crate) struct Shared<C: Machine> {
    /// Each reply with its node, request and time.
    pub(crate) replies: Vec<(NodeId, C::Request, C::Reply, Time)>,
    pub(crate) events: Vec<(NodeId, C::Event)>,
    pub(crate) sent: u64,
    /// All messages sent, if they are recorded.
    pub(crate) messages: Option<Vec<C::Message>>,
    pub(crate) recorder: Recorder,
    processes: u64,
    /// The nodes that restart with an empty disk.
    pub(crate) wiped: BTreeSet<NodeId>,
    /// An injected bug: changes the messages that a node sends.
    pub(crate) tamper: Option<fn(&mut C::Message)>,
    /// An injected bug: writes are reported durable before the sync.
    pub(crate) lies: bool,
    /// An injected bug: a wiped disk keeps the store ID of the lost one.
    pub(crate) same_store: bool,
}

pub(crate) type Book<C> = Rc<RefCell<Shared<C>>>;

pub(crate) fn book<C: Machine>() -> Book<C> {
    Rc::new(RefCell::new(Shared {
        replies: Vec::new(),
        events: Vec::new(),
        sent: 0,
        messages: None,
        recorder: Recorder::new(),
        processes: 0,
        wiped: BTreeSet::new(),
        tamper: None,
        lies: false,
        same_store: false,
    }))
}

pub(crate) struct Host<C: Machine> {
    pub(crate) core: C,
    pub(crate) storage: SimulatedStorage,
    node: NodeId,
    asked: BTreeMap<u64, (C::Request, Option<Ticket>)>,
    requests: u64,
    now: Time,
    /// The latency of each disk operation.
    disk: Duration,
    wall: WallClock,
    actions: VecDeque<Action<Self>>,
    book: Book<C>,
}

#[derive(Debug)]
pub(crate) enum Task<R> {
    Ask(R),
    Read(Finished),
    Sync(WriteId),
    Look,
}

impl<C: Machine> Host<C> {
    pub(crate) fn start(start: Start<Self>, config: &C::Config, book: &Book<C>) -> Self {
        let Start { node, previous, mut rng, now, wall, .. } = start;
        let is_wiped = book.borrow_mut().wiped.remove(&node);
        let storage = match previous {
            Some(Self { storage, .. }) => {
                storage.crash(rng.index(storage.unsynced() + 1));
                if is_wiped {
                    let same = book.borrow().same_store;
                    let before = storage.recover().expect("a simulated storage can be read").store;
                    storage.wipe(if same { before } else { store(&mut rng) });
                }
                storage
            }
            None => SimulatedStorage::new(store(&mut rng)),
        };
        let core = C::recover(config, &storage, BootId::new(rng.next_u64()), now);
        let disk = rng.duration(Duration::from_micros(50)..Duration::from_millis(3));
        let look = Action::After { delay: Duration::ZERO, task: Task::Look };
        Self {
            core,
            storage,
            node,
            asked: BTreeMap::new(),
            requests: 0,
            now,
            disk,
            wall,
            actions: VecDeque::from([look]),
            book: Rc::clone(book),
        }
    }

    fn input(&mut self, happening: Happening<C>) {
        self.core.handle(self.now, C::input(happening));
    }

    fn carry_out(&mut self, effect: Effect<C>) {
        match effect {
            Effect::Send(to, mut message) => {
                assert_eq!(C::carried(&message), message, "the layout loses nothing");
                let mut book = self.book.borrow_mut();
                book.sent += 1;
                book.messages.iter_mut().for_each(|messages| messages.push(message.clone()));
                book.tamper.iter().for_each(|tamper| tamper(&mut message));
                self.actions.push_back(Action::Send { to, message });
            }
            Effect::Work(work) => {
                let finished = work.carry_out(&mut self.storage).expect("memory storage does not fail");
                let task = match finished {
                    Finished::Persisted(id) => Task::Sync(id),
                    read => Task::Read(read),
                };
                self.actions.push_back(Action::After { delay: self.disk, task });
            }
            Effect::Reply(id, reply) => {
                let (request, ticket) = self.asked.remove(&id).expect("each request is answered once");
                let mut book = self.book.borrow_mut();
                if let Some(ticket) = ticket {
                    match C::output(&reply) {
                        Ok(value) => book.recorder.returned(ticket, value),
                        Err(Outcome::NotDone) => book.recorder.failed(ticket),
                        Err(_) => drop(ticket),
                    }
                }
                book.replies.push((self.node, request, reply, self.now));
            }
            Effect::Event(event) => self.book.borrow_mut().events.push((self.node, event)),
        }
    }
}

impl<C: Machine> Node for Host<C> {
    type Message = C::Message;
    type Task = Task<C::Request>;

    fn handle(&mut self, now: Time, event: Event<Self>) {
        self.now = now;
        match event {
            Event::Message { from, message } => self.input(Happening::Message(from, message)),
            Event::Deadline => self.input(Happening::Passed),
            Event::Task(Task::Ask(request)) => {
                self.requests += 1;
                let ticket = C::call(&request).map(|call| {
                    let mut book = self.book.borrow_mut();
                    book.processes += 1;
                    book.recorder.invoke(book.processes, Value::Nil, call)
                });
                self.asked.insert(self.requests, (request.clone(), ticket));
                let deadline = now + Duration::from_millis(1_500);
                self.input(Happening::Request(self.requests, request, deadline));
            }
            Event::Task(Task::Read(finished)) => self.input(Happening::Finished(finished)),
            Event::Task(Task::Sync(id)) => {
                if !self.book.borrow().lies {
                    self.storage.sync().expect("memory storage does not fail");
                }
                self.input(Happening::Finished(Finished::Persisted(id)));
            }
            Event::Task(Task::Look) => {
                let wall = self.wall.now();
                self.input(Happening::Wall(wall));
                self.actions.push_back(Action::After { delay: Duration::from_millis(100), task: Task::Look });
            }
        }
    }

    fn poll(&mut self) -> Option<Action<Self>> {
        loop {
            if let Some(action) = self.actions.pop_front() {
                return Some(action);
            }
            let output = self.core.poll()?;
            self.carry_out(C::effect(output));
        }
    }

    fn deadline(&self) -> Option<Time> {
        self.core.deadline()
    }

    fn fingerprint(&self) -> u64 {
        self.core.fingerprint()
    }

    fn prominent(&self) -> bool {
        self.core.leads()
    }

    fn is_disk_task(task: &Task<C::Request>) -> bool {
        matches!(task, Task::Read(_) | Task::Sync(_))
    }

    fn disk_faults() -> DiskPromise {
        DiskPromise { stalls: true, ..DiskPromise::default() }
    }
}

fn store(rng: &mut Rng) -> StoreId {
    StoreId::new(u128::from(rng.next_u64()))
}

/// Submits a request now. Returns `false` if the node is down.
pub(crate) fn ask<C: Machine>(world: &mut World<Host<C>>, node: u64, request: C::Request) -> bool {
    world.task(NodeId::new(node), Duration::ZERO, Task::Ask(request))
}

pub(crate) fn run_for<C: Machine>(world: &mut World<Host<C>>, time: Duration) -> Result<(), Violation> {
    let until = world.now() + time;
    world.run_until(until)
}
