//! Sends a former replica's recent records to the current replicas before it deletes them.
//!
//! A write at a weak level may be on this node alone. An old record is not sent, because its key may have been deleted
//! and the tombstone purged.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{NodeId, Time};
use quorate_storage::Key;

use crate::context::Ctx;
use crate::message::Reply;
use crate::record::{Record, Stored};
use crate::{Answer, Ask, Manner};

/// The records of the last scanned page that a quorum has not confirmed, by request number.
#[derive(Clone, Debug, Default)]
pub(super) struct Handover {
    records: BTreeMap<u64, Offer>,
    resend_at: Time,
    resends: u32,
}

#[derive(Clone, Debug)]
struct Offer {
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
        self.records.insert(cx.outbox.next_number(), Offer { key, stored, confirmed: Vec::new() });
        (self.resend_at, self.resends) = (cx.now, 0);
    }

    /// Sends the records that are still recent. Drops the others and returns their keys.
    pub(super) fn resend(&mut self, cx: &mut Ctx) -> Vec<Key> {
        // A change that removes dead replicas waits for this scan. The records stay for the scan at the end of the change.
        let joins = cx.view.next.iter().flatten().any(|member| member.node == cx.config.node);
        if joins && self.resends >= RESENDS_IN_CHANGE {
            self.records.clear();
        }
        let pause = cx.config.resend_after.saturating_mul(2 << self.resends.min(DOUBLINGS_MAX));
        (self.resend_at, self.resends) = (cx.now + pause.min(PAUSE_MAX), self.resends + 1);
        let mut expired = Vec::new();
        self.records.retain(|number, Offer { key, stored, confirmed }| {
            let Some(manner) = cx.manner_of(key.keyspace).filter(|_| is_recent(cx, key, stored)) else {
                expired.push(key.clone());
                return false;
            };
            // Joining replicas may have finished their state transfer. They need not confirm, because they may be down.
            for owner in cx.owners(key).all().iter().filter(|owner| !confirmed.contains(&owner.node)) {
                let ask = Ask::Write { record: stored.record.clone() };
                cx.send_bulk_request(owner.node, cx.call(*number, 0), key, manner, ask);
            }
            true
        });
        expired
    }

    /// Returns the key once a majority of its replicas has the record.
    pub(super) fn answered(&mut self, cx: &mut Ctx, reply: Reply, answer: &Answer) -> Option<Key> {
        let (from, number) = (reply.from, reply.call.operation);
        let offer = self.records.get_mut(&number)?;
        if let Answer::Refused(refusal) = answer {
            cx.update_replica(from, *refusal);
        } else if *answer == Answer::Done && !offer.confirmed.contains(&from) {
            offer.confirmed.push(from);
            let current = cx.owners(&offer.key).current;
            if current.iter().filter(|owner| offer.confirmed.contains(&owner.node)).count()
                > current.len() / 2
            {
                return self.records.remove(&number).map(|offer| offer.key);
            }
        }
        None
    }
}

/// Whether a record may be the only copy of a write, and is too new for its key's tombstone to have been purged.
///
/// Register and consensus writes count only once a quorum holds them.
pub(super) fn is_recent(cx: &Ctx, key: &Key, stored: &Stored) -> bool {
    let margin = cx.config.operation_max + cx.config.drift_max + Duration::from_secs(1);
    let window = (cx.config.tombstones_after / 2).saturating_sub(margin);
    let manner = Record::check(&stored.record).ok().filter(|_| !cx.is_void(&stored.record));
    matches!(manner, Some(Manner::Causal | Manner::LastWriter))
        && manner == cx.manner_of(key.keyspace)
        && cx.age(stored.written).is_some_and(|age| age < window)
}

const RESENDS_IN_CHANGE: u32 = 2;
const DOUBLINGS_MAX: u32 = 5;
const PAUSE_MAX: Duration = Duration::from_secs(10);
