//! The routes for probes, operators and Prometheus.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use metrics_exporter_prometheus::PrometheusHandle;
use quorate_driver::handle::{Task, Unhealthy, UnsafeToStop};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{interval, sleep, timeout};

use super::Error;
use super::readiness::Readiness;
use super::registry::without_stop_reason;
use super::status::{Board, page};

pub(super) struct Routes {
    readiness: Readiness,
    board: Arc<Board>,
    /// A check makes the peers sync their disks, so one runs at a time.
    checking: Mutex<()>,
}

/// `None` if the program has installed a recorder of its own.
static RECORDER: LazyLock<Option<PrometheusHandle>> = LazyLock::new(crate::telemetry::prometheus::install);

impl Routes {
    pub(super) async fn bind(
        address: &str,
        readiness: Readiness,
        board: Arc<Board>,
    ) -> Result<(Task, SocketAddr), Error> {
        let failed = |error| Error::start(format!("the routes on `http` ({address})"), error);
        let listener = TcpListener::bind(address.trim()).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        // The services look the recorder up when they start.
        LazyLock::force(&RECORDER);
        Ok((Self::spawn(listener, readiness, board), address))
    }

    /// It is not async, so that the HTTP server is compiled in this crate and not in each that starts a node.
    fn spawn(listener: TcpListener, readiness: Readiness, board: Arc<Board>) -> Task {
        let routes = Arc::new(Self { readiness, board, checking: Mutex::default() });
        Task::spawn(|shutdown| async move {
            tokio::select! {
                biased;
                () = shutdown.requested() => Ok::<(), Infallible>(()),
                never = routes.accept(listener) => match never {},
            }
        })
    }

    async fn accept(self: Arc<Self>, listener: TcpListener) -> Infallible {
        let mut tasks = JoinSet::new();
        let mut open = VecDeque::<AbortHandle>::new();
        let mut upkeep = interval(UPKEEP_INTERVAL);
        loop {
            tokio::select! {
                biased;
                Some(_) = tasks.join_next() => open.retain(|task| !task.is_finished()),
                _ = upkeep.tick() => {
                    if let Some(recorder) = &*RECORDER {
                        recorder.run_upkeep();
                    }
                }
                accepted = listener.accept() => match accepted {
                    Ok((stream, _)) => {
                        // Idle connections must not keep a probe out, so the oldest makes room.
                        if open.len() >= CONNECTIONS_MAX {
                            if let Some(oldest) = open.pop_front() {
                                oldest.abort();
                            }
                        }
                        open.push_back(tasks.spawn(Arc::clone(&self).serve(stream)));
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept an HTTP connection");
                        sleep(ACCEPT_PAUSE).await;
                    }
                },
            }
        }
    }

    async fn serve(self: Arc<Self>, stream: TcpStream) {
        let service = service_fn(|request| {
            let routes = Arc::clone(&self);
            async move {
                if let Some(response) = page::answer(&routes.board, &request).await {
                    return response;
                }
                let (status, body) = routes.answer(request.method(), request.uri().path()).await;
                Response::builder()
                    .status(status)
                    .header(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")
                    .body(body)
            }
        });
        let connection = http1::Builder::new()
            .keep_alive(false)
            .half_close(true)
            .max_buf_size(REQUEST_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service);
        // A failure concerns only this caller.
        let _ = timeout(CONNECTION_TIME_MAX, connection).await;
    }

    async fn answer(&self, method: &Method, path: &str) -> (StatusCode, String) {
        match path {
            _ if method != Method::GET && method != Method::HEAD => {
                (StatusCode::METHOD_NOT_ALLOWED, "use GET\n".to_owned())
            }
            "/live" => probe_response(self.liveness()),
            "/ready" => probe_response(self.health()),
            "/safe-to-stop" => probe_response(self.safe_to_stop().await),
            "/metrics" => (StatusCode::OK, self.metrics()),
            _ => (
                StatusCode::NOT_FOUND,
                "the routes are /live, /ready, /safe-to-stop, /metrics and /status; a browser gets the status page at /\n".to_owned(),
            ),
        }
    }

    /// Fails only if a service has stopped. A restart does not help a node that is unhealthy for another
    /// reason.
    fn liveness(&self) -> Result<(), Unhealthy> {
        match self.health() {
            Err(why) if why.is_stopped() => Err(why),
            _ => Ok(()),
        }
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.readiness.health().map_err(without_stop_reason)
    }

    async fn safe_to_stop(&self) -> Result<(), UnsafeToStop> {
        let _turn = self.checking.lock().await;
        self.readiness.registry.reserve_stop(Duration::ZERO).await
    }

    fn metrics(&self) -> String {
        let mut text = "# HELP quorate_cluster_healthy Whether this node may serve the service.\n# TYPE quorate_cluster_healthy gauge\n".to_owned();
        for service in self.readiness.registry.status().services {
            let name = service.name;
            let is_healthy = u8::from(service.health.is_ok());
            let group =
                self.readiness.registry.group(&name).map(|group| group.to_string()).unwrap_or_default();
            text +=
                &format!("quorate_cluster_healthy{{service=\"{name}\",group=\"{group}\"}} {is_healthy}\n");
        }
        let checks = self.readiness.checks.results();
        if !checks.is_empty() {
            text += "# HELP quorate_cluster_check_passes Whether the application's check passes on this node.\n# TYPE quorate_cluster_check_passes gauge\n";
        }
        for (name, passes) in checks {
            text += &format!("quorate_cluster_check_passes{{check=\"{name}\"}} {}\n", u8::from(passes));
        }
        text + &RECORDER.as_ref().map(|recorder| recorder.render()).unwrap_or_default()
    }
}

fn probe_response(result: Result<(), impl Display>) -> (StatusCode, String) {
    match result {
        Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}

const CONNECTIONS_MAX: usize = 32;
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(30);
const REQUEST_BYTES_MAX: usize = 16 << 10;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The recorder keeps each sample of a histogram until then.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);
