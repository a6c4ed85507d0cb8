//! The two proxies as child processes.

use std::fmt::Write;
use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::{env, fs, io};

use tempfile::NamedTempFile;

/// Dropping it ends the process.
pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    child: Child,
    _config: NamedTempFile,
}

impl Proxy {
    /// The gateway with its default settings, which include the peak EWMA policy.
    pub(crate) fn gateway(backends: &[SocketAddr], core: &str) -> Self {
        let backends = Vec::from_iter(backends.iter().map(SocketAddr::to_string));
        let config = file(&format!(
            "listen = '127.0.0.1:0'
             routes = [{{ name = 'users', path = '/users', upstream = 'users' }}]
             upstreams.users = {{ backends = {backends:?}, health_path = '/health' }}"
        ));
        let mut command = pinned(core);
        command.arg(env::current_exe().expect("this program's path")).env(crate::AS_GATEWAY, "1");
        command.args(["--threads", "1", "serve"]).arg(config.path()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("the gateway starts");
        let line = child.stdout.as_mut().and_then(|output| BufReader::new(output).lines().next()?.ok());
        let address = line.and_then(|line| line.rsplit(' ').next()?.parse().ok());
        Self { address: address.expect("the gateway prints its address"), child, _config: config }
    }

    /// HAProxy without logging. It inherits its listener as standard input, so it accepts connections at
    /// once.
    pub(crate) fn haproxy(backends: &[SocketAddr], core: &str) -> Self {
        let mut config = HAPROXY.to_owned();
        for (index, address) in backends.iter().enumerate() {
            writeln!(config, "  server s{index} {address} check inter 5s").expect("a string grows");
        }
        let config = file(&config);
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let mut command = pinned(core);
        command.args([haproxy_path(), "-db", "-f"]).arg(config.path()).stdin(as_stdio(listener));
        Self { address, child: command.spawn().expect("HAProxy starts"), _config: config }
    }

    /// The CPU time of all its threads so far.
    pub(crate) fn cpu_micros(&self) -> f64 {
        let threads = fs::read_dir(format!("/proc/{}/task", self.child.id())).expect("the proxy is running");
        let nanos = |thread: io::Result<fs::DirEntry>| {
            let statistics = fs::read_to_string(thread.ok()?.path().join("schedstat")).ok()?;
            statistics.split(' ').next()?.parse::<f64>().ok()
        };
        threads.filter_map(nanos).sum::<f64>() / 1e3
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// Returns a name such as `haproxy-2.6.12`.
pub(crate) fn haproxy_name() -> String {
    let output = Command::new(haproxy_path()).arg("-v").output().expect("haproxy is installed");
    let text = String::from_utf8_lossy(&output.stdout);
    format!("haproxy-{}", text.split([' ', '-']).nth(2).expect("it prints its version"))
}

/// Moves this process and its future children off the first core that it may use, and returns that core.
pub(crate) fn reserve_core() -> String {
    let status = fs::read_to_string("/proc/self/status").expect("this is Linux");
    let list =
        status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:")).expect("a list of cores");
    let number = |text: &str| text.parse::<u32>().expect("a core's number");
    let ranges = list.trim().split(',').map(|range| range.split_once('-').unwrap_or((range, range)));
    let mut cores =
        ranges.flat_map(|(first, last)| number(first)..=number(last)).map(|core| core.to_string());
    let (first, others) = (cores.next().expect("a core"), Vec::from_iter(cores).join(","));
    assert!(!others.is_empty(), "the benchmark needs two cores");
    let moved = Command::new("taskset").args(["-apc", &others, &std::process::id().to_string()]).output();
    assert!(moved.expect("taskset is installed").status.success());
    first
}

pub(crate) fn file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().expect("a temporary file");
    fs::write(file.path(), text).expect("it can be written");
    file
}

fn pinned(core: &str) -> Command {
    let mut command = Command::new("taskset");
    command.args(["-c", core]);
    command
}

/// Debian installs it outside an ordinary user's `PATH`.
fn haproxy_path() -> &'static str {
    Some("/usr/sbin/haproxy").filter(|path| fs::metadata(path).is_ok()).unwrap_or("haproxy")
}

fn as_stdio(listener: TcpListener) -> Stdio {
    #[cfg(unix)]
    return std::os::fd::OwnedFd::from(listener).into();
    #[cfg(not(unix))]
    panic!("{listener:?} can be inherited only on Unix");
}

const HAPROXY: &str = "\
global
  nbthread 1
  maxconn 1024
defaults
  mode http
  timeout connect 1s
  timeout client 60s
  timeout server 10s
frontend front
  bind fd@0
  use_backend users if { path_beg /users }
backend users
  balance leastconn
  http-reuse always
  option forwardfor
  option httpchk GET /health
  retries 2
  retry-on all-retryable-errors
  option redispatch 1
";
