use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};

use super::session::{Retries, Session, within};
use super::{Cluster, Event, EventKind, Executor, RunError};
use crate::catalog::Change;
use crate::{BoxError, Operation, Progress, Step};

/// One execution of the catalog's plan. Each step that the catalog lists has a task.
pub(super) struct Run<'a, C> {
    executor: &'a Executor<C>,
    session: Session<'a, C>,
    tasks: JoinSet<Result<(), BoxError>>,
    attempts: BTreeMap<usize, Attempt>,
    /// When the latest operation started, and how long the throttle delays the next.
    throttle: (Instant, Duration),
}

struct Attempt {
    step: Step,
    task: AbortHandle,
    retries: Retries,
}

impl<'a, C: Cluster> Run<'a, C> {
    pub(super) fn new(executor: &'a Executor<C>, session: Session<'a, C>) -> Self {
        let throttle = (Instant::now(), Duration::ZERO);
        Self { executor, session, tasks: JoinSet::new(), attempts: BTreeMap::new(), throttle }
    }

    pub(super) async fn finish(mut self, mut changed: watch::Receiver<()>) -> Result<Progress, RunError> {
        self.session.superseded = false;
        loop {
            self.report();
            if self.session.superseded {
                return Err(RunError::Superseded);
            }
            if self.session.catalog.is_idle() {
                return Ok(self.session.catalog.progress());
            }
            self.reconcile();
            let delay = self.admissible().then(|| self.throttle.1.saturating_sub(self.throttle.0.elapsed()));
            if delay == Some(Duration::ZERO) {
                self.session.commit(Change::StartNext).await?;
                continue;
            }
            tokio::select! {
                biased;
                _ = changed.changed() => self.session.reload().await?,
                Some(joined) = self.tasks.join_next_with_id() => match joined {
                    Ok((task, result)) => self.settle(task, result).await?,
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    Err(error) => self.settle(error.id(), Err(error.into())).await?,
                },
                () = sleep(delay.unwrap_or_default()), if delay.is_some() => {}
            }
        }
    }

    /// Aborts the tasks of steps that the catalog no longer lists, and starts the missing ones.
    fn reconcile(&mut self) {
        let catalog = &self.session.catalog;
        self.attempts.retain(|index, attempt| {
            let listed = catalog.steps().any(|step| step == (*index, &attempt.step));
            if !listed {
                attempt.task.abort();
            }
            listed
        });
        let config = &self.executor.config;
        for (index, step) in catalog.steps() {
            if self.attempts.contains_key(&index) {
                continue;
            }
            let operation = &catalog.plan().operations()[index];
            // A removal that follows an addition belongs to an operation that has been counted.
            if operation.target().is_none() || matches!(step, Step::AddReplica { .. }) {
                let seconds =
                    config.bytes_per_second.map_or(0.0, |rate| operation.bytes() as f64 / rate as f64);
                let copy = Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX);
                let owed = self.throttle.1.saturating_sub(self.throttle.0.elapsed());
                self.throttle = (Instant::now(), owed.saturating_add(copy.max(config.start_interval_min)));
            }
            let task = self.tasks.spawn(perform(self.executor.clone(), step.clone(), Duration::ZERO));
            self.attempts.insert(index, Attempt { step: step.clone(), task, retries: Retries::new(config) });
            self.emit(EventKind::Started, index, step);
        }
    }

    /// Whether the next operation is within the concurrency limits.
    fn admissible(&self) -> bool {
        let (catalog, config) = (&self.session.catalog, &self.executor.config);
        let Some(next) = catalog.startable() else { return false };
        let running = || catalog.steps().map(|(index, _)| &catalog.plan().operations()[index]);
        let nodes = |operation: &Operation| [operation.source(), operation.target()].into_iter().flatten();
        let busy = |node| running().flat_map(nodes).filter(|other| *other == node).count();
        // The plan may count on the room that an earlier operation frees on the target.
        let vacating = next.target().is_some() && running().any(|other| other.source() == next.target());
        running().count() < config.concurrency_max
            && nodes(next).all(|node| busy(node) < config.concurrency_per_node_max)
            && !vacating
    }

    /// Records or retries the step of a task that has ended.
    async fn settle(&mut self, task: tokio::task::Id, result: Result<(), BoxError>) -> Result<(), RunError> {
        let Some(index) =
            self.attempts.iter().find(|(_, attempt)| attempt.task.id() == task).map(|(index, _)| *index)
        else {
            return Ok(());
        };
        let mut attempt = self.attempts.remove(&index).expect("it was just found");
        let listed =
            |session: &Session<'_, C>| session.catalog.steps().any(|step| step == (index, &attempt.step));
        match result {
            Ok(()) => {
                while listed(&self.session) {
                    self.session.commit(Change::FinishStep(index)).await?;
                }
                // A cancellation may have replaced the step with its rollback instead.
                let map = self.session.catalog.map();
                if attempt.step.results().all(|result| map.get(result.id) == Some(result)) {
                    self.emit(EventKind::Finished, index, &attempt.step);
                }
            }
            Err(source) => {
                self.session.reload().await?;
                if listed(&self.session) {
                    let Some(delay) = attempt.retries.next() else {
                        return Err(RunError::Step { step: Box::new(attempt.step), source });
                    };
                    self.emit(EventKind::Retrying(&*source), index, &attempt.step);
                    attempt.task =
                        self.tasks.spawn(perform(self.executor.clone(), attempt.step.clone(), delay));
                    self.attempts.insert(index, attempt);
                }
            }
        }
        Ok(())
    }

    fn report(&self) {
        let catalog = &self.session.catalog;
        #[cfg(feature = "metrics")]
        {
            let Progress { done, total, bytes_done, bytes_total, .. } = catalog.progress();
            let (operations, bytes) = if catalog.is_idle() {
                (0, 0)
            } else {
                (total.saturating_sub(done), bytes_total.saturating_sub(bytes_done))
            };
            let labels = [("cluster", catalog.map().cluster().to_string())];
            metrics::gauge!("quorate_partition_remaining_operations", &labels).set(operations as f64);
            metrics::gauge!("quorate_partition_remaining_bytes", &labels).set(bytes as f64);
        }
        if let Some(reporter) = &self.executor.reporter {
            reporter.catalog(catalog);
        }
    }

    fn emit(&self, kind: EventKind<'_>, operation: usize, step: &Step) {
        #[cfg(feature = "metrics")]
        {
            let name = match kind {
                EventKind::Started => "quorate_partition_steps_started_total",
                EventKind::Retrying(_) => "quorate_partition_step_retries_total",
                EventKind::Finished => "quorate_partition_steps_finished_total",
            };
            metrics::counter!(name, "cluster" => self.session.catalog.map().cluster().to_string())
                .increment(1);
        }
        let event = Event { kind, operation, step, progress: self.session.catalog.progress() };
        (self.executor.listener)(event);
        if let Some(reporter) = &self.executor.reporter {
            reporter.event(event);
        }
    }
}

async fn perform<C: Cluster>(executor: Executor<C>, step: Step, delay: Duration) -> Result<(), BoxError> {
    if !delay.is_zero() {
        sleep(delay).await;
    }
    let cluster = &executor.cluster;
    let call = async {
        match &step {
            Step::AddReplica { partition, node } => cluster.add_replica(partition, *node).await,
            Step::RemoveReplica { partition, node } => cluster.remove_replica(partition, *node).await,
            Step::Split { left, right } => cluster.split(left, right).await,
            Step::Merge { merged, right } => cluster.merge(merged, right).await,
        }
    };
    within(executor.config.step_timeout, call).await
}
