use std::time::Duration;

use quorate_core::{Backoff, Jitter, Rng};
use tokio::time::{sleep, timeout};

use super::{Cluster, Config, Executor, RunError};
use crate::catalog::Change;
use crate::{BoxError, Catalog, Command};

/// A local copy of the catalog. It follows accepted commands, and is loaded again after any other outcome.
pub(super) struct Session<'a, C> {
    executor: &'a Executor<C>,
    pub(super) catalog: Catalog,
    /// Whether a load has found another plan.
    pub(super) superseded: bool,
    /// Consecutive commits after which the catalog had not changed.
    retries: Retries,
}

impl<'a, C: Cluster> Session<'a, C> {
    pub(super) async fn open(executor: &'a Executor<C>) -> Result<Self, RunError> {
        Ok(Self {
            executor,
            catalog: load(executor, 0).await?,
            superseded: false,
            retries: Retries::new(&executor.config),
        })
    }

    pub(super) async fn reload(&mut self) -> Result<(), RunError> {
        let catalog = load(self.executor, self.catalog.revision()).await?;
        self.superseded |= catalog.plan() != self.catalog.plan();
        self.catalog = catalog;
        Ok(())
    }

    /// Tries once. The caller reads the effect from `catalog`, and decides again.
    pub(super) async fn commit(&mut self, change: Change) -> Result<(), RunError> {
        let Executor { cluster, config, .. } = self.executor;
        let command = Command { revision: self.catalog.revision(), change };
        match within(config.catalog_timeout, cluster.commit(&command)).await {
            Ok(true) => self.catalog.apply(&command)?,
            outcome => {
                self.reload().await?;
                if self.catalog.revision() == command.revision {
                    let error = outcome.err().unwrap_or_else(|| "`commit` rejected a current command".into());
                    sleep(self.retries.next().ok_or(RunError::Catalog(error))?).await;
                    return Ok(());
                }
            }
        }
        self.retries = Retries::new(config);
        Ok(())
    }
}

/// The delays before the remaining attempts.
pub(super) struct Retries {
    left: u32,
    backoff: Backoff,
}

impl Retries {
    pub(super) fn new(config: &Config) -> Self {
        let backoff = Backoff::new(config.backoff_min, config.backoff_max, Jitter::None, Rng::from_seed(0));
        Self { left: config.attempts_max - 1, backoff }
    }

    pub(super) fn next(&mut self) -> Option<Duration> {
        self.left = self.left.checked_sub(1)?;
        Some(self.backoff.next_pause())
    }
}

pub(super) async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, BoxError>>,
) -> Result<T, BoxError> {
    timeout(limit, call).await.unwrap_or_else(|_| Err(format!("timed out after {limit:?}").into()))
}

/// Refuses a catalog that has gone back, as after a stale read or a restore from backup.
async fn load<C: Cluster>(executor: &Executor<C>, revision_min: u64) -> Result<Catalog, RunError> {
    let mut retries = Retries::new(&executor.config);
    loop {
        let error = match within(executor.config.catalog_timeout, executor.cluster.load()).await {
            Ok(catalog) if catalog.revision() >= revision_min => return Ok(catalog),
            Ok(catalog) => {
                format!("`load` went back from revision {revision_min} to {}", catalog.revision()).into()
            }
            Err(error) => error,
        };
        sleep(retries.next().ok_or(RunError::Catalog(error))?).await;
    }
}
