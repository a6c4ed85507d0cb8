//! Replication throughput beside release 0.1.0.
//!
//! The program runs three nodes of each version in turn, on one thread and an in-memory network, and prints
//! the median wall time per operation. An argument selects the rows that contain it.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use quorate_core::Rng;
use quorate_transport::MemoryNetwork;

/// Performs a client's nth operation on a key.
type Operate = Arc<dyn Fn(usize, Bytes) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

fn operate<H: Clone + Send + Sync + 'static, F: Future<Output = ()> + Send + 'static>(
    handle: H,
    run: fn(H, usize, Bytes) -> F,
) -> Operate {
    Arc::new(move |turn, key| Box::pin(run(handle.clone(), turn, key)))
}

/// Defines a function that starts a cluster of one version and returns an operation for each node.
macro_rules! cluster {
    ($name:ident, $version:ident) => {
        async fn $name(mode: &str, directory: Option<&std::path::Path>) -> Vec<Operate> {
            use $version::*;
            let (network, nodes, mut all) = (MemoryNetwork::new(1.into()), [1_u64, 2, 3], Vec::new());
            for node in nodes {
                let transport = Arc::new(network.join(node.into()));
                macro_rules! start {
                    ($type:ty, $config:expr) => {
                        match directory
                            .map(|directory| directory.join(format!("{}-{node}", stringify!($name))))
                        {
                            Some(file) => {
                                <$type>::start(transport, Redb::open(file).expect("writable"), $config).await
                            }
                            None => {
                                <$type>::start(transport, MemoryStorage::drawn().expect("random"), $config)
                                    .await
                            }
                        }
                        .expect("a valid configuration")
                    };
                }
                if mode == "single-leader" {
                    let config = single_leader::Config::new(node, nodes).founded_by(1);
                    let replica = start!(single_leader::Replica, config);
                    let leader = all.first().cloned().unwrap_or_else(|| {
                        operate(replica.clone(), |leader, _, key| async move {
                            leader.put(key, VALUE).await.map(drop).expect(UP)
                        })
                    });
                    all.push(operate((leader, replica), |(leader, _), turn, key| leader(turn, key)));
                } else if mode == "multi-leader" {
                    let peers = nodes.into_iter().filter(|peer| *peer != node);
                    let site = start!(
                        multi_leader::Site,
                        peers.fold(multi_leader::Config::new(node), |config, peer| config.link(peer))
                    );
                    all.push(operate(site, |site, _, key| async move {
                        site.put(key, VALUE).await.map(drop).expect(UP)
                    }));
                } else {
                    let view = View::new(3, nodes.map(|node| Member::new(node.into())));
                    let (id, keyspace) = (
                        KeyspaceId::new(1),
                        if mode == "causal" { Keyspace::CAUSAL } else { Keyspace::LAST_WRITER },
                    );
                    let store = start!(
                        Store,
                        Config {
                            start: Start::Found,
                            ..Config::new(node.into(), view).keyspace(id, keyspace)
                        }
                    );
                    // Half of the operations write.
                    all.push(match (store.causal(id), store.last_writer(id)) {
                        (Ok(keys), _) => operate(keys, |keys, turn, key| async move {
                            let read = keys.get(key.clone()).await.expect(UP);
                            if turn % 2 == 0 {
                                keys.put(key, VALUE, &read.context).await.expect(UP);
                            }
                        }),
                        (_, keys) => operate(keys.expect("configured"), |keys, turn, key| async move {
                            if turn % 2 == 0 {
                                keys.put(key, VALUE).await
                            } else {
                                keys.get(key).await.map(drop)
                            }
                            .expect(UP)
                        }),
                    });
                }
            }
            all
        }
    };
}

cluster!(ours, current);
cluster!(peer, v0_1_0);

/// Microseconds per operation.
#[expect(clippy::disallowed_methods, reason = "a benchmark measures real time")]
async fn measure(nodes: &[Operate], clients: usize, operations: usize, seed: usize) -> f64 {
    let (started, mut tasks) = (Instant::now(), tokio::task::JoinSet::new());
    for client in 0..clients {
        let (operate, mut rng) =
            (nodes[client % nodes.len()].clone(), Rng::from_seed((seed * clients + client) as u64));
        tasks.spawn(async move {
            for turn in 0..operations / clients {
                operate(turn, format!("key-{:08}", rng.index(10_000)).into()).await;
            }
        });
    }
    tasks.join_all().await;
    started.elapsed().as_secs_f64() * 1e6 / (operations / clients * clients) as f64
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let only = std::env::args().nth(1).unwrap_or_default();
    for mode in ["last-writer", "causal", "single-leader", "multi-leader"] {
        for (storage, clients, operations) in
            [("memory", 1, 4_000), ("memory", 256, 15_000), ("redb", 256, 4_000)]
        {
            let name = format!("replication/{mode}/{storage}/clients={clients}");
            if !name.contains(&only) {
                continue;
            }
            let temporary = tempfile::tempdir().expect("a temporary directory");
            let directory = (storage == "redb").then(|| temporary.path());
            let clusters = [ours(mode, directory).await, peer(mode, directory).await];
            let mut times = [Vec::new(), Vec::new()];
            for turn in 0..TURNS {
                for (cluster, times) in clusters.iter().zip(&mut times) {
                    times.push(measure(cluster, clients, operations, turn).await);
                }
            }
            // Neighbouring turns see the same load from other programs.
            let ratios = times[0].iter().zip(&times[1]).map(|(ours, peer)| peer / ours).collect();
            let ([ours, peer], ratio) = (times.map(median), median(ratios));
            println!(
                "versus {name} ours={ours:.2} peer={peer:.2} peer_name=quorate-0.1.0 unit=us/op ratio={ratio:.2}"
            );
        }
    }
}

const TURNS: usize = 25;
const VALUE: &[u8] = &[7; 100];
const UP: &str = "all nodes are up";
