//! The UDP sockets of one node, which can be released without waiting for connections to drain.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use quinn::{AsyncTimer, AsyncUdpSocket, Endpoint, EndpointConfig, Runtime, TokioRuntime};
use quinn_proto::HashedConnectionIdGenerator;
use ring::hmac;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

pub(super) struct Sockets {
    /// The bound socket, and one of the other IP version once that is dialled. Empty after shutdown.
    endpoints: Mutex<Vec<(SocketAddr, Endpoint)>>,
    tasks: Arc<Tasks>,
}

/// Tokio as quinn's runtime, with tasks that can be stopped.
#[derive(Debug, Default)]
struct Tasks {
    stopped: watch::Sender<bool>,
    sockets: Mutex<Vec<Weak<dyn AsyncUdpSocket>>>,
}

impl Sockets {
    /// Binds `address`. `secret` must be the same after a restart, and unknown to others.
    pub(super) fn bind(address: SocketAddr, secret: &[u8]) -> io::Result<(Self, Endpoint)> {
        let socket = udp(address)?;
        let tasks = Arc::new(Tasks::default());
        let local = socket.local_addr()?;
        let endpoint = Endpoint::new(resetting(secret, local), None, socket, tasks.clone())?;
        Ok((Self { endpoints: Mutex::new(vec![(local, endpoint.clone())]), tasks }, endpoint))
    }

    /// The endpoint from which to dial `remote`.
    pub(super) fn towards(&self, remote: SocketAddr) -> io::Result<Endpoint> {
        let mut endpoints = lock(&self.endpoints);
        if endpoints.is_empty() {
            return Err(io::Error::new(io::ErrorKind::NotConnected, "the QUIC socket is shut down"));
        }
        if let Some((_, endpoint)) = endpoints.iter().find(|(local, _)| local.is_ipv6() == remote.is_ipv6()) {
            return Ok(endpoint.clone());
        }
        let local = if remote.is_ipv6() {
            (Ipv6Addr::UNSPECIFIED, 0).into()
        } else {
            (Ipv4Addr::UNSPECIFIED, 0).into()
        };
        let endpoint = Endpoint::new(EndpointConfig::default(), None, udp(local)?, self.tasks.clone())?;
        endpoints.push((local, endpoint.clone()));
        Ok(endpoint)
    }

    /// Closes all connections and frees the ports.
    pub(super) async fn shutdown(&self) {
        let endpoints = std::mem::take(&mut *lock(&self.endpoints));
        let mut held = Vec::new();
        if !endpoints.is_empty() {
            // A socket is closed after its count reaches zero, so the last handle must be dropped here.
            held.extend(lock(&self.tasks.sockets).iter().filter_map(Weak::upgrade));
            endpoints.iter().for_each(|(_, endpoint)| endpoint.close(0u8.into(), b""));
            let idle = async {
                for (_, endpoint) in &endpoints {
                    endpoint.wait_idle().await;
                }
            };
            let _stop = Stop(&self.tasks);
            let _ = timeout(CLOSE_MAX, idle).await;
        }
        drop(endpoints);
        // Tasks drop their handles when they next run, and quinn has no signal for the last one.
        let ours = usize::from(!held.is_empty());
        let released = async {
            while lock(&self.tasks.sockets).iter().any(|socket| socket.strong_count() > ours) {
                sleep(Duration::from_millis(1)).await;
            }
        };
        let _ = timeout(RELEASE_MAX, released).await;
    }
}

/// Stops the tasks even if the shutdown is cancelled.
struct Stop<'a>(&'a Tasks);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.stopped.send_replace(true);
    }
}

impl Runtime for Tasks {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let mut stopped = self.stopped.subscribe();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = task => {}
                Ok(_) = stopped.wait_for(|stopped| *stopped) => {}
            }
        });
    }

    fn wrap_udp_socket(&self, socket: std::net::UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        let socket = TokioRuntime.wrap_udp_socket(socket)?;
        lock(&self.sockets).push(Arc::downgrade(&socket));
        Ok(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

fn udp(address: SocketAddr) -> io::Result<std::net::UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    if address.is_ipv6() {
        // Where dual stack is unavailable, the socket accepts only IPv6.
        let _ = socket.set_only_v6(false);
    }
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// Lets a restarted node end its predecessor's connections with a stateless reset (RFC 9000, section 10.3),
/// as a TCP reset would. That needs the keys of reset tokens and of connection IDs to survive the restart.
fn resetting(secret: &[u8], local: SocketAddr) -> EndpointConfig {
    let secret = hmac::Key::new(hmac::HMAC_SHA256, secret);
    let derive = |purpose| hmac::sign(&secret, format!("quorate/1 {purpose} {local}").as_bytes());
    let ids = derive("connection ID").as_ref()[..8].iter().fold(0, |key, byte| key << 8 | u64::from(*byte));
    let mut config =
        EndpointConfig::new(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, derive("reset").as_ref())));
    config.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(ids)));
    // All peers need a reset at about the same time.
    config.min_reset_interval(Duration::from_millis(1));
    config
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// How long connections get to send their close frames.
const CLOSE_MAX: Duration = Duration::from_millis(50);
/// How long to wait for a handle that is held outside the endpoint, such as an unused acceptor.
const RELEASE_MAX: Duration = Duration::from_millis(500);
