//! The handshake with each process incarnation of a peer, which compares settings and log positions.

use std::collections::BTreeMap;

use quorate_core::{BootId, NodeId, StoreId, Time};

use super::context::Ctx;
use super::entry::Mark;
use super::message::{HandshakeId, Hello, Payload};
use super::settings::Settings;

/// What is known about each peer, across epochs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Handshakes {
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Clone, Debug, Default)]
struct Peer {
    /// The store and process incarnation of its last message.
    seen: Option<(StoreId, BootId)>,
    /// The incarnation that has answered the handshake.
    answered: Option<BootId>,
    ask_at: Time,
    /// The settings in its [`Hello`].
    settings: Option<Settings>,
    /// The incarnation whose answer has shown that its release is too old.
    rejected: Option<BootId>,
    /// Its newest entry when it answered the handshake.
    last: Mark,
    /// The last entry that it has acknowledged to this node as the leader of the current epoch.
    acknowledged: Mark,
}

/// How a message's sender differs from that of the node's previous message.
#[derive(PartialEq, Eq)]
pub(crate) enum Incarnation {
    Same,
    Restarted,
    /// It has another store.
    Replaced,
}

impl Handshakes {
    pub(crate) fn observe(&mut self, node: NodeId, store: StoreId, boot: BootId) -> Incarnation {
        match self.peers.entry(node).or_default().seen.replace((store, boot)) {
            Some((before, _)) if before != store => Incarnation::Replaced,
            Some((_, before)) if before != boot => Incarnation::Restarted,
            _ => Incarnation::Same,
        }
    }

    pub(crate) fn new_epoch(&mut self) {
        self.peers.values_mut().for_each(|peer| (peer.acknowledged, peer.ask_at) = (Mark::ZERO, Time::ZERO));
    }

    pub(crate) fn acknowledged(&mut self, by: NodeId, mark: Mark) {
        let peer = self.peers.entry(by).or_default();
        peer.acknowledged = peer.acknowledged.max(mark);
    }

    /// Sends the handshake to a peer, unless it has answered or was just asked.
    pub(crate) fn request(&mut self, cx: &mut Ctx, to: NodeId) {
        let peer = self.peers.entry(to).or_default();
        let is_known = peer.seen.is_some_and(|(_, boot)| peer.answered == Some(boot));
        if cx.is_epoch_durable && !is_known && cx.now >= peer.ask_at {
            peer.ask_at = cx.now + cx.config.idle;
            cx.send(to, Payload::Handshake(HandshakeId::of(cx.boot)));
        }
    }

    pub(crate) fn hello(&self, cx: &Ctx, to: NodeId) -> Hello {
        Hello {
            last: cx.log.last().max(cx.state.floor),
            acknowledged: self.peers.get(&to).map_or(Mark::ZERO, |peer| peer.acknowledged),
            leader: cx.state.leader,
            settings: Settings::of(&cx.config),
        }
    }

    pub(crate) fn complete(&mut self, from: NodeId, boot: BootId, last: Mark, settings: Settings) {
        let peer = self.peers.entry(from).or_default();
        peer.answered = Some(boot);
        peer.settings = Some(settings);
        peer.last = last;
    }

    pub(crate) fn has_answered(&self, node: NodeId, boot: BootId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.answered == Some(boot))
    }

    pub(crate) fn reject(&mut self, node: NodeId, boot: BootId) {
        self.peers.entry(node).or_default().rejected = Some(boot);
    }

    pub(crate) fn is_rejected(&self, node: NodeId, boot: BootId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.rejected == Some(boot))
    }

    /// How many peers have answered since this node started.
    pub(crate) fn completed(&self) -> usize {
        self.peers.values().filter(|peer| peer.answered.is_some()).count()
    }

    /// Stores the leader's settings. A stored mismatch stays until this node holds the writes made under it.
    ///
    /// `leader_last` is the last index that the leader has reported.
    pub(crate) fn adopt_settings(&self, cx: &mut Ctx, leader_last: u64) {
        let leader = cx.state.leader.and_then(|leader| self.peers.get(&leader));
        let leader = leader.filter(|peer| peer.answered == peer.seen.map(|(_, boot)| boot));
        let reported = leader.and_then(|peer| peer.settings.as_ref());
        if reported.map_or_else(|| cx.group.settings.are_of(&cx.config), |other| *other == cx.group.settings)
        {
            return;
        }
        let settings = reported.cloned().unwrap_or_else(|| Settings::of(&cx.config));
        let durable = cx.log.durable();
        let is_current = leader.is_some_and(|peer| peer.last <= cx.log.mark_at(durable))
            && !cx.is_resyncing()
            && (1..=durable).contains(&leader_last);
        if cx.is_leader() || is_current || settings.mismatch(&cx.config).is_some() {
            cx.group.settings = settings;
            cx.write_group();
        }
    }
}
