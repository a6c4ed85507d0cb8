//! A client that routes each key to its range.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_core::{NodeId, Outcome};
use quorate_partition::router::{self, CallError, MapSource, Route, Router};
use quorate_partition::{Catalog, Delta, Redirect};
use quorate_transport::{Rpc, RpcError, Transport};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

use crate::BoxError;
use crate::metadata::{Command, Metadata};
use crate::protocol::{ADMIN, Detail, MAP, METADATA, READ, REPORT, Routed, Target, WRITE, Write};
use crate::range::{ENTRY_OVERHEAD_BYTES, Entry, Page, Span};

/// A client with a cached map. Clones share it.
#[derive(Clone)]
pub struct Client {
    nodes: Nodes,
    router: Router<Nodes>,
}

/// Why a read or write failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The key and value exceed the limit.
    #[error("not done: a key and its value have {0} bytes, over the limit of {ENTRY_BYTES_MAX}")]
    TooLarge(usize),
    /// No replica executed the request.
    #[error("not done: {0}")]
    Unavailable(#[source] CallError<RpcError>),
    /// The write was sent, and no answer came.
    #[error("outcome unknown, so read before writing again: {0}")]
    Unknown(#[source] RpcError),
}

impl Client {
    /// Fetches the map from the node at `address`. Each call to a node may take `timeout`.
    pub async fn connect(
        transport: Arc<dyn Transport>,
        address: &str,
        timeout: Duration,
    ) -> Result<Self, BoxError> {
        let known = Arc::new(Mutex::new([transport.dial(address).await?].into()));
        let mut config = router::Config::default();
        (config.seed, config.refresh_timeout) = (transport.local().boot.get(), timeout);
        (config.backoff_min, config.backoff_max, config.redirects_max) = (timeout / 1500, timeout / 10, 32);
        config.refresh_interval_min = config.backoff_min;
        let nodes = Nodes { transport, known, timeout };
        let metadata = nodes.metadata().await?;
        let catalog = metadata.catalog().ok_or("the cluster needs three nodes before it serves")?;
        Ok(Self { router: Router::new(catalog.map().clone(), nodes.clone(), config)?, nodes })
    }

    /// A linearizable read.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Bytes>, ClientError> {
        let start = key.into();
        let end = Some([&start[..], &[0]].concat().into());
        Ok(self.page(Span { start, end }).await?.entries.pop().map(|(_, value)| value))
    }

    /// Sets a key, or deletes it if `value` is `None`. The write is applied at most once.
    pub async fn put(&self, key: impl Into<Bytes>, value: Option<Bytes>) -> Result<(), ClientError> {
        self.write_prefix(&[(key.into(), value)]).await.map(drop)
    }

    /// Sets or deletes many keys, in batches. A batch with an unknown outcome is sent again, so no other client should
    /// write the same keys meanwhile. `progress` gets the size of each finished batch.
    pub async fn put_all(
        &self,
        writes: BTreeMap<Bytes, Option<Bytes>>,
        progress: impl Fn(usize),
    ) -> Result<(), ClientError> {
        let writes = Vec::from_iter(writes);
        let (mut rest, mut failures) = (&writes[..], 0);
        while !rest.is_empty() {
            match self.write_prefix(rest).await {
                Ok(written) => {
                    progress(written);
                    (rest, failures) = (&rest[written..], 0);
                }
                Err(ClientError::Unknown(_)) if failures < RESENDS_MAX => failures += 1,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Reads the entries of `keys` in order, across ranges. Each page is linearizable, but the whole is no snapshot.
    pub async fn scan(&self, keys: Span) -> Result<Vec<Entry>, ClientError> {
        let (mut entries, mut next) = (Vec::new(), Some(keys.start));
        while let Some(start) = next {
            let page = self.page(Span { start, end: keys.end.clone() }).await?;
            entries.extend(page.entries);
            next = page.next;
        }
        Ok(entries)
    }

    /// Starts to move all replicas off a node, which may be dead. It is done when the node's state is `Removed`.
    pub async fn drain(&self, node: u64) -> Result<(), BoxError> {
        Ok(self.nodes.call_any(ADMIN, &Command::Drain { node }).await??)
    }

    /// A linearizable read of the metadata.
    pub async fn metadata(&self) -> Result<Metadata, BoxError> {
        self.nodes.metadata().await
    }

    /// Polls the metadata until `done` holds and no plan is running. `done` also gets the [`sizes`](Self::sizes).
    pub async fn wait(
        &self,
        limit: Duration,
        mut done: impl FnMut(&Metadata, &BTreeMap<u64, u64>) -> bool,
    ) -> Result<Metadata, BoxError> {
        let poll = async {
            loop {
                if let Ok(metadata) = self.metadata().await {
                    if done(&metadata, &self.sizes().await)
                        && metadata.catalog().is_some_and(Catalog::is_idle)
                    {
                        return metadata;
                    }
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(limit, poll)
            .await
            .map_err(|_| format!("still waiting after {limit:?}; is a node down?").into())
    }

    /// The size in bytes of each range whose leader answers, by partition ID.
    pub async fn sizes(&self) -> BTreeMap<u64, u64> {
        let nodes = self.nodes.known.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let reports =
            join_all(nodes.into_iter().map(|node| self.nodes.call(REPORT, node, &Detail::Sizes))).await;
        reports.into_iter().flatten().flatten().map(|report| (report.partition, report.bytes)).collect()
    }

    async fn page(&self, keys: Span) -> Result<Page, ClientError> {
        self.route(READ, &keys.start, |_| keys.clone(), |_| true).await
    }

    /// Writes as many of the first keys as fit in one batch for one range, and returns their number.
    async fn write_prefix(&self, writes: &[Write]) -> Result<usize, ClientError> {
        let size = |(key, value): &Write| key.len() + value.as_ref().map_or(0, Bytes::len);
        if size(&writes[0]) > ENTRY_BYTES_MAX {
            return Err(ClientError::TooLarge(size(&writes[0])));
        }
        let batch = |route: &Route| {
            let mut bytes = 0;
            let fitting = writes.iter().take_while(|write| {
                bytes += size(write) + ENTRY_OVERHEAD_BYTES;
                bytes <= ENTRY_BYTES_MAX + ENTRY_OVERHEAD_BYTES && route.partition.contains(&write.0)
            });
            Vec::from_iter(fitting.cloned())
        };
        self.route(WRITE, &writes[0].0, batch, |error| error.outcome() == Outcome::NotDone).await
    }

    /// Follows redirects, and goes to the next replica after an error for which `may_resend` holds.
    async fn route<Body: Serialize, Response: DeserializeOwned>(
        &self,
        rpc: Rpc<(Target, Body), Routed<Response>>,
        key: &[u8],
        body: impl Fn(&Route) -> Body,
        may_resend: fn(&RpcError) -> bool,
    ) -> Result<Response, ClientError> {
        let mut attempts = 0;
        let answer = self.router.call(key, |route| {
            attempts += 1;
            let (partition, epoch) = (route.partition.id().get(), route.partition.epoch());
            let request = (Target { partition, epoch, forward: attempts > 2 }, body(&route));
            async move {
                match self.nodes.call(rpc, route.node, &request).await {
                    Ok(answer) => Ok(answer.map_err(|redirect| redirect.0)),
                    Err(error) if may_resend(&error) => Ok(Err(Redirect::Unavailable)),
                    Err(error) => Err(error),
                }
            }
        });
        answer.await.map_err(|error| match error {
            CallError::Request(error) => ClientError::Unknown(error),
            error => ClientError::Unavailable(error),
        })
    }
}

/// The nodes that a client knows.
#[derive(Clone)]
struct Nodes {
    transport: Arc<dyn Transport>,
    known: Arc<Mutex<VecDeque<NodeId>>>,
    timeout: Duration,
}

impl Nodes {
    async fn call<Request: Serialize, Response: DeserializeOwned>(
        &self,
        rpc: Rpc<Request, Response>,
        node: NodeId,
        request: &Request,
    ) -> Result<Response, RpcError> {
        rpc.within(self.timeout).call(&*self.transport, node, request).await
    }

    /// Tries each node once. Each call starts at another one, so that a node that is cut off cannot keep the map stale.
    async fn call_any<Request: Serialize, Response: DeserializeOwned>(
        &self,
        rpc: Rpc<Request, Response>,
        request: &Request,
    ) -> Result<Response, BoxError> {
        let nodes = {
            let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
            let step = known.len().min(1);
            known.rotate_left(step);
            known.clone()
        };
        let mut failure = BoxError::from("no node is known");
        for node in nodes {
            match self.call(rpc, node, request).await {
                Ok(response) => return Ok(response),
                Err(error) => failure = error.into(),
            }
        }
        Err(failure)
    }

    async fn metadata(&self) -> Result<Metadata, BoxError> {
        let metadata = self.call_any(METADATA, &()).await?;
        self.learn(metadata.addresses())?;
        Ok(metadata)
    }

    fn learn(&self, addresses: BTreeMap<u64, String>) -> Result<(), BoxError> {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|node| addresses.is_empty() || addresses.contains_key(&node.get()));
        for (node, address) in addresses {
            self.transport.set_peer_address(node.into(), &address)?;
            if !known.contains(&node.into()) {
                known.push_back(node.into());
            }
        }
        Ok(())
    }
}

impl MapSource for Nodes {
    async fn fetch(&self, since: u64) -> Result<Delta, BoxError> {
        let (delta, addresses) = self.call_any(MAP, &since).await?;
        // A node that is behind may have old addresses.
        if delta.0.version() >= since {
            self.learn(addresses)?;
        }
        Ok(delta.0)
    }
}

/// The limit for a key with its value, and for a batch.
pub(crate) const ENTRY_BYTES_MAX: usize = 64 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RESENDS_MAX: u32 = 10;
