//! An HTTP/1.1 server, used by the gateway and by the services.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, Version};
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use crate::body::Body;
use crate::wire::{Interim, Outbox, Outgoing, Wire};

/// A running HTTP server. Dropping it closes its listener and its connections.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    task: JoinHandle<()>,
    draining: watch::Sender<bool>,
}

/// Limits on a server's connections.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Further connections wait in the listener's backlog.
    pub connections: NonZeroUsize,
    /// How long a client may take to send a request head, or to accept more of a response.
    pub idle_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: const { NonZeroUsize::new(10_000).expect("not zero") },
            idle_timeout: Duration::from_secs(60),
        }
    }
}

impl Server {
    /// Listens on `address` and passes each request to `handler`, with the peer's address.
    pub async fn start<H, F>(address: SocketAddr, limits: Limits, handler: H) -> io::Result<Self>
    where
        H: Fn(Request<Incoming>, SocketAddr) -> F + Clone + Send + 'static,
        F: Future<Output = Response<Body>> + Send + 'static,
    {
        Self::with_interim(address, limits, move |request, peer, _| handler(request, peer)).await
    }

    /// Like [`start`](Self::start), for a handler that sends 1xx responses. An HTTP/1.0 client cannot get
    /// any.
    pub(crate) async fn with_interim<H, F>(
        address: SocketAddr,
        limits: Limits,
        handler: H,
    ) -> io::Result<Self>
    where
        H: Fn(Request<Incoming>, SocketAddr, Option<Interim>) -> F + Clone + Send + 'static,
        F: Future<Output = Response<Body>> + Send + 'static,
    {
        let explain =
            |error: io::Error| io::Error::new(error.kind(), format!("cannot listen on {address}: {error}"));
        let listener = TcpListener::bind(address).await.map_err(explain)?;
        let (address, (draining, is_draining)) = (listener.local_addr()?, watch::channel(false));
        Ok(Self { address, task: tokio::spawn(accept(listener, limits, handler, is_draining)), draining })
    }

    /// Stops listening, and waits until the requests in flight have ended. The caller must bound the wait.
    pub async fn drain(mut self) {
        self.draining.send_replace(true);
        let _ = (&mut self.task).await;
    }

    /// Returns the address that it listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn accept<H, F>(listener: TcpListener, limits: Limits, handler: H, draining: watch::Receiver<bool>)
where
    H: Fn(Request<Incoming>, SocketAddr, Option<Interim>) -> F + Clone + Send + 'static,
    F: Future<Output = Response<Body>> + Send + 'static,
{
    let (mut connections, mut drain) = (JoinSet::new(), draining.clone());
    loop {
        // In this order, a drain first accepts the connections that are waiting.
        let accepted = tokio::select! {
            biased;
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept(), if connections.len() < limits.connections.get() => accepted,
            _ = drain.changed() => break,
        };
        match accepted {
            Ok((stream, peer)) => {
                connections.spawn(serve(stream, peer, limits, handler.clone(), draining.clone()));
            }
            Err(error) => {
                // Usually the process is out of file descriptors, and an immediate retry would spin.
                tracing::warn!(%error, "cannot accept a connection");
                if timeout(Duration::from_millis(100), drain.changed()).await.is_ok() {
                    break;
                }
            }
        }
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

/// Serves one connection.
async fn serve<H, F>(
    stream: TcpStream,
    peer: SocketAddr,
    limits: Limits,
    handler: H,
    draining: watch::Receiver<bool>,
) where
    H: Fn(Request<Incoming>, SocketAddr, Option<Interim>) -> F,
    F: Future<Output = Response<Body>>,
{
    let wire = Wire::new(stream, limits.idle_timeout);
    let (outbox, shared) = (wire.outbox.clone(), wire.outbox.clone());
    let service = service_fn(move |request: Request<Incoming>| {
        let (outbox, is_current) = (shared.clone(), request.version() != Version::HTTP_10);
        let interim = Some(outbox.begin_request()).filter(|_| is_current);
        handler(request, peer, interim).then(move |response| finish(response, outbox, is_current))
    });
    let mut connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.idle_timeout)
        .half_close(true)
        .writev(false)
        .serve_connection(TokioIo::new(wire), service);
    let mut changes = draining.clone();
    // Polling it takes a lock, so it is polled only once, to register this task.
    let (mut changed, mut is_registered) = (pin!(changes.changed()), false);
    let mut ended = poll_fn(|cx| {
        is_registered = is_registered || changed.as_mut().poll(cx).is_pending();
        let is_draining = draining.has_changed().unwrap_or(true);
        if is_draining { Poll::Ready(None) } else { connection.poll_unpin(cx).map(Some) }
    })
    .await;
    if ended.is_none() {
        outbox.is_closing.store(true, Relaxed);
        ended = timeout(DRAIN_GRACE, &mut connection).await.ok();
    }
    let result = match ended {
        Some(result) => result,
        None => {
            Pin::new(&mut connection).graceful_shutdown();
            (&mut connection).await
        }
    };
    let wire = connection.into_parts().io.into_inner();
    match result {
        // An HTTP/1.0 client would take an orderly close for the end of a body that broke off.
        Err(error) if error.is_user() => wire.reset(),
        Err(error) if !error.is_parse() => {}
        _ => linger(wire).await,
    }
}

/// Prepares a final response. `is_current` is false for an HTTP/1.0 client.
async fn finish(
    mut response: Response<Body>,
    outbox: Arc<Outbox>,
    is_current: bool,
) -> Result<Response<Outgoing>, Infallible> {
    outbox.end_request().await;
    if !is_current && response.body().size_hint().exact().is_none() {
        // The close ends this body, so hyper must not promise keep-alive.
        *response.version_mut() = Version::HTTP_10;
    }
    if outbox.is_closing.load(Relaxed) {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    Ok(response.map(|body| Outgoing::new(body, is_current.then_some(&outbox))))
}

/// Discards what the client still sends. A close would answer it with a reset, which can destroy the response
/// before the client has read it (RFC 9112, section 9.6).
async fn linger(mut wire: Wire) {
    let mut buffer = Vec::new();
    let discard = async {
        while let Ok(Ok(1..)) = timeout(LINGER_SILENCE, wire.read_buf(&mut buffer)).await {
            buffer.clear();
            buffer.reserve(64 * 1024);
        }
    };
    let _ = timeout(LINGER_MAX, discard).await;
}

/// How long an idle connection stays open in a drain, for a request that is already on its way.
const DRAIN_GRACE: Duration = Duration::from_millis(500);
const LINGER_SILENCE: Duration = Duration::from_millis(500);
const LINGER_MAX: Duration = Duration::from_secs(30);
