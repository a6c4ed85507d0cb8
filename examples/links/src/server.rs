//! The HTTP server that the service has before it adopts quorate.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{BoxError, Router};
use tokio::net::TcpListener;

use crate::setting;

/// How long the load balancer needs to notice that `/ready` fails.
pub(crate) const STOP_DELAY: Duration = Duration::from_secs(1);

/// Serves `router` and `/ready`. After SIGTERM it fails `/ready`, waits for the load balancer, and finishes
/// the requests in flight.
pub(crate) async fn serve(
    router: Router,
    is_healthy: impl Fn() -> bool + Clone + Send + Sync + 'static,
) -> Result<(), BoxError> {
    let is_stopping = Arc::new(AtomicBool::new(false));
    let seen_stopping = Arc::clone(&is_stopping);
    let ready = move || {
        let is_ready = is_healthy() && !seen_stopping.load(Ordering::Relaxed);
        std::future::ready(if is_ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE })
    };
    let terminated = terminated()?;
    let stop = async move {
        terminated.await;
        is_stopping.store(true, Ordering::Relaxed);
        tokio::time::sleep(STOP_DELAY).await;
    };
    let listener = TcpListener::bind(setting("LINKS_HTTP")?).await?;
    axum::serve(listener, router.route("/ready", get(ready))).with_graceful_shutdown(stop).await?;
    Ok(())
}

/// The result of a handler. Any error becomes the status 503.
pub(crate) type Reply<T> = Result<T, Unavailable>;

pub(crate) struct Unavailable(BoxError);

impl<E: Into<BoxError>> From<E> for Unavailable {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for Unavailable {
    fn into_response(self) -> Response {
        (StatusCode::SERVICE_UNAVAILABLE, format!("{:#}", self.0)).into_response()
    }
}

fn terminated() -> io::Result<impl Future<Output = ()>> {
    #[cfg(unix)]
    let mut signal = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    #[cfg(windows)]
    let mut signal = tokio::signal::windows::ctrl_c()?;
    Ok(async move {
        signal.recv().await;
    })
}
