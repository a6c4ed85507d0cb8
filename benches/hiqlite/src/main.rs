//! A hiqlite node with a synced log, or remote clients of three such nodes. The `kv` benchmark runs it.
//!
//! ```text
//! hiqlite-peer ADDRESSES node ID
//! hiqlite-peer ADDRESSES Fill|Put|Get CLIENTS KEYS MILLIS    prints the operations per second
//! ```
//!
//! `ADDRESSES` has three for Raft and three for clients, separated by commas.

#[path = "../../peer_load.rs"]
mod peer_load;

use std::time::Duration;

use hiqlite::{Client, LogSync, Node, NodeConfig, Param};

use self::peer_load::{Command, Error, Load, Operation, Role, Store};

fn main() -> Result<(), Error> {
    let command = Command::from_arguments()?;
    let (raft, api) = command.addresses.split_at(3);
    match command.role {
        Role::Node(id) => tokio::runtime::Runtime::new()?.block_on(node(id, raft, api)),
        Role::Clients(load) => peer_load::client_runtime()?.block_on(clients(load, api)),
    }
}

async fn node(id: u64, raft: &[String], api: &[String]) -> Result<(), Error> {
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

async fn clients(load: Load, api: &[String]) -> Result<(), Error> {
    if load.operation == Operation::Fill {
        // The other two nodes join the first one.
        tokio::time::sleep(Duration::from_secs(10)).await;
    }
    let client = Client::remote(api.to_vec(), false, false, SECRET.to_owned(), false, None).await?;
    client.execute("CREATE TABLE IF NOT EXISTS kv (key INTEGER PRIMARY KEY, value BLOB)", Vec::new()).await?;
    load.run(client).await
}

impl Store for Client {
    async fn write(&self, key: u64, value: Vec<u8>) -> Result<(), Error> {
        let row = vec![Param::from(key as i64), Param::from(value)];
        self.execute("REPLACE INTO kv VALUES ($1, $2)", row).await?;
        Ok(())
    }

    async fn contains(&self, key: u64) -> Result<bool, Error> {
        let key = Param::from(key as i64);
        let rows = self.query_consistent("SELECT value FROM kv WHERE key = $1", vec![key]).await?;
        Ok(rows.len() == 1)
    }
}

const SECRET: &str = "the secret of a benchmark";
