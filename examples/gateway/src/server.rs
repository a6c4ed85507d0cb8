//! An HTTP/1.1 server, used by the gateway and by the services.

use std::convert::Infallible;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::pin::Pin;
use std::time::Duration;

use futures_util::FutureExt;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};
use tokio_io_timeout::TimeoutWriter;

use crate::body::Body;

/// A running HTTP server. Dropping it closes its listener and its connections.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    task: JoinHandle<()>,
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
        let explain =
            |error: io::Error| io::Error::new(error.kind(), format!("cannot listen on {address}: {error}"));
        let listener = TcpListener::bind(address).await.map_err(explain)?;
        Ok(Self { address: listener.local_addr()?, task: tokio::spawn(accept(listener, limits, handler)) })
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

/// Prepares a client or server connection for hyper. A write fails if it is blocked for `idle_timeout`.
pub(crate) fn transport(
    stream: TcpStream,
    idle_timeout: Duration,
) -> TokioIo<Pin<Box<TimeoutWriter<TcpStream>>>> {
    // It fails only on a broken connection, which the first read reports.
    let _ = stream.set_nodelay(true);
    let mut stream = TimeoutWriter::new(stream);
    stream.set_timeout(Some(idle_timeout));
    TokioIo::new(Box::pin(stream))
}

async fn accept<H, F>(listener: TcpListener, limits: Limits, handler: H)
where
    H: Fn(Request<Incoming>, SocketAddr) -> F + Clone + Send + 'static,
    F: Future<Output = Response<Body>> + Send + 'static,
{
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(limits.idle_timeout);
    // Copying a short message into one buffer is cheaper than a vectored write.
    http.writev(false);
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept(), if connections.len() < limits.connections.get() => accepted,
        };
        match accepted {
            Ok((stream, peer)) => {
                let handler = handler.clone();
                let service = service_fn(move |request| handler(request, peer).map(Ok::<_, Infallible>));
                connections.spawn(http.serve_connection(transport(stream, limits.idle_timeout), service));
            }
            Err(error) => {
                // Usually the process is out of file descriptors, and an immediate retry would spin.
                let _ = writeln!(io::stderr(), "cannot accept a connection: {error}");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}
