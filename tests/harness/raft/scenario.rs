use std::rc::Rc;
use std::time::Duration;

use quorate_core::{NodeId, Outcome, Rng, Time};
use quorate_raft::RoleKind;
use quorate_sim::{Network, Run, Step, StepKind, Violation, World};

use super::clients::{Client, Level, OperationId};
use super::history::History;
use super::host::{Host, Task};
use super::options::Options;
use super::seen::{Answer, Seen};

/// A cluster with its clients.
pub struct Cluster {
    /// The nodes and their network.
    pub world: World<Host>,
    /// What the clients asked, and what they were told.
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

/// The whole run: chaos with clients, then quiet, in which everything must come to its end.
///
/// # Errors
///
/// The invariant that was violated.
pub fn simulate(run: &mut Run, invariants: impl FnOnce(&mut World<Host>)) -> Result<(), Violation> {
    let mut options = Options::draw(&mut run.swarm).with_features(&mut run.swarm);
    // Format 1 has no leases, sessions or tokens, so most runs use format 2. It treats a lost disk differently.
    if !run.swarm.chance("format_1", if options.wipe.is_some() { 600_000 } else { 150_000 }) {
        options.deployment.get_mut().upgraded = (1..=options.nodes).map(NodeId::new).collect();
        options.config.bootstrap_requires_all = true;
        options.config.bootstrap_wait = Duration::ZERO;
    }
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
    /// What was broken at once.
    pub fn start(&mut self) -> Result<(), Violation> {
        (1..=self.options.nodes).try_for_each(|node| self.world.add(node))
    }

    /// Lets the faults loose and the clients work, for as long as the options say.
    ///
    /// # Errors
    ///
    /// What was broken.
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
    /// What was broken.
    pub fn heal(&mut self) -> Result<(), Violation> {
        self.options.in_chaos.set(false);
        self.finish_deployment()?;
        self.world.heal()
    }

    /// Clients go on for a little while in the quiet network: what was missed is being caught up with meanwhile.
    ///
    /// # Errors
    ///
    /// What was broken.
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

    /// Demands what must come in a quiet network: a leader, an answer to everything, one state everywhere.
    ///
    /// # Errors
    ///
    /// What was broken, or did not come.
    pub fn settle(&mut self) -> Result<(), Violation> {
        // What was held up in the chaos may still arrive, and unseat a leader.
        let faults = &self.options.faults;
        let slowest = faults.link.latency.end + Network::SLOWNESS_MAX + faults.link.straggle_max;
        self.world.run_until(self.world.now() + slowest + SETTLE)?;
        self.leader_stands()?;
        self.demand_latest_version()?;
        self.converge(&[])?;
        // Whoever is caught up must be able to work, on whatever node a client asks.
        let nodes: Vec<_> = self.world.nodes().collect();
        // What shrinking leaves out was never asked, and has no answer.
        let proposals: Vec<_> = nodes.iter().filter_map(|node| self.ask(*node, Task::Propose)).collect();
        let read = |operation| Task::Read(operation, Level::Linearizable);
        let reads: Vec<_> = nodes.iter().filter_map(|node| self.ask(*node, read)).collect();
        self.converge(&[&proposals[..], &reads[..]].concat())?;
        // A follower that gets a snapshot instead of entries can't tell what became of its proposals.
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

    /// Demands a leader that stays: the same, in the same term, for as long as two elections take.
    fn leader_stands(&mut self) -> Result<(), Violation> {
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

    /// How long the slowest node may take to catch up, by what was drawn: entries go one at a time where windows are
    /// tiny, each through a log and a state machine, or a snapshot in pieces.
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

    /// Waits until all is answered, these operations among it, and all nodes have the same state.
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

    /// Has a client ask a node for something, now. `None` if the node is down, or if shrinking leaves the question out.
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

/// What the host of this step did in it.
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

/// After what was held up has arrived, a leader must stand for good.
const SETTLE: Duration = Duration::from_secs(6);
/// One that a clog or a late write has unseated at the last moment is followed by another.
const GRACE: Duration = Duration::from_secs(3);
/// There and back in a quiet network, and what timers add.
const ROUND_TRIP: Duration = Duration::from_millis(4);
/// What is still under way to the log.
const ENTRIES_MORE: u64 = 40;
/// A snapshot without its padding, with some sessions.
const SNAPSHOT_BYTES: usize = 1_000;
const TAIL_PAUSE_MAX: Duration = Duration::from_millis(40);
