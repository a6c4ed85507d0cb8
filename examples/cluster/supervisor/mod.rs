//! The supervisor: starts nodes, distributes their addresses and restarts dead nodes.

mod child;
mod keep;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::cli::RestartAfter;
use crate::console::Console;
use crate::directory::Directory;

use self::keep::Keep;

/// A running cluster. Dropping it kills every node; [`shutdown`](Cluster::shutdown) stops them gracefully.
#[derive(Debug)]
pub struct Cluster {
    view: watch::Receiver<View>,
    /// Whether every node has stored the first entry. The view is marked as changed when this is set.
    bootstrapped: Arc<AtomicBool>,
    orders: mpsc::Sender<Order>,
    task: JoinHandle<()>,
}

/// The supervisor's view of the cluster.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// The nodes.
    pub nodes: BTreeMap<u64, NodeView>,
    /// The leader and its term, unless it has died since.
    pub leader: Option<(u64, u64)>,
    /// The fatal error, if any.
    pub failure: Option<String>,
}

/// The supervisor's view of a node.
#[derive(Clone, Debug, Default)]
pub struct NodeView {
    /// Where its Redis server is, while it serves.
    pub redis: Option<SocketAddr>,
    /// How often it was started.
    pub starts: u32,
    /// Whether it has caught up and counts towards quorums.
    pub full: bool,
}

impl View {
    /// The addresses of the nodes that serve.
    pub fn serving(&self) -> Vec<(u64, SocketAddr)> {
        self.nodes.iter().filter_map(|(node, view)| Some((*node, view.redis?))).collect()
    }

    /// Whether every node is serving and, for Raft, a leader is known.
    pub fn is_whole(&self) -> bool {
        let all_full = self.nodes.values().all(|node| node.full);
        (self.leader.is_some() || all_full) && self.nodes.values().all(|node| node.redis.is_some())
    }
}

#[derive(Debug)]
enum Order {
    Kill(Vec<u64>, oneshot::Sender<()>),
    Start(u64),
    Halt(u64, bool),
    Cut(Vec<u64>),
    Heal,
    /// A second shutdown request kills the nodes.
    Shutdown,
}

/// Supervisor settings.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The program to start nodes with.
    pub program: PathBuf,
    /// The restart policy.
    pub restart_after: RestartAfter,
    /// The request timeout.
    pub refuse_after: Duration,
    /// Whether partition injection is enabled.
    pub faulty: bool,
    /// The destination of status messages.
    pub console: Console,
}

impl Cluster {
    /// Starts every node of the directory.
    pub fn start(directory: Directory, plan: Plan) -> Self {
        let (sender, view) = watch::channel(View::default());
        let (orders, inbox) = mpsc::channel(16);
        let bootstrapped = Arc::new(AtomicBool::new(directory.is_founded()));
        let task = tokio::spawn(Keep::new(directory, plan, sender, bootstrapped.clone()).run(inbox));
        Self { view, bootstrapped, orders, task }
    }

    /// Returns the current view.
    pub fn view(&self) -> View {
        self.view.borrow().clone()
    }

    /// Subscribes to view changes.
    pub fn watch(&self) -> watch::Receiver<View> {
        self.view.clone()
    }

    /// Waits until every node is serving and, for Raft, a leader is known and the bootstrap is complete.
    ///
    /// # Errors
    ///
    /// [`ClusterError`]: a node can't be started, or it takes more than a minute.
    pub async fn whole(&self) -> Result<View, ClusterError> {
        // Until the bootstrap is complete, Raft cannot survive losing its leader.
        let is_safe = |view: &View| view.leader.is_none() || self.bootstrapped.load(Ordering::Acquire);
        self.wait("every node serves", |view| view.is_whole() && is_safe(view)).await
    }

    /// Waits up to a minute for a condition on the view.
    ///
    /// # Errors
    ///
    /// As [`whole`](Self::whole).
    pub async fn wait(
        &self,
        what: &'static str,
        until: impl Fn(&View) -> bool,
    ) -> Result<View, ClusterError> {
        let mut view = self.view.clone();
        let found = timeout(WAIT_MAX, view.wait_for(|view| view.failure.is_some() || until(view))).await;
        let view = found.map_err(|_| ClusterError::Slow(what))?.map_err(|_| ClusterError::Gone)?.clone();
        match view.failure {
            Some(why) => Err(ClusterError::Failed(why)),
            None => Ok(view),
        }
    }

    /// Kills nodes at the same time with SIGKILL; returns when that is sent.
    ///
    /// # Errors
    ///
    /// [`ClusterError::Gone`] if the cluster has been shut down.
    pub async fn kill(&self, nodes: Vec<u64>) -> Result<(), ClusterError> {
        let (sender, sent) = oneshot::channel();
        self.orders.send(Order::Kill(nodes, sender)).await.map_err(|_| ClusterError::Gone)?;
        sent.await.map_err(|_| ClusterError::Gone)
    }

    /// Pauses a node with SIGSTOP, or resumes it.
    ///
    /// # Errors
    ///
    /// As [`kill`](Self::kill).
    pub async fn halt(&self, node: u64, stands_still: bool) -> Result<(), ClusterError> {
        self.orders.send(Order::Halt(node, stands_still)).await.map_err(|_| ClusterError::Gone)
    }

    /// Restarts a dead node without waiting for the restart delay.
    ///
    /// # Errors
    ///
    /// As [`kill`](Self::kill).
    pub async fn start_again(&self, node: u64) -> Result<(), ClusterError> {
        self.orders.send(Order::Start(node)).await.map_err(|_| ClusterError::Gone)
    }

    /// Partitions these nodes from the rest, if [`Plan::faulty`] is set. Nodes started later are unaffected.
    ///
    /// # Errors
    ///
    /// As [`kill`](Self::kill).
    pub async fn cut(&self, nodes: Vec<u64>) -> Result<(), ClusterError> {
        self.orders.send(Order::Cut(nodes)).await.map_err(|_| ClusterError::Gone)
    }

    /// Heals the partition made by [`cut`](Self::cut).
    ///
    /// # Errors
    ///
    /// As [`kill`](Self::kill).
    pub async fn heal(&self) -> Result<(), ClusterError> {
        self.orders.send(Order::Heal).await.map_err(|_| ClusterError::Gone)
    }

    /// Stops every node gracefully. Kills the remaining ones after a few seconds, or when `hurry` completes.
    pub async fn shutdown(mut self, hurry: impl Future<Output = ()>) -> Shutdown {
        // If the task is gone already, so are the nodes.
        let _ = self.orders.send(Order::Shutdown).await;
        tokio::select! {
            _ = &mut self.task => return Shutdown::InOrder,
            () = hurry => {}
        }
        let _ = self.orders.send(Order::Shutdown).await;
        let _ = (&mut self.task).await;
        Shutdown::ByForce
    }
}

/// How a cluster was shut down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shutdown {
    /// The nodes had the full grace period.
    InOrder,
    /// The caller ended the grace period early, and the remaining nodes were killed.
    ByForce,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// An error controlling or waiting for the cluster.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ClusterError {
    /// A node can't be started.
    #[error("{0}")]
    Failed(String),
    /// The wait timed out.
    #[error("timed out after a minute waiting until {0}; set QUORATE_LOG=debug for details")]
    Slow(&'static str),
    /// The cluster has been shut down.
    #[error("the cluster has been shut down")]
    Gone,
    /// An I/O operation failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The default request timeout, long enough for most leader elections.
pub const REFUSE_AFTER: Duration = Duration::from_secs(5);
const WAIT_MAX: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::os::unix::fs::PermissionsExt as _;
    use std::path::Path;

    use super::*;
    use crate::directory::Wanted;

    fn three() -> Directory {
        Directory::open(None, Wanted { nodes: Some(3), ..Wanted::default() }).unwrap()
    }

    fn plan(program: PathBuf, restart_after: RestartAfter) -> Plan {
        Plan {
            program,
            restart_after,
            console: Console::default(),
            refuse_after: REFUSE_AFTER,
            faulty: false,
        }
    }

    /// A program that reports that it serves and leads, and exits on a command or when its standard input
    /// closes.
    fn idler(directory: &Path) -> PathBuf {
        let program = directory.join("idler");
        // Through a shell: while this process writes the file itself, its children may hold it open and so
        // keep it from being started.
        let script = "#!/bin/sh\necho ready 127.0.0.1:1 127.0.0.1:2\necho leader 1 1\n\
                      while read order && [ \"$order\" != shutdown ]; do :; done\n";
        let written = std::process::Command::new("sh")
            .args(["-c", "printf %s \"$1\" > \"$2\"", "sh", script])
            .arg(&program)
            .status()
            .unwrap();
        assert!(written.success());
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
        program
    }

    #[tokio::test]
    async fn a_start_of_a_node_that_is_still_dying_is_not_forgotten() {
        let folder = tempfile::tempdir().unwrap();
        let cluster = Cluster::start(three(), plan(idler(folder.path()), RestartAfter::Never));
        cluster.wait("all serve", |view| view.serving().len() == 3).await.unwrap();
        let starts =
            |starts| move |view: &View| view.nodes[&1].redis.is_some() && view.nodes[&1].starts == starts;
        for round in 2..5 {
            cluster.kill(vec![1]).await.unwrap();
            // The process has only just been signalled.
            cluster.start_again(1).await.unwrap();
            timeout(Duration::from_secs(20), cluster.wait("it is back", starts(round)))
                .await
                .unwrap()
                .unwrap();
        }
        // A restart request for a live node does not apply to its later death.
        cluster.start_again(1).await.unwrap();
        cluster.kill(vec![1]).await.unwrap();
        cluster.wait("it is dead", |view| view.nodes[&1].redis.is_none()).await.unwrap();
        assert_eq!(cluster.view().nodes[&1].starts, 4);
        assert_eq!(cluster.shutdown(pending()).await, Shutdown::InOrder);
    }

    #[tokio::test]
    async fn an_elected_leader_is_not_enough_before_the_bootstrap_is_complete() {
        let folder = tempfile::tempdir().unwrap();
        let cluster = Cluster::start(three(), plan(idler(folder.path()), RestartAfter::Never));
        cluster.wait("one leads", View::is_whole).await.unwrap();
        assert!(timeout(Duration::ZERO, cluster.whole()).await.is_err());
        assert_eq!(cluster.shutdown(pending()).await, Shutdown::InOrder);
    }

    async fn failure(program: &str, restart_after: RestartAfter) -> String {
        let cluster = Cluster::start(three(), plan(program.into(), restart_after));
        let error = cluster.whole().await.unwrap_err();
        cluster.shutdown(pending()).await;
        error.to_string()
    }

    #[tokio::test]
    async fn a_missing_program_is_reported() {
        let text = failure("/nowhere/cluster", RestartAfter::Never).await;
        assert!(text.starts_with("node ") && text.contains(" can't be started: No such file"), "{text}");
    }

    #[tokio::test]
    async fn a_node_that_never_serves_fails_the_cluster() {
        let text = failure("/bin/false", RestartAfter::After(Duration::from_millis(1))).await;
        assert!(
            text.contains("exited 5 times before it served, most recently with exit status: 1"),
            "{text}"
        );
        let text = failure("/bin/false", RestartAfter::Never).await;
        assert!(text.contains("exited 1 times before it served"), "{text}");
    }
}
