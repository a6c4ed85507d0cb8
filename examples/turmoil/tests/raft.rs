//! A Raft counter on three turmoil hosts, called by a client while hosts are partitioned and crashed.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_example_turmoil::{Listener, Turmoil};
use quorate_net::{Builder, Endpoint, EndpointConfig};
use quorate_raft::client::{Client, Queryable};
use quorate_raft::config::Draws;
use quorate_raft::links::TransportGroups;
use quorate_raft::storage::Memory;
use quorate_raft::{ApplyContext, Config, Handle, Node, SerdeStateMachine};
use serde::{Deserialize, Serialize};
use turmoil::Sim;

#[derive(Default, Serialize, Deserialize)]
struct Counter {
    total: u64,
}

impl SerdeStateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, amount: u64, _: &ApplyContext) -> u64 {
        self.total += amount;
        self.total
    }
}

impl Queryable for Counter {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.total
    }
}

const HOSTS: [(u64, &str); 3] = [(1, "db1"), (2, "db2"), (3, "db3")];

#[test]
fn each_command_is_applied_once_through_partitions_and_crashes() -> turmoil::Result {
    for seed in 0..3 {
        let mut sim = turmoil::Builder::new()
            .rng_seed(seed)
            .simulation_duration(Duration::from_secs(300))
            .max_message_latency(Duration::from_millis(10))
            .build();
        HOSTS.into_iter().for_each(|(id, host)| add_server(&mut sim, id, host, seed));
        let (acknowledged, is_done) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(false)));
        sim.client("client", count(Rc::clone(&acknowledged), Rc::clone(&is_done), seed));

        // The cluster forms only when all hosts reach each other.
        await_progress(&mut sim, &acknowledged)?;
        // Each host takes its turn, so the faults reach the leader. The other two must keep serving.
        for (id, host) in HOSTS {
            let others = HOSTS.into_iter().filter(|(other, _)| *other != id);
            others.clone().for_each(|(_, other)| sim.partition(host, other));
            await_progress(&mut sim, &acknowledged)?;
            others.for_each(|(_, other)| sim.repair(host, other));
            await_progress(&mut sim, &acknowledged)?;
            sim.crash(host);
            await_progress(&mut sim, &acknowledged)?;
            sim.bounce(host);
            await_progress(&mut sim, &acknowledged)?;
        }
        is_done.set(true);
        sim.run()?;
    }
    Ok(())
}

fn add_server(sim: &mut Sim<'_>, id: u64, host: &'static str, seed: u64) {
    let (disk, starts) = (Cell::new(Memory::new(u128::from(id))), Cell::new(0));
    sim.host(host, move || {
        // A restart keeps only what was synced.
        let storage = disk.replace(Memory::new(0)).crash();
        disk.set(storage.clone());
        let seed = (seed << 32) | (id << 16) | starts.replace(starts.get() + 1);
        async move {
            let endpoint = endpoint(id, seed).start(Turmoil, Listener::bind(host, 7000).await?)?;
            let mut config = Config::new(id).members(HOSTS.map(|(id, host)| (id, format!("{host}:7000"))));
            config.snapshot_on_thread = false;
            let links = Arc::new(TransportGroups::new(Arc::new(endpoint))?.links(config.group));
            let draws = Draws { boot: seed.into(), seed };
            let node = Node::start_with(config, storage, Counter::default(), links, draws).await?;
            let _server = node.serve()?;
            Err(Handle::stopped(&node).await.into())
        }
    });
}

async fn count(acknowledged: Rc<Cell<u64>>, is_done: Rc<Cell<bool>>, seed: u64) -> turmoil::Result {
    let transport = Arc::new(endpoint(100, seed).start_client(Turmoil)?);
    let client = Client::<Counter>::connect(transport, "db1:7000,db2:7000,db3:7000")?;
    while !is_done.get() {
        let total = client.propose(1u64).await?;
        assert_eq!(total, acknowledged.replace(total) + 1);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(client.query(()).await?, acknowledged.get());
    Ok(())
}

fn endpoint(id: u64, seed: u64) -> Builder {
    let mut config = EndpointConfig::default();
    config.seed = Some(seed);
    Endpoint::builder(1.into(), id.into()).config(config).boot(seed.into())
}

/// Runs until five more commands are acknowledged. A step fails when the simulation's time is up.
fn await_progress(sim: &mut Sim<'_>, acknowledged: &Cell<u64>) -> turmoil::Result {
    let goal = acknowledged.get() + 5;
    while acknowledged.get() < goal {
        sim.step()?;
    }
    Ok(())
}
