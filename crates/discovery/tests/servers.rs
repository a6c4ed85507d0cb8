//! Tests that start a real server on loopback.

#[cfg(feature = "dns")]
mod dns;
#[cfg(feature = "etcd")]
mod etcd;
#[cfg(feature = "etcd")]
mod etcd_security;
#[cfg(all(feature = "dns", feature = "registry", target_os = "linux"))]
mod seed;

use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};

use tokio::net::TcpSocket;

/// Kills its process when dropped.
struct Process(Child);

impl Process {
    async fn start(command: &mut Command, listens_on: SocketAddr) -> Self {
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let process = Self(child.unwrap_or_else(|error| panic!("cannot start {command:?}: {error}")));
        crate::support::until(|| TcpStream::connect(listens_on).is_ok()).await;
        process
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A loopback address for a server that has yet to start, or to restart.
struct Port {
    address: SocketAddr,
    _reservation: Option<TcpSocket>,
}

impl Port {
    /// Linux gives a bound port to no other socket, but lets a server listen on it if both set `SO_REUSEADDR`.
    /// Elsewhere the port has to be released.
    fn reserve() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        Self {
            address: socket.local_addr().unwrap(),
            _reservation: cfg!(target_os = "linux").then_some(socket),
        }
    }
}
