//! NATS servers on loopback.

use std::ffi::OsString;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_messaging::{JetStream, JetStreamConfig};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

pub(crate) struct Cluster {
    servers: Vec<Child>,
    ports: Vec<u16>,
    _reserved: Vec<Port>,
    directory: tempfile::TempDir,
}

impl Cluster {
    /// Starts the servers and waits until JetStream can place a replica on each. `limits` goes into their
    /// `jetstream` block.
    pub(crate) async fn start(size: usize, limits: &str) -> Self {
        Self::start_with(size, limits, "").await
    }

    /// `more` goes into their configuration files.
    pub(crate) async fn start_with(size: usize, limits: &str, more: &str) -> Self {
        // NATS 2.10.27 sometimes leaves a server out of a new cluster for good, before any client has connected.
        for _ in 0..4 {
            if let Some(cluster) = Self::try_start(size, limits, more).await {
                return cluster;
            }
        }
        panic!("JetStream did not start");
    }

    async fn try_start(size: usize, limits: &str, more: &str) -> Option<Self> {
        // The servers sync files for each stream and consumer, and answer nothing for seconds if the disk is busy.
        let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let reserved: Vec<_> = (0..2 * size).map(|_| Port::reserve()).collect();
        let mut ports: Vec<_> = reserved.iter().map(|port| port.address.port()).collect();
        let route_ports = ports.split_off(size);
        let routes: Vec<_> = route_ports.iter().map(|port| format!("nats://127.0.0.1:{port}")).collect();
        let servers = (0..size).map(|index| {
            let (store, file) = (directory.path().join(index.to_string()), directory.path().join(format!("{index}.conf")));
            let mut config = format!(
                "server_name: s{index}\nlisten: 127.0.0.1:{}\njetstream {{ store_dir: {store:?}\n{limits} }}\n{more}\n",
                ports[index]
            );
            if size > 1 {
                config += &format!("cluster {{ name: test, listen: 127.0.0.1:{}, routes: {routes:?} }}", route_ports[index]);
            }
            std::fs::write(&file, config).unwrap();
            spawn(&file)
        });
        let cluster = Self { servers: servers.collect(), ports, _reserved: reserved, directory };
        let started = Instant::now();
        // The account may require a limit.
        let max_bytes = if more.is_empty() { -1 } else { 1024 };
        let probe = format!(r#"{{"name":"probe","num_replicas":{size},"max_bytes":{max_bytes}}}"#);
        while !cluster.ports.iter().all(|port| TcpStream::connect(("127.0.0.1", *port)).is_ok())
            || cluster.api("STREAM.CREATE.probe", &probe).await["config"].is_null()
        {
            if started.elapsed() > Duration::from_secs(20) {
                return None;
            }
            sleep(Duration::from_millis(100)).await;
        }
        Some(cluster)
    }

    pub(crate) fn urls(&self) -> String {
        self.ports.iter().map(|port| format!("nats://127.0.0.1:{port}")).collect::<Vec<_>>().join(",")
    }

    pub(crate) async fn broker(&self) -> Arc<JetStream> {
        Arc::new(JetStream::connect(&self.urls()).await.unwrap())
    }

    pub(crate) async fn client(&self, server: usize) -> async_nats::Client {
        async_nats::connect(format!("127.0.0.1:{}", self.ports[server])).await.unwrap()
    }

    pub(crate) async fn broker_at(&self, server: usize, config: JetStreamConfig) -> Arc<JetStream> {
        Arc::new(JetStream::with_client(self.client(server).await, config).unwrap())
    }

    /// Forwards connections to the first server. Each read of up to 256 KiB is held back for `delay`.
    pub(crate) async fn proxy(&self, delay: Duration) -> Proxy {
        let (listener, port) = (tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap(), self.ports[0]);
        let url = listener.local_addr().unwrap().to_string();
        let proxy = Proxy { url, is_open: watch::Sender::new(true), trigger: Arc::default() };
        let (is_open, trigger) = (proxy.is_open.clone(), Arc::clone(&proxy.trigger));
        let forward = async move |mut from: OwnedReadHalf, mut to: OwnedWriteHalf| {
            let (mut buffer, mut open) = (vec![0; 1 << 18], is_open.subscribe());
            while let Ok(count @ 1..) = from.read(&mut buffer).await {
                let is_read = |text: &mut String| String::from_utf8_lossy(&buffer[..count]).contains(&*text);
                if trigger.lock().unwrap().take_if(is_read).is_some() {
                    is_open.send_replace(false);
                }
                if !delay.is_zero() {
                    sleep(delay).await;
                }
                let _ = open.wait_for(|open| *open).await;
                let _ = to.write_all(&buffer[..count]).await;
            }
        };
        tokio::spawn(async move {
            let client = listener.accept().await.unwrap().0;
            let server = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            [&client, &server].iter().for_each(|socket| socket.set_nodelay(true).unwrap());
            let (client, server) = (client.into_split(), server.into_split());
            tokio::join!(forward(client.0, server.1), forward(server.0, client.1));
        });
        proxy
    }

    /// Calls the JetStream API through the first server. Null if there is no answer.
    pub(crate) async fn api(&self, subject: &str, body: &str) -> Value {
        let request =
            async_nats::Request::new().payload(body.to_owned().into()).timeout(Some(Duration::from_secs(1)));
        let response = self.client(0).await.send_request(format!("$JS.API.{subject}"), request).await;
        response.map_or(Value::Null, |response| serde_json::from_slice(&response.payload).unwrap())
    }

    pub(crate) async fn leader_of(&self, stream: &str) -> usize {
        let started = Instant::now();
        loop {
            let info = self.api(&format!("STREAM.INFO.{stream}"), "").await;
            if let Some(leader) = info["cluster"]["leader"].as_str() {
                return leader[1..].parse().unwrap();
            }
            assert!(started.elapsed() < Duration::from_secs(60), "no leader: {info}");
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Waits until the cluster and each of its streams have a leader other than `dead`.
    pub(crate) async fn await_failover(&self, dead: usize) {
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
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// The server keeps its connections and accepts new ones, but answers nothing.
    pub(crate) fn freeze(&self, server: usize) {
        self.signal(server, "STOP");
    }

    pub(crate) fn thaw(&self, server: usize) {
        self.signal(server, "CONT");
    }

    fn signal(&self, server: usize, name: &str) {
        let kill = format!("kill -{name} {}", self.servers[server].id());
        assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success());
    }

    /// Starts a killed server on its data.
    pub(crate) fn restart(&mut self, server: usize) {
        self.servers[server] = spawn(&self.directory.path().join(format!("{server}.conf")));
    }

    pub(crate) fn kill(&mut self, server: usize) {
        let _ = self.servers[server].kill();
        let _ = self.servers[server].wait();
    }
}

/// It accepts one connection.
pub(crate) struct Proxy {
    pub(crate) url: String,
    /// While it is false, nothing passes and the connection stays open.
    pub(crate) is_open: watch::Sender<bool>,
    trigger: Arc<Mutex<Option<String>>>,
}

impl Proxy {
    /// Closes the proxy just before it would forward `text`, and returns then.
    pub(crate) async fn close_before(&self, text: &str) {
        *self.trigger.lock().unwrap() = Some(text.to_owned());
        self.is_open.subscribe().wait_for(|open| !open).await.unwrap();
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (0..self.servers.len()).for_each(|server| self.kill(server));
    }
}

/// A loopback address for a server that has yet to start, or to restart.
pub(crate) struct Port {
    pub(crate) address: SocketAddr,
    _reservation: Option<TcpSocket>,
}

impl Port {
    /// Linux gives a bound port to no other socket, but lets a server listen on it if both set `SO_REUSEADDR`.
    /// Elsewhere the port has to be released.
    pub(crate) fn reserve() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        Self {
            address: socket.local_addr().unwrap(),
            _reservation: cfg!(target_os = "linux").then_some(socket),
        }
    }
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
