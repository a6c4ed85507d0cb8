//! Carries out a [`Plan`] step by step, and resumes it after a crash.
//!
//! The application implements [`Cluster`]. The executor keeps no state of its own: its progress is in the [`Catalog`].
//! Call [`Executor::resume`] at start-up or on becoming leader, and [`Executor::run`] for each new plan.
//!
//! ```
//! use std::sync::Mutex;
//!
//! use quorate_partition::executor::{Cluster, Config, Executor};
//! use quorate_partition::planner::{Node, Planner};
//! use quorate_partition::{BoxError, Catalog, Command, NodeId, Partition, PartitionMap};
//!
//! /// Keeps the catalog in memory, and has no data to move.
//! struct DryRun(Mutex<Catalog>);
//!
//! impl Cluster for DryRun {
//!     async fn load(&self) -> Result<Catalog, BoxError> {
//!         Ok(self.0.lock().unwrap().clone())
//!     }
//!     async fn commit(&self, command: &Command) -> Result<bool, BoxError> {
//!         Ok(self.0.lock().unwrap().apply(command).is_ok())
//!     }
//!     async fn add_replica(&self, _: &Partition, _: NodeId) -> Result<(), BoxError> { Ok(()) }
//!     async fn remove_replica(&self, _: &Partition, _: NodeId) -> Result<(), BoxError> { Ok(()) }
//!     async fn split(&self, _: &Partition, _: &Partition) -> Result<(), BoxError> { Ok(()) }
//!     async fn merge(&self, _: &Partition, _: &Partition) -> Result<(), BoxError> { Ok(()) }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), BoxError> {
//! let map = PartitionMap::ranges([1])?;
//! let plan = Planner::new(1).nodes([Node::new(1).drain(), Node::new(2)]).plan(&map)?;
//! let executor = Executor::new(DryRun(Mutex::new(Catalog::new(map))), Config::default())?
//!     .on_event(|event| println!("{:?}: {}", event.kind, event.step));
//! assert_eq!(executor.run(&plan).await?.done, 1);
//! assert_eq!(executor.cluster().load().await?.map().lookup(b"key").replicas(), [NodeId::new(2)]);
//! # Ok(())
//! # }
//! ```

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::NodeId;
use tokio::sync::watch;

use crate::catalog::Change;
use crate::{BoxError, Catalog, Command, Error, Partition, Plan, Progress, Step};

mod run;
mod session;

use run::Run;
use session::Session;

/// The application's side of a rebalance: storage for the [`Catalog`], and the four steps that change data.
///
/// Each step gets the descriptors that result from it. Store them with the data, for [`Partition::check`].
///
/// # Idempotence and fencing
///
/// A step can be dropped at any await, repeated after it succeeded, or delivered late by a former executor. So if the
/// partition's stored epoch is above the one given, or the partition was merged away, change nothing. If it is equal,
/// finish what is left of the step. Make this comparison atomic with the change, for example in the partition's Raft
/// log. Epochs can skip a number.
pub trait Cluster: Send + Sync + 'static {
    /// Reads the catalog. The read must reflect each command that was committed before it.
    fn load(&self) -> impl Future<Output = Result<Catalog, BoxError>> + Send;

    /// Passes the command to [`Catalog::apply`] atomically and durably, and returns whether that accepted it. Return an
    /// error if the outcome is unknown.
    fn commit(&self, command: &Command) -> impl Future<Output = Result<bool, BoxError>> + Send;

    /// Adds a replica on `node` and waits until it has caught up. With Raft: add a learner, then promote it.
    fn add_replica(
        &self,
        partition: &Partition,
        node: NodeId,
    ) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Removes the replica on `node`, after transferring leadership if it leads.
    ///
    /// The node may be down. When a cancelled addition is rolled back, the node may be a learner or no member at all.
    fn remove_replica(
        &self,
        partition: &Partition,
        node: NodeId,
    ) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Shrinks the partition with the ID of `left` to `left`, and creates `right` on the same nodes from the rest.
    fn split(&self, left: &Partition, right: &Partition)
    -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Stops `right` from serving, then extends its left neighbour to `merged` with its data. Both are on the same
    /// nodes. `merged` has the neighbour's ID and is the descriptor to fence with.
    fn merge(
        &self,
        merged: &Partition,
        right: &Partition,
    ) -> impl Future<Output = Result<(), BoxError>> + Send;
}

/// The throttle and retry limits of an [`Executor`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// How many operations run at once, at least 1. More finish sooner and disturb requests more. Default: 4.
    pub concurrency_max: usize,
    /// How many of them add or remove a replica on the same node, at least 1. Default: 2.
    pub concurrency_per_node_max: usize,
    /// Spaces the starts of copies so that their estimated sizes average this rate. Default: no limit.
    pub bytes_per_second: Option<u64>,
    /// The shortest time between the starts of two operations. Default: zero.
    pub start_interval_min: Duration,
    /// How long one attempt at a step may take. It must cover copying a partition. Default: 10 minutes.
    pub step_timeout: Duration,
    /// How long one `load` or `commit` may take. Default: 10 s.
    pub catalog_timeout: Duration,
    /// How often a step or catalog access is tried before the run fails, at least 1. Default: 10.
    pub attempts_max: u32,
    /// The delay before the first retry. It doubles each time. Default: 50 ms.
    pub backoff_min: Duration,
    /// The longest delay before a retry. Default: 5 s.
    pub backoff_max: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            concurrency_max: 4,
            concurrency_per_node_max: 2,
            bytes_per_second: None,
            start_interval_min: Duration::ZERO,
            step_timeout: Duration::from_secs(600),
            catalog_timeout: Duration::from_secs(10),
            attempts_max: 10,
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_secs(5),
        }
    }
}

/// A progress report.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Event<'a> {
    /// What happened.
    pub kind: EventKind<'a>,
    /// The index of the step's operation in the plan.
    pub operation: usize,
    /// The step that it happened to.
    pub step: &'a Step,
    /// The plan's progress afterwards.
    pub progress: Progress,
}

/// What happened to a step.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum EventKind<'a> {
    /// This run has started or resumed the step.
    Started,
    /// An attempt failed, and another follows.
    Retrying(&'a (dyn std::error::Error + Send + Sync)),
    /// The step is done and recorded in the map.
    Finished,
}

/// Why a run stopped early.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RunError {
    /// The plan is stale or invalid, or another is unfinished.
    #[error("the catalog rejected the plan")]
    Rejected(#[from] Error),
    /// The catalog could not be read or written. The last command may still take effect.
    #[error("cannot access the catalog; call `resume` when it is available")]
    Catalog(#[source] BoxError),
    /// A step failed `attempts_max` times. The plan is unfinished.
    #[error("cannot {step}; resume the plan, or cancel and resume it")]
    Step {
        /// The step that failed.
        step: Box<Step>,
        /// The error of the last attempt.
        source: BoxError,
    },
    /// Another executor finished this plan or cancelled it, and has submitted the next.
    #[error("another executor has ended the plan and submitted a new one")]
    Superseded,
}

/// Runs plans against a [`Cluster`].
///
/// Operations start in the plan's order and overlap if they concern different partitions. Two executors may run at
/// once, as after a leader change: each command applies once, and epochs fence the steps.
#[doc(alias("rebalancer", "migration"))]
pub struct Executor<C> {
    cluster: Arc<C>,
    config: Config,
    listener: Arc<dyn Fn(Event<'_>) + Send + Sync>,
    cancelled: watch::Sender<()>,
}

impl<C: Cluster> Executor<C> {
    /// Creates an executor.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if a limit other than `start_interval_min` is zero, or `backoff_max` is below `backoff_min`.
    pub fn new(cluster: C, config: Config) -> Result<Self, Error> {
        Error::positive("concurrency_max", config.concurrency_max)?;
        Error::positive("concurrency_per_node_max", config.concurrency_per_node_max)?;
        Error::positive("bytes_per_second", config.bytes_per_second.unwrap_or(1))?;
        Error::positive("step_timeout", config.step_timeout)?;
        Error::positive("catalog_timeout", config.catalog_timeout)?;
        Error::positive("attempts_max", config.attempts_max)?;
        Error::backoff(config.backoff_min, config.backoff_max)?;
        Ok(Self {
            cluster: Arc::new(cluster),
            config,
            listener: Arc::new(|_| {}),
            cancelled: watch::Sender::new(()),
        })
    }

    /// Sets the function that receives progress events. It must not block.
    #[must_use]
    pub fn on_event(self, listener: impl Fn(Event<'_>) + Send + Sync + 'static) -> Self {
        Self { listener: Arc::new(listener), ..self }
    }

    /// The application's cluster.
    pub fn cluster(&self) -> &C {
        &self.cluster
    }

    /// Stores the plan in the catalog and runs it until it is complete or cancelled. If the catalog's latest plan is
    /// this one, it resumes. A cancelled plan that has changed nothing starts again.
    ///
    /// Dropping the future aborts the steps in flight, like a crash.
    ///
    /// # Errors
    ///
    /// See [`RunError`].
    pub async fn run(&self, plan: &Plan) -> Result<Progress, RunError> {
        let cancelled = self.cancelled.subscribe();
        let mut session = Session::open(self).await?;
        let revision = session.catalog.revision();
        let catalog = &session.catalog;
        let again = catalog.is_idle() && catalog.map().version() == plan.map_version();
        while session.catalog.plan() != plan || (again && session.catalog.revision() == revision) {
            session.catalog.admit(plan)?;
            session.commit(Change::Submit(plan.clone())).await?;
        }
        Run::new(self, session).finish(cancelled).await
    }

    /// Runs what is left of the catalog's latest plan, if anything. Dropping the future is like a crash.
    ///
    /// # Errors
    ///
    /// See [`RunError`].
    pub async fn resume(&self) -> Result<Progress, RunError> {
        let cancelled = self.cancelled.subscribe();
        Run::new(self, Session::open(self).await?).finish(cancelled).await
    }

    /// Durably cancels the catalog's unfinished plan, if there is one.
    ///
    /// No further operation starts, and unfinished additions are rolled back. Other steps in flight are completed, so
    /// no extra replica remains. A run of this executor does that at once, and another executor after its next step or
    /// retry. If no run is active, call [`resume`](Self::resume).
    ///
    /// # Errors
    ///
    /// [`RunError::Catalog`].
    pub async fn cancel(&self) -> Result<(), RunError> {
        let mut session = Session::open(self).await?;
        while !session.catalog.is_idle() && !session.catalog.progress().cancelled {
            session.commit(Change::Cancel).await?;
        }
        self.cancelled.send_replace(());
        Ok(())
    }
}

impl<C> Clone for Executor<C> {
    fn clone(&self) -> Self {
        let Self { cluster, config, listener, cancelled } = self;
        Self {
            cluster: cluster.clone(),
            config: config.clone(),
            listener: listener.clone(),
            cancelled: cancelled.clone(),
        }
    }
}

impl<C> fmt::Debug for Executor<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Executor").field("config", &self.config).finish_non_exhaustive()
    }
}
