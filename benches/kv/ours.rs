//! Three members in child processes, with default settings but that they allow administration.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt};
use quorate_benches::process::{self, Process};
use quorate_benches::this_program;
use quorate_kv::{Config, Handle, Kv, Log, Member, ServerConfig, Store};
use quorate_net::Endpoint;
use tempfile::TempDir;

use crate::load::{Client, Watcher};

pub(crate) struct KvProcesses {
    seed: String,
    storage: Storage,
    members: Vec<Process>,
    directory: TempDir,
}

/// The members' store. Their logs are on disk in both cases.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Storage {
    Redb,
    Memory,
}

/// When a member first scrubs its log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scrub {
    Default,
    AtOnce,
    Off,
}

impl KvProcesses {
    pub(crate) fn start() -> Self {
        Self::start_on(Storage::Redb)
    }

    pub(crate) fn start_on(storage: Storage) -> Self {
        let directory = TempDir::new().expect("a temporary directory");
        let seed = process::free_addresses::<3>().map(|address| address.to_string()).join(",");
        let mut cluster = Self { members: Vec::new(), seed, storage, directory };
        cluster.restart(Scrub::Default);
        cluster
    }

    pub(crate) fn restart(&mut self, scrub: Scrub) {
        self.members.clear();
        self.members = (0..3).map(|at| self.start_member(at, scrub)).collect();
    }

    /// Kills the member at an index, and starts it on its data after `downtime`.
    pub(crate) async fn restart_one(&mut self, at: usize, downtime: Duration) {
        drop(self.members.remove(at));
        tokio::time::sleep(downtime).await;
        self.members.insert(at, self.start_member(at, Scrub::Default));
    }

    fn start_member(&self, at: usize, scrub: Scrub) -> Process {
        let mut command = this_program(&format!("{} {}", at + 1, self.seed));
        command.env("SCRUB", format!("{scrub:?}")).env("STORAGE", format!("{:?}", self.storage));
        Process::start(command.current_dir(&self.directory))
    }

    pub(crate) fn pids(&self) -> [u32; 3] {
        std::array::from_fn(|at| self.members[at].id())
    }

    /// A client with a connection of its own.
    pub(crate) fn connect(&self) -> Kv {
        Kv::connect(Arc::new(Endpoint::client(1.into()).expect("an endpoint")), &self.seed)
            .expect("a valid seed")
    }
}

/// Runs a child process. Its role is its ID and the members' addresses.
pub(crate) fn member(role: &str) {
    let (id, addresses) = role.split_once(' ').expect("the role has two parts");
    let (id, addresses) = (id.parse().expect("an ID"), Vec::from_iter(addresses.split(',')));
    let storage =
        if std::env::var("STORAGE").as_deref() == Ok("Memory") { Storage::Memory } else { Storage::Redb };
    quorate_benches::runtime().block_on(async {
        let member =
            start(id, &addresses, Path::new(&id.to_string()), storage).await.expect("the member starts");
        panic!("{}", member.stopped().await);
    });
}

pub(crate) async fn start(
    id: u64,
    addresses: &[&str],
    directory: &Path,
    storage: Storage,
) -> Result<Member, Box<dyn std::error::Error>> {
    let transport = Arc::new(Endpoint::builder(1.into(), id.into()).bind(addresses[id as usize - 1]).await?);
    let log = Log::open(directory.join("log"))?;
    let store = match storage {
        Storage::Redb => Store::open(directory.join("store.redb"), CACHE_BYTES)?,
        Storage::Memory => Store::in_memory(),
    };
    let mut config = Config::new(id).members((1u64..).zip(addresses));
    match std::env::var("SCRUB").as_deref() {
        Ok("AtOnce") => config.scrub_interval = Some(Duration::from_secs(1)),
        Ok("Off") => config.scrub_interval = None,
        _ => {}
    }
    // `kv/failover` asks the members which of them leads.
    let mut server = ServerConfig::default();
    server.admin = true;
    Ok(Member::start_with(config, log, transport, store, server).await?)
}

impl Client for Kv {
    async fn put(&mut self, key: &[u8], value: &[u8]) {
        Kv::put(self, key, value).await.expect("the write commits");
    }

    async fn get(&mut self, key: &[u8]) -> usize {
        Kv::get(self, key).await.expect("the read succeeds").map_or(0, |entry| entry.value.len())
    }
}

impl Watcher for Kv {
    async fn watch(&mut self, key: &[u8], count: usize) -> Vec<BoxStream<'static, Vec<u8>>> {
        let mut streams = Vec::new();
        for _ in 0..count {
            let watch = Kv::watch(self, key).await.expect("the watch starts");
            let changes = watch.flat_map(|changes| stream::iter(changes.expect("the watch continues")));
            streams.push(changes.map(|change| change.entry.expect("it is a put").value.into()).boxed());
        }
        streams
    }
}

pub(crate) const CACHE_BYTES: usize = 256 << 20;
