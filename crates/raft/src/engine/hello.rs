//! The hello exchange: addresses, supported versions, clocks and fencing. A settled cluster sends none.

use quorate_core::{NodeId, StoreId};

use super::{Engine, EngineOutput, Role};
use crate::entry::{Index, Term};
use crate::envelope::{Control, Header, Hello, LogState, Profile};
use crate::error::Misconfiguration;

impl Engine {
    pub(super) fn sends_hellos(&self) -> bool {
        self.config.format_version >= 2 || self.identity.instance.is_some()
    }

    pub(super) fn check_hellos(&mut self) {
        if !self.sends_hellos() || self.hello_deadline > self.now || self.is_asleep() {
            return;
        }
        let forming = self.log.last() == 0 && !self.identity.joining;
        let pause = if forming { self.config.heartbeat_interval } else { self.config.election_timeout_min };
        self.hello_deadline = self.now + pause;
        let mut peers = self.peers();
        match (&self.role, self.leader) {
            (Role::Leader(leader), _) => {
                let is_silent = |node| !leader.peers.get(&node).is_some_and(|peer| self.is_reachable(peer));
                peers.retain(|node| is_silent(*node) || self.needs_profile(*node));
            }
            (_, Some(leader)) => {
                // A new process reports its application version until a leader has answered.
                let is_new = self.configuration().revision.is_some() && self.versions.of_leader.is_none();
                peers.retain(|node| *node == leader && (is_new || self.configuration().is_format_1()));
            }
            (_, None) => {}
        }
        peers.extend(self.listed_strangers());
        peers.sort_unstable();
        peers.dedup();
        for peer in peers {
            self.send_hello(peer, false);
        }
    }

    /// Whether a leader wants a peer's application version or clock.
    fn needs_profile(&self, node: NodeId) -> bool {
        let is_missing = self.configuration().revision.is_some() && self.reported_version(node).is_none();
        is_missing || self.is_ahead_of_cluster() || self.clocks.is_in_doubt()
    }

    /// On a leader that waits for its peers' versions or clocks: asks now, before the group can fall asleep.
    pub(super) fn poll_profiles(&mut self) {
        if matches!(self.role, Role::Leader(_)) && self.needs_profile(self.config.node) {
            self.hello_deadline = self.now;
        }
    }

    /// Tells a candidate this node's clock, which it needs for its first stamp.
    pub(super) fn send_profile(&mut self, to: NodeId) {
        if self.managed && (self.configuration().revision.is_some() || self.reads_format_2_1(to)) {
            self.send_control(to, Control::Hello(self.hello(to, true, true)));
        }
    }

    pub(super) fn send_hello(&mut self, to: NodeId, is_reply: bool) {
        self.send_hello_in(self.configuration().revision.is_some(), to, is_reply);
    }

    fn send_hello_in(&mut self, format_2_1: bool, to: NodeId, is_reply: bool) {
        if let Some(address) = self.contacts.alternate_address(to, self.config.addresses.get(&to)) {
            self.outbox.push(EngineOutput::SetAddress { node: to, address });
        }
        self.send_control(to, Control::Hello(self.hello(to, is_reply, format_2_1)));
    }

    fn hello(&self, to: NodeId, is_reply: bool, format_2_1: bool) -> Hello {
        let (node, configuration, format) = (self.config.node, self.configuration(), self.ready_format());
        let profile = Profile { application: self.declared_version(), wall: self.wall_clock() };
        // A peer could not take back an address from an entry that is later overwritten.
        let previous = self.configuration_at(configuration.version.saturating_sub(1).max(self.commit));
        let records = configuration.members.get(&node).zip(previous.members.get(&node));
        let is_moving = records.is_some_and(|(new, old)| new.address != old.address);
        Hello {
            is_reply,
            format,
            version: configuration.version,
            address: if is_moving { String::new() } else { self.contacts.address(node).to_owned() },
            receiver_is_member: configuration.members.contains_key(&to) || self.admin.is_adding(to),
            bootstrap: self.config.initial_members(),
            awaits: self.hard.vote,
            joining: self.identity.joining,
            has_leader: self.leader.is_some(),
            predecessors: configuration.predecessors.clone(),
            profile: (format_2_1 && format >= Hello::FORMAT_2_1).then_some(profile),
        }
    }

    pub(super) fn hello_received(
        &mut self,
        from: NodeId,
        term: Term,
        store: StoreId,
        header: &Header,
        hello: Hello,
    ) {
        if !self.sends_hellos() {
            return;
        }
        let related = self.shares_origin(from, store, header);
        let is_member = self.configuration().members.contains_key(&from);
        let is_newer = related && hello.version > self.configuration().version;
        // A stranger must not redirect the traffic of a member.
        if self.contacts.address(from).is_empty() && (related || !is_member) {
            self.set_address(from, 0, &hello.address);
        } else if is_newer {
            self.set_address(from, hello.version, &hello.address);
        }
        if hello.is_reply {
            self.contacts.address_works(from);
        } else {
            self.send_hello_in(hello.format >= Hello::FORMAT_2_1, from, true);
        }
        if !related {
            return self.foreign_hello(from, header, &hello);
        }
        self.note_existing_cluster(header);
        let is_informed = header.log != LogState::Empty && hello.version >= self.configuration().version;
        if is_informed && !hello.receiver_is_member && self.leader.is_none() {
            self.report_problem(Misconfiguration::NotMember { node: self.config.node });
        }
        if self.leader == Some(from) && term == self.hard.term {
            self.versions.of_leader = Some((term, hello.version));
        }
        if !hello.is_reply {
            self.verification.peer_restarted(from);
            self.poll_profiles();
        }
        let contact = self.contacts.heard(from, store, false);
        let kept = contact.profile.filter(|_| hello.format >= Hello::FORMAT_2_1);
        contact.profile = hello.profile.map(|profile| (self.now, profile)).or(kept);
        contact.hello = Some((self.now, hello));
        self.clock_received();
        self.check_for_lost_majority();
    }

    fn check_for_lost_majority(&mut self) {
        let current = self.configuration();
        if self.leader.is_some() || current.is_format_1() {
            return;
        }
        // A new disk may have copied the log from the last leader. Only a newer configuration can have given
        // it a vote.
        let is_newer = |hello: &Hello| hello.version > current.version;
        let is_informed = !current.members.keys().any(|node| self.recent_hello(*node).is_some_and(is_newer));
        let is_wiped = |node: &NodeId| {
            if *node == self.config.node {
                return is_informed && !current.has_vote(*node, self.store());
            }
            self.recent_hello(*node).is_some_and(|hello| is_informed || hello.version == 0)
                && self.contacts.get(*node).is_some_and(|contact| !current.has_vote(*node, contact.store))
        };
        let wiped: Vec<_> = current.voters.keys().copied().filter(is_wiped).collect();
        if 2 * wiped.len() >= current.voters.len() {
            self.report_problem(Misconfiguration::MajorityLost { wiped });
        }
    }

    pub(super) fn recent_hello(&self, node: NodeId) -> Option<&Hello> {
        let (at, hello) = self.contacts.get(node)?.hello.as_ref()?;
        (self.now.since(*at) <= self.config.election_timeout_max).then_some(hello)
    }

    /// Passes the addresses of the current configuration to the transport.
    pub(super) fn publish_addresses(&mut self) {
        let configuration = self.configuration().clone();
        for (node, member) in configuration.members {
            let local = self.config.addresses.get(&node).filter(|_| !member.address_is_explicit);
            self.set_address(node, configuration.version, &local.cloned().unwrap_or(member.address));
        }
    }

    pub(super) fn set_address(&mut self, node: NodeId, version: Index, address: &str) {
        if self.managed && self.contacts.set_address(node, version, address) && node != self.config.node {
            self.outbox.push(EngineOutput::SetAddress { node, address: address.to_owned() });
        }
    }
}
