//! A simulated site whose links have a bandwidth limit and whose disk an operator can replace.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::rc::Rc;
use std::time::Duration;

use quorate_core::{NodeId, Rng, Time};
use quorate_multi_leader::Config;
use quorate_multi_leader::protocol::{Message, Node, Request};
use quorate_sim::faults::DiskPromise;
use quorate_sim::node::Start;
use quorate_sim::{Action, Event, Violation};
use quorate_storage::SimulatedStorage;

use super::Sites;
use super::wire::Sent;
use crate::world::{self, Book, Host};

/// What a site reserves in a message beside its records.
const HEAD_BYTES: usize = 32 << 10;

/// What all sites of a world share.
#[derive(Default)]
pub(super) struct Hardware {
    /// The limit of each link in each direction.
    pub(super) bits_per_second: Option<u64>,
    /// The bytes sent over limited links.
    pub(super) bytes_sent: u64,
    /// The largest record that a message carries, for sites that start from now on.
    pub(super) record_bytes_max: Option<usize>,
    /// The disk that a site has at its next start.
    disks: BTreeMap<NodeId, SimulatedStorage>,
    /// An injected bug: each start of a site has the same boot ID.
    pub(super) reuses_boot: bool,
}

pub(super) struct SiteHost {
    inner: Host<Node>,
    pub(super) hardware: Rc<RefCell<Hardware>>,
    now: Time,
    /// When each link has sent all that is queued.
    idle_at: BTreeMap<NodeId, Time>,
    departing: Option<(NodeId, Message)>,
}

#[derive(Debug)]
pub(super) enum Task {
    Inner(world::Task<Request>),
    Depart(NodeId, Box<Message>),
    Merge(NodeId),
}

impl SiteHost {
    pub(super) fn start(
        start: Start<Self>,
        config: &Config,
        book: &Book<Node>,
        hardware: &Rc<RefCell<Hardware>>,
    ) -> Self {
        let Start { node, life, now, previous, rng, wall, allowance } = start;
        let mut previous = previous.map(|previous| previous.inner);
        if let Some((previous, disk)) = previous.as_mut().zip(hardware.borrow_mut().disks.remove(&node)) {
            previous.storage = disk;
        }
        let rng = if hardware.borrow().reuses_boot { Rng::from_seed(node.get()) } else { rng };
        let mut inner: Host<Node> =
            Host::start(Start { node, life, now, previous, rng, wall, allowance }, config, book);
        if let Some(bytes) = hardware.borrow().record_bytes_max {
            inner.core.set_message_bytes_max(bytes + HEAD_BYTES);
        }
        Self { inner, hardware: Rc::clone(hardware), now, idle_at: BTreeMap::new(), departing: None }
    }

    fn send(&mut self, to: NodeId, message: Message) -> Action<Self> {
        let mut hardware = self.hardware.borrow_mut();
        if let Some(max) = hardware.record_bytes_max {
            if let Some(record) = Sent::of(&message).records.iter().find(|record| record.value_bytes > max) {
                let key = record.key.escape_ascii().to_string();
                return Action::Fail(Violation::new("records fit in a message", key));
            }
        }
        let Some(rate) = hardware.bits_per_second else { return Action::Send { to, message } };
        let bytes = message.encode().len() as u64;
        hardware.bytes_sent += bytes;
        let idle_at = self.idle_at.entry(to).or_insert(self.now);
        *idle_at = self.now.max(*idle_at) + Duration::from_nanos(bytes * 8_000_000_000 / rate);
        Action::After { delay: idle_at.since(self.now), task: Task::Depart(to, Box::new(message)) }
    }
}

impl Deref for SiteHost {
    type Target = Host<Node>;

    fn deref(&self) -> &Host<Node> {
        &self.inner
    }
}

impl quorate_sim::Node for SiteHost {
    type Message = Message;
    type Task = Task;

    fn handle(&mut self, now: Time, event: Event<Self>) {
        self.now = now;
        match event {
            Event::Message { from, message } => self.inner.handle(now, Event::Message { from, message }),
            Event::Deadline => self.inner.handle(now, Event::Deadline),
            Event::Task(Task::Inner(task)) => self.inner.handle(now, Event::Task(task)),
            Event::Task(Task::Depart(to, message)) => self.departing = Some((to, *message)),
            Event::Task(Task::Merge(peer)) => self.inner.core.merge_with(peer).expect("it is linked"),
        }
    }

    fn poll(&mut self) -> Option<Action<Self>> {
        if let Some((to, message)) = self.departing.take() {
            return Some(Action::Send { to, message });
        }
        Some(match self.inner.poll()? {
            Action::Send { to, message } => self.send(to, message),
            Action::After { delay, task } => Action::After { delay, task: Task::Inner(task) },
            Action::Crash { lasting } => Action::Crash { lasting },
            Action::Fail(violation) => Action::Fail(violation),
        })
    }

    fn deadline(&self) -> Option<Time> {
        self.inner.deadline()
    }

    fn fingerprint(&self) -> u64 {
        self.inner.fingerprint()
    }

    fn digest(message: &Message) -> Option<u64> {
        Some(Sent::of(message).call)
    }

    fn is_disk_task(task: &Task) -> bool {
        matches!(task, Task::Inner(task) if Host::<Node>::is_disk_task(task))
    }

    fn disk_faults() -> DiskPromise {
        Host::<Node>::disk_faults()
    }
}

pub(super) fn site(world: &Sites, site: u64) -> &SiteHost {
    world.node(NodeId::new(site)).expect("it exists")
}

/// Submits a request now. Returns `false` if the site is down.
pub(super) fn ask(world: &mut Sites, site: u64, request: Request) -> bool {
    world.task(NodeId::new(site), Duration::ZERO, Task::Inner(world::Task::Ask(request)))
}

pub(super) fn merge_with(world: &mut Sites, site: u64, peer: u64) {
    world.task(NodeId::new(site), Duration::ZERO, Task::Merge(NodeId::new(peer)));
}

pub(super) fn run_for(world: &mut Sites, time: Duration) -> Result<(), Violation> {
    world.run_until(world.now() + time)
}

pub(super) fn restart(world: &mut Sites, site: u64) -> Result<(), Violation> {
    world.crash(NodeId::new(site))?;
    world.start(NodeId::new(site))
}

/// Restarts a site on another disk, and returns the one that it had.
pub(super) fn replace_disk(
    world: &mut Sites,
    at: u64,
    disk: SimulatedStorage,
) -> Result<SimulatedStorage, Violation> {
    let (node, before) = (NodeId::new(at), site(world, at).storage.clone());
    site(world, at).hardware.borrow_mut().disks.insert(node, disk);
    world.crash(node)?;
    world.start(node)?;
    Ok(before)
}
