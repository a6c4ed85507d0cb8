//! Measures the network once for each run, so that a slow transfer is not taken for a lost one.

use std::fmt;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::Cluster;
use super::handlers::{Answerer, Ask, register};
use super::steps::{pair, reach};

/// The bytes per second that one node sends to another.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bandwidth(pub(super) u64);

tokio::task_local! {
    /// The measurement of the run to which the current case belongs.
    static MEASURED: Option<Bandwidth>;
}

impl Bandwidth {
    /// Times ever larger requests, until one is slow enough for its round trip not to matter.
    ///
    /// Returns `None` if they take no time, as on a paused clock, or if the first fails. The cases report
    /// such a failure.
    pub(super) async fn measure(cluster: &dyn Cluster) -> Option<Self> {
        let (one, two, to) = pair(cluster);
        let (answerer, _answering) = Answerer::new();
        let _registered = register(&*two, answerer).ok()?;
        reach(&*one, to).await;
        let mut measured = None;
        for bytes in REQUEST_BYTES {
            let request = Ask::Sized.message(0, vec![7; bytes]);
            let began = Instant::now();
            let Ok(Ok(_)) = timeout(REQUEST_TIME_MAX, one.call(to, request)).await else { break };
            let took = began.elapsed();
            measured = (bytes as u64 * 1_000_000).checked_div(took.as_micros() as u64).map(Self);
            if took >= REQUEST_TIME_ENOUGH {
                break;
            }
        }
        measured
    }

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

/// Each is eight times the one before, so one that follows a quick request ends well within
/// [`REQUEST_TIME_MAX`].
const REQUEST_BYTES: [usize; 3] = [16 << 10, 128 << 10, 1 << 20];
const REQUEST_TIME_ENOUGH: Duration = Duration::from_secs(1);
const REQUEST_TIME_MAX: Duration = Duration::from_secs(16);
