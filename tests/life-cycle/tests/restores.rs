//! Keeps each scheduled backup that has succeeded, restores it on a separate node, and compares the data with what
//! was acknowledged before that backup began.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use quorate::cluster::{Cluster, Config, TestCluster};
use quorate::driver::simulation;
use quorate_life_cycle::{Floors, Load, Release, Result, STORE};
use tempfile::TempDir;
use tokio::runtime::Builder;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::sleep;

pub(crate) struct Restores {
    load: Load,
    seed: u64,
    unchecked: UnboundedReceiver<KeptBackup>,
    _collector: JoinSet<()>,
}

/// A copy that the job's retention does not delete.
struct KeptBackup {
    name: String,
    folder: TempDir,
    /// What was acknowledged before the backup began.
    floors: Floors,
}

impl Restores {
    pub(crate) fn watch(directory: PathBuf, load: Load, seed: u64) -> Self {
        let (kept, unchecked) = unbounded_channel();
        let collector = JoinSet::from_iter([collect(directory, load.clone(), kept)]);
        Self { load, seed, unchecked, _collector: collector }
    }

    /// Restores each backup since the last call, and reports the keys that it lacks to the load.
    ///
    /// The restores have their own runtime and clock. So the cluster under load stands still meanwhile, which
    /// saves its calls and further backups.
    pub(crate) fn check(&mut self, release: Release) -> Result {
        let backups = Vec::from_iter(std::iter::from_fn(|| self.unchecked.try_recv().ok()));
        if backups.is_empty() {
            return Ok(());
        }
        let load = self.load.clone();
        let seed = self.seed;
        let restores = thread::spawn(move || {
            let runtime = Builder::new_current_thread().enable_time().start_paused(true).build()?;
            runtime.block_on(async {
                let _simulation = simulation::enter(seed);
                restore_each(backups, release, &load).await
            })
        });
        restores.join().unwrap()
    }
}

async fn restore_each(backups: Vec<KeptBackup>, release: Release, load: &Load) -> Result {
    let start = async move |node: &Cluster| quorate_life_cycle::start(node, release).await;
    let mut cluster = TestCluster::start_with(1, |it: &mut Config| it.cache_bytes = 1 << 20, start).await?;
    for KeptBackup { name, folder, floors } in backups {
        let failed = |error| format!("cannot restore the backup {name}: {error}");
        cluster.restore(&folder).await.map_err(failed)?;
        cluster.ready().await.map_err(failed)?;
        let mut accesses = cluster.app(0).accesses.clone();
        // One event adds the leaderless store, so a backup can be older than that store.
        if !floors.has_writes(STORE) && !folder.path().join(format!("{STORE}.backup")).exists() {
            accesses.retain(|access| access.service() != STORE);
        }
        load.check_restored(&name, &accesses, &floors).await;
    }
    cluster.shutdown().await;
    Ok(())
}

/// A backup's folder exists before the backup reads anything, and loses its `.partial` once the backup has
/// succeeded.
async fn collect(directory: PathBuf, load: Load, kept: UnboundedSender<KeptBackup>) {
    // The floors of each backup that was seen, until it is kept.
    let mut seen = BTreeMap::new();
    let mut earlier_floors = load.floors();
    loop {
        let floors = load.floors();
        for entry in directory.read_dir().unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            let stem = name.trim_end_matches(".partial");
            let unkept = seen.entry(stem.to_owned()).or_insert_with(|| Some(earlier_floors.clone()));
            if let Some(floors) = unkept.take_if(|_| stem == name) {
                let folder = copy(&directory.join(&name));
                kept.send(KeptBackup { name, folder, floors }).unwrap();
            }
        }
        earlier_floors = floors;
        sleep(Duration::from_millis(100)).await;
    }
}

fn copy(folder: &Path) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    for entry in folder.read_dir().unwrap().map(|entry| entry.unwrap()) {
        fs::copy(entry.path(), copy.path().join(entry.file_name())).unwrap();
    }
    copy
}
