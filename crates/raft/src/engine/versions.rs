//! Format 2.1 and application versions. Members report both in their hellos, and the leader commits what all support.

use quorate_core::{NodeId, Time};

use super::{Engine, EngineOutput, Role};
use crate::entry::{Index, Term};
use crate::envelope::Hello;
use crate::error::{AdminError, Misconfiguration};
use crate::membership::{Configuration, Revision};

#[derive(Clone, Debug, Default)]
pub(super) struct Versions {
    /// The state machine's application version. `None` for a driver without an applier.
    pub(super) own: Option<u32>,
    /// The end of the log at the start, until it is applied.
    pub(super) replaying: Option<Index>,
    /// The version of a leader's configuration, from its hello in that term.
    pub(super) of_leader: Option<(Term, Index)>,
    /// The earliest time to ask the leader for a hello again.
    next_inquiry: Time,
}

impl Engine {
    /// The highest format that this node is ready to use, for its hellos.
    pub(super) fn ready_format(&self) -> u8 {
        let wants = self.versions.own.is_some()
            && self.config.format_revision >= 1
            && self.config.format_version >= 2;
        if wants || self.configuration().revision.is_some() { Hello::FORMAT_2_1 } else { 2 }
    }

    /// Whether a peer's latest hello said that it reads format 2.1.
    pub(super) fn reads_format_2_1(&self, node: NodeId) -> bool {
        let hello = self.contacts.get(node).and_then(|contact| contact.hello.as_ref());
        hello.is_some_and(|(_, hello)| hello.format >= Hello::FORMAT_2_1)
    }

    /// The application version that this node reports. A program that cannot read the node's data must not raise the
    /// cluster's, because that would also lock out the program that can.
    pub(super) fn declared_version(&self) -> u32 {
        let own = self.versions.own.unwrap_or(0);
        self.versions.replaying.map_or(own, |_| own.min(self.configuration().application_version()))
    }

    pub(super) fn note_replay(&mut self) {
        let applied = self.applying.applied;
        if self.versions.replaying.take_if(|end| applied >= self.log.last().min(*end)).is_some()
            && self.is_ahead_of_cluster()
        {
            self.wake(true);
            self.poll_profiles();
            self.versions.next_inquiry = self.now;
            self.ask_for_revision();
        }
    }

    pub(super) fn reported_version(&self, node: NodeId) -> Option<u32> {
        if node == self.config.node {
            return Some(self.declared_version());
        }
        Some(self.contacts.get(node)?.profile?.1.application)
    }

    /// The revision of a cluster that these nodes form.
    pub(super) fn first_revision(&self, nodes: impl Iterator<Item = NodeId> + Clone) -> Option<Revision> {
        let is_ready = |node| node == self.config.node || self.reads_format_2_1(node);
        let application = nodes.clone().map(|node| self.reported_version(node).unwrap_or(0)).min()?;
        (self.ready_format() >= Hello::FORMAT_2_1 && nodes.into_iter().all(is_ready))
            .then_some(Revision { since: 0, application })
    }

    /// Whether this node supports more than the cluster has.
    pub(super) fn is_ahead_of_cluster(&self) -> bool {
        let current = self.configuration();
        match current.revision {
            Some(revision) => self.versions.own > Some(revision.application),
            None => self.ready_format() >= Hello::FORMAT_2_1 && !current.is_format_1(),
        }
    }

    /// On a leader: the next configuration, if all members have just reported more than the cluster has.
    pub(super) fn raised_configuration(&self) -> Option<Configuration> {
        let current = self.configuration();
        if !self.is_ahead_of_cluster() || current.is_joint() {
            return None;
        }
        let mut application = self.declared_version();
        for node in current.members.keys().filter(|node| **node != self.config.node) {
            // An older report may come from a process that has since been rolled back.
            let (at, profile) = self.contacts.get(*node)?.profile?;
            if self.now.since(at) > self.config.election_timeout_max {
                return None;
            }
            application = application.min(profile.application);
        }
        let since = match current.revision {
            Some(revision) if revision.application >= application => return None,
            Some(revision) => revision.since,
            None => self.log.last() + 1,
        };
        let mut next = Configuration { revision: Some(Revision { since, application }), ..current.clone() };
        if next.changes.is_empty() && !next.predecessors.is_empty() {
            // Without a token, this would look like a recovered cluster that has never had a leader.
            next.changes.push(0);
        }
        (next.stored_bytes_max() <= self.config.configuration_bytes_max).then_some(next)
    }

    /// The revision that a proposal may rely on, and whether it is known not to be out of date.
    pub(super) fn known_revision(&self) -> (Option<Revision>, bool) {
        if let Role::Leader(leader) = &self.role {
            // The proposal follows the configuration in the log, so it cannot be committed without it.
            let may_rise = self.versions.replaying.is_some() && self.is_ahead_of_cluster();
            return (self.configuration().revision, self.commit >= leader.first && !may_rise);
        }
        let committed = self.configuration_at(self.commit);
        let is_informed = |(term, version)| term == self.hard.term && version <= committed.version;
        (committed.revision, self.leader_uses_format_1() || self.versions.of_leader.is_some_and(is_informed))
    }

    /// Asks the leader for a hello, which names its configuration.
    pub(super) fn ask_for_revision(&mut self) {
        let is_due = self.versions.next_inquiry <= self.now && self.sends_hellos();
        if let Some(leader) = self.leader.filter(|leader| is_due && *leader != self.config.node) {
            self.versions.next_inquiry = self.now + self.config.heartbeat_interval;
            self.send_hello(leader, false);
        }
    }

    pub(super) fn check_application_version(&self) -> Result<(), Misconfiguration> {
        let cluster = self.configuration().application_version();
        match self.versions.own {
            Some(own) if own < cluster => Err(Misconfiguration::ApplicationTooOld { own, cluster }),
            _ => Ok(()),
        }
    }

    /// Refuses to add an empty node that has reported an older version than the cluster's.
    pub(super) fn check_new_members(&self, next: &Configuration) -> Result<(), AdminError> {
        let required = next.application_version();
        for &node in next.members.keys().filter(|node| !self.configuration().members.contains_key(node)) {
            let profile =
                self.recent_hello(node).filter(|hello| hello.version == 0).and_then(|hello| hello.profile);
            if let Some(version) =
                profile.map(|profile| profile.application).filter(|version| *version < required)
            {
                return Err(AdminError::ApplicationTooOld { node, version, required });
            }
        }
        Ok(())
    }

    /// Stops a node that has learned of a newer version, before it acknowledges that and could get a vote.
    pub(super) fn stop_if_too_old(&mut self) {
        if let Err(problem) = self.check_application_version() {
            self.stopped = true;
            self.outbox.push(EngineOutput::Stop(problem));
        }
    }
}
