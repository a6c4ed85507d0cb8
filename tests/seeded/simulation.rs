//! Gossip, two Raft groups with the autopilot, and a quorum store, on one transport for each process.

mod host;
mod subnet;
mod two_clusters;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::{join, join_all};
use quorate_core::Rng;
use quorate_raft::members::{MemberRole, Members};
use quorate_sim::Seeds;
use quorate_transport::MemoryNetwork;
use tokio::time::{Instant, sleep, timeout};

use self::host::{Host, Process, RETENTION, Wall};
use super::{SECOND, SEED, network};

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn one_cluster_forms_and_always_recovers() {
    run_seeds(async |seed| {
        let mut world = World::new(seed).await;
        for _ in 0..2 {
            let mut losses = 1;
            for _ in 0..5 {
                world.inject(&mut losses).await;
            }
            world.recover().await;
        }
        world.trace()
    });
}

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn lost_majorities_form_no_second_cluster() {
    run_seeds(async |seed| {
        let mut world = World::new(seed).await;
        world.is_reckless = true;
        for _ in 0..16 {
            world.inject(&mut 9).await;
        }
        world.repair().await;
        sleep(3 * RETENTION).await;
        world.write().await;
        world.trace()
    });
}

/// The scenario returns a trace. Each tenth seed runs twice, and must give the same one.
fn run_seeds(scenario: impl AsyncFn(u64) -> Vec<String> + Sync) {
    let run = |seed: u64| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.unwrap().block_on(async {
            let _seeded = quorate_driver::simulation::enter(!seed);
            scenario(seed).await
        })
    };
    let seeds = Seeds::from_env(0..40, "").unwrap().range();
    let next = AtomicU64::new(seeds.start);
    let work = || {
        for seed in std::iter::repeat_with(|| next.fetch_add(1, Relaxed)).take_while(|seed| *seed < seeds.end)
        {
            let trace = run(seed);
            if seed % 10 == 0 {
                let difference = trace.into_iter().zip(run(seed)).find(|(first, second)| first != second);
                assert_eq!(difference, None, "QUORATE_SEED={seed} does not replay");
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
}

struct World {
    rng: Rng,
    network: MemoryNetwork,
    wall: Wall,
    hosts: Vec<Host>,
    /// Whether more disks are lost than a cluster survives.
    is_reckless: bool,
    /// Whether a member of the store is gone for ever, or the store does not exist yet.
    is_store_short: bool,
    /// The latest node ID, host name or value.
    serial: u64,
    /// The acknowledged values, by their position in the application's list.
    list: BTreeMap<usize, u64>,
    stored: BTreeSet<u64>,
    story: Vec<String>,
}

impl World {
    async fn new(seed: u64) -> Self {
        let mut world = Self {
            rng: Rng::from_seed(seed),
            network: network(),
            wall: Wall(Instant::now()),
            hosts: Vec::new(),
            is_reckless: false,
            is_store_short: true,
            serial: 0,
            list: BTreeMap::new(),
            stored: BTreeSet::new(),
            story: vec![format!("QUORATE_SEED={seed}")],
        };
        for _ in 0..[3, 3, 4, 6][world.rng.index(4)] {
            world.add_host();
        }
        if world.rng.index(2) == 0 {
            world.partition();
        }
        for host in &mut world.hosts {
            if world.rng.index(8) > 0 {
                host.start(&world.network).await;
            }
            sleep(world.rng.duration(Duration::ZERO..SECOND)).await;
        }
        world
    }

    fn trace(mut self) -> Vec<String> {
        self.story.push(format!(
            "{:?} {:?} {:?} {:?}",
            self.wall.0.elapsed(),
            self.list,
            self.stored,
            self.hosts
        ));
        self.story
    }

    fn add_host(&mut self) {
        self.serial += 1;
        self.hosts.push(Host::new(self.serial, self.rng.fork(), self.wall));
        self.publish();
    }

    fn publish(&self) {
        self.network.set_seed(SEED, self.hosts.iter().map(|host| format!("memory:{}", host.name)));
    }

    fn partition(&mut self) {
        let is_one_way = self.rng.index(4) == 0;
        let (left, right): (Vec<_>, Vec<_>) =
            self.hosts.iter().map(|it| it.id).partition(|_| self.rng.index(2) == 0);
        for (a, b) in left.iter().flat_map(|a| right.iter().map(move |b| (*a, *b))) {
            self.network.cut_one_way(a, b);
            if !is_one_way {
                self.network.cut_one_way(b, a);
            }
        }
        self.story.push(format!("cut {left:?} from {right:?}, one way: {is_one_way}"));
    }

    /// Injects one fault, and lets it last for a moment, a few timeouts, or longer than any node remembers.
    async fn inject(&mut self, losses: &mut u32) {
        let (at, kind) = (self.rng.index(self.hosts.len()), self.rng.index(12));
        let id = self.hosts[at].id;
        let what = match kind {
            0..=2 => (self.partition(), "partition").1,
            3 => (self.network.heal_all(), "mend").1,
            4 => (self.hosts[at].crash(&self.network).await, "crash").1,
            5 => (self.restart(at).await, "restart").1,
            6 => {
                self.hosts[at].crash(&self.network).await;
                self.serial += 1;
                self.hosts[at].name = self.serial;
                self.publish();
                (self.restart(at).await, "move").1
            }
            7 if self.hosts.len() < 6 => {
                self.add_host();
                (self.restart(self.hosts.len() - 1).await, "add a host").1
            }
            8.. if *losses > 0 && self.may_lose(at, kind == 8) => {
                *losses -= 1;
                self.hosts[at].crash(&self.network).await;
                self.serial += 1;
                // The ID comes from the host name or from the disk. A new machine also has a new address.
                let new = if kind == 8 { id } else { self.serial.into() };
                self.is_store_short |= self.hosts[at].is_in_store() && new != id;
                self.hosts[at].wipe(new);
                if kind == 9 {
                    self.hosts[at].name = self.serial;
                    self.publish();
                }
                (self.restart(at).await, "lose the disk").1
            }
            _ => (self.repair().await, "repair").1,
        };
        let pause = match self.rng.index(5) {
            0 => 3 * RETENTION,
            1 | 2 => self.rng.duration(Duration::ZERO..5 * SECOND),
            _ => self.rng.duration(Duration::ZERO..SECOND / 2),
        };
        self.story.push(format!("{what} ({kind}) at {id}, then wait {pause:?}"));
        join(sleep(pause), self.write()).await;
    }

    /// If no disk with a group's log remains, a new cluster is the right result.
    fn may_lose(&self, at: usize, keeps_id: bool) -> bool {
        let others = || self.hosts.iter().enumerate().filter(|(other, _)| *other != at);
        let is_kept = |group| !self.hosts[at].has_log(group) || others().any(|(_, host)| host.has_log(group));
        let store_survives =
            !self.hosts[at].is_in_store() || !self.is_store_short || (keeps_id && self.stored.is_empty());
        is_kept(0) && is_kept(1) && (self.is_reckless || store_survives)
    }

    async fn restart(&mut self, at: usize) {
        self.hosts[at].crash(&self.network).await;
        self.hosts[at].start(&self.network).await;
    }

    async fn repair(&mut self) {
        self.network.heal_all();
        for host in self.hosts.iter_mut().filter(|host| host.process.is_none()) {
            host.start(&self.network).await;
        }
    }

    fn processes(&self) -> impl Iterator<Item = &Process> {
        self.hosts.iter().filter_map(|host| host.process.as_ref())
    }

    /// Writes through each process. Two clusters would give two values one position, or notice each other.
    async fn write(&mut self) {
        let writes = self.processes().zip(self.serial + 1..).map(|(process, value)| process.write(value));
        let results = join_all(writes).await;
        for (position, is_stored) in results {
            self.serial += 1;
            if let Some(position) = position {
                let latest = self.list.insert(position, self.serial);
                assert_eq!(latest, None, "two values have position {position}: {:#?}", self.story);
            }
            self.stored.extend(is_stored.then_some(self.serial));
        }
        let foreign = self.processes().find_map(Process::foreign_cluster);
        assert_eq!(foreign, None, "{:#?}", self.story);
    }

    async fn recover(&mut self) {
        self.repair().await;
        self.story.push("recover".to_owned());
        let end = Instant::now() + 180 * SECOND;
        while let Err(why) =
            timeout(30 * SECOND, self.check()).await.unwrap_or(Err("a call hangs".to_owned()))
        {
            assert!(Instant::now() < end, "no recovery: {why}\n{:#?}\n{:#?}", self.story, self.hosts);
            sleep(2 * SECOND).await;
        }
        self.write().await;
        self.is_store_short = self.hosts.iter().filter(|host| host.is_in_store()).count() < 3;
    }

    /// Whether each protocol on each process works, has exactly the current members, and has lost nothing.
    async fn check(&self) -> Result<(), String> {
        let ids = Vec::from_iter(BTreeSet::from_iter(self.hosts.iter().map(|host| host.id)));
        let is_whole = |members: &Members| {
            let voters = members.nodes.iter().filter(|it| it.role == MemberRole::Voter && !it.changing);
            voters.count() == 3 && members.nodes.iter().map(|it| it.id).eq(ids.iter().copied())
        };
        for process in self.processes() {
            let require = |holds: bool, what: &str| {
                holds.then_some(()).ok_or(format!("{what} at {}", process.raft.id()))
            };
            require(process.gossip.members().ids() == ids, "gossip's members")?;
            require(process.listed() == ids, "the registry's instances")?;
            require(process.raft.members().await.is_ok_and(|it| is_whole(&it)), "the application's members")?;
            require(
                process.registry.raft().members().await.is_ok_and(|it| is_whole(&it)),
                "the registry's members",
            )?;
        }
        for process in self.processes() {
            let list = process.raft.read(|list| list.0.clone()).await.map_err(|error| error.to_string())?;
            let lost = self.list.iter().find(|(position, value)| list.get(**position) != Some(value));
            assert_eq!(lost, None, "a write is missing from {list:?}: {:#?}", self.story);
            process.check_store(&self.stored).await?;
        }
        Ok(())
    }
}
