//! The engine on Tokio: its event loop, its links, and the procedures that need its storage.

mod admin;
mod any;
mod backup;
pub(crate) mod driver;
pub(crate) mod feed;
mod handle;
pub mod links;
mod proposals;
mod read_clock;
mod reads;
pub mod recovery;
mod sessions;
mod start;
pub(crate) mod stop;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use quorate_core::NodeId;
use quorate_transport::Transport;
use tokio::sync::watch;

pub(crate) use self::any::AnyNode;
use self::links::Links;
#[cfg(feature = "typed")]
pub(crate) use self::proposals::{Prepared, prepare, response};
#[cfg(feature = "typed")]
pub(crate) use self::reads::downcast;
pub use self::sessions::Session;
use self::stop::StopReason;
use crate::engine::{Applier, Status};
use crate::storage::Storage;
use crate::types::config::{Config, Draws};
use crate::types::error::StartError;
use crate::types::seed::Doubt;
use crate::types::state_machine::StateMachine;
use crate::types::state_machine::interceptor::Interceptor;

/// A Raft consensus node running on Tokio. Clones are handles to the same node.
///
/// Any member accepts proposals and linearizable reads; a follower forwards them to the leader. The timeouts
/// in [`Config`] bound the wait for consensus and for snapshots. They cover a slow `apply` only with
/// [`Config::apply_on_thread`].
/// [`shutdown`](Node::shutdown), or dropping the last handle, stops the node and releases its storage.
///
/// One node of a durable three-node counter. Run it on each host with that host's ID:
///
#[cfg_attr(all(feature = "typed", feature = "wal"), doc = "```no_run")]
#[cfg_attr(not(all(feature = "typed", feature = "wal")), doc = "```ignore")]
/// use std::sync::Arc;
/// use quorate_net::{ClusterId, Endpoint};
/// use quorate_raft::{ApplyContext, Config, Handle, Log, Node, SerdeStateMachine};
///
/// #[derive(Default, serde::Serialize, serde::Deserialize)]
/// struct Counter {
///     total: u64,
/// }
///
/// impl SerdeStateMachine for Counter {
///     type Command = u32;
///     type Response = u64;
///     fn apply(&mut self, amount: u32, _: &ApplyContext) -> u64 {
///         self.total = self.total.saturating_add(amount.into());
///         self.total
///     }
/// }
///
/// async fn run(id: u64) -> Result<(), Box<dyn std::error::Error>> {
///     let members = [(1, "db1:7000"), (2, "db2:7000"), (3, "db3:7000")];
///     let config = Config::new(id).members(members);
///     let cluster = ClusterId::from_name("orders-prod")?;
///     let address = format!("db{id}:7000");
///     let transport = Arc::new(Endpoint::builder(cluster, id.into()).bind(&address).await?);
///     let log = Log::open_healing("data")?;
///     let node = Node::start(config, log, Counter::default(), transport).await?;
///     node.wait(|status| status.leader.is_some()).await?;
///
///     let total = node.propose(5u32).await?;
///     assert!(node.read(|counter| counter.total).await? >= total);
///     Err(Handle::stopped(&node).await.into()) // Serve the other nodes until a failure.
/// }
/// ```
///
/// [`Handle::health`](crate::Handle::health) is its readiness check. The manual covers
/// [operations](crate::manual::operations), and [testing](crate::manual::testing) without sockets or files.
#[doc(alias("consensus", "leader election", "replicated log"))]
pub struct Node<S: StateMachine> {
    pub(crate) any: Arc<AnyNode>,
    /// Invariant in `S`, because the downcasts need the exact type that the node was started with.
    machine: PhantomData<fn(S) -> S>,
}

impl<S: StateMachine> Node<S> {
    /// Starts a node. See the [example](Node). Nodes that are given the same `transport` share it, if each has its own
    /// [`Config::group`](Config::group()).
    ///
    /// `machine` is the initial state. A stored snapshot is restored into it before this returns. Later
    /// commands are applied once they are known to be committed, and [`read`](Node::read) waits for them.
    /// Byte limits in `config` are lowered to fit the transport and the storage.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future stops any tasks that it started.
    ///
    /// # Errors
    ///
    /// [`StartError`]. Nothing is left running.
    pub async fn start(
        config: Config,
        storage: impl Storage,
        machine: S,
        transport: Arc<dyn Transport>,
    ) -> Result<Self, StartError> {
        let links = start::transport_links(&config, transport)?;
        Self::start_intercepted(config, storage, machine, links, Draws::random()?, None).await
    }

    /// Starts a node with explicit [`Links`] and random values. See the [example](links::TransportGroups).
    ///
    /// Use it with [`TransportGroups`](links::TransportGroups), for custom links, and in tests.
    /// `draws.boot` must be new for this node and group.
    ///
    /// # Cancel safety
    ///
    /// As for [`start`](Node::start).
    ///
    /// # Errors
    ///
    /// As for [`start`](Node::start).
    pub async fn start_with(
        config: Config,
        storage: impl Storage,
        machine: S,
        links: Arc<dyn Links>,
        draws: Draws,
    ) -> Result<Self, StartError> {
        Self::start_intercepted(config, storage, machine, links, draws, None).await
    }

    /// For `quorate-harness` only.
    #[doc(hidden)]
    pub async fn start_intercepted(
        config: Config,
        storage: impl Storage,
        machine: S,
        links: Arc<dyn Links>,
        draws: Draws,
        interceptor: Option<Box<dyn Interceptor<S>>>,
    ) -> Result<Self, StartError> {
        let applier = Box::new(move || Ok(Applier::new(machine)?.into_any(interceptor)));
        let any = start::start(config, Box::new(storage), applier, links, draws).await?;
        Ok(Self { any, machine: PhantomData })
    }

    /// This node's ID.
    pub fn id(&self) -> NodeId {
        self.any.id()
    }

    /// The node's current status, or its last one if it has stopped.
    pub fn status(&self) -> Status {
        self.any.status()
    }

    /// Subscribes to the status. Rapid changes may be coalesced. The channel closes when the node stops.
    pub fn watch(&self) -> watch::Receiver<Status> {
        self.any.watch()
    }

    /// Waits until the status satisfies `until`. Use `tokio::time::timeout` to limit the wait.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// # Errors
    ///
    /// The [`StopReason`], if the node stops first.
    pub async fn wait(&self, until: impl FnMut(&Status) -> bool) -> Result<Status, StopReason> {
        self.any.wait(until).await
    }

    /// Waits until the node has stopped and released its storage, and returns the reason.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    pub async fn stopped(&self) -> StopReason {
        self.any.stopped().await
    }

    /// Stops the node and waits until it has released its storage.
    ///
    /// A leader first transfers leadership, which takes at most about `election_timeout_max`. New proposals
    /// fail with [`NotRunning`](crate::ProposeError::NotRunning). Those that have not reached the state machine when the node
    /// stops fail with [`Stopped`](crate::ProposeError::Stopped), an unknown outcome. A running storage call or apply is
    /// awaited for up to 10 s.
    ///
    /// For a planned restart, use [`shutdown_when_safe`](crate::handle::Replicated::shutdown_when_safe), which first waits until
    /// the cluster can spare the node.
    ///
    /// # Cancel safety
    ///
    /// The node stops even if the future is dropped, once it was polled.
    pub async fn shutdown(&self) -> StopReason {
        self.any.shutdown().await
    }

    /// Why a node with a [`Seed`](crate::Seed) had not formed or joined a cluster at its last search. `None` while it
    /// is ready.
    pub fn doubt(&self) -> Option<Doubt> {
        self.any.doubt()
    }

    /// The names of the stored fields whose data this process has dropped, or whose backups are still kept; at most 64.
    /// See [`Event::FieldsDropped`](crate::Event::FieldsDropped).
    pub fn dropped_fields(&self) -> Vec<String> {
        self.any.dropped_fields()
    }

    /// The number of peer messages dropped because the [`Inbox`](crate::Inbox) was full.
    pub fn messages_dropped(&self) -> u64 {
        self.any.driver.inbox().messages_dropped()
    }

    /// The number of pending proposals and reads, across all handles.
    pub fn waiting(&self) -> usize {
        self.any.reads.used() + if self.any.is_stopping() { 0 } else { self.any.quota.count() }
    }
}

#[cfg(feature = "typed")]
impl<S: StateMachine> Node<S> {
    /// For `quorate-kv` only. Identifies the restore or forced recovery that has left this node as the only voter.
    #[doc(hidden)]
    pub async fn recovery_id(&self) -> Option<u64> {
        let (lineage, _) = self.any.ask(driver::Request::Lineage).await.ok()?;
        let is_alone = self.local_members().await.ok()?.voters().eq([self.id()]);
        lineage.last().filter(|_| is_alone && lineage.len() > 1).map(|instance| instance.0.get())
    }

    /// For `quorate-kv` only. Whether a recovered cluster took a command in the last term before this start.
    #[doc(hidden)]
    pub async fn had_served_since_recovery(&self) -> Result<bool, crate::types::error::ReadError> {
        // The log must be replayed first.
        self.any.read_barrier().await?;
        let stamped = self.any.ask(driver::Request::StampedTerm).await;
        Ok(Some(stamped.map_err(|_| crate::types::error::ReadError::Stopped)?) == self.any.term_at_start)
    }
}

impl<S: StateMachine> Clone for Node<S> {
    fn clone(&self) -> Self {
        Self { any: Arc::clone(&self.any), machine: PhantomData }
    }
}

impl<S: StateMachine> fmt::Debug for Node<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Node").field(&self.status()).finish()
    }
}
