//! Child processes.

use std::net::{SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, fs};

/// A child process, which is killed when this is dropped.
pub(crate) struct Process(Child);

impl Process {
    /// Starts `command`. Its output is discarded, unless `VERBOSE` is set.
    pub(crate) fn start(command: &mut Command) -> Self {
        if env::var_os("VERBOSE").is_none() {
            command.stdout(Stdio::null()).stderr(Stdio::null());
        }
        let program = command.get_program().to_owned();
        Self(command.spawn().unwrap_or_else(|error| panic!("cannot start {program:?}: {error}")))
    }

    pub(crate) fn id(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// A command that runs this program in `role`.
pub(crate) fn this_program(role: &str) -> Command {
    let mut command = Command::new(env::current_exe().expect("this program's path"));
    command.env(ROLE_VARIABLE, role);
    command
}

/// This process's role, if it is a child.
pub(crate) fn role() -> Option<String> {
    env::var(ROLE_VARIABLE).ok()
}

/// The peak resident memory of a process in MiB, or zero on systems without `/proc`.
pub(crate) fn peak_mib(pid: u32) -> f64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0.0) / 1024.0
}

/// Distinct loopback addresses that were free a moment ago.
pub(crate) fn free_addresses<const N: usize>() -> [SocketAddr; N] {
    let listeners = [(); N].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
    listeners.map(|listener| listener.local_addr().expect("it is bound"))
}

/// The first of `servers` that says that it leads. Panics if none does within 30 s.
pub(crate) async fn find_leader(
    servers: &[SocketAddr],
    leads: impl AsyncFn(SocketAddr) -> bool,
) -> SocketAddr {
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

const ROLE_VARIABLE: &str = "QUORATE_BENCH_ROLE";
