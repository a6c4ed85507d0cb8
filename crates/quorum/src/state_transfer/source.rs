//! The sending side of state transfer.
//!
//! A node pulls only the keyspaces that it knows. If it lacked one, it would report that it has caught up, and the
//! former replicas would delete that keyspace's records. The source therefore first checks the receiver's keyspaces,
//! with one digest request each, which all versions answer.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::internal::keys::after;
use quorate_storage::io::Urgency;
use quorate_storage::{Key, KeyspaceId, Scanned};

use crate::context::Ctx;
use crate::message::Reply;
use crate::peers::Peers;
use crate::record::{Record, Stored};
use crate::record_repair::RecordRepair;
use crate::{Answer, Ask, Body, Epoch, Message, Refusal, ScanId};

#[derive(Clone, Debug, Default)]
pub(crate) struct TransferSource {
    reading: BTreeMap<ScanId, Page>,
    checks: BTreeMap<NodeId, KeyspaceCheck>,
}

/// A requested page that is being read.
#[derive(Clone, Debug)]
struct Page {
    to: NodeId,
    epoch: Epoch,
    fill: u64,
    from: Key,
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
    pull: Option<Message>,
}

impl TransferSource {
    /// Handles a [`Body::Pull`].
    pub(crate) fn requested(&mut self, cx: &mut Ctx, peers: &mut Peers, to: NodeId, pull: Message) {
        let Body::Pull { fill, keyspace, from, bytes_max } = pull.body.clone() else { return };
        if !cx.accepts_epoch(to, pull.epoch) {
            return;
        }
        if cx.view.member(to).and(cx.roster.known(to)).is_none() {
            return cx.refuse(to, "state transfer to a non-member; add nodes with a joint view");
        }
        if !cx.config.keyspaces.contains_key(&keyspace) {
            return cx.refuse(to, MISMATCH);
        }
        // The receiver would take an incomplete copy for a complete one, unless it has accepted that loss.
        let is_usable = cx.standing.is_full || takes_incomplete(cx, peers, to);
        let may_serve = is_usable && cx.is_member() && !peers.must_keep(cx, to);
        if may_serve && self.check_keyspaces(cx, to, fill, pull) && self.reading.len() < PAGES_MAX {
            let from = Key::new(keyspace, from);
            let (id, sequence) = cx.outbox.scan(from.clone(), (bytes_max as usize).clamp(1, PAGE_BYTES_MAX));
            self.reading.insert(id, Page { to, epoch: cx.epoch, fill, from, sequence });
        }
    }

    pub(crate) fn scanned(&mut self, cx: &mut Ctx, repair: &mut RecordRepair, id: ScanId, scanned: Scanned) {
        let page = self.reading.remove(&id).filter(|page| page.epoch == cx.epoch);
        let Some(Page { to, fill, from: Key { keyspace, bytes: from }, sequence, .. }) = page else { return };
        let next = scanned.records.last().filter(|_| !scanned.ended).map(|(last, _)| after(last));
        let mut records = Vec::new();
        for (key, bytes) in scanned.records {
            let key = Key::new(keyspace, key);
            let owners = cx.owners(&key);
            let record = owners.has(to).then(|| Stored::decode((&key).into(), bytes).record);
            let Some(record) = record.filter(|record| !cx.is_void(record)) else { continue };
            if Record::check(&record).is_ok() {
                records.push((key.bytes, record));
                continue;
            }
            repair.report(cx, &key);
            // A joining node may skip the other copy's holder, so it waits for the repair. A wiped node cannot wait,
            // because the repair needs its answer; it skips no holder.
            if !owners.has_current(to) {
                return;
            }
        }
        // The scan sees writes that are not durable yet. After a crash, this node would reuse their dots.
        cx.send_when_durable(sequence, to, Body::Pulled { fill, keyspace, from, records, next });
    }

    /// Whether the check has passed. If not, it continues, and `pull` is handled again afterwards.
    fn check_keyspaces(&mut self, cx: &mut Ctx, peer: NodeId, fill: u64, pull: Message) -> bool {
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
        check.pull = (!has_passed).then_some(pull);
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
        } else if let Some(pull) = check.pull.take_if(|_| check.unconfirmed.is_empty()) {
            self.requested(cx, peers, peer, pull);
        }
    }
}

/// Whether a peer takes this node's records although it has not caught up.
pub(crate) fn takes_incomplete(cx: &Ctx, peers: &Peers, peer: NodeId) -> bool {
    cx.shares_loss(cx.config.node, peer) || peers.is_forsaken_by(peer)
}

fn ask_for_keyspace(cx: &mut Ctx, peer: NodeId, operation: u64, keyspace: KeyspaceId) {
    let Some(manner) = cx.manner_of(keyspace) else { return };
    let (call, key) = (cx.call(operation, keyspace.get()), Key::new(keyspace, Bytes::new()));
    cx.send(peer, Body::Request { call, key, manner, ask: Ask::Digest }, Urgency::Normal);
}

const MISMATCH: &str = "state transfer is blocked: the sender has different `Config::keyspaces`";
/// Requests in flight per check.
const WINDOW: usize = 64;
/// The maximum number of pages being read. Further pulls are dropped, and their senders repeat them.
const PAGES_MAX: usize = 16;
const PAGE_BYTES_MAX: usize = 512 << 10;
