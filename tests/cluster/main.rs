//! Real processes: the example cluster, started, loaded, killed and ended.
//!
//! The nodes inherit the standard error of their parent, so the end of that stream means that every process
//! of the cluster is gone: no test has to poll for it.

#![expect(clippy::unwrap_used, reason = "what is unwrapped in a test is what it expects")]

mod commands;
// Reserving a port for another process relies on the Linux meaning of SO_REUSEADDR.
#[cfg(target_os = "linux")]
mod hosts;
#[cfg(target_os = "linux")]
mod load;
mod soak;

use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_examples::console::Console;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::process::{Child, ChildStdout, Command};
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// Starts the cluster and reads its lines.
struct ClusterProcess {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    /// The standard error output so far.
    errors: Arc<Mutex<String>>,
    /// Reads the errors to their end.
    reading: JoinHandle<()>,
}

impl ClusterProcess {
    fn start(args: &[&str], dir: &Path) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-cluster"));
        command.args(args).arg("--dir").arg(dir).kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let (errors, mut stderr) = (Arc::new(Mutex::new(String::new())), child.stderr.take().unwrap());
        let heard = Arc::clone(&errors);
        // Read continuously, because a process blocks once its pipe is full.
        let reading = tokio::spawn(async move {
            let mut bytes = vec![0; 4096];
            loop {
                match stderr.read(&mut bytes).await.unwrap() {
                    0 => return,
                    len => heard.lock().unwrap().push_str(&String::from_utf8_lossy(&bytes[..len])),
                }
            }
        });
        Self { child, lines, errors, reading }
    }

    /// The next line, or `None` at the end of the output. A busy machine is slow, so only silence is a
    /// failure.
    async fn next_line(&mut self, seen: &[String]) -> Option<String> {
        match timeout(PATIENCE, self.lines.next_line()).await {
            Ok(line) => line.unwrap(),
            Err(_) => panic!("the cluster is silent after {seen:#?}, with {}", self.errors.lock().unwrap()),
        }
    }

    /// Reads up to the line that begins with `start`, and gives all lines so far.
    async fn until(&mut self, start: &str) -> Vec<String> {
        let mut seen = Vec::new();
        while let Some(line) = self.next_line(&seen).await {
            let found = line.starts_with(start);
            seen.push(line);
            if found {
                return seen;
            }
        }
        panic!("no line begins with {start:?} in {seen:#?}, but {}", self.errors.lock().unwrap());
    }

    async fn signal(&self, name: &str) {
        assert!(signal(name, self.child.id().unwrap()).await);
    }

    /// Waits until all processes have exited. Returns the exit code, the last lines and the standard error
    /// output.
    async fn end(mut self) -> (Option<i32>, Vec<String>, String) {
        let mut lines = Vec::new();
        let ended = async {
            while let Some(line) = self.lines.next_line().await.unwrap() {
                lines.push(line);
            }
            (&mut self.reading).await.unwrap();
            self.child.wait().await.unwrap().code()
        };
        let ended = timeout(PATIENCE, ended).await;
        let errors = self.errors.lock().unwrap().clone();
        match ended {
            Ok(code) => (code, lines, errors),
            Err(_) => panic!("some process of the cluster doesn't end: {lines:#?}, {errors}"),
        }
    }
}

/// Whether the signal could be sent; 0 only asks whether there is such a process.
async fn signal(name: &str, pid: u32) -> bool {
    let command = format!("kill -{name} {pid} 2> /dev/null");
    Command::new("sh").args(["-c", &command]).status().await.unwrap().success()
}

/// The process of each node in `node=1 redis=127.0.0.1:40001 pid=4711`.
fn pids(lines: &[String]) -> Vec<u32> {
    lines.iter().filter_map(|line| line.split_once(" pid=")?.1.parse().ok()).collect()
}

/// The number in the last `leader=2 term=1`.
fn leader(lines: &[String]) -> usize {
    let told = lines.iter().rev().find_map(|line| line.strip_prefix("leader=")?.split_once(' '));
    told.unwrap().0.parse().unwrap()
}

/// The port in `node=1 redis=127.0.0.1:40001 pid=4711`.
fn ports(lines: &[String]) -> Vec<u16> {
    let nodes = lines.iter().filter(|line| line.starts_with("node="));
    nodes.filter_map(|line| line.split_once("redis=127.0.0.1:")?.1.split_once(' ')?.0.parse().ok()).collect()
}

/// One request in a line, and the one-line reply to it.
async fn ask(port: u16, request: &str) -> String {
    let asked = async {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        stream.write_all(format!("{request}\r\n").as_bytes()).await.unwrap();
        let mut reply = String::new();
        BufReader::new(stream).read_line(&mut reply).await.unwrap();
        reply.trim_end().to_owned()
    };
    timeout(PATIENCE, asked).await.expect("a node answers in time")
}

#[tokio::test]
async fn an_interrupt_ends_every_process() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = ClusterProcess::start(&[], dir.path());
    let pids = pids(&cluster.until("redis-cli -p ").await);
    assert_eq!(pids.len(), 3);
    for pid in &pids {
        assert!(signal("0", *pid).await, "node process {pid} runs");
    }
    cluster.signal("INT").await;
    let (code, lines, errors) = cluster.end().await;
    assert_eq!((code, &errors[..]), (Some(0), ""), "{lines:#?}");
    for pid in pids {
        assert!(!signal("0", pid).await, "node process {pid} has gone");
    }
}

#[tokio::test]
async fn a_second_interrupt_kills_hung_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = ClusterProcess::start(&[], dir.path());
    let lines = cluster.until("redis-cli -p ").await;
    let pids = pids(&lines);
    // A stopped process cannot handle the shutdown command.
    assert!(signal("STOP", pids[0]).await);
    cluster.signal("INT").await;
    let reply = async {
        // Not before the others have ended: the first interrupt has been taken by then.
        while signal("0", pids[1]).await || signal("0", pids[2]).await {
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, reply).await.expect("the nodes that aren't stopped end");
    assert!(signal("0", pids[0]).await, "the first interrupt kills nobody yet");
    cluster.signal("INT").await;
    let (code, lines, errors) = cluster.end().await;
    assert_eq!((code, &errors[..]), (Some(130), ""), "{lines:#?}");
    assert!(!signal("0", pids[0]).await);
}

#[tokio::test]
async fn a_dead_node_that_is_never_started_again_stays_dead() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = ClusterProcess::start(&["--restart-after", "never"], dir.path());
    let lines = cluster.until("redis-cli -p ").await;
    let (pids, victim) = (pids(&lines), leader(&lines));
    let start = format!("node={victim} ");
    let at = lines.iter().filter(|line| line.starts_with("node=")).position(|line| line.starts_with(&start));
    let at = at.unwrap();
    let mut ports = ports(&lines);
    assert!(signal("KILL", pids[at]).await);
    // On a busy machine, the next leader may be reported before the death.
    let mut lines = cluster.until(&format!("node={victim} died")).await;
    while !lines.iter().any(|line| line.starts_with("leader=")) || leader(&lines) == victim {
        lines = cluster.until("leader=").await;
    }
    ports.remove(at);
    for port in ports {
        assert_eq!(ask(port, "SET key value").await, "+OK");
    }
    cluster.signal("TERM").await;
    let (code, lines, errors) = cluster.end().await;
    assert_eq!((code, &errors[..]), (Some(0), ""), "{lines:#?}");
    assert!(!lines.iter().any(|line| line.starts_with(&start)), "{lines:#?}");
}

#[tokio::test]
async fn a_cluster_shuts_down_gracefully_and_keeps_its_data() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = ClusterProcess::start(&[], dir.path());
    let ports = ports(&cluster.until("redis-cli -p ").await);
    assert_eq!(ports.len(), 3);
    assert_eq!(ask(ports[0], "SET key value").await, "+OK");
    assert_eq!(ask(ports[1], "STRLEN key").await, ":5");
    cluster.signal("TERM").await;
    let (code, lines, errors) = cluster.end().await;
    assert_eq!((code, &errors[..]), (Some(0), ""), "{lines:#?}");

    let mut cluster = ClusterProcess::start(&[], dir.path());
    let ports = self::ports(&cluster.until("redis-cli -p ").await);
    assert_eq!(ask(ports[2], "STRLEN key").await, ":5");
    // All nodes exit when their supervisor is killed.
    cluster.signal("KILL").await;
    cluster.end().await;
}

/// Like [`a_cluster_shuts_down_gracefully_and_keeps_its_data`], and each key prefix selects its consistency
/// mode.
#[tokio::test]
async fn a_leaderless_store_routes_keys_by_prefix_and_keeps_its_data() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = ClusterProcess::start(&["--store", "quorum"], dir.path());
    let ports = ports(&cluster.until("redis-cli -p ").await);
    for (node, request, reply) in [
        (0, "SET key value", "+OK"),
        (1, "STRLEN key", ":5"),
        (0, "SET strong:lock one NX", "+OK"),
        (1, "SET strong:lock two NX", "$-1"),
        (2, "INCR strong:count", ":1"),
        (0, "INCR strong:count", ":2"),
        (1, "SET causal:cart bread", "+OK"),
        (2, "STRLEN causal:cart", ":5"),
        (0, "MSET twice 1 twice 22", "+OK"),
        (1, "STRLEN twice", ":2"),
        (1, "DEL twice twice", ":1"),
        (2, "DEL key causal:cart absent", ":2"),
        (0, "EXISTS key causal:cart strong:lock", ":1"),
    ] {
        assert_eq!(ask(ports[node], request).await, reply, "{request}");
    }
    let refused = ask(ports[0], "INCR count").await;
    assert!(refused.starts_with("-ERR") && refused.contains("strong:"), "{refused}");
    cluster.signal("TERM").await;
    let (code, lines, errors) = cluster.end().await;
    assert_eq!((code, &errors[..]), (Some(0), ""), "{lines:#?}");

    let mut cluster = ClusterProcess::start(&[], dir.path());
    let ports = self::ports(&cluster.until("redis-cli -p ").await);
    assert_eq!(ask(ports[2], "INCR strong:count").await, ":3");
    cluster.signal("KILL").await;
    cluster.end().await;
}

/// Broken connections reveal the death long before the failure detector would.
#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_request_that_needs_a_dead_node_is_refused_as_not_done() {
    let dir = tempfile::tempdir().unwrap();
    let options = ["--store", "quorum", "--level", "all", "--restart-after", "never"];
    let mut cluster = ClusterProcess::start(&options, dir.path());
    let lines = cluster.until("redis-cli -p ").await;
    assert_eq!(ask(ports(&lines)[0], "SET key value").await, "+OK");
    assert!(signal("KILL", pids(&lines)[2]).await);
    cluster.until("node=").await;
    // The first request may be sent before the other nodes have noticed.
    let replies =
        [ask(ports(&lines)[0], "SET key other").await, ask(ports(&lines)[0], "SET key other").await];
    assert!(replies[1].starts_with("-CLUSTERDOWN"), "{replies:?}");
    cluster.signal("TERM").await;
    let (code, lines, errors) = cluster.end().await;
    assert_eq!((code, &errors[..]), (Some(0), ""), "{lines:#?}");
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn the_cap_theorem_is_observed_and_drawn() {
    let dir = tempfile::tempdir().unwrap();
    let picture = dir.path().join("cap.svg");
    let program = Path::new(env!("CARGO_BIN_EXE_quorate-cluster"));
    let console = Console::silent();
    let shown = quorate_examples::cap::show(program, &picture, &console);
    assert!(timeout(PATIENCE, shown).await.expect("it comes to its end").unwrap());
    let drawn = std::fs::read_to_string(picture).unwrap();
    assert!(drawn.starts_with("<svg") && drawn.contains("milk"), "{drawn:.200}");
}

const PATIENCE: Duration = Duration::from_secs(60);
