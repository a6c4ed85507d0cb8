//! Stops a node on a signal.

use std::io;

use quorate_driver::handle::{Handle, Replicated, Stop};
#[cfg(unix)]
use tokio::signal::unix::{self, SignalKind};

use super::{Cluster, Error};

impl Cluster {
    /// Serves until a signal or a failure, and returns once the node has stopped.
    ///
    /// After SIGTERM it keeps serving until the other nodes can do without it, but at most for [`Config::stop_timeout`](super::Config::stop_timeout).
    /// SIGINT, or a second signal, ends that wait. The node then hands its leaderships over. A cluster of `size` 1 or 2 does not wait.
    ///
    /// # Cancel safety
    ///
    /// A shutdown that has begun continues. The process keeps ignoring the two signals.
    ///
    /// # Errors
    ///
    /// [`Error::Stopped`] if a service has failed, for example on a full disk. Exit then, so that a supervisor restarts the process.
    #[doc(alias("SIGTERM", "graceful shutdown"))]
    pub async fn run(&self) -> Result<(), Error> {
        let mut signals = Signals::new().map_err(|error| Error::start("the signal handlers", error))?;
        let signalled = async {
            if signals.next().await == Signal::Terminate && self.config.size > 2 {
                tracing::info!(
                    "stopping once the other nodes can do without this one; another signal ends the wait"
                );
                tokio::select! {
                    biased;
                    _ = signals.next() => {}
                    Err(reason) = self.shutdown_when_safe(self.config.stop_timeout) => tracing::warn!(%reason, "stopping anyway"),
                }
            }
            self.shutdown().await
        };
        let stop = tokio::select! {
            biased;
            stop = self.stopped() => stop,
            stop = signalled => stop,
        };
        if matches!(stop, Stop::Shutdown) { Ok(()) } else { Err(Error::Stopped(stop)) }
    }
}

#[derive(PartialEq)]
enum Signal {
    Terminate,
    Interrupt,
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

    async fn next(&mut self) -> Signal {
        tokio::select! {
            biased;
            _ = self.interrupt.recv() => Signal::Interrupt,
            _ = self.terminate.recv() => Signal::Terminate,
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

    async fn next(&mut self) -> Signal {
        self.0.recv().await;
        Signal::Interrupt
    }
}
