//! Loopback ports for servers that a test starts.

use std::net::SocketAddr;

use tokio::net::TcpSocket;

/// A loopback address for a server that has yet to start, or to restart.
pub struct Port {
    /// The address that the server is to listen on.
    pub address: SocketAddr,
    _reservation: Option<TcpSocket>,
}

impl Port {
    /// Reserves a free port until the result is dropped.
    ///
    /// Linux gives a bound port to no other socket, but lets a server listen on it if both set
    /// `SO_REUSEADDR`. Elsewhere the port has to be released.
    pub fn reserve() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        Self {
            address: socket.local_addr().unwrap(),
            _reservation: cfg!(target_os = "linux").then_some(socket),
        }
    }
}
