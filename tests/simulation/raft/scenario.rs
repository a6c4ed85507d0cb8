use std::rc::Rc;
use std::time::Duration;

use quorate_core::{NodeId, Outcome, Rng, Time};
use quorate_raft::status::RoleKind;
use quorate_sim::links::Network;
use quorate_sim::world::{Step, StepKind};
use quorate_sim::{Run, Violation, World};

use super::clients::{Client, Level, OperationId};
use super::history::History;
use super::host::{Host, Task};
use super::options::Options;
use super::seen::{Answer, Seen};

/// A cluster with its clients.
pub struct Cluster {
    /// The nodes and their network.
    pub world: World<Host>,
    /// The clients' requests and responses.
    pub history: History,
    pub(super) options: Rc<Options>,
    pub(super) rng: Rng,
    operations: u64,
}

/// A cluster that has not been started. `invariants` adds what is to be checked.
pub fn cluster(run: &mut Run, options: Options, invariants: impl FnOnce(&mut World<Host>)) -> Cluster {
    let options = Rc::new(options);
    let (trace, for_hosts) = (run.trace.clone(), Rc::clone(&options));
    let mut world =
        World::new(&mut run.swarm, &run.trace, move |start| Host::start(start, &for_hosts, &trace));
    let history = History::default();
    let noted = history.clone();
    world.invariant("the history is noted", move |world, step| {
        noted.note(world, step);
        Ok(())
    });
    invariants(&mut world);
    Cluster { world, history, options, rng: run.swarm.rng().fork(), operations: 0 }
}

/// The whole run: clients under faults, then a quiet phase in which the cluster must converge.
///
/// # Errors
///
/// The invariant that was violated.
pub fn simulate(run: &mut Run, invariants: impl FnOnce(&mut World<Host>)) -> Result<(), Violation> {
    let mut options = Options::draw(&mut run.swarm).with_features(&mut run.swarm);
    options.config.bootstrap_wait = Duration::ZERO;
    let mut cluster = cluster(run, options, invariants);
    cluster.start()?;
    cluster.chaos()?;
    cluster.heal()?;
    cluster.tail()?;
    cluster.settle()
}

impl Cluster {
    /// Starts all nodes.
    ///
    /// # Errors
    ///
    /// The violated invariant.
    pub fn start(&mut self) -> Result<(), Violation> {
        (1..=self.options.nodes).try_for_each(|node| self.world.add(node))
    }

    /// Injects faults and runs the clients for the configured time.
    ///
    /// # Errors
    ///
    /// The violated invariant.
    pub fn chaos(&mut self) -> Result<(), Violation> {
        self.chaos_with(|_, _| Ok(()))
    }

    /// Calls `between` before each burst of client operations, with the time of that burst.
    pub(super) fn chaos_with(
        &mut self,
        mut between: impl FnMut(&mut Self, Time) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        // Under other faults a lease is seldom held, so the first rounds come before them.
        for _ in 0..if self.options.features.isolates_lease_holders { 4 } else { 0 } {
            self.world.run_until(self.world.now() + self.options.config.election_timeout_max)?;
            self.isolate_lease_holder()?;
        }
        if self.options.features.crashes_in_transfers {
            self.leave_a_node_behind()?;
        }
        self.world.unleash(self.options.faults.clone());
        let end = self.world.now() + self.options.chaos;
        let mut late = Some(self.options.late).filter(|late| !late.is_zero() && self.options.nodes > 1);
        let (mut next_isolation, mut next_deployment) = (Time::ZERO, self.world.now());
        while self.world.now() < end {
            if late.is_some_and(|late| end.since(self.world.now()) <= late) {
                late = None;
                let absent = NodeId::new(self.rng.range(1..self.options.nodes + 1));
                self.world.crash(absent)?;
            }
            let interval = self.options.client_interval;
            let next = self.world.now() + self.rng.duration(interval / 2..interval * 3 / 2);
            between(self, next.min(end))?;
            self.world.run_until(next.min(end))?;
            if self.options.features.deploys_programs && self.world.now() >= next_deployment {
                self.deploy_a_program()?;
                next_deployment += self.rng.duration(Duration::ZERO..self.options.chaos / 6);
            }
            let nodes: Vec<_> = self.world.alive().map(|(id, _)| id).collect();
            if nodes.is_empty() {
                continue;
            }
            if self.rng.chance(300_000) {
                let (node, fast) = (nodes[self.rng.index(nodes.len())], self.rng.chance(500_000));
                self.strain_clock(node, fast);
            }
            if self.options.features.liveness_reports {
                self.report_liveness(&nodes);
            }
            if self.options.features.isolates_lease_holders && self.world.now() >= next_isolation {
                self.isolate_lease_holder()?;
                next_isolation = self.world.now() + self.options.config.election_timeout_max * 2;
            }
            for _ in 0..self.rng.range(1..self.options.burst_max + 1) {
                let node = nodes[self.rng.index(nodes.len())];
                self.ask_anything(node);
            }
        }
        Ok(())
    }

    /// Ends the faults.
    ///
    /// # Errors
    ///
    /// The violated invariant.
    pub fn heal(&mut self) -> Result<(), Violation> {
        self.options.in_chaos.set(false);
        self.finish_deployment()?;
        self.world.heal()
    }

    /// Runs the clients a little longer without faults, while lagging nodes catch up.
    ///
    /// # Errors
    ///
    /// The violated invariant.
    pub fn tail(&mut self) -> Result<(), Violation> {
        let nodes: Vec<_> = self.world.nodes().collect();
        for _ in 0..self.options.tail {
            let pause = self.rng.duration(Duration::from_millis(1)..TAIL_PAUSE_MAX);
            self.world.run_until(self.world.now() + pause)?;
            let node = nodes[self.rng.index(nodes.len())];
            self.ask(node, Task::Propose);
        }
        Ok(())
    }

    /// Checks liveness without faults: a leader is elected, all requests are answered, and all nodes reach
    /// the same state.
    ///
    /// # Errors
    ///
    /// The violated invariant or liveness check.
    pub fn settle(&mut self) -> Result<(), Violation> {
        // Messages that the faults delayed may still arrive and depose a leader.
        let faults = &self.options.faults;
        let slowest = faults.link.latency.end + Network::SLOWNESS_MAX + faults.link.straggle_max;
        self.world.run_until(self.world.now() + slowest + SETTLE)?;
        self.demand_stable_leader()?;
        self.demand_latest_version()?;
        self.converge(&[])?;
        // Each node must serve requests once it has caught up.
        let nodes: Vec<_> = self.world.nodes().collect();
        // A request that shrinking removed has no response.
        let proposals: Vec<_> = nodes.iter().filter_map(|node| self.ask(*node, Task::Propose)).collect();
        let read = |operation| Task::Read(operation, Level::Linearizable);
        let reads: Vec<_> = nodes.iter().filter_map(|node| self.ask(*node, read)).collect();
        self.converge(&[&proposals[..], &reads[..]].concat())?;
        // A follower that gets a snapshot instead of entries cannot learn the outcomes of its proposals.
        let config = &self.options.config;
        let keeps_few = config.snapshot_keep_entries < 50 || config.snapshot_keep_bytes.is_some();
        let failed = |id: &OperationId| match self.history.answer(*id) {
            Some(Answer::Failed(outcome)) => Some((*id, outcome)),
            _ => None,
        };
        let proposals = proposals.iter().filter_map(failed);
        let mut failures = proposals
            .filter(|(_, outcome)| !keeps_few || *outcome != Outcome::Unknown)
            .chain(reads.iter().filter_map(failed));
        if let Some((id, outcome)) = failures.next() {
            return Err(late(&format!("operation {} on a quiet cluster ended as {outcome}", id.0)));
        }
        self.world.trace().mix(self.history.succeeded() as u64);
        self.history.check(self.world.trace())
    }

    /// Requires a leader that keeps its term for as long as two elections take.
    fn demand_stable_leader(&mut self) -> Result<(), Violation> {
        let stay = self.options.config.election_timeout_max * 2;
        let reign = |world: &World<Host>| {
            let leader = world.alive().find(|(_, host)| host.status().role == RoleKind::Leader);
            leader.map(|(id, host)| (id, host.status().term))
        };
        let limit = self.world.now() + GRACE + stay;
        // A sleeping cluster has no events, so the time must pass without them.
        while self.world.now() < limit && self.world.run_while(limit, |world| reign(world).is_some())? {
            let first = reign(&self.world);
            if !self.world.run_while(self.world.now() + stay, |world| reign(world) != first)? {
                return Ok(());
            }
        }
        Err(late("no leader stands"))
    }

    /// The time limit for the slowest node to catch up under these options. With tiny windows, entries pass
    /// one at a time through the log and the state machine, and a snapshot comes in chunks.
    pub(super) fn patience(&self) -> Duration {
        let Options { config, write_delay, sync_delay, apply_delay, wake_delay, .. } = &*self.options;
        let step = write_delay.end + sync_delay.end + apply_delay.end + *wake_delay * 4 + ROUND_TRIP;
        let statuses = || self.world.alive().map(|(_, host)| host.status());
        let last = statuses().map(|status| status.last.index).max().unwrap_or(0);
        let applied = self.world.alive().map(|(_, host)| host.machine().last.index).min().unwrap_or(0);
        let entries = last.saturating_sub(applied) + ENTRIES_MORE;
        let bytes = self.options.snapshot_padding + SNAPSHOT_BYTES;
        let pieces = bytes.div_ceil(config.snapshot_chunk_bytes.max(1)) as u64;
        let steps = u32::try_from(entries + pieces).unwrap_or(u32::MAX);
        let elections = config.election_timeout_max * 8;
        elections + config.proposal_timeout + config.read_timeout + step.saturating_mul(steps)
    }

    /// Waits until all operations, including these, are answered and all nodes have the same state.
    pub(super) fn converge(&mut self, asked: &[OperationId]) -> Result<(), Violation> {
        self.world.trace().note_demanded();
        let limit = self.world.now() + self.patience();
        let history = &self.history;
        let converged = self.world.run_while(limit, |world| {
            asked.iter().all(|id| history.answer(*id).is_some())
                && is_converged(world)
                && history.open().is_none()
        })?;
        if converged {
            return Ok(());
        }
        let open = self.history.open().map(|id| format!("operation {} waits; ", id.0)).unwrap_or_default();
        let lost = asked.iter().find(|id| self.history.answer(**id).is_none());
        let lost = lost.map(|id| format!("operation {} has no answer; ", id.0)).unwrap_or_default();
        let state = |host: &Host| format!("{:?} {:?} idle {}", host.status(), host.machine(), host.is_idle());
        let states: Vec<_> = self.world.alive().map(|(_, host)| state(host)).collect();
        Err(late(&format!("{open}{lost}{}", states.join(" "))))
    }

    /// Submits a client request to a node. `None` if the node is down, or if shrinking has removed the
    /// request.
    pub fn ask(&mut self, node: NodeId, what: impl FnOnce(OperationId) -> Task) -> Option<OperationId> {
        self.ask_as(Client::Single, node, what)
    }

    pub(super) fn ask_as(
        &mut self,
        client: Client,
        node: NodeId,
        what: impl FnOnce(OperationId) -> Task,
    ) -> Option<OperationId> {
        let operation = self.next_operation(client);
        self.world.task(node, Duration::ZERO, what(operation)).then_some(operation)
    }

    pub(super) fn next_operation(&mut self, client: Client) -> OperationId {
        self.operations += 1;
        OperationId::new(client, self.operations)
    }
}

/// What this step's host did.
pub fn seen<'w>(world: &'w World<Host>, step: &Step) -> &'w [Seen] {
    match (step.kind, step.node.and_then(|node| world.node(node))) {
        (StepKind::Crashed, _) | (_, None) => &[],
        (_, Some(host)) => host.seen(),
    }
}

fn is_converged(world: &World<Host>) -> bool {
    let mut machines = world.alive().map(|(_, host)| host.machine());
    let Some(first) = machines.next() else { return false };
    machines.all(|machine| machine == first)
        && world.alive().all(|(_, host)| host.is_idle() && host.status().last == first.last)
}

fn late(what: &str) -> Violation {
    Violation::new("the cluster recovers", what)
}

/// The time within which a stable leader must exist, after delayed messages have arrived.
const SETTLE: Duration = Duration::from_secs(6);
/// Extra time to replace a leader that a clogged link or a late write deposed at the last moment.
const GRACE: Duration = Duration::from_secs(3);
/// A round trip without faults, including timer delays.
const ROUND_TRIP: Duration = Duration::from_millis(4);
/// An allowance for entries that are still in flight.
const ENTRIES_MORE: u64 = 40;
/// A snapshot without its padding, with some sessions.
const SNAPSHOT_BYTES: usize = 1_000;
const TAIL_PAUSE_MAX: Duration = Duration::from_millis(40);
