mod driven;

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Time;
use quorate_driver::Handle;
use quorate_driver::handle::{Events, Replicated, Stop, Unhealthy, UnsafeToStop, Watch};
use quorate_storage::Storage;
use quorate_storage::backup::BackupError;
use quorate_storage::error::{StartError, StopReason};
use quorate_storage::internal::driver::cluster_name::ClusterName;
use quorate_storage::internal::driver::host::{Running, open};
use quorate_transport::{ProtocolId, Transport};

use super::config::{Acknowledge, Config};
use super::entry::{Change, Epoch, Mark};
use super::error::Error;
use super::format::{CHECKSUMS, LOG, RECORDS, STAGED};
use super::io::{Event, Freshness, Promotion, Reply, Request};
use super::node::Node;
use super::recovered::Recovered;
use super::status::Status;
use super::upgrade::upgrade;

/// The default transport protocol ID of a [`Replica`].
pub const SINGLE_LEADER_PROTOCOL: ProtocolId = ProtocolId::new(0x0021);

/// A running leader or follower, with a full copy of the data.
///
/// Clones share the node, but each has its own [freshness](Self::fresh),
/// [acknowledgement mode](Self::acknowledged) and [timeout](Self::within). The node runs on the current Tokio
/// runtime. It stops and releases its storage on [`shutdown`](Self::shutdown) or when the last clone is
/// dropped. The [crate page](crate) shows follower reads and promotion. [`Handle`] adds a readiness check and
/// streams of the status and of events.
///
/// ```
/// # use quorate_single_leader::{Change, Config, Replica};
/// # use quorate_single_leader::storage::MemoryStorage;
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let network = quorate_transport::MemoryNetwork::new(quorate_core::ClusterId::new(1));
/// # let transport = std::sync::Arc::new(network.join(quorate_core::NodeId::new(1)));
/// let config = Config::new(1, [1]).founded_by(1); // First start only.
/// let leader = Replica::start(transport, MemoryStorage::random()?, config).await?;
/// leader.put("draft", "text").await?;
/// leader.write(vec![Change::delete("draft"), Change::put("post", "text")]).await?;
/// let (values, _position) = leader.read(["draft", "post"]).await?;
/// assert_eq!(values, [None, Some("text".into())]);
/// # Ok(()) }
/// ```
#[doc(alias("primary-backup", "follower", "read replica"))]
#[derive(Clone)]
pub struct Replica {
    host: Arc<Running<Node>>,
    within: Duration,
    acknowledge: Option<Acknowledge>,
    freshness: Freshness,
}

impl Replica {
    /// Starts a node. The transport's node ID must equal [`Config::node`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves no node running. A read or [conversion](crate::protocol::upgrade) of the
    /// storage that is already on a blocking thread finishes, then releases the storage.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid or does not fit the transport, the protocol ID is in use, or the
    /// system's random number generator fails. Also fails if the storage cannot be read, has a corrupt log or
    /// metadata, is another node's or another named cluster's, or is an unfinished restore. Nothing is left
    /// running.
    pub async fn start(
        transport: Arc<dyn Transport>,
        storage: impl Storage,
        config: Config,
    ) -> Result<Self, StartError> {
        Self::start_observed(transport, SINGLE_LEADER_PROTOCOL, storage, config, |_| {}).await
    }

    /// Starts a node with a custom protocol ID and an event callback.
    ///
    /// Distinct protocol IDs let groups share a transport. `observer` runs on the node's task and must not
    /// block. It receives the writes lost in a failover. Errors and cancel safety are as for
    /// [`start`](Self::start).
    pub async fn start_observed(
        transport: Arc<dyn Transport>,
        protocol: ProtocolId,
        storage: impl Storage,
        config: Config,
        observer: impl FnMut(&Event) + Send + 'static,
    ) -> Result<Self, StartError> {
        let node = config.node;
        let requests_max = config.writes_max.saturating_add(config.reads_max);
        let limits =
            [("entry_bytes_max", config.entry_bytes_max), ("batch_bytes_max", config.batch_bytes_max)];
        let cluster = transport.local().cluster;
        let checked = config.clone();
        let read = move |storage: &mut dyn Storage| {
            upgrade(storage, &checked)?;
            Ok(Recovered::read(storage)?)
        };
        let new = |mut recovered: Recovered, boot| {
            quorate_storage::internal::restored::start_in(&mut recovered.states, cluster);
            Node::new(config, &recovered, boot, Time::ZERO)
        };
        let (core, name, storage) = open(&*transport, node, &limits, storage, read, new).await?;
        let host = Arc::new(start_driver(
            core,
            name,
            storage,
            transport,
            protocol,
            Box::new(observer),
            requests_max,
        )?);
        Ok(Self { host, within: WITHIN, acknowledge: None, freshness: Freshness::HEALTHY })
    }

    /// Returns a handle whose reads require this freshness. Default: [`Freshness::HEALTHY`].
    #[must_use]
    pub fn fresh(&self, freshness: Freshness) -> Self {
        Self { freshness, ..self.clone() }
    }

    /// Returns a handle whose writes use this acknowledgement mode. If it is weaker than the configured mode,
    /// even [`Promotion::Lossless`] can lose them.
    #[must_use]
    pub fn acknowledged(&self, acknowledge: Acknowledge) -> Self {
        Self { acknowledge: Some(acknowledge), ..self.clone() }
    }

    /// Returns a handle with this request timeout. Default: 5 s.
    #[doc(alias = "timeout")]
    #[must_use]
    pub fn within(&self, within: Duration) -> Self {
        Self { within, ..self.clone() }
    }

    /// Sets a key on the leader and returns the write's log position.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the write continues even if the future is dropped.
    ///
    /// # Errors
    ///
    /// [`Error::NotLeader`] on a follower. [`Error::outcome`] tells whether the write may have taken effect.
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<Mark, Error> {
        self.write(vec![Change::put(key, value)]).await
    }

    /// Deletes a key on the leader. Errors and cancel safety are as for [`put`](Self::put).
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<Mark, Error> {
        self.write(vec![Change::delete(key)]).await
    }

    /// Changes several keys on the leader. Readers on any node see all of the changes or none.
    ///
    /// Errors and cancel safety are as for [`put`](Self::put).
    pub async fn write(&self, changes: Vec<Change>) -> Result<Mark, Error> {
        match self.ask(Request::Write { changes, acknowledge: self.acknowledge }).await? {
            Reply::Written(mark) => Ok(mark),
            Reply::Read { .. } | Reply::Leads(_) => Err(Error::Stopped),
        }
    }

    /// Returns the key's value on this node.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// # Errors
    ///
    /// [`Error::Stale`] if the required [freshness](Self::fresh) is not reached in time, which by default
    /// means that the node is unhealthy. See also
    /// [`Error::Unacknowledged`], [`Error::Filling`], [`Error::Unfounded`], [`Error::Lost`] and
    /// [`Error::Corrupt`].
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Bytes>, Error> {
        let (mut values, _) = self.read([key]).await?;
        Ok(values.pop().flatten())
    }

    /// Reads several keys from one snapshot, and returns their values and its log position. Pass the position
    /// to [`Freshness::after`] for monotonic reads.
    ///
    /// Errors and cancel safety are as for [`get`](Self::get).
    pub async fn read(
        &self,
        keys: impl IntoIterator<Item = impl Into<Bytes>>,
    ) -> Result<(Vec<Option<Bytes>>, Mark), Error> {
        let keys = keys.into_iter().map(Into::into).collect();
        match self.ask(Request::Read { keys, freshness: self.freshness }).await? {
            Reply::Read { values, at } => Ok((values, at)),
            Reply::Written(_) | Reply::Leads(_) => Err(Error::Stopped),
        }
    }

    /// Makes this node the leader and fences the old one.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the promotion continues even if the future is dropped.
    ///
    /// # Errors
    ///
    /// After [`Error::Unfenced`], [`Error::Missing`], [`Error::Mismatch`], [`Error::Behind`] or
    /// [`Error::Filling`], the leader is unchanged. After [`Error::Outbid`], another promotion is taking
    /// over. After [`Error::Leaderless`], the group temporarily has no leader. A lossless promotion is
    /// [`Error::Invalid`] while this node has [reserved its stop](Replicated::reserve_stop).
    #[doc(alias = "failover")]
    pub async fn promote(&self, promotion: Promotion) -> Result<Epoch, Error> {
        if promotion == Promotion::Lossless && self.host.stop_checks.may_stop() {
            return Err(Error::Invalid {
                field: "promotion",
                reason: "this node has reserved its stop; promote another",
            });
        }
        match self.ask(Request::Promote(promotion)).await? {
            Reply::Leads(epoch) => Ok(epoch),
            Reply::Written(_) | Reply::Read { .. } => Err(Error::Stopped),
        }
    }

    /// Writes a consistent backup of this node to a new file, while the node keeps running. Back up a node
    /// that has [caught up](Status::is_full).
    ///
    /// To use it, [`restore`](quorate_storage::backup::restore) it into empty storage and start the same node
    /// ID on that:
    ///
    /// - In a live group, the node catches up before it serves reads or counts. If it was the leader, it
    ///   fetches the later writes from its followers and leads again.
    /// - If the whole group is lost, call [`promote`](Self::promote) with [`Promotion::Forced`]. Start the
    ///   other nodes with empty storage or their own backups.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the backup continues even if the future is dropped.
    ///
    /// # Errors
    ///
    /// Fails if the file exists or cannot be written, another backup is in progress, or the node stops.
    pub async fn backup(&self, path: impl AsRef<Path>) -> Result<(), BackupError> {
        let style = quorate_storage::Tenant::SingleLeader;
        let keyspaces = vec![RECORDS, CHECKSUMS, LOG, STAGED];
        self.host.source.backup(style, keyspaces, super::metadata::is_caught_up, path.as_ref()).await
    }

    /// Returns the node's status, which can be 100 ms old. Takes a lock.
    pub fn status(&self) -> Status {
        self.host.status()
    }

    /// How many more followers can fail before writes or fresh reads do. The loss of the leader always needs
    /// a promotion.
    ///
    /// It starts at 0, and can be 12 s old. Before a stop, ask [`Replicated::safe_to_stop`].
    pub fn fault_tolerance(&self) -> usize {
        self.host.stop_checks.fault_tolerance()
    }

    /// Waits, without a timeout, until the status satisfies `reached`.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// # Errors
    ///
    /// Returns the reason if the node stops first.
    pub async fn until(&self, reached: impl FnMut(&Status) -> bool) -> Result<Status, StopReason> {
        self.host.until(reached).await
    }

    /// Stops the node and waits up to 10 s for its storage to be released.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the node stops even if the future is dropped.
    pub async fn shutdown(&self) -> StopReason {
        self.host.shutdown().await
    }

    async fn ask(&self, request: Request) -> Result<Reply, Error> {
        self.host.call(request, self.within).await
    }
}

impl Handle for Replica {
    type Status = Status;
    type Event = Event;

    fn status(&self) -> Status {
        self.host.status()
    }

    fn watch(&self) -> Watch<Status> {
        self.host.watch()
    }

    fn events(&self) -> Events<Event> {
        self.host.events()
    }

    /// Fails until the node has [caught up](Status::is_full). A follower also fails it if its data is staler
    /// than five times the sum of [`Config::idle`] and [`Config::resend_after`]. The leader fails it if, for
    /// that long, it has heard from fewer followers than a write needs, or they have not stored one. Any node
    /// fails it while its storage has not responded for 5 s. The result can be 100 ms old.
    ///
    /// So the loss of the leader makes all nodes unready, and they refuse reads. To keep serving stale reads
    /// then, use [`Freshness::ANY`] and check [`Status::is_full`] instead.
    ///
    /// A corrupt key has no effect, because calls for other keys succeed. [`Event::Corrupt`] repeats until it
    /// is repaired.
    fn health(&self) -> Result<(), Unhealthy> {
        self.host.health()
    }

    async fn shutdown(&self) -> Stop {
        Handle::shutdown(&*self.host).await
    }

    async fn stopped(&self) -> Stop {
        self.host.stopped().await
    }
}

/// A follower may stop if the leader and enough other followers remain for writes and fresh reads. The leader
/// may not, because there is no automatic failover: [`promote`](Replica::promote) another node first.
///
/// A check costs each peer a sync. A refusal takes up to 4 s plus twice the sum of [`Config::idle`] and
/// [`Config::resend_after`].
impl Replicated for Replica {
    async fn reserve_stop(&self, time: Duration) -> Result<(), UnsafeToStop> {
        self.host.stop_checks.reserve_stop(self, time).await
    }
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Replica({})", self.status().node)
    }
}

/// It is not generic, so that the driver is compiled in this crate and not in each that starts a node.
fn start_driver(
    core: Node,
    name: ClusterName,
    storage: Box<dyn Storage>,
    transport: Arc<dyn Transport>,
    protocol: ProtocolId,
    observer: Box<dyn FnMut(&Event) + Send>,
    requests_max: usize,
) -> Result<Running<Node>, StartError> {
    Running::start(core, name, storage, transport, protocol, observer, requests_max)
}

/// The default request timeout.
const WITHIN: Duration = Duration::from_secs(5);
