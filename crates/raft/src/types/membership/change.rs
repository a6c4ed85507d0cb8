//! An operator's request to change the members. It only records each node's goal in the configuration, and
//! `plan` then moves the voters towards those goals.

use std::collections::BTreeMap;

use quorate_core::NodeId;

use super::{Configuration, Goal, MemberRecord, Report};
use crate::types::error::{AdminError, UnusableAddress};

/// A membership change, for `Node::change_members`.
///
/// New voters first catch up as learners. Then all promotions, demotions and removals of one change take
/// effect together, through joint consensus. To replace a node, add and remove in the same change:
///
/// ```
/// use quorate_raft::members::Change;
///
/// let replace = Change::new().add_voter(4, "db4.example.com:7000").remove(2);
/// ```
///
/// An address is passed to the transport. Use `""` to keep the present one, or if the transport needs none or
/// already has it. A change that gives one node two addresses is refused. Giving a role to a node of an
/// unfinished change cancels that change.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[doc(alias("joint consensus", "reconfiguration", "ConfChange"))]
#[must_use = "pass it to `Node::change_members`"]
pub struct Change {
    goals: BTreeMap<NodeId, Goal>,
    addresses: BTreeMap<NodeId, String>,
    expected_version: Option<u64>,
    conflict: Option<NodeId>,
    /// The first entry that gave a node a second address.
    repeated: Option<UnusableAddress>,
    /// The entries without an address that can work only for a node that is already a member.
    unaddressed: Vec<UnusableAddress>,
    allows_shared_addresses: bool,
}

impl Change {
    /// An empty change.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a node and promotes it once it has caught up. Also promotes an existing learner.
    pub fn add_voter(self, node: impl Into<NodeId>, address: impl ToString) -> Self {
        let node = node.into();
        self.goal(node, Goal::Voter).set_address(node, address)
    }

    /// Adds a node that replicates the log and serves calls, but does not vote. Also demotes a voter.
    pub fn add_learner(self, node: impl Into<NodeId>, address: impl ToString) -> Self {
        let node = node.into();
        self.goal(node, Goal::Learner).set_address(node, address)
    }

    /// Removes a member. A leader transfers leadership before it is removed.
    pub fn remove(self, node: impl Into<NodeId>) -> Self {
        self.goal(node.into(), Goal::Removed)
    }

    /// Changes a member's address.
    pub fn set_address(mut self, node: impl Into<NodeId>, address: impl ToString) -> Self {
        let node = node.into();
        let address = address.to_string().trim().to_owned();
        let known = self.addresses.entry(node).or_default();
        if known.is_empty() {
            *known = address;
        } else if !address.is_empty() && address != *known {
            self.repeated.get_or_insert(UnusableAddress::repeated(node, known, address));
        }
        self
    }

    /// Makes the change conditional on [`Members::version`](super::Members::version).
    pub fn if_version(mut self, version: u64) -> Self {
        self.expected_version = Some(version);
        self
    }

    /// For addresses that the nodes have reported themselves, and that are therefore no typing mistake.
    #[cfg(feature = "driver")]
    pub(crate) fn allow_shared_addresses(self) -> Self {
        Self { allows_shared_addresses: true, ..self }
    }

    #[cfg(feature = "driver")]
    pub(crate) fn gives_role(&self, node: NodeId) -> bool {
        self.goals.contains_key(&node)
    }

    #[cfg(feature = "driver")]
    pub(crate) fn addresses(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.addresses.iter().map(|(node, address)| (*node, address.as_str()))
    }

    /// Has the change refused if it would add one of these nodes. Only the leader's member list can tell.
    #[cfg(feature = "driver")]
    pub(crate) fn refuse_if_new(&mut self, entries: Vec<UnusableAddress>) {
        self.unaddressed = entries;
    }

    #[cfg(all(feature = "driver", feature = "typed"))]
    pub(crate) fn goals(&self) -> impl Iterator<Item = (NodeId, Goal)> {
        self.goals.iter().map(|(node, goal)| (*node, *goal))
    }

    #[cfg(all(feature = "driver", feature = "typed"))]
    pub(crate) fn expected_version(&self) -> Option<u64> {
        self.expected_version
    }

    /// Finds the mistakes that need no member list.
    pub(crate) fn check(&self) -> Result<(), AdminError> {
        if let Some(node) = self.conflict {
            return Err(AdminError::ConflictingRoles(node));
        }
        match &self.repeated {
            Some(entry) => Err(entry.clone().into()),
            None => Ok(()),
        }
    }

    fn goal(mut self, node: NodeId, goal: Goal) -> Self {
        if self.goals.insert(node, goal).is_some_and(|earlier| earlier != goal) {
            self.conflict = Some(node);
        }
        self
    }

    /// The configuration that records this change as pending. Its voters are unchanged.
    pub(crate) fn record(&self, report: &Report, token: u64) -> Result<Configuration, AdminError> {
        let mut next = report.configuration.clone();
        self.check()?;
        let is_added = |node| self.goals.contains_key(node) && !next.members.contains(*node);
        if let Some(entry) = self.unaddressed.iter().find(|entry| is_added(&entry.node)) {
            return Err(entry.clone().into());
        }
        if let Some(expected) = self.expected_version.filter(|expected| *expected != next.version) {
            return Err(AdminError::VersionMismatch { expected, actual: next.version });
        }
        for node in self.goals.keys() {
            next.cancel_change_of(*node);
        }
        for (&node, &goal) in &self.goals {
            if goal == Goal::Removed && !next.members.contains(node) {
                return Err(AdminError::UnknownMember(node));
            }
            let member = next.members.get_or_insert_with(node, Default::default);
            member.goal = goal;
            member.pending = Some(token);
        }
        self.record_addresses(&mut next)?;
        self.check_quorum(&next, report)?;
        next.changes.push(token);
        next.changes.drain(..next.changes.len().saturating_sub(Self::TOKENS_KEPT));
        Ok(next)
    }

    fn record_addresses(&self, next: &mut Configuration) -> Result<(), AdminError> {
        for (&node, address) in &self.addresses {
            let member = next.members.get_mut(node).ok_or(AdminError::UnknownMember(node))?;
            if !is_valid_address(address) {
                return Err(AdminError::InvalidAddress(node));
            }
            if address.is_empty() {
                continue;
            }
            // Adding a new host under a voter's ID by mistake must not redirect that voter's traffic.
            let moves = !member.address.is_empty() && member.address != *address;
            if moves && self.goals.contains_key(&node) && next.voters.contains(node) {
                return Err(AdminError::AlreadyMember(node));
            }
            member.address = address.clone();
            member.address_is_explicit = true;
        }
        if self.allows_shared_addresses {
            return Ok(());
        }
        for (node, address) in self.addresses.iter().filter(|(_, address)| !address.is_empty()) {
            let uses = |member: &MemberRecord| member.goal != Goal::Removed && member.address == *address;
            if let Some((owner, _)) = next.members.iter().find(|(id, member)| *id != node && uses(member)) {
                return Err(AdminError::AddressInUse(*owner));
            }
        }
        Ok(())
    }

    /// Refuses to leave a voter set without a working majority.
    fn check_quorum(&self, next: &Configuration, report: &Report) -> Result<(), AdminError> {
        let mut voters = 0;
        let mut healthy = 0;
        for node in next.members.keys() {
            let votes_now = next.voters.contains(*node);
            if self.goals.get(node).map_or(votes_now, |goal| *goal == Goal::Voter) {
                voters += 1;
                // A new voter is promoted only once it is healthy.
                healthy += usize::from(!votes_now || report.is_healthy_voter(*node));
            }
        }
        // An unfinished change may be taking the votes of all the others.
        if next.members.values().all(|member| member.goal != Goal::Voter) {
            healthy = 0;
            voters = 0;
        }
        if healthy > voters / 2 { Ok(()) } else { Err(AdminError::WouldLoseQuorum { healthy, voters }) }
    }

    /// How the recorded change ended, or `None` while it is in progress.
    pub(crate) fn result(&self, committed: &Configuration) -> Option<Result<(), AdminError>> {
        let mut finished = !committed.is_joint();
        for (node, goal) in &self.goals {
            let member = committed.members.get(*node);
            if member.map_or(Goal::Removed, |member| member.goal) != *goal {
                return Some(Err(AdminError::Superseded));
            }
            finished &= member.is_none_or(|member| member.pending.is_none());
        }
        finished.then_some(Ok(()))
    }

    pub(crate) const TOKENS_KEPT: usize = 16;
}

impl Configuration {
    /// Leaves every node of this node's unfinished change in its present role.
    fn cancel_change_of(&mut self, node: NodeId) {
        let Some(token) = self.members.get(node).and_then(|member| member.pending) else { return };
        for (node, member) in self.members.iter_mut().filter(|(_, member)| member.pending == Some(token)) {
            member.goal = if self.voters.contains(*node) { Goal::Voter } else { Goal::Learner };
            member.pending = None;
        }
    }
}

/// Only the transport knows an address's syntax. This bounds its size and keeps it safe to log.
pub(crate) fn is_valid_address(address: &str) -> bool {
    address.len() <= 512 && !address.contains(char::is_control)
}
