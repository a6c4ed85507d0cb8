//! Keep-alive connections to one backend.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::header::HOST;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http1::{Builder, SendRequest};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::body::{Body, BoxError};
use crate::server::{Limits, transport};

pub(crate) type Connection = SendRequest<Body>;

pub(crate) struct Pool {
    pub(crate) address: SocketAddr,
    /// Connections with the time of their last use, oldest first.
    idle: Mutex<VecDeque<(Connection, Instant)>>,
}

impl Pool {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self { address, idle: Mutex::default() }
    }

    /// Takes the most recently used connection that is still open.
    pub(crate) async fn take(&self) -> Option<Connection> {
        loop {
            let (mut connection, used) = self.idle().pop_back()?;
            if used.elapsed() < KEEP_ALIVE && connection.ready().await.is_ok() {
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
    let (connection, driver) = Builder::new()
        .writev(false)
        .handshake(transport(stream, idle_timeout))
        .await
        .map_err(io::Error::other)?;
    tokio::spawn(driver);
    Ok(connection)
}

/// Sends one request on a connection of its own, and returns the response with a streamed body.
///
/// It adds a `Host` header if there is none. The caller must bound the wait for the response.
pub async fn fetch(address: SocketAddr, mut request: Request<Body>) -> Result<Response<Incoming>, BoxError> {
    let limit = Limits::default().idle_timeout;
    request.headers_mut().entry(HOST).or_insert(address.to_string().try_into()?);
    Ok(connect(address, limit, limit).await?.send_request(request).await?)
}

/// Shorter than common servers' keep-alive timeouts, so that a request is not sent just as the backend closes.
const KEEP_ALIVE: Duration = Duration::from_secs(4);
const IDLE_MAX: usize = 1_024;
