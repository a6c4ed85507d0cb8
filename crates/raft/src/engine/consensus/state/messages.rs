//! Addresses outgoing messages, and gives them their headers.

use quorate_core::NodeId;

use super::State;
use crate::engine::{Event, Output};
use crate::storage::Standing;
use crate::types::entry::{EntryId, Index};
use crate::types::envelope::{Contents, Control, ControlMessage, Envelope, Header, Hello, LogState, Pulse};
use crate::types::message::{Message, Payload};

/// The fields of a [`Header`] that belong to one message.
#[derive(Clone, Copy, Default)]
pub(crate) struct Flags {
    /// The leader has ordered this election.
    pub(crate) transfer: bool,
    /// The lease that a heartbeat asks for, or that its reply grants.
    pub(crate) lease_ms: u32,
    pub(crate) pulse: Pulse,
}

impl State {
    pub(crate) fn message(&self, to: NodeId, payload: Payload, flags: Flags) -> Output {
        // A PreVote names the term in which its sender would campaign.
        let term = self.hard.term + u64::from(matches!(payload, Payload::PreVote { .. }));
        let message = Message { term, store: self.store(), standing: Standing::Standby, payload };
        let Flags { transfer, lease_ms, pulse } = flags;
        let header = Header { transfer, lease_ms, pulse, ..self.raft_header(to) };
        Output::Send { to, envelope: Envelope(Contents::Raft(header, message)) }
    }

    /// Sends without waiting for the disk. The message must promise nothing about this node's stored state.
    pub(crate) fn send(&mut self, to: NodeId, payload: Payload) {
        self.outbox.push(self.message(to, payload, Flags::default()));
    }

    /// Sends once the term and the vote are durable.
    pub(crate) fn send_after_hard_state(&mut self, to: NodeId, payload: Payload) {
        self.outbox.push_after_hard_state(self.message(to, payload, Flags::default()));
    }

    /// Sends once everything staged so far is durable.
    pub(crate) fn send_after_sync(&mut self, to: NodeId, payload: Payload) {
        self.outbox.push_after_sync(self.message(to, payload, Flags::default()));
    }

    pub(crate) fn send_control(&mut self, to: NodeId, control: Control) {
        self.outbox.push(self.control(to, control));
    }

    pub(crate) fn control(&self, to: NodeId, control: Control) -> Output {
        debug_assert_ne!(to, self.config.node, "a node handles its own requests without a message");
        let message = Box::new(ControlMessage { term: self.hard.term, store: self.store(), control });
        let envelope = Envelope(Contents::Control(self.header(to), message));
        Output::Send { to, envelope }
    }

    /// Reports a message that violates the protocol.
    pub(crate) fn refuse(&mut self, from: NodeId, reason: &'static str) {
        self.event(Event::Refused { from, reason });
    }

    /// Tells the receiver which cluster this is, which of its stores is meant, and what that store has
    /// acknowledged.
    fn header(&self, to: NodeId) -> Header {
        let progress = self.leadership().and_then(|leadership| leadership.peer(to));
        let matched = progress.map_or(0, |peer| peer.matched);
        let heard = progress.and_then(|peer| peer.store).or_else(|| Some(self.contacts.get(to)?.store));
        Header {
            instance: self.identity.instance,
            log: match (self.log.last(), self.log.stable()) {
                (0, _) => LogState::Empty,
                (_, 0) => LogState::Unsynced,
                _ => LogState::Durable,
            },
            receiver: heard,
            acknowledged: EntryId::new(self.log.term(matched).unwrap_or(0), matched),
            ..Header::default()
        }
    }

    /// The header of a Raft message. A leader's durable log fences a single-node cluster, so the leader does
    /// not claim one towards a new member that has never answered. Its hellos still tell the two clusters
    /// apart.
    fn raft_header(&self, to: NodeId) -> Header {
        let header = self.header(to);
        let Some(leadership) = self.leadership() else { return header };
        let is_unconfirmed = leadership.peer(to).is_some_and(|peer| peer.store.is_none())
            && !self.configuration().voters.contains(to);
        if is_unconfirmed && header.log == LogState::Durable {
            Header { log: LogState::Unsynced, ..header }
        } else {
            header
        }
    }

    /// A peer's hello, if it arrived within the last election timeout.
    pub(crate) fn recent_hello(&self, node: NodeId) -> Option<&Hello> {
        let (at, hello) = self.contacts.get(node)?.hello.as_ref()?;
        (self.now.since(*at) <= self.config.election_timeout_max).then_some(hello)
    }

    /// Passes the addresses of the current configuration to the transport.
    pub(crate) fn publish_addresses(&mut self) {
        let configuration = self.configuration().clone();
        for (node, member) in configuration.members.iter() {
            // This node's config overrides the stored address, unless an operator has set that address.
            let address = match self.config.addresses.get(node) {
                Some(configured) if !configured.is_empty() && !member.address_is_explicit => {
                    configured.clone()
                }
                _ => member.address.clone(),
            };
            self.set_address(*node, configuration.version, &address);
        }
    }

    pub(crate) fn set_address(&mut self, node: NodeId, version: Index, address: &str) {
        if self.contacts.set_address(node, version, address) && node != self.config.node {
            self.outbox.push(Output::SetAddress { node, address: address.to_owned() });
        }
    }
}
