//! Measures the network once for each run, so that a slow transfer is not taken for a lost one.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::bandwidth::Bandwidth;
use super::cluster::Cluster;
use super::handlers::{Answerer, Ask, register};
use super::steps::{pair, reach};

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
}

/// Each is eight times the one before, so one that follows a quick request ends well within
/// [`REQUEST_TIME_MAX`].
const REQUEST_BYTES: [usize; 3] = [16 << 10, 128 << 10, 1 << 20];
const REQUEST_TIME_ENOUGH: Duration = Duration::from_secs(1);
const REQUEST_TIME_MAX: Duration = Duration::from_secs(16);
