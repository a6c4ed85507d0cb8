//! A run: clients and membership changes under faults, then a quiet phase in which the cluster must converge.

mod epilogue;
mod mishaps;
mod procedures;
mod unwell;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use quorate_core::{NodeId, Rng, Time};
use quorate_quorum::View;
use quorate_quorum::error::Error;
use quorate_quorum::view::{Member, Strategy, ZonedRendezvous};
use quorate_sim::check::Budget;
use quorate_sim::check::causal::{Causality, causal};
use quorate_sim::check::models::CasRegister;
use quorate_sim::check::session::{VersionOrder, sessions};
use quorate_sim::links::{Partition, PartitionKind};
use quorate_sim::{Run, Violation, World};
use quorate_storage::Key;

use super::clients::{Clients, Mood};
use super::host::{Host, Task};
use super::operator::{Board, Mistake};
use super::options::{CARTS, CLOCK_OFFSETS, COUNTERS, LATEST, MAPS, Options, SETS};
use crate::cluster::Steps;

struct Scenario {
    world: World<Host>,
    board: Board,
    options: Rc<Options>,
    clients: Clients,
    rng: Rng,
    /// When the operator next checks the membership.
    change: Time,
    /// Whether new members are partitioned from the old ones before they take over, and that partition's ID.
    splits: bool,
    split: Option<u64>,
    /// Such a partition that outlasts its change, until the operator's next check.
    outlasting: Option<u64>,
    /// The member that is being evicted, and the partition that keeps it from hearing of that.
    evicted: Option<(NodeId, u64)>,
}

/// The whole run, in one of these modes.
pub(crate) fn simulate(run: &mut Run, modes: &[&str]) -> Result<(), Violation> {
    simulate_counting(run, modes).map(drop)
}

/// Also returns the operator's mistakes.
pub(crate) fn simulate_counting(run: &mut Run, modes: &[&str]) -> Result<Vec<Mistake>, Violation> {
    let options = Rc::new(Options::draw(&mut run.swarm, modes));
    let board = Board::new(options.first.clone(), options.losses);
    let (shared, drawn) = (board.clone(), Rc::clone(&options));
    let world = World::new(&mut run.swarm, &run.trace, move |start| Host::start(start, &shared, &drawn));
    let (rng, clients) = (run.swarm.rng().fork(), Clients::new(run.swarm.rng().fork(), &options));
    let splits = options.split;
    let mut cluster = Scenario {
        world,
        board,
        options,
        clients,
        rng,
        change: Time::MAX,
        splits,
        split: None,
        outlasting: None,
        evicted: None,
    };
    cluster.found()?;
    cluster.chaos()?;
    cluster.board.notes().losses = 0;
    cluster.world.heal()?;
    cluster.rest()?;
    // A corrupt record and a long partition together can cost a write. Later, the replicas have converged
    // first.
    let has_named_loss = cluster.board.notes().has_named_loss;
    if has_named_loss && !cluster.board.notes().made.contains(&Mistake::FlipRecord) {
        return Err(Violation::new("only corruption names a key as lost", "no record was corrupt"));
    }
    if cluster.options.damage {
        cluster.change_beside_damage()?;
    }
    if cluster.options.wrong_clocks {
        cluster.move_under_wrong_clocks()?;
    }
    cluster.make_nodes_unwell()?;
    cluster.epilogue()?;
    if !has_named_loss {
        cluster.judge(run)?;
    }
    Ok(cluster.board.notes().made.clone())
}

impl Scenario {
    fn found(&mut self) -> Result<(), Violation> {
        for node in (1..=self.options.nodes).filter(|_| self.options.offset_clocks) {
            let offset = CLOCK_OFFSETS[self.rng.index(CLOCK_OFFSETS.len())];
            self.board.notes().clock_offsets.insert(NodeId::new(node), offset);
        }
        (1..=self.options.nodes).try_for_each(|node| self.world.add(node))?;
        let members = self.options.first.members.len();
        self.world.demand("the founders confirm each other", Duration::from_secs(5), |world| {
            world.alive().filter(|(_, host)| host.core().status().is_full).count() >= members
        })?;
        if !self.options.change_every.is_zero() {
            self.change = self.world.now() + self.options.change_every;
        }
        Ok(())
    }

    fn chaos(&mut self) -> Result<(), Violation> {
        self.world.unleash(self.options.faults.clone());
        let end = self.world.now() + self.options.chaos;
        let mut absence = Some(self.options.absence).filter(|absence| !absence.is_zero());
        while self.world.now() < end {
            let next = self.clients.next().min(self.change).min(end);
            self.run_until(next)?;
            let options = Rc::clone(&self.options);
            self.clients.turn(&mut self.world, &options);
            self.operate()?;
            if absence.is_some_and(|absence| end.since(self.world.now()) <= absence) {
                absence = None;
                let absent = self.rng.range(1..self.options.nodes + 1);
                self.world.crash(NodeId::new(absent))?;
                if self.options.farewell {
                    self.clients.mood = Mood::Deleting;
                    self.clients.hurry(self.world.now());
                }
            }
            if self.clients.mood == Mood::Deleting
                && end.since(self.world.now()) + DELETE_PHASE <= self.options.absence
            {
                self.clients.mood = Mood::Reading;
            }
        }
        Ok(())
    }

    /// Runs until the given time or the next response.
    fn run_until(&mut self, limit: Time) -> Result<(), Violation> {
        let board = self.board.clone();
        self.world
            .run_while(limit, |_| !board.notes().answers.is_empty() || !board.notes().finished.is_empty())?;
        self.board.notes().check_views()?;
        self.act_on_results()?;
        let answers = std::mem::take(&mut self.board.notes().answers);
        for (id, outcome) in answers {
            self.clients.answer(self.world.now(), &self.options, id, outcome);
        }
        Ok(())
    }

    fn operate(&mut self) -> Result<(), Violation> {
        if self.world.now() < self.change {
            return Ok(());
        }
        if self.options.procedures {
            return self.call_procedures();
        }
        self.submit_views();
        Ok(())
    }

    /// The operator changes the membership periodically: first to the joint view, then to the final one once
    /// all have caught up.
    fn submit_views(&mut self) {
        self.change = self.world.now() + self.options.change_every.max(Duration::from_millis(200));
        if let Some(cut) = self.outlasting.take() {
            self.world.heal_fault(cut);
        }
        let view = self.board.notes().view.clone();
        if let Some((_, cut)) = self.evicted.take_if(|_| view.next.is_none()) {
            return self.world.heal_fault(cut);
        }
        let next = match &view.next {
            None if self.board.notes().is_busy() => return,
            None if self.options.evicts && view.members.len() > 3 => self.evict(&view),
            None => {
                let count = self.rng.range(3..self.options.nodes + 1) as usize;
                let mut members: Vec<u64> = (1..=self.options.nodes).collect();
                while members.len() > count {
                    members.remove(self.rng.index(members.len()));
                }
                view.joint(members.into_iter().map(|node| Member::new(NodeId::new(node))))
            }
            Some(next) => {
                let filled = |member: &Member| {
                    let host = self.world.node(member.node).map(|host| host.core().status());
                    host.is_some_and(|status| status.epoch.view == view.epoch && status.filled >= view.epoch)
                };
                let is_adopted = self
                    .world
                    .alive()
                    .any(|(node, host)| view.is_member(node) && *host.core().view() == view);
                if self.options.aborts && is_adopted && self.split.is_none() && self.rng.chance(200_000) {
                    self.board.notes().view = view.abort();
                    return self.tell();
                }
                if !next.iter().all(filled) {
                    return self.tell();
                }
                if self.splits && self.split.is_none() {
                    // Later writes reach neither the new members nor one other, which together can be a
                    // quorum of the new replicas.
                    let mut new: BTreeSet<NodeId> = next.iter().map(|member| member.node).collect();
                    new.retain(|node| !view.is_member(*node));
                    new.insert(next[self.rng.index(next.len())].node);
                    self.split = Some(self.world.cut(apart(&new, self.options.nodes)));
                    return self.clients.hurry(self.world.now());
                }
                if let Some(cut) = self.split.take() {
                    // Read from the new replicas before anything has repaired them.
                    if self.options.split_healed {
                        self.world.heal_fault(cut);
                    } else {
                        self.outlasting = Some(cut);
                    }
                    self.clients.hurry(self.world.now());
                }
                view.complete()
            }
        };
        self.board.notes().view = next;
        self.tell();
    }

    /// Partitions a member from its peers and returns the view that starts its removal. State transfer misses
    /// the writes that the member accepts meanwhile.
    fn evict(&mut self, view: &View) -> View {
        let mut members = view.members.clone();
        let node = members.remove(self.rng.index(members.len())).node;
        self.evicted = Some((node, self.world.cut(apart(&BTreeSet::from([node]), self.options.nodes))));
        self.clients.burst_to(self.world.now(), node);
        view.joint(members)
    }

    /// Submits the view to one node, which spreads it.
    fn tell(&mut self) {
        let view = self.board.notes().view.clone();
        for node in self.world.nodes().collect::<Vec<_>>() {
            if self.rng.chance(500_000) && self.evicted.is_none_or(|(evicted, _)| evicted != node) {
                self.world.task(node, Duration::ZERO, Task::View(view.clone()));
            }
        }
    }

    /// Waits until all operations and changes have ended and the replicas have converged.
    fn rest(&mut self) -> Result<(), Violation> {
        self.splits = false;
        let limit = self.world.now() + Duration::from_secs(3);
        while self.clients.waiting() > 0 && self.world.now() < limit {
            self.run_until(limit)?;
        }
        self.clients.give_up_all();
        // A change in progress is completed, or the cluster would not converge.
        if self.options.procedures {
            self.end_changes()?;
        }
        let limit = self.world.now() + QUIET;
        while self.board.notes().view.next.is_some() {
            self.submit_views();
            self.run_until(self.world.now() + Duration::from_millis(100))?;
            if self.world.now() > limit {
                let states = self.world.alive().map(|(_, host)| format!("{:?}", host.core().status()));
                let states: Vec<_> = states.collect();
                return Err(Violation::new("a change comes to its end", states.join("\n")));
            }
        }
        let (board, nodes) = (self.board.clone(), self.options.nodes as usize);
        self.world.demand("the operator's mistakes are noticed", QUIET, |world| {
            !board.notes().is_busy() && world.alive().count() == nodes
        })?;
        let view = self.board.notes().view.clone();
        for node in self.world.nodes().collect::<Vec<_>>() {
            self.world.task(node, Duration::ZERO, Task::View(view.clone()));
        }
        let options = Rc::clone(&self.options);
        let keys: Vec<Key> =
            (0..options.keys).map(|key| Key::new(options.keyspace, key.to_string())).collect();
        let is_at_rest = |world: &World<Host>| {
            let members = || world.alive().filter(|(id, _)| view.is_member(*id));
            members().all(|(_, host)| host.core().status().is_full && host.core().view().epoch == view.epoch)
                && !(options.keeps_all()
                    && options.weak_writes
                    && world.alive().any(|(_, host)| host.has_hints()))
                && keys.iter().all(|key| is_alike(world, &view, key))
        };
        // A replica refuses a hint while its own copy is corrupt.
        let retry = if options.damage { REFUSED_HINT_PAUSE } else { Duration::ZERO };
        let alike = self.world.run_while(self.world.now() + retry + QUIET, is_at_rest)?;
        self.world.trace().note_demanded();
        if !alike {
            let lacks = keys.iter().find(|key| !is_alike(&self.world, &view, key));
            let record = |host: &Host| lacks.map(|key| host.records().get(key).map(|bytes| bytes.to_vec()));
            let states = self.world.alive().map(|(id, host)| {
                format!(
                    "n{id} {:?} {:?} {:?}",
                    host.core().status(),
                    host.core().progress().mismatches,
                    record(host)
                )
            });
            let states: Vec<_> = states.collect();
            let detail =
                format!("{:?} of {:?}\n{}", lacks, lacks.map(|key| owners(&view, key)), states.join("\n"));
            return Err(Violation::new("replicas converge", detail));
        }
        self.clients.expects_stale_reads = false;
        if options.keeps_all() && !options.compacts_without_former_replicas() {
            self.clients.carts.converged = Some(self.clients.carts.moment(self.world.now()));
        }
        self.read_all()
    }

    /// Every key is read at every node.
    fn read_all(&mut self) -> Result<(), Violation> {
        for node in self.world.nodes().collect::<Vec<_>>() {
            (0..self.options.keys).try_for_each(|key| self.read(node, key))?;
        }
        Ok(())
    }

    /// One client reads a key until it succeeds.
    fn read(&mut self, node: NodeId, key: u64) -> Result<(), Violation> {
        let place = ((node.get() + key) % self.options.clients) as usize;
        for _ in 0..READS_MAX {
            let is_asked = self.clients.read(&mut self.world, &self.options, place, node, key);
            let limit = self.world.now() + Duration::from_secs(2);
            while self.clients.waiting() > 0 && self.world.now() < limit {
                self.run_until(limit)?;
            }
            if !is_asked || self.clients.waiting() > 0 {
                return Err(Violation::new("a quiet cluster answers", format!("key {key} at n{node}")));
            }
            match self.clients.error {
                None => return Ok(()),
                // What the session has seen may be gone with its only copy. The session must report that once
                // the version has expired, so it is kept if the run can wait that long.
                Some(Error::Behind) if self.options.loses_copies() && !self.options.expires_sessions() => {
                    self.clients.renew(place)
                }
                Some(_) => {
                    if self.options.procedures {
                        let view = self.board.notes().view.clone();
                        self.replace_strays(&view)?;
                    }
                    self.run_until(self.world.now() + Duration::from_millis(200))?
                }
            }
        }
        let detail = format!("key {key} at n{node}: {:?}", self.clients.error);
        Err(Violation::new("a quiet cluster can be read", detail))
    }

    fn judge(&self, run: &mut Run) -> Result<(), Violation> {
        let recorder = &self.clients.recorder;
        match self.options.keyspace {
            CARTS | SETS | MAPS => self.clients.carts.check(),
            COUNTERS => self.clients.counters.check(self.clients.carts.converged),
            LATEST if !self.options.sessions => self.clients.carts.check(),
            LATEST => {
                let history = recorder.history();
                let broken = |name, detail: String| Err(Violation::new(name, detail));
                match causal(&history, Causality::Weak) {
                    Ok(None) => {}
                    Ok(Some(bad)) => {
                        let operations = history.operations();
                        let told: Vec<_> =
                            bad.operations.iter().map(|id| format!("{:?}", operations[*id])).collect();
                        return broken("sessions are causal", format!("{}:\n{}", bad.kind, told.join("\n")));
                    }
                    Err(error) => return broken("histories can be checked", error.to_string()),
                }
                match sessions(&history, VersionOrder::Sessions) {
                    Ok(found) if found.is_empty() => Ok(()),
                    Ok(found) => broken("sessions hold", format!("{found:?}")),
                    Err(error) => broken("histories can be checked", format!("{error:?}")),
                }
            }
            _ => recorder.demand_linearizable(&CasRegister::default(), &Budget::default(), &run.trace),
        }
    }
}

/// The replicas of a key in a view.
fn owners(view: &View, key: &Key) -> BTreeSet<NodeId> {
    let mut owners = Vec::new();
    ZonedRendezvous.place(key, &view.members, view.members.len().min(view.replicas.into()), &mut owners);
    owners.into_iter().collect()
}

/// Whether all replicas of a key have the same record, and no other node has one.
fn is_alike(world: &World<Host>, view: &View, key: &Key) -> bool {
    let owners = owners(view, key);
    let mut records = BTreeSet::new();
    for (id, host) in world.alive() {
        let record = host.records().get(key);
        if owners.contains(&id) {
            let Ok(version) = record.map_or(Ok(None), quorate_quorum::protocol::record_version) else {
                return false;
            };
            records.insert(version);
        } else if record.is_some() {
            return false;
        }
    }
    records.len() <= 1
}

/// A partition between these nodes and all others.
fn apart(some: &BTreeSet<NodeId>, nodes: u64) -> Partition {
    let pairs =
        (1..=nodes).flat_map(|one| (1..=nodes).map(move |other| (NodeId::new(one), NodeId::new(other))));
    let cuts = pairs.filter(|(one, other)| some.contains(one) != some.contains(other)).collect();
    Partition { kind: PartitionKind::Halves, cuts }
}

/// The length of the phase in which clients delete everything while a node is down.
const DELETE_PHASE: Duration = Duration::from_millis(700);
/// The attempts within which a read must succeed on a quiet cluster.
const READS_MAX: usize = 8;
/// The time limit for convergence.
const QUIET: Duration = Duration::from_secs(60);
/// How long a refused hint waits for its next attempt.
const REFUSED_HINT_PAUSE: Duration = Duration::from_secs(300);
