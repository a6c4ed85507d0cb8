//! Progress of blocking work.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use tokio::time::Instant;

use crate::output::{clear_progress, show_progress};

/// Counts the bytes read.
#[derive(Clone, Default)]
pub(super) struct Progress(Arc<AtomicU64>);

impl Progress {
    /// Runs `work`, and describes it each second.
    pub(super) fn during<T>(action: &str, path: &Path, work: impl FnOnce(&Self) -> T) -> T {
        let progress = &Self::default();
        let start = Instant::now();
        std::thread::scope(|scope| {
            let (_working, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
                    show_progress(
                        &format!("{action} {}: read {} MiB", path.display(), progress.bytes() >> 20),
                        start,
                    );
                }
                clear_progress();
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
