//! Wakes the waiting readers of each topic and of the event store, in this process and in others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::database::lock;

/// The signal of the event store. Topics count from 1.
pub(crate) const EVENTS: i32 = 0;

#[derive(Default)]
pub(crate) struct Signals {
    readers: Mutex<BTreeMap<i32, watch::Sender<()>>>,
    /// What other processes have yet to be told, and when that last grew.
    unsent: Mutex<(BTreeSet<i32>, Option<Instant>)>,
    has_unsent: Notify,
}

impl Signals {
    pub(crate) fn subscribe(&self, signal: i32) -> watch::Receiver<()> {
        let mut readers = lock(&self.readers);
        readers.retain(|_, sender| !sender.is_closed());
        readers.entry(signal).or_default().subscribe()
    }

    /// Wakes this process's readers of one signal, or of all.
    pub(crate) fn wake(&self, signal: Option<i32>) {
        lock(&self.readers)
            .range(signal.map_or(0..=i32::MAX, |signal| signal..=signal))
            .for_each(|(_, sender)| sender.send_replace(()));
    }

    /// Wakes the readers of all processes, after a commit. Transactions with a `NOTIFY` of their own would
    /// commit one at a time.
    pub(crate) fn announce(&self, signal: i32) {
        self.wake(Some(signal));
        let (signals, latest) = &mut *lock(&self.unsent);
        signals.insert(signal);
        *latest = Some(Instant::now());
        self.has_unsent.notify_one();
    }

    /// Whether a transaction can afford its own `NOTIFY`, which also arrives if the process exits at once.
    pub(crate) fn is_quiet(&self) -> bool {
        lock(&self.unsent).1.is_none_or(|latest| latest.elapsed() >= QUIET_AFTER)
    }

    /// Waits for announcements. It is cancel safe.
    pub(crate) async fn take_unsent(&self) -> BTreeSet<i32> {
        self.has_unsent.notified().await;
        std::mem::take(&mut lock(&self.unsent).0)
    }
}

const QUIET_AFTER: Duration = Duration::from_secs(1);
