//! Sends a former replica's recent records to the current replicas before it deletes them.
//!
//! A write at a weak level may be on this node alone. An old record is not sent, because its key may have
//! been deleted and the tombstone purged. Most records have reached the replicas long ago, so their digests
//! are offered first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::{NodeId, Time};
use quorate_storage::Key;
use quorate_storage::io::Urgency;

use crate::replication::context::Ctx;
use crate::types::error::Refusal;
use crate::types::keyspace::Manner;
use crate::types::message::exchange::Exchange;
use crate::types::message::{Answer, Ask, Reply};
use crate::types::record::{Record, Stored, digest};

/// The records of the last scanned page that a quorum has not confirmed, by request number.
#[derive(Clone, Debug, Default)]
pub(super) struct Handover {
    records: BTreeMap<u64, Leftover>,
    /// The number of this page's offers.
    number: u64,
    resend_at: Time,
    resends: u32,
}

#[derive(Clone, Debug)]
struct Leftover {
    key: Key,
    stored: Stored,
    confirmed: Vec<NodeId>,
}

impl Handover {
    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        (!self.is_empty()).then_some(self.resend_at)
    }

    pub(super) fn add(&mut self, cx: &mut Ctx, key: Key, stored: Stored) {
        // The boot ID keeps an answer to an earlier process incarnation from matching.
        let number = cx.outbox.next_number();
        self.number = number ^ cx.boot.get();
        self.records.insert(number, Leftover { key, stored, confirmed: Vec::new() });
        self.resend_at = cx.now;
        self.resends = 0;
    }

    /// Offers or sends the records that are still recent. Drops the others and returns their keys.
    pub(super) fn resend(&mut self, cx: &mut Ctx) -> Vec<Key> {
        // A change that removes dead replicas waits for this scan. The records stay for the scan at the end
        // of the change.
        let joins = cx.view.next.iter().flatten().any(|member| member.node == cx.config.node);
        if joins && self.resends >= RESENDS_IN_CHANGE {
            self.records.clear();
        }
        let pause = cx.config.resend_after.saturating_mul(2 << self.resends.min(DOUBLINGS_MAX));
        self.resend_at = cx.now + pause.min(PAUSE_MAX);
        self.resends += 1;
        let mut expired = Vec::new();
        let mut offers = BTreeMap::<NodeId, Vec<_>>::new();
        self.records.retain(|number, Leftover { key, stored, confirmed }| {
            let manner = match cx.manner_of(key.keyspace) {
                Some(manner) if is_recent(cx, key, stored) => manner,
                _ => {
                    expired.push(key.clone());
                    return false;
                }
            };
            // Joining replicas may have finished their state transfer. They need not confirm, because they
            // may be down.
            let owners = cx.owners(key);
            for node in owners.all().iter().map(|owner| owner.node).filter(|node| !confirmed.contains(node)) {
                if owners.has_current(node) {
                    offers.entry(node).or_default().push((key.clone(), digest(Some(&stored.record))));
                } else {
                    let ask = Ask::Write { record: stored.record.clone() };
                    cx.send_bulk_request(node, cx.call(*number, 0), key, manner, ask);
                }
            }
            true
        });
        for (node, digests) in offers {
            cx.send(node, Exchange::Offer { number: self.number, digests }, Urgency::Bulk);
        }
        expired
    }

    /// Sends a replica the offered records that it lacks. Returns the keys that a majority of their replicas
    /// now has.
    pub(super) fn offer_answered(
        &mut self,
        cx: &mut Ctx,
        from: NodeId,
        number: u64,
        lacking: Vec<Key>,
    ) -> Vec<Key> {
        if number != self.number {
            return Vec::new();
        }
        let lacking = BTreeSet::from_iter(lacking);
        let mut held = Vec::new();
        for (request, Leftover { key, stored, .. }) in &self.records {
            match cx.manner_of(key.keyspace) {
                Some(manner) if lacking.contains(key) => {
                    let ask = Ask::Write { record: stored.record.clone() };
                    cx.send_bulk_request(from, cx.call(*request, 0), key, manner, ask);
                }
                _ if cx.owners(key).has_current(from) => held.push(*request),
                _ => {}
            }
        }
        held.into_iter().filter_map(|request| self.confirm(cx, from, request)).collect()
    }

    /// Returns the key once a majority of its replicas has the record.
    pub(super) fn answered(&mut self, cx: &mut Ctx, reply: Reply, answer: &Answer) -> Option<Key> {
        match answer {
            // `Changed` means that the replica has merged all that it can of a copy that has missed two
            // compactions.
            Answer::Done | Answer::Refused(Refusal::Changed) => {
                return self.confirm(cx, reply.from, reply.call.operation);
            }
            Answer::Refused(refusal) if self.records.contains_key(&reply.call.operation) => {
                cx.update_replica(reply.from, *refusal);
                if *refusal == Refusal::Drift {
                    cx.refuse(
                        reply.from,
                        "a handover waits for a record from the replica's future; check the clocks",
                    );
                }
            }
            _ => {}
        }
        None
    }

    fn confirm(&mut self, cx: &Ctx, from: NodeId, request: u64) -> Option<Key> {
        let Leftover { key, confirmed, .. } = self.records.get_mut(&request)?;
        if !confirmed.contains(&from) {
            confirmed.push(from);
        }
        let current = cx.owners(key).current;
        let holders = current.iter().filter(|owner| confirmed.contains(&owner.node)).count();
        if holders <= current.len() / 2 {
            return None;
        }
        self.records.remove(&request).map(|leftover| leftover.key)
    }
}

/// Whether a record may be the only copy of a write, and is too new for its key's tombstone to have been
/// purged.
///
/// Register and consensus writes count only once a quorum holds them.
pub(super) fn is_recent(cx: &Ctx, key: &Key, stored: &Stored) -> bool {
    let margin = cx.config.operation_max + cx.config.drift_max + Duration::from_secs(1);
    let window = (cx.config.tombstones_after / 2).saturating_sub(margin);
    let manner = Record::check(&stored.record).ok();
    matches!(manner, Some(Manner::Causal | Manner::LastWriter))
        && !cx.is_void(&stored.record)
        && manner == cx.manner_of(key.keyspace)
        && cx.age(stored.written).is_some_and(|age| age < window)
}

const RESENDS_IN_CHANGE: u32 = 2;
const DOUBLINGS_MAX: u32 = 5;
const PAUSE_MAX: Duration = Duration::from_secs(10);
