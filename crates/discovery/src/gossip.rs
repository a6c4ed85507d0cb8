mod view;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use quorate_membership::{METADATA_MAX, Member, Membership};
use quorate_transport::Transport;
use tokio::task::AbortHandle;

use crate::provider::{Lease, Provider, Publisher, Renewal};
use crate::{Error, wire};

/// A provider without a central registry: each node gossips its instances as its [`Member::metadata`].
///
/// It owns the node's metadata, so create one for each node and clone it. A node's instances must fit in
/// [`METADATA_MAX`] bytes; each takes about 50 plus its text.
///
/// The instances of a dead node leave when the membership declares it failed, whatever their TTL. A node that reaches
/// no other member cannot tell their failure from its own, so it keeps the last good list. Once the membership
/// has stopped, the watches and registrations report a stop through [`Handle`](crate::Handle).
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
pub struct Gossip(Arc<Node>);

struct Node {
    membership: Membership,
    transport: Arc<dyn Transport>,
    local: Mutex<BTreeMap<(String, String), Local>>,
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
        Self(Arc::new(Node { membership, transport, local: Mutex::default() }))
    }

    /// Starts a timer that withdraws the lease.
    fn expire_later(&self, lease: &Lease) -> AbortHandle {
        let (node, lease) = (Arc::downgrade(&self.0), lease.clone());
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

    fn is_advertised(&self, claim: &Claim) -> bool {
        let members = self.membership.members();
        let own = members.iter().find(|member| member.id() == self.membership.id());
        own.is_none_or(|own| {
            claims(own, &claim.1.service).iter().any(|(_, lease)| lease.token == claim.1.token)
        })
    }

    /// Gossips the local claims, with the one under `key` replaced or left out.
    fn advertise(
        &self,
        local: &BTreeMap<(String, String), Local>,
        key: &(String, String),
        claim: Option<&Claim>,
    ) -> Result<(), Error> {
        let others = local.iter().filter(|(other, _)| *other != key).map(|(_, local)| &local.claim);
        let metadata = wire::encode(&Vec::from_iter(others.chain(claim).cloned()));
        if metadata.len() > METADATA_MAX {
            return Err(Error::Refused(format!(
                "this node's instances need {} bytes of gossip metadata, over the limit of {METADATA_MAX}; use \
                 fewer labels or a registry",
                metadata.len()
            )));
        }
        self.membership.set_metadata(metadata).map_err(Error::unavailable)
    }

    fn withdraw(&self, lease: &Lease) -> Result<(), Error> {
        let (mut local, key) = (self.local(), key(lease));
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
        self.0.membership.joined(JOIN_WAIT).await.map_err(Error::unavailable)?;
        view::follow(&self.0, service, publisher).await
    }

    async fn put(&self, lease: &Lease) -> Result<(), Error> {
        // The generation must exceed those of the other members. Without a reachable seed, register anyway.
        let _ = self.0.membership.joined(JOIN_WAIT).await;
        let (mut local, key) = (self.0.local(), key(lease));
        let generation = match local.get(&key) {
            Some(own) if own.claim.1.token == lease.token => own.claim.0,
            own => self.0.winner(lease, own).map_or(0, |(generation, _)| generation.saturating_add(1)),
        };
        let claim = (generation, lease.clone());
        self.0.advertise(&local, &key, Some(&claim))?;
        local.insert(key, Local { claim, expiry: self.expire_later(lease) });
        Ok(())
    }

    async fn renew(&self, lease: &Lease) -> Result<Renewal, Error> {
        let mut local = self.0.local();
        let own = local.get_mut(&key(lease));
        if own.as_ref().is_some_and(|own| !self.0.is_advertised(&own.claim)) {
            tracing::warn!(
                "this node's gossip metadata was overwritten; `Gossip` owns it, so do not call `set_metadata`"
            );
            return Ok(Renewal::Outdated);
        }
        let winner = self.0.winner(lease, own.as_deref());
        let renewal = lease.compare(winner.as_ref().map(|(_, winner)| (winner.token, &winner.instance)));
        if let Some(own) = own.filter(|_| renewal != Renewal::Replaced) {
            std::mem::replace(&mut own.expiry, self.expire_later(lease)).abort();
        }
        Ok(renewal)
    }

    async fn revoke(&self, lease: &Lease) -> Result<(), Error> {
        self.0.withdraw(lease)
    }

    async fn source_stopped(&self) -> Error {
        let reason = quorate_driver::Handle::stopped(&self.0.membership).await;
        Error::unavailable(format!("the membership has stopped: {reason}"))
    }
}

impl fmt::Debug for Gossip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Gossip").field(&self.0.membership.id()).finish()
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

const JOIN_WAIT: Duration = Duration::from_secs(2);

/// A member's claims in one service. A member may use its metadata for something else.
fn claims(member: &Member, service: &str) -> Vec<Claim> {
    let mut claims: Vec<Claim> = wire::decode(member.metadata()).unwrap_or_default();
    claims.retain(|(_, lease)| lease.service == service);
    claims
}
