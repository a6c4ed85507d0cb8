//! Three nodes under load, and the steps that upgrade them.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_test_support::port::Port;
use tempfile::TempDir;
use tokio::time::Instant;

use crate::load::Load;
use crate::process::{Process, Release};
use crate::protocol::{Network, Request, Role, Settings};

/// A restart of one node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Step {
    pub(crate) name: &'static str,
    /// The node's position, from 0 to 2.
    pub(crate) node: usize,
    pub(crate) end: End,
    /// What the node runs afterwards.
    pub(crate) release: Release,
}

/// How a node's process ends.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum End {
    Stop,
    Kill,
    /// The process is killed, and its directory is deleted.
    LoseDisk,
}

/// All nodes start on the last release. Each release gets a new disk while both other nodes run the other
/// release, so each must lead, follow and send its state to the other.
pub(crate) const STEPS: [Step; 7] = [
    Step { name: "a canary", node: 0, end: End::Stop, release: Release::Current },
    Step { name: "the canary's crash and rollback", node: 0, end: End::Kill, release: Release::Last },
    Step { name: "a new disk among old nodes", node: 1, end: End::LoseDisk, release: Release::Current },
    Step { name: "a second upgraded node", node: 0, end: End::Stop, release: Release::Current },
    Step { name: "a new disk among upgraded nodes", node: 2, end: End::LoseDisk, release: Release::Last },
    Step { name: "the full upgrade", node: 2, end: End::Stop, release: Release::Current },
    Step { name: "a rollback after the full upgrade", node: 1, end: End::Stop, release: Release::Last },
];

pub(crate) struct Group {
    pub(crate) nodes: Vec<Arc<Process>>,
    /// What each node's next process gets.
    pub(crate) settings: Vec<Settings>,
    pub(crate) load: Load,
    ports: Vec<Port>,
    started: Instant,
    folder: TempDir,
}

impl Group {
    /// Starts three nodes of the last release.
    pub(crate) async fn start(role: Role, network: Network) -> Self {
        // A channel carries all services' messages alike, so a few workloads are enough there.
        let is_selected: fn(&str) -> bool = match (role, network) {
            (Role::ClusterNode, Network::Channel) => {
                |name| ["kv/watch", "sharded", "leaderless/causal"].contains(&name)
            }
            _ => |_| true,
        };
        let mut group = Self {
            nodes: Vec::new(),
            settings: Vec::new(),
            load: Load::new(is_selected),
            ports: (0..3).map(|_| Port::reserve()).collect(),
            started: Instant::now(),
            folder: TempDir::with_prefix("quorate-upgrade-").unwrap(),
        };
        let addresses: Vec<String> = group.ports.iter().map(|port| port.address.to_string()).collect();
        for (id, address) in (1..).zip(&addresses) {
            let mut settings = Settings {
                role,
                network,
                id: (role != Role::ClusterNode).then_some(id),
                address: address.clone(),
                nodes: addresses.clone(),
                directory: group.folder().join(format!("node-{id}")),
                is_bootstrap: true,
                damaged_key: None,
            };
            group.nodes.push(group.spawn(&format!("node-{id}"), Release::Last, &settings));
            settings.is_bootstrap = false;
            group.settings.push(settings);
        }
        for node in &group.nodes {
            group.load.add(node).await;
        }
        group
    }

    /// Adds a remote client of a `Cluster` to the load.
    pub(crate) async fn add_client(&mut self, release: Release) {
        let port = Port::reserve();
        let id = self.ports.len() as u64 + 1;
        let settings = Settings {
            role: Role::ClusterClient,
            id: Some(id),
            address: port.address.to_string(),
            ..self.settings[0].clone()
        };
        self.ports.push(port);
        let client = self.spawn(&format!("client-{id}"), release, &settings);
        self.load.add(&client).await;
    }

    fn spawn(&self, name: &str, release: Release, settings: &Settings) -> Arc<Process> {
        let path = self.folder().join(format!("{name}.log"));
        Process::spawn(name, release, settings, File::options().create(true).append(true).open(path).unwrap())
    }

    /// The first half of a step.
    pub(crate) async fn end(&self, step: Step) {
        println!("{:.1?}: {}", self.started.elapsed(), step.name);
        let node = &self.nodes[step.node];
        self.load.remove(node);
        match step.end {
            End::Stop => node.stop().await,
            End::Kill => node.kill().await,
            End::LoseDisk => {
                node.kill().await;
                let directory = &self.settings[step.node].directory;
                if directory.exists() {
                    fs::remove_dir_all(directory).unwrap();
                }
            }
        }
    }

    /// The second half of a step.
    pub(crate) async fn restart(&mut self, step: Step) {
        let name = format!("node-{}", step.node + 1);
        self.nodes[step.node] = self.spawn(&name, step.release, &self.settings[step.node]);
        self.load.add(&self.nodes[step.node]).await;
    }

    /// The nodes that a step leaves running.
    pub(crate) fn others(&self, step: Step) -> [Arc<Process>; 2] {
        [1, 2].map(|distance| Arc::clone(&self.nodes[(step.node + distance) % 3]))
    }

    pub(crate) async fn until_healthy(&self) {
        for node in &self.nodes {
            node.insist::<()>(Request::Health).await;
        }
    }

    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    fn logs(&self) -> Vec<PathBuf> {
        let paths = fs::read_dir(self.folder()).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "log")).collect()
    }

    /// Reads all keys back, and checks that no task of any process has panicked.
    pub(crate) async fn finish(self) {
        let _paused = self.load.pause().await;
        self.load.audit().await;
        for path in self.logs() {
            assert!(!fs::read_to_string(&path).unwrap().contains("panicked at"), "{path:?} has a panic");
        }
        println!("{:.1?}: done", self.started.elapsed());
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for path in self.logs() {
            let log = fs::read_to_string(&path).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            println!(
                "the end of {}:\n{}",
                path.display(),
                lines[lines.len().saturating_sub(20)..].join("\n")
            );
        }
        self.folder.disable_cleanup(true);
    }
}
