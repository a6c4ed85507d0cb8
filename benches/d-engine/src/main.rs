//! A d-engine node on RocksDB, or remote clients of three such nodes. The `kv` benchmark runs it.
//!
//! ```text
//! d-engine-peer ADDRESSES node ID
//! d-engine-peer ADDRESSES Fill|Put|Get CLIENTS KEYS MILLIS    prints the operations per second
//! ```
//!
//! `ADDRESSES` is separated by commas. The nodes listen on the first three.

#[path = "../../peer_load.rs"]
mod peer_load;

use std::time::Duration;

use d_engine::prelude::{Client, ClientApi, StandaloneEngine};

use self::peer_load::{Command, Error, Load, Role, Store};

fn main() -> Result<(), Error> {
    let command = Command::from_arguments()?;
    let addresses = &command.addresses[..3];
    match command.role {
        Role::Node(id) => tokio::runtime::Runtime::new()?.block_on(node(id, addresses)),
        Role::Clients(load) => peer_load::client_runtime()?.block_on(clients(load, addresses)),
    }
}

async fn node(id: u64, addresses: &[String]) -> Result<(), Error> {
    let mut members = String::new();
    for (member, address) in (1..).zip(addresses) {
        // Role 1 is a follower, and status 3 an active voter.
        members += &format!("{{ id = {member}, address = \"{address}\", role = 1, status = 3 }},");
    }
    let listen = &addresses[id as usize - 1];
    // The election, batching and snapshot settings are those of d-engine's own three-node example. The call
    // timeout is longer, so that no call fails while all processes share two cores.
    let config = format!(
        r#"
        [cluster]
        node_id = {id}
        listen_address = "{listen}"
        initial_cluster = [{members}]
        db_root_dir = "{id}/db"
        log_dir = "{id}/logs"
        [raft]
        general_raft_timeout_duration_in_ms = 3000
        election = {{ election_timeout_min = 1000, election_timeout_max = 2000 }}
        batching = {{ max_batch_size = 200 }}
        snapshot = {{ enable = false, snapshots_dir = "{id}/snapshots" }}
        "#
    );
    let path = format!("{id}.toml");
    std::fs::write(&path, config)?;
    let (_stop, stopped) = tokio::sync::watch::channel(());
    Ok(StandaloneEngine::run_with(&path, stopped).await?)
}

async fn clients(load: Load, addresses: &[String]) -> Result<(), Error> {
    let endpoints = addresses.iter().map(|address| format!("http://{address}")).collect();
    let builder = Client::builder(endpoints).cluster_ready_timeout(Duration::from_secs(30));
    load.run(builder.build().await?).await
}

impl Store for Client {
    async fn write(&self, key: u64, value: Vec<u8>) -> Result<(), Error> {
        Ok(self.put(key.to_be_bytes(), value).await?)
    }

    async fn contains(&self, key: u64) -> Result<bool, Error> {
        Ok(self.get_linearizable(key.to_be_bytes()).await?.is_some())
    }
}
