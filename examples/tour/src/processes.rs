//! Starts and kills the nodes' processes, as systemd or Kubernetes would in a deployment.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::{env, fs};

use quorate::cluster::Config;
use quorate::core::NodeId;

use crate::Result;

/// The nodes and their temporary directory. Dropping it kills the processes and removes the directory.
pub(crate) struct Processes {
    root: PathBuf,
    secret: String,
    addresses: BTreeMap<NodeId, String>,
    running: BTreeMap<NodeId, Child>,
}

impl Processes {
    /// Chooses the addresses and the secret, and creates the directory. It starts no process.
    pub(crate) fn new() -> Result<Self> {
        let mut addresses = BTreeMap::new();
        // The listeners stay open until all ports are chosen, so that the ports differ.
        let mut listeners = Vec::new();
        for node in NODES {
            let listener = TcpListener::bind(ANY_LOOPBACK_PORT)?;
            addresses.insert(node, listener.local_addr()?.to_string());
            listeners.push(listener);
        }
        let secret = Config::random_secret();
        let root = env::temp_dir().join(format!("quorate-tour-{:08x}", getrandom::u32()?));
        fs::create_dir(&root).map_err(|error| format!("cannot create {}: {error}", root.display()))?;
        Ok(Self { root, secret, addresses, running: BTreeMap::new() })
    }

    /// The addresses of all nodes, through which nodes and clients find the cluster.
    pub(crate) fn seed(&self) -> String {
        Vec::from_iter(self.addresses.values().cloned()).join(",")
    }

    pub(crate) fn secret(&self) -> &str {
        &self.secret
    }

    /// Runs this program as a node. The settings are the same for a first start, a restart and a new disk.
    pub(crate) fn start(&mut self, node: NodeId) -> Result {
        let address = &self.addresses[&node];
        let child = Command::new(env::current_exe()?)
            .arg("node")
            // The user's own QUORATE_* variables must not reach the node.
            .env_clear()
            .env("QUORATE_CLUSTER_NAME", CLUSTER_NAME)
            .env("QUORATE_SEED_ADDRESS", self.seed())
            .env("QUORATE_SECRET", &self.secret)
            .env("QUORATE_DIRECTORY", self.directory(node))
            .env("QUORATE_LISTEN", address)
            // Optional. Without it, a node on an empty directory gets a new ID, and its vote only after 10 s.
            .env("QUORATE_NODE", node.to_string())
            .stdin(Stdio::piped())
            .spawn()?;
        println!("   Started node {node} as process {}, on {address}.", child.id());
        self.running.insert(node, child);
        Ok(())
    }

    /// Sends SIGKILL, so the node can neither finish its writes nor hand over its leadership.
    pub(crate) fn kill(&mut self, node: NodeId) -> Result {
        let mut child = self.running.remove(&node).ok_or(format!("node {node} is not running"))?;
        if let Some(status) = child.try_wait()? {
            return Err(format!("node {node} has stopped by itself ({status})").into());
        }
        child.kill()?;
        child.wait()?;
        println!("   Killed node {node} with SIGKILL.");
        Ok(())
    }

    pub(crate) fn delete_directory(&self, node: NodeId) -> Result {
        let directory = self.directory(node);
        fs::remove_dir_all(&directory)?;
        println!("   Deleted {}, which held all of its data.", directory.display());
        Ok(())
    }

    fn directory(&self, node: NodeId) -> PathBuf {
        self.root.join(format!("node-{node}"))
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for child in self.running.values_mut() {
            if child.kill().is_ok() {
                let _ = child.wait();
            }
        }
        if let Err(error) = fs::remove_dir_all(&self.root) {
            eprintln!("Cannot remove {}: {error}.", self.root.display());
        }
    }
}

pub(crate) const CLUSTER_NAME: &str = "tour";
pub(crate) const NODES: [NodeId; 3] = [NodeId::new(1), NodeId::new(2), NodeId::new(3)];

/// Outgoing connections use ports of 127.0.0.1, and could take a node's port while the node is down.
/// Linux has further loopback addresses, on which that cannot happen.
const ANY_LOOPBACK_PORT: &str = if cfg!(target_os = "linux") { "127.0.0.42:0" } else { "127.0.0.1:0" };
