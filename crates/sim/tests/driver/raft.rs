//! Raft's driver, over faulty transports and in-memory storage that loses unsynced writes.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Outcome};
use quorate_raft::state_machine::RestoreError;
use quorate_raft::status::RoleKind;
use quorate_raft::storage::Memory;
use quorate_raft::{Config, Node, StateMachine};
use quorate_sim::check::{Budget, Call, Register, Value};
use quorate_sim::clients::Recorder;
use quorate_sim::driver::{self, Boot, Cluster, Plan, Program};
use quorate_sim::{Faults, Promise, Run, Seeds, Violation};

/// Stores the last number applied.
#[derive(Default)]
struct Last(u64);

impl StateMachine for Last {
    type Command = Bytes;
    type Response = ();

    fn apply(&mut self, batch: Vec<Bytes>) -> Vec<()> {
        let numbers = batch.iter().filter_map(|command| command.first_chunk::<8>());
        self.0 = numbers.last().map_or(self.0, |number| u64::from_be_bytes(*number));
        vec![(); batch.len()]
    }

    fn snapshot(&self) -> Bytes {
        Bytes::copy_from_slice(&self.0.to_be_bytes())
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        let number = snapshot.first_chunk::<8>().ok_or_else(|| RestoreError("cut short".to_owned()))?;
        self.0 = u64::from_be_bytes(*number);
        Ok(())
    }
}

struct Rafts(Mutex<BTreeMap<NodeId, Memory>>);

impl Program for Rafts {
    type Node = Node<Last>;

    async fn start(&self, boot: Boot) -> Result<Node<Last>, String> {
        let disk = self.0.lock().unwrap()[&boot.node].clone();
        let mut config = Config::new(boot.node).members(boot.nodes.iter().map(|id| (*id, "")));
        config.snapshot_after_bytes = 2_000;
        config.snapshot_keep_entries = 5;
        Node::start(config, disk, Last::default(), boot.transport).await.map_err(|error| error.to_string())
    }

    fn crash(&self, node: NodeId, handle: Node<Last>) {
        let mut disks = self.0.lock().unwrap();
        // Unsynced writes are lost, and the old incarnation's handles stop working.
        let survived = disks[&node].crash();
        disks.insert(node, survived);
        tokio::spawn(async move { handle.shutdown().await });
    }

    fn prominent(&self, handle: &Node<Last>) -> bool {
        handle.status().role == RoleKind::Leader
    }
}

fn scenario(run: &mut Run) -> Result<(), Violation> {
    let promise = Promise { duplication: true, reordering: true, ..driver::promise() };
    let plan = Plan { nodes: run.swarm.pick("nodes", &[3, 5]), ..Plan::default() };
    let faults = Faults::draw_within(&mut run.swarm, &promise);
    let disks =
        (1..=plan.nodes).map(|node| (NodeId::new(node), Memory::new(u128::from(node) << 64))).collect();
    let trace = run.trace.clone();
    driver::simulate(run, &plan, Rafts(Mutex::new(disks)), async |cluster| {
        cluster.invariant("one leader a term", one_leader_a_term());
        let recorder = Recorder::new();
        cluster.unleash(faults);
        let clients: Vec<_> = (0..3)
            .map(|client| tokio::task::spawn_local(work(cluster.clone(), recorder.clone(), client)))
            .collect();
        for client in clients {
            client.await.map_err(|error| Violation::new("clients end", error.to_string()))?;
        }
        cluster.heal().await?;
        for (id, node) in cluster.running() {
            let answered = async {
                while node.propose(Bytes::copy_from_slice(&[0xff; 8])).await.is_err() {
                    cluster.pass(Duration::from_millis(50)).await;
                }
            };
            cluster.demand(&format!("n{id} works again"), Duration::from_secs(60), answered).await?;
        }
        recorder.demand_linearizable(&Register::default(), &Budget::default(), &trace)
    })
}

fn one_leader_a_term() -> impl FnMut(&[(NodeId, Node<Last>)]) -> Result<(), String> {
    let mut leaders = BTreeMap::new();
    move |nodes| {
        for (id, node) in nodes {
            let status = node.status();
            if status.role == RoleKind::Leader && *leaders.entry(status.term).or_insert(*id) != *id {
                return Err(format!(
                    "n{id} leads in term {}, as n{} did",
                    status.term, leaders[&status.term]
                ));
            }
        }
        Ok(())
    }
}

async fn work(cluster: Cluster<Rafts>, recorder: Recorder, client: u64) {
    let mut rng = cluster.rng();
    for turn in 0..15 {
        cluster.pass(rng.duration(Duration::from_millis(1)..Duration::from_millis(600))).await;
        let node = NodeId::new(rng.range(1..cluster.nodes().len() as u64 + 1));
        let Some(node) = cluster.node(node) else { continue };
        if rng.chance(500_000) {
            let value = client * 1_000 + turn + 1;
            let ticket = recorder.invoke(client, Value::Nil, Call::Write((value as i64).into()));
            match node.propose(Bytes::copy_from_slice(&value.to_be_bytes())).await {
                Ok(()) => recorder.returned(ticket, Value::Nil),
                Err(error) if error.outcome() == Outcome::NotDone => recorder.failed(ticket),
                Err(_) => drop(ticket),
            }
        } else {
            let ticket = recorder.invoke(client, Value::Nil, Call::Read);
            if let Ok(value) = node.read(|last| last.0).await {
                let value = if value == 0 { Value::Nil } else { (value as i64).into() };
                recorder.returned(ticket, value);
            }
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn rafts_driver_keeps_its_invariants() {
    let replay =
        "cargo test --release -p quorate-sim --features tokio --test integration driver::raft::rafts_driver";
    Seeds::from_env(0..12, replay).unwrap().check(scenario);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn rafts_driver_replays_exactly() {
    let hashes = || Seeds::exactly(0..3, "cargo test").run(scenario).unwrap();
    assert_eq!(hashes(), hashes());
}
