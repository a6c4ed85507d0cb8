//! Three processes, whose programs the test replaces.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpSocket;
use tokio::process::{Child, Command};

use crate::clients::Clients;
use crate::{NODES, field, patiently};

pub(crate) struct Cluster {
    pub(crate) clients: Arc<Clients>,
    /// Whether the next processes have a bug in their migration.
    pub(crate) migration_panics: bool,
    processes: BTreeMap<u64, Child>,
    /// Bound but not listening, which keeps other tests off a node's port while it restarts.
    ports: [TcpSocket; 3],
    dir: tempfile::TempDir,
}

impl Cluster {
    pub(crate) fn new() -> Self {
        let ports = NODES.map(|_| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_reuseaddr(true).unwrap();
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            socket
        });
        Self {
            clients: Arc::default(),
            migration_panics: false,
            processes: BTreeMap::new(),
            ports,
            dir: tempfile::tempdir().unwrap(),
        }
    }

    fn command(&self, id: u64, program: &str) -> Command {
        let mut command = Command::new(program);
        command.arg(id.to_string()).arg(self.dir.path().join(id.to_string())).kill_on_drop(true);
        command.envs(self.migration_panics.then_some(("ACCOUNT_MIGRATION_PANICS", "1")));
        command.args(self.ports.iter().map(|port| port.local_addr().unwrap().to_string()));
        command
    }

    pub(crate) async fn start(&mut self, id: u64, program: &str) {
        println!("node {id} starts {program}");
        let log = File::options().create(true).append(true).open(self.log_path(id)).unwrap();
        let mut command = self.command(id, program);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.as_mut().unwrap()).lines();
        let address = patiently("a start", lines.next_line()).await.unwrap().expect("the node starts");
        self.clients.addresses.lock().unwrap().insert(id, address.parse().unwrap());
        self.processes.insert(id, child);
    }

    /// Starts a stopped node once the others have discarded the entries that it needs next.
    pub(crate) async fn start_from_snapshot(&mut self, id: u64, program: &str) {
        let others = NODES.into_iter().filter(|other| *other != id);
        self.clients.progress(10).await;
        let mut last = 0;
        for other in others.clone() {
            last = last.max(self.status(other, "last").await);
        }
        for other in others {
            self.until(other, "first", |first| first > last + 1).await;
        }
        let known = self.log(id).len();
        self.start(id, program).await;
        let installed = async {
            while !self.log(id)[known..].contains("SnapshotInstalled") {
                self.clients.progress(5).await;
            }
        };
        patiently("a snapshot from the leader", installed).await;
    }

    fn remove(&mut self, id: u64) -> Child {
        self.clients.addresses.lock().unwrap().remove(&id);
        self.processes.remove(&id).unwrap()
    }

    pub(crate) async fn stop(&mut self, id: u64) {
        // `wait` closes standard input.
        assert!(patiently("a shutdown", self.remove(id).wait()).await.unwrap().success());
    }

    /// Sends SIGKILL.
    pub(crate) async fn kill(&mut self, id: u64) {
        let mut child = self.remove(id);
        assert_eq!(child.try_wait().unwrap(), None);
        child.kill().await.unwrap();
    }

    /// Repeats a request that has no lasting effect until it succeeds.
    pub(crate) async fn ask(&self, id: u64, request: &str) -> String {
        let answered = async {
            loop {
                match self.clients.ask(id, request).await.unwrap() {
                    error if error.starts_with("error") => println!("{request} on node {id}: {error}"),
                    answer => return answer,
                }
            }
        };
        patiently(request, answered).await
    }

    /// Makes a node the leader, and lets it serve for several snapshots.
    pub(crate) async fn lead(&self, id: u64) {
        self.ask(id, "lead").await;
        self.clients.progress(100).await;
    }

    pub(crate) async fn status(&self, id: u64, name: &str) -> i64 {
        field(&self.ask(id, "status").await, name)
    }

    pub(crate) async fn until(&self, id: u64, name: &str, holds: impl Fn(i64) -> bool) {
        let reached = async {
            while !holds(self.status(id, name).await) {
                self.clients.progress(5).await;
            }
        };
        patiently(&format!("`{name}` of node {id}"), reached).await;
    }

    /// Waits until the node's health check says this.
    pub(crate) async fn until_health(&self, id: u64, words: &str) {
        let reached = async {
            while !self.ask(id, "health").await.contains(words) {
                self.clients.progress(5).await;
            }
        };
        patiently(&format!("{words:?} from node {id}"), reached).await;
    }

    fn log_path(&self, id: u64) -> PathBuf {
        self.dir.path().join(format!("{id}.log"))
    }

    /// The events and errors of all the node's processes.
    pub(crate) fn log(&self, id: u64) -> String {
        fs::read_to_string(self.log_path(id)).unwrap_or_default()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // The test harness shows this after a failure.
        for id in NODES {
            println!("log of node {id}:\n{}", self.log(id));
        }
    }
}
