mod view;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use quorate_membership::{METADATA_MAX, Member, Membership, MetadataKey};
use quorate_transport::Transport;
use tokio::task::AbortHandle;

use crate::provider::{Lease, Provider, Publisher, Renewal};
use crate::{Error, wire};

/// A provider without a central registry: each node gossips its instances in its metadata.
///
/// It owns one metadata key, so create one for each node and clone it. A node's instances and its other
/// metadata must fit in [`METADATA_MAX`] bytes; an instance takes about 50 plus its text. A deregistration
/// returns once another member knows of it.
///
/// The instances of a dead node leave when the membership declares it failed, whatever their TTL. A node that
/// reaches no other member cannot tell their failure from its own, so it keeps the last good list for
/// [a minute more](Self::with_isolation_max). Once the membership has stopped, the watches and registrations
/// report a stop through [`Handle`](crate::Handle).
///
/// ```
/// use std::{sync::Arc, time::Duration};
/// use quorate_discovery::{Discovery, Gossip, Instance};
/// use quorate_membership::{Config, Membership};
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let transport = Arc::new(quorate_transport::MemoryNetwork::new(1.into()).join(1.into()));
///
/// let membership = Membership::start(transport.clone(), Config::default())?;
/// let discovery = Discovery::new(Gossip::new(membership, transport));
/// let instance = Instance::new("orders-1", "10.0.0.7:8080");
/// let _registration = discovery.register("orders", instance, Duration::from_secs(10)).await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Gossip {
    node: Arc<Node>,
    isolation_max: Duration,
}

struct Node {
    membership: Membership,
    transport: Arc<dyn Transport>,
    local: Mutex<BTreeMap<(String, String), Local>>,
    /// Claimed while the node has instances. Lock it after `local`.
    key: Mutex<Option<MetadataKey>>,
}

/// A lease and its generation. Of the claims on one instance ID, the highest generation and then token wins.
type Claim = (u64, Lease);

struct Local {
    claim: Claim,
    expiry: AbortHandle,
}

impl Gossip {
    /// Uses a running membership and the transport that it was started on.
    pub fn new(membership: Membership, transport: Arc<dyn Transport>) -> Self {
        let node = Node { membership, transport, local: Mutex::default(), key: Mutex::default() };
        Self { node: Arc::new(node), isolation_max: ISOLATION_MAX }
    }

    /// Sets how long a node that reaches no other member keeps listing the failed members' instances. The
    /// default is a minute. A longer limit outlasts a longer cut in the network, but keeps the instances of
    /// crashed nodes for as long.
    #[must_use]
    pub fn with_isolation_max(self, limit: Duration) -> Self {
        Self { isolation_max: limit, ..self }
    }

    fn store(&self, lease: &Lease) -> Result<(), Error> {
        let mut local = self.node.local();
        let key = key(lease);
        let generation = match local.get(&key) {
            Some(own) if own.claim.1.token == lease.token => own.claim.0,
            own => self.node.winner(lease, own).map_or(0, |(generation, _)| generation.saturating_add(1)),
        };
        let claim = (generation, lease.clone());
        self.node.advertise(&local, &key, Some(&claim))?;
        local.insert(key, Local { claim, expiry: self.expire_later(lease) });
        Ok(())
    }

    /// Starts a timer that withdraws the lease.
    fn expire_later(&self, lease: &Lease) -> AbortHandle {
        let node = Arc::downgrade(&self.node);
        let lease = lease.clone();
        let timer = tokio::spawn(async move {
            tokio::time::sleep(lease.ttl).await;
            if let Some(Err(error)) = node.upgrade().map(|node| node.withdraw(&lease)) {
                tracing::debug!(%error, "cannot withdraw an expired lease");
            }
        });
        timer.abort_handle()
    }
}

impl Node {
    fn local(&self) -> MutexGuard<'_, BTreeMap<(String, String), Local>> {
        self.local.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The winning claim on the lease's instance ID, among the other members' and `own`.
    fn winner(&self, lease: &Lease, own: Option<&Local>) -> Option<Claim> {
        let members = self.membership.members();
        let others = members.iter().filter(|member| member.id() != self.membership.id());
        let rivals = others.flat_map(|member| claims(member, &lease.service));
        let rivals = rivals.filter(|(_, rival)| rival.instance.id == lease.instance.id);
        rivals
            .chain(own.map(|own| own.claim.clone()))
            .max_by_key(|(generation, lease)| (*generation, lease.token))
    }

    /// Gossips the local claims, with the one under `key` replaced or left out.
    fn advertise(
        &self,
        local: &BTreeMap<(String, String), Local>,
        key: &(String, String),
        claim: Option<&Claim>,
    ) -> Result<(), Error> {
        let others = local.iter().filter(|(other, _)| *other != key).map(|(_, local)| &local.claim);
        let claims = Vec::from_iter(others.chain(claim).cloned());
        let mut owned = self.key.lock().unwrap_or_else(PoisonError::into_inner);
        if claims.is_empty() {
            *owned = None;
            return Ok(());
        }
        let key = owned.take().map_or_else(|| self.membership.claim_key(KEY), Ok).map_err(|_| {
            Error::Refused("another `Gossip` has instances on this node; clone that one".to_owned())
        })?;
        owned.insert(key).set(wire::encode(&claims)).map_err(|error| match error {
            quorate_membership::Error::MetadataTooLarge { len, .. } => Error::Refused(format!(
                "this node's instances and other metadata need {len} bytes, over gossip's limit of {METADATA_MAX}; \
                 use fewer labels or a registry"
            )),
            error => Error::unavailable(error),
        })
    }

    fn withdraw(&self, lease: &Lease) -> Result<(), Error> {
        let mut local = self.local();
        let key = key(lease);
        if local.get(&key).is_some_and(|own| own.claim.1.token == lease.token) {
            self.advertise(&local, &key, None)?;
            local.remove(&key);
        }
        Ok(())
    }
}

#[async_trait]
impl Provider for Gossip {
    async fn follow(&self, service: &str, publisher: &Publisher) -> Result<(), Error> {
        // Until then the node knows only itself, and its list would be wrongly empty.
        self.node.membership.joined(JOIN_WAIT).await.map_err(Error::unavailable)?;
        view::follow(&self.node, self.isolation_max, service, publisher).await
    }

    async fn put(&self, lease: &Lease) -> Result<(), Error> {
        // The generation must exceed those of the other members. Without a reachable seed, register anyway.
        let _ = self.node.membership.joined(JOIN_WAIT).await;
        self.store(lease)?;
        // Without an answer the instance still spreads later, because this process keeps running.
        let _ = self.node.membership.flush().await;
        Ok(())
    }

    async fn renew(&self, lease: &Lease) -> Result<Renewal, Error> {
        let mut local = self.node.local();
        let own = local.get_mut(&key(lease));
        let winner = self.node.winner(lease, own.as_deref());
        let renewal = lease.compare(winner.as_ref().map(|(_, winner)| (winner.token, &winner.instance)));
        if let Some(own) = own.filter(|_| renewal != Renewal::Replaced) {
            std::mem::replace(&mut own.expiry, self.expire_later(lease)).abort();
        }
        Ok(renewal)
    }

    async fn revoke(&self, lease: &Lease) -> Result<(), Error> {
        self.node.withdraw(lease)?;
        self.node.membership.flush().await.map_err(Error::unavailable)
    }

    async fn source_stopped(&self) -> Error {
        let reason = quorate_driver::Handle::stopped(&self.node.membership).await;
        Error::unavailable(format!("the membership has stopped: {reason}"))
    }
}

impl fmt::Debug for Gossip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Gossip").field(&self.node.membership.id()).finish()
    }
}

impl Drop for Local {
    fn drop(&mut self) {
        self.expiry.abort();
    }
}

fn key(lease: &Lease) -> (String, String) {
    (lease.service.clone(), lease.instance.id.clone())
}

const KEY: &str = "quorate.discovery";
const ISOLATION_MAX: Duration = Duration::from_secs(60);
const JOIN_WAIT: Duration = Duration::from_secs(2);

/// A member's claims in one service. A member of the last release sends them as its plain metadata if it
/// has no other.
fn claims(member: &Member, service: &str) -> Vec<Claim> {
    let mut claims: Vec<Claim> =
        wire::decode(member.value(KEY).unwrap_or(member.metadata())).unwrap_or_default();
    claims.retain(|(_, lease)| lease.service == service);
    claims
}
