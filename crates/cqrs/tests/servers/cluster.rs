//! NATS servers with JetStream on loopback. The orders example's tests use this file too.

use std::net::TcpListener;
use std::process::Stdio;
use std::time::Duration;

use async_nats::{Client, ConnectOptions, jetstream};
use tempfile::TempDir;
use tokio::process::{Child, Command};

/// Dropping it kills the servers.
pub(crate) struct Cluster {
    servers: Vec<Child>,
    /// The servers' client addresses, separated by commas.
    pub(crate) urls: String,
    _directory: TempDir,
}

impl Cluster {
    /// Returns once the servers accept a stream with a replica on each.
    pub(crate) async fn start(size: usize) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let listeners: Vec<_> = (0..2 * size).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let ports: Vec<_> =
            listeners.into_iter().map(|listener| listener.local_addr().unwrap().port()).collect();
        let urls = |ports: &[u16]| {
            Vec::from_iter(ports.iter().map(|port| format!("nats://127.0.0.1:{port}"))).join(",")
        };
        let (clients, routes) = ports.split_at(size);
        // Debian installs it outside the path of users other than root.
        let program = if std::fs::exists(DEBIAN_PATH).unwrap_or(false) { DEBIAN_PATH } else { "nats-server" };
        let start = |index: usize| {
            let mut command = Command::new(program);
            command.args([
                "-js",
                "-a",
                "127.0.0.1",
                "-p",
                &clients[index].to_string(),
                "-n",
                &index.to_string(),
            ]);
            command.arg("-sd").arg(directory.path().join(index.to_string()));
            if size > 1 {
                command.args(["--cluster_name", "test", "--cluster", &urls(&routes[index..=index])]);
                command.args(["--routes", &urls(routes)]);
            }
            command.stderr(Stdio::null()).kill_on_drop(true).spawn().expect("nats-server is installed")
        };
        let cluster =
            Self { servers: (0..size).map(start).collect(), urls: urls(clients), _directory: directory };

        let context = jetstream::new(cluster.connect().await);
        let probe =
            jetstream::stream::Config { name: "probe".into(), num_replicas: size, ..Default::default() };
        let ready = async {
            while !matches!(tokio::time::timeout(SECOND, context.create_stream(&probe)).await, Ok(Ok(_))) {
                tokio::time::sleep(SECOND / 20).await;
            }
        };
        tokio::time::timeout(60 * SECOND, ready).await.expect("the servers start");
        cluster
    }

    pub(crate) async fn connect(&self) -> Client {
        let urls: Vec<_> = self.urls.split(',').collect();
        ConnectOptions::new().retry_on_initial_connect().connect(urls).await.unwrap()
    }

    /// Kills the server that leads a stream, with SIGKILL.
    pub(crate) async fn kill_leader_of(&mut self, stream: &str) {
        let stream = jetstream::new(self.connect().await).get_stream(stream).await.unwrap();
        let leader = stream.cached_info().cluster.as_ref().and_then(|cluster| cluster.leader.as_ref());
        self.servers[leader.map_or(0, |name| name.parse().unwrap())].kill().await.unwrap();
    }
}

const DEBIAN_PATH: &str = "/usr/sbin/nats-server";
const SECOND: Duration = Duration::from_secs(1);
