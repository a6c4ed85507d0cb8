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
