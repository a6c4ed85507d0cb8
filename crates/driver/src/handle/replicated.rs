use std::time::Duration;

use quorate_core::Outcome;
use tokio::time::{Instant, sleep};

use super::{Handle, Stop};

/// The handle of one node of a replicated service, which can say whether the others could do without it.
///
/// [`Handle::health`] does not answer that: two of three nodes are healthy, and neither may stop.
///
/// ```
/// use std::time::Duration;
/// use quorate_driver::handle::{Replicated, UnsafeToStop};
///
/// async fn on_sigterm(node: &impl Replicated) -> Result<(), UnsafeToStop> {
///     node.shutdown_when_safe(Duration::from_secs(300)).await.map(drop)
/// }
/// ```
///
/// # Cancel safety
///
/// If a future is dropped, a reservation may last for its time, and a shutdown that has begun continues.
#[doc(alias("ok-to-stop", "rolling restart", "drain"))]
pub trait Replicated: Handle {
    /// Asks the peers whether the service would keep working without this node. A node that has stopped says
    /// yes.
    ///
    /// The answer takes each stop before the call into account. It reserves nothing, so all nodes of a sound
    /// cluster say yes.
    ///
    /// # Errors
    ///
    /// The reason why it would not, or why that is unknown.
    fn safe_to_stop(&self) -> impl Future<Output = Result<(), UnsafeToStop>> + Send {
        self.reserve_stop(Duration::ZERO)
    }

    /// Repeats [`safe_to_stop`](Self::safe_to_stop) until it succeeds.
    ///
    /// # Errors
    ///
    /// The first refusal after `limit`.
    fn until_safe_to_stop(&self, limit: Duration) -> impl Future<Output = Result<(), UnsafeToStop>> + Send {
        retry(self, Duration::ZERO, limit)
    }

    /// Waits until it is safe, and then shuts down. Several nodes can call it at once: only as many stop as
    /// the service can spare.
    ///
    /// # Errors
    ///
    /// The first refusal after `limit`. The node keeps running.
    fn shutdown_when_safe(&self, limit: Duration) -> impl Future<Output = Result<Stop, UnsafeToStop>> + Send {
        async move {
            reserve_shutdown(self, limit).await?;
            Ok(self.shutdown().await)
        }
    }

    /// Like [`safe_to_stop`](Self::safe_to_stop). After a yes, the other nodes' answers count this one as
    /// stopped for `time`, or until it restarts. It keeps serving. Use it if something else stops the
    /// process.
    ///
    /// # Errors
    ///
    /// As for [`safe_to_stop`](Self::safe_to_stop). Nothing is reserved.
    fn reserve_stop(&self, time: Duration) -> impl Future<Output = Result<(), UnsafeToStop>> + Send;
}

/// Why stopping a node now could cause an outage.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("not safe to stop: {0}")]
pub struct UnsafeToStop(String);

impl UnsafeToStop {
    /// Wraps a reason, such as `"node 3 does not answer"`.
    pub fn new(reason: impl Into<String>) -> Self {
        Self(reason.into())
    }

    /// The reason alone.
    pub fn reason(&self) -> &str {
        &self.0
    }

    /// Always [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

quorate_core::impl_has_outcome!(UnsafeToStop);

/// The first half of [`Replicated::shutdown_when_safe`], for a node that has more to do before it stops.
#[doc(hidden)]
pub async fn reserve_shutdown(
    node: &(impl Replicated + ?Sized),
    limit: Duration,
) -> Result<(), UnsafeToStop> {
    retry(node, SHUTDOWN_RESERVATION, limit).await
}

async fn retry(
    node: &(impl Replicated + ?Sized),
    time: Duration,
    limit: Duration,
) -> Result<(), UnsafeToStop> {
    let start = Instant::now();
    loop {
        // While a node asks for a reservation, it holds up the others.
        let mut result = node.safe_to_stop().await;
        if result.is_ok() && !time.is_zero() {
            result = node.reserve_stop(time).await;
        }
        match result {
            Err(_) if start.elapsed() < limit => sleep(RETRY_PAUSE).await,
            result => return result,
        }
    }
}

const RETRY_PAUSE: Duration = Duration::from_millis(200);
const SHUTDOWN_RESERVATION: Duration = Duration::from_secs(30);
