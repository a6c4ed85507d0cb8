//! Three etcd processes with default settings but for a larger quota, and a gRPC client for them.

use std::error::Error;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use quorate_benches::process::{self, Process};
use quorate_benches::setting;
use tempfile::TempDir;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

pub(crate) struct Etcd {
    leader: SocketAddr,
    _nodes: [Process; 3],
    _directory: TempDir,
}

impl Etcd {
    /// Returns a name such as `etcd-3.5.30`. Panics if etcd is missing or older than 3.5.
    pub(crate) fn name() -> String {
        let output = Command::new(program()).arg("--version").output().expect(NEEDS_ETCD);
        let text = String::from_utf8_lossy(&output.stdout);
        let version = text.split_whitespace().nth(2).expect("it prints its version");
        let numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());
        assert!(numbers.ge([3, 5]), "{NEEDS_ETCD}: found {version}");
        format!("etcd-{version}")
    }

    pub(crate) async fn start() -> Self {
        let directory = TempDir::new().expect("a temporary directory");
        let addresses = process::free_addresses::<6>();
        let nodes = [0, 1, 2].map(|at| start_member(at, &addresses, directory.path()));
        let servers = &addresses[3..];
        let leader = process::find_leader(servers, async |server| leads(server).await.unwrap_or(false)).await;
        Self { leader, _nodes: nodes, _directory: directory }
    }

    /// The clients share `ETCD_CONNECTIONS` (default 1) HTTP/2 connections to the leader, so that etcd can
    /// batch its socket calls.
    pub(crate) async fn clients(&self, count: usize) -> Vec<Connection> {
        let connections = (0..setting("ETCD_CONNECTIONS", 1)).map(|_| Connection::open(self.leader));
        let connections = futures::future::try_join_all(connections).await.expect("the leader is running");
        connections.into_iter().cycle().take(count).collect()
    }
}

/// Starts member `at`, or restarts it on its data. The first three addresses are for peers, the others for
/// clients.
pub(crate) fn start_member(at: usize, addresses: &[SocketAddr; 6], directory: &Path) -> Process {
    Process::start(&mut member_command(at, addresses, directory))
}

pub(crate) fn member_command(at: usize, addresses: &[SocketAddr; 6], directory: &Path) -> Command {
    let (peers, servers) = addresses.split_at(3);
    let members = format!("n0=http://{},n1=http://{},n2=http://{}", peers[0], peers[1], peers[2]);
    let name = format!("n{at}");
    let [peer, server] = [peers[at], servers[at]].map(|address| format!("http://{address}"));
    let mut command = Command::new(program());
    command.args(["--name", &name, "--initial-cluster", &members]);
    command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
    command.args(["--listen-client-urls", &server, "--advertise-client-urls", &server]);
    // etcd keeps each revision, and refuses writes beyond its quota, which is 2 GiB by default.
    command.args(["--quota-backend-bytes", &(8u64 << 30).to_string()]);
    command.arg("--data-dir").arg(directory.join(name));
    command
}

pub(crate) async fn leads(server: SocketAddr) -> Result<bool, Box<dyn Error>> {
    let mut connection = Connection::open(server).await?;
    let status: StatusResponse = connection.call("/etcdserverpb.Maintenance/Status", ()).await?;
    Ok(status.header.is_some_and(|header| header.member_id == status.leader))
}

#[derive(Clone)]
pub(crate) struct Connection(pub(crate) Grpc<Channel>);

impl Connection {
    async fn open(server: SocketAddr) -> Result<Self, Box<dyn Error>> {
        Ok(Self(Grpc::new(Channel::from_shared(format!("http://{server}"))?.connect().await?)))
    }

    pub(crate) async fn call<R: prost::Message + Default + 'static>(
        &mut self,
        method: &'static str,
        request: impl prost::Message + 'static,
    ) -> Result<R, tonic::Status> {
        self.0.ready().await.map_err(|error| tonic::Status::from_error(error.into()))?;
        let (request, path) = (tonic::Request::new(request), PathAndQuery::from_static(method));
        Ok(self.0.unary(request, path, ProstCodec::default()).await?.into_inner())
    }

    pub(crate) async fn write(&mut self, key: &[u8], value: &[u8]) {
        let request = PutRequest { key: key.to_vec(), value: value.to_vec() };
        self.call::<()>("/etcdserverpb.KV/Put", request).await.expect("the write commits");
    }
}

// The fields of etcd's `rpc.proto` that are used here.

#[derive(prost::Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(prost::Message)]
struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

#[derive(prost::Message)]
struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

const NEEDS_ETCD: &str = "etcd 3.5 or later must be on PATH or in QUORATE_ETCD; see .ci/servers";

fn program() -> std::ffi::OsString {
    std::env::var_os("QUORATE_ETCD").unwrap_or_else(|| "etcd".into())
}
