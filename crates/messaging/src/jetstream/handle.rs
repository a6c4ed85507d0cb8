//! The handle contract of a [`JetStream`] broker.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_driver::handle::{
    Events, Handle, Observer, Publisher, ShutdownSignal, Stop, Task, Unhealthy, Watch,
};
use tokio::runtime;
use tokio::time::timeout;

use super::{JetStream, lock};
use crate::error::{Error, Result};
use crate::nats::api::Api;

/// The state of a [`JetStream`] broker.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct JetStreamStatus {
    /// Whether the broker is running and its client is connected to a server.
    pub is_connected: bool,
}

/// What happened to a [`JetStream`] broker.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum JetStreamEvent {
    /// The client lost its server, and is reconnecting.
    Disconnected,
    /// The client is connected again.
    Reconnected,
}

#[derive(Debug)]
pub(super) struct Lifecycle {
    /// The runtime on which the broker was created, so that a probe on another thread can start the monitor.
    runtime: Option<runtime::Handle>,
    /// Started by the first use of the [`Handle`].
    monitor: OnceLock<Monitor>,
    is_shut_down: AtomicBool,
}

#[derive(Debug)]
struct Monitor {
    observer: Observer<JetStreamStatus, JetStreamEvent>,
    task: Task,
}

impl Lifecycle {
    pub(super) fn new() -> Self {
        Self {
            runtime: runtime::Handle::try_current().ok(),
            monitor: OnceLock::new(),
            is_shut_down: false.into(),
        }
    }

    pub(super) fn check_open(&self) -> Result<()> {
        if self.is_shut_down.load(Ordering::Relaxed) { Err(Error::Closed) } else { Ok(()) }
    }
}

impl JetStream {
    fn monitor(&self) -> &Monitor {
        self.lifecycle.monitor.get_or_init(|| {
            let _runtime = self.lifecycle.runtime.as_ref().map(runtime::Handle::enter);
            let api = Arc::clone(&self.api);
            let publisher =
                Publisher::new(JetStreamStatus { is_connected: api.is_connected() && !api.is_closed() });
            let observer = publisher.observer();
            let task = Task::spawn(|shutdown| async move {
                let result = follow(&api, &publisher, shutdown).await;
                publisher.set_status(JetStreamStatus { is_connected: false });
                result
            });
            Monitor { observer, task }
        })
    }
}

/// The broker is healthy while its client is connected, which it checks every 250 ms without sending
/// anything. That does not prove that a stream has a leader. It stops with [`Error::Closed`] if a client that
/// the application supplied is drained or gives up reconnecting.
///
/// A shutdown makes later [`Broker`](crate::Broker) calls fail with [`Error::Closed`], and flushes what the
/// client has queued. It fails with [`Error::Unavailable`] if that is not possible within the request
/// timeout. The connection stays open, because others may share it. Calls in flight, deliveries and consumers
/// that have joined keep working, so stop the workers first.
///
/// # Panics
///
/// If the broker is both created and first used as a handle outside a Tokio runtime.
impl Handle for JetStream {
    type Status = JetStreamStatus;
    type Event = JetStreamEvent;

    fn status(&self) -> JetStreamStatus {
        self.monitor().observer.status()
    }

    fn watch(&self) -> Watch<JetStreamStatus> {
        self.monitor().observer.watch()
    }

    fn events(&self) -> Events<JetStreamEvent> {
        self.monitor().observer.events()
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.monitor().task.health()?;
        let disconnected = || Unhealthy::new("the client is not connected to a NATS server");
        self.status().is_connected.then_some(()).ok_or_else(disconnected)
    }

    async fn shutdown(&self) -> Stop {
        self.lifecycle.is_shut_down.store(true, Ordering::Relaxed);
        lock(&self.topics).clear();
        self.monitor().task.shutdown().await
    }

    async fn stopped(&self) -> Stop {
        self.monitor().task.stopped().await
    }
}

/// Polls, because a client that the application supplied has no callback for us.
async fn follow(
    api: &Api,
    publisher: &Publisher<JetStreamStatus, JetStreamEvent>,
    shutdown: ShutdownSignal,
) -> Result<()> {
    while !api.is_closed() {
        let is_connected = api.is_connected();
        let mut has_changed = false;
        publisher.update_status(|status| {
            has_changed = std::mem::replace(&mut status.is_connected, is_connected) != is_connected;
            has_changed
        });
        if has_changed {
            publisher.emit(if is_connected {
                JetStreamEvent::Reconnected
            } else {
                JetStreamEvent::Disconnected
            });
        }
        if timeout(POLL_INTERVAL, shutdown.requested()).await.is_ok() {
            return Ok(api.flush().await?);
        }
    }
    Err(Error::Closed)
}

const POLL_INTERVAL: Duration = Duration::from_millis(250);
