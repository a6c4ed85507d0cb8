//! The supervision loop, which monitors and restarts nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout};

use super::child::{self, Event, Process, Recipe, What};
use super::{Order, Plan, View};
use crate::cli::RestartAfter;
use crate::control::{Order as NodeOrder, Report};
use crate::directory::Directory;

/// The task that owns the processes.
pub(super) struct Keep {
    directory: Directory,
    plan: Plan,
    view: watch::Sender<View>,
    bootstrapped: Arc<AtomicBool>,
    nodes: BTreeMap<u64, Slot>,
    events: mpsc::Receiver<Event>,
    // Handed to each process; never the last sender, so the channel stays open.
    sender: mpsc::Sender<Event>,
    // The highest term whose leader was reported.
    reported_term: u64,
}

/// A node and its process, if it has one.
#[derive(Default)]
struct Slot {
    process: Option<Process>,
    // The number of starts, which identifies late events of earlier processes.
    starts: u32,
    // How often in a row a process exited before it served.
    failures: u32,
    peer: Option<SocketAddr>,
    redis_port: u16,
    founded: bool,
    // The process was killed, and its exit has not been handled yet.
    killed: bool,
    // A restart was requested for when it has exited.
    wanted: bool,
    // Without a process: when to start one. With a process that is not serving yet: when to kill it.
    due: Option<Instant>,
}

impl Keep {
    pub(super) fn new(
        directory: Directory,
        plan: Plan,
        view: watch::Sender<View>,
        bootstrapped: Arc<AtomicBool>,
    ) -> Self {
        let (sender, events) = mpsc::channel(256);
        let due = Some(Instant::now());
        let nodes = (1..=directory.nodes()).map(|node| (node, Slot { due, ..Slot::default() })).collect();
        view.send_modify(|view| {
            view.nodes = (1..=directory.nodes()).map(|node| (node, Default::default())).collect()
        });
        Self { directory, plan, view, bootstrapped, nodes, events, sender, reported_term: 0 }
    }

    pub(super) async fn run(mut self, mut orders: mpsc::Receiver<Order>) {
        loop {
            self.run_due();
            let due = self.nodes.values().filter_map(|slot| slot.due).min();
            let wake = async {
                match due {
                    Some(due) => sleep_until(due).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                Some(event) = self.events.recv() => self.take(event),
                order = orders.recv() => match order {
                    Some(Order::Kill(nodes, sent)) => {
                        self.kill(&nodes);
                        // The caller may have stopped waiting.
                        let _ = sent.send(());
                    }
                    Some(Order::Start(node)) => {
                        if let Some(slot) = self.nodes.get_mut(&node) {
                            match slot.process {
                                Some(_) => slot.wanted = slot.killed,
                                None => slot.due = Some(Instant::now()),
                            }
                        }
                    }
                    Some(Order::Halt(node, stands_still)) => {
                        if let Some(process) = self.nodes.get(&node).and_then(|slot| slot.process.as_ref()) {
                            process.halt(stands_still);
                        }
                    }
                    Some(Order::Cut(nodes)) => self.cut(&nodes),
                    Some(Order::Heal) => self.tell_all(|_| NodeOrder::Heal),
                    Some(Order::Shutdown) | None => break,
                },
                () = wake => {}
            }
        }
        self.end(orders).await;
    }

    /// Starts the nodes that are due, and kills those that have not come up in time.
    fn run_due(&mut self) {
        let now = Instant::now();
        let due: Vec<u64> = self
            .nodes
            .iter()
            .filter(|(_, slot)| slot.due <= Some(now) && slot.due.is_some())
            .map(|(node, _)| *node)
            .collect();
        for node in due {
            let Some(slot) = self.nodes.get_mut(&node) else { continue };
            slot.due = None;
            if slot.process.is_some() {
                self.plan.console.line(format_args!("node={node} timed out during startup; killing it"));
                self.kill(&[node]);
            } else {
                self.start(node);
            }
        }
    }

    fn start(&mut self, node: u64) {
        let Some(slot) = self.nodes.get_mut(&node) else { return };
        let recipe = Recipe {
            program: self.plan.program.clone(),
            node,
            cluster: self.directory.cluster().to_string(),
            dir: self.directory.node(node),
            redis_port: slot.redis_port,
            nodes: self.directory.nodes(),
            found: !self.directory.is_founded(),
            store: self.directory.store(),
            replicas: self.directory.replicas(),
            level: self.directory.level(),
            refuse_after: self.plan.refuse_after,
            faulty: self.plan.faulty,
        };
        slot.starts += 1;
        match child::start(&recipe, slot.starts, self.sender.clone()) {
            Ok(process) => {
                slot.process = Some(process);
                slot.due = Some(Instant::now() + START_TIMEOUT);
            }
            Err(error) => {
                let why = format!("node {node} can't be started: {error}");
                self.view.send_modify(|view| view.failure = Some(why));
            }
        }
    }

    fn take(&mut self, event: Event) {
        let Event { node, start, what } = event;
        let Some(slot) = self.nodes.get_mut(&node).filter(|slot| slot.starts == start) else { return };
        match what {
            What::Reported(Report::Ready { peer, redis }) => {
                slot.failures = 0;
                slot.due = None;
                slot.peer = Some(peer);
                slot.redis_port = redis.port();
                let pid = slot.process.as_ref().map_or(0, |process| process.pid);
                self.introduce(node, peer);
                self.plan.console.line(format_args!("node={node} redis={redis} pid={pid}"));
                self.view.send_modify(|view| {
                    let node = view.nodes.entry(node).or_default();
                    (node.redis, node.starts) = (Some(redis), start);
                });
            }
            What::Reported(Report::Founded) => {
                slot.founded = true;
                if !self.directory.is_founded() && self.nodes.values().all(|slot| slot.founded) {
                    if let Err(error) = self.directory.set_founded() {
                        self.plan
                            .console
                            .line(format_args!("cannot record that bootstrap finished: {error}"));
                    }
                    self.view.send_modify(|_| self.bootstrapped.store(true, Ordering::Release));
                }
            }
            What::Reported(Report::Full) => {
                self.view.send_modify(|view| view.nodes.entry(node).or_default().full = true);
            }
            What::Reported(Report::Leader { term, leader }) => {
                let Some(leader) = leader.filter(|_| term > self.reported_term) else { return };
                self.reported_term = term;
                self.plan.console.line(format_args!("leader={leader} term={term}"));
                self.view.send_modify(|view| view.leader = Some((leader, term)));
            }
            What::Exited(status) => {
                let how = status.map_or_else(|error| error.to_string(), |status| status.to_string());
                self.plan.console.line(format_args!("node={node} died ({how})"));
                self.on_exit(node, &how);
            }
        }
    }

    /// Tells a new process where the others are, and the others where it is.
    fn introduce(&self, node: u64, address: SocketAddr) {
        for (other, slot) in self.nodes.iter().filter(|(other, _)| **other != node) {
            let (Some(process), Some(peer)) = (&slot.process, slot.peer) else { continue };
            process.tell(NodeOrder::Peer { node, address });
            if let Some(process) = self.nodes.get(&node).and_then(|slot| slot.process.as_ref()) {
                process.tell(NodeOrder::Peer { node: *other, address: peer });
            }
        }
    }

    /// Records that a node's process has exited, and schedules its restart.
    fn on_exit(&mut self, node: u64, how: &str) {
        let Some(slot) = self.nodes.get_mut(&node) else { return };
        slot.process = None;
        // Without an address it had never served.
        slot.failures = if slot.peer.take().is_none() { slot.failures + 1 } else { 0 };
        slot.killed = false;
        slot.due = match self.plan.restart_after {
            _ if std::mem::take(&mut slot.wanted) => Some(Instant::now()),
            RestartAfter::After(time) => Some(Instant::now() + time),
            RestartAfter::Never => None,
        };
        let failures = slot.failures;
        if failures >= FAILURES_MAX || (failures > 0 && slot.due.is_none()) {
            slot.due = None;
            let why =
                format!("node {node} exited {failures} times before it served, most recently with {how}");
            self.view.send_modify(|view| view.failure = Some(why));
        }
        self.view.send_modify(|view| {
            let gone = view.nodes.entry(node).or_default();
            (gone.redis, gone.full) = (None, false);
            view.leader = view.leader.filter(|(leader, _)| *leader != node);
        });
    }

    /// Tells each side to drop the other's traffic.
    fn cut(&self, nodes: &[u64]) {
        let others: Vec<u64> = self.nodes.keys().copied().filter(|node| !nodes.contains(node)).collect();
        self.tell_all(|node| {
            NodeOrder::Cut(if nodes.contains(&node) { others.clone() } else { nodes.to_vec() })
        });
    }

    fn tell_all(&self, order: impl Fn(u64) -> NodeOrder) {
        for (node, slot) in &self.nodes {
            if let Some(process) = &slot.process {
                process.tell(order(*node));
            }
        }
    }

    fn kill(&mut self, nodes: &[u64]) {
        for node in nodes {
            let Some(slot) = self.nodes.get_mut(node) else { continue };
            if let Some(process) = &slot.process {
                process.kill();
                slot.killed = true;
            }
        }
    }

    /// Stops every process with a shutdown command. Kills them if that times out or another command arrives.
    async fn end(mut self, mut orders: mpsc::Receiver<Order>) {
        let alive = |keep: &Self| keep.nodes.values().any(|slot| slot.process.is_some());
        self.nodes.values().filter_map(|slot| slot.process.as_ref()).for_each(|process| process.halt(false));
        self.tell_all(|_| NodeOrder::Shutdown);
        for pause in [SHUTDOWN_TIMEOUT, KILL_TIMEOUT] {
            let ended = async {
                while alive(&self) {
                    let Some(event) = self.events.recv().await else { return };
                    let slot = self.nodes.get_mut(&event.node).filter(|slot| slot.starts == event.start);
                    if let (Some(slot), What::Exited(_)) = (slot, event.what) {
                        slot.process = None;
                    }
                }
            };
            tokio::select! {
                ended = timeout(pause, ended) => if ended.is_ok() {
                    return;
                },
                Some(Order::Shutdown) = orders.recv() => {}
            }
            let nodes: Vec<u64> = self.nodes.keys().copied().collect();
            self.kill(&nodes);
        }
    }
}

/// How long a process may take until it serves: its log may be long.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a node may exit in a row without having served.
const FAILURES_MAX: u32 = 5;
/// The timeout for a graceful shutdown. It exceeds the timeouts of the node and its endpoint.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
