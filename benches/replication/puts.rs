//! Last-writer-wins puts at a quorum of three replicas, without and with contention. A put that meets a later
//! timestamp needs a second round, so the two rows show what that costs.

use bytes::Bytes;
use quorate_benches::{measure_throughput, selected, setting};
use quorate_core::Rng;
use quorate_quorum::Store;
use quorate_quorum::config::AskFirst;
use tokio::runtime::Runtime;

use crate::cluster::{self, LATEST};

const TURNS: usize = 5;
const OPERATIONS: usize = 100_000;
const WRITERS: usize = 256;
const VALUE: usize = 100;

/// Chooses a writer's next key.
type Keys = fn(usize, &mut Rng) -> usize;

fn own_keys(writer: usize, rng: &mut Rng) -> usize {
    writer + WRITERS * rng.index(40)
}

fn four_shared_keys(_writer: usize, rng: &mut Rng) -> usize {
    rng.index(4)
}

pub(crate) fn rows(runtime: &Runtime) {
    let operations = setting("QUORATE_OPERATIONS", OPERATIONS).next_multiple_of(WRITERS);
    let workloads: [(&str, Keys); 2] = [("uncontended", own_keys), ("contended", four_shared_keys)];
    for network in ["memory", "tcp"] {
        for (workload, keys) in workloads {
            let name = format!("replication/puts/{network}/{workload}/writers={WRITERS}");
            if !selected(&name) {
                continue;
            }
            let stores = match network {
                "memory" => runtime.block_on(cluster::in_memory(AskFirst::Everyone)),
                _ => runtime.block_on(cluster::over_tcp(AskFirst::Everyone)),
            };
            measure_throughput(&name, TURNS, operations, || runtime.block_on(run(&stores, keys, operations)));
        }
    }
}

async fn run(stores: &[Store], keys: Keys, operations: usize) {
    let mut tasks = Vec::new();
    for writer in 0..WRITERS {
        let keyspace = stores[writer % stores.len()].last_writer(LATEST).expect("the keyspace is configured");
        tasks.push(tokio::spawn(async move {
            let mut rng = Rng::from_seed(writer as u64);
            let value = Bytes::from(vec![7; VALUE]);
            for _ in 0..operations / WRITERS {
                let key = Bytes::from(format!("key-{:08}", keys(writer, &mut rng)));
                keyspace.put(key, value.clone()).await.expect("no put fails");
            }
        }));
    }
    for task in tasks {
        task.await.expect("no put fails");
    }
}
