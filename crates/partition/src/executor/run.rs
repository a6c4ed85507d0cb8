use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};

use super::session::{Retries, Session, within};
use super::{Cluster, Event, EventKind, Executor, RunError, Stuck};
use crate::catalog::Change;
use crate::{BoxError, Catalog, Operation, Progress, Step};

/// One execution of the catalog's plan. Each step that is not set aside has a task.
pub(super) struct Run<'a, C> {
    executor: &'a Executor<C>,
    session: Session<'a, C>,
    scope: Scope,
    tasks: JoinSet<Result<(), BoxError>>,
    attempts: Vec<Attempt>,
    /// The steps that have used up their attempts, oldest first, each with the time.
    failed: Vec<(Step, Instant)>,
    /// Their last errors. The run ends with the first, once nothing else can be done.
    errors: Vec<(Step, BoxError)>,
    /// When the latest operation started, and how long the throttle delays the next.
    throttle: (Instant, Duration),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Scope {
    /// The plan without the steps that it took over.
    Submitted,
    All,
    /// Also later plans. Failed steps are retried without end.
    Background,
}

struct Attempt {
    step: Step,
    task: AbortHandle,
    retries: Retries,
    has_failed: bool,
}

impl<'a, C: Cluster> Run<'a, C> {
    pub(super) fn new(executor: &'a Executor<C>, session: Session<'a, C>, scope: Scope) -> Self {
        let throttle = (Instant::now(), Duration::ZERO);
        let tasks = JoinSet::new();
        Self {
            executor,
            session,
            scope,
            tasks,
            attempts: Vec::new(),
            failed: Vec::new(),
            errors: Vec::new(),
            throttle,
        }
    }

    pub(super) async fn finish(mut self, mut changed: watch::Receiver<()>) -> Result<Progress, RunError> {
        self.session.superseded = false;
        loop {
            self.report();
            if self.session.superseded && self.scope != Scope::Background {
                return Err(RunError::Superseded);
            }
            self.reconcile();
            let start = self
                .admissible()
                .map(|index| (index, self.throttle.1.saturating_sub(self.throttle.0.elapsed())));
            if let Some((index, Duration::ZERO)) = start {
                self.session.commit(self.session.catalog.change_to_start(index)).await?;
                continue;
            }
            // A step whose pause is over waits for the limits, and so for another attempt to end.
            let pauses = self.failed.iter().filter_map(|(_, since)| self.pause(*since));
            let pauses = pauses.filter(|pause| !pause.is_zero() || self.attempts.is_empty());
            let delay = pauses.chain(start.map(|(_, delay)| delay)).min();
            if self.attempts.is_empty() && delay.is_none() {
                return match self.errors.into_iter().next() {
                    Some((step, source)) => Err(RunError::Step { step: Box::new(step), source }),
                    None => Ok(self.session.catalog.progress()),
                };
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

    /// The time until a step that failed at `since` is tried again, if this run does that.
    fn pause(&self, since: Instant) -> Option<Duration> {
        (self.scope == Scope::Background)
            .then(|| self.executor.config.backoff_max.saturating_sub(since.elapsed()))
    }

    /// Aborts the tasks of steps that the catalog no longer lists, and starts the missing ones.
    fn reconcile(&mut self) {
        let catalog = &self.session.catalog;
        let config = &self.executor.config;
        self.attempts.retain(|attempt| {
            let is_listed = index_of(catalog, &attempt.step).is_some();
            if !is_listed {
                attempt.task.abort();
            }
            is_listed
        });
        self.failed.retain(|(step, _)| index_of(catalog, step).is_some());
        self.errors.retain(|(step, _)| index_of(catalog, step).is_some());
        let failed_at =
            |step: &Step| self.failed.iter().find(|(other, _)| other == step).map(|(_, since)| *since);
        let mut missing = Vec::from_iter(catalog.steps().filter(|(index, step)| {
            (self.scope != Scope::Submitted || *index < catalog.submitted())
                && self.attempts.iter().all(|attempt| attempt.step != **step)
                && failed_at(step).is_none_or(|since| self.pause(since) == Some(Duration::ZERO))
        }));
        missing.sort_by_key(|(_, step)| failed_at(step));
        for (index, step) in missing {
            let operation = &catalog.plan().operations()[index];
            if catalog.is_stuck(index) {
                // Stuck steps have limits of their own, so that they take no turn from the others.
                let retried = self.attempts.iter().filter_map(|attempt| index_of(catalog, &attempt.step));
                if !self.fits(operation, &Vec::from_iter(retried.filter(|index| catalog.is_stuck(*index)))) {
                    continue;
                }
            } else if operation.target().is_none() || matches!(step, Step::AddReplica { .. }) {
                // A removal that follows an addition belongs to an operation that has been counted.
                let seconds =
                    config.bytes_per_second.map_or(0.0, |rate| operation.bytes() as f64 / rate as f64);
                let copy = Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX);
                let owed = self.throttle.1.saturating_sub(self.throttle.0.elapsed());
                self.throttle = (Instant::now(), owed.saturating_add(copy.max(config.start_interval_min)));
            }
            self.failed.retain(|(other, _)| other != step);
            let task = self.tasks.spawn(perform(self.executor.clone(), step.clone(), Duration::ZERO));
            self.attempts.push(Attempt {
                step: step.clone(),
                task,
                retries: Retries::new(config),
                has_failed: false,
            });
            self.emit(EventKind::Started, index, step);
        }
    }

    /// The next operation to start, if one is within the concurrency limits.
    fn admissible(&self) -> Option<usize> {
        let catalog = &self.session.catalog;
        let running =
            Vec::from_iter(catalog.steps().map(|(index, _)| index).filter(|index| !catalog.is_stuck(*index)));
        if running.len() >= self.executor.config.concurrency_max {
            return None;
        }
        let fits = |index: &usize| self.fits(&catalog.plan().operations()[*index], &running);
        let is_failing =
            running.len() < catalog.steps().count() || self.attempts.iter().any(|it| it.has_failed);
        if is_failing && self.executor.config.set_aside {
            return catalog.startable().find(fits);
        }
        catalog.waiting().next().filter(|first| fits(first) && catalog.startable().next() == Some(*first))
    }

    /// Whether the limits allow an operation beside those with these indices.
    fn fits(&self, operation: &Operation, others: &[usize]) -> bool {
        let operations = self.session.catalog.plan().operations();
        let config = &self.executor.config;
        let nodes = |operation: &Operation| {
            let source = operation.source().filter(|_| !matches!(operation, Operation::Replace { .. }));
            source.into_iter().chain(operation.target())
        };
        let busy = |node| {
            others.iter().flat_map(|index| nodes(&operations[*index])).filter(|it| *it == node).count()
        };
        others.len() < config.concurrency_max
            && nodes(operation).all(|node| busy(node) < config.concurrency_per_node_max)
    }

    /// Records, retries or sets aside the step of a task that has ended.
    async fn settle(&mut self, task: tokio::task::Id, result: Result<(), BoxError>) -> Result<(), RunError> {
        let Some(position) = self.attempts.iter().position(|attempt| attempt.task.id() == task) else {
            return Ok(());
        };
        let mut attempt = self.attempts.remove(position);
        let Err(source) = result else { return self.record(&attempt.step).await };
        self.session.reload().await?;
        let Some(index) = index_of(&self.session.catalog, &attempt.step) else { return Ok(()) };
        let Some(delay) = attempt.retries.next().filter(|_| !source.is::<Stuck>()) else {
            return self.set_aside(attempt.step, source).await;
        };
        self.emit(EventKind::Retrying(&*source), index, &attempt.step);
        attempt.task = self.tasks.spawn(perform(self.executor.clone(), attempt.step.clone(), delay));
        self.attempts.push(Attempt { has_failed: true, ..attempt });
        Ok(())
    }

    async fn record(&mut self, step: &Step) -> Result<(), RunError> {
        let mut recorded = None;
        while let Some(index) = index_of(&self.session.catalog, step) {
            recorded = Some(index);
            self.session.commit(Change::FinishStep(index)).await?;
        }
        // A cancellation may have replaced the step with its rollback instead.
        let map = self.session.catalog.map();
        if let Some(index) =
            recorded.filter(|_| step.results().all(|result| map.get(result.id) == Some(result)))
        {
            self.emit(EventKind::Finished, index, step);
        }
        Ok(())
    }

    async fn set_aside(&mut self, step: Step, source: BoxError) -> Result<(), RunError> {
        let index = loop {
            let Some(index) = index_of(&self.session.catalog, &step) else { return Ok(()) };
            if self.session.catalog.is_stuck(index) || !self.executor.config.set_aside {
                break index;
            }
            self.session.commit(Change::SetAside(index)).await?;
        };
        self.emit(EventKind::Stuck(&*source), index, &step);
        self.failed.push((step.clone(), Instant::now()));
        self.report();
        match &self.executor.reporter {
            Some(reporter) => reporter.failure(Arc::new(RunError::Step { step: Box::new(step), source })),
            None => self.errors.push((step, source)),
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
            metrics::gauge!("quorate_partition_stuck_partitions", &labels)
                .set(catalog.stuck().count() as f64);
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
                EventKind::Retrying(_) | EventKind::Stuck(_) => "quorate_partition_step_retries_total",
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

fn index_of(catalog: &Catalog, step: &Step) -> Option<usize> {
    catalog.steps().find(|(_, other)| *other == step).map(|(index, _)| index)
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
            Step::TransferLeadership { partition, node } => {
                cluster.transfer_leadership(partition, *node).await
            }
        }
    };
    within(executor.config.step_timeout, call).await
}
