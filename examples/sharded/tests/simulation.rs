//! The store's own code, on a paused clock, a faulty network and disks that lose unsynced writes.
//!
//! Each seed grows the data until ranges split, adds a node, drains a node, and shrinks the data until one range is left.

mod faults;
mod world;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Rng;
use quorate_example_sharded::metadata::{Metadata, State};
use quorate_example_sharded::range::Span;
use quorate_example_sharded::{Client, ClientError, Host};
use quorate_sim::check::{Budget, Call, Register, Value};
use quorate_sim::driver::{self, Cluster, Plan};
use quorate_sim::{Faults, Promise, Recorder, Run, Seeds, Violation};

use quorate_wal::SimulatedDisk;

use self::faults::Coverage;
use self::world::{Bug, Store, World};

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn no_key_is_lost_or_has_two_owners() {
    if std::env::var_os("QUORATE_SEED").is_some() {
        tracing_subscriber::fmt().with_max_level(tracing::Level::DEBUG).without_time().init();
    }
    let coverage = Coverage::default();
    let seeds = Seeds::from_env(0..SEEDS, REPLAY).unwrap();
    seeds.check(|run| scenario(run, None, &coverage));
    let coverage = coverage.into_inner().unwrap();
    println!("faults during steps: {coverage:?}");
    if seeds.range().count() as u64 >= SEEDS {
        assert_eq!(coverage.len(), 6, "splits, merges and moves each meet crashes and partitions");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_seed_replays() {
    Seeds::exactly(0..2, REPLAY).check_twice(|run| scenario(run, None, &Coverage::default()));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_step_without_a_fence_is_caught() {
    assert_eq!(violation_with(Bug::RepeatedFreeze), "no key is lost");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_write_to_a_former_owner_is_caught() {
    assert_eq!(violation_with(Bug::LostWrite), "history is linearizable");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_transfer_without_a_freeze_is_caught() {
    assert_eq!(violation_with(Bug::IgnoredFreeze), "no key has two owners");
}

fn violation_with(bug: Bug) -> String {
    let seeds = Seeds::exactly(0..200, REPLAY).with_shrink_runs(0);
    let failure =
        seeds.run(|run| scenario(run, Some(bug), &Coverage::default())).expect_err("the bug was missed");
    println!("{bug:?}: seed {} violates {}", failure.seed, failure.violation);
    failure.violation.invariant
}

fn scenario(run: &mut Run, bug: Option<Bug>, coverage: &Coverage) -> Result<(), Violation> {
    let swarm = &mut run.swarm;
    let world = Arc::new(World::new(swarm, bug));
    let chance = swarm.pick("aimed_fault_ppm", &[50_000, 150_000, 400_000]);
    let is_dead = swarm.chance("drained_node_is_dead", 300_000);
    let script = Script {
        wiped: (!is_dead && swarm.chance("wipe", 200_000)).then(|| swarm.number("wiped_node", 1..4)),
        drained: swarm.number("drained_node", 1..5),
        is_dead,
        drain_after: swarm.duration("drain_after", Duration::ZERO..ms(400)),
    };
    // Random faults of all kinds last for a second of some runs. The rest has jitter and reordering.
    let storm = Faults::draw_within(swarm, &Promise { reordering: true, ..driver::promise() });
    let storm_at =
        swarm.chance("storm", 300_000).then(|| swarm.duration("storm_at", Duration::ZERO..ms(3000)));
    let mut calm = Faults::none();
    (calm.link.latency, calm.link.reordering) = (ms(0)..ms(3), storm.link.reordering);
    let trace = run.trace.clone();
    driver::simulate(run, &Plan { nodes: 4, ..Plan::default() }, Store(world.clone()), async |cluster| {
        cluster.invariant("no key has two owners", move |_| {
            world.overlap.lock().unwrap().take().map_or(Ok(()), Err)
        });
        let recorder = Recorder::new();
        let user =
            |id| User { cluster: &cluster, recorder: &recorder, id, rng: cluster.rng(), connection: None };
        let (mut operator, mut first, mut second) = (user(0), user(1), user(2));
        cluster.demand("the cluster forms", PATIENCE, operator.fill(1)).await?;
        cluster.unleash(calm.clone());
        let weather = async {
            if let Some(at) = storm_at {
                cluster.pass(at).await;
                cluster.unleash(storm);
                cluster.pass(ms(1000)).await;
                cluster.unleash(calm);
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            result = script.run(&mut operator) => result?,
            violation = faults::inject(&cluster, chance, coverage) => return Err(violation),
            violation = first.work() => return Err(violation),
            violation = second.work() => return Err(violation),
            () = weather => {}
        }
        // A disk may have been about to fail.
        let failing = cluster.program().0.failing.lock().unwrap().clone();
        failing.into_iter().for_each(|node| cluster.crash(node));
        cluster.heal().await?;
        cluster.demand("the store recovers", PATIENCE, operator.read_all()).await??;
        cluster.demand("removed replicas are deleted", PATIENCE, deletions(&cluster)).await?;
        recorder.demand_linearizable(&Register::default(), &Budget::default(), &trace)
    })
}

/// What the operator does.
struct Script {
    /// The node that loses its disk during the first split.
    wiped: Option<u64>,
    drained: u64,
    is_dead: bool,
    drain_after: Duration,
}

impl Script {
    async fn run(&self, operator: &mut User<'_>) -> Result<(), Violation> {
        let cluster = operator.cluster;
        let world = &cluster.program().0;
        let until = async |what, holds: &dyn Fn(&Metadata) -> bool| {
            let mut metadata = world.metadata.subscribe();
            cluster.demand(what, PATIENCE, metadata.wait_for(|metadata| holds(metadata))).await.map(drop)
        };
        let ranges = |metadata: &Metadata| metadata.catalog().map_or(0, |catalog| catalog.map().len());
        cluster.demand("writes succeed", PATIENCE, operator.fill(100)).await?;
        if let Some(node) = self.wiped {
            until("a split starts", &|metadata| metadata.groups.len() > 1).await?;
            cluster.pass(self.drain_after).await;
            cluster.crash(node);
            world.disks.lock().unwrap().insert(node.into(), SimulatedDisk::new(node));
            cluster.start(node).await?;
        }
        until("ranges split", &|metadata| ranges(metadata) > 1).await?;
        world.off.send_modify(|off| off.clear());
        until("a node joins", &|metadata| metadata.nodes.len() == 4).await?;
        cluster.pass(self.drain_after).await;
        if self.is_dead {
            world.off.send_replace([self.drained.into()].into());
            cluster.crash(self.drained);
        }
        let drain = async {
            while operator.client().await.drain(self.drained).await.is_err() {
                cluster.pass(ms(50)).await;
            }
        };
        cluster.demand("a drain is accepted", PATIENCE, drain).await?;
        cluster.demand("writes succeed", PATIENCE, operator.fill(1)).await?;
        until("a node is drained", &|metadata| metadata.nodes[&self.drained].state == State::Removed).await?;
        until("ranges merge", &|it| ranges(it) == 1 && it.catalog().is_some_and(|it| it.is_idle())).await
    }
}

/// Waits until each active node stores only the metadata and its one replica.
async fn deletions(cluster: &Cluster<Store>) {
    let active = Vec::from_iter(cluster.program().0.metadata.borrow().active());
    while !active.iter().all(|node| cluster.node(*node).is_some_and(|process| process.stored().len() == 2)) {
        cluster.pass(ms(20)).await;
    }
}

/// A client process. It shares the network of a random node, so partitions and crashes affect it too.
struct User<'a> {
    cluster: &'a Cluster<Store>,
    recorder: &'a Recorder,
    id: u64,
    rng: Rng,
    connection: Option<(Client, Arc<world::Process>)>,
}

impl User<'_> {
    async fn client(&mut self) -> Client {
        let running = self.cluster.running();
        self.connection.take_if(|(_, host)| !running.iter().any(|(_, process)| Arc::ptr_eq(process, host)));
        loop {
            if let Some((client, _)) = &self.connection {
                return client.clone();
            }
            self.cluster.pass(ms(20)).await;
            let Some(host) = self.cluster.node(self.rng.range(1..5)) else { continue };
            let peer = format!("memory:{}", self.rng.range(1..5));
            let client = Client::connect(host.transport.clone(), &peer, ms(450)).await;
            self.connection = client.ok().map(|client| (client, host));
        }
    }

    /// Sets the permanent keys to values of this length.
    async fn fill(&mut self, length: usize) {
        let writes = BTreeMap::from(PERMANENT.map(|key| (key.into(), Some(vec![b'x'; length].into()))));
        while self.client().await.put_all(writes.clone(), |_| {}).await.is_err() {
            self.cluster.pass(ms(20)).await;
        }
    }

    /// Sends requests, more often while a plan runs.
    async fn work(&mut self) -> Violation {
        for number in 1.. {
            let world = &self.cluster.program().0;
            let _ = tokio::time::timeout(ms(self.rng.range(50..400)), world.advanced.notified()).await;
            self.cluster.pass(ms(self.rng.range(0..20))).await;
            let key = REGISTERS[self.rng.index(REGISTERS.len())];
            match self.rng.range(0..10) {
                0 => {
                    if let Err(violation) = self.scan().await {
                        return violation;
                    }
                }
                1 => self.write(key, None).await,
                2..6 => self.write(key, Some(format!("{}.{number}", self.id))).await,
                _ => drop(self.read(key).await),
            }
        }
        unreachable!("the run ends first")
    }

    async fn write(&mut self, key: &'static str, value: Option<String>) {
        let client = self.client().await;
        let value = value.map(Bytes::from);
        let ticket = self.recorder.invoke(self.id, key.into(), Call::Write(recorded(value.clone())));
        match client.put(key, value).await {
            Ok(()) => self.recorder.returned(ticket, Value::Nil),
            Err(ClientError::Unknown(_)) => {}
            Err(_) => self.recorder.failed(ticket),
        }
    }

    /// Returns whether the store answered.
    async fn read(&mut self, key: &'static str) -> bool {
        let client = self.client().await;
        let ticket = self.recorder.invoke(self.id, key.into(), Call::Read);
        client.get(key).await.map(|value| self.recorder.returned(ticket, recorded(value))).is_ok()
    }

    /// A scan has each permanent key once and in order. Returns whether the store answered.
    async fn scan(&mut self) -> Result<bool, Violation> {
        let Ok(entries) = self.client().await.scan(Span::default()).await else { return Ok(false) };
        let keys = Vec::from_iter(entries.into_iter().map(|(key, _)| key).filter(|key| key.len() == 1));
        if keys == PERMANENT {
            Ok(true)
        } else {
            Err(Violation::new("no key is lost", format!("found {keys:?}")))
        }
    }

    async fn read_all(&mut self) -> Result<(), Violation> {
        while !self.scan().await? {}
        for key in REGISTERS {
            while !self.read(key).await {}
        }
        Ok(())
    }
}

fn recorded(value: Option<Bytes>) -> Value {
    value.map_or(Value::Nil, |value| Value::Text(String::from_utf8_lossy(&value).into()))
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// These keys always exist. The size of their values makes ranges split and merge.
const PERMANENT: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
/// These keys are read, written and deleted concurrently.
const REGISTERS: [&str; 3] = ["b1", "e1", "h1"];
const PATIENCE: Duration = Duration::from_secs(60);
const SEEDS: u64 = 12;
const REPLAY: &str = "cargo test --release -p quorate-example-sharded --test integration simulation::no_key";
