//! Sends a former replica's recent records to the current replicas before it deletes them.
//!
//! A write at a weak level may be on this node alone. An old record is not sent, because its key may have been deleted
//! and the tombstone purged.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{NodeId, Time};

use crate::leaderless::record::Stored;
use crate::{Answer, Ask, Body, CallId, Key, Node, Refusal, Urgency};

/// The records of the last scanned page that a quorum has not confirmed, by request number.
#[derive(Clone, Debug, Default)]
pub(crate) struct Handover {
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
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn wake(&self) -> Option<Time> {
        (!self.records.is_empty()).then_some(self.resend_at)
    }
}

impl Node {
    pub(super) fn hand_over(&mut self, key: Key, stored: Stored) {
        let handover = &mut self.survey.handover;
        handover.records.insert(self.coordinator.number(), Offer { key, stored, confirmed: Vec::new() });
        (handover.resend_at, handover.resends) = (self.now, 0);
    }

    pub(super) fn send_handover(&mut self) {
        let handover = &mut self.survey.handover;
        let pause = self.config.resend_after.saturating_mul(2 << handover.resends.min(DOUBLINGS_MAX));
        (handover.resend_at, handover.resends) = (self.now + pause.min(PAUSE_MAX), handover.resends + 1);
        for (number, Offer { key, stored, confirmed }) in handover.records.clone() {
            let Some(manner) = self.manner_of(key.keyspace).filter(|_| self.is_recent(&key, &stored)) else {
                self.handed_over(number);
                continue;
            };
            let call = CallId { boot: self.boot, operation: number, attempt: 0 };
            let owners = self.view.owners(&*self.config.strategy, &key).current;
            for owner in owners.iter().filter(|owner| !confirmed.contains(&owner.node)) {
                let (key, ask) = (key.clone(), Ask::Write { record: stored.record.clone() });
                self.send(owner.node, Body::Request { call, key, manner, ask }, Urgency::Bulk);
            }
        }
    }

    pub(crate) fn handover_answered(&mut self, from: NodeId, number: u64, answer: &Answer) {
        let Some(offer) = self.survey.handover.records.get_mut(&number) else { return };
        match answer {
            Answer::Done if !offer.confirmed.contains(&from) => offer.confirmed.push(from),
            Answer::Refused(Refusal::OwnerBehind) => {
                return self.send(from, Body::View(self.view.clone()), Urgency::Normal);
            }
            Answer::Refused(Refusal::StaleRoster) => return self.send_roster(from),
            _ => return,
        }
        let owners = self.view.owners(&*self.config.strategy, &offer.key).current;
        if offer.confirmed.len() > owners.len() / 2 {
            self.handed_over(number);
        }
    }

    fn handed_over(&mut self, number: u64) {
        if let Some(Offer { key, .. }) = self.survey.handover.records.remove(&number) {
            self.remove_leftover(key);
            self.finish_page();
        }
    }
}

const DOUBLINGS_MAX: u32 = 5;
const PAUSE_MAX: Duration = Duration::from_secs(10);
