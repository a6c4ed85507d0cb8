use std::hash::{Hash, Hasher};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{BoxStream, StreamExt};
use quorate_core::{Fingerprint, Liveness, NodeId, Rng, Time};
use quorate_driver::handle::{Events, Stop, Unhealthy, Watch};
use quorate_driver::seed::require_dial;
use quorate_driver::simulation::in_order;
use quorate_driver::{Driver, Handle};
use quorate_transport::Transport;

use crate::config::{check_address, invalid};
use crate::host::{Published, Request, SwimHost};
use crate::metadata::{Metadata, MetadataKey};
use crate::swim::Swim;
use crate::{Config, Error, Event, Members, MembershipStatus};

/// A running member of a gossip cluster. The [crate page](crate) has an example.
///
/// It gives each member's address to the transport, so other protocols on that transport can send to any
/// member. Clones share the node. Dropping the last one starts a [`leave`](Self::leave) in the background.
#[doc(alias("memberlist", "gossip", "cluster"))]
#[derive(Clone, Debug)]
#[must_use = "dropping a membership leaves the cluster"]
pub struct Membership(Arc<Inner>);

#[derive(Debug)]
pub(crate) struct Inner {
    id: NodeId,
    driver: Driver<SwimHost>,
    published: Published,
    /// Locked until a change is queued, which keeps the changes in order.
    metadata: Mutex<Metadata>,
}

impl Inner {
    /// Applies a change if its result fits and can be queued.
    pub(crate) fn change_metadata(&self, change: impl FnOnce(&mut Metadata)) -> Result<(), Error> {
        let mut metadata = self.metadata();
        let mut changed = metadata.clone();
        change(&mut changed);
        self.publish(&changed).map(|()| *metadata = changed)
    }

    pub(crate) fn release_key(&self, key: &str) {
        let mut metadata = self.metadata();
        metadata.keys.remove(key);
        // If the queue is full, the next change or flush sends the removal.
        let _ = self.publish(&metadata);
    }

    fn publish(&self, metadata: &Metadata) -> Result<(), Error> {
        self.driver.send(Request::SetMetadata(metadata.encode()?)).map_err(Error::NotQueued)
    }

    fn metadata(&self) -> MutexGuard<'_, Metadata> {
        self.metadata.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Membership {
    /// Starts a node, which joins through [`Config::seeds`] in the background and retries until it succeeds.
    ///
    /// # Errors
    ///
    /// As for [`Config::validate`]. [`Error::Config`] if the transport advertises no address, or a wildcard
    /// such as `0.0.0.0`, or if there are seeds and the transport cannot dial. [`Error::Register`] if the
    /// transport is shut down or already has a `Membership`.
    ///
    /// # Panics
    ///
    /// Panics outside a Tokio runtime, or if the runtime's timer is not enabled.
    pub fn start(transport: Arc<dyn Transport>, mut config: Config) -> Result<Self, Error> {
        let address = advertised_address(&*transport)?;
        let mut seed = Fingerprint::default();
        (transport.local(), &address).hash(&mut seed);
        let id = transport.local().node;
        let metadata = Metadata::new(config.metadata.clone());
        config.metadata = metadata.encode()?;
        let core = Swim::new(id, &address, config.clone(), Time::ZERO, Rng::from_seed(seed.finish()))?;
        if core.seeds().next().is_some() {
            require_dial(&*transport)
                .map_err(|error| invalid("seeds", &config.seeds, format!("empty, because {error}")))?;
        }
        let (driver, published) = SwimHost::start(transport, core, config)?;
        Ok(Self(Arc::new(Inner { id, driver, published, metadata: Mutex::new(metadata) })))
    }

    /// Waits until this node has met another member. A node with no seed but itself is a new cluster, and has
    /// joined.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// # Errors
    ///
    /// [`Error::NotJoined`] after `timeout`, with the cause for each seed. [`Error::NotQueued`] if the node
    /// stopped.
    pub async fn joined(&self, timeout: Duration) -> Result<(), Error> {
        let mut status = self.0.published.observer.receiver().clone();
        let joined = async { in_order(status.wait_for(MembershipStatus::has_joined)).await.map(drop) };
        match tokio::time::timeout(timeout, joined).await {
            Ok(joined) => joined.map_err(|_| Error::NotQueued(quorate_driver::Error::NotRunning)),
            Err(_) => {
                let pending = status.borrow().pending_seeds.clone();
                let seeds = pending.into_iter().map(|(seed, error)| (seed.to_string(), error)).collect();
                Err(Error::NotJoined { timeout, seeds })
            }
        }
    }

    /// Merges this node's cluster with that of the node at `address`, and returns that node's ID. Once it
    /// returns, [`members`](Self::members) has the other node's members, and that node knows this one.
    ///
    /// It makes one attempt of at most [`Config::sync_timeout`], and does not add the address to the seeds.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the attempt continues if the future is dropped.
    ///
    /// # Errors
    ///
    /// [`Error::Join`] with the cause, [`Error::Config`] for a malformed address, or [`Error::NotQueued`].
    pub async fn join(&self, address: impl ToString) -> Result<NodeId, Error> {
        let address = address.to_string().trim().to_owned();
        check_address("address", &address)?;
        let joined = self.0.driver.call(|reply| Request::Join(address.as_str().into(), reply)).await;
        let node = joined.map_err(Error::NotQueued)?.map_err(|cause| Error::Join { address, cause })?;
        self.0.driver.call(Request::Barrier).await.map_err(Error::NotQueued)?;
        Ok(node)
    }

    /// Removes a node that will not return, without waiting for the failure detector. All members see
    /// [`Event::Left`], even if it had already failed, and stop trying to reach it.
    ///
    /// It returns once another member knows, and can be repeated. A node that is still running joins again.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the removal continues if the future is dropped.
    ///
    /// # Errors
    ///
    /// [`Error::UnknownNode`], [`Error::Unacknowledged`] or [`Error::NotQueued`].
    #[doc(alias("force leave", "force-leave", "forget"))]
    pub async fn remove(&self, node: impl Into<NodeId>) -> Result<(), Error> {
        let node = node.into();
        if !self.0.driver.call(|reply| Request::Remove(node, reply)).await.map_err(Error::NotQueued)? {
            return Err(Error::UnknownNode(node));
        }
        self.confirm(node).await
    }

    /// The local node's ID.
    pub fn id(&self) -> NodeId {
        self.0.id
    }

    /// Returns the current members in O(1) time. After the node has stopped, it returns the last snapshot.
    pub fn members(&self) -> Members {
        self.0.published.members.borrow().clone()
    }

    /// Yields the current members, and then a snapshot after each change. A slow reader skips to the latest.
    ///
    /// A suspicion is not a change. The stream does not keep the node running, and ends when the node stops.
    pub fn watch(&self) -> BoxStream<'static, Members> {
        Watch::from(self.0.published.members.clone()).boxed()
    }

    /// Yields each change from now on. Read [`members`](Self::members) after this call to miss none.
    ///
    /// A reader that is more than 4,096 events behind gets [`Event::Lagged`]. The stream ends when the node
    /// stops.
    #[doc(alias = "subscribe")]
    pub fn events(&self) -> BoxStream<'static, Event> {
        let events = self.0.published.observer.events();
        events.map(|event| event.unwrap_or_else(|lagged| Event::Lagged { count: lagged.missed })).boxed()
    }

    /// Replaces this node's [plain metadata](crate::Member::metadata) without waiting, and leaves its keys
    /// alone. Other members may skip a value that is soon replaced.
    ///
    /// # Errors
    ///
    /// [`Error::MetadataTooLarge`] or [`Error::NotQueued`].
    pub fn set_metadata(&self, metadata: impl Into<Bytes>) -> Result<(), Error> {
        let plain = metadata.into();
        self.0.change_metadata(|metadata| metadata.plain = plain)
    }

    /// Becomes the only owner of a metadata key on this node, so that parts of a program cannot overwrite
    /// each other.
    ///
    /// The keys and the plain metadata share [`METADATA_MAX`](crate::METADATA_MAX) bytes. The keyed form
    /// takes 6 of them, and each key 4 more than its name and value. Other quorate crates claim names that
    /// begin with `quorate.`.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), quorate_membership::Error> {
    /// # let transport = std::sync::Arc::new(quorate_transport::MemoryNetwork::new(1.into()).join(1.into()));
    /// # let node = quorate_membership::Membership::start(transport, Default::default())?;
    /// let zone = node.claim_key("zone")?;
    /// zone.set("eu-1")?;
    /// node.flush().await?;
    /// assert_eq!(node.members()[0].value("zone"), Some(&b"eu-1"[..]));
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::KeyTaken`], or [`Error::Config`] unless the key has 1 to 255 bytes.
    #[doc(alias("tag", "label"))]
    pub fn claim_key(&self, key: &str) -> Result<MetadataKey, Error> {
        if !(1..=255).contains(&key.len()) {
            return Err(invalid("key", key, "1 to 255 bytes"));
        }
        let mut metadata = self.0.metadata();
        let key = Arc::<str>::from(key);
        if metadata.keys.contains_key(&key) {
            return Err(Error::KeyTaken(key.to_string()));
        }
        metadata.keys.insert(key.clone(), None);
        Ok(MetadataKey { node: Arc::downgrade(&self.0), key })
    }

    /// Waits until another member has this node's current metadata, which then spreads even if this process
    /// exits. A node without other members does not wait: it succeeds unless it remembers one that has
    /// failed.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// # Errors
    ///
    /// [`Error::Unacknowledged`] or [`Error::NotQueued`].
    pub async fn flush(&self) -> Result<(), Error> {
        self.0.change_metadata(|_| {})?;
        self.confirm(self.0.id).await
    }

    async fn confirm(&self, about: NodeId) -> Result<(), Error> {
        let confirmed = self.0.driver.call(|reply| Request::Confirm(about, reply)).await;
        self.0.driver.call(Request::Barrier).await.map_err(|_| Error::Unacknowledged)?;
        confirmed.unwrap_or(false).then_some(()).ok_or(Error::Unacknowledged)
    }

    /// Tells the cluster that this node is leaving, and stops the node. Call it before shutting down the
    /// transport.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the leave continues if the future is dropped.
    ///
    /// # Errors
    ///
    /// [`Error::LeaveUnacknowledged`] if no member answers within [`Config::leave_timeout`]. The node stops
    /// anyway.
    #[doc(alias = "shutdown")]
    pub async fn leave(&self) -> Result<(), Error> {
        self.0.driver.shutdown().await;
        let is_acknowledged = self.0.published.observer.receiver().borrow().leave_acknowledged;
        is_acknowledged.then_some(()).ok_or(Error::LeaveUnacknowledged)
    }
}

/// The node is healthy once it has joined, unless another process uses its ID. A shutdown is a
/// [`leave`](Membership::leave) whose result is not reported.
impl Handle for Membership {
    type Status = MembershipStatus;
    type Event = Event;

    fn status(&self) -> MembershipStatus {
        self.0.published.observer.status()
    }

    fn watch(&self) -> Watch<MembershipStatus> {
        self.0.driver.watch(self.0.published.observer.receiver().clone())
    }

    fn events(&self) -> Events<Event> {
        self.0.driver.events(self.0.published.observer.events())
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.0.driver.health()?;
        self.0.published.observer.receiver().borrow().health()
    }

    async fn shutdown(&self) -> Stop {
        self.0.driver.handle_shutdown().await
    }

    async fn stopped(&self) -> Stop {
        self.0.driver.handle_stopped().await
    }
}

/// A node is suspected from its first missed probe, or its leave, until it refutes or returns, or its
/// tombstone expires.
impl Liveness for Membership {
    fn is_suspected(&self, node: NodeId) -> bool {
        self.0.published.observer.receiver().borrow().suspected.contains(&node)
    }
}

fn advertised_address(transport: &dyn Transport) -> Result<String, Error> {
    let is_wildcard =
        |address: &str| address.parse().is_ok_and(|address: SocketAddr| address.ip().is_unspecified());
    match transport.advertised_address() {
        Some(address) if !is_wildcard(&address) => Ok(address),
        other => {
            let expected = "an address at which other nodes can reach this one; set it on the transport";
            Err(invalid("advertised_address", other, expected))
        }
    }
}
