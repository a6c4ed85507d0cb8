//! The async API: a running node and its keyspace handles.

#[cfg(feature = "backup")]
mod backup;
mod commands;
mod detector;
mod disk;
#[cfg(feature = "procedures")]
mod formation;
mod handle;
mod host;
mod keyspaces;
mod members;
#[cfg(feature = "metrics")]
mod metrics;
mod outage;
#[cfg(feature = "procedures")]
mod procedures;
#[cfg(feature = "scan")]
mod scan;
mod seeds;
mod session;
mod start;
#[cfg(feature = "typed")]
mod typed;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, Outcome};
use quorate_driver::handle::{Events, Observer, Replicated, Stop, Unhealthy, UnsafeToStop, Watch};
use quorate_driver::{Driver, Error as DriverError};
use quorate_storage::KeyspaceId;
use quorate_storage::error::StopReason;
use quorate_storage::internal::driver::stop_checks::Mailbox;
use tokio::sync::{oneshot, watch};

use self::commands::Command;
use self::detector::Detector;
use self::host::{Request, StoreHost};
#[cfg(feature = "consensus")]
pub use self::keyspaces::consensus::{Changed, Consensus};
pub use self::keyspaces::{Causal, LastWriter, Register, Siblings};
#[cfg(feature = "scan")]
pub use self::scan::Page;
pub use self::session::Session;
pub use self::start::{Builder, QUORUM_PROTOCOL};
#[cfg(feature = "typed")]
pub use self::typed::{Merge, Typed};
use crate::io::{Event, Input};
use crate::keyspace::{Keyspace, Manner};
use crate::node::Status;
use crate::node::fitness::NEEDS_OPERATOR;
use crate::view::View;
use crate::{Error, Progress};

/// A running node of a leaderless (Dynamo-style) key-value store. Clones share the node.
///
/// Any node can coordinate an operation on any key. Reads and writes return by their timeout, and
/// [`StoreError::outcome`] tells whether a failed one may have taken effect.
///
/// The node runs on the current Tokio runtime. It stops and releases its storage on [`shutdown`](Store::shutdown), or
/// when the last clone and keyspace handle are dropped. The [crate page](crate) shows how to start a cluster.
///
/// ```
#[doc = include_str!("store/doctest_setup.txt")]
/// let profiles = store.last_writer(PROFILES)?;
/// profiles.put("alice", "admin").await?;
/// assert_eq!(profiles.get("alice").await?, Some("admin".into()));
/// store.shutdown().await;
/// # Ok(()) }
/// ```
#[doc(alias("leaderless", "Dynamo", "key-value store"))]
#[derive(Clone)]
pub struct Store(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) node: NodeId,
    pub(crate) driver: Driver<StoreHost>,
    pub(crate) observer: Observer<Status, Event>,
    pub(crate) stop_checks: Mailbox,
    /// Why the node may not serve.
    pub(crate) unfit: watch::Receiver<Option<&'static str>>,
    pub(crate) view: watch::Receiver<View>,
    pub(crate) is_ready: watch::Receiver<bool>,
    #[cfg(feature = "analysis")]
    pub(crate) times: watch::Receiver<crate::AnswerTimes>,
    pub(crate) progress: watch::Receiver<Progress>,
    #[cfg(feature = "backup")]
    pub(crate) source: quorate_storage::internal::Source,
    pub(crate) keyspaces: BTreeMap<KeyspaceId, Keyspace>,
    pub(crate) operation_max: Duration,
    /// The greatest replication factor with which a record fits in a message.
    #[cfg(feature = "procedures")]
    pub(crate) replicas_max: u8,
    /// Whether the cluster writes self-describing values, once that is known.
    pub(crate) self_describing: watch::Receiver<Option<bool>>,
    /// The keyspaces whose merge functions read only bincode.
    #[cfg(feature = "typed")]
    pub(crate) bincode_keyspaces: Vec<KeyspaceId>,
    #[cfg(feature = "typed")]
    pub(crate) value_bytes_max: usize,
}

impl Store {
    /// Returns a handle to a causal keyspace, which keeps concurrent writes as siblings.
    ///
    /// # Errors
    ///
    /// Fails if the keyspace is not in [`Config::keyspaces`](crate::Config::keyspaces) or has another mode.
    pub fn causal(&self, keyspace: KeyspaceId) -> Result<Causal, KeyspaceError> {
        self.handle(keyspace, Manner::Causal).map(Causal)
    }

    /// Returns a handle to a last-writer-wins keyspace.
    ///
    /// # Errors
    ///
    /// Fails if the keyspace is not in [`Config::keyspaces`](crate::Config::keyspaces) or has another mode.
    pub fn last_writer(&self, keyspace: KeyspaceId) -> Result<LastWriter, KeyspaceError> {
        self.handle(keyspace, Manner::LastWriter).map(LastWriter)
    }

    /// Returns a handle to a keyspace of linearizable registers.
    ///
    /// # Errors
    ///
    /// Fails if the keyspace is not in [`Config::keyspaces`](crate::Config::keyspaces) or has another mode.
    pub fn register(&self, keyspace: KeyspaceId) -> Result<Register, KeyspaceError> {
        self.handle(keyspace, Manner::Register).map(Register)
    }

    /// Creates an empty session.
    pub fn session(&self) -> Session {
        Session::default()
    }

    /// Returns the node's status. Its counts can be 100 ms old. Takes a lock.
    pub fn status(&self) -> Status {
        self.0.observer.status()
    }

    /// Returns the progress of hinted handoff, repair and state transfer. It can be 100 ms old. Takes a lock.
    #[doc(alias("hint status", "repair status", "metrics"))]
    pub fn progress(&self) -> Progress {
        self.0.progress.borrow().clone()
    }

    /// Whether this node writes typed values in the self-describing encoding instead of bincode. It is `false` while the
    /// node starts, and until all members support that encoding. Takes a lock.
    pub fn writes_self_describing(&self) -> bool {
        *self.0.self_describing.borrow() == Some(true)
    }

    /// Returns a copy of the current membership view. Takes a lock.
    pub fn view(&self) -> View {
        self.0.view.borrow().clone()
    }

    /// Returns recent replica response times, updated every 100 ms, for estimating stale reads.
    ///
    /// ```
    #[doc = include_str!("store/doctest_setup.txt")]
    /// // Three replicas, reads and writes at ONE, 10 ms after the write.
    /// let stale = store.answer_times().staleness(3, 1, 1, std::time::Duration::from_millis(10));
    /// assert_eq!(stale, None, "a new node has too few samples");
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "analysis")]
    pub fn answer_times(&self) -> crate::AnswerTimes {
        self.0.times.borrow().clone()
    }

    /// Waits until the node's [`health`](crate::Handle::health) check passes. There is no timeout: a new node waits for its
    /// state transfer, and for members that are down.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// # Errors
    ///
    /// Says what to do if the node has stopped, is no member and is not adding itself, or is rejected by its cluster. A
    /// removed node first hands over its records.
    pub async fn ready(&self) -> Result<(), Unhealthy> {
        let is_final = |unfit: &Option<&str>| unfit.is_none_or(|reason| NEEDS_OPERATOR.contains(&reason));
        match self.0.unfit.clone().wait_for(is_final).await.map(|unfit| *unfit) {
            Ok(Some(reason)) => Err(Unhealthy::new(reason)),
            Ok(None) => self.0.driver.health(),
            Err(_) => Err(Unhealthy::stopped("the node has stopped")),
        }
    }

    /// Waits until the node has caught up by state transfer or bootstrap. A restarted node first hears from its peers,
    /// which may show that its storage is out of date.
    ///
    /// There is no timeout: it waits forever if the node is not a member and nothing adds it, or if the cluster was not
    /// bootstrapped with a seed or [`Start::Found`](crate::Start::Found). [`ready`](Self::ready) fails if the node is no member.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// # Errors
    ///
    /// Returns the reason if the node stops first.
    #[doc(alias = "state transfer")]
    pub async fn filled(&self) -> Result<Status, StopReason> {
        let is_running = self.0.is_ready.clone().wait_for(|is_ready| *is_ready).await.is_ok();
        if is_running { self.wait_for(|status| status.is_full).await } else { Err(self.ended().await) }
    }

    async fn wait_for(&self, is_reached: impl FnMut(&Status) -> bool) -> Result<Status, StopReason> {
        let mut status = self.0.observer.receiver().clone();
        // Drops the guard before the next await, so that the future is `Send`.
        let found = status.wait_for(is_reached).await.ok().map(|status| status.clone());
        match found {
            Some(status) => Ok(status),
            None => Err(self.ended().await),
        }
    }

    /// Marks a node as suspected or alive. Operations that need suspected nodes fail immediately. [`Builder::liveness`]
    /// does this automatically.
    pub fn suspect(&self, node: NodeId, suspected: bool) {
        self.0.driver.inbox().complete(Input::Suspicion { node, suspected });
    }

    /// Stops the node and waits up to 10 s for its storage to be released. Operations in flight fail with
    /// [`StoreError::Stopped`].
    ///
    /// For a planned restart, use [`shutdown_when_safe`](crate::handle::Replicated::shutdown_when_safe), which first waits until
    /// the cluster can spare the node.
    ///
    /// # Cancel safety
    ///
    /// Once polled, the node stops even if the future is dropped.
    pub async fn shutdown(&self) -> StopReason {
        StopReason::of(self.0.driver.shutdown().await)
    }

    /// Waits until the node stops and returns the reason.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    pub async fn ended(&self) -> StopReason {
        StopReason::of(self.0.driver.stopped().await)
    }

    async fn command<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<Result<T, Error>>) -> Command,
    ) -> Result<T, StoreError> {
        let answer = self.0.driver.call(|reply| Request::Command(command(reply))).await;
        Ok(answer.map_err(StoreError::unanswered)??)
    }

    /// Returns a handle if the keyspace is configured with this consistency mode.
    fn handle(&self, keyspace: KeyspaceId, wanted: Manner) -> Result<handle::Handle, KeyspaceError> {
        match self.0.keyspaces.get(&keyspace) {
            None => Err(KeyspaceError::Unknown(keyspace)),
            Some(Keyspace { manner, .. }) if *manner != wanted => {
                Err(KeyspaceError::Manner { keyspace, wanted, manner: *manner })
            }
            Some(_) => Ok(handle::Handle::new(self.clone(), keyspace)),
        }
    }
}

/// The node is healthy once it has [caught up](Store::filled), while it is in the view and not rejected by all other
/// members, and its storage responds within 5 s. Without a quorum it stays healthy, unless its operations have only failed for 5 s.
impl quorate_driver::Handle for Store {
    type Status = Status;
    type Event = Event;

    fn status(&self) -> Status {
        self.0.observer.status()
    }

    fn watch(&self) -> Watch<Status> {
        self.0.driver.watch(self.0.observer.receiver().clone())
    }

    fn events(&self) -> Events<Event> {
        self.0.driver.events(self.0.observer.events())
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.0.driver.health()?;
        self.0.unfit.borrow().map_or(Ok(()), |reason| Err(Unhealthy::new(reason)))
    }

    async fn shutdown(&self) -> Stop {
        self.0.driver.handle_shutdown().await
    }

    async fn stopped(&self) -> Stop {
        self.0.driver.handle_stopped().await
    }
}

/// A member may stop if each key keeps a majority of its replicas, among both the old and the new ones during a change. The check
/// assumes that any members can share a key, so with three replicas all other members must work. It costs each of them a sync,
/// and a refusal takes up to 4 s. A membership change or repair that needs a member waits while that has a reservation.
impl Replicated for Store {
    async fn reserve_stop(&self, time: Duration) -> Result<(), UnsafeToStop> {
        self.0.stop_checks.reserve_stop(self, time).await
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Store({})", self.0.node)
    }
}

/// Why a [`Store`] operation failed. [`outcome`](Self::outcome) tells whether it may have taken effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The node returned an error.
    #[error(transparent)]
    Failed(#[from] Error),
    /// The node had already stopped. The operation was not started.
    #[error("request not started: the node is not running; restart it or use another node")]
    NotRunning,
    /// The node stopped during the operation. The outcome is unknown.
    #[error("outcome unknown: the node stopped during the request; check its effect before retrying")]
    Stopped,
    /// A typed value cannot be encoded, or a stored value is not of the handle's type. Nothing was changed.
    #[error("the value does not match the handle's type, and nothing was changed: {0}")]
    Codec(String),
}

impl StoreError {
    /// Whether the operation may have taken effect.
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::Failed(error) => error.outcome(),
            Self::NotRunning | Self::Codec(_) => Outcome::NotDone,
            Self::Stopped => Outcome::Unknown,
        }
    }

    fn unanswered(error: DriverError) -> Self {
        match error {
            DriverError::Full { limit, .. } => Self::Failed(Error::Overloaded { limit }),
            DriverError::NotRunning => Self::NotRunning,
            _ => Self::Stopped,
        }
    }
}

/// Why a keyspace handle could not be created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyspaceError {
    /// The keyspace is not configured.
    #[error("{0} is not configured; add it with `Config::keyspace` on all nodes")]
    Unknown(KeyspaceId),
    /// The keyspace has a different consistency mode.
    #[error("{keyspace} is in {manner} mode, not {wanted} mode; use the {manner} handle")]
    Manner {
        /// The keyspace.
        keyspace: KeyspaceId,
        /// The requested mode.
        wanted: Manner,
        /// The configured mode.
        manner: Manner,
    },
}

impl KeyspaceError {
    /// Always [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

quorate_core::impl_has_outcome!(KeyspaceError, StoreError);
