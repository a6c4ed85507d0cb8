//! Rate limits that hold across the members.

use std::convert::Infallible;
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate_core::NodeId;
use quorate_driver::handle::{ShutdownSignal, Task};
use quorate_raft::error::AdminError;
use quorate_raft::members::{MemberRole, Members};
use quorate_resilience::distributed::{Config, DistributedLimiter, Limiters};

use super::config::DEFAULT_ROUND_TRIP;
use super::handles::{Group, Handles};
use super::{Cluster, Error, Handle};

/// # Rate limits
impl Cluster {
    /// Returns a per-key rate limiter whose quota holds for all members together. `config` can be a
    /// [`Quota`](quorate_resilience::rate_limit::Quota).
    ///
    /// Call it on each node, with the same name and quota, after a Raft service has started. The keys are
    /// spread over the members of the first such service that this node has joined, where those in `removing`
    /// come last. They follow a change within a second. Until this node has joined, it counts as the only
    /// member, so serve requests only once it is [`ready`](Self::ready).
    ///
    /// The call waits until the limiter has [fetched its buckets](Limiters::ready). Once it has returned,
    /// later calls return the same limiter without waiting for other members. If you have raised
    /// [`round_trip`](super::Config::round_trip), the limiter's `deadline` is at least three round trips.
    ///
    /// A limiter stores nothing and is not a service, so it does not affect the node's health. A stopping
    /// node hands its buckets to the other members and fetches them when it starts again, so a rolling deploy
    /// renews no quota. After the node has stopped, the limiter admits this node's share of the quota.
    /// [`DistributedLimiter`] states the worst excess.
    ///
    /// ```
    /// use quorate::Cluster;
    /// use quorate::resilience::rate_limit::Quota;
    ///
    /// async fn admit(cluster: &Cluster) -> Result<(), Box<dyn std::error::Error>> {
    ///     let limiter = cluster.rate_limiter("api", Quota::per_second(1_000, 200)?).await?;
    ///     cluster.ready().await?;
    ///     limiter.check("tenant-7").await?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Members`] if no Raft service is running. [`Error::Config`] if a setting is out of range, or
    /// the name has another config. [`Error::Start`] if the program has started its own `Limiters` on this
    /// node's transport.
    #[cfg_attr(docsrs, doc(cfg(feature = "resilience-distributed")))]
    pub async fn rate_limiter(
        &self,
        name: &str,
        config: impl Into<Config>,
    ) -> Result<DistributedLimiter, Error> {
        let mut config = config.into();
        if self.config.round_trip > DEFAULT_ROUND_TRIP {
            // A check may wait for an earlier request to the same owner, and then for its own.
            config.deadline = config.deadline.max(3 * self.config.round_trip);
        }
        let limiters = self.limiters().await?;
        let limiter = limiters.limiter(name, config)?;
        if !self.handles.lock().ready_rate_limits.contains(name) {
            // The node may already be healthy, so nothing else keeps requests away.
            limiters.ready().await;
            self.handles.lock().ready_rate_limits.insert(name.to_owned());
        }
        Ok(limiter)
    }

    /// Gives the limiters, if there are any, the current members, and waits until they have their buckets.
    /// Without this, a node that has just become ready would count as the only member until the next poll,
    /// and admit a whole burst of its own.
    pub(super) async fn update_rate_limit_members(&self) {
        let Some(limiters) = self.handles.lock().rate_limits.as_ref().map(|running| running.limiters.clone())
        else {
            return;
        };
        update_members(&limiters, &self.handles).await;
        limiters.ready().await;
    }

    /// Lets the limiters follow the members of a service that has started.
    pub(super) fn offer_to_rate_limits(&self, service: &str, group: Arc<dyn Group>) {
        let is_removed = self.config.removing.iter().any(|it| it == service);
        let groups = &mut self.handles.lock().rate_limit_groups;
        groups.push(OfferedGroup { group, is_removed });
        groups.sort_by_key(|offered| offered.is_removed);
    }

    /// Starts the node's limiters on the first call.
    async fn limiters(&self) -> Result<Limiters, Error> {
        let transport = Arc::clone(&self.resources().await?.transport);
        // It fails without a Raft service.
        self.members().await?;
        let members =
            followed_members(&self.handles).await.map_err(|error| Error::Members { source: error.into() })?;
        let mut handles = self.handles.lock();
        if let Some(running) = &handles.rate_limits {
            return Ok(running.limiters.clone());
        }
        // The node may have stopped while it listed the members.
        if handles.groups.is_empty() {
            return Err(Error::Stopping);
        }
        let limiters = Limiters::start(transport, Vec::<NodeId>::new())
            .map_err(|error| Error::start("the rate limiters", error))?;
        if let Some(members) = members {
            set_members(&limiters, &members);
        }
        // The handles own the task.
        let owner = Arc::downgrade(&self.handles);
        let task = Task::spawn(|shutdown| follow_members(limiters.clone(), owner, shutdown));
        handles.rate_limits = Some(RateLimits { limiters: limiters.clone(), task });
        Ok(limiters)
    }
}

/// A service over whose members the keys can be spread.
#[derive(Clone)]
pub(super) struct OfferedGroup {
    group: Arc<dyn Group>,
    /// Whether it is in `removing`, so that some nodes may not run it.
    is_removed: bool,
}

/// The node's limiters, and the task that updates their members. Dropping it stops both.
pub(super) struct RateLimits {
    limiters: Limiters,
    task: Task,
}

impl RateLimits {
    /// Waits until the limiters have handed their buckets over and released the transport, which must still
    /// be open.
    pub(super) async fn shutdown(&self) {
        self.task.shutdown().await;
    }
}

async fn follow_members(
    limiters: Limiters,
    handles: Weak<Handles>,
    shutdown: ShutdownSignal,
) -> Result<(), Infallible> {
    let follow = async {
        loop {
            tokio::time::sleep(MEMBERS_INTERVAL).await;
            let Some(handles) = handles.upgrade() else { return };
            update_members(&limiters, &handles).await;
        }
    };
    tokio::select! {
        biased;
        () = shutdown.requested() => {}
        () = follow => {}
    }
    limiters.shutdown().await;
    Ok(())
}

/// The members of the first service that has any. A service that awaits `init` has none.
async fn followed_members(handles: &Handles) -> Result<Option<Members>, AdminError> {
    let groups = handles.lock().rate_limit_groups.clone();
    for offered in groups.iter().filter(|offered| !offered.group.has_stopped()) {
        let members = offered.group.members().await?;
        if !members.nodes.is_empty() {
            return Ok(Some(members));
        }
    }
    Ok(None)
}

async fn update_members(limiters: &Limiters, handles: &Handles) {
    // If Raft is overloaded, the previous list serves until the next poll.
    let Ok(Some(members)) = followed_members(handles).await else { return };
    set_members(limiters, &members);
}

/// A node that has been replaced stays a member for minutes, but without its vote.
fn set_members(limiters: &Limiters, members: &Members) {
    let spares =
        members.nodes.iter().filter(|member| member.role != MemberRole::Voter).map(|member| member.id);
    if let Err(error) = limiters.set_voters_and_spares(members.voters(), spares) {
        tracing::warn!(%error, "the rate limiters keep their previous members");
    }
}

/// Raft's status does not show a change of members, so the list is polled.
const MEMBERS_INTERVAL: Duration = Duration::from_millis(100);
