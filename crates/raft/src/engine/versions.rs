//! Application versions. Members report theirs in their hellos, and the leader commits what all support.

mod trial;

use quorate_core::{NodeId, Time};

use super::compat::format_2_0;
use super::consensus::State;
use crate::types::entry::Index;
use crate::types::envelope::Hello;
use crate::types::error::{AdminError, Misconfiguration};
use crate::types::membership::{Configuration, Report, Revision};

/// What this node's program supports, and how far it has shown that it can read the node's data.
#[derive(Clone, Debug, Default)]
pub(super) struct Versions {
    application_version: u32,
    /// Whether this node describes its command type to its peers.
    has_vocabulary: bool,
    /// The end of the log at the start, until it is applied.
    replaying: Option<Index>,
    trial: Trial,
    /// When the last trial ended.
    tried_at: Time,
    /// The state's application version at the trial. That of a restored backup can be ahead of the cluster's.
    state_version: u32,
}

/// How far the [trial] of this program's migration has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Trial {
    /// Also if none is needed.
    #[default]
    Passed,
    /// It starts once this index is applied. There is none while the log catches up.
    Due(Option<Index>),
    Running,
    Failed,
}

impl Versions {
    pub(super) fn new(state: &State, application_version: u32, has_vocabulary: bool) -> Self {
        let mut versions = Self {
            application_version,
            has_vocabulary,
            replaying: Some(state.log.last()).filter(|end| *end > 0),
            ..Self::default()
        };
        versions.repeat_trial(state);
        versions
    }

    /// The same program on a node that has given up its log.
    pub(super) fn without_log(self) -> Self {
        Self { replaying: None, ..self }
    }

    /// Whether the state machine has yet to apply the log with which the node started.
    #[inline]
    pub(super) fn is_replaying(&self) -> bool {
        self.replaying.is_some()
    }

    /// The format that this node's hellos name.
    pub(super) fn hello_format(&self) -> u8 {
        if self.has_vocabulary { Hello::WITH_VOCABULARY } else { Hello::WITHOUT_VOCABULARY }
    }

    /// The application version that this node reports. A program that cannot read or migrate the node's data
    /// must not raise the cluster's, because that would also lock out the program that can.
    pub(super) fn declared(&self, state: &State) -> u32 {
        let own = self.application_version;
        let is_proven = self.replaying.is_none() && self.trial == Trial::Passed;
        if (is_proven || state.log.last() == 0) && !state.config.withholds_version {
            own
        } else {
            own.min(state.configuration().application_version())
        }
    }

    /// Ends the replay once the recovered log is applied. Returns whether the node now declares more than the
    /// cluster has.
    pub(super) fn finish_replay(&mut self, state: &State, applied: Index) -> bool {
        self.replaying.take_if(|end| applied >= state.log.last().min(*end)).is_some()
            && self.is_ahead_of_cluster(state)
    }

    /// The application version that a node has last reported.
    pub(super) fn reported(&self, state: &State, node: NodeId) -> Option<u32> {
        if node == state.node() {
            return Some(self.declared(state));
        }
        let (_, profile) = state.contacts.get(node)?.profile?;
        Some(profile.application)
    }

    /// The revision of a cluster that these nodes form.
    pub(super) fn first_revision(&self, state: &State, nodes: impl Iterator<Item = NodeId>) -> Revision {
        let application = nodes.map(|node| self.reported(state, node).unwrap_or(0)).min().unwrap_or(0);
        Revision { since: 0, application }
    }

    /// Whether this node supports more than the cluster has.
    pub(super) fn is_ahead_of_cluster(&self, state: &State) -> bool {
        let revision = state.configuration().revision;
        let is_newer = revision.is_some_and(|revision| self.application_version > revision.application);
        (is_newer && !state.config.withholds_version) || format_2_0::needs_revision(state)
    }

    /// On a leader: the lowest version among the members, if all have just reported theirs.
    pub(super) fn supported(&self, state: &State) -> Option<u32> {
        let mut application = self.declared(state);
        for node in state.configuration().members.keys().filter(|node| **node != state.node()) {
            // An older report may come from a process that has since been rolled back.
            let (at, profile) = state.contacts.get(*node)?.profile?;
            if state.now.since(at) > state.config.election_timeout_max {
                return None;
            }
            application = application.min(profile.application);
        }
        Some(application)
    }

    /// On a leader: the next configuration, if all members have just reported more than the cluster has.
    pub(super) fn raised_configuration(&self, state: &State) -> Option<Configuration> {
        let current = state.configuration();
        if !self.is_ahead_of_cluster(state) || current.is_joint() {
            return None;
        }
        let is_held = state.config.manual_version_commit || is_regrowing(state);
        let allowed = if is_held { self.state_version } else { u32::MAX };
        let supported = self.supported(state).map(|version| version.min(allowed));
        if let Some(first) = format_2_0::first_revision(state, supported) {
            return Some(with_revision(current, first));
        }
        let revision = current.revision?;
        let application = supported.filter(|version| *version > revision.application)?;
        let next = with_revision(current, Revision { application, ..revision });
        (next.stored_bytes_max() <= state.config.configuration_bytes_max).then_some(next)
    }

    /// For an operator's commit: the next configuration, or a member that is not ready for it.
    pub(super) fn requested_configuration(
        &self,
        state: &State,
        report: &Report,
        version: u32,
    ) -> Result<Configuration, NodeId> {
        let current = &report.configuration;
        let is_ready = |node: &NodeId| {
            if *node == state.node() {
                return self.declared(state) >= version;
            }
            report
                .replicas
                .get(node)
                .is_some_and(|replica| replica.lag.is_some() && replica.application >= Some(version))
        };
        match (current.members.keys().find(|node| !is_ready(node)), current.revision) {
            (None, Some(revision)) => {
                Ok(with_revision(current, Revision { application: version, ..revision }))
            }
            (node, _) => Err(node.copied().unwrap_or(state.node())),
        }
    }

    /// Fails if the newest configuration needs a newer application version than this node has.
    pub(super) fn check_own(&self, state: &State) -> Result<(), Misconfiguration> {
        let cluster = state.configuration().application_version();
        let own = self.application_version;
        if own < cluster { Err(Misconfiguration::ApplicationTooOld { own, cluster }) } else { Ok(()) }
    }
}

/// Whether a restore or a forced recovery has made this cluster, and it has fewer members than its seed's
/// `size`. The nodes that have yet to join may run an older program than the members.
fn is_regrowing(state: &State) -> bool {
    let current = state.configuration();
    let size = state.config.seed.as_ref().map_or(0, |seed| seed.size);
    !current.predecessors.is_empty() && current.members.len() < size
}

fn with_revision(current: &Configuration, revision: Revision) -> Configuration {
    let mut next = Configuration { revision: Some(revision), ..current.clone() };
    if next.changes.is_empty() && !next.predecessors.is_empty() {
        // Without a token, this would look like a recovered cluster that has never had a leader.
        next.changes.push(0);
    }
    next
}

/// Refuses to add an empty node that has reported an older version than the cluster's.
pub(super) fn check_new_members(state: &State, next: &Configuration) -> Result<(), AdminError> {
    let required = next.application_version();
    for &node in next.members.keys().filter(|node| !state.is_member(**node)) {
        let profile =
            state.recent_hello(node).filter(|hello| hello.version == 0).and_then(|hello| hello.profile);
        if let Some(version) =
            profile.map(|profile| profile.application).filter(|version| *version < required)
        {
            return Err(AdminError::ApplicationTooOld { node, version, required });
        }
    }
    Ok(())
}
