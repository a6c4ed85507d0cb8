//! Operations at a quorum of three owners, half of them reads: how many a second on two threads, and what CPU
//! one takes on all three nodes and the client together.
//!
//! The storage is in memory, so what is measured is the protocol, its encoding, the transport and the driver.
//! A causal write here is a read and then a write in the place of what was read, or siblings would pile up.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use quorate_benches::{measure_throughput, selected, setting};
use quorate_core::Rng;
use quorate_quorum::Store;
use quorate_quorum::config::{AskFirst, Hedge};
use quorate_quorum::error::{KeyspaceError, StoreError};
use tokio::runtime::Runtime;

use crate::cluster::{self, CAUSAL, CONSENSUS, LATEST, REGISTERS};

const TURNS: usize = 5;
const OPERATIONS: usize = 100_000;
const IN_FLIGHT: usize = 256;
const KEYS: usize = 10_000;
const VALUE: usize = 100;

type Done = Pin<Box<dyn Future<Output = Result<(), StoreError>> + Send>>;
/// Writes a key, or reads it if there is no value.
type Operate = Arc<dyn Fn(Bytes, Option<Bytes>) -> Done + Send + Sync>;

pub(crate) fn rows(runtime: &Runtime) {
    let operations = setting("QUORATE_OPERATIONS", OPERATIONS).next_multiple_of(IN_FLIGHT);
    for network in ["memory", "tcp"] {
        // Reads that ask two owners and a third when one is late cost least; to ask all three at once is the
        // default.
        for (asked, ask) in [("two", AskFirst::Enough { hedge: Hedge::LIVE }), ("all", AskFirst::Everyone)] {
            let wanted = ["last-writer", "causal", "register", "consensus"].map(|mode| {
                (mode, format!("replication/{network}/{mode}/reads-ask={asked}/inflight={IN_FLIGHT}"))
            });
            if !wanted.iter().any(|(_, name)| selected(name)) {
                continue;
            }
            let stores = match network {
                "memory" => runtime.block_on(cluster::in_memory(ask)),
                _ => runtime.block_on(cluster::over_tcp(ask)),
            };
            for (mode, name) in wanted.into_iter().filter(|(_, name)| selected(name)) {
                let nodes: Result<Vec<_>, _> = stores.iter().map(|store| operation(store, mode)).collect();
                let nodes = nodes.expect("the keyspaces are configured");
                measure_throughput(&name, TURNS, operations, || runtime.block_on(run(&nodes, operations)));
            }
        }
    }
}

async fn run(nodes: &[Operate], operations: usize) {
    let tasks: Vec<_> = (0..IN_FLIGHT)
        .map(|client| {
            let operate = nodes[client % nodes.len()].clone();
            tokio::spawn(async move {
                let mut rng = Rng::from_seed(client as u64);
                let value = Bytes::from(vec![7; VALUE]);
                for turn in 0..operations / IN_FLIGHT {
                    let key = Bytes::from(format!("key-{:08}", rng.index(KEYS)));
                    let value = (turn % 2 == 0).then(|| value.clone());
                    operate(key, value).await.expect("no operation fails");
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.expect("no operation fails");
    }
}

fn operation(store: &Store, mode: &str) -> Result<Operate, KeyspaceError> {
    Ok(match mode {
        "last-writer" => {
            let keys = store.last_writer(LATEST)?;
            operate(move |key, value| {
                let keys = keys.clone();
                async move {
                    match value {
                        Some(value) => keys.put(key, value).await,
                        None => keys.get(key).await.map(drop),
                    }
                }
            })
        }
        "causal" => {
            let keys = store.causal(CAUSAL)?;
            operate(move |key, value| {
                let keys = keys.clone();
                async move {
                    let read = keys.get(key.clone()).await?;
                    match value {
                        Some(value) => keys.put(key, value, &read.context).await.map(drop),
                        None => Ok(()),
                    }
                }
            })
        }
        "register" => {
            let keys = store.register(REGISTERS)?;
            operate(move |key, value| {
                let keys = keys.clone();
                async move {
                    match value {
                        Some(value) => keys.write(key, value).await,
                        None => keys.read(key).await.map(drop),
                    }
                }
            })
        }
        _ => {
            let keys = store.consensus(CONSENSUS)?;
            operate(move |key, value| {
                let keys = keys.clone();
                async move {
                    match value {
                        Some(value) => keys.set(key, value).await,
                        None => keys.get(key).await.map(drop),
                    }
                }
            })
        }
    })
}

fn operate<F>(run: impl Fn(Bytes, Option<Bytes>) -> F + Send + Sync + 'static) -> Operate
where
    F: Future<Output = Result<(), StoreError>> + Send + 'static,
{
    Arc::new(move |key, value| Box::pin(run(key, value)))
}
