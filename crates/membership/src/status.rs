use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_core::NodeId;
use quorate_driver::handle::Unhealthy;
use quorate_transport::error::{AddressError, Refusal};

use crate::{Event, Members, SeedError};

/// A node's view of the cluster and of its own part in it, from [`Handle::status`](crate::Handle::status).
#[derive(Clone, Debug)]
pub struct MembershipStatus {
    pub(crate) members: Members,
    /// The latest failure of each seed. It is empty once the node has joined.
    pub(crate) pending_seeds: BTreeMap<Arc<str>, SeedError>,
    /// The members that are suspected, and the nodes that have a tombstone.
    pub(crate) suspected: BTreeSet<NodeId>,
    /// The core has yielded its ID to another process.
    pub(crate) is_passive: bool,
    /// Peers' transports refuse this process in favour of a newer one.
    pub(crate) is_refused: bool,
    pub(crate) leave_acknowledged: bool,
}

impl MembershipStatus {
    /// The members, including this node and those that are only suspected.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// The members that have missed a probe and not yet refuted the suspicion, ordered by ID.
    pub fn suspects(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.suspected.iter().copied().filter(|node| self.members.member(*node).is_some())
    }

    /// Whether the node has met another member, or has no seed but itself.
    pub fn has_joined(&self) -> bool {
        self.pending_seeds.is_empty()
    }

    /// Whether the cluster ignores this process, because another one uses its node ID.
    pub fn has_conflict(&self) -> bool {
        self.is_passive || self.is_refused
    }

    pub(crate) fn new(members: Members, seeds: impl Iterator<Item = Arc<str>>) -> Self {
        Self {
            members,
            pending_seeds: seeds.map(|seed| (seed, SeedError::NoAnswer)).collect(),
            suspected: BTreeSet::new(),
            is_passive: false,
            is_refused: false,
            leave_acknowledged: false,
        }
    }

    pub(crate) fn health(&self) -> Result<(), Unhealthy> {
        if self.has_conflict() {
            return Err(Unhealthy::new("another process uses this node's ID"));
        }
        match self.pending_seeds.first_key_value() {
            Some((seed, error)) => Err(Unhealthy::new(format!("not joined; seed {seed}: {error}"))),
            None => Ok(()),
        }
    }

    pub(crate) fn apply(&mut self, event: &Event) {
        match event {
            Event::Joined(member) | Event::Recovered(member) => {
                self.pending_seeds.clear();
                self.suspected.remove(&member.id);
            }
            Event::Suspected(member) | Event::Failed(member) | Event::Left(member) => {
                self.suspected.insert(member.id);
            }
            Event::Updated(_) | Event::Conflict { .. } | Event::Lagged { .. } => {}
        }
    }

    /// Records a failed sync. Returns whether the status changed.
    pub(crate) fn request_failed(&mut self, address: &str, error: SeedError) -> bool {
        let Some(last) = self.pending_seeds.get_mut(address) else {
            tracing::debug!(address, %error, "membership sync failed");
            return false;
        };
        let is_own =
            |error: &AddressError| matches!(error, AddressError::Refused { refusal: Refusal::Itself, .. });
        if matches!(&error, SeedError::Dial(error) if is_own(error)) {
            tracing::warn!(seed = address, "skipping a seed that is this node, or a duplicate of its ID");
            return self.pending_seeds.remove(address).is_some();
        }
        let is_new = last.to_string() != error.to_string();
        if is_new {
            tracing::warn!(seed = address, %error, "cannot join through a seed; retrying");
            *last = error;
        }
        is_new
    }
}
