//! Checks the sender of each message and dispatches its payload.

use quorate_core::{BootId, NodeId, StoreId};

use super::Node;
use crate::entry::Mark;
use crate::handshake::Incarnation;
use crate::io::Event;
use crate::message::{HandshakeId, Hello, Message, Payload, Position, Pull};
use crate::metadata::Restore;
use crate::role::Role;
use crate::sync_state::SyncState;

impl Node {
    pub(super) fn receive(&mut self, from: NodeId, message: Message) {
        let cx = &mut self.cx;
        if from == cx.config.node || !cx.config.members.contains(&from) {
            return cx.refuse(from, "the sender is not a peer in `Config::members`");
        }
        let Message { history, store, boot, epoch, payload } = message;
        if matches!(payload, Payload::OutdatedHello(id) if id == HandshakeId::of(cx.boot)) {
            self.handshakes.reject(from, boot);
        }
        if self.handshakes.is_rejected(from, boot) {
            return cx
                .refuse(from, "the sender runs a release before 0.1.5; upgrade all nodes to 0.1.5 first");
        }
        if history.get() != 0
            && history != cx.state.history
            && !self.election.join_instance(cx, history, epoch)
        {
            return self.refuse_other_instance(from);
        }
        self.observe(from, store, boot);
        if epoch < self.cx.state.epoch {
            return match self.cx.state.leader {
                Some(by) if self.cx.is_epoch_durable => self.cx.send(from, Payload::Claim { by }),
                // A candidate must hear of the epoch even if its leader is unknown.
                _ => self.answer(from, &payload),
            };
        }
        if epoch > self.cx.state.epoch {
            self.become_follower(epoch, None);
        }
        self.dispatch(from, boot, payload);
        self.handshakes.request(&mut self.cx, from);
    }

    fn refuse_other_instance(&mut self, from: NodeId) {
        // A node that loses its storage and bootstraps again starts a second log.
        if self.cx.is_leader() && self.cx.group.is_unfollowed {
            self.become_follower(self.cx.state.epoch, None);
            self.election.cancel_timeout();
            self.cx.event(Event::Unfollowed { by: from });
        }
        let reason =
            "the sender has a different log: it is of another group, or one was bootstrapped or rebuilt";
        self.cx.refuse(from, reason);
    }

    /// Notes the sender of a message.
    ///
    /// A node that returns with another store has forgotten everything. A late message from the lost store
    /// counts as it would have before: the new store holds what it vouches for by the time it counts. Replies
    /// to pulls are the exception: one could start a state transfer that the lost store cannot serve.
    fn observe(&mut self, node: NodeId, store: StoreId, boot: BootId) {
        let incarnation = self.handshakes.observe(node, store, boot);
        if incarnation != Incarnation::Same {
            self.transfers.forget(node);
        }
        if incarnation == Incarnation::Replaced {
            self.followers.remove(node);
            if self.cx.upstream() == Some(node) {
                self.puller.abandon_staging(&mut self.cx, node);
                self.puller.discard_open();
            }
            self.cx.event(Event::Replaced { node, store });
        }
    }

    fn dispatch(&mut self, from: NodeId, boot: BootId, payload: Payload) {
        let cx = &mut self.cx;
        match payload {
            Payload::Claim { by } => {
                self.learn_leader(by);
                if by == from {
                    self.election.postpone_timeout(&self.cx);
                    self.puller.reset_backoff();
                }
            }
            Payload::Handshake(_) | Payload::Probe { .. } => self.answer(from, &payload),
            Payload::Hello(id, hello) if id == HandshakeId::of(cx.boot) => self.on_hello(from, boot, hello),
            // These answer an earlier process incarnation of this node.
            Payload::Hello(..) | Payload::OutdatedHello(_) => {}
            Payload::Position { call, position } => {
                self.transfers.probe_answered(from, call);
                self.election.on_position(cx, from, call, position);
            }
            Payload::Pull(pull) => self.on_pull(from, boot, pull),
            Payload::Entries(batch) => {
                if self.accept_reply(from, batch.call, Some(batch.after)) {
                    self.puller.on_entries(&mut self.cx, &mut self.records, &mut self.restart, from, batch);
                }
            }
            Payload::NoMatch { call, first, base } => {
                if self.accept_reply(from, call, None) {
                    self.puller.on_no_match(&mut self.cx, &mut self.followers, from, first, base);
                }
            }
            Payload::Fetch { call, wanted } => {
                let logs_agree =
                    self.followers.contains(from) || cx.role == Role::Follower && self.puller.is_matched();
                if logs_agree && cx.may_serve(from) && cx.is_caught_up() {
                    self.transfers.on_fetch(cx, from, call, wanted, self.handshakes.has_answered(from, boot));
                }
            }
            Payload::Fetched(page) => {
                self.records.repairs.on_fetched(from, &page);
                self.puller.on_fetched(cx, &mut self.records, from, page);
            }
        }
    }

    /// Answers a handshake or a probe.
    fn answer(&mut self, to: NodeId, request: &Payload) {
        let cx = &mut self.cx;
        let reply = match *request {
            _ if !cx.is_epoch_durable => return,
            Payload::Handshake(id) => Payload::Hello(id, self.handshakes.hello(cx, to)),
            Payload::Probe { call } => {
                let witness = self.restart.witness(cx);
                let is_led = self.puller.is_led(cx);
                Payload::Position { call, position: Position { last: cx.log.last(), witness, is_led } }
            }
            _ => return,
        };
        cx.send(to, reply);
    }

    /// Whether a reply answers the open pull. On a follower, it also shows that the epoch has a leader.
    fn accept_reply(&mut self, from: NodeId, call: u64, after: Option<Mark>) -> bool {
        let is_accepted = self.puller.accept(&self.cx, from, call, after);
        if is_accepted && self.cx.role == Role::Follower {
            self.election.cancel_timeout();
        }
        is_accepted
    }

    fn on_pull(&mut self, from: NodeId, boot: BootId, pull: Pull) {
        self.check_own_entry(pull.after);
        let cx = &mut self.cx;
        // Entries of another log acknowledge nothing in this one.
        let matched = if cx.log.contains(pull.after) { pull.durable.min(pull.after.index) } else { 0 };
        if cx.is_leader() && matched > cx.log.base().index {
            self.handshakes.acknowledged(from, cx.log.mark_at(matched));
        }
        if std::mem::take(&mut cx.group.is_unfollowed) {
            cx.write_group();
        }
        self.followers.on_pull(cx, from, boot, pull, matched);
    }

    fn on_hello(&mut self, from: NodeId, boot: BootId, hello: Hello) {
        let Hello { last, acknowledged, leader, settings } = hello;
        if let Some(leader) = leader {
            self.learn_leader(leader);
        }
        self.check_acknowledged(acknowledged);
        let is_leader = self.cx.state.leader == Some(from);
        if let Some(field) =
            settings.mismatch(&self.cx.config).filter(|field| *field != "members" || is_leader)
        {
            self.cx.event(Event::Mismatch { node: from, field });
        }
        self.handshakes.complete(from, boot, last, settings);
        self.restart.peer_holds(last);
        self.check_own_entry(last);
    }

    /// Records the leader of the current epoch.
    fn learn_leader(&mut self, leader: NodeId) {
        let cx = &mut self.cx;
        if cx.state.leader.is_some() {
            return;
        }
        cx.state.leader = Some(leader);
        cx.write_epoch_state();
        cx.event(Event::Epoch { epoch: cx.state.epoch, leader });
        // A node stores its own epoch before it announces it.
        if cx.owns_epoch() && (cx.state.is_trusted || cx.group.restore.is_some()) {
            self.restored(Restore::Copy);
        }
    }

    /// A peer holds `mark`. A leader stores its entries before it sends them.
    fn check_own_entry(&mut self, mark: Mark) {
        let cx = &self.cx;
        let has_written = cx.is_leader() && !self.restart.is_inherited();
        let is_own = cx.owns_epoch() && mark.epoch.is_related(cx.state.epoch);
        if !has_written && is_own && cx.state.is_trusted && !cx.log.contains(mark) {
            self.restored(Restore::Copy);
        }
    }

    /// The leader says that this node has acknowledged `mark`.
    fn check_acknowledged(&mut self, mark: Mark) {
        if mark > self.cx.log.last().max(self.cx.state.floor) {
            self.restart.had_other_storage();
            if self.cx.state.is_trusted && self.cx.sync == SyncState::CaughtUp {
                self.restored(Restore::Copy);
            }
        }
    }
}
