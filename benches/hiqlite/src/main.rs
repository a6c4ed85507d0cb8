//! A hiqlite node with a synced log, or remote clients of three such nodes. The `kv` benchmark runs it.
//!
//! ```text
//! hiqlite-peer ADDRESSES node ID
//! hiqlite-peer ADDRESSES Fill|Put|Get CLIENTS KEYS MILLIS    prints the operations per second
//! ```
//!
//! `ADDRESSES` has three for Raft and three for clients, separated by commas.

use std::error::Error;
use std::time::Duration;

use hiqlite::{Client, LogSync, Node, NodeConfig, Param};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [addresses, role, numbers @ ..] = &arguments[..] else { return Err("too few arguments".into()) };
    let addresses = Vec::from_iter(addresses.split(',').map(str::to_owned));
    let (raft, api) = addresses.split_at(3);
    match numbers.iter().map(|number| number.parse()).collect::<Result<Vec<u64>, _>>()?[..] {
        [id] => tokio::runtime::Runtime::new()?.block_on(node(id, raft, api)),
        [clients, keys, millis] => {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(load(api, role, clients, keys, Duration::from_millis(millis)))
        }
        _ => Err("wrong number of arguments".into()),
    }
}

async fn node(id: u64, raft: &[String], api: &[String]) -> Result<(), Box<dyn Error>> {
    let node = |((id, raft), api): ((u64, &String), &String)| Node {
        id,
        addr_raft: raft.clone(),
        addr_api: api.clone(),
    };
    let config = NodeConfig {
        node_id: id,
        nodes: (1..).zip(raft).zip(api).map(node).collect(),
        listen_addr_api: "127.0.0.1".into(),
        listen_addr_raft: "127.0.0.1".into(),
        data_dir: id.to_string().into(),
        // By default it acknowledges a write before the sync.
        wal_sync: LogSync::Immediate,
        secret_raft: SECRET.to_owned(),
        secret_api: SECRET.to_owned(),
        ..NodeConfig::default()
    };
    let _node = hiqlite::start_node(config).await?;
    std::future::pending().await
}

async fn load(
    api: &[String],
    role: &str,
    clients: u64,
    keys: u64,
    time: Duration,
) -> Result<(), Box<dyn Error>> {
    let (is_fill, is_get) = (role == "Fill", role == "Get");
    if is_fill {
        // The other two nodes join the first one.
        sleep(Duration::from_secs(10)).await;
    }
    let client = Client::remote(api.to_vec(), false, false, SECRET.to_owned(), false, None).await?;
    client.execute("CREATE TABLE IF NOT EXISTS kv (key INTEGER PRIMARY KEY, value BLOB)", Vec::new()).await?;
    let start = Instant::now();
    let tasks = (0..clients).map(|first| {
        let client = client.clone();
        async move {
            let mut count = 0;
            for number in (first..).step_by(clients as usize) {
                if if is_fill { number >= keys } else { start.elapsed() >= time } {
                    break;
                }
                // A prime, so that the keys are scattered and each one is reached.
                let key = Param::from((number * 7919 % keys) as i64);
                if is_get {
                    let rows =
                        client.query_consistent("SELECT value FROM kv WHERE key = $1", vec![key]).await?;
                    assert_eq!(rows.len(), 1);
                } else {
                    let value = Param::from(random_value(number));
                    client.execute("REPLACE INTO kv VALUES ($1, $2)", vec![key, value]).await?;
                }
                count += 1;
            }
            Ok::<u32, hiqlite::Error>(count)
        }
    });
    let count = JoinSet::from_iter(tasks).join_all().await.into_iter().sum::<Result<u32, _>>()?;
    println!("{}", f64::from(count) / start.elapsed().as_secs_f64());
    Ok(())
}

/// 256 bytes from a xorshift generator.
fn random_value(seed: u64) -> Vec<u8> {
    let next = |state: &u64| {
        let state = state ^ state << 13;
        let state = state ^ state >> 7;
        Some(state ^ state << 17)
    };
    std::iter::successors(Some(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1), next)
        .take(32)
        .flat_map(u64::to_le_bytes)
        .collect()
}

const SECRET: &str = "the secret of a benchmark";
