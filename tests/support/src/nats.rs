//! NATS servers with JetStream on loopback.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::port::Port;

/// Servers that are numbered from 0 and named `s0`, `s1` and so on. Dropping the cluster kills them.
pub struct NatsCluster {
    servers: Vec<Child>,
    client_ports: Vec<Port>,
    route_ports: Vec<Port>,
    directory: TempDir,
}

impl NatsCluster {
    /// Starts the servers, and waits until they accept a stream named `probe` with a replica on each.
    pub async fn start(size: usize) -> Self {
        Self::start_with(size, "", "").await
    }

    /// Like [`start`](Self::start). `jetstream` goes into that block of each configuration file, and `more`
    /// at its top level.
    pub async fn start_with(size: usize, jetstream: &str, more: &str) -> Self {
        // NATS 2.10.27 sometimes leaves a server out of a new cluster for good, before any client has
        // connected.
        for _ in 0..4 {
            if let Some(cluster) = Self::try_start(size, jetstream, more).await {
                return cluster;
            }
        }
        panic!("JetStream did not start");
    }

    async fn try_start(size: usize, jetstream: &str, more: &str) -> Option<Self> {
        // The servers sync files for each stream and consumer, and answer nothing for seconds if the disk is
        // busy.
        let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let mut cluster = Self {
            servers: Vec::new(),
            client_ports: (0..size).map(|_| Port::reserve()).collect(),
            route_ports: (0..size).map(|_| Port::reserve()).collect(),
            directory,
        };
        for server in 0..size {
            let file = cluster.config_file(server);
            std::fs::write(&file, cluster.config(server, jetstream, more)).unwrap();
            cluster.servers.push(spawn(&file));
        }

        // The account may require a limit.
        let max_bytes = if more.is_empty() { -1 } else { 1024 };
        let probe = format!(r#"{{"name":"probe","num_replicas":{size},"max_bytes":{max_bytes}}}"#);
        let started = Instant::now();
        while !cluster.is_listening() || cluster.api("STREAM.CREATE.probe", &probe).await["config"].is_null()
        {
            if started.elapsed() > Duration::from_secs(20) {
                return None;
            }
            sleep(POLL_INTERVAL).await;
        }
        Some(cluster)
    }

    fn config(&self, server: usize, jetstream: &str, more: &str) -> String {
        let address = self.client_ports[server].address;
        let store = self.directory.path().join(server.to_string());
        let mut config = format!("server_name: s{server}\nlisten: {address}\n");
        config += &format!("jetstream {{ store_dir: {store:?}\n{jetstream} }}\n{more}\n");
        if self.route_ports.len() > 1 {
            let address = self.route_ports[server].address;
            let routes: Vec<String> = self.route_ports.iter().map(url).collect();
            config += &format!("cluster {{ name: test, listen: {address}, routes: {routes:?} }}");
        }
        config
    }

    fn config_file(&self, server: usize) -> PathBuf {
        self.directory.path().join(format!("{server}.conf"))
    }

    fn is_listening(&self) -> bool {
        self.client_ports.iter().all(|port| std::net::TcpStream::connect(port.address).is_ok())
    }

    /// The address at which a server accepts clients, as `host:port`.
    pub fn address(&self, server: usize) -> String {
        self.client_ports[server].address.to_string()
    }

    /// The URLs of all servers, separated by commas.
    pub fn urls(&self) -> String {
        let urls: Vec<String> = self.client_ports.iter().map(url).collect();
        urls.join(",")
    }

    /// Calls the JetStream API through the first server. Returns null if there is no answer within a second.
    pub async fn api(&self, subject: &str, body: &str) -> Value {
        let connection = TcpStream::connect(self.address(0)).await.expect("the first server runs");
        let subject = format!("$JS.API.{subject}");
        match timeout(Duration::from_secs(1), request(connection, &subject, body)).await {
            Ok(Ok(Some(response))) => serde_json::from_slice(&response).unwrap(),
            _ => Value::Null,
        }
    }

    /// Waits until a stream has a leader, and returns that server.
    pub async fn leader_of(&self, stream: &str) -> usize {
        let started = Instant::now();
        loop {
            let info = self.api(&format!("STREAM.INFO.{stream}"), "").await;
            // A single server need not name itself.
            if self.servers.len() == 1 && !info["config"].is_null() {
                return 0;
            }
            if let Some(leader) = info["cluster"]["leader"].as_str() {
                return leader[1..].parse().unwrap();
            }
            assert!(started.elapsed() < Duration::from_secs(60), "no leader: {info}");
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the cluster and each of its streams have a leader other than `dead`.
    pub async fn await_failover(&self, dead: usize) {
        let started = Instant::now();
        let is_led = |stream: &Value| {
            stream["cluster"]["leader"].as_str().is_some_and(|leader| leader != format!("s{dead}"))
        };
        loop {
            let list = self.api("STREAM.LIST", "").await;
            if list["missing"].is_null()
                && list["streams"].as_array().is_some_and(|all| all.iter().all(is_led))
            {
                return;
            }
            assert!(started.elapsed() < Duration::from_secs(60), "no failover: {list}");
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The server keeps its connections and accepts new ones, but answers nothing.
    pub fn freeze(&self, server: usize) {
        self.signal(server, "STOP");
    }

    /// Resumes a frozen server.
    pub fn thaw(&self, server: usize) {
        self.signal(server, "CONT");
    }

    /// Sends a signal, such as `KILL`, to a server.
    pub fn signal(&self, server: usize, name: &str) {
        let kill = format!("kill -{name} {}", self.servers[server].id());
        assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success());
    }

    /// Starts a killed server on its data.
    pub fn restart(&mut self, server: usize) {
        self.servers[server] = spawn(&self.config_file(server));
    }

    /// Kills a server with SIGKILL, and waits until it has exited.
    pub fn kill(&mut self, server: usize) {
        let _ = self.servers[server].kill();
        let _ = self.servers[server].wait();
    }

    /// Kills the server that leads a stream.
    pub async fn kill_leader_of(&mut self, stream: &str) {
        let leader = self.leader_of(stream).await;
        self.kill(leader);
    }
}

impl Drop for NatsCluster {
    fn drop(&mut self) {
        for server in 0..self.servers.len() {
            self.kill(server);
        }
    }
}

/// Makes one request on a new connection. Returns `None` if nothing subscribes to the subject, or if the
/// server closes the connection.
///
/// It writes the client protocol itself, because a dependency on async-nats would add that crate to each
/// example's build.
async fn request(connection: TcpStream, subject: &str, body: &str) -> io::Result<Option<Vec<u8>>> {
    static REQUESTS: AtomicU64 = AtomicU64::new(0);
    let inbox = format!("_INBOX.fixture.{}", REQUESTS.fetch_add(1, Ordering::Relaxed));
    let options = r#"{"verbose":false,"headers":true,"no_responders":true}"#;
    let length = body.len();
    let commands =
        format!("CONNECT {options}\r\nSUB {inbox} 1\r\nPUB {subject} {inbox} {length}\r\n{body}\r\n");
    let mut connection = BufReader::new(connection);
    connection.write_all(commands.as_bytes()).await?;

    loop {
        let mut line = String::new();
        if connection.read_line(&mut line).await? == 0 {
            return Ok(None);
        }
        let words: Vec<&str> = line.split_whitespace().collect();
        let (header_length, total_length) = match words[..] {
            ["MSG", .., total] => (0, total.parse().unwrap()),
            ["HMSG", .., header, total] => (header.parse().unwrap(), total.parse().unwrap()),
            _ => continue,
        };
        let mut message = vec![0; total_length];
        connection.read_exact(&mut message).await?;
        let payload = message.split_off(header_length);
        // The status "no responders" has only headers.
        return Ok(if payload.is_empty() { None } else { Some(payload) });
    }
}

fn url(port: &Port) -> String {
    format!("nats://{}", port.address)
}

fn spawn(config: &Path) -> Child {
    Command::new(program())
        .arg("-c")
        .arg(config)
        .stderr(Stdio::null())
        .spawn()
        .expect("nats-server is installed")
}

fn program() -> OsString {
    // Debian installs it outside the path of users other than root.
    let default = Some("/usr/sbin/nats-server").filter(|path| Path::new(path).exists());
    std::env::var_os("QUORATE_NATS_SERVER").unwrap_or_else(|| default.unwrap_or("nats-server").into())
}

const POLL_INTERVAL: Duration = Duration::from_millis(100);
