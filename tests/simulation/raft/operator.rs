//! An operator who changes members, moves leadership, and mishandles disks and configs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::{BootId, NodeId, Rng, Time};
use quorate_raft::Config;
use quorate_raft::config::Draws;
use quorate_raft::engine::{AdminRequest, Applier, Engine};
use quorate_raft::error::{Misconfiguration, StartError};
use quorate_raft::members::Change;
use quorate_raft::status::RoleKind;
use quorate_raft::storage::Index;
use quorate_sim::{Run, Violation, World};
use quorate_wal::SimulatedDisk;

use super::host::{Host, Task};
use super::machine::{Database, Registers};
use super::medium::Medium;
use super::options::Options;
use super::programs::Program;
use super::scenario::{Cluster, cluster};

/// What hosts find when they next start.
#[derive(Clone, Debug, Default)]
pub struct Deployment {
    pub(super) programs: BTreeMap<NodeId, Program>,
    /// The highest application version that each node has started with.
    pub(super) versions_run: BTreeMap<NodeId, u32>,
    pub(super) disks: BTreeMap<NodeId, Directory>,
    pub(super) edited_lists: BTreeMap<NodeId, Vec<u64>>,
    /// The highest index at which any host has written a configuration.
    pub(super) newest_configuration: Index,
    pub(super) restored: Option<NodeId>,
    /// The nodes that have stored an entry.
    pub(super) with_log: BTreeSet<NodeId>,
}

/// A node's log and its state machine's database, which are moved together.
#[derive(Clone, Debug)]
pub(super) struct Directory {
    pub(super) disk: SimulatedDisk,
    pub(super) database: Database,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DiskLoss {
    /// No disk is lost, and any member may be removed.
    None,
    /// One disk at a time, while nodes 1 to 3 stay voters. The cluster must stay available.
    Minority,
    /// Any disks but node 1's. The cluster may stop, but must stay safe.
    Any,
}

struct Operator {
    rng: Rng,
    hosts: u64,
    loss: DiskLoss,
    requests: u64,
    /// The node whose disk was replaced last, and the longest log at that time.
    victim: Option<(NodeId, Index)>,
    unmounted: BTreeMap<NodeId, Directory>,
    copies: BTreeMap<NodeId, Directory>,
    /// All initial members have joined the cluster.
    formed: bool,
}

/// Runs a cluster under faults and an operator, then requires it to recover with every node as a voter.
///
/// # Errors
///
/// The violated invariant.
pub fn operate(run: &mut Run, invariants: impl FnOnce(&mut World<Host>)) -> Result<(), Violation> {
    let swarm = &mut run.swarm;
    let mut options = Options::draw(swarm).with_features(swarm);
    (options.wipe, options.faults.disks.lost_max) = (None, 0);
    options.config.bootstrap_wait = Duration::ZERO;
    options.config.change_timeout = Duration::from_secs(3);
    options.chaos = Duration::from_secs(swarm.pick("operated_s", &[2, 4, 4, 8]));
    options.bandwidth = swarm.pick("bytes_per_s", &[0, 0, 10_000, 100_000]);
    options.members_change = true;
    let hosts = (options.nodes + 3).min(5);
    let loss = match swarm.pick("disk_loss", &[0, 0, 1, 1, 2]) {
        1 if options.nodes >= 3 => DiskLoss::Minority,
        2 => DiskLoss::Any,
        _ => DiskLoss::None,
    };
    let pause = Duration::from_millis(swarm.pick("operator_pause_ms", &[100, 250, 800]));
    let quiet_start = Duration::from_secs(swarm.pick("quiet_start_s", &[0, 1, 1]));
    let (rng, (unmounted, copies)) = (swarm.rng().fork(), Default::default());
    let mut operator =
        Operator { rng, hosts, loss, requests: 0, victim: None, unmounted, copies, formed: false };

    let mut cluster = cluster(run, options, invariants);
    (1..=hosts).try_for_each(|node| cluster.world.add(node))?;
    cluster.world.run_until(Time::ZERO + quiet_start)?;
    let mut next = cluster.world.now();
    cluster.chaos_with(|cluster, until| {
        while next < until {
            cluster.world.run_until(next)?;
            operator.act(cluster)?;
            next += operator.rng.duration(Duration::ZERO..pause);
        }
        Ok(())
    })?;
    cluster.heal()?;
    cluster.tail()?;
    if loss == DiskLoss::Any {
        cluster.world.run_until(cluster.world.now() + Duration::from_secs(3))?;
        return cluster.history.check(cluster.world.trace());
    }
    operator.make_all_voters(&mut cluster)?;
    cluster.settle()?;
    operator.restore_a_follower(&mut cluster)
}

impl Operator {
    fn act(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        let node = self.any_node();
        let joined = |id: u64| {
            let host = host(cluster, id.into());
            has_log(cluster, id.into()) && host.durable().hard == host.memory().hard
        };
        self.formed |= (1..=cluster.options.nodes).all(joined);
        match self.rng.index(13) {
            0..=4 => {
                let change = self.any_change();
                self.request(cluster, node, AdminRequest::Change(change));
            }
            5 => {
                let target = self.any_node();
                self.request(cluster, node, AdminRequest::TransferLeadership(target));
            }
            6 => self.request(cluster, node, AdminRequest::StepDown),
            7 if self.formed => drop(self.copies.insert(node, host(cluster, node).copy_directory())),
            8 if self.formed => {
                self.swap_directory(cluster, node)?;
                // One of nodes 1 and 2 always has data.
                let list = vec![1, 2, node.get(), self.any_node().get()];
                cluster.options.deployment.borrow_mut().edited_lists.insert(node, list);
            }
            9..=11 if self.may_lose_disk(cluster, node) => self.replace_disk(cluster, node)?,
            12 => self.request(cluster, node, AdminRequest::Snapshot),
            _ => {}
        }
        Ok(())
    }

    fn any_node(&mut self) -> NodeId {
        self.rng.range(1..self.hosts + 1).into()
    }

    /// Some changes set an address to their request's number, which shows whether they took effect.
    fn any_change(&mut self) -> Change {
        let mut change = Change::new();
        for _ in 0..self.rng.range(1..4) {
            let node = self.any_node();
            let stays = self.loss == DiskLoss::Minority && node.get() <= 3;
            change = match self.rng.index(6) {
                0 | 1 if !stays => change.remove(node),
                2 if !stays => change.add_learner(node, ""),
                _ => change.add_voter(node, ""),
            };
        }
        if self.rng.chance(300_000) { change.set_address(self.any_node(), self.requests + 1) } else { change }
    }

    fn request(&mut self, cluster: &mut Cluster, node: NodeId, request: AdminRequest) {
        self.requests += 1;
        cluster.world.task(node, Duration::ZERO, Task::Admin(self.requests, request));
    }

    fn may_lose_disk(&self, cluster: &Cluster, node: NodeId) -> bool {
        let newest = cluster.options.deployment.borrow().newest_configuration;
        let has_recovered = |(victim, longest): (NodeId, Index)| {
            let victim = host(cluster, victim);
            victim.status().commit > longest.max(newest)
                && victim.members().nodes.iter().all(|member| !member.changing)
        };
        match self.loss {
            _ if !self.formed => false,
            DiskLoss::None => false,
            DiskLoss::Minority => has_recovered(self.victim.unwrap_or((node, 0))),
            DiskLoss::Any => node.get() != 1,
        }
    }

    /// Gives the node an empty disk, or the one that was unmounted earlier.
    fn replace_disk(&mut self, cluster: &mut Cluster, node: NodeId) -> Result<(), Violation> {
        let longest = cluster.world.nodes().map(|id| host(cluster, id).status().last.index).max();
        self.victim = Some((node, longest.unwrap_or(0)));
        let earlier = self.unmounted.insert(node, host(cluster, node).copy_directory());
        let disk = earlier.filter(|_| self.rng.chance(500_000));
        restart_on(
            cluster,
            node,
            disk.unwrap_or_else(|| Directory {
                disk: SimulatedDisk::new(self.rng.next_u64()),
                database: None,
            }),
        )
    }

    /// Starts another node on this node's directory, which must fail.
    fn swap_directory(&mut self, cluster: &Cluster, owner: NodeId) -> Result<(), Violation> {
        let other = self.any_node();
        if other == owner || !has_log(cluster, owner) {
            return Ok(());
        }
        let violation = |detail: String| Violation::new("a swapped directory is refused", detail);
        let opened = Medium::open(host(cluster, owner).copy_directory().disk, &cluster.options);
        let (medium, recovered) = opened.map_err(|error| violation(error.to_string()))?;
        let registers = Registers::new(cluster.options.padding(), false, Program::LATEST.version(), None);
        let mut applier = Applier::new(registers).map_err(|error| violation(error.to_string()))?;
        let draws = Draws { boot: BootId::new(0), seed: 0 };
        match Engine::new(Config::new(other), recovered, &medium.storage, &mut applier, draws, Time::ZERO) {
            Err(StartError::Misconfigured(Misconfiguration::WrongNode { .. })) => Ok(()),
            _ => Err(violation(format!("n{other} started on the directory of n{owner}"))),
        }
    }

    fn make_all_voters(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        // Earlier requests must have ended, or they could undo this one. A snapshot first waits for the
        // applier.
        cluster.world.demand("requests end", cluster.patience() + Duration::from_secs(10), |world| {
            world.alive().all(|(_, host)| !host.has_open_requests())
        })?;
        let everyone = (1..=self.hosts).fold(Change::new(), |change, node| change.add_voter(node, ""));
        let limit = cluster.world.now() + cluster.patience() * 2 + Duration::from_secs(20);
        let earlier = self.requests;
        while cluster.world.now() < limit {
            let leader = cluster.world.alive().find(|(_, host)| host.status().role == RoleKind::Leader);
            if let Some((node, _)) = leader.filter(|(_, host)| !host.has_open_requests()) {
                self.request(cluster, node, AdminRequest::Change(everyone.clone()));
            }
            cluster.world.run_until(cluster.world.now() + Duration::from_secs(1))?;
            let hosts = || cluster.world.alive().map(|(_, host)| host);
            if hosts().any(|host| host.succeeded > earlier) && hosts().all(|host| host.status().voter) {
                return Ok(());
            }
        }
        let states: Vec<_> = cluster.world.alive().map(|(_, host)| host.status()).collect();
        Err(Violation::new("every node becomes a voter", format!("{states:?}")))
    }

    /// Only a leader that remembers the acknowledgements can detect this, so it happens on a quiet cluster.
    fn restore_a_follower(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        self.copies.retain(|node, _| host(cluster, *node).status().role == RoleKind::Follower);
        let Some((node, copy)) = self.copies.pop_first() else { return Ok(()) };
        cluster.options.deployment.borrow_mut().restored = Some(node);
        restart_on(cluster, node, copy)?;
        if cluster.options.config.sleep_after.is_some() {
            // A sleeping group hears of an empty node only from its links, or at the next call.
            for peer in 1..=self.hosts {
                if !cluster.world.task(peer.into(), Duration::ZERO, Task::Liveness(node, true)) {
                    return Ok(());
                }
            }
        }
        cluster.converge(&[])?;
        cluster.world.demand("a restored follower votes again", cluster.patience(), |world| {
            world.alive().all(|(_, host)| host.status().voter)
        })
    }
}

fn restart_on(cluster: &mut Cluster, node: NodeId, directory: Directory) -> Result<(), Violation> {
    cluster.world.trace().line(|| format!("n{node}        operator  replaces the disk"));
    cluster.world.crash(node)?;
    cluster.options.deployment.borrow_mut().disks.insert(node, directory);
    cluster.world.start(node)
}

fn host(cluster: &Cluster, node: NodeId) -> &Host {
    cluster.world.node(node).expect("every host was added at the start")
}

fn has_log(cluster: &Cluster, node: NodeId) -> bool {
    host(cluster, node).durable().last() > 0
}
