//! Keep-alive connections to one backend.

use std::collections::VecDeque;
use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::header::HOST;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::body::{Body, BoxError};
use crate::server::Limits;
use crate::wire::{Outbox, Outgoing, Wire};

pub(crate) struct Connection {
    pub(crate) sender: SendRequest<Outgoing>,
    pub(crate) outbox: Arc<Outbox>,
}

pub(crate) struct Pool {
    pub(crate) address: SocketAddr,
    /// Connections with the time of their last use, oldest first.
    idle: Mutex<VecDeque<(Connection, Instant)>>,
    /// When a failure was last logged, and the number of failures since.
    log: Mutex<(Option<Instant>, u64)>,
}

impl Pool {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self { address, idle: Mutex::default(), log: Mutex::default() }
    }

    /// Takes the most recently used connection that is still open. It may wait for `limit` until that is
    /// ready.
    pub(crate) async fn take(&self, limit: Duration) -> Option<Connection> {
        loop {
            let (mut connection, used) = self.idle().pop_back()?;
            if used.elapsed() >= KEEP_ALIVE {
                continue;
            }
            if connection.sender.is_ready()
                || Box::pin(timeout(limit, connection.sender.ready())).await.ok()?.is_ok()
            {
                return Some(connection);
            }
        }
    }

    /// Returns a connection whose response has been read to its end.
    pub(crate) fn put(&self, connection: Connection) {
        let now = Instant::now();
        let mut idle = self.idle();
        while idle.len() >= IDLE_MAX || idle.front().is_some_and(|(_, used)| now - *used >= KEEP_ALIVE) {
            idle.pop_front();
        }
        idle.push_back((connection, now));
    }

    /// Closes the idle connections.
    pub(crate) fn clear(&self) {
        self.idle().clear();
    }

    /// Logs at most one failure a second, with the number of failures since the previous line.
    pub(crate) fn log_failure(&self, upstream: &str, cause: impl Display) {
        let mut log = self.log.lock().unwrap_or_else(PoisonError::into_inner);
        log.1 += 1;
        if log.0.is_none_or(|logged| logged.elapsed() >= Duration::from_secs(1)) {
            let (_, failures) = std::mem::replace(&mut *log, (Some(Instant::now()), 0));
            drop(log);
            tracing::warn!(upstream, backend = %self.address, failures, "backend failed: {cause}");
        }
    }

    fn idle(&self) -> MutexGuard<'_, VecDeque<(Connection, Instant)>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Opens a connection. It closes when it is dropped and no response body is being read.
pub(crate) async fn connect(
    address: SocketAddr,
    limit: Duration,
    idle_timeout: Duration,
) -> io::Result<Connection> {
    let stream = timeout(limit, TcpStream::connect(address)).await??;
    let wire = Wire::new(stream, idle_timeout);
    let outbox = wire.outbox.clone();
    let (sender, driver) = Builder::new()
        .writev(false)
        // RFC 9112, section 5.1: a proxy removes them.
        .allow_spaces_after_header_name_in_responses(true)
        .handshake(TokioIo::new(wire))
        .await
        .map_err(io::Error::other)?;
    tokio::spawn(driver);
    Ok(Connection { sender, outbox })
}

/// Sends one request on a connection of its own, and returns the response with a streamed body.
///
/// It adds a `Host` header if there is none. The caller must bound the wait for the response.
pub async fn fetch(address: SocketAddr, mut request: Request<Body>) -> Result<Response<Incoming>, BoxError> {
    let limit = Limits::default().idle_timeout;
    request.headers_mut().entry(HOST).or_insert(address.to_string().try_into()?);
    let Connection { mut sender, outbox } = connect(address, limit, limit).await?;
    Ok(sender.send_request(request.map(|body| Outgoing::new(body, Some(&outbox)))).await?)
}

/// Shorter than common servers' keep-alive timeouts, so that a request is not sent just as the backend
/// closes.
const KEEP_ALIVE: Duration = Duration::from_secs(4);
const IDLE_MAX: usize = 1_024;
