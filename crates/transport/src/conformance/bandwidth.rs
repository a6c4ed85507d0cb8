//! The measured bandwidth of a run, and the time that it allows a transfer.

use std::fmt;
use std::time::Duration;

/// The bytes per second that one node sends to another.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bandwidth(pub(super) u64);

tokio::task_local! {
    /// The measurement of the run to which the current case belongs.
    static MEASURED: Option<Bandwidth>;
}

impl Bandwidth {
    /// Runs a case whose time limits allow for this measurement.
    pub(super) async fn scope<T>(measured: Option<Self>, case: impl Future<Output = T>) -> T {
        MEASURED.scope(measured, case).await
    }

    /// A task that a case has spawned has no measurement, so it must send only small bodies.
    pub(super) fn current() -> Option<Self> {
        MEASURED.try_with(|measured| *measured).ok().flatten()
    }
}

impl fmt::Display for Bandwidth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} kB/s", self.0 / 1000)
    }
}

/// What to add to the time limit of a step that transfers `bytes`: twice their time at the measured
/// bandwidth.
pub(super) fn allowance(bytes: usize) -> Duration {
    match Bandwidth::current() {
        Some(Bandwidth(per_second)) => Duration::from_secs_f64(2.0 * bytes as f64 / per_second as f64),
        None => Duration::ZERO,
    }
}
