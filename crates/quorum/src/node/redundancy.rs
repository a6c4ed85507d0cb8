//! The nodes that operations at `QUORUM` need.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{NodeId, Time};
use quorate_storage::internal::driver::stop_checks::Redundancy;

use super::Node;
use crate::types::level::Level;
use crate::types::view::Member;

impl Node {
    /// Tells the node which peers have passed the driver's last probe. An idle node has no other sign that a
    /// peer is down.
    pub(crate) fn report_working(&mut self, working: &BTreeSet<NodeId>) {
        self.cx.unconfirmed = self.cx.peers().into_iter().filter(|peer| !working.contains(peer)).collect();
        // A peer also fails the probe if it is unhealthy or about to stop, and it then still serves as a
        // replica.
        let is_due = self.probe_at <= self.cx.now && !self.peers.is_starting();
        if is_due && !self.has_working_majority(None) {
            self.probe_at = self.cx.now + PROBE_INTERVAL;
            for peer in self.cx.unconfirmed.clone() {
                self.cx.probe(peer);
            }
            self.flush();
        }
    }

    /// Tells the node whether its storage has failed the driver's health check. An idle node has no other
    /// sign of a stalled disk.
    pub(crate) fn report_storage(&mut self, is_stalled: bool) {
        self.cx.backlog.is_stalled = is_stalled;
    }

    /// Whether the members that answer, this node included, are a majority or are enough for `level`.
    pub(crate) fn reaches_enough(&self, level: Level) -> bool {
        let answers = |node| !self.cx.is_unreachable(node);
        if self.is_majority(answers) {
            return true;
        }
        let zone = self.cx.zone();
        let members = self.cx.view.members.iter().filter(|member| !level.is_local() || member.zone == zone);
        let answering = members.clone().filter(|member| answers(member.node)).count();
        match level {
            Level::AtLeast(count) | Level::LocalAtLeast(count) => answering >= usize::from(count),
            Level::LocalQuorum => answering > members.count() / 2,
            Level::Quorum | Level::EachQuorum | Level::All => false,
        }
    }

    /// Whether this node and the peers that have passed the driver's last probe are a majority of the members,
    /// and of the next members during a change. For a local level, only this node's zone counts.
    pub(crate) fn has_working_majority(&self, level: Option<Level>) -> bool {
        let zone = self.cx.zone();
        let counts = |member: &&Member| !level.is_some_and(|level| level.is_local()) || member.zone == zone;
        let has_majority = |members: &[Member]| {
            let members = members.iter().filter(counts);
            let working = members.clone().filter(|member| !self.cx.unconfirmed.contains(&member.node));
            working.count() > members.count() / 2
        };
        has_majority(&self.cx.view.members) && self.cx.view.next.as_deref().is_none_or(has_majority)
    }

    fn is_majority(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        let members = &self.cx.view.members;
        members.iter().filter(|member| counts(member.node)).count() > members.len() / 2
    }
}

impl Redundancy for Node {
    fn peers(&self) -> Vec<NodeId> {
        self.cx.peers()
    }

    fn catch_up_max(&self) -> Duration {
        Duration::ZERO
    }

    fn epoch(&self) -> [u64; 2] {
        [self.cx.epoch.view, self.cx.epoch.roster]
    }

    fn is_current(&self, peer: NodeId, _: Time) -> bool {
        self.peers.rejected(peer).is_none()
    }

    fn spare(&self, working: &BTreeSet<NodeId>) -> Result<usize, String> {
        let view = &self.cx.view;
        let current = spare_among(&view.members, view.replicas, working);
        let next =
            view.next.as_ref().map_or(current, |next| spare_among(next, self.cx.next_replicas(), working));
        current.min(next).ok_or_else(|| "some keys could lose their quorum".to_owned())
    }

    fn serves_with(&self, reached: &BTreeSet<NodeId>) -> bool {
        self.spare(reached).is_ok()
    }

    fn may_stop(&self, working: &BTreeSet<NodeId>) -> Result<(), String> {
        match self.cx.view.member(self.cx.config.node) {
            Some(_) => self.spare(working).map(drop),
            None if self.progress().is_cleaning => {
                Err("this node is still handing over its records".to_owned())
            }
            None => Ok(()),
        }
    }
}

/// Assumes that some key has replicas on all failed members, and that each key's replicas are on as many
/// hosts as possible.
fn spare_among(members: &[Member], replicas: u8, working: &BTreeSet<NodeId>) -> Option<usize> {
    let replicas = usize::from(replicas).min(members.len());
    let quorum = replicas / 2 + 1;
    let hosts = |members: &[Member]| BTreeSet::from_iter(members.iter().map(|member| member.host)).len();
    let (up, down): (Vec<_>, Vec<_>) = members.iter().partition(|member| working.contains(&member.node));
    let spare = replicas.checked_sub(quorum + down.len())?;
    let spread = hosts(members).min(replicas);
    if spread == 1 {
        return Some(spare);
    }
    let hosts_left = if replicas == members.len() { hosts(&up) } else { spread.checked_sub(hosts(&down))? };
    Some(spare.min(hosts_left.checked_sub(spread.min(quorum))?))
}

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
