//! Turns signals into requests to stop.

use std::convert::Infallible;
use std::io;
use std::sync::OnceLock;

use quorate_driver::handle::Task;
#[cfg(unix)]
use tokio::signal::unix::{self, SignalKind};

use super::Error;
use super::lifecycle::{Lifecycle, Urgency};

/// Listens from its first use on, because a handler takes a signal's default action away from the whole
/// process.
#[derive(Default)]
pub(super) struct Listener(OnceLock<Result<Option<Task>, String>>);

impl Listener {
    /// A listener that never listens, for a node in a test.
    #[cfg(feature = "cluster-testing")]
    pub(super) fn disabled() -> Self {
        Self(OnceLock::from(Ok(None)))
    }

    pub(super) fn start(&self, lifecycle: &Lifecycle) -> Result<(), Error> {
        let started = self.0.get_or_init(|| match Signals::new() {
            Ok(signals) => Ok(Some(spawn(signals, lifecycle.clone()))),
            Err(error) => Err(error.to_string()),
        });
        started.as_ref().map(drop).map_err(|error| Error::start("the signal handlers", error.as_str()))
    }
}

fn spawn(mut signals: Signals, lifecycle: Lifecycle) -> Task {
    let listen = async move {
        let urgency = signals.next().await;
        tracing::info!("stopping on a signal; another signal stops the node at once");
        lifecycle.request_stop(urgency);
        signals.next().await;
        lifecycle.request_stop(Urgency::Forced);
    };
    Task::spawn(|shutdown| async move {
        tokio::select! {
            biased;
            () = shutdown.requested() => {}
            () = listen => {}
        }
        Ok::<(), Infallible>(())
    })
}

#[cfg(unix)]
struct Signals {
    terminate: unix::Signal,
    interrupt: unix::Signal,
}

#[cfg(unix)]
impl Signals {
    fn new() -> io::Result<Self> {
        Ok(Self {
            terminate: unix::signal(SignalKind::terminate())?,
            interrupt: unix::signal(SignalKind::interrupt())?,
        })
    }

    async fn next(&mut self) -> Urgency {
        tokio::select! {
            biased;
            _ = self.interrupt.recv() => Urgency::Urgent,
            _ = self.terminate.recv() => Urgency::Planned,
        }
    }
}

#[cfg(windows)]
struct Signals(tokio::signal::windows::CtrlC);

#[cfg(windows)]
impl Signals {
    fn new() -> io::Result<Self> {
        tokio::signal::windows::ctrl_c().map(Self)
    }

    async fn next(&mut self) -> Urgency {
        self.0.recv().await;
        Urgency::Urgent
    }
}
