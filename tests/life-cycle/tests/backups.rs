//! Follows the directory of scheduled backups, as an operator's alert does.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_life_cycle::{Load, Property};
use tokio::time::{Instant, sleep};

/// Checks that backups keep coming outside faults, and that their number never falls below `KEEP` again.
pub(crate) async fn watch(directory: PathBuf, load: Load) {
    let mut seen = BTreeSet::new();
    let mut waiting_since = Instant::now();
    loop {
        sleep(Duration::from_millis(500)).await;
        let present = complete_backups(&directory);
        if load.is_faulty() || !present.is_subset(&seen) {
            waiting_since = Instant::now();
        }
        if waiting_since.elapsed() > INTERVAL + DELAY_MAX {
            let detail = format!("no backup was written in {:?}", waiting_since.elapsed());
            load.report("backups", Property::Undisturbed, detail);
            waiting_since = Instant::now();
        }
        if present.len() < seen.len().min(KEEP) {
            load.report("backups", Property::Consistent, format!("{seen:?} have become {present:?}"));
        }
        seen = present;
    }
}

fn complete_backups(directory: &Path) -> BTreeSet<String> {
    let names = directory.read_dir().unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| !name.ends_with(".partial")).collect()
}

pub(crate) const INTERVAL: Duration = Duration::from_secs(20);
pub(crate) const KEEP: usize = 2;
/// The lock of a crashed holder lasts for 10 s, and a backup on a slow network takes several seconds.
const DELAY_MAX: Duration = Duration::from_secs(15);
