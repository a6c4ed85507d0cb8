//! NATS servers with JetStream on loopback. The orders example's tests use this file too.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use quorate_messaging::nats::async_nats::{Client, ConnectOptions, jetstream};
use tempfile::TempDir;
use tokio::net::TcpSocket;
use tokio::process::{Child, Command};

/// Dropping it kills the servers.
pub(crate) struct Cluster {
    pub(crate) servers: Vec<Child>,
    /// The servers' client addresses, separated by commas.
    pub(crate) urls: String,
    _reserved: Vec<Port>,
    _directory: TempDir,
}

impl Cluster {
    /// Returns once the servers accept a stream with a replica on each.
    pub(crate) async fn start(size: usize) -> Self {
        Self::start_with(size, "").await
    }

    /// `config` is the text of their configuration file.
    pub(crate) async fn start_with(size: usize, config: &str) -> Self {
        // NATS 2.10.27 sometimes leaves a server out of a new cluster for good, before any client has connected.
        for _ in 0..4 {
            if let Some(cluster) = Self::try_start(size, config).await {
                return cluster;
            }
        }
        panic!("JetStream did not start");
    }

    async fn try_start(size: usize, config: &str) -> Option<Self> {
        // The servers sync files for each stream and consumer, and answer nothing for seconds if the disk is busy.
        let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let reserved: Vec<_> = (0..2 * size).map(|_| Port::reserve()).collect();
        let ports: Vec<_> = reserved.iter().map(|port| port.address.port()).collect();
        let urls = |ports: &[u16]| {
            Vec::from_iter(ports.iter().map(|port| format!("nats://127.0.0.1:{port}"))).join(",")
        };
        let (clients, routes) = ports.split_at(size);
        let file = directory.path().join("server.conf");
        std::fs::write(&file, format!("debug: false\n{config}")).unwrap();
        let start = |index: usize| {
            let mut command = Command::new(program());
            command.arg("-c").arg(&file);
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
        let cluster = Self {
            servers: (0..size).map(start).collect(),
            urls: urls(clients),
            _reserved: reserved,
            _directory: directory,
        };

        let probe = jetstream::stream::Config {
            name: "probe".into(),
            num_replicas: size,
            max_bytes: if config.is_empty() { -1 } else { 1024 },
            ..Default::default()
        };
        let create = async || jetstream::new(cluster.connect().await).create_stream(&probe).await;
        let started = tokio::time::Instant::now();
        while !matches!(tokio::time::timeout(2 * SECOND, create()).await, Ok(Ok(_))) {
            if started.elapsed() > 20 * SECOND {
                return None;
            }
            tokio::time::sleep(SECOND / 10).await;
        }
        Some(cluster)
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

/// A loopback address for a server that has yet to start, or to restart.
struct Port {
    address: SocketAddr,
    _reservation: Option<TcpSocket>,
}

impl Port {
    /// Linux gives a bound port to no other socket, but lets a server listen on it if both set `SO_REUSEADDR`.
    /// Elsewhere the port has to be released.
    fn reserve() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        Self {
            address: socket.local_addr().unwrap(),
            _reservation: cfg!(target_os = "linux").then_some(socket),
        }
    }
}

fn program() -> OsString {
    // Debian installs it outside the path of users other than root.
    let default = Some("/usr/sbin/nats-server").filter(|path| Path::new(path).exists());
    std::env::var_os("QUORATE_NATS_SERVER").unwrap_or_else(|| default.unwrap_or("nats-server").into())
}

const SECOND: Duration = Duration::from_secs(1);
