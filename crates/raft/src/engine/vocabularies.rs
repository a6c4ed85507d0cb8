//! Keeps a command out of the log if a member could not decode it, because that member would have to stop.
//!
//! Members send each other a [`Vocabulary`]: the fields and variants of their command type. While those differ, as during a rolling
//! upgrade, the leader compares each command with them. A member of an earlier release sends none, and is not checked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use quorate_core::schema::{Misfit, Shape, Vocabulary};
use quorate_core::{BootId, NodeId, Time};

use super::consensus::State;
use super::stamped;
use crate::types::envelope::{Control, Hello, Unfit};

/// A vocabulary with its encoding.
#[derive(Debug)]
pub(crate) struct Described {
    vocabulary: Vocabulary,
    bytes: Bytes,
}

impl Described {
    /// `None` if the commands have no names. A process may run thousands of groups of one type, so equal vocabularies are shared.
    pub(crate) fn share(vocabulary: Vocabulary) -> Option<Arc<Self>> {
        static SHARED: Mutex<Vec<Weak<Described>>> = Mutex::new(Vec::new());

        if vocabulary.shapes.iter().all(|shape| shape.names.is_empty()) {
            return None;
        }
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        shared.retain(|known| known.strong_count() > 0);
        let known = shared.iter().filter_map(Weak::upgrade).find(|known| known.vocabulary == vocabulary);
        Some(known.unwrap_or_else(|| {
            let described = Arc::new(Self { bytes: vocabulary.to_bytes().into(), vocabulary });
            shared.push(Arc::downgrade(&described));
            described
        }))
    }
}

/// This node's vocabulary and those of its peers.
#[derive(Clone, Debug, Default)]
pub(super) struct Vocabularies {
    own: Option<Arc<Described>>,
    peers: BTreeMap<NodeId, Peer>,
    /// Whether a peer's vocabulary differs from this node's.
    differ: bool,
    /// The earliest time to ask a peer for its vocabulary again after a refusal.
    next_refresh: Time,
}

#[derive(Clone, Debug)]
struct Peer {
    boot: BootId,
    described: Arc<Described>,
}

impl Vocabularies {
    pub(super) fn new(own: Option<Arc<Described>>) -> Self {
        Self { own, ..Self::default() }
    }

    /// The same program on a node that has given up its log. The peers send their vocabularies again after its new hellos.
    pub(super) fn without_peers(self) -> Self {
        Self::new(self.own)
    }

    /// An exchange of vocabularies follows each exchange of hellos.
    pub(super) fn hello_received(&mut self, state: &mut State, from: NodeId, format: u8, is_reply: bool) {
        if format < Hello::FORMAT_VOCABULARY {
            // The peer may have gone back to an earlier release.
            self.peers.remove(&from);
            self.compare();
        } else if is_reply {
            self.send(state, from, false);
        }
    }

    pub(super) fn received(
        &mut self,
        state: &mut State,
        from: NodeId,
        boot: BootId,
        is_reply: bool,
        bytes: Bytes,
    ) {
        let Some(own) = &self.own else { return };
        let described = if bytes == own.bytes {
            Arc::clone(own)
        } else if let Ok(vocabulary) = Vocabulary::from_bytes(&bytes) {
            // A copy does not retain the buffer of the whole message.
            Arc::new(Described { vocabulary, bytes: Bytes::copy_from_slice(&bytes) })
        } else {
            return state.refuse(from, "a vocabulary that does not decode");
        };
        // The contacts are bounded.
        self.peers.retain(|node, _| state.contacts.get(*node).is_some());
        self.peers.insert(from, Peer { boot, described });
        self.compare();
        if !is_reply {
            self.send(state, from, true);
        }
    }

    /// On a follower: whether the leader can check this process's commands, or never will.
    pub(super) fn is_introduced(&self, state: &State) -> bool {
        let Some(leader) = state.leader() else { return true };
        if self.own.is_none() || state.is_leader() {
            return true;
        }
        if self.peers.contains_key(&leader) || state.configuration().revision.is_none() {
            // This node sends its own vocabulary before it receives the leader's, or in reply.
            return true;
        }
        let hello = state.contacts.get(leader).and_then(|contact| contact.hello.as_ref());
        hello.is_some_and(|(_, hello)| hello.format < Hello::FORMAT_VOCABULARY)
    }

    /// On a leader: why the command must not enter the log, if a member cannot decode it. `proposer` is the process that encoded it.
    #[inline]
    pub(super) fn check(
        &mut self,
        state: &mut State,
        proposer: (NodeId, BootId),
        command: &[u8],
    ) -> Option<Unfit> {
        if self.differ { self.check_each_member(state, proposer, command) } else { None }
    }

    #[cold]
    fn check_each_member(
        &mut self,
        state: &mut State,
        (node, boot): (NodeId, BootId),
        entry: &[u8],
    ) -> Option<Unfit> {
        let own = self.own.as_ref()?;
        let proposer = match self.peers.get(&node) {
            _ if node == state.node() => own,
            Some(peer) if peer.boot == boot => &peer.described,
            _ => return None,
        };
        let command = stamped::application_command(entry)?;
        // A program that is older than the cluster's version stops before it gets to the command.
        let version = state.configuration().application_version();
        let peers = self.peers.iter().filter(|(_, peer)| peer.described.vocabulary.version >= version);
        let peers = peers.filter(|(node, _)| is_in_contact(state, **node));
        let members = peers.map(|(node, peer)| (*node, &peer.described)).chain([(state.node(), own)]);

        let mut unfit: Option<Unfit> = None;
        for (member, described) in members.filter(|(_, described)| described.bytes != proposer.bytes) {
            if let Some(reason) = misfit(command, &proposer.vocabulary, &described.vocabulary, version) {
                unfit.get_or_insert(Unfit { reason, members: Vec::new() }).members.push(member);
            }
        }
        let mut unfit = unfit?;
        unfit.members.sort_unstable();
        self.refresh(state, &unfit.members);
        Some(unfit)
    }

    /// The message with an upgraded member's vocabulary may have been lost.
    fn refresh(&mut self, state: &mut State, members: &[NodeId]) {
        if self.next_refresh > state.now {
            return;
        }
        self.next_refresh = state.now + state.config.heartbeat_interval;
        for &member in members {
            if member != state.node() {
                self.send(state, member, false);
            }
        }
    }

    fn send(&self, state: &mut State, to: NodeId, is_reply: bool) {
        if let Some(own) = &self.own {
            state.send_control(
                to,
                Control::Vocabulary { boot: state.boot, is_reply, bytes: own.bytes.clone() },
            );
        }
    }

    fn compare(&mut self) {
        let Some(own) = &self.own else { return };
        self.differ = self.peers.values().any(|peer| !Arc::ptr_eq(&peer.described, own));
    }
}

/// A member that is down may come back with any program, so it holds no command back. A new leader has yet to learn who is down.
fn is_in_contact(state: &State, node: NodeId) -> bool {
    let Some(leadership) = state.leadership() else { return false };
    let is_new = state.now.since(leadership.elected()) <= state.config.election_timeout_max;
    leadership.peer(node).is_some_and(|peer| is_new || peer.is_reachable(state))
}

/// What keeps a member from decoding a command as its proposer meant it. `version` is the cluster's.
fn misfit(command: &[u8], proposer: &Vocabulary, member: &Vocabulary, version: u32) -> Option<String> {
    let found = misfits(command, &member.shapes);
    if found.is_empty() {
        return None;
    }
    // The proposer has decoded the command. So a misfit with its own vocabulary is a skipped field, or hand-written serde code.
    let own = misfits(command, &proposer.shapes);
    let is_needed = |field: &String| member.is_exact && !member.removed.contains(field);
    let is_newer = proposer.version > member.version;
    // Only a program of the cluster's own version ignores the fields that a higher version adds.
    let ignores_additions = is_newer && member.version == version;
    // Otherwise the member has added the field.
    let has_removed =
        |field: &String| is_newer || (proposer.version == member.version && proposer.removed.contains(field));
    // A vocabulary lists a field under each of its aliases, but a declaration or a skip names only one of them.
    let is_optional = |field: &String| {
        let mut aliases = aliases(&member.shapes, field);
        aliases.any(|alias| !is_needed(alias) || own.contains(&Misfit::AbsentField(alias.clone())))
    };
    found.difference(&own).find_map(|misfit| match misfit {
        Misfit::UnknownVariant(name) => Some(format!("their program lacks the variant `{name}`")),
        Misfit::UnknownContent(name) => Some(format!("their program has no data in the variant `{name}`")),
        Misfit::UnknownField(name) if is_needed(name) && !ignores_additions => {
            Some(format!("their program lacks the field `{name}`"))
        }
        Misfit::AbsentField(name) if is_needed(name) && has_removed(name) && !is_optional(name) => {
            Some(format!("their program needs the field `{name}`, which the proposer has removed or renamed"))
        }
        _ => None,
    })
}

/// All names of the fields that are called `field`.
fn aliases<'a>(shapes: &'a [Shape], field: &'a str) -> impl Iterator<Item = &'a String> {
    shapes.iter().flat_map(move |shape| {
        let fields = shape.names.iter().zip(&shape.field_ids);
        let wanted = fields.clone().find(|(name, _)| *name == field).map(|(_, id)| id);
        fields.filter(move |(_, id)| Some(*id) == wanted).map(|(name, _)| name)
    })
}

/// Marks a proposal of a program whose version is not committed, so that the older members ignore its new fields.
#[cold]
pub(super) fn mark_as_newer(entry: Bytes) -> Bytes {
    let Some(command) = stamped::application_command(&entry) else { return entry };
    match marked(command) {
        Some(marked) => [&entry[..entry.len() - command.len()], &marked].concat().into(),
        None => entry,
    }
}

#[cfg(feature = "typed")]
fn misfits(command: &[u8], shapes: &[Shape]) -> BTreeSet<Misfit> {
    quorate_transport::SelfDescribing::misfits(command, shapes)
}

#[cfg(feature = "typed")]
fn marked(command: &[u8]) -> Option<Vec<u8>> {
    quorate_transport::SelfDescribing::mark_as_newer(command)
}

// Only typed commands have names.
#[cfg(not(feature = "typed"))]
fn misfits(_: &[u8], _: &[Shape]) -> BTreeSet<Misfit> {
    BTreeSet::new()
}

#[cfg(not(feature = "typed"))]
fn marked(_: &[u8]) -> Option<Vec<u8>> {
    None
}
