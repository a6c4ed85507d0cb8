//! Operator mistakes, bit flips and slow links, on top of crashes and network faults.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Rng};
use quorate_sim::{Faults, Node as _, Promise, Run, Violation, World};
use quorate_single_leader::protocol::{Node, RECORDS, Reply, Request};
use quorate_single_leader::{Acknowledge, Change, Config, Error, Event, Freshness, Promotion, Status};
use quorate_storage::io::Work;
use quorate_storage::{SimulatedStorage, Storage, Write};

use super::host::{Job, Mounts, Server, can_start};
use crate::groups::{acknowledged, disks, seeds};
use crate::world::{Book, Task, book};

type Outcome = Result<(), Violation>;

struct Operator {
    world: World<Server>,
    book: Book<Node>,
    mounts: Mounts,
    faults: Faults,
    rng: Rng,
    nodes: u64,
    writes: u64,
    /// An older copy was started while other nodes may have been unreachable. That can lose writes.
    is_reckless: bool,
    /// The node that may have another log, and so gets no reads.
    foreign: Option<u64>,
}

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn operator_errors_and_bit_flips_neither_lose_nor_invent_data() {
    seeds(0..800).check(|run| scenario(run, false));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn damage_beside_a_dead_node_blocks_no_other_key() {
    seeds(0..100).check(|run| scenario(run, true));
}

fn scenario(run: &mut Run, has_dead_node: bool) -> Outcome {
    let swarm = &mut run.swarm;
    let nodes = swarm.pick("nodes", &[3u64, 2, 3, 4]);
    let nodes = if has_dead_node { nodes.max(3) } else { nodes };
    // Writes must not need the dead node.
    let followers = nodes as usize - 1 - usize::from(has_dead_node);
    let replicas = swarm.pick("replicas", &[1usize, 1, 2]).min(followers);
    let (log, tail) = (swarm.pick("log", &[64 << 20, 1024]), swarm.pick("tail", &[4 << 20, 0]));
    let (mend, rate) = (swarm.pick("mend", &[16_384, 0]), swarm.pick("bandwidth", &[0, 100_000, 10_000]));
    let kinds =
        ["copy", "reckless copy", "fork", "backup", "wipe", "founded", "unmounted", "stranger", "flip"];
    let mistake = swarm.pick("mistake", &kinds);
    let promise = Promise { down_max: Some(1), disks: Server::disk_faults(), ..Promise::default() };
    let (faults, rng) = (Faults::draw_within(swarm, &promise), swarm.rng().fork());
    let (book, mounts) = (book(), Mounts::default());
    let shared = (Rc::clone(&mounts), Rc::clone(&book));
    let mut world = World::new(swarm, &run.trace, move |start| {
        let mut config =
            Config::new(start.node, 1..=nodes).acknowledge(Acknowledge::SemiSynchronous(replicas));
        (config.log_bytes_max, config.tail_bytes_max, config.mend_keys_max) = (log, tail, mend);
        config.batch_bytes_max = 1024;
        Ok(Server::start(start, config, rate, &shared.0, &shared.1))
    });
    (1..=nodes).try_for_each(|node| world.add(node))?;
    let mut operator =
        Operator { world, book, mounts, faults, rng, nodes, writes: 0, is_reckless: false, foreign: None };
    operator.converge()?;
    if has_dead_node {
        operator.damage_beside_a_dead_node()?
    } else {
        operator.make(mistake)?
    }
    operator.converge()?;
    operator.check()
}

impl Operator {
    fn make(&mut self, mistake: &str) -> Outcome {
        self.load(4)?;
        let node = self.any();
        let (old, other) = (disks::copy(&self.disk(node)), node % self.nodes + 1);
        if can_start(&Config::new(other, 1..=self.nodes), &old) {
            return Err(Violation::new("swapped files are refused", format!("node {other}")));
        }
        self.world.unleash(self.faults.clone());
        self.load(10)?;
        // A disk is lost only while the others are complete. An older copy also needs them reachable.
        self.converge()?;
        if !["copy", "founded", "unmounted"].contains(&mistake) {
            self.world.unleash(self.faults.clone());
        }
        (0..3).for_each(|_| self.write());
        self.run(20)?;
        let (own, store) = (self.disk(node), self.rng.next_u64().into());
        self.is_reckless = ["reckless copy", "fork"].contains(&mistake);
        self.foreign = ["founded", "stranger"].contains(&mistake).then_some(node);
        match mistake {
            "copy" | "reckless copy" => self.mount(node, old, false)?,
            "fork" => self.fork()?,
            "backup" => self.mount(node, disks::filled(store, &disks::contents(&old)), false)?,
            "wipe" => self.mount(node, disks::empty(store), false)?,
            "founded" | "unmounted" => {
                self.mount(node, disks::empty(store), mistake == "founded")?;
                self.load(6)?;
                // The volume returns once the others hold all that its replacement acknowledged.
                if mistake == "unmounted" || node != 1 {
                    self.converge()?;
                }
                self.mount(node, own, false)?;
                self.foreign = None;
            }
            "stranger" => {
                let staging = staging(node, store);
                let records = disks::scan(&staging, RECORDS);
                self.mount(node, staging.clone(), false)?;
                self.load(6)?;
                self.mount(node, own, false)?;
                self.foreign = None;
                if disks::scan(&staging, RECORDS)
                    .iter()
                    .filter(|(key, _)| !key.starts_with(b"key"))
                    .ne(&records)
                {
                    return Err(Violation::new("a stranger keeps its data", format!("node {node}")));
                }
            }
            _ => return self.flip(node),
        }
        if self.rng.chance(300_000) {
            let node = self.any();
            self.ask(node, Request::Promote(Promotion::Lossless));
        }
        self.load(14)
    }

    /// Puts the leader on an older copy while only a follower that lacks the later writes is up.
    fn fork(&mut self) -> Outcome {
        self.converge()?;
        let leader = self.statuses().iter().find(|status| status.leads).map_or(1, |status| status.node.get());
        let (old, lagging) = (disks::copy(&self.disk(leader)), NodeId::new(leader % self.nodes + 1));
        self.world.crash(lagging)?;
        self.write();
        self.run(200)?;
        (1..=self.nodes).try_for_each(|node| self.world.crash(NodeId::new(node)))?;
        self.world.start(lagging)?;
        self.mount(leader, old, false)?;
        self.run(1_600)
    }

    /// Flips a bit anywhere on the disk, then reads the affected keys until they are repaired.
    fn flip(&mut self, node: u64) -> Outcome {
        let items = disks::contents(&self.disk(node));
        let keys = disks::flip(&self.disk(node), &items[self.rng.index(items.len())], &mut self.rng);
        self.load(14)?;
        self.converge()?;
        self.mount(node, self.disk(node), false)?;
        self.converge()?;
        let keys = [keys, vec!["key".into()]].concat();
        let other = node % self.nodes + 1;
        for _ in 0..20 {
            self.ask(node, Request::Read { keys: keys.clone(), freshness: Freshness::ANY });
            self.run(500)?;
            if disks::scan(&self.disk(node), RECORDS) == disks::scan(&self.disk(other), RECORDS) {
                return Ok(());
            }
        }
        // If state transfers have made a key corrupt on all nodes, only a write repairs it.
        let everywhere = (1..=self.nodes).map(|node| self.corrupt_keys(NodeId::new(node)));
        let keys = everywhere.reduce(|all, keys| &all & &keys).unwrap_or_default();
        if let Some(leader) = self.statuses().iter().find(|status| status.leads) {
            self.rewrite(leader.node, keys);
        }
        self.run(1_600)
    }

    /// The leader has corrupt records, a follower has missed writes, and another is dead. The clocks are days
    /// apart.
    fn damage_beside_a_dead_node(&mut self) -> Outcome {
        for node in 1..=self.nodes {
            let ahead = Duration::from_secs(86_400 * self.rng.range(0..400));
            self.world.jump(NodeId::new(node), ahead, 0);
        }
        self.world.unleash(self.faults.clone());
        self.load(10)?;
        self.converge()?;
        self.run(2_000)?;
        self.converge()?;
        let leader = self.statuses().iter().find(|status| status.leads).map_or(1, |status| status.node.get());
        let lagging = leader % self.nodes + 1;
        let dead = lagging % self.nodes + 1;
        self.world.crash(NodeId::new(lagging))?;
        for _ in 0..20 {
            self.write();
            self.run(50)?;
        }
        self.run(1_000)?;
        self.world.crash(NodeId::new(dead))?;
        let mut keys = Vec::new();
        for _ in 0..self.rng.range(1..4) {
            let mut items = disks::contents(&self.disk(leader));
            items.retain(|item| matches!(item, Write::Record { key, .. } if key.keyspace == RECORDS));
            keys.extend(disks::flip(&self.disk(leader), &items[self.rng.index(items.len())], &mut self.rng));
        }
        self.world.start(NodeId::new(lagging))?;
        let lagging = NodeId::new(lagging);
        self.world.demand("a corrupt record blocks no follower", Duration::from_secs(20), |world| {
            let status = |node| world.node(node).map(|server: &Server| server.host.core.status());
            status(lagging)
                .zip(status(NodeId::new(leader)))
                .is_some_and(|(own, leader)| own.is_full && own.last == leader.last)
        })?;
        let written = acknowledged(&self.book).len();
        self.write();
        self.run(1_500)?;
        if acknowledged(&self.book).len() == written {
            return Err(Violation::new("a corrupt record blocks no write", format!("node {leader}")));
        }
        self.world.start(NodeId::new(dead))?;
        self.converge()?;
        self.repair(&keys)
    }

    /// Reads the keys at all nodes until they are repaired.
    fn repair(&mut self, keys: &[Bytes]) -> Outcome {
        for _ in 0..20 {
            let replies = self.book.borrow().replies.len();
            for node in 1..=self.nodes {
                self.ask(node, Request::Read { keys: keys.to_vec(), freshness: Freshness::ANY });
            }
            self.run(1_600)?;
            if self.book.borrow().replies[replies..].iter().all(|(_, _, reply, _)| reply.is_ok()) {
                return Ok(());
            }
        }
        Err(Violation::new("corrupt records are repaired", format!("{keys:?}")))
    }

    /// Rewrites the corrupt keys of a leader that has the only copy, which a state transfer waits for.
    fn rewrite_corrupt_keys(&mut self) {
        let full: Vec<Status> = self.statuses().into_iter().filter(|status| status.is_full).collect();
        let [Status { node, leads: true, .. }] = full[..] else { return };
        self.rewrite(node, self.corrupt_keys(node));
    }

    /// The keys that a node has reported as corrupt.
    fn corrupt_keys(&self, node: NodeId) -> BTreeSet<Bytes> {
        let corrupt = |(at, event): &(NodeId, Event)| match event {
            Event::Corrupt { key, .. } if *at == node => Some(key.clone()),
            _ => None,
        };
        self.book.borrow().events.iter().filter_map(corrupt).collect()
    }

    /// Puts the acknowledged keys again, and deletes the others.
    fn rewrite(&mut self, node: NodeId, keys: BTreeSet<Bytes>) {
        let known = acknowledged(&self.book);
        for key in keys {
            let value = known.contains_key(&key).then(|| key.clone());
            self.ask(node.get(), Request::Write { changes: vec![Change { key, value }], acknowledge: None });
        }
    }

    /// Issues writes, reads that require them, and promotions.
    fn load(&mut self, steps: u32) -> Outcome {
        for _ in 0..steps {
            self.write();
            let (known, node) = (acknowledged(&self.book), self.any());
            let write = known.iter().nth(self.rng.index(known.len()));
            if let Some((key, mark)) = write.filter(|_| self.foreign != Some(node)) {
                self.ask(node, Request::Read { keys: vec![key.clone()], freshness: Freshness::after(*mark) });
            }
            if self.rng.chance(40_000) {
                self.ask(node, Request::Promote(Promotion::Lossless));
            }
            let pause = [1, 20, 400][self.rng.index(3)];
            self.run(pause)?;
        }
        Ok(())
    }

    /// Each node that considers itself the leader sets a new key and overwrites a shared one.
    fn write(&mut self) {
        for node in self.statuses().iter().filter(|status| status.leads || status.leader == Some(status.node))
        {
            self.writes += 1;
            let key = Bytes::from(format!("key {}", self.writes));
            let changes = vec![Change::put(key.clone(), key.clone()), Change::put("key", key)];
            self.ask(node.node.get(), Request::Write { changes, acknowledge: None });
        }
    }

    /// Ends the faults, and does what the operations guide says until all nodes agree.
    fn converge(&mut self) -> Outcome {
        self.world.heal()?;
        for attempt in 0..24 {
            for _ in 0..25 {
                self.run(100)?;
                let all = self.statuses();
                let agree = |status: &Status| {
                    status.is_full && (status.last, status.epoch) == (all[0].last, all[0].epoch)
                };
                if all.iter().all(agree) && all.iter().any(|status| status.leads) {
                    return Ok(());
                }
            }
            self.rewrite_corrupt_keys();
            let node = 1 + attempt % self.nodes;
            let diverged =
                |(at, event): &(NodeId, Event)| at.get() == node && matches!(event, Event::Diverged { .. });
            let has_diverged = self.book.borrow().events.iter().any(diverged);
            let is_stuck = self.is_reckless && attempt >= 8;
            if is_stuck
                && has_diverged
                && self.statuses().iter().any(|status| status.leads && status.node.get() != node)
            {
                self.book.borrow_mut().events.retain(|event| !diverged(event));
                let disk = disks::empty(self.rng.next_u64().into());
                self.mount(node, disk, false)?;
            } else if !self.statuses().iter().any(|status| status.leads) {
                self.ask(
                    node,
                    Request::Promote(if is_stuck { Promotion::Forced } else { Promotion::Lossless }),
                );
            }
        }
        Err(Violation::new("all nodes agree in the end", format!("{:?}", self.statuses())))
    }

    fn check(&self) -> Outcome {
        let records = disks::scan(&self.disk(1), RECORDS);
        if let Some(node) = (2..=self.nodes).find(|node| disks::scan(&self.disk(*node), RECORDS) != records) {
            return Err(Violation::new("replicas converge", format!("node {node} differs from node 1")));
        }
        let (mut marks, mut written) = (BTreeMap::new(), BTreeSet::new());
        for (node, request, reply, _) in &self.book.borrow().replies {
            let broken = match (request, reply) {
                (Request::Write { changes, .. }, Ok(Reply::Written(mark))) => {
                    written.extend(changes[0].value.clone());
                    marks.insert(*mark, ()).map(|()| "a log position is used once")
                }
                (Request::Read { keys, freshness }, Ok(Reply::Read { values, .. })) => {
                    let is_wrong = freshness.after.is_some() && values[0].as_ref() != Some(&keys[0]);
                    is_wrong.then_some("reads see the writes that they build on")
                }
                (_, Err(Error::Lost(_))) if !self.is_reckless => {
                    Some("no acknowledged write is reported lost")
                }
                _ => None,
            };
            if let Some(invariant) = broken {
                return Err(Violation::new(invariant, format!("node {node}: {request:?}: {reply:?}")));
            }
        }
        let is_written =
            |key: &Bytes, value: &Bytes| value.starts_with(b"key ") && (key == value || key == "key");
        if let Some(record) = records.iter().find(|(key, value)| !is_written(key, value)) {
            return Err(Violation::new("only written data is stored", format!("{record:?}")));
        }
        match written.iter().find(|key| !records.contains_key(*key) && !self.is_reckless) {
            Some(key) => Err(Violation::new("what was acknowledged is kept", format!("{key:?}"))),
            None => Ok(()),
        }
    }

    fn mount(&mut self, node: u64, disk: SimulatedStorage, is_founding: bool) -> Outcome {
        let node = NodeId::new(node);
        self.world.crash(node)?;
        self.mounts.borrow_mut().insert(node, (disk, is_founding));
        self.world.start(node)
    }

    fn any(&mut self) -> u64 {
        self.rng.range(1..self.nodes + 1)
    }

    fn disk(&self, node: u64) -> SimulatedStorage {
        self.world.node(NodeId::new(node)).expect("it exists").host.storage.clone()
    }

    fn statuses(&self) -> Vec<Status> {
        self.world.alive().map(|(_, server)| server.host.core.status()).collect()
    }

    fn ask(&mut self, node: u64, request: Request) {
        self.world.task(NodeId::new(node), Duration::ZERO, Job::Host(Task::Ask(request)));
    }

    fn run(&mut self, millis: u64) -> Outcome {
        self.world.run_until(self.world.now() + Duration::from_millis(millis))
    }
}

/// The disk of the leader of another group, with the same node ID.
fn staging(node: u64, store: u128) -> SimulatedStorage {
    use quorate_core::{BootId, Core, Time};
    use quorate_single_leader::protocol::{Input, Output, Recovered, RequestId};
    let mut disk = disks::empty(store);
    let recovered = Recovered::read(&disk).expect("readable");
    let config = Config::new(node, [node]).founded_by(node);
    let mut core = Node::new(config, &recovered, BootId::new(1), Time::ZERO).expect("valid");
    let request = Request::Write { changes: vec![Change::put("staging", "data")], acknowledge: None };
    core.handle(Time::ZERO, Input::Request { id: RequestId(1), request, deadline: Time::MAX });
    while let Some(output) = core.poll() {
        if let Output::Work(Work::Persist { batch, .. }) = output {
            disk.write(&batch).and_then(|()| disk.sync()).expect("writable");
        }
    }
    disk
}
