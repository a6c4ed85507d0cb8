use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use quorate_transport::channel::Config;
use quorate_transport::conformance::{self, CaseOutcome, Cluster};
use quorate_transport::{ClusterId, NodeId, Transport};
use tokio::io::{AsyncBufReadExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

const CALLS_MAX: usize = 64;
const LOSS_TIMEOUT: Duration = Duration::from_millis(1500);

/// Starts a server on a free loopback port and returns its address. Dropping the child kills it.
async fn nats_server() -> (Child, String) {
    let mut command =
        Command::new(std::env::var_os("QUORATE_NATS_SERVER").unwrap_or_else(|| "nats-server".into()));
    command.args(["--addr", "127.0.0.1", "--port", "-1"]).stderr(Stdio::piped()).kill_on_drop(true);
    let mut server = command.spawn().expect("nats-server is installed");
    let mut log = BufReader::new(server.stderr.take().expect("stderr is piped")).lines();
    loop {
        let line =
            timeout(Duration::from_secs(30), log.next_line()).await.expect("the server starts in time");
        let line = line.ok().flatten().expect("the server keeps running");
        if let Some((_, address)) = line.split_once("Listening for client connections on ") {
            tokio::spawn(async move { while let Ok(Some(_)) = log.next_line().await {} });
            return (server, address.to_owned());
        }
    }
}

/// Nodes with their own connections, each through a proxy that can cut it off from the server.
struct Nodes {
    cluster: ClusterId,
    nodes: Vec<Option<Arc<dyn Transport>>>,
    proxies: Vec<(String, watch::Sender<bool>)>,
    _tasks: JoinSet<()>,
}

impl Nodes {
    async fn start(server: &str, cluster: ClusterId, count: usize) -> Self {
        let (mut proxies, mut tasks) = (Vec::new(), JoinSet::new());
        for _ in 0..count {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
            let (cut, is_cut) = watch::channel(false);
            proxies.push((listener.local_addr().expect("it is bound").to_string(), cut));
            tasks.spawn(proxy(listener, server.to_owned(), is_cut));
        }
        let mut nodes = Self { cluster, nodes: vec![None; count], proxies, _tasks: tasks };
        for index in 0..count {
            nodes.restart(index).await;
        }
        nodes
    }
}

/// Forwards connections. A cut closes them, and holds new ones until it ends.
async fn proxy(listener: TcpListener, server: String, is_cut: watch::Receiver<bool>) {
    let mut connections = JoinSet::new();
    while let Ok((mut client, _)) = listener.accept().await {
        let (server, mut is_cut) = (server.clone(), is_cut.clone());
        connections.spawn(async move {
            is_cut.wait_for(|cut| !cut).await.ok()?;
            let mut server = TcpStream::connect(server).await.ok()?;
            client.set_nodelay(true).and(server.set_nodelay(true)).ok()?;
            tokio::select! {
                copied = copy_bidirectional(&mut client, &mut server) => copied.ok(),
                _ = is_cut.changed() => None,
            }
        });
    }
}

#[async_trait]
impl Cluster for Nodes {
    fn node(&self, index: usize) -> Arc<dyn Transport> {
        self.nodes[index].clone().expect("the node is running")
    }

    async fn crash(&mut self, index: usize) {
        self.nodes[index] = None;
    }

    async fn restart(&mut self, index: usize) {
        let mut config =
            Config::new(self.cluster, NodeId::new(index as u64)).peers(0..self.nodes.len() as u64);
        (config.calls_max, config.loss_timeout) = (CALLS_MAX, LOSS_TIMEOUT);
        let client = async_nats::connect(&self.proxies[index].0).await.expect("the server is reachable");
        let transport = quorate_example_nats::start(client, config).await.expect("the transport starts");
        self.nodes[index] = Some(Arc::new(transport));
    }

    fn calls_max(&self) -> Option<usize> {
        Some(CALLS_MAX)
    }

    fn loss_detection(&self) -> Duration {
        2 * LOSS_TIMEOUT
    }

    async fn partition(&mut self, _a: usize, b: usize) -> bool {
        self.proxies[b].1.send(true).is_ok()
    }

    async fn heal(&mut self, _a: usize, b: usize) {
        self.proxies[b].1.send_replace(false);
    }
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn nats_keeps_the_whole_contract() {
    let ((_server, address), clusters) = (nats_server().await, AtomicU64::new(1));
    let start =
        |count| Nodes::start(&address, ClusterId::new(clusters.fetch_add(1, Ordering::Relaxed)), count);
    let report = conformance::run(start).await;
    println!("{report}");
    assert!(report.outcomes().iter().all(CaseOutcome::is_kept), "{report}");
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn the_example_makes_a_call() {
    let (_server, address) = nats_server().await;
    let output =
        Command::new(env!("CARGO_BIN_EXE_quorate-example-nats")).arg(address).output().await.unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "hello, world on node 2\n", "{output:?}");
}
