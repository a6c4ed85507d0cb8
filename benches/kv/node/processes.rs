//! Three processes of the README's node: a `Cluster` with TLS, one store and default settings.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use quorate::cluster::{self, Config};
use quorate::replication::quorum::keyspace::LastWriter;
use quorate_benches::process::{self, Process};
use quorate_benches::this_program;
use quorate_kv::{Kv, Member};
use tempfile::TempDir;

use super::services::{self, KEYSPACE, Service};
use crate::failover::{Cluster, DOWNTIME};

pub(crate) struct Nodes {
    service: Service,
    addresses: [String; 3],
    /// `None` for a node that runs in this process.
    processes: [Option<Process>; 3],
    directory: TempDir,
}

impl Nodes {
    pub(crate) fn unstarted(service: Service) -> Self {
        let addresses = process::free_addresses::<3>().map(|address| address.to_string());
        Self {
            service,
            addresses,
            processes: [None, None, None],
            directory: TempDir::new().expect("a temporary directory"),
        }
    }

    pub(crate) fn start_service(service: Service) -> Self {
        let mut nodes = Self::unstarted(service);
        (0..3).for_each(|node| nodes.spawn(node));
        nodes
    }

    /// A remote handle to the keyspace of [`Service::Leaderless`].
    pub(crate) fn last_writer(&self) -> LastWriter {
        self.client().quorum().expect("a valid seed").last_writer(KEYSPACE)
    }

    pub(crate) fn client(&self) -> cluster::Client {
        cluster::Client::new(NAME, self.addresses.join(","), SECRET).expect("valid settings")
    }

    /// The `quorate-admin` program, with the settings of this cluster.
    pub(crate) fn admin(&self) -> Command {
        let mut command = this_program(ADMIN_ROLE);
        command.env("QUORATE_CLUSTER_NAME", NAME).env("QUORATE_SECRET", SECRET);
        command.env("QUORATE_SEED_ADDRESS", self.addresses.join(",")).current_dir(&self.directory);
        command
    }

    pub(crate) fn address(&self, node: usize) -> &str {
        &self.addresses[node]
    }

    pub(crate) fn directory_of(&self, node: usize) -> PathBuf {
        self.directory.path().join(node.to_string())
    }

    /// Waits until `Cluster::ready` has returned in each child process.
    pub(crate) async fn ready(&self) {
        let children = (0..3).filter(|node| self.processes[*node].is_some());
        let wait = async {
            for node in children {
                while !self.directory.path().join(ready_file(node)).exists() {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            }
        };
        let waited = tokio::time::timeout(Duration::from_secs(300), wait).await;
        waited.expect("the nodes become ready");
    }

    /// Runs node 0 in this process, on the current runtime. The caller starts the service on it.
    pub(crate) async fn embedded_service(service: Service) -> (Self, cluster::Cluster) {
        let mut nodes = Self::unstarted(service);
        nodes.spawn(1);
        nodes.spawn(2);
        let cluster = start(0, &nodes.addresses.join(","), nodes.directory.path()).await;
        (nodes, cluster)
    }

    /// Runs node 0 of [`Service::Kv`] in this process, and makes it the leader.
    pub(crate) async fn embedded() -> (Self, cluster::Cluster, Member) {
        let (nodes, cluster) = Self::embedded_service(Service::Kv).await;
        let member = cluster.kv("kv").await.expect("the store starts");
        crate::failover::healthy_leader(&nodes).await;
        member.node().transfer_leadership(member.node().id()).await.expect("the node takes over");
        (nodes, cluster, member)
    }

    /// The disk space of those files of a node whose names end with `suffix`.
    pub(crate) fn disk_mib(&self, node: usize, suffix: &str) -> f64 {
        disk_mib(&self.directory_of(node), suffix)
    }

    /// Sends SIGKILL to all nodes, and starts them again at once.
    pub(crate) fn restart_all(&mut self) {
        self.processes = [None, None, None];
        for node in 0..3 {
            self.spawn(node);
        }
    }

    /// Sends SIGKILL to a node, and deletes its data.
    pub(crate) fn erase(&mut self, node: usize) {
        self.processes[node] = None;
        std::fs::remove_dir_all(self.directory_of(node)).expect("the node has a directory");
    }

    pub(crate) fn spawn(&mut self, node: usize) {
        // Only an earlier process of this node has left the file.
        let _ = std::fs::remove_file(self.directory.path().join(ready_file(node)));
        let mut command =
            this_program(&format!("{ROLE} {:?} {node} {}", self.service, self.addresses.join(",")));
        self.processes[node] = Some(Process::start(command.current_dir(&self.directory)));
    }
}

impl Cluster for Nodes {
    type Client = Kv;

    fn start() -> Self {
        Self::start_service(Service::Kv)
    }

    fn connect(&self, _: usize) -> Kv {
        self.client().kv("kv").expect("a valid name")
    }

    async fn leader(&self) -> Option<usize> {
        let members = self.connect(0).admin().health().await.ok()?;
        let leader = members.iter().find(|it| it.is_leader)?;
        let is_healthy =
            members.len() == 3 && members.iter().all(|it| it.problem.is_none() && it.term == leader.term);
        let position = self.addresses.iter().position(|address| leader.member.address.ends_with(address))?;
        is_healthy.then_some(position)
    }

    async fn kill_and_restart(&mut self, node: usize) {
        self.processes[node] = None;
        tokio::time::sleep(DOWNTIME).await;
        self.spawn(node);
    }

    fn pids(&self) -> [u32; 3] {
        self.processes.each_ref().map(|process| process.as_ref().map_or_else(std::process::id, Process::id))
    }
}

/// Runs a child process. Its role is [`ROLE`], its service, its number and the seed.
pub(crate) fn serve(role: &str) {
    let [_, service, node, seed] = Vec::from_iter(role.split(' '))[..] else {
        panic!("the role has four parts")
    };
    quorate_benches::runtime().block_on(async {
        let node = node.parse().expect("a number");
        let cluster = start(node, seed, Path::new(".")).await;
        services::start(&cluster, service).await.expect("the service starts");
        cluster.ready().await.expect("the node runs");
        std::fs::write(ready_file(node), "").expect("the directory is writable");
        cluster.run().await.expect("the node runs");
    });
}

fn ready_file(node: usize) -> String {
    format!("{node}.ready")
}

async fn start(node: usize, seed: &str, directory: &Path) -> cluster::Cluster {
    let mut config = Config::new(NAME, directory.join(node.to_string()), seed, SECRET);
    config.listen = seed.split(',').nth(node).expect("there are three nodes").to_owned();
    config.may_bootstrap = true;
    cluster::Cluster::start(config).await.expect("the node starts")
}

/// It counts the allocated blocks, because redb grows its file sparsely.
pub(crate) fn disk_mib(directory: &Path, suffix: &str) -> f64 {
    file_bytes(directory, suffix) as f64 / f64::from(1 << 20)
}

fn file_bytes(directory: &Path, suffix: &str) -> u64 {
    let mut total = 0;
    for entry in std::fs::read_dir(directory).expect("a node's directory").flatten() {
        // The node may have just deleted the file.
        let Ok(metadata) = entry.metadata() else { continue };
        if metadata.is_dir() {
            total += file_bytes(&entry.path(), suffix);
        } else if entry.file_name().to_string_lossy().ends_with(suffix) {
            total += metadata.blocks() * 512;
        }
    }
    total
}

pub(crate) const ROLE: &str = "node";
pub(crate) const ADMIN_ROLE: &str = "admin";
const NAME: &str = "benchmark";
/// The nodes listen only on loopback.
const SECRET: &str = "000102030405060708090a0b0c0d0e0f";
