//! Checks that a node has all of this node's keyspaces before serving its state transfer.
//!
//! A node pulls only the keyspaces that it knows. Without this check it would report that it has caught up, and the
//! former replicas would delete the rest. The check is one digest request per keyspace, which all versions answer.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_core::NodeId;

use crate::{Answer, Ask, Body, CallId, Key, KeyspaceId, Message, Node, Refusal, Urgency};

pub(super) const MISMATCH: &str = "state transfer is blocked: the sender has different `Config::keyspaces`";

/// The check for one state transfer to one node.
#[derive(Clone, Debug)]
pub(super) struct Check {
    fill: u64,
    operation: u64,
    unconfirmed: BTreeSet<KeyspaceId>,
    /// The pull to serve when the check passes.
    pull: Option<Message>,
}

impl Node {
    /// Whether the check has passed. If not, it continues, and `pull` is handled again afterwards.
    pub(super) fn check_keyspaces(&mut self, peer: NodeId, fill: u64, pull: Message) -> bool {
        let known = self.scans.checks.remove(&peer).filter(|check| check.fill == fill);
        let mut check = known.unwrap_or_else(|| Check {
            fill,
            operation: self.coordinator.number(),
            unconfirmed: self.config.keyspaces.keys().copied().collect(),
            pull: None,
        });
        for keyspace in check.unconfirmed.iter().take(WINDOW) {
            self.ask_for_keyspace(peer, check.operation, *keyspace);
        }
        let has_passed = check.unconfirmed.is_empty();
        check.pull = (!has_passed).then_some(pull);
        self.scans.checks.retain(|node, _| self.view.member(*node).is_some());
        self.scans.checks.insert(peer, check);
        has_passed
    }

    fn ask_for_keyspace(&mut self, peer: NodeId, operation: u64, keyspace: KeyspaceId) {
        let Some(manner) = self.manner_of(keyspace) else { return };
        let call = CallId { boot: self.boot, operation, attempt: keyspace.get() };
        let key = Key::new(keyspace, Bytes::new());
        self.send(peer, Body::Request { call, key, manner, ask: Ask::Digest }, Urgency::Normal);
    }

    pub(crate) fn keyspace_answered(&mut self, peer: NodeId, call: CallId, answer: &Answer) {
        let check = self.scans.checks.get_mut(&peer);
        let Some(check) = check.filter(|check| check.operation == call.operation) else { return };
        match answer {
            Answer::Refused(Refusal::Keyspace | Refusal::Manner(_)) => return self.refuse(peer, MISMATCH),
            // A replica checks only the epoch before the keyspace.
            Answer::Refused(Refusal::StaleView | Refusal::OwnerBehind | Refusal::StaleRoster) => return,
            _ => {}
        }
        if !check.unconfirmed.remove(&KeyspaceId::new(call.attempt)) {
            return;
        }
        if let Some(next) = check.unconfirmed.iter().nth(WINDOW - 1).copied() {
            self.ask_for_keyspace(peer, call.operation, next);
        } else if let Some(pull) = check.pull.take_if(|_| check.unconfirmed.is_empty()) {
            self.message(peer, pull);
        }
    }
}

/// Requests in flight per check.
const WINDOW: usize = 64;
