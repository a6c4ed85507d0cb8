//! Backups among the faults, and a restore of the last one onto three new nodes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;

use quorate_sharded::Error;
use quorate_sharded::recovery::check_backup;
use quorate_sim::Violation;
use tempfile::TempDir;

use super::faults::{self, Coverage};
use super::users::{PERMANENT, User};
use super::{PATIENCE, count};
use crate::store::{Newer, Slot, ms};

/// The latest backup, and its slots as the newer program reads them.
pub(super) struct Backups {
    directory: TempDir,
    latest: RefCell<Option<(PathBuf, BTreeMap<String, Slot>)>>,
}

impl Backups {
    pub(super) fn new() -> Self {
        Self { directory: tempfile::tempdir().unwrap(), latest: RefCell::default() }
    }

    /// Begins a few backups while steps run.
    pub(super) async fn take(&self, user: &mut User<'_>, coverage: &Coverage) -> Violation {
        for number in 0..3 {
            let (step, _) = faults::next_step(user.cluster, &mut user.rng, 100_000).await;
            let (client, path) = (user.client().await, self.directory.path().join(number.to_string()));
            let acknowledged = user.positions.borrow().clone();
            match client.backup_to(&path).await {
                Ok(()) => count(coverage, step, "backup"),
                Err(Error::Unavailable(_) | Error::Refused(_)) if !path.exists() => continue,
                Err(error) => return Violation::new("a backup fails only for a while", error.to_string()),
            }
            let mut slots = Vec::new();
            check_backup(&path, |range: Newer| slots.extend(range.0.0)).unwrap();
            let has_each_once = slots.is_sorted_by(|left, right| left.0 < right.0);
            let slots = BTreeMap::from_iter(slots);
            let has_writes = acknowledged.iter().all(|((key, value), position)| {
                slots.get(*key).is_some_and(|slot| slot.history.get(position - 1) == Some(value))
            });
            if !(has_each_once && has_writes && PERMANENT.iter().all(|key| slots.contains_key(*key))) {
                return Violation::new(
                    "a backup has each earlier write",
                    format!("{slots:?} after {acknowledged:?}"),
                );
            }
            self.latest.replace(Some((path, slots)));
        }
        std::future::pending().await
    }

    /// Destroys the cluster, and restores the latest backup while faults are aimed at its splits.
    pub(super) async fn restore(
        &self,
        operator: &mut User<'_>,
        coverage: &Coverage,
    ) -> Result<(), Violation> {
        let Some((path, expected)) = self.latest.take() else { return Ok(()) };
        let (cluster, mut rng) = (operator.cluster, operator.cluster.rng());
        cluster.nodes().iter().for_each(|node| cluster.crash(*node));
        cluster.program().0.replace_cluster(&mut rng);
        for node in 1..=3 {
            cluster.start(node).await?;
        }
        let restore = async {
            loop {
                match operator.client().await.restore_from(&path).await {
                    Err(Error::Indeterminate(_) | Error::Unavailable(_) | Error::Refused(_)) => {
                        operator.connection = None
                    }
                    Err(Error::Rejected(cause)) if cause.contains("already been restored") => return Ok(()),
                    result => {
                        return result
                            .map_err(|error| Violation::new("a restore resumes", error.to_string()));
                    }
                }
            }
        };
        let restored = Coverage::default();
        tokio::select! {
            biased;
            result = cluster.demand("a restore finishes", PATIENCE, restore) => result??,
            violation = faults::inject(cluster, 300_000, &restored) => return Err(violation),
        }
        if !restored.lock().unwrap().is_empty() {
            count(coverage, "restore", "fault");
        }
        faults::end(cluster).await?;
        let read = async {
            let (mut all, mut next) = (BTreeMap::new(), Some(String::new()));
            while let Some(start) = &next {
                match operator.client().await.query(start, ()).await {
                    Ok((slots, end)) => {
                        all.extend(slots);
                        next = end;
                    }
                    Err(_) => operator.connection = None,
                }
            }
            let is_healthy =
                |node| cluster.node(node).is_some_and(|it| it.server().is_some_and(|it| it.health().is_ok()));
            while !(1..=3).all(is_healthy) {
                cluster.pass(ms(100)).await;
            }
            all
        };
        let found = cluster.demand("a restored cluster serves", PATIENCE, read).await?;
        if found == expected {
            return Ok(());
        }
        Err(Violation::new("a restore has the backup's data", format!("{found:?} instead of {expected:?}")))
    }
}
