mod driven;

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Time};
use quorate_driver::Handle;
use quorate_driver::handle::{Events, Replicated, Stop, Unhealthy, UnsafeToStop, Watch};
use quorate_storage::Storage;
use quorate_storage::backup::BackupError;
use quorate_storage::error::{StartError, StopReason};
use quorate_storage::internal::driver::cluster_name::ClusterName;
use quorate_storage::internal::driver::host::{Running, open};
use quorate_transport::{ProtocolId, Transport};

use super::config::Config;
use super::error::Error;
use super::io::{CHANGES, Event, LINKS, LONG, RECORDS, REMOVED, Recovered, Reply, Request};
use super::node::Node;
use super::node::call::Call;
use super::seen::{Context, Seen};
use super::status::Status;
use super::upgrade::upgrade;

/// The default transport protocol ID of a [`Site`].
pub const MULTI_LEADER_PROTOCOL: ProtocolId = ProtocolId::new(0x0022);

/// A running multi-leader site, which serves reads and writes locally. Clones share the site.
///
/// It runs on the current Tokio runtime. It stops and releases its storage on [`shutdown`](Self::shutdown) or
/// when the last clone is dropped. The [crate page](crate) shows how to link sites. [`Handle`] adds a
/// readiness check and streams of the status and of events.
///
/// Reads and writes wait only for the local storage, and set no timeout. To limit them, use
/// `tokio::time::timeout`.
///
/// ```
/// # use quorate_multi_leader::{Config, Conflicts, Site};
/// # use quorate_multi_leader::storage::MemoryStorage;
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let network = quorate_transport::MemoryNetwork::new(quorate_core::ClusterId::new(1));
/// # let transport = std::sync::Arc::new(network.join(quorate_core::NodeId::new(1)));
/// let config = Config::new(1).conflicts(Conflicts::Keep);
/// let site = Site::start(transport, MemoryStorage::random()?, config).await?;
/// let seen = site.read("cart").await?;
/// site.put("cart", "book").await?;
/// site.put_over("cart", "pen", &seen).await?; // `seen` predates the book, so both remain.
/// assert_eq!(site.read("cart").await?.values, ["book", "pen"]);
/// # Ok(()) }
/// ```
#[doc(alias("active-active", "multi-master"))]
#[derive(Clone)]
pub struct Site(Arc<Running<Node>>);

impl Site {
    /// Starts a site. The transport's node ID must equal [`Config::node`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves no node running. A read or [conversion](crate::protocol::upgrade) of the
    /// storage that is already on a blocking thread finishes, then releases the storage.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid or does not fit the transport, the protocol ID is in use, or the
    /// system's random number generator fails. Also fails if the storage cannot be read, has corrupt
    /// metadata, or belongs to another node, named cluster or conflict policy. Nothing is left running.
    pub async fn start(
        transport: Arc<dyn Transport>,
        storage: impl Storage,
        config: Config,
    ) -> Result<Self, StartError> {
        Self::start_observed(transport, MULTI_LEADER_PROTOCOL, storage, config, |_| {}).await
    }

    /// Starts a site with a custom protocol ID and an event callback.
    ///
    /// Distinct protocol IDs let sites share a transport. `observer` runs on the site's task and must not
    /// block. It receives the versions that lose conflicts. Errors and cancel safety are as for
    /// [`start`](Self::start).
    pub async fn start_observed(
        transport: Arc<dyn Transport>,
        protocol: ProtocolId,
        storage: impl Storage,
        config: Config,
        observer: impl FnMut(&Event) + Send + 'static,
    ) -> Result<Self, StartError> {
        let node = config.node;
        let requests_max = config.requests_max;
        let limits =
            [("record_bytes_max", config.record_bytes_max), ("batch_bytes_max", config.batch_bytes_max)];
        let cluster = transport.local().cluster;
        let checked = config.clone();
        let read = move |storage: &mut dyn Storage| {
            upgrade(storage, &checked)?;
            Ok(Recovered::read(storage)?)
        };
        let new = |mut recovered: Recovered, boot| {
            quorate_storage::internal::restored::start_in(&mut recovered.states, cluster);
            let mut node = Node::new(config, &recovered, boot, Time::ZERO)?;
            node.set_message_bytes_max(transport.body_max());
            Ok(node)
        };
        let (core, name, storage) = open(&*transport, node, &limits, storage, read, new).await?;
        let running =
            start_driver(core, name, storage, transport, protocol, Box::new(observer), requests_max)?;
        Ok(Self(Arc::new(running)))
    }

    /// Sets a key, replacing all its versions at this site. Returns when the write is durable here;
    /// replication is asynchronous.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the write continues even if the future is dropped.
    ///
    /// # Errors
    ///
    /// [`Error::outcome`] tells whether the write may have taken effect.
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<(), Error> {
        self.write(key.into(), Some(value.into()), None).await
    }

    /// Sets a key, replacing only the versions in `seen`, which may come from a read at another site. Other
    /// versions [conflict](super::Conflicts) with this write.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the write continues even if the future is dropped.
    ///
    /// # Errors
    ///
    /// [`Error::outcome`] tells whether the write may have taken effect.
    pub async fn put_over(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        seen: &Seen,
    ) -> Result<(), Error> {
        let seen = Some(Box::new(seen.context.clone()));
        self.write(key.into(), Some(value.into()), seen).await
    }

    /// Deletes the versions of a key that this site holds. Under last-writer-wins, earlier puts that arrive
    /// later lose to the delete too.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the write continues even if the future is dropped.
    ///
    /// # Errors
    ///
    /// [`Error::outcome`] tells whether the write may have taken effect.
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<(), Error> {
        self.write(key.into(), None, None).await
    }

    /// Returns the key's resolved value at this site.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// # Errors
    ///
    /// As for [`read`](Self::read).
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Bytes>, Error> {
        Ok(self.read(key).await?.value)
    }

    /// Returns the key's resolved value, siblings and context at this site.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// # Errors
    ///
    /// Fails if the key is too long, the record is corrupt, the conflict function panics, or the site is
    /// overloaded or stopped.
    pub async fn read(&self, key: impl Into<Bytes>) -> Result<Seen, Error> {
        match self.ask(Call::Client(Request::Read { key: key.into() })).await? {
            Reply::Read(seen) => Ok(*seen),
            Reply::Written => Err(Error::Stopped),
        }
    }

    /// Writes a consistent backup of this site to a new file, while the site keeps serving.
    ///
    /// [`restore`](quorate_storage::backup::restore) loads the file into empty storage for the same node ID.
    /// The restored site serves at once, with the backup's values until it has caught up. It gets back the
    /// later writes and deletes that any other site holds, however old the backup is.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the backup continues even if the future is dropped.
    ///
    /// # Errors
    ///
    /// Fails if the file exists or cannot be written, another backup is running, or the site stops.
    pub async fn backup(&self, path: impl AsRef<Path>) -> Result<(), BackupError> {
        let is_caught_up =
            self.status().links.iter().all(|(_, lag)| lag.time < Duration::MAX && lag.changes.is_some());
        let keyspaces = vec![RECORDS, CHANGES, REMOVED, LINKS, LONG];
        self.0
            .source
            .backup(quorate_storage::Tenant::MultiLeader, keyspaces, move |_| is_caught_up, path.as_ref())
            .await
    }

    /// Allows the next site that is heard as `peer` to be of another cluster. The two clusters then become
    /// one, and their records merge. This cannot be undone.
    ///
    /// Call it at one end of a link that is [refused](Event::Refused). It returns before the sites meet, and
    /// the permission ends when this site stops.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the permission is given even if the future is dropped.
    ///
    /// # Errors
    ///
    /// Fails if `peer` is not in [`Config::links`], or the site is overloaded or stopped.
    pub async fn merge_with(&self, peer: impl Into<NodeId>) -> Result<(), Error> {
        self.ask(Call::Merge(peer.into())).await.map(drop)
    }

    /// Waits until this site durably holds all that `peer` held at the call, within the filter of their link.
    ///
    /// That includes what the peer has received from other sites, but not what it lacks itself. Call it
    /// before the peer is removed, and before this site serves reads after it was added or restored. On an
    /// idle link it takes up to twice [`Config::idle`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect on replication. The call counts towards [`Config::requests_max`]
    /// until it ends.
    ///
    /// # Errors
    ///
    /// [`Error::Behind`] after `timeout`, also if only a [corrupt](Event::Damaged) or
    /// [oversized](Event::Oversized) key is missing. Also fails if `peer` is not in [`Config::links`], or the
    /// site is overloaded or stopped.
    #[doc(alias("drain", "barrier", "ready"))]
    pub async fn catch_up_with(&self, peer: impl Into<NodeId>, timeout: Duration) -> Result<(), Error> {
        self.0.call(Call::CatchUp(peer.into()), timeout).await.map(drop)
    }

    /// Returns the site's status, which can be 100 ms old. Takes a lock.
    pub fn status(&self) -> Status {
        self.0.status()
    }

    /// How many of this site and its linked sites can fail, so that each key that its links carry is still
    /// served.
    ///
    /// It starts at 0, and can be 12 s old. Before a stop, ask [`Replicated::safe_to_stop`].
    pub fn fault_tolerance(&self) -> usize {
        self.0.stop_checks.fault_tolerance()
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
        self.0.until(reached).await
    }

    /// Stops the site and waits up to 10 s for its storage to be released.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the site stops even if the future is dropped.
    pub async fn shutdown(&self) -> StopReason {
        self.0.shutdown().await
    }

    async fn write(&self, key: Bytes, value: Option<Bytes>, seen: Option<Box<Context>>) -> Result<(), Error> {
        self.ask(Call::Client(Request::Write { key, value, seen })).await.map(drop)
    }

    async fn ask(&self, call: Call) -> Result<Reply, Error> {
        self.0.call(call, Duration::MAX).await
    }
}

impl Handle for Site {
    type Status = Status;
    type Event = Event;

    fn status(&self) -> Status {
        self.0.status()
    }

    fn watch(&self) -> Watch<Status> {
        self.0.watch()
    }

    fn events(&self) -> Events<Event> {
        self.0.events()
    }

    /// Fails while the site loads or rebuilds its indexes, or its storage has not responded for 5 s, because
    /// requests wait meanwhile. The result can be 100 ms old.
    ///
    /// A site serves without its peers, so their state has no effect. Nor has a key that cannot be
    /// replicated: see [`Event::Damaged`] and [`Event::Oversized`]. After a restore, wait for
    /// [`catch_up_with`](Site::catch_up_with) too.
    fn health(&self) -> Result<(), Unhealthy> {
        self.0.health()
    }

    async fn shutdown(&self) -> Stop {
        Handle::shutdown(&*self.0).await
    }

    async fn stopped(&self) -> Stop {
        self.0.stopped().await
    }
}

/// A site may stop once each key that its links carry is on a healthy linked site, with all changes from
/// before the call. Later writes may stay here until the restart, so move the clients first. Sites that are
/// linked only through this one keep serving, but do not converge meanwhile.
///
/// A check costs each peer a sync, and takes up to twice [`Config::idle`] on an idle link. A refusal takes up
/// to 4 s plus twice the sum of that and [`Config::resend_after`].
impl Replicated for Site {
    async fn reserve_stop(&self, time: Duration) -> Result<(), UnsafeToStop> {
        self.0.stop_checks.reserve_stop(self, time).await
    }
}

impl fmt::Debug for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Site({})", self.status().node)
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
