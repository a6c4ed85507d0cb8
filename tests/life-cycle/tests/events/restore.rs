//! Loses all disks, and restores a scheduled backup. The remote clients keep running.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_life_cycle::{Floors, Result};
use tokio::time::{sleep, timeout};

use super::Event;
use crate::observer::Cause;
use crate::world::World;

pub(super) const EVENT: Event = Event { name: "restore", run: |world| Box::pin(run(world)) };

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn a_scheduled_backup_is_restored() {
    crate::check(3, EVENT);
}

async fn run(world: &mut World) -> Result {
    let backup =
        timeout(BACKUP_WAIT_MAX, next_backup(world)).await.map_err(|_| "no backup was written")??;
    // These writes are lost.
    world.run_for(3).await;
    world.begin_fault().await;
    world.crash_all().await;
    for node in world.nodes() {
        world.causes.add(node, Cause::Restore);
    }
    world.load.restore(&backup.floors);
    Ok(world.cluster.restore(backup.folder).await?)
}

struct Backup {
    folder: PathBuf,
    /// What was acknowledged before the backup began.
    floors: Floors,
}

async fn next_backup(world: &World) -> Result<Backup> {
    let directory = &world.environment.backups;
    let earlier = BTreeSet::from_iter(folders(directory)?.iter().map(|folder| time_of(folder)));
    let mut floors = world.load.floors();
    loop {
        sleep(Duration::from_millis(20)).await;
        let mut new = folders(directory)?;
        new.retain(|folder| !earlier.contains(&time_of(folder)));
        if new.is_empty() {
            floors = world.load.floors();
        }
        if let Some(folder) = new.into_iter().find(|folder| !folder.to_string_lossy().ends_with(".partial")) {
            return Ok(Backup { folder, floors });
        }
    }
}

fn folders(directory: &Path) -> Result<Vec<PathBuf>> {
    directory.read_dir()?.map(|entry| Ok(entry?.path())).collect()
}

/// The start of a backup's name, which stays when the backup is complete.
fn time_of(folder: &Path) -> String {
    folder.file_name().unwrap().to_string_lossy().split('-').next().unwrap().to_owned()
}

const BACKUP_WAIT_MAX: Duration = Duration::from_secs(90);
