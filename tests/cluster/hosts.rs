//! Nodes started by `serve` and operated by `admin`, under a load whose history is checked.

use std::collections::BTreeMap;
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpSocket;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::load::Load;
use super::{PATIENCE, ask, signal};

struct Hosts {
    dir: tempfile::TempDir,
    /// Bound but not listening, which keeps other tests off a node's port while it restarts.
    ports: BTreeMap<u64, TcpSocket>,
    processes: BTreeMap<u64, Child>,
    load: Load,
}

fn reserve() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket
}

impl Hosts {
    fn new() -> Self {
        let ports = (1..=5).map(|id| (id, reserve())).collect();
        Self { dir: tempfile::tempdir().unwrap(), ports, processes: BTreeMap::new(), load: Load::start() }
    }

    fn list(&self, ids: impl IntoIterator<Item = u64>) -> String {
        let entry = |id| format!("{id}={}", self.ports[&id].local_addr().unwrap());
        ids.into_iter().map(entry).collect::<Vec<_>>().join(",")
    }

    fn command(&self, program: &str, words: &str) -> Command {
        let mut command = Command::new(program);
        command.args(words.split(' ')).current_dir(&self.dir).env("QUORATE_LOG", "off").kill_on_drop(true);
        command
    }

    /// Returns the first line of output, which ends with the Redis port.
    async fn spawn(&mut self, id: u64, program: &str, words: &str) -> String {
        let mut child =
            self.command(program, words).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.as_mut().unwrap()).lines();
        let line = timeout(PATIENCE, lines.next_line()).await.unwrap().unwrap().expect("the node starts");
        self.load.add(id, line.rsplit_once(':').unwrap().1.parse().unwrap());
        self.processes.insert(id, child);
        line
    }

    async fn serve(&mut self, id: u64, peers: &str) {
        self.serve_with(PROGRAM, id, peers).await;
    }

    async fn serve_with(&mut self, program: &str, id: u64, peers: &str) {
        self.spawn(id, program, &self.serve_words(id, peers)).await;
    }

    fn serve_words(&self, id: u64, peers: &str) -> String {
        let listen = self.ports[&id].local_addr().unwrap();
        format!("serve --id {id} --dir {id} --peers {peers} --listen {listen} --redis 127.0.0.1:0")
    }

    async fn stop(&mut self, id: u64, how: &str) {
        self.load.remove(id);
        let mut child = self.processes.remove(&id).unwrap();
        assert!(signal(how, child.id().unwrap()).await);
        timeout(PATIENCE, child.wait()).await.unwrap().unwrap();
    }

    fn wipe(&self, id: u64) {
        std::fs::remove_dir_all(self.dir.path().join(id.to_string())).unwrap();
    }

    async fn run(&self, words: &str) -> Result<String, String> {
        let output = timeout(PATIENCE, self.command(PROGRAM, words).output()).await.unwrap().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    async fn admin(&self, id: u64, words: &str) -> String {
        self.run(&format!("admin --at 127.0.0.1:{} {words}", self.load.port(id))).await.unwrap()
    }

    async fn until_voter(&self, id: u64) {
        let promoted = async {
            self.load.progress().await;
            while !self.admin(id, "members --local").await.contains(&format!("id={id} role=voter")) {
                self.load.progress().await;
            }
        };
        timeout(PATIENCE, promoted).await.expect("the node becomes a voter");
    }
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_cluster_grows_replaces_every_disk_and_shrinks() {
    let mut hosts = Hosts::new();
    hosts.serve(1, &hosts.list([1])).await;
    for size in [3, 5] {
        hosts.load.progress().await;
        for id in [size - 1, size] {
            hosts.serve(id, &hosts.list(1..=size)).await;
        }
        let members = hosts.admin(size - 2, &format!("change --add {}", hosts.list([size - 1, size]))).await;
        assert_eq!(members.matches("role=voter").count() as u64, size, "{members}");
    }
    for id in 1..=5 {
        hosts.stop(id, "KILL").await;
        hosts.wipe(id);
        hosts.serve(id, &hosts.list(1..=5)).await;
        hosts.until_voter(id).await;
    }
    hosts.admin(3, "transfer 1").await;
    let members = hosts.admin(4, "change --remove 1,2").await;
    assert_eq!((members.matches("role=voter").count(), members.lines().count()), (3, 4), "{members}");
    for id in [1, 2, 3] {
        hosts.stop(id, "TERM").await;
    }
    hosts.load.check(4).await;
}

#[tokio::test]
async fn a_node_outlives_the_reader_of_its_log() {
    let hosts = Hosts::new();
    let (peers, listen) = (hosts.list([1]), hosts.ports[&1].local_addr().unwrap());
    let words = format!("serve --id 1 --dir 1 --peers {peers} --listen {listen} --redis 127.0.0.1:0");
    let mut command = hosts.command(PROGRAM, &words);
    command.env("QUORATE_LOG", "info").stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    drop(child.stderr.take());
    let mut lines = BufReader::new(child.stdout.as_mut().unwrap()).lines();
    let line = timeout(PATIENCE, lines.next_line()).await.unwrap().unwrap().expect("the node starts");
    let port = line.rsplit_once(':').unwrap().1.parse().unwrap();
    // The election is logged. A write can time out before that.
    let written = async { while ask(port, "SET key value").await != "+OK" {} };
    timeout(PATIENCE, written).await.expect("the node serves");
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_cluster_is_recovered_by_force_and_from_a_backup() {
    let mut hosts = Hosts::new();
    let peers = hosts.list(1..=3);
    for id in 1..=3 {
        hosts.serve(id, &peers).await;
    }
    hosts.load.progress().await;
    assert_eq!(ask(hosts.load.port(1), "INCR n").await, ":1");
    hosts.admin(2, "backup saved").await;
    assert_eq!(ask(hosts.load.port(1), "INCR n").await, ":2");
    for id in 1..=3 {
        hosts.stop(id, "TERM").await;
    }
    let error = hosts.run("recover --id 2 --dir 1 --accept-data-loss").await.unwrap_err();
    assert!(error.contains("node 2 was given the storage of node 1"), "{error}");
    hosts.run("recover --id 1 --dir 1 --accept-data-loss").await.unwrap();
    hosts.serve(1, &peers).await;
    assert_eq!(ask(hosts.load.port(1), "INCR n").await, ":3");
    hosts.serve(2, &peers).await;
    let fenced = timeout(PATIENCE, hosts.processes.get_mut(&2).unwrap().wait()).await;
    assert_eq!(fenced.unwrap().unwrap().code(), Some(1));
    hosts.load.remove(2);

    hosts.stop(1, "KILL").await;
    hosts.wipe(1);
    hosts.run("restore --id 1 --dir 1 saved").await.unwrap();
    hosts.serve(1, &peers).await;
    assert_eq!(ask(hosts.load.port(1), "INCR n").await, ":2");
}

#[tokio::test]
#[ignore = "needs the release's program"]
async fn a_rolling_upgrade_loses_nothing_and_can_be_undone() {
    let folder = std::env::var("QUORATE_RELEASED").expect("`.ci/run upgrade` sets QUORATE_RELEASED");
    let released = format!("{folder}/quorate-cluster");
    let mut hosts = Hosts::new();
    let peers = hosts.list(1..=3);
    for id in 1..=3 {
        hosts.serve_with(&released, id, &peers).await;
    }
    hosts.load.progress().await;
    assert_eq!(ask(hosts.load.port(1), "SET session 1 EX 1000").await, "+OK");
    for (id, program) in [(1, PROGRAM), (2, PROGRAM), (3, PROGRAM), (1, &released)] {
        hosts.stop(id, "TERM").await;
        hosts.spawn(id, program, &hosts.serve_words(id, &peers)).await;
        hosts.load.progress().await;
        assert_eq!(ask(hosts.load.port(id), "PERSIST session").await, ":1");
        assert_eq!(ask(hosts.load.port(id), "EXPIRE session 1000").await, ":1");
    }
    hosts.serve(4, &peers).await;
    hosts.admin(2, &format!("change --add {} --remove 1", hosts.list([4]))).await;
    hosts.stop(1, "TERM").await;
    hosts.stop(2, "KILL").await;
    hosts.load.check(4).await;
}

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate-cluster");
