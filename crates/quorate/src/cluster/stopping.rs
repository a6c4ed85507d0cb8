//! Stops a node together with its application.

use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use quorate_core::NodeId;
use quorate_driver::handle::{Handle, Replicated, Stop};
use quorate_transport::error::RpcError;
use quorate_transport::{CallError, Lane, ProtocolId, Registration, Rpc, StatusCode, Transport};
use tokio::time::{Instant, sleep};

use super::lifecycle::{Lifecycle, Urgency};
use super::{Cluster, Error};

/// # Running and stopping
///
/// The [manual](super::manual::embedding#stop-with-the-application) lists the steps of a stop.
impl Cluster {
    /// Serves until a signal or a failure, and returns once the node has stopped. If your program serves
    /// requests of its own, use [`run_until`](Self::run_until), which lets them finish.
    ///
    /// After SIGTERM it [stops](Self::stop) the node when that is safe. SIGINT, or a second signal, ends that
    /// wait. A signal that came after a call of [`stopping`](Self::stopping) counts too.
    ///
    /// ```
    /// use quorate::cluster::{Cluster, Error};
    ///
    /// /// The end of `main`, after the services have been started.
    /// async fn serve(cluster: Cluster) -> Result<(), Error> {
    ///     cluster.run().await?;
    ///     println!("the node has stopped");
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// A shutdown that has begun continues. The two signals still make the node unready, and do not end the
    /// process.
    ///
    /// # Errors
    ///
    /// [`Error::Stopped`] if a service has failed, for example on a full disk. Exit then, so that a
    /// supervisor restarts the process.
    pub async fn run(&self) -> Result<(), Error> {
        self.signals.start(&self.lifecycle)?;
        self.lifecycle.draining().await;
        self.leave().await
    }

    /// Serves until `application` has ended, then [stops](Self::stop) the node, and returns the application's
    /// result.
    ///
    /// The application should end soon after [`stopping`](Self::stopping). It can use all services until it
    /// has ended.
    ///
    /// ```no_run
    /// # async fn serve(_: impl Future<Output = ()>) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(cluster: quorate::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// // With axum: `axum::serve(listener, router).with_graceful_shutdown(cluster.stopping())`.
    /// let server = serve(cluster.stopping());
    /// cluster.run_until(server).await??;
    /// # Ok(()) }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// As for [`run`](Self::run).
    ///
    /// # Errors
    ///
    /// As for `run`. [`Error::NotDrained`] if the application was dropped, after
    /// [`stop_timeout`](super::Config::stop_timeout) or a second signal.
    #[doc(alias("SIGTERM", "graceful shutdown", "drain"))]
    pub async fn run_until<F: IntoFuture>(&self, application: F) -> Result<F::Output, Error> {
        self.signals.start(&self.lifecycle)?;
        // This statement drops the application, which begins the release of its locks.
        let output = tokio::select! {
            biased;
            output = application.into_future() => Ok(output),
            reason = self.lifecycle.overdue() => Err(Error::NotDrained { reason }),
        };
        self.leave().await?;
        output
    }

    /// Returns a future that completes when the application should drain: after SIGTERM and
    /// [`stop_delay`](super::Config::stop_delay), after SIGINT, or when the node stops for another reason.
    /// Pass it to your server's graceful shutdown.
    ///
    /// From this call on, SIGTERM and SIGINT no longer end the process, so pass the server to
    /// [`run_until`](Self::run_until). [`run`](Self::run) does not wait for the server, so it is only
    /// suitable after the server has ended.
    ///
    /// # Panics
    ///
    /// Panics outside a Tokio runtime.
    #[doc(alias("shutdown signal", "cancellation"))]
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        // `run` and `run_until` return this error.
        let _ = self.signals.start(&self.lifecycle);
        let lifecycle = self.lifecycle.clone();
        async move { lifecycle.draining().await }
    }

    /// Stops the node when that is safe. It installs no signal handler, so it suits a program that handles
    /// signals itself.
    ///
    /// The node becomes unready, and hands its jobs over. It keeps replicating until the other nodes can do
    /// without it, or until all members that it reaches are stopping too, but at most for
    /// [`stop_timeout`](super::Config::stop_timeout). A cluster of one or two voters without a spare does not
    /// wait. The node then hands its leaderships over. To stop without that wait, use [`Handle::shutdown`].
    ///
    /// ```
    /// use quorate::cluster::{Cluster, Error};
    ///
    /// /// `drained` completes when the program's own shutdown has ended its requests.
    /// async fn stop(cluster: Cluster, drained: impl Future<Output = ()>) -> Result<(), Error> {
    ///     drained.await;
    ///     cluster.stop().await
    /// }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// The node stays unready. Call it again to finish the stop.
    ///
    /// # Errors
    ///
    /// As for [`run`](Self::run).
    pub async fn stop(&self) -> Result<(), Error> {
        self.leave().await
    }

    /// It is boxed, so that it is compiled in this crate and not in each that runs a node.
    fn leave(&self) -> BoxFuture<'_, Result<(), Error>> {
        async {
            self.lifecycle.request_stop(Urgency::Planned);
            tokio::select! {
                biased;
                _ = self.lifecycle.requested(Urgency::Urgent) => {}
                () = self.until_safe_to_stop() => {}
            }
            match self.shutdown().await {
                Stop::Shutdown => Ok(()),
                stop => Err(Error::Stopped(stop)),
            }
        }
        .boxed()
    }

    async fn until_safe_to_stop(&self) {
        self.handles.release_locks().await;
        self.lifecycle.set_drained();
        if !self.can_outlast_stop().await {
            return;
        }
        tracing::info!("stopping once the other nodes can do without this one");
        let limit = self.lifecycle.deadline().await.saturating_duration_since(Instant::now());
        tokio::select! {
            biased;
            result = self.shutdown_when_safe(limit) => {
                if let Err(reason) = result {
                    tracing::warn!(%reason, "stopping anyway");
                }
            }
            () = self.until_no_member_stays() => tracing::info!("all members that answer are stopping too"),
        }
    }

    /// The wait for a safe stop protects the members that stay. Without any, it only delays the stop.
    async fn until_no_member_stays(&self) {
        loop {
            let (Some(mut others), Some(transport)) = (self.members_of_any_service().await, self.transport())
            else {
                return pending().await;
            };
            others.remove(&self.node_id());
            let answers = join_all(others.into_iter().map(|member| stays(&*transport, member))).await;
            if !answers.contains(&true) {
                return;
            }
            drop(transport);
            sleep(ASK_INTERVAL).await;
        }
    }

    /// `None` if there is no service, or one cannot tell.
    async fn members_of_any_service(&self) -> Option<BTreeSet<NodeId>> {
        let services = self.registry.services();
        let mut members = BTreeSet::new();
        for service in &services {
            members.extend(service.members().await.ok()?);
        }
        (!services.is_empty()).then_some(members)
    }
}

/// Whether a member may still need this node.
async fn stays(transport: &dyn Transport, member: NodeId) -> bool {
    match IS_DRAINED.call(transport, member, &()).await {
        Ok(is_drained) => !is_drained,
        Err(RpcError::Call(CallError::NotSent(_) | CallError::DeadlineExceeded { sent: false })) => false,
        // Its transport is shutting down.
        Err(RpcError::Call(CallError::Remote(status))) if status.code() == StatusCode::Rejected => false,
        // It is slow, its connection has just ended, or its release does not know the question.
        Err(_) => true,
    }
}

/// Whether a node answers, even if it is stopping.
#[cfg(feature = "redb")]
pub(super) async fn is_running(transport: &dyn Transport, node: NodeId) -> bool {
    IS_DRAINED.call(transport, node, &()).await.is_ok()
}

/// Answers the peers' question until the result is dropped.
pub(super) fn answer_peers(transport: &dyn Transport, lifecycle: Lifecycle) -> Option<Registration> {
    let registered = IS_DRAINED.serve(transport, move |_, ()| std::future::ready(Ok(lifecycle.is_drained())));
    // Without an answer, the peers assume that this node stays, which is safe.
    registered.inspect_err(|error| tracing::warn!(%error, "cannot tell the peers when this node stops")).ok()
}

/// Asks whether a node is stopping and no longer needs its peers. The request is empty, and the response is
/// the byte 0 or 1.
const IS_DRAINED: Rpc<(), bool> =
    Rpc::frozen(ProtocolId::new(0x0061)).on_lane(Lane::Control).within(Duration::from_secs(1));
const ASK_INTERVAL: Duration = Duration::from_millis(100);
