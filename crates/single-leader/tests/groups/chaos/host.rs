//! A simulated host with limited bandwidth, whose disk an operator can replace.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Buf;
use quorate_core::{BootId, NodeId, Time};
use quorate_sim::faults::DiskPromise;
use quorate_sim::node::Start;
use quorate_sim::{Action, Event};
use quorate_single_leader::Config;
use quorate_single_leader::protocol::{Message, Node, Recovered, Request};
use quorate_storage::SimulatedStorage;

use crate::groups::disks;
use crate::world::{Book, Host, Task};

/// The disk for each node's next start, and whether `founded_by` is set then.
pub(super) type Mounts = Rc<RefCell<BTreeMap<NodeId, (SimulatedStorage, bool)>>>;

pub(super) struct Server {
    pub(super) host: Host<Node>,
    /// Bytes per second on each link; zero for no limit.
    rate: u32,
    busy_until: BTreeMap<NodeId, Time>,
    now: Time,
    sent: Option<(NodeId, Message)>,
}

#[derive(Debug)]
pub(super) enum Job {
    Host(Task<Request>),
    Transmitted(NodeId, Message),
}

pub(super) fn can_start(config: &Config, disk: &SimulatedStorage) -> bool {
    Recovered::read(disk)
        .is_ok_and(|state| Node::new(config.clone(), &state, BootId::new(1), Time::ZERO).is_ok())
}

impl Server {
    /// Storage that the node refuses is replaced with an empty disk.
    pub(super) fn start(
        start: Start<Self>,
        config: Config,
        rate: u32,
        mounts: &Mounts,
        book: &Book<Node>,
    ) -> Self {
        let Start { node, life, now, previous, mut rng, wall, allowance } = start;
        let (mut previous, mut is_founding) = (previous.map(|server| server.host), life == 0);
        if let Some(host) = &mut previous {
            host.storage.crash(rng.index(host.storage.unsynced() + 1));
            if let Some(mount) = mounts.borrow_mut().remove(&node) {
                (host.storage, is_founding) = mount;
            }
            if !can_start(&config, &host.storage) {
                host.storage = disks::empty(rng.next_u64().into());
            }
        }
        let config = if is_founding { config.founded_by(1) } else { config };
        let host = Host::start(Start { node, life, now, previous, rng, wall, allowance }, &config, book);
        Self { host, rate, busy_until: BTreeMap::new(), now, sent: None }
    }
}

impl quorate_sim::Node for Server {
    type Message = Message;
    type Task = Job;

    fn handle(&mut self, now: Time, event: Event<Self>) {
        self.now = now;
        match event {
            Event::Task(Job::Transmitted(to, message)) => self.sent = Some((to, message)),
            Event::Task(Job::Host(task)) => self.host.handle(now, Event::Task(task)),
            Event::Message { from, message } => self.host.handle(now, Event::Message { from, message }),
            Event::Deadline => self.host.handle(now, Event::Deadline),
        }
    }

    fn poll(&mut self) -> Option<Action<Self>> {
        if let Some((to, message)) = self.sent.take() {
            return Some(Action::Send { to, message });
        }
        Some(match self.host.poll()? {
            Action::Send { to, message } if self.rate == 0 => Action::Send { to, message },
            Action::Send { to, message } => {
                let (head, payloads) = message.encode();
                let bytes = head.len() + payloads.iter().map(|payload| payload.len()).sum::<usize>();
                let busy_until = self.busy_until.entry(to).or_default();
                *busy_until = self.now.max(*busy_until) + Duration::from_secs(bytes as u64) / self.rate;
                Action::After { delay: busy_until.since(self.now), task: Job::Transmitted(to, message) }
            }
            // This core has no wall clock.
            Action::After { task: Task::Look, .. } => return self.poll(),
            Action::After { delay, task } => Action::After { delay, task: Job::Host(task) },
            Action::Crash { lasting } => Action::Crash { lasting },
            Action::Fail(violation) => Action::Fail(violation),
        })
    }

    fn deadline(&self) -> Option<Time> {
        self.host.deadline()
    }

    fn digest(message: &Message) -> Option<u64> {
        // The header has the sender's process incarnation and the number of its epoch here.
        let (head, _) = message.encode();
        let mut numbers = &head[34..50];
        Some(numbers.get_u64_le() ^ numbers.get_u64_le())
    }

    fn prominent(&self) -> bool {
        self.host.prominent()
    }

    fn is_disk_task(job: &Job) -> bool {
        matches!(job, Job::Host(task) if Host::<Node>::is_disk_task(task))
    }

    fn disk_faults() -> DiskPromise {
        Host::<Node>::disk_faults()
    }
}
