//! What a broker and a [`RunningWorker`] report through [`Handle`].

use quorate_core::internal::with_sources;
pub use quorate_driver::handle::{Events, Handle, Lagged, Stop, Unhealthy, Watch};
use quorate_driver::handle::{Observer, Task};
pub use quorate_driver::{Checkable, HasOutcome, InvalidConfig, Outcome};

use crate::Error;
#[cfg(feature = "jetstream")]
pub use crate::jetstream::{JetStreamEvent, JetStreamStatus};

/// The state of an [`Embedded`](crate::Embedded) broker.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct BrokerStatus {
    /// Whether publishing fails for lack of disk space. Consumers keep working.
    pub is_disk_full: bool,
    /// The I/O error that has stopped the broker, if any.
    pub error: Option<Error>,
}

/// What happened to an [`Embedded`](crate::Embedded) broker.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum BrokerEvent {
    /// The disk is full.
    DiskFull,
    /// The disk has space again.
    DiskFreed,
}

/// A [`Worker`](crate::Worker) on a task of its own. Dropping it starts a shutdown.
///
/// As a [`Handle`], it is healthy while it is joined to its group and the broker is
/// [available](crate::Broker::availability), whether it is idle or busy. A handler's failure or panic
/// concerns only its message. An error of the broker that is not [transient](Error::is_transient) stops the
/// worker. A shutdown waits for the running handlers, up to the
/// [`shutdown_timeout`](crate::Worker::shutdown_timeout).
///
/// It is also unhealthy while it is offered a message that [waits for a newer worker](WorkerStatus::deferral). It goes
/// on with the other messages meanwhile.
///
/// On JetStream, it is unready within 100 ms of a disconnection, and within 10 s if the topic has no quorum
/// or the server does not answer. A `request_timeout` above 5 s adds its excess to that.
#[derive(Debug)]
#[must_use = "the worker stops when this is dropped"]
pub struct RunningWorker {
    pub(crate) observer: Observer<WorkerStatus, WorkerEvent>,
    pub(crate) task: Task,
}

/// The state of a [`RunningWorker`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct WorkerStatus {
    /// Whether it has joined its group, and no fetch has failed since.
    pub is_joined: bool,
    /// Why it cannot fetch messages, if that is known.
    pub error: Option<Error>,
    /// Why the broker is not [available](crate::Broker::availability), if it is not.
    pub outage: Option<Error>,
    /// Why it has left a message [for a newer worker](crate::Consumer#messages-that-do-not-decode). It is cleared
    /// once that message has not come back for twice its delay, which is at most two minutes.
    pub deferral: Option<String>,
}

/// What happened in a [`RunningWorker`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum WorkerEvent {
    /// A message was handled and acknowledged.
    #[non_exhaustive]
    Acknowledged {
        /// The message's position in its topic.
        sequence: u64,
    },
    /// A message failed, and will be retried or dead-lettered.
    #[non_exhaustive]
    Failed {
        /// The message's position in its topic.
        sequence: u64,
        /// The handler's or decoder's error.
        reason: String,
    },
    /// A message was left [for a newer worker](crate::Consumer#messages-that-do-not-decode).
    #[non_exhaustive]
    Deferred {
        /// The message's position in its topic.
        sequence: u64,
        /// The decoder's error, which names the field or variant.
        reason: String,
    },
    /// The broker did not confirm the result of a message, and may deliver it again.
    #[non_exhaustive]
    Unsettled {
        /// The message's position in its topic.
        sequence: u64,
        /// The broker's error.
        error: Error,
    },
    /// An outage began: the broker is not available, or a fetch failed and will be retried.
    Unavailable(Error),
    /// The outage ended.
    Recovered,
}

impl Handle for RunningWorker {
    type Status = WorkerStatus;
    type Event = WorkerEvent;

    fn status(&self) -> WorkerStatus {
        self.observer.status()
    }

    fn watch(&self) -> Watch<WorkerStatus> {
        self.observer.watch()
    }

    fn events(&self) -> Events<WorkerEvent> {
        self.observer.events()
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.task.health()?;
        match self.observer.status() {
            WorkerStatus { outage: Some(error), .. } | WorkerStatus { error: Some(error), .. } => {
                Err(Unhealthy::new(format!("cannot fetch messages: {}", with_sources(&error))))
            }
            WorkerStatus { deferral: Some(reason), .. } => {
                Err(Unhealthy::new(format!("a message waits for a newer worker: {reason}")))
            }
            WorkerStatus { is_joined: true, .. } => Ok(()),
            _ => Err(Unhealthy::new("the worker has not joined its group yet")),
        }
    }

    async fn shutdown(&self) -> Stop {
        self.task.shutdown().await
    }

    async fn stopped(&self) -> Stop {
        self.task.stopped().await
    }
}
