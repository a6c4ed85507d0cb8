//! The sending side of state transfer.
//!
//! A node pulls only the keyspaces that it knows. If it lacked one, it would report that it has caught up,
//! and the former replicas would delete that keyspace's records. The source therefore first checks the
//! receiver's keyspaces, with one digest request each.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::internal::keys::after;
use quorate_storage::io::Urgency;
use quorate_storage::{Key, KeyspaceId, Scanned};

use super::targets::{TransferTargets, gains};
use crate::maintenance::record_repair::RecordRepair;
use crate::replication::context::{Ctx, PAGE_BYTES_MAX};
use crate::replication::peers::Peers;
use crate::types::error::Refusal;
use crate::types::io::ScanId;
use crate::types::message::exchange::{Exchange, Page, Pull, Scope};
use crate::types::message::{Answer, Ask, Body, Epoch, Reply};
use crate::types::record::{Record, Stored, copy_digest};

#[derive(Clone, Debug, Default)]
pub(crate) struct TransferSource {
    reading: BTreeMap<ScanId, Reading>,
    checks: BTreeMap<NodeId, KeyspaceCheck>,
    targets: TransferTargets,
}

/// A requested page that is being read.
#[derive(Clone, Debug)]
struct Reading {
    to: NodeId,
    epoch: Epoch,
    pull: Pull,
    /// The last batch that the scan sees.
    sequence: u64,
}

/// The check for one state transfer to one node.
#[derive(Clone, Debug)]
struct KeyspaceCheck {
    fill: u64,
    operation: u64,
    unconfirmed: BTreeSet<KeyspaceId>,
    /// The pull to serve when the check passes.
    pull: Option<(Epoch, Pull)>,
}

impl TransferSource {
    /// Forgets what depends on the placement of keys. The receivers repeat their pulls.
    pub(crate) fn view_changed(&mut self) {
        self.reading.clear();
        self.targets = TransferTargets::default();
    }

    pub(crate) fn written(&mut self, cx: &Ctx, key: &Key) {
        if cx.view.next.is_some() {
            self.targets.note(&cx.owners(key));
        }
    }

    /// Starts to read the page that a receiver pulls. A pull that cannot be served yet is dropped, and the
    /// receiver repeats it.
    pub(crate) fn requested(
        &mut self,
        cx: &mut Ctx,
        peers: &mut Peers,
        to: NodeId,
        epoch: Epoch,
        pull: Pull,
    ) {
        if !cx.accepts_epoch(to, epoch) {
            return;
        }
        if cx.view.member(to).and(cx.roster.known(to)).is_none() {
            return cx.refuse(to, "state transfer to a non-member; add nodes with `add_node`");
        }
        if !cx.config.keyspaces.contains_key(&pull.from.keyspace) {
            return cx.refuse(to, MISMATCH);
        }
        // The receiver would take an incomplete copy for a complete one, unless it has accepted that loss.
        let is_usable = cx.standing.is_caught_up || takes_incomplete(cx, peers, to);
        let may_serve = is_usable && cx.is_member() && !peers.must_keep(cx, to);
        if may_serve && self.check_keyspaces(cx, to, &pull) && self.reading.len() < PAGES_MAX {
            let (id, sequence) =
                cx.outbox.scan(pull.from.clone(), (pull.bytes_max as usize).clamp(1, PAGE_BYTES_MAX));
            self.reading.insert(id, Reading { to, epoch, pull, sequence });
        }
    }

    /// Sends the receiver its part of a page that the storage has returned.
    pub(crate) fn scanned(&mut self, cx: &mut Ctx, repair: &mut RecordRepair, id: ScanId, scanned: Scanned) {
        let reading = self.reading.remove(&id).filter(|reading| reading.epoch == cx.epoch);
        let Some(Reading { to, pull: Pull { fill, from, scope, .. }, sequence, .. }) = reading else {
            return;
        };
        let next = if scanned.ended { None } else { scanned.records.last().map(|(last, _)| after(last)) };
        let mut records = Vec::new();
        let mut digests = Vec::new();
        let mut damaged = Vec::new();
        for (key, bytes) in scanned.records {
            let key = Key::new(from.keyspace, key);
            let owners = cx.owners(&key);
            self.targets.note(&owners);
            let (is_wanted, holders) = match &scope {
                Scope::Range { is_change, holders } => (!is_change || gains(&owners, to), &holders[..]),
                Scope::Keys(keys) => (keys.binary_search(&key.bytes).is_ok(), &[][..]),
            };
            if !is_wanted || !owners.has(to) {
                continue;
            }
            // A record with a void timestamp is sent too. If all clocks were set back, it may have been
            // acknowledged together with the receiver's lost disk.
            let record = Stored::decode((&key).into(), bytes).record;
            match Record::check(&record) {
                Ok(manner) if owners.current.iter().any(|owner| holders.contains(&owner.node)) => {
                    digests.push((key.bytes, copy_digest(&record, manner)));
                }
                Ok(_) => records.push((key.bytes, record)),
                Err(_) => {
                    repair.report(cx, &key);
                    damaged.push(key.bytes);
                }
            }
        }
        self.targets.covered(&from, next.as_ref());
        let is_change = matches!(scope, Scope::Range { is_change: true, .. });
        // If an earlier pass has shown that the receiver gains no key here, the keyspace ends with this page.
        let next = if is_change && !self.targets.may_gain(to, from.keyspace) { None } else { next };
        // The scan sees writes that are not durable yet. After a crash, this node would reuse their dots.
        cx.send_when_durable(
            sequence,
            to,
            Exchange::Page(Page { fill, from, records, digests, damaged, next }),
        );
    }

    /// Whether the check has passed. If not, it continues, and `pull` is handled again afterwards.
    fn check_keyspaces(&mut self, cx: &mut Ctx, peer: NodeId, pull: &Pull) -> bool {
        let fill = pull.fill;
        let known = self.checks.remove(&peer).filter(|check| check.fill == fill);
        let mut check = known.unwrap_or_else(|| KeyspaceCheck {
            fill,
            operation: cx.outbox.next_number(),
            unconfirmed: cx.config.keyspaces.keys().copied().collect(),
            pull: None,
        });
        for keyspace in check.unconfirmed.iter().take(WINDOW) {
            ask_for_keyspace(cx, peer, check.operation, *keyspace);
        }
        let has_passed = check.unconfirmed.is_empty();
        check.pull = (!has_passed).then(|| (cx.epoch, pull.clone()));
        self.checks.retain(|node, _| cx.view.member(*node).is_some());
        self.checks.insert(peer, check);
        has_passed
    }

    /// Handles a reply to a keyspace check.
    pub(crate) fn answered(&mut self, cx: &mut Ctx, peers: &mut Peers, reply: Reply, answer: &Answer) {
        let Reply { from: peer, call, .. } = reply;
        let Some(check) = self.checks.get_mut(&peer).filter(|check| check.operation == call.operation) else {
            return;
        };
        match answer {
            Answer::Refused(Refusal::Keyspace | Refusal::Manner(_)) => return cx.refuse(peer, MISMATCH),
            // A replica checks only the epoch before the keyspace.
            Answer::Refused(Refusal::StaleView | Refusal::OwnerBehind | Refusal::StaleRoster) => return,
            _ => {}
        }
        if !check.unconfirmed.remove(&KeyspaceId::new(call.attempt)) {
            return;
        }
        if let Some(next) = check.unconfirmed.iter().nth(WINDOW - 1).copied() {
            ask_for_keyspace(cx, peer, call.operation, next);
        } else if let Some((epoch, pull)) = check.pull.take_if(|_| check.unconfirmed.is_empty()) {
            self.requested(cx, peers, peer, epoch, pull);
        }
    }
}

/// Whether a peer takes this node's records although it has not caught up.
pub(crate) fn takes_incomplete(cx: &Ctx, peers: &Peers, peer: NodeId) -> bool {
    cx.shares_loss(cx.config.node, peer) || peers.is_forsaken_by(peer)
}

fn ask_for_keyspace(cx: &mut Ctx, peer: NodeId, operation: u64, keyspace: KeyspaceId) {
    let Some(manner) = cx.manner_of(keyspace) else { return };
    let call = cx.call(operation, keyspace.get());
    let key = Key::new(keyspace, Bytes::new());
    cx.send(peer, Body::Request { call, key, manner, ask: Ask::Digest }, Urgency::Normal);
}

const MISMATCH: &str = "state transfer is blocked: the sender has different `Config::keyspaces`";
/// Requests in flight per check.
const WINDOW: usize = 64;
/// The maximum number of pages being read. Further pulls are dropped, and their senders repeat them.
const PAGES_MAX: usize = 16;
