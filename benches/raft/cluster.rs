//! The example cluster as three `serve` processes with default settings, and a RESP client for it.

use std::io::{self, Write as _};
use std::net::SocketAddr;

use quorate_benches::process::{self, Process};
use quorate_benches::{peak_mib, this_program};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::durable::Client;

pub(crate) const ROLE: &str = "cluster";

pub(crate) struct ExampleCluster {
    leader: SocketAddr,
    nodes: [Process; 3],
    _directory: TempDir,
}

impl ExampleCluster {
    pub(crate) async fn start() -> Self {
        let directory = TempDir::new().expect("a temporary directory");
        let addresses = process::free_addresses::<6>();
        let (peers, servers) = addresses.split_at(3);
        let members = format!("1={},2={},3={}", peers[0], peers[1], peers[2]);
        let nodes = [0, 1, 2].map(|at| {
            let id = (at + 1).to_string();
            let mut command = this_program(ROLE);
            command.args(["serve", "--id", &id, "--peers", &members]);
            command.args(["--listen", &peers[at].to_string(), "--redis", &servers[at].to_string()]);
            Process::start(command.arg("--dir").arg(directory.path().join(id)))
        });
        let leads = async |server| info(server, "raft_role").await.is_ok_and(|role| role == "leader");
        Self { leader: process::find_leader(servers, leads).await, nodes, _directory: directory }
    }

    /// Each client has its own connection to the leader.
    pub(crate) async fn clients(&self, count: usize) -> Vec<Connection> {
        let connections = (0..count).map(|_| Connection::open(self.leader));
        futures::future::try_join_all(connections).await.expect("the leader accepts connections")
    }

    pub(crate) async fn term(&self) -> u64 {
        info(self.leader, "raft_term").await.expect("the node is running").parse().expect("a number")
    }

    /// The largest peak of the nodes' resident memory.
    pub(crate) fn peak_mib(&self) -> f64 {
        self.nodes.iter().map(|node| peak_mib(node.id())).fold(0.0, f64::max)
    }
}

/// A field of a server's reply to INFO.
async fn info(server: SocketAddr, field: &str) -> io::Result<String> {
    let mut connection = Connection::open(server).await?;
    let header = connection.call(&[b"INFO"]).await?;
    let mut text = vec![0; header.trim_start_matches('$').parse().map_err(io::Error::other)?];
    connection.stream.read_exact(&mut text).await?;
    let text = String::from_utf8_lossy(&text);
    let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.map(str::to_owned).ok_or_else(|| io::Error::other(format!("INFO has no {field}")))
}

pub(crate) struct Connection {
    stream: BufReader<TcpStream>,
    request: Vec<u8>,
    reply: String,
}

impl Connection {
    async fn open(server: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(server).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream: BufReader::new(stream), request: Vec::new(), reply: String::new() })
    }

    /// Sends a command and returns the first line of the reply.
    pub(crate) async fn call(&mut self, words: &[&[u8]]) -> io::Result<&str> {
        self.request.clear();
        write!(self.request, "*{}\r\n", words.len())?;
        for word in words {
            write!(self.request, "${}\r\n", word.len())?;
            self.request.extend_from_slice(word);
            self.request.extend_from_slice(b"\r\n");
        }
        self.stream.write_all(&self.request).await?;
        self.reply.clear();
        self.stream.read_line(&mut self.reply).await?;
        Ok(self.reply.trim_end())
    }
}

impl Client for Connection {
    async fn put(&mut self, key: &[u8], value: &[u8]) {
        assert_eq!(self.call(&[b"SET", key, value]).await.expect("the connection stays open"), "+OK");
    }
}
