//! Leader election and distributed locks with leases and fencing tokens, on a Raft group of their own.
//!
//! Start a [`Coordinator`] in each member, and a [`LockClient`] in any other process. The
//! [manual](crate::manual::locks) gives the guarantees and limits.
//!
#![cfg_attr(feature = "wal", doc = concat!("```no_run\n", include_str!("../../examples/election.rs"), "```"))]

mod claim;
mod error;
mod handle;
mod lease;
mod limits;
mod monitor;
mod observer;
mod remote;
mod table;
mod waiting;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use quorate_driver::handle::{Handle, Stop};
use quorate_transport::Transport;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use self::claim::Wait;
pub use self::error::LockError;
pub use self::lease::Lease;
use self::limits::RELEASE_WAIT;
pub use self::observer::Observer;
pub use self::remote::LockClient;
pub use self::table::{Holder, LockTable};
use crate::client::Client;
use crate::error::StartError;
use crate::status::StopReason;
use crate::storage::Storage;
use crate::{Config, Node};

/// A member of a lock and election service. Clones are handles to the same member.
///
/// Any member grants leases while a majority is reachable. Locks and elections share one set of names: an
/// election is a lock whose holder publishes a value.
#[doc(alias("distributed lock", "mutex", "leader election"))]
#[derive(Clone, Debug)]
pub struct Coordinator(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    node: Node<LockTable>,
    progress: watch::Receiver<monitor::Progress>,
    /// Each release in progress holds a receiver.
    releasing: watch::Sender<()>,
    monitor: AbortHandle,
    /// Whether `Handle::shutdown` was called.
    is_stopping: AtomicBool,
}

/// How a claim or an observer reaches the table.
#[derive(Clone, Debug)]
enum Access {
    Member(Coordinator),
    Remote(Client<LockTable>),
}

// A client's state is behind locks and stays valid after a panic. `Observer` has these traits in released
// versions.
impl std::panic::UnwindSafe for Access {}
impl std::panic::RefUnwindSafe for Access {}

impl Access {
    fn member(&self) -> Option<&Coordinator> {
        if let Self::Member(coordinator) = self { Some(coordinator) } else { None }
    }

    /// Waits until a member has lost its transport and its leader, so that no quorum can return.
    async fn cut_off(&self) {
        match self.member().map(Coordinator::node) {
            Some(node) if matches!(Handle::stopped(node).await, Stop::TransportClosed) => {
                let _ = node.wait(|status| status.leader.is_none()).await;
            }
            _ => std::future::pending().await,
        }
    }

    /// Waits until a member's node has stopped.
    async fn stopped(&self) {
        let Some(coordinator) = self.member() else { return std::future::pending().await };
        coordinator.node().stopped().await;
    }
}

impl Coordinator {
    /// Starts a member. The arguments are those of [`Node::start`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future stops any tasks that it started.
    ///
    /// # Errors
    ///
    /// As for [`Node::start`].
    pub async fn start(
        config: Config,
        storage: impl Storage,
        transport: Arc<dyn Transport>,
    ) -> Result<Self, StartError> {
        Ok(Self::new(Node::start(config, storage, LockTable::default(), transport).await?))
    }

    /// Wraps a node from [`Node::start_with`], for example to share a transport with other Raft groups.
    ///
    /// Wrap every node of the group: the one that leads it expires the leases.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    pub fn new(node: Node<LockTable>) -> Self {
        let (publish, progress) = watch::channel(monitor::Progress::default());
        let monitor = tokio::spawn(monitor::run(node.clone(), publish)).abort_handle();
        Self(Arc::new(Shared {
            node,
            progress,
            releasing: watch::Sender::new(()),
            monitor,
            is_stopping: false.into(),
        }))
    }

    /// Waits for the lock. Waiters are served in order of arrival, and the lock is not reentrant.
    ///
    /// `ttl` is how long the lock outlives a holder that has crashed, from 100 ms to 24 hours. Make it
    /// several times `election_timeout_max`, so that the lease survives a Raft election.
    ///
    /// The call also waits while there is no quorum. Use `tokio::time::timeout` to limit it.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the queue, or releases the lock if it was just granted.
    ///
    /// # Errors
    ///
    /// [`LockError`] for an invalid argument, a `ttl` too short for the network, a full table, a node that is
    /// stopped or misconfigured, or a transport that has shut down.
    pub async fn lock(&self, name: &str, ttl: Duration) -> Result<Lease, LockError> {
        self.campaign(name, "", ttl).await
    }

    /// Takes the lock if it is free, and returns `None` otherwise.
    ///
    /// # Cancel safety
    ///
    /// As for [`lock`](Self::lock).
    ///
    /// # Errors
    ///
    /// As for [`lock`](Self::lock), and [`LockError::Propose`] after 5 s or more without a quorum.
    pub async fn try_lock(&self, name: &str, ttl: Duration) -> Result<Option<Lease>, LockError> {
        claim::acquire(Access::Member(self.clone()), name, "", ttl, Wait::No).await
    }

    /// Waits to become the leader of the election `name`. It is [`lock`](Self::lock) with a `value` for
    /// observers, such as the caller's address.
    ///
    /// # Cancel safety
    ///
    /// As for [`lock`](Self::lock).
    ///
    /// # Errors
    ///
    /// As for [`lock`](Self::lock).
    pub async fn campaign(&self, name: &str, value: &str, ttl: Duration) -> Result<Lease, LockError> {
        claim::campaign(Access::Member(self.clone()), name, value, ttl).await
    }

    /// Returns the current leader or lock holder, with a linearizable read.
    ///
    /// # Cancel safety
    ///
    /// The call has no effect.
    ///
    /// # Errors
    ///
    /// [`LockError::Read`] without a quorum.
    #[doc(alias = "leader")]
    pub async fn holder(&self, name: &str) -> Result<Option<Holder>, LockError> {
        let name = name.to_owned();
        Ok(self.node().read(move |table| table.holder(&name)).await?)
    }

    /// Follows the leader of an election, or the holder of a lock.
    pub fn observe(&self, name: &str) -> Observer {
        Observer::new(Access::Member(self.clone()), name)
    }

    /// The Raft node, for status, membership changes and backups.
    pub fn node(&self) -> &Node<LockTable> {
        &self.0.node
    }

    /// Waits up to 5 s for dropped leases to be released, and then [stops the node](Node::shutdown).
    ///
    /// A lease that is still held reports its loss, and expires after its `ttl`.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the node may keep running. [`Handle::shutdown`] continues in that case.
    pub async fn shutdown(&self) -> StopReason {
        let _ = tokio::time::timeout(RELEASE_WAIT, self.0.releasing.closed()).await;
        self.node().shutdown().await
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.monitor.abort();
    }
}
