//! A register on three nodes, led by the first. It acknowledges a write after replicating it or, with the
//! bug, before. The bug is in the order of two awaits, not in a sans-IO core.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::NodeId;
use quorate_sim::check::{Budget, Call, Register, Value};
use quorate_sim::clients::Recorder;
use quorate_sim::driver::{self, Boot, Cluster, Plan, Program};
use quorate_sim::{Faults, Run, Seeds, Violation};
use quorate_transport::{
    Body, Handler, Incoming, Message, NodeIdentity, ProtocolId, Registration, Status, Transport,
};

#[derive(Clone, Copy, PartialEq)]
enum Acknowledges {
    Replicated,
    AtOnce,
}

type Version = (u64, u64);

/// The durable state: each node's newest version and value.
struct Registers {
    acknowledges: Acknowledges,
    disks: BTreeMap<NodeId, Arc<Mutex<Version>>>,
}

#[derive(Clone)]
struct Replica {
    transport: Arc<dyn Transport>,
    disk: Arc<Mutex<Version>>,
    nodes: Vec<NodeId>,
    acknowledges: Acknowledges,
    /// Keeps the handler registered.
    _registration: Arc<Registration>,
}

struct Answers(Arc<Mutex<Version>>);

#[async_trait]
impl Handler for Answers {
    /// Stores the version if it is newer, and returns the newest.
    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let told = decode(&call.body);
        let mut disk = self.0.lock().unwrap();
        *disk = (*disk).max(told);
        Ok(encode(*disk).into())
    }
}

fn encode((version, value): Version) -> Vec<u8> {
    [version.to_be_bytes(), value.to_be_bytes()].concat()
}

fn decode(bytes: &[u8]) -> Version {
    let word =
        |at: usize| bytes.get(at..at + 8).and_then(|b| b.try_into().ok()).map_or(0, u64::from_be_bytes);
    (word(0), word(8))
}

impl Program for Registers {
    type Node = Replica;

    async fn start(&self, boot: Boot) -> Result<Replica, String> {
        let disk = Arc::clone(&self.disks[&boot.node]);
        let answers = Arc::new(Answers(Arc::clone(&disk)));
        let registration =
            boot.transport.register(ProtocolId::USER, answers).map_err(|error| error.to_string())?;
        Ok(Replica {
            transport: boot.transport,
            disk,
            nodes: boot.nodes,
            acknowledges: self.acknowledges,
            _registration: Arc::new(registration),
        })
    }

    fn describe(&self, message: &Incoming) -> String {
        let (version, value) = decode(&message.body);
        format!("version {version:#x} value {value}")
    }
}

impl Replica {
    /// Sends a version to the other nodes and returns the newest that a majority reports. `None` without a
    /// majority.
    async fn spread(&self, version: Version) -> Option<Version> {
        let (mut known, mut newest) = (1, version);
        let here = self.transport.local().node;
        for node in self.nodes.iter().filter(|node| **node != here) {
            let message = Message::new(ProtocolId::USER, encode(version)).within(Duration::from_millis(300));
            if let Ok(answer) = self.transport.call(*node, message).await {
                (known, newest) = (known + 1, newest.max(decode(&answer)));
            }
        }
        (known > self.nodes.len() / 2).then_some(newest)
    }

    /// Writes the value. Returns true if it succeeded, and false if the outcome is unknown.
    async fn write(&self, value: u64) -> bool {
        let Some((newest, _)) = self.spread((0, 0)).await else { return false };
        let version = {
            let mut disk = self.disk.lock().unwrap();
            // The node ID breaks ties between the versions of two writers.
            let here = self.transport.local().node.get();
            *disk = (((newest.max(disk.0) >> 8) + 1) << 8 | here, value);
            *disk
        };
        if self.acknowledges == Acknowledges::AtOnce {
            let replica = self.clone();
            tokio::spawn(async move { replica.spread(version).await });
            return true;
        }
        self.spread(version).await.is_some()
    }

    /// Returns the value once a majority has it.
    async fn read(&self) -> Option<u64> {
        let own = *self.disk.lock().unwrap();
        let newest = self.spread(own).await?;
        let settled = self.spread(newest).await?;
        (settled == newest).then_some(newest.1)
    }
}

fn scenario(run: &mut Run, acknowledges: Acknowledges) -> Result<(), Violation> {
    let faults = Faults::draw_within(&mut run.swarm, &driver::promise());
    let disks = (1..=3).map(|node| (NodeId::new(node), Arc::default())).collect();
    let trace = run.trace.clone();
    driver::simulate(run, &Plan::default(), Registers { acknowledges, disks }, async |cluster| {
        let recorder = Recorder::new();
        cluster.unleash(faults);
        let clients: Vec<_> = (0..3u64)
            .map(|client| tokio::task::spawn_local(work(cluster.clone(), recorder.clone(), client)))
            .collect();
        for client in clients {
            client.await.map_err(|error| Violation::new("clients end", error.to_string()))?;
        }
        cluster.heal().await?;
        let settled = async {
            while let Some(node) = cluster.node(2) {
                if node.write(LAST).await {
                    break;
                }
            }
        };
        cluster.demand("a healed register takes writes", Duration::from_secs(10), settled).await?;
        recorder.demand_linearizable(&Register::default(), &Budget::default(), &trace)
    })
}

/// A client that writes and reads at any node for some seconds.
async fn work(cluster: Cluster<Registers>, recorder: Recorder, client: u64) {
    let mut rng = cluster.rng();
    for turn in 0..20 {
        cluster.pass(rng.duration(Duration::from_millis(1)..Duration::from_millis(300))).await;
        let Some(node) = cluster.node(rng.range(1..4)) else { continue };
        if rng.chance(500_000) {
            let value = client * 1_000 + turn + 1;
            let ticket = recorder.invoke(client, Value::Nil, Call::Write((value as i64).into()));
            if node.write(value).await {
                recorder.returned(ticket, Value::Nil);
            }
        } else {
            let ticket = recorder.invoke(client, Value::Nil, Call::Read);
            if let Some(value) = node.read().await {
                let value = if value == 0 { Value::Nil } else { (value as i64).into() };
                recorder.returned(ticket, value);
            }
        }
    }
}

const LAST: u64 = 1 << 40;

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn a_register_that_replicates_first_is_linearizable() {
    let seeds = Seeds::from_env(
        0..15,
        "cargo test --release -p quorate-sim --features tokio --test integration driver::register::a_register_that",
    );
    seeds.unwrap().check(|run| scenario(run, Acknowledges::Replicated));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_register_that_acknowledges_before_replicating_is_caught() {
    let seeds = Seeds::exactly(0..40, "cargo test").with_shrink_runs(30);
    let failure = seeds.run(|run| scenario(run, Acknowledges::AtOnce)).unwrap_err();
    println!("{failure}");
    assert_eq!(failure.violation.invariant, "history is linearizable");
    assert!(failure.replayed, "the same seed takes the same course");
    assert!(failure.to_string().contains(&format!("QUORATE_SEED={} cargo test", failure.seed)));
    // The messages appear in the report's lines, its diagram and its log.
    let smallest = failure.shrunk.as_ref().map_or(&failure.lines, |shrunk| &shrunk.lines);
    let told = smallest.iter().filter(|line| line.contains("deliver") && line.contains("call version"));
    assert!(told.count() > 3, "{failure}");
    let picture = failure.picture();
    assert!(picture.contains("answer version") && picture.contains("class=\"message\""));
    assert!(failure.shiviz().contains("send to n"), "{}", failure.shiviz());
}
