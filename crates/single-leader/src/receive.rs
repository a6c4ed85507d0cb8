//! Checks the header of each message and dispatches its body.

use quorate_core::{BootId, NodeId};
use quorate_storage::io::Urgency;

use super::io::Event;
use super::message::{Body, Message};
use super::node::{Node, Role};
use super::transfer::Page;

impl Node {
    pub(crate) fn message(&mut self, from: NodeId, message: Message) {
        let Message { history, store, boot, epoch, body } = message;
        if from == self.config.node || !self.config.members.contains(&from) {
            return self.refuse(from, "the sender is not a peer in `Config::members`");
        }
        if history.get() != 0 && history != self.history {
            if self.history.get() != 0 && !self.may_join_rebuild(history, epoch) {
                return self.stranger(from);
            }
            self.restart.has_joined_rebuild = self.history.get() != 0;
            self.history = history;
            self.write_reign();
        }
        self.recognise(from, store, boot);
        if epoch < self.epoch {
            let answer = match (self.leader, &body) {
                (Some(by), _) => Body::Claim { by },
                // A candidate must hear of the epoch even if its leader is unknown.
                (None, Body::Canvass { call }) => self.standpoint(from, *call),
                _ => return,
            };
            if self.speaks {
                self.send(from, answer, Urgency::Normal);
            }
            return;
        }
        if epoch > self.epoch {
            self.reign(epoch, None);
        }
        self.dispatch(from, boot, body);
        self.greet(from);
    }

    /// Refuses a node of another cluster instance.
    fn stranger(&mut self, from: NodeId) {
        // A node that loses its storage and bootstraps again starts a second log.
        if self.role == Role::Leader && self.group.is_unfollowed {
            self.reign(self.epoch, None);
            self.offer_at = None;
            self.event(Event::Unfollowed { by: from });
        }
        self.refuse(
            from,
            "the sender has a different log: it is of another group, or one was bootstrapped or rebuilt",
        );
    }

    fn dispatch(&mut self, from: NodeId, boot: BootId, body: Body) {
        match body {
            Body::Claim { by } => {
                self.learn_leader(by);
                if by == from {
                    // It is about to lead.
                    let later = self.now + self.silence();
                    self.offer_at = self.offer_at.map(|at| at.max(later));
                    self.pulling.reset_backoff();
                }
            }
            Body::Canvass { call } if self.speaks => {
                self.send(from, self.standpoint(from, call), Urgency::Normal)
            }
            Body::Canvass { .. } => {}
            Body::Canvassed { call, last, witness, .. } if call == self.handshake_call() => {
                self.greeted(from, boot, last.max(witness.unwrap_or(last)), None);
            }
            Body::Canvassed { call, last, witness, is_led } => {
                self.advance_page(from, call, Page::InFlight, Page::Settled);
                self.canvassed(from, call, (last, witness), is_led);
            }
            Body::Pull { call, after, durable, is_full, witness, hold, heard } => {
                self.check_own_entry(after);
                self.pulled(from, boot, (call, heard), (after, durable), (is_full, witness), hold);
            }
            Body::Entries { call, after, entries, last, offset, age } => {
                self.entries(from, call, after, entries, (last, offset, age));
            }
            Body::Off { call, first, base } => self.off(from, call, first, base),
            Body::Fetch { call, wanted } => self.fetch_requested(from, call, wanted),
            Body::Fetched { call, records, .. } if call == self.handshake_call() => {
                self.hello(from, boot, records)
            }
            Body::Fetched { call, through, records, next } => {
                self.repairs.fetched(call, through, &records);
                self.fetched(from, call, through, records, next);
            }
        }
    }
}
