//! Keeps a command out of the log if a member could not decode it, because that member would have to stop.
//!
//! Members send each other a [`Vocabulary`]: the fields, variants and values of their command type. While
//! those differ, as during a rolling upgrade, the leader compares each command with them. A member whose
//! commands have no names may send none, and is then not checked.
//!
//! A name that any member lacks keeps the command out. A value that members cannot hold keeps it out only if
//! the others are no quorum, so a canary that cannot read the other nodes' commands stops instead of blocking
//! them.
//!
//! Names cannot tell whether a program reads a command. So a vocabulary also has the program's version, from
//! which the leader finds the members that [transcode](super::transcoder) a newer node's commands. The
//! comparison covers the members that cannot be asked.

mod comparison;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use quorate_core::schema::{Misfit, Shape, Vocabulary};
use quorate_core::{BootId, NodeId, Time};

use self::comparison::Comparison;
use super::consensus::State;
use super::stamped;
use crate::types::envelope::{Control, Program, Unfit};

/// A vocabulary with its encoding.
#[derive(Debug)]
pub(crate) struct Described {
    vocabulary: Vocabulary,
    bytes: Bytes,
}

impl Described {
    /// `None` if the commands have no names and are never transcoded. A process may run thousands of groups
    /// of one type, so equal vocabularies are shared.
    pub(crate) fn share(vocabulary: Vocabulary) -> Option<Arc<Self>> {
        static SHARED: Mutex<Vec<Weak<Described>>> = Mutex::new(Vec::new());

        if !vocabulary.is_exact && !has_names(&vocabulary) {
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
    /// The earliest time to ask a peer for its vocabulary again.
    next_refresh: Time,
}

#[derive(Clone, Debug)]
struct Peer {
    boot: BootId,
    described: Arc<Described>,
}

/// The program that has encoded a command.
#[derive(Clone, Copy, Debug)]
pub(super) enum Author {
    Proposer(NodeId, BootId),
    Transcoder(Program),
}

/// Who must transcode a program's commands.
#[derive(Clone, Debug)]
pub(super) enum Oldest {
    /// The leader reaches no older member that can be asked.
    None,
    /// The reachable members with the lowest version, in order.
    Members(Vec<NodeId>),
    /// The leader has yet to learn the version of a member that may be reachable, or reaches no quorum.
    Unknown,
}

impl Vocabularies {
    pub(super) fn new(own: Option<Arc<Described>>) -> Self {
        Self { own, ..Self::default() }
    }

    /// An exchange of vocabularies follows each exchange of hellos.
    pub(super) fn hello_received(
        &mut self,
        state: &mut State,
        from: NodeId,
        has_vocabulary: bool,
        is_reply: bool,
    ) {
        if !has_vocabulary {
            // The peer may have restarted with another program.
            self.peers.remove(&from);
            self.compare();
        } else if is_reply {
            self.send(state, from, false);
        }
    }

    /// Returns whether the vocabulary is the first one from this process.
    pub(super) fn received(
        &mut self,
        state: &mut State,
        from: NodeId,
        boot: BootId,
        is_reply: bool,
        bytes: Bytes,
    ) -> bool {
        let Some(own) = &self.own else { return false };
        let described = if bytes == own.bytes {
            Arc::clone(own)
        } else if let Ok(vocabulary) = Vocabulary::from_bytes(&bytes) {
            // A copy does not retain the buffer of the whole message.
            Arc::new(Described { vocabulary, bytes: Bytes::copy_from_slice(&bytes) })
        } else {
            state.refuse(from, "a vocabulary that does not decode");
            return false;
        };
        // The contacts are bounded.
        self.peers.retain(|node, _| state.contacts.get(*node).is_some());
        let previous = self.peers.insert(from, Peer { boot, described });
        self.compare();
        if !is_reply {
            self.send(state, from, true);
        }
        previous.is_none_or(|previous| previous.boot != boot)
    }

    /// This program's version, if its schema is exact and older programs may still apply its commands.
    #[inline]
    pub(super) fn uncommitted_version(&self, state: &State) -> Option<u32> {
        let own = &self.own.as_ref()?.vocabulary;
        let is_ahead =
            own.is_exact && own.version > state.log.committed_configuration().application_version();
        is_ahead.then_some(own.version)
    }

    /// On a leader: who must transcode the commands that a process has forwarded. `transcoder` has transcoded
    /// them already.
    pub(super) fn oldest_for_forward(
        &mut self,
        state: &mut State,
        from: NodeId,
        boot: BootId,
        transcoder: Option<Program>,
    ) -> Oldest {
        let Some(own) = &self.own else { return Oldest::None };
        // A sender that is no member is refused anyway.
        if transcodes(state, from) != Some(true) || !state.is_member(from) {
            return Oldest::None;
        }
        let known = self.peers.get(&from).filter(|peer| peer.boot == boot);
        let version = match (transcoder, known.map(|peer| &peer.described.vocabulary)) {
            (Some(transcoder), _) => transcoder.version,
            (None, Some(sender)) if sender.is_exact => sender.version,
            // A lenient program whose commands have no names sends no vocabulary.
            (None, None) if !has_names(&own.vocabulary) && !has_declared_more(state, from) => {
                return Oldest::None;
            }
            // The message with the sender's vocabulary may have been lost.
            (None, None) if own.vocabulary.is_exact => {
                self.refresh(state, &[from]);
                return Oldest::Unknown;
            }
            (None, _) => return Oldest::None,
        };
        if version <= state.configuration().application_version() {
            return Oldest::None;
        }
        self.oldest(state, version)
    }

    /// On a leader: who must transcode the commands of a program with this version. Learners count, because
    /// they apply commands too.
    #[cold]
    pub(super) fn oldest(&mut self, state: &mut State, version: u32) -> Oldest {
        // Without a revision the cluster has no versions.
        let (Some(own), Some(revision)) = (&self.own, state.configuration().revision) else {
            return Oldest::None;
        };
        let mut programs = vec![Program { node: state.node(), version: own.vocabulary.version }];
        let mut unknown = Vec::new();
        for &node in state.configuration().members.keys().filter(|node| is_in_contact(state, **node)) {
            match (transcodes(state, node), self.peers.get(&node)) {
                (Some(false), _) => {}
                (Some(true), Some(peer)) => {
                    programs.push(Program { node, version: peer.described.vocabulary.version })
                }
                _ => unknown.push(node),
            }
        }
        // A program that is older than the cluster's version stops before it gets to the command.
        programs.retain(|program| program.version >= revision.application);
        let lowest = programs.iter().map(|program| program.version).fold(version, u32::min);
        // A leader that is cut off must wait too. What it appends now could be committed later, with the
        // votes of older members.
        if lowest > revision.application && (!unknown.is_empty() || !reaches_quorum(state)) {
            unknown.retain(|node| transcodes(state, *node).is_some());
            self.refresh(state, &unknown);
            return Oldest::Unknown;
        }
        if lowest == version {
            return Oldest::None;
        }
        programs.retain(|program| program.version == lowest);
        let mut members = Vec::from_iter(programs.iter().map(|program| program.node));
        members.sort_unstable();
        self.refresh(state, &members);
        Oldest::Members(members)
    }

    /// On a follower: whether the leader can check this process's commands, or never will.
    pub(super) fn is_introduced(&self, state: &State) -> bool {
        let Some(leader) = state.leader() else { return true };
        let Some(own) = self.own.as_ref().filter(|_| !state.is_leader()) else { return true };
        // There are no names to compare and nothing to transcode. A lenient leader would send no vocabulary.
        if !has_names(&own.vocabulary) && self.uncommitted_version(state).is_none() {
            return true;
        }
        if self.peers.contains_key(&leader) {
            // This node sends its own vocabulary before it receives the leader's, or in reply.
            return true;
        }
        let hello = state.contacts.get(leader).and_then(|contact| contact.hello.as_ref());
        hello.is_some_and(|(_, hello)| !hello.has_vocabulary())
    }

    /// On a leader: why the command must not enter the log, if members cannot decode it.
    #[inline]
    pub(super) fn check(&mut self, state: &mut State, author: Author, command: &[u8]) -> Option<Unfit> {
        if self.differ { self.check_each_member(state, author, command) } else { None }
    }

    #[cold]
    fn check_each_member(&mut self, state: &mut State, author: Author, entry: &[u8]) -> Option<Unfit> {
        let own = self.own.as_ref()?;
        let proposer = match author {
            Author::Proposer(node, _) if node == state.node() => own,
            Author::Proposer(node, boot) => {
                &self.peers.get(&node).filter(|peer| peer.boot == boot)?.described
            }
            Author::Transcoder(Program { node, version }) => {
                let described = if node == state.node() { own } else { &self.peers.get(&node)?.described };
                (described.vocabulary.version == version).then_some(described)?
            }
        };
        let command = stamped::application_command(entry)?;
        // A program that is older than the cluster's version stops before it gets to the command.
        let version = state.configuration().application_version();
        let peers = self.peers.iter().filter(|(_, peer)| peer.described.vocabulary.version >= version);
        let peers = peers.filter(|(node, _)| is_in_contact(state, **node));
        let members = peers.map(|(node, peer)| (*node, &peer.described)).chain([(state.node(), own)]);

        let mut by_name: Option<Unfit> = None;
        let mut by_value: Option<Unfit> = None;
        for (member, described) in members.filter(|(_, described)| described.bytes != proposer.bytes) {
            let found = misfits(command, &described.vocabulary.shapes);
            if found.is_empty() {
                continue;
            }
            // The proposer has decoded the command. So a misfit with its own vocabulary is a skipped field, or
            // hand-written serde code.
            let own = misfits(command, &proposer.vocabulary.shapes);
            let comparison =
                Comparison { proposer: &proposer.vocabulary, member: &described.vocabulary, found, own };
            if let Some(reason) = comparison.unknown_name() {
                by_name.get_or_insert(Unfit { reason, members: Vec::new() }).members.push(member);
            } else if let Some(reason) = comparison.unreadable_value() {
                by_value.get_or_insert(Unfit { reason, members: Vec::new() }).members.push(member);
            }
        }
        let mut unfit =
            by_name.or(by_value.filter(|unfit| !self.has_quorum_without(state, &unfit.members)))?;
        unfit.members.sort_unstable();
        self.refresh(state, &unfit.members);
        Some(unfit)
    }

    /// Whether the members that are in contact keep a quorum if these members stop. A peer that a new leader has
    /// yet to hear counts only if its vocabulary is known.
    fn has_quorum_without(&self, state: &State, stopping: &[NodeId]) -> bool {
        let configuration = state.configuration();
        configuration.has_quorum(|node| {
            if stopping.contains(&node) {
                return None;
            }
            if node == state.node() {
                return Some(state.store());
            }
            let peer = state.leadership()?.peer(node)?;
            let counts =
                peer.is_reachable(state) || (is_in_contact(state, node) && self.peers.contains_key(&node));
            if counts { peer.store.or_else(|| *configuration.voters.get(node)?) } else { None }
        })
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

fn has_names(vocabulary: &Vocabulary) -> bool {
    vocabulary.shapes.iter().any(|shape| !shape.names.is_empty())
}

/// Whether a peer's hello has a higher application version than the cluster.
fn has_declared_more(state: &State, node: NodeId) -> bool {
    let hello = state.contacts.get(node).and_then(|contact| contact.hello.as_ref());
    let profile = hello.and_then(|(_, hello)| hello.profile);
    profile.is_some_and(|profile| profile.application > state.configuration().application_version())
}

fn reaches_quorum(state: &State) -> bool {
    state.configuration().has_quorum(|node| {
        if node == state.node() {
            return Some(state.store());
        }
        state.leadership()?.peer(node).filter(|peer| peer.is_reachable(state))?.store
    })
}

/// Whether a peer takes part in transcoding. `None` until it has sent a hello.
fn transcodes(state: &State, node: NodeId) -> Option<bool> {
    let (_, hello) = state.contacts.get(node)?.hello.as_ref()?;
    Some(hello.has_vocabulary())
}

/// A member that is down may come back with any program, so it holds no command back. A new leader has yet to
/// learn who is down.
fn is_in_contact(state: &State, node: NodeId) -> bool {
    let Some(leadership) = state.leadership() else { return false };
    leadership.peer(node).is_some_and(|peer| leadership.is_new(state) || peer.is_reachable(state))
}

/// Marks a proposal of a program whose version is not committed, so that a member with an older program
/// ignores its unset fields.
#[cold]
pub(super) fn mark_as_newer(entry: Bytes) -> Bytes {
    let Some(command) = stamped::application_command(&entry) else { return entry };
    match marked(command) {
        Some(marked) => stamped::with_application_command(&entry, &marked),
        None => entry,
    }
}

#[cfg(feature = "typed")]
fn misfits(command: &[u8], shapes: &[Shape]) -> BTreeSet<Misfit> {
    quorate_transport::codec::SelfDescribing::misfits(command, shapes)
}

#[cfg(feature = "typed")]
fn marked(command: &[u8]) -> Option<Vec<u8>> {
    quorate_transport::codec::SelfDescribing::mark_as_newer(command)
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
