use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::Result;

/// A peer's server on loopback, which is killed on drop.
pub(crate) struct Server {
    pub(crate) address: String,
    process: Child,
}

impl Server {
    /// Redis with a sync before each answer, and without background snapshots or rewrites.
    pub(crate) fn redis(directory: &Path) -> Result<Self> {
        let options =
            "--bind 127.0.0.1 --appendonly yes --appendfsync always --auto-aof-rewrite-percentage 0";
        let program = std::env::var("QUORATE_REDIS_SERVER").unwrap_or_else(|_| "redis-server".into());
        Self::start(&program, options.split(' ').chain(["--save", "", "--dir"]), directory)
    }

    pub(crate) fn nats(directory: &Path) -> Result<Self> {
        let program = std::env::var("QUORATE_NATS_SERVER").unwrap_or_else(|_| "nats-server".into());
        Self::start(&program, ["--addr", "127.0.0.1", "--jetstream", "--store_dir"], directory)
    }

    #[expect(clippy::disallowed_methods, reason = "it waits for another process")]
    fn start<'a>(
        program: &str,
        options: impl IntoIterator<Item = &'a str>,
        directory: &Path,
    ) -> Result<Self> {
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        let mut command = Command::new(program);
        // Debian installs nats-server in /usr/sbin.
        command.env("PATH", format!("{}:/usr/sbin", std::env::var("PATH")?));
        command.args(options).arg(directory).args(["--port", &address.port().to_string()]);
        let process = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let process = process.map_err(|error| format!("cannot start {program}: {error}"))?;
        let server = Self { address: address.to_string(), process };
        for _ in 0..500 {
            if TcpStream::connect(address).is_ok() {
                return Ok(server);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Err(format!("{program} is not listening on {address} after 10 s").into())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
