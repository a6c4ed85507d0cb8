//! Child processes.

use std::collections::BTreeSet;
use std::env;
use std::net::{SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::Duration;

/// A child process, which is killed when this is dropped.
pub struct Process(Child);

impl Process {
    /// Starts `command`. Its output is discarded, unless `VERBOSE` is set.
    pub fn start(command: &mut Command) -> Self {
        if env::var_os("VERBOSE").is_none() {
            command.stdout(Stdio::null()).stderr(Stdio::null());
        }
        let program = command.get_program().to_owned();
        Self(command.spawn().unwrap_or_else(|error| panic!("cannot start {program:?}: {error}")))
    }

    /// The process ID.
    pub fn id(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Loopback addresses that were free a moment ago. No address is returned twice, because the child that got
/// it first may not have bound it yet.
pub fn free_addresses<const N: usize>() -> [SocketAddr; N] {
    static RETURNED: Mutex<BTreeSet<SocketAddr>> = Mutex::new(BTreeSet::new());
    let mut returned = RETURNED.lock().expect("no holder panics");
    std::array::from_fn(|_| {
        loop {
            let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
            let address = listener.local_addr().expect("it is bound");
            if returned.insert(address) {
                return address;
            }
        }
    })
}

/// The first of `servers` that says that it leads. Panics if none does within 30 s.
pub async fn find_leader(servers: &[SocketAddr], leads: impl AsyncFn(SocketAddr) -> bool) -> SocketAddr {
    let search = async {
        loop {
            for server in servers {
                if leads(*server).await {
                    return *server;
                }
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let found = tokio::time::timeout(Duration::from_secs(30), search).await;
    found.expect("a leader is elected; VERBOSE=1 shows the servers' logs")
}
