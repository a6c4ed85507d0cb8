//! The hello exchange: addresses, supported versions, clocks and fencing. A settled cluster sends none.

mod takeover;

use quorate_core::{ClusterId, NodeId, Time};

use self::takeover::Takeover;
use super::admin::Admin;
use super::admission;
use super::clocks::Clocks;
use super::consensus::{State, bootstrap};
use super::greeting::{greet, own_hello, send};
use super::sender::Sender;
use super::versions::Versions;
use crate::types::entry::{Index, Term};
use crate::types::envelope::{Control, Hello, LogState};
use crate::types::error::Misconfiguration;
use crate::types::identity::Identity;

#[derive(Clone, Debug)]
pub(super) struct Handshake {
    /// The next round of periodic hellos.
    deadline: Time,
    /// The version of a leader's configuration, from its hello in that term.
    leader_version: Option<(Term, Index)>,
    /// The earliest time to ask the leader for a hello again.
    next_inquiry: Time,
    takeover: Takeover,
    /// The transport's cluster ID, if it is named.
    pub(super) cluster_name: Option<ClusterId>,
}

impl Handshake {
    pub(super) fn new(state: &State, has_log: bool) -> Self {
        let takeover = Takeover::new(state, has_log);
        Self {
            deadline: state.now,
            leader_version: None,
            next_inquiry: Time::ZERO,
            takeover,
            cluster_name: None,
        }
    }

    pub(super) fn deadline(&self) -> Time {
        self.deadline
    }

    pub(super) fn leader_changed(&mut self, state: &mut State) {
        // A name that only this node has finds no leader among several voters, and so can still be corrected.
        if state.leader().is_some() && self.cluster_name.is_some() {
            state.set_identity(Identity { name: self.cluster_name, ..state.identity() });
        }
        self.takeover.leader_changed(state);
    }

    pub(super) fn wake(&mut self, state: &State, versions: &Versions, clocks: &Clocks) {
        self.deadline = state.now + state.config.election_timeout_min;
        self.poll_profiles(state, versions, clocks);
    }

    /// Greets the peers that this node has no working contact with, or needs a profile from.
    pub(super) fn check_deadline(
        &mut self,
        state: &mut State,
        admin: &Admin,
        versions: &Versions,
        clocks: &Clocks,
    ) {
        if self.deadline > state.now {
            return;
        }
        let config = &state.config;
        let current = state.configuration();
        let forming = state.log.last() == 0 && !state.identity().joining;
        self.deadline =
            state.now + if forming { config.heartbeat_interval } else { config.election_timeout_min };
        let mut peers = state.peers();
        if let Some(leadership) = state.leadership() {
            let is_silent = |node| !leadership.peer(node).is_some_and(|peer| peer.is_reachable(state));
            peers.retain(|node| is_silent(*node) || needs_profile(state, versions, clocks, *node));
        } else if let Some(leader) = state.leader() {
            // A new process reports its application version until a leader has answered.
            let is_new = current.revision.is_some() && self.leader_version.is_none();
            peers.retain(|node| *node == leader && is_new);
        }
        peers.extend(self.takeover.listed_strangers(state));
        peers.sort_unstable();
        peers.dedup();
        for peer in peers {
            greet(state, versions, clocks, peer, admin.is_adding(peer));
        }
    }

    /// On a leader that waits for its peers' versions or clocks: asks now, before the group can fall asleep.
    pub(super) fn poll_profiles(&mut self, state: &State, versions: &Versions, clocks: &Clocks) {
        if state.is_leader() && needs_profile(state, versions, clocks, state.node()) {
            self.deadline = state.now;
        }
    }

    /// Returns whether the hello introduces a peer of this cluster, which may have restarted.
    pub(super) fn hello_received(
        &mut self,
        state: &mut State,
        admin: &mut Admin,
        versions: &Versions,
        clocks: &mut Clocks,
        sender: &Sender,
        hello: Hello,
    ) -> bool {
        let from = sender.node;
        let header = &sender.header;
        let related = sender.shares_origin;
        // A stranger must not redirect the traffic of a member.
        if state.contacts.address(from).is_empty() && (related || !state.is_member(from)) {
            state.set_address(from, 0, &hello.address);
        } else if related && hello.version > state.configuration().version {
            state.set_address(from, hello.version, &hello.address);
        }
        if hello.is_reply {
            state.contacts.address_works(from);
        } else {
            let reply = own_hello(state, versions, clocks, from, admin.is_adding(from));
            send(state, from, Hello { is_reply: true, ..reply });
        }
        if !related {
            self.foreign_hello(state, admin, sender, &hello);
            return false;
        }
        bootstrap::note_existing_cluster(state, header);
        let is_informed = header.log != LogState::Empty && hello.version >= state.configuration().version;
        if is_informed && !hello.receiver_is_member && state.leader().is_none() {
            state.report_problem(state.not_member());
        }
        if state.leader() == Some(from) && sender.term == state.term() {
            self.leader_version = Some((sender.term, hello.version));
        }
        let is_introduction = !hello.is_reply;
        if is_introduction {
            self.poll_profiles(state, versions, clocks);
        }
        state.contacts.hello_received(from, sender.store, hello, state.now);
        clocks.peer_reported(state);
        check_for_lost_majority(state);
        is_introduction
    }

    /// Decides which of two clusters stops. A recovery wins, unless it turns out to be a mistake in time.
    fn foreign_hello(&mut self, state: &mut State, admin: &mut Admin, sender: &Sender, hello: &Hello) {
        let peer = sender.node;
        let header = &sender.header;
        let current = state.configuration();
        let is_predecessor = header.instance.is_none_or(|theirs| current.predecessors.contains(&theirs));
        if state.is_newly_recovered() && (hello.has_leader || !is_predecessor) {
            return state.fence(Misconfiguration::RecoveryConflict { peer });
        }
        // Only a voter's reply shows that the recovered node has taken its place. A copy that was restored
        // elsewhere, or added as a new member, must not stop the original.
        let replaced = state.identity().instance.is_some_and(|ours| hello.predecessors.contains(&ours));
        let took_over = hello.is_reply && current.voters.contains(peer);
        if replaced && took_over && (hello.has_leader || state.leader().is_none()) {
            return state.fence(Misconfiguration::Fenced);
        }
        // After a restore the old nodes are added while they still hold their logs, and are then fenced and
        // emptied.
        let is_replacing = header.instance.is_some_and(|theirs| current.predecessors.contains(&theirs));
        if !replaced && !is_replacing && header.log == LogState::Durable {
            admin.refuse_to_add(state, peer);
        }
        admission::foreign_message(state, peer, header, false);
        if replaced && hello.has_leader {
            self.takeover.successor_heard(state, peer, hello);
        }
    }

    /// Greets a node that has answered at a voter's address, if it could be this cluster's successor.
    pub(super) fn stranger_found(
        &mut self,
        state: &mut State,
        admin: &Admin,
        versions: &Versions,
        clocks: &Clocks,
        dialled: NodeId,
        found: NodeId,
    ) {
        if self.takeover.note_stranger(state, dialled, found) {
            let address = state.contacts.address(dialled).to_owned();
            state.set_address(found, 0, &address);
            greet(state, versions, clocks, found, admin.is_adding(found));
        }
    }

    /// Fences the winner of an election, before it accepts a write, if a restored cluster has replaced its
    /// own.
    pub(super) fn check_takeover(&self, state: &mut State) {
        self.takeover.election_won(state);
    }

    /// The application version that a proposal may rely on, and whether it is known not to be out of date.
    pub(super) fn known_version(&self, state: &State, versions: &Versions) -> (u32, bool) {
        if let Some(leadership) = state.leadership() {
            // The proposal follows the configuration in the log, so it cannot be committed without it.
            let is_starting = versions.is_replaying() || versions.is_trial_pending();
            // A trial can end while an earlier configuration is not committed, and the next must wait for
            // that.
            let may_rise = (is_starting && versions.is_ahead_of_cluster(state))
                || versions.raised_configuration(state).is_some();
            return (
                state.configuration().application_version(),
                leadership.has_committed_in_term(state) && !may_rise,
            );
        }
        let committed = state.log.committed_configuration();
        let is_informed = |(term, version)| term == state.term() && version <= committed.version;
        (committed.application_version(), self.leader_version.is_some_and(is_informed))
    }

    /// Asks the leader for a hello, which names its configuration.
    pub(super) fn ask_for_version(
        &mut self,
        state: &mut State,
        admin: &Admin,
        versions: &Versions,
        clocks: &Clocks,
    ) {
        let is_due = self.next_inquiry <= state.now;
        if let Some(leader) = state.leader().filter(|leader| is_due && *leader != state.node()) {
            self.next_inquiry = state.now + state.config.heartbeat_interval;
            greet(state, versions, clocks, leader, admin.is_adding(leader));
        }
    }

    /// Exchanges hellos at once, because this node declares a new version.
    pub(super) fn announce_version(
        &mut self,
        state: &mut State,
        admin: &Admin,
        versions: &Versions,
        clocks: &Clocks,
    ) {
        self.poll_profiles(state, versions, clocks);
        self.next_inquiry = state.now;
        self.ask_for_version(state, admin, versions, clocks);
    }
}

/// Tells a candidate this node's clock, which it needs for its first stamp.
pub(super) fn send_profile(
    state: &mut State,
    admin: &Admin,
    versions: &Versions,
    clocks: &Clocks,
    to: NodeId,
) {
    let hello = own_hello(state, versions, clocks, to, admin.is_adding(to));
    state.send_control(to, Control::Hello(Hello { is_reply: true, ..hello }));
}

/// Whether a leader wants a peer's application version or clock.
fn needs_profile(state: &State, versions: &Versions, clocks: &Clocks, node: NodeId) -> bool {
    let is_missing = versions.reported(state, node).is_none();
    is_missing || versions.is_ahead_of_cluster(state) || clocks.is_in_doubt()
}

/// Reports that no leader can be elected, if half of the voters have come back with other disks.
fn check_for_lost_majority(state: &mut State) {
    let current = state.configuration();
    // A configuration without an instance records no stores.
    if state.leader().is_some() || !current.has_instance() {
        return;
    }
    // A new disk may have copied the log from the last leader. Only a newer configuration can have given
    // it a vote.
    let is_newer = |hello: &Hello| hello.version > current.version;
    let is_informed = !current.members.keys().any(|node| state.recent_hello(*node).is_some_and(is_newer));
    let is_wiped = |voters, node: NodeId| {
        if node == state.node() {
            return is_informed && !current.binds(voters, node, state.store());
        }
        state.recent_hello(node).is_some_and(|hello| is_informed || hello.version == 0)
            && state.contacts.get(node).is_some_and(|contact| !current.binds(voters, node, contact.store))
    };
    // In a joint configuration, the loss of either majority is enough.
    let lost = [&current.voters, &current.outgoing].into_iter().find_map(|voters| {
        let wiped = Vec::from_iter(voters.keys().copied().filter(|node| is_wiped(voters, *node)));
        (2 * wiped.len() >= voters.len().max(1)).then_some(wiped)
    });
    if let Some(wiped) = lost {
        state.report_problem(Misconfiguration::MajorityLost { wiped });
    }
}
