//! Three processes of the service on loopback, and an operator's shell.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::PathBuf;

use quorate::cluster::Config;
use quorate_test_support::port::Port;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::balancer::{Balancer, Target};
use super::database::Database;
use super::http::WAIT_MAX;

pub(super) struct Deployment {
    name: &'static str,
    secret: String,
    database: SocketAddr,
    nodes: [Node; 3],
    root: tempfile::TempDir,
}

struct Node {
    peers: Port,
    http: Port,
    /// The HTTP routes of a `Cluster`.
    routes: Port,
    process: Option<Child>,
}

impl Deployment {
    pub(super) fn new(name: &'static str, database: &Database) -> Self {
        let root = tempfile::tempdir().unwrap();
        let nodes = [0, 1, 2].map(|node| {
            fs::create_dir(root.path().join(format!("node-{node}"))).unwrap();
            Node { peers: Port::reserve(), http: Port::reserve(), routes: Port::reserve(), process: None }
        });
        Self { name, secret: Config::random_secret(), database: database.address, nodes, root }
    }

    pub(super) fn address(&self, node: usize) -> SocketAddr {
        self.nodes[node].http.address
    }

    pub(super) fn targets(&self, step: &str) -> [Target; 3] {
        self.nodes.each_ref().map(|node| {
            let probe = if step == "cluster" { &node.routes } else { &node.http };
            Target { address: node.http.address, probe: probe.address }
        })
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    pub(super) fn start(&mut self, node: usize, step: &str) {
        let log = File::options().create(true).append(true).open(self.path(&format!("{node}.log"))).unwrap();
        let directory = self.path(&format!("node-{node}"));
        let mut command = self.command();
        command
            .arg(step)
            .env("LINKS_DATABASE", self.database.to_string())
            .env("LINKS_HTTP", self.address(node).to_string())
            .env("LINKS_NODE", (node + 1).to_string())
            .env("LINKS_DIRECTORY", &directory)
            .env("QUORATE_LISTEN", self.nodes[node].peers.address.to_string())
            .env("QUORATE_DIRECTORY", directory.join("cluster"))
            .env("QUORATE_HTTP", self.nodes[node].routes.address.to_string())
            .env("QUORATE_STOP_DELAY", "1s");
        command.stdout(log.try_clone().unwrap()).stderr(log);
        self.nodes[node].process = Some(command.spawn().unwrap());
    }

    pub(super) async fn start_all(&mut self, step: &str, balancer: &Balancer) {
        for node in 0..3 {
            self.start(node, step);
        }
        for node in 0..3 {
            balancer.until_in_service(self.address(node)).await;
        }
    }

    /// Sends SIGTERM, and waits until the process has exited without an error.
    pub(super) async fn terminate(&mut self, node: usize) {
        let mut process = self.nodes[node].process.take().unwrap();
        let kill = format!("kill -TERM {}", process.id().unwrap());
        assert!(Command::new("sh").args(["-c", &kill]).status().await.unwrap().success());
        assert!(timeout(WAIT_MAX, process.wait()).await.unwrap().unwrap().success());
    }

    pub(super) async fn kill_all(&mut self) {
        for node in &mut self.nodes {
            node.process.take().unwrap().kill().await.unwrap();
        }
    }

    /// Runs a command of `quorate-admin` with this deployment's name, seed and secret. It must succeed.
    pub(super) async fn admin(&self, line: &str) {
        let output = self.command().arg("admin").args(line.split(' ')).output();
        let output = timeout(2 * WAIT_MAX, output).await.expect(line).unwrap();
        let (text, errors) =
            (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "{line}: {text}{errors}");
    }

    fn command(&self) -> Command {
        let seed = self.nodes.each_ref().map(|node| node.peers.address.to_string());
        let mut command = Command::new(env!("CARGO_BIN_EXE_links"));
        command
            .env_clear()
            .env("QUORATE_CLUSTER_NAME", self.name)
            .env("QUORATE_SEED_ADDRESS", seed.join(","))
            .env("QUORATE_SECRET", &self.secret)
            .current_dir(self.root.path())
            .kill_on_drop(true);
        command
    }
}

impl Drop for Deployment {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for node in 0..3 {
                let log = fs::read_to_string(self.path(&format!("{node}.log"))).unwrap_or_default();
                println!("--- {} at {}\n{log}", self.name, self.address(node));
            }
        }
    }
}
