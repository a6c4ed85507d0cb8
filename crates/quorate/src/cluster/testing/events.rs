//! The events of a year in production: deploys, new disks, resizing, restores, slow networks and wrong
//! clocks.

use std::mem::take;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use quorate_core::NodeId;
use quorate_operator::layout::RESTORE_FOLDER;

use super::{Cluster, Error, TestCluster, TestNode, boxed};
use crate::cluster::directory;
use crate::cluster::error::BoxError;

/// A method that starts a node does not wait until the node is ready. Call [`ready`](Self::ready) before the
/// next step.
impl<A: 'static> TestCluster<A> {
    /// Stops a node as SIGTERM does: once the other nodes can do without it. See [`Cluster::stop`].
    ///
    /// # Errors
    ///
    /// As for `Cluster::stop`.
    pub async fn stop_when_safe(&mut self, number: usize) -> Result<(), Error> {
        let stopped = self.node(number).stop().await;
        self.stop(number).await;
        stopped
    }

    /// Restarts a node with another release of your application. The node keeps that release for its later
    /// starts.
    ///
    /// Both releases return an `A`. If their handles have different types, make `A` an enum or a trait
    /// object.
    ///
    /// ```
    /// use quorate::cluster::{Cluster, Error, TestCluster};
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let mut cluster =
    ///     TestCluster::start(3, async |node: &Cluster| node.kv("kv").await).await?;
    /// let with_cache = async |node: &Cluster| {
    ///     let kv = node.kv("kv").await?;
    ///     node.kv("cache").await?;
    ///     Ok::<_, Error>(kv)
    /// };
    /// for number in 0..3 {
    ///     cluster.stop_when_safe(number).await?;
    ///     cluster.restart_with(number, with_cache).await?;
    ///     cluster.ready().await?;
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// As for [`restart`](Self::restart).
    #[doc(alias("upgrade", "canary", "rollback", "deploy"))]
    pub async fn restart_with<E: Into<BoxError>>(
        &mut self,
        number: usize,
        start_app: impl AsyncFn(&Cluster) -> Result<A, E> + 'static,
    ) -> Result<(), Error> {
        self.nodes[number].start_app = boxed(start_app);
        self.restart(number).await
    }

    /// Crashes a node, erases its directory, and starts it at the same address with a new ID, as when a pod
    /// gets a new volume.
    ///
    /// # Errors
    ///
    /// As for [`restart`](Self::restart).
    pub async fn replace_disk(&mut self, number: usize) -> Result<(), Error> {
        self.crash(number).await;
        self.give_new_directory(number)?;
        self.restart(number).await
    }

    /// Like [`replace_disk`](Self::replace_disk), but the node starts with
    /// [`node`](crate::cluster::Config::node) set to its old ID.
    ///
    /// # Errors
    ///
    /// As for [`restart`](Self::restart).
    pub async fn replace_disk_keeping_id(&mut self, number: usize) -> Result<(), Error> {
        self.crash(number).await;
        let node = &mut self.nodes[number];
        erase(&node.config.directory).map_err(directory_error)?;
        node.config.node = Some(node.id);
        self.restart(number).await
    }

    /// Starts one more node on an empty directory, and returns its number.
    ///
    /// The node gets the release and the [settings](Self::config_mut) of the node with the highest number. So
    /// to grow the cluster, raise `size` in each node's settings, add the nodes, and then restart the old
    /// ones.
    ///
    /// # Errors
    ///
    /// As for [`restart`](Self::restart).
    pub async fn add_node(&mut self) -> Result<usize, Error> {
        let number = self.nodes.len();
        let model =
            self.nodes.iter().rfind(|node| !node.is_removed).expect("the last node cannot be removed");
        let mut config = model.config.clone();
        config.directory = self.directory.path().join(number.to_string());
        config.wall_clock = self.clock.for_test();
        let start_app = model.start_app.clone();
        self.nodes.push(TestNode { id: model.id, config, start_app, running: None, is_removed: false });
        self.give_new_directory(number)?;
        self.update_seed();
        self.restart(number).await?;
        Ok(number)
    }

    /// Stops a node when that is safe, [removes](Cluster::remove_node) it from all services, and erases its
    /// directory. The other nodes keep their numbers.
    ///
    /// To end with fewer nodes than `size`, first restart all nodes with a lower `size`.
    ///
    /// # Errors
    ///
    /// As for `Cluster::remove_node`, after a minute. [`Error::Stopping`] if no other node runs.
    pub async fn remove_node(&mut self, number: usize) -> Result<(), Error> {
        let other = self.clusters().find(|(other, _)| *other != number).ok_or(Error::Stopping)?.0;
        if self.nodes[number].running.is_some() {
            self.stop_when_safe(number).await?;
        }
        self.node(other).remove_node(self.nodes[number].id, super::WAIT_MAX).await?;
        self.nodes[number].is_removed = true;
        self.update_seed();
        erase(&self.nodes[number].config.directory).map_err(directory_error)
    }

    /// Crashes all nodes, erases their directories, and starts them with new IDs on the backup in `folder`.
    /// That is a scheduled backup, or one from [`Cluster::back_up`]. The existing clients keep running.
    /// A service that the backup lacks waits for [`init`](Cluster::init).
    ///
    /// # Errors
    ///
    /// As for [`restart`](Self::restart).
    pub async fn restore(&mut self, folder: impl AsRef<Path>) -> Result<(), Error> {
        let numbers = self.numbers();
        for &number in &numbers {
            self.network.memory.crash(self.nodes[number].id);
        }
        for &number in &numbers {
            self.stop(number).await;
            self.give_new_directory(number)?;
        }
        let target = self.nodes[numbers[0]].config.directory.join(RESTORE_FOLDER);
        copy_files(folder.as_ref(), &target).map_err(|error| Error::start("the restore", error))?;
        // No service may start empty beside the restore.
        let settings = Vec::from_iter(self.nodes.iter_mut().map(|node| take(&mut node.config.may_bootstrap)));
        let started = self.start_stopped().await;
        for (node, may_bootstrap) in self.nodes.iter_mut().zip(settings) {
            node.config.may_bootstrap = may_bootstrap;
        }
        started
    }

    /// Delays all messages from now on, between the nodes and to the clients. It does not change the nodes'
    /// [`round_trip`](crate::cluster::Config::round_trip).
    #[doc(alias("latency", "RTT"))]
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.network.set_round_trip(round_trip);
    }

    /// Sets a node's wall clock ahead of the true time. Zero corrects the clock.
    ///
    /// A leaderless store sees the change at once, and the services on Raft from the node's next start.
    #[doc(alias("skew", "drift"))]
    pub fn set_clock_ahead(&self, number: usize, time: Duration) {
        self.nodes[number].config.wall_clock.set_ahead(time);
    }

    /// Gives a stopped node an empty directory. The directory names the node's ID, so that a test does not
    /// depend on a random one.
    fn give_new_directory(&mut self, number: usize) -> Result<(), Error> {
        self.id_count += 1;
        let node = &mut self.nodes[number];
        node.id = NodeId::new(self.id_count);
        node.config.node = None;
        let path = &node.config.directory;
        erase(path).map_err(directory_error)?;
        fs::create_dir_all(path).map_err(directory_error)?;
        directory::write_id(path, node.id).map_err(directory_error)
    }
}

fn erase(directory: &Path) -> io::Result<()> {
    if directory.try_exists()? { fs::remove_dir_all(directory) } else { Ok(()) }
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in from.read_dir()? {
        let entry = entry?;
        fs::copy(entry.path(), to.join(entry.file_name()))?;
    }
    Ok(())
}

fn directory_error(error: io::Error) -> Error {
    Error::start("the test's directory", error)
}
