//! Carries out a [`Plan`] step by step, and resumes it after a crash.
//!
//! The application implements [`Cluster`]. The executor keeps no state of its own: its progress is in the
//! [`Catalog`]. Call [`Executor::resume`] at start-up or on becoming leader, and [`Executor::run`] for each
//! new plan. Or [`start`](Executor::start) it in the background, where it also retries the steps that have
//! failed.
//!
//! A step that keeps failing is set aside. It blocks only its own partition: the rest of the plan runs, and
//! so do later plans. [`Catalog::stuck`] lists such partitions.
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

use quorate_core::{Checkable, HasOutcome, InvalidConfig, NodeId, Outcome};
use tokio::sync::watch;

use crate::catalog::Change;
use crate::{BoxError, Catalog, Command, Error, Partition, Plan, Progress, Step};

mod run;
mod running;
mod session;

use run::{Run, Scope};
use running::Reporter;
pub use running::{ExecutorEvent, ExecutorStatus, RunningExecutor};
use session::Session;

/// The application's side of a rebalance: storage for the [`Catalog`], and the steps that change data.
///
/// Each step gets the descriptors that result from it. Store them with the data, for [`Partition::check`].
///
/// # Idempotence and fencing
///
/// A step can be dropped at any await, repeated after it succeeded, or delivered late by a former executor.
/// So if the partition's stored epoch is above the one given, or the partition was merged away, change
/// nothing. If it is equal, finish what is left of the step. Make this comparison atomic with the change, for
/// example in the partition's Raft log. Epochs can skip a number.
pub trait Cluster: Send + Sync + 'static {
    /// Reads the catalog. The read must reflect each command that was committed before it.
    fn load(&self) -> impl Future<Output = Result<Catalog, BoxError>> + Send;

    /// Passes the command to [`Catalog::apply`] atomically and durably, and returns whether that accepted it.
    /// Return an error if the outcome is unknown.
    fn commit(&self, command: &Command) -> impl Future<Output = Result<bool, BoxError>> + Send;

    /// Adds a replica on `node` and waits until it has caught up. With Raft: add a learner, then promote it.
    fn add_replica(
        &self,
        partition: &Partition,
        node: NodeId,
    ) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Removes the replica on `node`, after transferring leadership if it leads.
    ///
    /// The node may be down. When a cancelled addition is rolled back, the node may be a learner or no member
    /// at all.
    fn remove_replica(
        &self,
        partition: &Partition,
        node: NodeId,
    ) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Shrinks the partition with the ID of `left` to `left`, and creates `right` on the same nodes from the
    /// rest.
    fn split(&self, left: &Partition, right: &Partition)
    -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Stops `right` from serving, then extends its left neighbour to `merged` with its data. Both are on the
    /// same nodes. `merged` has the neighbour's ID and is the descriptor to fence with.
    fn merge(
        &self,
        merged: &Partition,
        right: &Partition,
    ) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Stores the descriptor and makes `node` the leader. Implement it before you turn on
    /// [`Planner::balance_leaders`](crate::planner::Planner::balance_leaders), because the default fails.
    fn transfer_leadership(
        &self,
        partition: &Partition,
        node: NodeId,
    ) -> impl Future<Output = Result<(), BoxError>> + Send {
        let _ = (partition, node);
        async { Err(Stuck::new("`Cluster::transfer_leadership` is not implemented").into()) }
    }
}

/// The error of a step that cannot succeed for now, as when its partition has no majority. The executor sets
/// the step aside without further attempts.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Stuck(String);

impl Stuck {
    /// Creates the error.
    pub fn new(reason: impl Into<String>) -> Self {
        Self(reason.into())
    }
}

/// The throttle and retry limits of an [`Executor`].
#[derive(Clone, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(default, deny_unknown_fields)
)]
#[non_exhaustive]
pub struct Config {
    /// How many operations run at once, at least 1. More finish sooner and disturb requests more. Default: 4.
    pub concurrency_max: usize,
    /// How many of them add or remove a replica on the same node, at least 1. Default: 2.
    pub concurrency_per_node_max: usize,
    /// Spaces the starts of copies so that their estimated sizes average this rate. Default: no limit.
    pub bytes_per_second: Option<u64>,
    /// The shortest time between the starts of two operations. Default: zero.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub start_interval_min: Duration,
    /// How long one attempt at a step may take. It must cover copying a partition. Default: 10 minutes.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub step_timeout: Duration,
    /// How long one `load` or `commit` may take. Default: 10 s.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub catalog_timeout: Duration,
    /// How often a step is tried before it is set aside, and a catalog access before the run fails, at
    /// least 1. Default: 10.
    pub attempts_max: u32,
    /// The delay before the first retry. It doubles each time. Default: 50 ms.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub backoff_min: Duration,
    /// The longest delay before a retry. Default: 5 s.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub backoff_max: Duration,
    /// Whether a failing step can be overtaken and set aside. Both need format version 2 of the catalog.
    /// Default: on.
    pub set_aside: bool,
}

impl Config {
    fn validate(&self) -> Result<(), Error> {
        Error::positive("concurrency_max", self.concurrency_max)?;
        Error::positive("concurrency_per_node_max", self.concurrency_per_node_max)?;
        Error::positive("bytes_per_second", self.bytes_per_second.unwrap_or(1))?;
        Error::positive("step_timeout", self.step_timeout)?;
        Error::positive("catalog_timeout", self.catalog_timeout)?;
        Error::positive("attempts_max", self.attempts_max)?;
        Error::backoff(self.backoff_min, self.backoff_max)
    }
}

impl Checkable for Config {
    fn check(&self) -> Result<(), InvalidConfig> {
        self.validate().map_err(Error::into_invalid_config)
    }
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
            set_aside: true,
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
    /// The last attempt failed. The step is set aside, and the plan goes on without it.
    Stuck(&'a (dyn std::error::Error + Send + Sync)),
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
    /// A step failed `attempts_max` times. All operations that do not depend on a failed step are done.
    #[error("cannot {step}; resume the plan, or cancel and resume it")]
    Step {
        /// The first step that failed. [`Catalog::stuck`] lists the partitions of all.
        step: Box<Step>,
        /// The error of the last attempt.
        source: BoxError,
    },
    /// Another executor finished this plan or cancelled it, and has submitted the next.
    #[error("another executor has ended the plan and submitted a new one")]
    Superseded,
    /// The [`RunningExecutor`] has stopped.
    #[error("the plan was not submitted: the executor has stopped")]
    Stopped,
}

impl HasOutcome for RunError {
    fn outcome(&self) -> Outcome {
        match self {
            Self::Rejected(_) | Self::Stopped => Outcome::NotDone,
            Self::Catalog(_) | Self::Step { .. } | Self::Superseded => Outcome::Unknown,
        }
    }
}

/// Runs plans against a [`Cluster`].
///
/// Operations overlap if they concern different partitions. They start in the plan's order, unless a step is
/// failing. Two executors may run at once, as after a leader change: each command applies once, and epochs
/// fence the steps.
#[doc(alias("rebalancer", "migration"))]
pub struct Executor<C> {
    cluster: Arc<C>,
    config: Config,
    listener: Arc<dyn Fn(Event<'_>) + Send + Sync>,
    /// Makes the active runs load the catalog again.
    changed: watch::Sender<()>,
    /// Set in the task of a `RunningExecutor`.
    reporter: Option<Reporter>,
}

impl<C: Cluster> Executor<C> {
    /// Creates an executor.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if a limit other than `start_interval_min` is zero, or `backoff_max` is below
    /// `backoff_min`.
    pub fn new(cluster: C, config: Config) -> Result<Self, Error> {
        config.validate()?;
        Ok(Self {
            cluster: Arc::new(cluster),
            config,
            listener: Arc::new(|_| {}),
            changed: watch::Sender::new(()),
            reporter: None,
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

    /// Stores the plan in the catalog and runs it until it is complete or cancelled. If the catalog's latest
    /// plan is this one, it resumes. A cancelled plan that has changed nothing starts again. The stuck steps
    /// of earlier plans are left for [`resume`](Self::resume).
    ///
    /// Dropping the future aborts the steps in flight, like a crash.
    ///
    /// # Errors
    ///
    /// See [`RunError`].
    pub async fn run(&self, plan: &Plan) -> Result<Progress, RunError> {
        let changed = self.changed.subscribe();
        Run::new(self, self.submit(plan).await?, Scope::Submitted).finish(changed).await
    }

    async fn submit(&self, plan: &Plan) -> Result<Session<'_, C>, RunError> {
        let mut session = Session::open(self).await?;
        let revision = session.catalog.revision();
        let catalog = &session.catalog;
        let has_ended = catalog.waiting().next().is_none()
            && catalog.steps().all(|(index, _)| index >= catalog.submitted());
        let again = has_ended && catalog.map().version() == plan.map_version();
        let is_stored = |catalog: &Catalog| plan.is_prefix_of(catalog.plan(), catalog.submitted());
        while !is_stored(&session.catalog) || (again && session.catalog.revision() == revision) {
            session.catalog.admit(plan)?;
            session.commit(Change::Submit(plan.clone())).await?;
        }
        Ok(session)
    }

    /// Runs what is left of the catalog's latest plan, and retries all stuck steps. Dropping the future is
    /// like a crash.
    ///
    /// # Errors
    ///
    /// See [`RunError`].
    pub async fn resume(&self) -> Result<Progress, RunError> {
        let changed = self.changed.subscribe();
        Run::new(self, Session::open(self).await?, Scope::All).finish(changed).await
    }

    /// Durably cancels the catalog's unfinished plan, if there is one.
    ///
    /// No further operation starts, and unfinished additions are rolled back. Other steps in flight are
    /// completed, so no extra replica remains. A run of this executor does that at once, and another executor
    /// after its next step or retry. If no run is active, call [`resume`](Self::resume).
    ///
    /// # Errors
    ///
    /// [`RunError::Catalog`].
    pub async fn cancel(&self) -> Result<(), RunError> {
        let mut session = Session::open(self).await?;
        while !session.catalog.is_idle() && !session.catalog.progress().cancelled {
            session.commit(Change::Cancel).await?;
        }
        self.changed.send_replace(());
        Ok(())
    }
}

impl<C> Clone for Executor<C> {
    fn clone(&self) -> Self {
        let Self { cluster, config, listener, changed, reporter } = self;
        Self {
            cluster: cluster.clone(),
            config: config.clone(),
            listener: listener.clone(),
            changed: changed.clone(),
            reporter: reporter.clone(),
        }
    }
}

impl<C> fmt::Debug for Executor<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Executor").field("config", &self.config).finish_non_exhaustive()
    }
}
