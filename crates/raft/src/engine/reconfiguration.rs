//! The leader's side of membership changes (Raft, section 6).

use std::collections::BTreeMap;

use quorate_core::NodeId;

use super::progress::{Pace, Progress};
use super::{Engine, Event, Role};
use crate::entry::{Entry, EntryId, EntryPayload, Index};
use crate::membership::{Configuration, Replica, Report};

impl Engine {
    /// The configuration in force: the newest in the log, committed or not.
    pub(super) fn configuration(&self) -> &Configuration {
        &self.configurations[self.configurations.len() - 1].1
    }

    pub(super) fn configuration_at(&self, index: Index) -> &Configuration {
        let upto = self.configurations.partition_point(|(at, _)| *at <= index);
        &self.configurations[upto.saturating_sub(1)].1
    }

    /// One change at a time, and none before an entry of this term is committed: until then an earlier
    /// leader's uncommitted configuration could still win.
    fn may_reconfigure(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let is_committed = self.configuration().version <= self.commit;
        is_committed && self.commit >= leader.first && leader.handover.is_none()
    }

    pub(super) fn configure_requested(&mut self, next: Configuration) {
        let current = self.configuration();
        let follows = next.version == current.version && next.instance == current.instance;
        let same_voters = next.voters == current.voters && !next.is_joint() && !current.is_joint();
        if follows && same_voters && !current.is_format_1() && self.may_reconfigure() {
            self.append_configuration(next);
        }
    }

    /// Takes the next step towards the members' goals.
    pub(super) fn reconfigure(&mut self) {
        if !self.managed || !self.may_reconfigure() {
            return;
        }
        let current = self.configuration();
        if current.is_format_1() {
            return self.upgrade_if_ready();
        }
        if !current.binds(&current.voters, self.config.node, self.store()) {
            if let Some(successor) = self.successor() {
                self.begin_handover(successor);
            }
        } else if let Some(next) = self.raised_configuration() {
            self.wake(false);
            self.append_configuration(next);
        } else if self.has_membership_work() {
            let may_promote = |node| self.may_promote_disks() && !self.may_be_duplicate(node);
            if let Some(next) = self.report().next_configuration(may_promote) {
                self.append_configuration(next);
            }
        }
    }

    /// The other voters must have answered since the new disk appeared. A promotion that they cannot commit
    /// would also take the vote from the old disk, which may only be unmounted.
    fn may_promote_disks(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let appeared = leader.peers.values().filter_map(|peer| peer.first_heard).max();
        self.config.promote_replaced_disks && self.quorum_value(1, |peer| (peer.heard > appeared).into()) == 1
    }

    /// A test without allocations, since it runs at each flush.
    pub(super) fn has_membership_work(&self) -> bool {
        let (Role::Leader(leader), current) = (&self.role, self.configuration()) else { return false };
        let replaced = |(node, peer): (&NodeId, &Progress)| {
            current.voters.get(node).is_some_and(|bound| *bound != peer.store) && self.is_caught_up(peer)
        };
        current.is_joint()
            || current.members.values().any(|member| member.pending.is_some())
            || leader.peers.iter().any(replaced)
    }

    pub(super) fn append_configuration(&mut self, mut next: Configuration) {
        let id = EntryId::new(self.hard.term, self.log.last() + 1);
        next.version = id.index;
        self.append_entry(Entry { id, payload: EntryPayload::Membership(next.to_membership()) });
        self.configurations.push((id.index, next));
        self.publish_addresses();
        for node in self.peers() {
            let Some(leader) = self.leader_state() else { return };
            let peer = leader.peers.entry(node).or_insert_with(|| Progress::new(id.index - 1));
            if peer.heard.is_none() {
                // A new member needs the leader's address to answer.
                self.send_hello(node, false);
            }
        }
    }

    /// Keeps replicating to a removed member for one more quorum check, so that its open calls are answered.
    pub(super) fn drop_removed_peers(&mut self) {
        let members = self.peers();
        let is_committed = self.configuration().version <= self.commit;
        let Some(leader) = self.leader_state() else { return };
        leader.peers.retain(|node, peer| {
            let removed = is_committed && !members.contains(node);
            !(std::mem::replace(&mut peer.removed, removed) && removed)
        });
    }

    pub(super) fn is_reachable(&self, peer: &Progress) -> bool {
        peer.heard.is_some_and(|at| self.now.since(at) <= self.config.election_timeout_max)
    }

    /// Whether the peer is at most one election timeout behind (Ongaro's thesis, section 4.2.1).
    pub(super) fn is_caught_up(&self, peer: &Progress) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let needed = leader.catch_up_index.max(self.configuration_at(self.commit).version);
        self.is_reachable(peer) && peer.pace == Pace::Replicate && peer.matched >= needed
    }

    /// The committed configuration and, on a leader, the state of each replica.
    pub(super) fn report(&self) -> Report {
        let mut configuration = self.configuration_at(self.commit).clone();
        // A restored node has no recorded address.
        for (node, member) in configuration.members.iter_mut().filter(|(_, member)| member.address.is_empty())
        {
            member.address = self.config.addresses.get(node).cloned().unwrap_or_default();
        }
        let version = |node| configuration.revision.and(self.reported_version(node));
        let own = Replica {
            store: self.store(),
            lag: None,
            caught_up: true,
            application: version(self.config.node),
        };
        let mut replicas = BTreeMap::from([(self.config.node, own)]);
        let Role::Leader(leader) = &self.role else {
            return Report { configuration, replicas };
        };
        replicas.insert(self.config.node, Replica { lag: Some(0), ..own });
        for (node, peer) in leader.peers.iter().filter(|(_, peer)| peer.counts) {
            let lag = self.is_reachable(peer).then(|| self.commit.saturating_sub(peer.matched));
            let (caught_up, application) = (self.is_caught_up(peer), version(*node));
            replicas.extend(peer.store.map(|store| (*node, Replica { store, lag, caught_up, application })));
        }
        Report { configuration, replicas }
    }

    pub(super) fn check_fault_tolerance(&mut self) {
        let report = self.report();
        if !self.managed || report.configuration.is_joint() {
            return;
        }
        let voters = report.configuration.voters.keys().copied();
        let unavailable: Vec<_> = voters.clone().filter(|node| !report.is_healthy_voter(*node)).collect();
        let Some(leader) = self.leader_state() else { return };
        if leader.unavailable != unavailable {
            leader.unavailable.clone_from(&unavailable);
            self.event(Event::FaultToleranceChanged { voters: voters.len(), unavailable });
        }
    }

    pub(super) fn announce_configuration(&mut self) {
        if self.configuration().version <= self.announced {
            return;
        }
        let committed = self.configuration_at(self.commit);
        if committed.version > self.announced && !committed.is_joint() {
            self.announced = committed.version;
            self.admin.poll_at(self.now);
            self.event(Event::MembersChanged(self.mark_duplicates(self.report().members(self.leader))));
        }
    }
}
