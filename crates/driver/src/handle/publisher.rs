use std::sync::{Arc, OnceLock, Weak};

use tokio::sync::{broadcast, watch};

use super::{EVENTS_MAX, Events, Watch};

/// Publishes the status `S` and the events `E` of background work. Dropping its last clone ends the readers'
/// streams.
#[derive(Clone, Debug)]
pub struct Publisher<S, E> {
    status: watch::Sender<S>,
    /// Allocated for the first reader, since most nodes have none.
    events: Arc<OnceLock<broadcast::Sender<E>>>,
}

impl<S, E> Publisher<S, E> {
    /// Starts with this status.
    pub fn new(status: S) -> Self {
        Self { status: watch::Sender::new(status), events: Arc::default() }
    }

    /// Returns the reading side.
    pub fn observer(&self) -> Observer<S, E> {
        Observer { status: self.status.subscribe(), events: Arc::downgrade(&self.events) }
    }

    /// Replaces the status, and wakes its readers if it differs.
    pub fn set_status(&self, status: S)
    where
        S: PartialEq,
    {
        self.update_status(|current| std::mem::replace(current, status) != *current);
    }

    /// Changes the status in place, and wakes its readers if `change` returns `true`.
    pub fn update_status(&self, change: impl FnOnce(&mut S) -> bool) {
        self.status.send_if_modified(change);
    }

    /// The number of observers, watches and other receivers of the status.
    pub fn status_readers(&self) -> usize {
        self.status.receiver_count()
    }

    /// Sends an event to the current readers without waiting.
    pub fn emit(&self, event: E) {
        if let Some(events) = self.events.get() {
            // It fails only if no reader is left.
            let _ = events.send(event);
        }
    }
}

/// Reads what a [`Publisher`] publishes.
#[derive(Clone, Debug)]
pub struct Observer<S, E> {
    status: watch::Receiver<S>,
    events: Weak<OnceLock<broadcast::Sender<E>>>,
}

impl<S: Clone + Send + Sync + 'static, E: Clone + Send + 'static> Observer<S, E> {
    /// The latest status.
    pub fn status(&self) -> S {
        self.status.borrow().clone()
    }

    /// The status as a Tokio channel, to read it without a copy or to wait for a condition.
    pub fn receiver(&self) -> &watch::Receiver<S> {
        &self.status
    }

    /// Yields the latest status and then each change.
    pub fn watch(&self) -> Watch<S> {
        self.status.clone().into()
    }

    /// Yields each event from now on. A reader may fall 4,096 events behind before it misses any.
    pub fn events(&self) -> Events<E> {
        self.subscribe(EVENTS_MAX).into()
    }

    /// The events as a Tokio channel. The first reader's `capacity` applies to all readers.
    ///
    /// # Panics
    ///
    /// Panics if `capacity` is zero.
    pub fn subscribe(&self, capacity: usize) -> broadcast::Receiver<E> {
        match self.events.upgrade() {
            Some(events) => events.get_or_init(|| broadcast::Sender::new(capacity)).subscribe(),
            None => broadcast::channel(1).1,
        }
    }
}
