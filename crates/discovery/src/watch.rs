use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::stream::{self, Stream, StreamExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::discovery::backoff;
use crate::{Error, Health, Instance, Provider};

/// A service's instances at one moment, ordered by ID. Clones share them.
///
/// Iterating over it yields the [`ready`](Self::ready) instances, which are those that a load balancer should use.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Snapshot(Arc<[Instance]>);

impl Snapshot {
    /// All instances, whatever their health.
    pub fn instances(&self) -> &[Instance] {
        &self.0
    }

    /// The instances that should receive requests: the healthy ones in the most preferred priority that has any.
    pub fn ready(&self) -> impl Iterator<Item = &Instance> {
        let healthy = self.0.iter().filter(|instance| instance.health == Health::Healthy);
        let preferred = healthy.clone().map(|instance| instance.priority).min();
        healthy.filter(move |instance| Some(instance.priority) == preferred)
    }
}

impl IntoIterator for Snapshot {
    type Item = Instance;
    type IntoIter = std::vec::IntoIter<Instance>;

    fn into_iter(self) -> Self::IntoIter {
        self.ready().cloned().collect::<Vec<_>>().into_iter()
    }
}

/// A [`Stream`] of a service's [`Snapshot`]s.
///
/// The first item is the current list, as soon as the source has given one. Each later item follows a change. A
/// slow reader skips to the newest list. While the source is unreachable the stream is silent, so the reader keeps
/// the last good list; [`error`](Self::error) says why.
///
/// Clones share one subscription, which ends when the last is dropped. A clone starts with the current list.
pub struct Watch {
    state: watch::Receiver<State>,
    changes: Pin<Box<dyn Stream<Item = Snapshot> + Send + Sync>>,
}

#[derive(Debug, Default)]
struct State {
    snapshot: Option<Snapshot>,
    error: Option<Error>,
}

impl Watch {
    pub(crate) fn start(provider: Arc<dyn Provider>, service: String) -> Self {
        let (state, receiver) = watch::channel(State::default());
        let publisher = Publisher { service, state };
        tokio::spawn(async move {
            tokio::select! {
                () = publisher.state.closed() => {}
                () = follow(&*provider, &publisher) => {}
            }
        });
        Self::new(receiver)
    }

    fn new(mut state: watch::Receiver<State>) -> Self {
        state.mark_changed();
        let changes = stream::unfold(state.clone(), |mut state| async move {
            loop {
                state.changed().await.ok()?;
                let snapshot = state.borrow_and_update().snapshot.clone();
                if let Some(snapshot) = snapshot {
                    return Some((snapshot, state));
                }
            }
        });
        Self { state, changes: Box::pin(changes.fuse()) }
    }

    /// Waits for the next snapshot, without a time limit. `None` means that the provider panicked or the runtime
    /// shut down.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses no snapshot.
    pub async fn next(&mut self) -> Option<Snapshot> {
        self.changes.next().await
    }

    /// The last good list, or `None` if the source has not answered yet.
    pub fn current(&self) -> Option<Snapshot> {
        self.state.borrow().snapshot.clone()
    }

    /// Why the list may be stale, or `None` if the last attempt to refresh it succeeded.
    pub fn error(&self) -> Option<Error> {
        self.state.borrow().error.clone()
    }
}

impl Stream for Watch {
    type Item = Snapshot;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Snapshot>> {
        self.changes.as_mut().poll_next(context)
    }
}

impl Clone for Watch {
    fn clone(&self) -> Self {
        Self::new(self.state.clone())
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Watch").field(&*self.state.borrow()).finish()
    }
}

/// Where a provider delivers one watch's lists.
#[derive(Debug)]
pub struct Publisher {
    service: String,
    state: watch::Sender<State>,
}

impl Publisher {
    /// Replaces the list and clears the error. Readers wake only if the list differs.
    ///
    /// Invalid instances are logged and left out. Of several with one ID, the last counts.
    pub fn publish(&self, instances: impl IntoIterator<Item = Instance>) {
        let mut by_id = BTreeMap::new();
        for instance in instances {
            match instance.validate() {
                Ok(()) => drop(by_id.insert(instance.id.clone(), instance)),
                Err(error) => tracing::warn!(service = self.service, %error, "ignoring an instance"),
            }
        }
        let snapshot = Some(Snapshot(by_id.into_values().collect()));
        self.state.send_if_modified(|state| {
            if state.error.take().is_some() {
                tracing::info!(service = self.service, "the discovery source is available again");
            }
            std::mem::replace(&mut state.snapshot, snapshot) != state.snapshot
        });
    }

    /// Marks the list as stale and keeps it. For a provider that retries on its own schedule.
    pub fn fail(&self, error: Error) {
        self.state.send_if_modified(|state| {
            if state.error.is_none() {
                tracing::warn!(service = self.service, %error, "keeping the last good list of instances");
            }
            state.error = Some(error);
            false
        });
    }
}

async fn follow(provider: &dyn Provider, publisher: &Publisher) {
    let mut backoff = backoff();
    loop {
        let started = Instant::now();
        if let Err(error) = provider.follow(&publisher.service, publisher).await {
            publisher.fail(error);
        }
        if started.elapsed().as_secs() > 0 {
            backoff.reset();
        }
        sleep(backoff.next_pause()).await;
    }
}
