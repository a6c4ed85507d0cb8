//! A node so small that every step is predictable.
#![allow(dead_code, reason = "each test binary uses a part of it")]

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use quorate_core::{NodeId, Rng, Time};
use quorate_sim::faults::DiskPromise;
use quorate_sim::node::{Start, WallClock};
use quorate_sim::traces::Trace;
use quorate_sim::{Action, Event, Node, Swarm, World};

/// Records its inputs and executes its tasks.
pub(crate) struct Scribe {
    pub(crate) id: NodeId,
    pub(crate) heard: Rc<RefCell<Vec<(Time, NodeId, String)>>>,
    pub(crate) actions: VecDeque<Action<Self>>,
    pub(crate) wake: Option<Time>,
    pub(crate) wall: WallClock,
    pub(crate) walls: Vec<(Time, Time)>,
}

#[derive(Clone, Debug)]
pub(crate) enum Order {
    Note(&'static str),
    Send(u64, &'static str),
    After(u64, &'static str),
    WakeAt(u64),
    WakeForEver,
    Disk(&'static str),
    DiskAfter(u64, &'static str),
    Crash(u64),
    Peek,
}

impl Scribe {
    pub(crate) fn new(start: Start<Self>, heard: Heard) -> Self {
        let Start { node: id, wall, .. } = start;
        Self { id, heard, actions: VecDeque::new(), wake: None, wall, walls: Vec::new() }
    }
}

impl Node for Scribe {
    type Message = &'static str;
    type Task = Order;

    fn handle(&mut self, now: Time, event: Event<Self>) {
        let note = |text: String| self.heard.borrow_mut().push((now, self.id, text));
        match event {
            Event::Message { from, message } => note(format!("{message} from {from}")),
            Event::Deadline => {
                note("deadline".into());
                self.wake = self.wake.filter(|wake| *wake == Time::ZERO);
            }
            Event::Task(Order::Note(text)) => note(text.into()),
            Event::Task(Order::Send(to, message)) => {
                self.actions.push_back(Action::Send { to: NodeId::new(to), message });
            }
            Event::Task(Order::After(millis, text)) => {
                let delay = Duration::from_millis(millis);
                self.actions.push_back(Action::After { delay, task: Order::Note(text) });
            }
            Event::Task(Order::WakeAt(millis)) => self.wake = Some(Time::from_millis(millis)),
            Event::Task(Order::WakeForEver) => self.wake = Some(Time::ZERO),
            Event::Task(Order::Disk(text)) => note(text.into()),
            Event::Task(Order::DiskAfter(millis, text)) => {
                let delay = Duration::from_millis(millis);
                self.actions.push_back(Action::After { delay, task: Order::Disk(text) });
            }
            Event::Task(Order::Crash(millis)) => {
                self.actions.push_back(Action::Crash { lasting: Duration::from_millis(millis) });
            }
            Event::Task(Order::Peek) => self.walls.push((now, self.wall.now())),
        }
    }

    fn poll(&mut self) -> Option<Action<Self>> {
        self.actions.pop_front()
    }

    fn deadline(&self) -> Option<Time> {
        self.wake
    }

    fn prominent(&self) -> bool {
        self.wake.is_some()
    }

    fn is_disk_task(task: &Order) -> bool {
        matches!(task, Order::Disk(_))
    }

    fn disk_faults() -> DiskPromise {
        DiskPromise { stalls: true, ..DiskPromise::default() }
    }

    fn corrupt(message: &&'static str, _: &mut Rng) -> Option<&'static str> {
        (*message != "checked").then_some("damaged")
    }
}

pub(crate) type Heard = Rc<RefCell<Vec<(Time, NodeId, String)>>>;

pub(crate) fn world(nodes: u64) -> (World<Scribe>, Heard) {
    let heard = Heard::default();
    let shared = heard.clone();
    let mut world = World::new(&mut Swarm::from_seed(1), &Trace::new(0), move |start| {
        let heard = shared.clone();
        Ok(Scribe::new(start, heard))
    });
    (1..=nodes).for_each(|node| world.add(node).expect("a node starts"));
    (world, heard)
}

pub(crate) fn texts(heard: &Heard) -> Vec<String> {
    heard.borrow().iter().map(|(_, node, text)| format!("n{node} {text}")).collect()
}

pub(crate) fn run_for(world: &mut World<Scribe>, millis: u64) {
    world.run_until(world.now() + Duration::from_millis(millis)).expect("no invariant is violated");
}

pub(crate) fn order(world: &mut World<Scribe>, node: u64, order: Order) {
    world.task(NodeId::new(node), Duration::ZERO, order);
}

pub(crate) fn id(node: u64) -> NodeId {
    NodeId::new(node)
}

pub(crate) fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
