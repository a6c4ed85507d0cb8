//! What a node keeps for the application: its services' handles, its jobs, its call handlers and its rate
//! limiters.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_core::NodeId;
use quorate_driver::drain::OpenCalls;
use quorate_operator::report::TypeNames;
use quorate_raft::error::AdminError;
use quorate_raft::members::Members;
use quorate_raft::{Node, StateMachine};
use quorate_transport::Registration;

use super::registry::DRAIN_MAX;
use super::{Cluster, Error};

/// # Leader and members
///
/// Each Raft service has its own leader and its own list of members. These methods report on the first running one
/// that the program has started with `kv`, `raft`, `state_machine` or `discovery`. For another service, ask its
/// own handle.
impl Cluster {
    /// The leader, as far as this node knows. It is `None` during an election, and without a running Raft
    /// service.
    ///
    /// The answer can be out of date at once. For work that must run on one node, use a
    /// [job](super::manual::embedding#run-work-on-one-node).
    ///
    /// ```
    /// use quorate::Cluster;
    ///
    /// /// For a status page.
    /// fn is_leader(cluster: &Cluster) -> bool {
    ///     cluster.leader() == Some(cluster.node_id())
    /// }
    /// ```
    pub fn leader(&self) -> Option<NodeId> {
        self.handles.first_group()?.leader()
    }

    /// The members with their addresses and roles, as far as this node knows. It needs no leader. The list is
    /// empty until this node has joined.
    ///
    /// ```
    /// use quorate::cluster::{Cluster, Error};
    ///
    /// async fn print_members(cluster: &Cluster) -> Result<(), Error> {
    ///     for member in cluster.members().await?.nodes {
    ///         println!("{} at {}: {:?}", member.id, member.address, member.role);
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Members`] if no Raft service is running, or if that service is overloaded.
    pub async fn members(&self) -> Result<Members, Error> {
        let Some(group) = self.handles.first_group() else {
            return Err(Error::Members { source: "no Raft service is running on this node".into() });
        };
        group.members().await.map_err(|error| Error::Members { source: error.into() })
    }
}

/// A Raft node without the type of its state machine.
pub(super) trait Group: Send + Sync {
    fn has_stopped(&self) -> bool;
    fn leader(&self) -> Option<NodeId>;
    fn members(&self) -> BoxFuture<'_, Result<Members, AdminError>>;
}

impl<S: StateMachine> Group for Node<S> {
    fn has_stopped(&self) -> bool {
        super::Handle::health(self).is_err_and(|why| why.is_stopped())
    }

    fn leader(&self) -> Option<NodeId> {
        self.status().leader
    }

    fn members(&self) -> BoxFuture<'_, Result<Members, AdminError>> {
        self.local_members().boxed()
    }
}

#[derive(Default)]
pub(super) struct Handles(Mutex<State>);

#[derive(Default)]
pub(super) struct State {
    /// In the order of their starts.
    pub(super) groups: Vec<Arc<dyn Group>>,
    #[cfg(feature = "resilience-distributed")]
    pub(super) rate_limit_groups: Vec<super::rate_limits::OfferedGroup>,
    /// By service.
    pub(super) command_types: BTreeMap<String, TypeNames>,
    pub(super) call_handlers: Vec<Registration>,
    /// The calls that those handlers are answering.
    pub(super) open_calls: OpenCalls,
    #[cfg(feature = "resilience-distributed")]
    pub(super) rate_limits: Option<super::rate_limits::RateLimits>,
    /// The names of the limiters that have fetched their buckets.
    #[cfg(feature = "resilience-distributed")]
    pub(super) ready_rate_limits: std::collections::BTreeSet<String>,
    #[cfg(feature = "kv-redb")]
    pub(super) stores: Vec<quorate_kv::Kv>,
    #[cfg(feature = "kv-redb")]
    pub(super) jobs: Vec<super::jobs::StartedJob>,
    /// The job of the scheduled backups, which is also in `jobs`.
    #[cfg(feature = "kv-redb")]
    pub(super) backups: Option<quorate_kv::lock::job::Runner>,
}

impl Handles {
    pub(super) fn add_raft<S: StateMachine>(&self, node: &Node<S>) {
        self.lock().groups.push(Arc::new(node.clone()));
    }

    #[cfg(feature = "kv-redb")]
    pub(super) fn add_store(&self, store: &quorate_kv::Kv) {
        self.lock().stores.push(store.clone());
    }

    /// Stops the jobs, and waits until their locks and those that the application has dropped are released.
    pub(super) async fn release_locks(&self) {
        #[cfg(feature = "kv-redb")]
        {
            use futures_util::future::{join, join_all};

            let jobs = self.lock().jobs.clone();
            let stores = self.lock().stores.clone();
            let jobs_stopped = join_all(jobs.iter().map(|job| super::Handle::shutdown(&job.runner)));
            join(jobs_stopped, join_all(stores.iter().map(quorate_kv::Kv::locks_released))).await;
        }
    }

    /// Turns further calls away, and lets the handlers finish theirs.
    pub(super) async fn drain_calls(&self) {
        let open_calls = self.lock().open_calls.clone();
        if tokio::time::timeout(DRAIN_MAX, open_calls.drain()).await.is_err() {
            tracing::warn!("stopping, although some calls of members are still open after {DRAIN_MAX:?}");
        }
    }

    pub(super) async fn clear(&self) {
        let state = std::mem::take(&mut *self.lock());
        #[cfg(feature = "resilience-distributed")]
        if let Some(rate_limits) = &state.rate_limits {
            rate_limits.shutdown().await;
        }
        // The destructors of the application's handlers run without the lock.
        drop(state);
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// An optional service may have stopped.
    fn first_group(&self) -> Option<Arc<dyn Group>> {
        self.lock().groups.iter().find(|group| !group.has_stopped()).cloned()
    }
}
