//! The async API: a running node and its keyspace handles.
//!
//! A call on a keyspace handle becomes an operation in [`handle`]. The [`host`] feeds it to the
//! [`Node`](crate::node::Node) on the node's task, and carries out the node's outputs: messages go to the
//! transport, and reads and writes to the [`disk`] worker. A client's handles send their operations through
//! [`remote`] to another process's [`server`] instead. This layer makes no protocol decision.

#[macro_use]
mod options;

// Rustdoc lists the methods of `Store` in the order of these modules. The blank lines keep rustfmt from
// sorting them.
mod start;

mod open;

pub(crate) mod crdt;

mod keyspaces;
mod lifecycle;

mod drain;
mod procedures;

pub(crate) mod export;

mod backup;
mod verify;

mod address_book;
mod commands;
mod conflicts;
mod detector;
mod disk;
mod formation;
pub(crate) mod handle;
mod host;
#[cfg(feature = "metrics")]
mod metrics;
mod outage;
mod outlets;
pub(crate) mod remote;
pub(crate) mod scan;
mod search;
mod server;
mod session;
#[cfg(feature = "typed")]
mod typed;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_core::{NodeId, Outcome};
use quorate_driver::handle::{Events, Observer, Replicated, Stop, Task, Unhealthy, UnsafeToStop, Watch};
use quorate_driver::{Driver, Error as DriverError};
use quorate_storage::KeyspaceId;
use quorate_storage::internal::driver::stop_checks::Mailbox;
use quorate_storage::internal::keyspace_names;
use tokio::sync::{oneshot, watch};

use self::commands::Command;
pub use self::conflicts::KeyspaceConflict;
use self::detector::Detector;
use self::host::{Request, StoreHost};
pub use self::keyspaces::consensus::{Changed, Consensus};
pub use self::keyspaces::{Causal, LastWriter, Register, Siblings};
use self::remote::ClientError;
pub use self::session::Session;
pub use self::start::{Builder, QUORUM_PROTOCOL};
#[cfg(feature = "typed")]
pub use self::typed::{Merge, Typed};
use crate::node::Status;
use crate::node::fitness::{CLOCK_AHEAD, CLOCK_BEHIND};
use crate::types::error::Error;
use crate::types::io::{Event, Input};
use crate::types::keyspace::{Keyspace, Manner};
use crate::types::progress::Progress;
use crate::types::view::View;

/// A running node of a leaderless (Dynamo-style) key-value store. Clones share the node.
///
/// Any node can coordinate an operation on any key. Reads and writes return by their timeout, and
/// [`StoreError::outcome`] tells whether a failed one may have taken effect.
///
/// The node runs on the current Tokio runtime. It stops and releases its storage on
/// [`shutdown`](Store::shutdown), or when the last clone and keyspace handle are dropped. The
/// [crate page](crate) shows how to start a cluster.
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
    /// It is empty while the node searches for its cluster, and stays empty if the node stops meanwhile.
    running: Arc<OnceLock<Running>>,
    /// The search, if the start has not waited for it.
    search: Option<Task>,
    /// What the search waits for, once it has lasted for the seed's timeout.
    overdue: watch::Receiver<Option<String>>,
    pub(crate) gate: drain::Gate,
    pub(crate) observer: Observer<Status, Event>,
    /// Why the node may not serve.
    pub(crate) unfit: watch::Receiver<Option<&'static str>>,
    pub(crate) view: watch::Receiver<View>,
    pub(crate) is_ready: watch::Receiver<bool>,
    pub(crate) times: watch::Receiver<crate::types::staleness::AnswerTimes>,
    pub(crate) progress: watch::Receiver<Progress>,
    pub(crate) source: quorate_storage::internal::Source,
    pub(crate) keyspaces: BTreeMap<KeyspaceId, Keyspace>,
    pub(crate) operation_max: Duration,
    /// The greatest replication factor with which a record fits in a message.
    pub(crate) replicas_max: u8,
    /// The configured replication factor, in a `Cluster`.
    pub(crate) replicas_wanted: Option<u8>,
    #[cfg(feature = "typed")]
    pub(crate) encodings: typed::EncodingSettings,
}

/// The parts of a node that need its cluster's view.
struct Running {
    driver: Driver<StoreHost>,
    stop_checks: Mailbox,
    hint_keyspace: KeyspaceId,
}

impl Store {
    async fn command<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<Result<T, Error>>) -> Command,
    ) -> Result<T, StoreError> {
        let running = self.running().ok_or(StoreError::NoCluster)?;
        let answer = running.driver.call(|reply| Request::Command(command(reply))).await;
        Ok(answer.map_err(StoreError::unanswered)??)
    }

    /// A node that still searches knows no members, so no input concerns it.
    fn submit(&self, input: Input) {
        if let Some(running) = self.running() {
            running.driver.inbox().complete(input);
        }
    }

    fn unhealthy(&self, reason: &'static str) -> Unhealthy {
        if let Some(remedy) = self.remedy_for_lost_members(reason) {
            return Unhealthy::new(format!("{reason}; {remedy}"));
        }
        let drift = match reason {
            CLOCK_AHEAD => self.0.progress.borrow().clock_ahead,
            CLOCK_BEHIND => self.0.progress.borrow().clock_behind,
            _ => None,
        };
        match drift {
            Some(drift) => Unhealthy::new(format!("clock drift of {drift:.1?}: {reason}")),
            None => Unhealthy::new(reason),
        }
    }
}

/// The node is healthy once it has [caught up](Store::filled), while it is in the view and not rejected by
/// all other members, and its storage responds within 5 s. Its clock must not be
/// [too far ahead](Progress::clock_ahead) or [behind](Progress::clock_behind). A majority of the members must
/// answer it, unless an operation has succeeded within 5 s, or those that answer are enough for the level of
/// its latest operation. Without a majority of healthy members, it also becomes unhealthy once its operations
/// have only failed for 5 s. Keys that lack a quorum do not make a node with such a majority unhealthy.
impl quorate_driver::Handle for Store {
    type Status = Status;
    type Event = Event;

    fn status(&self) -> Status {
        self.0.observer.status()
    }

    fn watch(&self) -> Watch<Status> {
        match self.running() {
            Some(running) => running.driver.watch(self.0.observer.receiver().clone()),
            None => self.0.observer.watch(),
        }
    }

    fn events(&self) -> Events<Event> {
        match self.running() {
            Some(running) => running.driver.events(self.0.observer.events()),
            None => self.0.observer.events(),
        }
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.running_or_why_not()?.driver.health()?;
        let unfit = *self.0.unfit.borrow();
        unfit.map_or(Ok(()), |reason| Err(self.unhealthy(reason)))
    }

    async fn shutdown(&self) -> Stop {
        match self.end_search().await {
            Ok(running) => running.driver.handle_shutdown().await,
            Err(stop) => stop,
        }
    }

    async fn stopped(&self) -> Stop {
        match self.after_search().await {
            Ok(running) => running.driver.handle_stopped().await,
            Err(stop) => stop,
        }
    }
}

/// A member may stop if each key keeps a majority of its replicas, among both the old and the new ones during
/// a change. The check assumes that any members can share a key, so with three replicas all other members
/// must work. It costs each of them a sync, and a refusal takes up to 4 s. A membership change or repair that
/// needs a member waits while that has a reservation.
impl Replicated for Store {
    async fn reserve_stop(&self, time: Duration) -> Result<(), UnsafeToStop> {
        let running = self.running_or_why_not().map_err(|why| UnsafeToStop::new(why.to_string()))?;
        running.stop_checks.reserve_stop(self, time).await
    }

    /// Waits until it is safe, [drains](Store::drain) the node for up to 5 s, and then shuts down.
    async fn shutdown_when_safe(&self, limit: Duration) -> Result<Stop, UnsafeToStop> {
        quorate_driver::handle::reserve_shutdown(self, limit).await?;
        // On a stalled disk, the drain would never end.
        let _ = tokio::time::timeout(DRAIN_MAX, self.drain()).await;
        Ok(quorate_driver::handle::Handle::shutdown(self).await)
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
    /// The node had already stopped, or is [draining](Store::drain). The operation was not started.
    #[error("request not started: the node is not running; restart it or use another node")]
    NotRunning,
    /// The node stopped during the operation. The outcome is unknown.
    #[error("outcome unknown: the node stopped during the request; check its effect before retrying")]
    Stopped,
    /// A typed value cannot be encoded, or a stored value is not of the handle's type. Nothing was changed.
    #[error("the value does not match the handle's type, and nothing was changed: {0}")]
    Codec(String),
    /// A [`Client`](crate::client::Client) has not reached a node, or the node has rejected it.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// An empty node has not found or formed the store within the operation's
    /// timeout. The operation was not started.
    #[error(
        "request not started: the node has not found or formed its cluster yet; its log says what it waits for"
    )]
    NoCluster,
}

impl StoreError {
    /// Whether the operation may have taken effect.
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::Failed(error) => error.outcome(),
            Self::Client(error) => error.outcome(),
            Self::NotRunning | Self::NoCluster | Self::Codec(_) => Outcome::NotDone,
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
    #[error("{} is not configured; add it with `Config::keyspace` on all nodes", keyspace_names::describe(*.0))]
    Unknown(KeyspaceId),
    /// The keyspace has a different consistency mode or data type. Sets, maps and counters count as causal.
    #[error("{} {}", keyspace_names::describe(*keyspace), describe_mismatch(*wanted, *manner))]
    Manner {
        /// The keyspace.
        keyspace: KeyspaceId,
        /// The requested mode.
        wanted: Manner,
        /// The configured mode.
        manner: Manner,
    },
}

fn describe_mismatch(wanted: Manner, manner: Manner) -> String {
    if wanted == manner {
        return "has another data type; use the handle for its entry in `Config::keyspaces`".into();
    }
    let data_types = if manner == Manner::Causal { ", or that of its set, map or counter" } else { "" };
    format!("is in {manner} mode, not {wanted} mode; use the {manner} handle{data_types}")
}

impl KeyspaceError {
    /// Always [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

quorate_core::impl_has_outcome!(KeyspaceError, StoreError);

/// The longest drain before a safe shutdown. It is well within the reservation of the stop.
const DRAIN_MAX: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    #[test]
    fn the_protocol_id_is_frozen() {
        assert_eq!(super::QUORUM_PROTOCOL.get(), 0x0020);
    }
}
