//! A client that fails over as etcd's own does. It also retries puts, and resumes its watches all at once.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::channel::{mpsc, oneshot};
use futures::stream::{self, Stream, StreamExt};
use prost::Message;
use quorate_benches::process::{self, Process};
use quorate_benches::setting;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tonic::Streaming;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

use super::tally::Tally;
use super::{Client, Cluster, DOWNTIME, TTL, Versions};
use crate::etcd::{Connection, leads, member_command, start_member};
use crate::etcd_messages::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseResponse, PutRequest, RangeRequest, RangeResponse,
    WatchCreateRequest, WatchRequest, WatchResponse,
};

pub(crate) struct Members {
    /// Three for the peers, then three for clients.
    addresses: [SocketAddr; 6],
    processes: Vec<Process>,
    directory: TempDir,
}

impl Members {
    /// A connection to one member, which does not fail over.
    pub(crate) fn connect_to(&self, member: usize) -> Connection {
        self.connect(0).connections[member].clone()
    }

    pub(crate) fn directory_of(&self, member: usize) -> PathBuf {
        self.directory.path().join(format!("n{member}"))
    }

    pub(crate) fn peer_url(&self, member: usize) -> String {
        format!("http://{}", self.addresses[member])
    }

    /// Sends SIGKILL to a member, and deletes its data. Call [`Self::join`] next.
    pub(crate) fn erase(&mut self, member: usize) {
        drop(self.processes.remove(member));
        std::fs::remove_dir_all(self.directory_of(member)).expect("the member has a directory");
    }

    /// Starts an erased member, which the cluster has added again.
    pub(crate) fn join(&mut self, member: usize) {
        let mut command = member_command(member, &self.addresses, self.directory.path());
        command.args(["--initial-cluster-state", "existing"]);
        self.processes.insert(member, Process::start(&mut command));
    }

    /// Sends SIGKILL to all members, and starts them again at once.
    pub(crate) fn restart_all(&mut self) {
        self.processes.clear();
        self.processes.extend((0..3).map(|at| start_member(at, &self.addresses, self.directory.path())));
    }
}

impl Cluster for Members {
    type Client = Failover;

    fn start() -> Self {
        let (addresses, directory) =
            (process::free_addresses(), TempDir::new().expect("a temporary directory"));
        let processes = (0..3).map(|at| start_member(at, &addresses, directory.path())).collect();
        Self { addresses, processes, directory }
    }

    fn connect(&self, number: usize) -> Failover {
        let connections = [3, 4, 5].map(|at| {
            let endpoint =
                Channel::from_shared(format!("http://{}", self.addresses[at])).expect("a valid URI");
            Connection(Grpc::new(endpoint.connect_lazy()).max_decoding_message_size(usize::MAX))
        });
        let attempt_timeout = attempt_timeout();
        Failover { connections, current: Arc::new(number.into()), step: 1 + number / 3 % 2, attempt_timeout }
    }

    async fn leader(&self) -> Option<usize> {
        let mut leader = None;
        for (at, mut connection) in self.connect(0).connections.into_iter().enumerate() {
            // A member that serves a linearizable read has caught up.
            let read = connection.call::<()>(RANGE, RangeRequest::prefix(0));
            timeout(SLOW_CALL_MAX, read).await.ok()?.ok()?;
            leader = leads(self.addresses[3 + at]).await.ok()?.then_some(at).or(leader);
        }
        leader
    }

    async fn kill_and_restart(&mut self, member: usize) {
        drop(self.processes.remove(member));
        sleep(DOWNTIME).await;
        self.processes.insert(member, start_member(member, &self.addresses, self.directory.path()));
    }

    fn pids(&self) -> [u32; 3] {
        std::array::from_fn(|at| self.processes[at].id())
    }
}

/// How long a put waits before it is repeated on another member.
pub(crate) fn attempt_timeout() -> Duration {
    Duration::from_millis(setting("ETCD_ATTEMPT_MILLIS", 250))
}

/// Uses one member until a call fails, and then the next. It connects to each on first use.
#[derive(Clone)]
pub(crate) struct Failover {
    connections: [Connection; 3],
    /// The member is this number modulo 3.
    current: Arc<AtomicUsize>,
    /// 1 or 2, so that a failed member's clients spread over both others.
    step: usize,
    /// For puts. A follower waits 7 s for a put that it has forwarded to a dead leader.
    attempt_timeout: Duration,
}

impl Client for Failover {
    /// The renewals, which end if the lease does.
    type Lease = JoinHandle<()>;

    async fn watch(&self, keys: Vec<Vec<u8>>, tally: &Arc<Tally>) {
        let (started, has_started) = oneshot::channel();
        let watches = Vec::from_iter(keys.into_iter().zip(1..).map(|(key, watch_id)| WatchCreateRequest {
            key,
            watch_id,
            ..WatchCreateRequest::default()
        }));
        let (client, mut watches) =
            (self.clone(), Watches { watches, started: Some(started), tally: tally.clone() });
        tokio::spawn(async move { while client.attempt(|member| watches.follow(member)).await.is_none() {} });
        has_started.await.expect("the watches start");
    }

    async fn hold(&self, key: &[u8]) -> JoinHandle<()> {
        let grant = LeaseGrantRequest { ttl: TTL.as_secs() as i64 };
        let LeaseResponse { id, .. } =
            self.call("/etcdserverpb.Lease/LeaseGrant", grant, SLOW_CALL_MAX).await;
        let put = PutRequest { key: key.to_vec(), value: Vec::new(), lease: id };
        self.call::<()>(PUT, put, SLOW_CALL_MAX).await;
        let client = self.clone();
        tokio::spawn(async move { while client.attempt(|member| keep_alive(member, id)).await.is_none() {} })
    }

    fn is_held(renewals: &JoinHandle<()>) -> bool {
        !renewals.is_finished()
    }

    async fn put(&self, key: &[u8], value: &[u8]) {
        let put = PutRequest { key: key.to_vec(), value: value.to_vec(), lease: 0 };
        self.call::<()>(PUT, put, self.attempt_timeout).await;
    }

    async fn versions(&self, prefix: u8) -> Versions {
        let found: RangeResponse = self.call(RANGE, RangeRequest::prefix(prefix), TTL).await;
        found.kvs.into_iter().map(|pair| (pair.key, pair.version as u64)).collect()
    }
}

impl Failover {
    async fn call<R: Message + Default + 'static>(
        &self,
        method: &'static str,
        request: impl Message + Clone + 'static,
        limit: Duration,
    ) -> R {
        loop {
            let request = request.clone();
            let call = |mut member: Connection| async move {
                timeout(limit, member.call(method, request)).await.ok()?.ok()
            };
            if let Some(response) = self.attempt(call).await {
                return response;
            }
        }
    }

    /// Runs `call` on the current member, and moves to the next if it returns `None`.
    async fn attempt<T, F: Future<Output = Option<T>>>(
        &self,
        call: impl FnOnce(Connection) -> F,
    ) -> Option<T> {
        let current = self.current.load(Relaxed);
        let result = call(self.connections[current % 3].clone()).await;
        if result.is_none() {
            // Calls that fail together move the client once.
            self.current.fetch_max(current + self.step, Relaxed);
            sleep(RETRY_PAUSE).await;
        }
        result
    }
}

/// The watches of one client, which share a stream.
struct Watches {
    /// The requests that would resume them. IDs count from 1.
    watches: Vec<WatchCreateRequest>,
    started: Option<oneshot::Sender<()>>,
    tally: Arc<Tally>,
}

impl Watches {
    /// Returns `None` when the stream fails.
    async fn follow(&mut self, member: Connection) -> Option<()> {
        let requests = self.watches.clone().into_iter().map(|create| WatchRequest { create: Some(create) });
        let requests = stream::iter(Vec::from_iter(requests)).chain(stream::pending());
        let mut responses = open::<WatchResponse, _>(member, "/etcdserverpb.Watch/Watch", requests).await?;
        loop {
            let response = responses.message().await.ok()??;
            if response.canceled {
                self.tally.watch_ended(response.cancel_reason);
                continue;
            }
            // Each watch has its own revision, because the watches of a stream catch up separately.
            let next = &mut self.watches[response.watch_id as usize - 1].start_revision;
            if response.created && *next == 0 {
                *next = response.header.expect("it has a header").revision + 1;
            }
            for pair in response.events.into_iter().map(|event| event.kv.expect("it has a key")) {
                *next = pair.mod_revision + 1;
                self.tally.event(&pair.key, pair.version as u64, &pair.value);
            }
            if let Some(started) =
                self.started.take_if(|_| self.watches.iter().all(|it| it.start_revision > 0))
            {
                let _ = started.send(());
            }
        }
    }
}

/// Returns `Some` if the lease has ended, and `None` if the stream fails or the member is silent.
async fn keep_alive(member: Connection, id: i64) -> Option<()> {
    let (renewals, requests) = mpsc::unbounded();
    // etcd sends the response's headers only with its first message.
    renewals.unbounded_send(LeaseKeepAliveRequest { id }).ok()?;
    let opening = open::<LeaseResponse, _>(member, "/etcdserverpb.Lease/LeaseKeepAlive", requests);
    let mut responses = timeout(SLOW_CALL_MAX, opening).await.ok()??;
    while timeout(SLOW_CALL_MAX, responses.message()).await.ok()?.ok()??.ttl > 0 {
        sleep(TTL / 3).await;
        renewals.unbounded_send(LeaseKeepAliveRequest { id }).ok()?;
    }
    Some(())
}

pub(crate) async fn open<R: Message + Default + 'static, Q: Message + 'static>(
    Connection(mut grpc): Connection,
    method: &'static str,
    requests: impl Stream<Item = Q> + Send + 'static,
) -> Option<Streaming<R>> {
    grpc.ready().await.ok()?;
    let (request, path) = (tonic::Request::new(requests), PathAndQuery::from_static(method));
    Some(grpc.streaming(request, path, ProstCodec::<Q, R>::default()).await.ok()?.into_inner())
}

const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";
/// Outlasts most elections, and leaves a renewal time to try another member.
const SLOW_CALL_MAX: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(10);
