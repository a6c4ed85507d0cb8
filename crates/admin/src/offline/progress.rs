//! Progress of blocking work.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use tokio::time::Instant;

use crate::progress::{ClearOnDrop, Step, show};

/// Counts the bytes read.
#[derive(Clone, Default)]
pub(super) struct Progress(Arc<AtomicU64>);

impl Progress {
    pub(super) fn counter(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.0)
    }

    /// Runs `work`, and describes it each second.
    pub(super) fn during<T>(action: &str, path: &Path, work: impl FnOnce(&Self) -> T) -> T {
        let total = path.metadata().ok().filter(|file| file.is_file()).map(|file| file.len());
        Self::up_to(total, action, path, work)
    }

    /// Like [`during`](Self::during), for work that reads `total` bytes.
    pub(super) fn up_to<T>(
        total: Option<u64>,
        action: &str,
        path: &Path,
        work: impl FnOnce(&Self) -> T,
    ) -> T {
        let progress = &Self::default();
        let start = Instant::now();
        std::thread::scope(|scope| {
            let (_working, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                let _clear = ClearOnDrop;
                while ended.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
                    let done = progress.bytes();
                    let step = Step::from(format!("{action} {}: read {} MiB", path.display(), done >> 20));
                    // Some work cannot count its bytes.
                    match total {
                        Some(total) if done > 0 => show(&step.at(done, total), start),
                        _ => show(&step, start),
                    }
                }
            });
            work(progress)
        })
    }

    pub(super) fn add(&self, bytes: u64) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
