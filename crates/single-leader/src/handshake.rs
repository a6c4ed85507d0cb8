//! The handshake with each process incarnation of a peer, which compares settings and log positions.
//!
//! It stays within wire format 1. The request is a [`Body::Canvass`] whose ID has the top bit set. Release 0.1.0 answers
//! it like any other. Later versions answer with a [`Hello`], carried as the only record of a [`Body::Fetched`].

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{BootId, NodeId, StoreId, Time};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;
use quorate_storage::io::Urgency;

use super::config::{Acknowledge, Config};
use super::entry::{Mark, put_mark, read_mark};
use super::io::Event;
use super::message::Body;
use super::node::{Node, Role};
use super::transfer::Page;

/// The settings that decide which nodes hold an acknowledged write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Settings {
    acknowledge: Acknowledge,
    members: BTreeSet<NodeId>,
}

/// What is known about a peer, across epochs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contact {
    /// The store and process incarnation of its last message.
    seen: Option<(StoreId, BootId)>,
    /// The incarnation that has answered the handshake.
    answered: Option<BootId>,
    ask_at: Time,
    /// Its settings, if it reports them.
    settings: Option<Settings>,
    /// Its newest entry when it answered the handshake.
    last: Mark,
    /// The last entry that it has acknowledged to this node as the leader of the current epoch.
    pub(crate) acknowledged: Mark,
    /// Its latest request for records.
    pub(crate) page: Option<(u64, Page)>,
}

/// The answer to a handshake. Later versions may append fields.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Hello {
    /// The newest entry that the sender holds or has acknowledged.
    last: Mark,
    /// The last entry that the recipient has acknowledged to the sender.
    acknowledged: Mark,
    leader: Option<NodeId>,
    settings: Settings,
}

impl Settings {
    pub(crate) fn of(config: &Config) -> Self {
        Self { acknowledge: config.acknowledge, members: config.members.clone() }
    }

    /// The field of `config` that conflicts with a leader that has these settings. During a rolling change of
    /// members, the other nodes list more members than the leader, never fewer.
    pub(crate) fn mismatch(&self, config: &Config) -> Option<&'static str> {
        if self.acknowledge.replicas(config.others()) != config.acknowledge.replicas(config.others()) {
            return Some("acknowledge");
        }
        (!self.members.is_subset(&config.members)).then_some("members")
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u8(self.acknowledge.replicas(u8::MAX.into()) as u8);
        out.put_u32_le(self.members.len() as u32);
        self.members.iter().for_each(|member| out.put_u64_le(member.get()));
    }

    pub(crate) fn read(reader: &mut Reader) -> Result<Self, WireError> {
        let acknowledge = match reader.u8()? {
            0 => Acknowledge::Asynchronous,
            u8::MAX => Acknowledge::Synchronous,
            replicas => Acknowledge::SemiSynchronous(replicas.into()),
        };
        let members = (0..reader.count(8)?).map(|_| reader.u64().map(NodeId::new));
        Ok(Self { acknowledge, members: members.collect::<Result<_, _>>()? })
    }
}

impl Contact {
    pub(crate) fn new_epoch(&mut self) {
        (self.acknowledged, self.page, self.ask_at) = (Mark::ZERO, None, Time::ZERO);
    }
}

impl Hello {
    fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        put_mark(&mut out, self.last);
        put_mark(&mut out, self.acknowledged);
        out.put_u8(u8::from(self.leader.is_some()));
        self.leader.iter().for_each(|leader| out.put_u64_le(leader.get()));
        self.settings.put(&mut out);
        out.freeze()
    }

    fn decode(bytes: Bytes) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes);
        let (last, acknowledged) = (read_mark(&mut reader)?, read_mark(&mut reader)?);
        let leader = reader.flag("leader")?.then(|| reader.u64().map(NodeId::new)).transpose()?;
        Ok(Self { last, acknowledged, leader, settings: Settings::read(&mut reader)? })
    }
}

impl Node {
    /// Notes the sender of a message.
    ///
    /// A node that returns with another store has forgotten everything. A late message from the lost store counts as
    /// it would have before: the new store holds what it vouches for by the time it [counts](Self::confirmed_for).
    /// Answers to pulls are the exception: one could start a state transfer that the lost store cannot serve.
    pub(crate) fn recognise(&mut self, node: NodeId, store: StoreId, boot: BootId) {
        let contact = self.contacts.entry(node).or_default();
        let Some(before) = contact.seen.replace((store, boot)).filter(|seen| *seen != (store, boot)) else {
            return;
        };
        contact.page = None;
        if before.0 != store {
            self.peers.remove(&node);
            if self.upstream() == Some(node) {
                self.abandon_staging(node);
                self.pulling.ask_again();
            }
            self.event(Event::Replaced { node, store });
        }
    }

    /// Sends the handshake to a peer, unless it has answered or was just asked.
    pub(crate) fn greet(&mut self, to: NodeId) {
        let contact = self.contacts.entry(to).or_default();
        let is_known = contact.seen.is_some_and(|(_, boot)| contact.answered == Some(boot));
        if self.speaks && !is_known && self.now >= contact.ask_at {
            contact.ask_at = self.now + self.config.idle;
            self.send(to, Body::Canvass { call: self.handshake_call() }, Urgency::Normal);
        }
    }

    pub(crate) fn handshake_call(&self) -> u64 {
        self.boot.get() | HANDSHAKE
    }

    /// The answer to a [`Body::Canvass`].
    pub(crate) fn standpoint(&self, to: NodeId, call: u64) -> Body {
        if call & HANDSHAKE == 0 {
            return Body::Canvassed {
                call,
                last: self.last(),
                witness: self.witness(),
                is_led: self.is_led(),
            };
        }
        let hello = Hello {
            last: self.last().max(self.floor),
            acknowledged: self.contacts.get(&to).map_or(Mark::ZERO, |contact| contact.acknowledged),
            leader: self.leader,
            settings: Settings::of(&self.config),
        };
        Body::Fetched { call, through: 0, records: vec![(Bytes::new(), Some(hello.encode()))], next: None }
    }

    pub(crate) fn hello(&mut self, from: NodeId, boot: BootId, mut records: Vec<(Bytes, Option<Bytes>)>) {
        let Some(Ok(hello)) = records.pop().and_then(|(_, value)| value).map(Hello::decode) else {
            return self.refuse(from, "invalid handshake");
        };
        hello.leader.into_iter().for_each(|leader| self.learn_leader(leader));
        self.check_acknowledged(hello.acknowledged);
        let mismatch = hello.settings.mismatch(&self.config);
        if let Some(field) = mismatch.filter(|field| *field != "members" || self.leader == Some(from)) {
            self.event(Event::Mismatch { node: from, field });
        }
        self.greeted(from, boot, hello.last, Some(hello.settings));
    }

    pub(crate) fn greeted(&mut self, from: NodeId, boot: BootId, last: Mark, settings: Option<Settings>) {
        let contact = self.contacts.entry(from).or_default();
        (contact.answered, contact.settings, contact.last) = (Some(boot), settings, last);
        self.restart.peer_holds(last);
        self.check_own_entry(last);
    }

    /// How many peers have answered the handshake since this node started.
    pub(crate) fn greeted_count(&self) -> usize {
        self.contacts.values().filter(|contact| contact.answered.is_some()).count()
    }

    /// Stores the leader's settings. A stored mismatch stays until this node holds the writes made under it.
    pub(crate) fn adopt_settings(&mut self) {
        let contact = self.leader.and_then(|leader| self.contacts.get(&leader));
        let contact = contact.filter(|contact| contact.answered == contact.seen.map(|(_, boot)| boot));
        let reported = contact.and_then(|contact| contact.settings.as_ref());
        let Settings { acknowledge, members } = &self.group.settings;
        let is_stored = match reported {
            Some(settings) => *settings == self.group.settings,
            None => *acknowledge == self.config.acknowledge && *members == self.config.members,
        };
        if is_stored {
            return;
        }
        let settings = reported.cloned().unwrap_or_else(|| Settings::of(&self.config));
        let is_current = contact.is_some_and(|contact| contact.last <= self.log.mark_at(self.durable))
            && !self.pulling.is_replacing()
            && (1..=self.durable).contains(&self.pulling.leader_at.0);
        if self.role == Role::Leader || is_current || settings.mismatch(&self.config).is_some() {
            self.group.settings = settings;
            self.write_group();
        }
    }
}

/// Other request IDs start at half the boot ID, so they do not reach this bit.
const HANDSHAKE: u64 = 1 << 63;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_changed_hello_decodes_or_is_refused(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
            let settings = Settings::of(&Config::new(1, [1, 2]).acknowledge(Acknowledge::Synchronous));
            let last = Mark { index: 5, ..Mark::ZERO };
            let hello = Hello { last, acknowledged: Mark::ZERO, leader: Some(NodeId::new(2)), settings };
            let mut bytes = hello.encode().to_vec();
            prop_assert_eq!(Hello::decode([&bytes[..], b"later"].concat().into()), Ok(hello));
            let at = at.index(bytes.len());
            prop_assert!(Hello::decode(bytes[..at].to_vec().into()).is_err());
            bytes[at] = byte;
            if let Ok(hello) = Hello::decode(bytes.into()) {
                prop_assert_eq!(Hello::decode(hello.encode()), Ok(hello));
            }
        }
    }
}
