//! The handle that starts and stops a node's limiters.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate_core::{InvalidConfig, NodeId};
use quorate_driver::handle::{Events, Handle, Observer, Publisher, Stop, Task, Unhealthy, Watch};
use quorate_transport::Transport;
use tokio::sync::mpsc;

use super::members::Members;
use super::registry::Registry;
use super::task::Worker;
use super::{Config, DistributedLimiter, Event, StartError, Status};

/// One node's distributed rate limiters, which share a transport and a list of members.
///
/// The [module documentation](super#example) has an example. Clones are cheap. It runs until it is shut down,
/// its transport shuts down, or it and all its limiters are dropped. The limiters then use this node's share
/// of their quotas.
///
/// A shutdown first hands the buckets over to the other members, which takes a few round trips and at most 5
/// s. Await [`shutdown`](Handle::shutdown) before you shut the transport down, or the stop counts as a crash:
/// this node's keys get a new burst, and a majority must be found among the other members.
///
/// It is healthy while it runs, because its limiters decide also without their owners. [`Status::problems`]
/// says where they do. Each change of that list is also an [`Event`], and is logged through `tracing`.
#[derive(Clone)]
#[must_use = "it stops when it and its limiters are dropped"]
pub struct Limiters(Arc<Inner>);

struct Inner {
    registry: Arc<Registry>,
    observer: Observer<Status, Event>,
    task: Task,
}

impl Limiters {
    /// Starts to answer the other nodes on `transport`. It sends nothing until it has a limiter.
    ///
    /// All nodes need the same `members`, and the transport must be able to reach them. This node always
    /// counts as a member. A node that does not know the members yet passes an empty list, and grants the
    /// others nothing until it has one.
    ///
    /// # Errors
    ///
    /// [`StartError`] for more than 4,096 members, or if the transport has shut down or already has its
    /// `Limiters`.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    pub fn start(
        transport: Arc<dyn Transport>,
        members: impl IntoIterator<Item = impl Into<NodeId>>,
    ) -> Result<Self, StartError> {
        Self::spawn(transport, members.into_iter().map(Into::into).collect())
    }

    fn spawn(transport: Arc<dyn Transport>, nodes: BTreeSet<NodeId>) -> Result<Self, StartError> {
        let members = Members::new(transport.local().node, nodes)?;
        let publisher = Publisher::new(Status { members: members.to_vec(), problems: Vec::new() });
        let observer = publisher.observer();
        let (calls, queued_calls) = mpsc::unbounded_channel();
        let registry = Arc::new(Registry::new(members, publisher, calls));
        let worker = Worker::register(transport, Arc::clone(&registry), queued_calls)?;
        let task = Task::spawn(|shutdown| worker.run(shutdown));
        Ok(Self(Arc::new(Inner { registry, observer, task })))
    }

    /// Returns the limiter of this name, and creates it on the first call. `config` can be a
    /// [`Quota`](crate::rate_limit::Quota).
    ///
    /// Create it on all members, also on those that make no checks, because each owns some keys. It lasts as
    /// long as this `Limiters` runs.
    ///
    /// # Errors
    ///
    /// [`InvalidConfig`] if a setting is out of range, or if this node already has that name with another
    /// config.
    pub fn limiter(
        &self,
        name: &str,
        config: impl Into<Config>,
    ) -> Result<DistributedLimiter, InvalidConfig> {
        let limiter = self.0.registry.find_or_add(name, config.into())?;
        Ok(DistributedLimiter { limiter, limiters: self.clone() })
    }

    /// Replaces the list of members. Call it on each node when the list changes; an unchanged list costs
    /// little.
    ///
    /// Only the keys of added and removed members change their owner, and their buckets move with them. A
    /// removed member serves for one more second, so give all nodes the list within that time. This node
    /// always counts as a member.
    ///
    /// # Errors
    ///
    /// [`InvalidConfig`] for more than 4,096 members. The list then stays as it was.
    pub fn set_members(
        &self,
        members: impl IntoIterator<Item = impl Into<NodeId>>,
    ) -> Result<(), InvalidConfig> {
        self.0.registry.set_members(members.into_iter().map(Into::into).collect(), BTreeSet::new())
    }

    /// Like [`set_members`](Self::set_members), for the members `voters` and `spares`. A spare owns keys like
    /// any member, but only the voters count for a majority. So spares that have crashed cost no quota.
    ///
    /// # Errors
    ///
    /// As for [`set_members`](Self::set_members).
    pub fn set_voters_and_spares(
        &self,
        voters: impl IntoIterator<Item = impl Into<NodeId>>,
        spares: impl IntoIterator<Item = impl Into<NodeId>>,
    ) -> Result<(), InvalidConfig> {
        let spares = BTreeSet::from_iter(spares.into_iter().map(Into::into));
        let members = voters.into_iter().map(Into::into).chain(spares.iter().copied()).collect();
        self.0.registry.set_members(members, spares)
    }

    /// Waits until each limiter has fetched its buckets from the members that answer, and they know that it
    /// serves.
    ///
    /// Await it after creating the limiters and before serving requests. An earlier check that reaches its
    /// deadline uses this node's share. It takes a round trip, two more for each 2,048 keys of a member, and
    /// a second more if a member is silent. It also returns after a stop, and is cancel safe.
    ///
    /// It also asks the unavailable members again, in case a partition has ended, and waits at most one
    /// [`deadline`](Config::deadline) for that. A member that has not answered by then stays unavailable until a
    /// later probe.
    pub async fn ready(&self) {
        join_all(self.0.registry.limiters().iter().map(|limiter| limiter.ready())).await;
    }
}

impl Handle for Limiters {
    type Status = Status;
    type Event = Event;

    fn status(&self) -> Status {
        self.0.observer.status()
    }

    fn watch(&self) -> Watch<Status> {
        self.0.observer.watch()
    }

    fn events(&self) -> Events<Event> {
        self.0.observer.events()
    }

    fn health(&self) -> Result<(), Unhealthy> {
        match self.0.task.stopped().now_or_never() {
            Some(stop) => Err(Unhealthy::stopped(reason(stop))),
            None => self.0.task.health(),
        }
    }

    async fn shutdown(&self) -> Stop {
        reason(self.0.task.shutdown().await)
    }

    async fn stopped(&self) -> Stop {
        reason(self.0.task.stopped().await)
    }
}

/// The task fails only if its transport shuts down.
fn reason(stop: Stop) -> Stop {
    match stop {
        Stop::Failed(_) => Stop::TransportClosed,
        stop => stop,
    }
}

impl fmt::Debug for Limiters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Limiters").field(&self.status()).finish()
    }
}
