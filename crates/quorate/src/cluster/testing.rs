//! A cluster in one process, for the tests of your application.

use std::convert::Infallible;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join_all, try_join_all};
use quorate_core::{InvalidConfig, NodeId};
use quorate_transport::{MemoryNetwork, Transport};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::error::BoxError;
use super::local::form_at_once;
use super::signals::Listener;
use super::{Client, Cluster, Config, Error, Handle};

/// Nodes in one process, which a test can stop, restart and isolate. Each runs your application, of type `A`.
///
/// The nodes use an in-memory network and a temporary directory, and install no signal handlers. They are numbered from 0. On Tokio's
/// paused clock, elections and leases take no real time.
///
/// ```
/// use quorate::cluster::{Cluster, TestCluster};
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// // In a `#[tokio::test(start_paused = true)]`:
/// let mut cluster =
///     TestCluster::start(3, async |node: &Cluster| node.kv("kv").await).await?;
/// cluster.app(0).put("key", "value").await?;
/// cluster.crash(0).await;
/// assert!(cluster.app(1).get("key").await?.is_some());
/// cluster.restart(0).await?;
/// cluster.ready().await?;
/// # Ok(()) }
/// ```
///
/// # Panics
///
/// A method panics if it is given a number that no node has. [`app`](Self::app) and [`node`](Self::node) also panic for a stopped node.
pub struct TestCluster<A> {
    nodes: Vec<TestNode<A>>,
    start_app: StartApp<A>,
    network: MemoryNetwork,
    client_count: AtomicU64,
    /// It is dropped last.
    _directory: TempDir,
}

type StartApp<A> = Box<dyn for<'a> Fn(&'a Cluster) -> LocalBoxFuture<'a, Result<A, BoxError>>>;

struct TestNode<A> {
    id: NodeId,
    config: Config,
    running: Option<Running<A>>,
}

struct Running<A> {
    app: A,
    cluster: Cluster,
    /// Takes the node off the network if it stops by itself, as the exit of its process would.
    disconnect: JoinSet<()>,
}

impl<A: 'static> TestCluster<A> {
    /// Starts `count` nodes, calls `start_app` on each, and waits until all are [ready](Self::ready). Up to 15 of them vote.
    ///
    /// `start_app` starts the services and jobs, as your `main` does. It is called again at each restart.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for a `count` of 0, and [`Error::Start`] with the error of `start_app`, or as for `ready`.
    pub async fn start<E: Into<BoxError>>(
        count: usize,
        start_app: impl AsyncFn(&Cluster) -> Result<A, E> + 'static,
    ) -> Result<Self, Error> {
        Self::start_with(count, |_| {}, start_app).await
    }

    /// Like [`start`](Self::start), after `change` has changed each node's settings, such as `size`.
    ///
    /// # Errors
    ///
    /// As for [`start`](Self::start).
    pub async fn start_with<E: Into<BoxError>>(
        count: usize,
        mut change: impl FnMut(&mut Config),
        start_app: impl AsyncFn(&Cluster) -> Result<A, E> + 'static,
    ) -> Result<Self, Error> {
        InvalidConfig::require(count > 0, "count", count, "at least 1")?;
        let directory = tempfile::tempdir().map_err(|error| Error::start("the test's directory", error))?;
        let mut nodes = Vec::new();
        for number in 0..count {
            let id = NodeId::new(number as u64 + 1);
            let mut config = Config::new("test", directory.path().join(number.to_string()), SEED, "");
            config.node = Some(id);
            config.size = count.min(15);
            config.tune = form_at_once;
            change(&mut config);
            nodes.push(TestNode { id, config, running: None });
        }
        let network = MemoryNetwork::new(nodes[0].config.cluster_id()?);
        network.set_seed(SEED, nodes.iter().map(|node| format!("memory:{}", node.id)));

        let start_app = Rc::new(start_app);
        let start_app: StartApp<A> = Box::new(move |cluster| {
            let start_app = Rc::clone(&start_app);
            async move { start_app(cluster).await.map_err(Into::into) }.boxed_local()
        });
        let mut cluster =
            Self { nodes, start_app, network, client_count: AtomicU64::new(0), _directory: directory };
        // An application may wait for the other nodes while it starts.
        let started = try_join_all((0..count).map(|number| cluster.launch(number))).await?;
        for (node, running) in cluster.nodes.iter_mut().zip(started) {
            node.running = Some(running);
        }
        cluster.ready().await?;
        Ok(cluster)
    }

    /// What `start_app` has returned on a node.
    pub fn app(&self, number: usize) -> &A {
        &self.running(number).app
    }

    /// A running node.
    pub fn node(&self, number: usize) -> &Cluster {
        &self.running(number).cluster
    }

    /// The settings of a node's next start.
    pub fn config_mut(&mut self, number: usize) -> &mut Config {
        &mut self.nodes[number].config
    }

    /// A new remote client.
    pub fn client(&self) -> Client {
        let id = u64::MAX - self.client_count.fetch_add(1, Ordering::Relaxed);
        Client::with_transport(Arc::new(self.network.join(NodeId::new(id))), SEED)
    }

    /// Waits until all running nodes are healthy. An isolated node does not become healthy.
    ///
    /// # Errors
    ///
    /// [`Error::Start`] with a node's reason, after a minute.
    pub async fn ready(&self) -> Result<(), Error> {
        poll(|| {
            for (number, cluster) in self.clusters() {
                cluster.health().map_err(|why| Error::start(format!("node {number}"), why))?;
            }
            Ok(())
        })
        .await?;
        #[cfg(feature = "resilience-distributed")]
        for (_, cluster) in self.clusters() {
            cluster.update_rate_limit_members().await;
        }
        Ok(())
    }

    /// Waits until a healthy node is the [leader](Cluster::leader) for most running nodes, and returns its number.
    ///
    /// A leader that was just isolated still counts, until the other nodes have noticed.
    ///
    /// # Errors
    ///
    /// [`Error::Start`] after a minute.
    pub async fn leader(&self) -> Result<usize, Error> {
        let leads = |candidate: &Cluster| {
            let id = Some(candidate.node_id());
            let followers = self.clusters().filter(|(_, cluster)| cluster.leader() == id).count();
            candidate.health().is_ok() && candidate.leader() == id && 2 * followers > self.clusters().count()
        };
        poll(|| match self.clusters().find(|(_, cluster)| leads(cluster)) {
            Some((number, _)) => Ok(number),
            None => Err(Error::start("a leader", "most running nodes follow none")),
        })
        .await
    }

    /// Stops a node, even if the others need it. It first hands its jobs and leaderships over. A stopped node stays stopped.
    pub async fn stop(&mut self, number: usize) {
        if let Some(Running { app, cluster, mut disconnect }) = self.nodes[number].running.take() {
            drop(app);
            // It must not act after a restart.
            disconnect.shutdown().await;
            cluster.shutdown().await;
            self.network.crash(cluster.node_id());
        }
    }

    /// Stops a node without a word to its peers, so its locks stay taken for their time to live. Its files keep all that it has written.
    pub async fn crash(&mut self, number: usize) {
        self.network.crash(self.nodes[number].id);
        self.stop(number).await;
    }

    /// Starts a node again on its directory, and [stops](Self::stop) it first if it runs. It does not wait until the node is ready.
    ///
    /// # Errors
    ///
    /// [`Error::Start`] if the node or `start_app` fails, or takes over a minute.
    pub async fn restart(&mut self, number: usize) -> Result<(), Error> {
        self.stop(number).await;
        self.nodes[number].running = Some(self.launch(number).await?);
        Ok(())
    }

    /// Cuts a node off from the other nodes and the existing clients, until [`heal`](Self::heal).
    #[doc(alias = "partition")]
    pub fn isolate(&self, number: usize) {
        self.network.isolate(self.nodes[number].id);
    }

    /// Ends all isolation.
    pub fn heal(&self) {
        self.network.heal_all();
    }

    /// Stops all nodes, and then deletes their directories. Dropping the cluster does the same without waiting for the nodes.
    pub async fn shutdown(self) {
        join_all(self.clusters().map(|(_, cluster)| cluster.shutdown())).await;
    }

    async fn launch(&self, number: usize) -> Result<Running<A>, Error> {
        let join = async |_, node| Ok::<Arc<dyn Transport>, Infallible>(Arc::new(self.network.join(node)));
        let mut cluster = Cluster::start_with(self.nodes[number].config.clone(), join).await?;
        cluster.signals = Arc::new(Listener::disabled());
        let started = timeout(WAIT_MAX, (self.start_app)(&cluster)).await;
        match started.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(app) => Ok(Running { app, disconnect: self.disconnect_at_stop(&cluster), cluster }),
            Err(error) => {
                // The directory must be free for another attempt.
                cluster.shutdown().await;
                Err(Error::start(format!("the application on node {number}"), error))
            }
        }
    }

    fn disconnect_at_stop(&self, cluster: &Cluster) -> JoinSet<()> {
        let mut changes = cluster.watch();
        let network = self.network.clone();
        let id = cluster.node_id();
        JoinSet::from_iter([async move {
            while changes.next().await.is_some() {}
            network.crash(id);
        }])
    }

    fn running(&self, number: usize) -> &Running<A> {
        self.nodes[number].running.as_ref().unwrap_or_else(|| panic!("node {number} is stopped"))
    }

    /// The running nodes, with their numbers.
    fn clusters(&self) -> impl Iterator<Item = (usize, &Cluster)> {
        self.nodes
            .iter()
            .enumerate()
            .filter_map(|(number, node)| Some((number, &node.running.as_ref()?.cluster)))
    }
}

impl<A> fmt::Debug for TestCluster<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestCluster").field("count", &self.nodes.len()).finish_non_exhaustive()
    }
}

/// Repeats `check` until it succeeds, or returns its last error.
async fn poll<T>(check: impl Fn() -> Result<T, Error>) -> Result<T, Error> {
    let start = Instant::now();
    loop {
        match check() {
            Err(_) if start.elapsed() < WAIT_MAX => sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}

const SEED: &str = "memory:seed";
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const WAIT_MAX: Duration = Duration::from_secs(60);
