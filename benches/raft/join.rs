//! A new follower receives a large on-disk state over TCP.
//!
//! This process is the leader, and writes `STATE_MB` (default 4000) to the store of the `redb_store` example.
//! The follower is a child process with an empty directory. It needs about five times the state in free disk
//! space.

#[path = "../../crates/raft/examples/redb_store/store.rs"]
mod store;

use std::error::Error;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use quorate_benches::process;
use quorate_benches::{measure, runtime, selected, setting};
use quorate_net::Endpoint;
use quorate_raft::members::Change;
use quorate_raft::state_machine::OnDisk;
use quorate_raft::{Config, Log, Node};
use tempfile::TempDir;
use tokio::time::{Instant, timeout};

use self::store::Store;

pub(crate) const ROLE: &str = "follower";
const NAME: &str = "raft/join";

/// Runs only if the filter names it.
pub(crate) fn run() {
    if selected(NAME) && std::env::args().skip(1).any(|argument| argument.contains("join")) {
        let directory = TempDir::new().expect("a temporary directory");
        runtime().block_on(lead(directory.path())).expect("the follower joins");
    }
}

async fn lead(directory: &Path) -> Result<(), Box<dyn Error>> {
    let [own, follower] = process::free_addresses().map(|address| address.to_string());
    let node = start(Config::new(1).members([(1, &own)]), &own, &directory.join("1")).await?;
    let writes = stream::iter(0..values()).map(|key| node.propose((key.to_be_bytes().into(), value(key))));
    writes.buffer_unordered(64).try_for_each(async |_| Ok(())).await?;
    let status = node.status();
    assert!(status.first > 1, "STATE_MB is too small to need a snapshot");

    let mut command = quorate_benches::this_program(ROLE);
    command.args([&follower, &status.commit.to_string()]).arg(directory.join("2"));
    let (began, child) = (Instant::now(), command.stdout(Stdio::piped()).spawn()?);
    let added = node.change_members(Change::new().add_learner(2, follower)).await;
    let output = child.wait_with_output()?;
    added?;
    let peak_mib: f64 = String::from_utf8(output.stdout)?.trim().parse()?;
    let beyond_cache = |peak_mib| peak_mib - CACHE_MIB as f64;
    measure(&format!("{NAME}/state"), (values() * VALUE_BYTES) as f64 / 1e6, "MB");
    measure(&format!("{NAME}/time"), began.elapsed().as_secs_f64(), "s");
    measure(&format!("{NAME}/follower_memory_beyond_cache"), beyond_cache(peak_mib), "MiB");
    let leader_mib = quorate_benches::peak_mib(std::process::id());
    measure(&format!("{NAME}/leader_memory_beyond_cache"), beyond_cache(leader_mib), "MiB");
    node.shutdown().await;
    Ok(())
}

/// Runs the follower. The arguments are its address, the index to reach and its directory.
pub(crate) fn child() {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let index = arguments[1].parse().expect("an index");
    runtime().block_on(follow(&arguments[0], index, arguments[2].as_ref())).expect("it catches up");
    println!("{}", quorate_benches::peak_mib(std::process::id()));
}

async fn follow(address: &str, index: u64, directory: &Path) -> Result<(), Box<dyn Error>> {
    let node = start(Config::new(2), address, directory).await?;
    let patience = Duration::from_secs(60 + (values() * VALUE_BYTES / 5_000_000) as u64);
    timeout(patience, node.wait(|status| status.applied >= index)).await??;
    let holds = |store: &Store, key: usize| store.get(&key.to_be_bytes()).ok() == Some(Some(value(key)));
    let is_complete = node.local(move |store| (0..values()).step_by(97).all(|key| holds(store, key))).await?;
    assert!(is_complete, "the follower has the leader's values");
    Ok(())
}

async fn start(
    config: Config,
    address: &str,
    directory: &Path,
) -> Result<Node<OnDisk<Store>>, Box<dyn Error>> {
    let transport = Arc::new(Endpoint::builder(1.into(), config.node).bind(address).await?);
    let log = Log::open(directory.join("log"))?;
    let store = Store::open(directory.join("state.redb"), CACHE_MIB << 20)?;
    Ok(Node::start(config, log, OnDisk::new(store), transport).await?)
}

fn values() -> usize {
    setting("STATE_MB", 4000) * 1_000_000 / VALUE_BYTES
}

fn value(key: usize) -> Vec<u8> {
    vec![key as u8; VALUE_BYTES]
}

const VALUE_BYTES: usize = 16_000;
const CACHE_MIB: usize = 64;
