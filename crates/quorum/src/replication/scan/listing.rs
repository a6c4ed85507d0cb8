//! Coordinates key listings.
//!
//! Each member is asked for its next keys. The union of the answers is complete up to the lowest position
//! that any of them reached. It may include deleted keys, so the caller reads each one. That read
//! needs no message if the key's replicas have [agreed](Agreed) on its record.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::{NodeId, StoreId, Time};
use quorate_storage::Key;
use quorate_storage::io::Urgency;

use super::agreed::Agreed;
use super::{LISTS_MAX, Scans};
use crate::replication::context::Ctx;
use crate::types::error::{Error, Refusal};
use crate::types::keyspace::Manner;
use crate::types::level::Level;
use crate::types::message::{Body, Epoch, List, Listed};

/// A page of keys, and the start of the next one.
pub(crate) type Keys = (Vec<Candidate>, Option<Bytes>);

/// A key that may have a value, and its record if the replicas agree.
pub(crate) type Candidate = (Bytes, Option<Box<Agreed>>);

/// The page that a caller wants.
#[derive(Debug)]
pub(crate) struct Wanted {
    pub(crate) from: Key,
    pub(crate) limit: usize,
    /// The caller reads only the keys before this one.
    pub(crate) reads_end: Option<Bytes>,
    pub(crate) level: Level,
}

#[derive(Clone, Debug)]
pub(super) struct Listing {
    request: List,
    level: Level,
    epoch: Epoch,
    answers: BTreeMap<NodeId, (StoreId, Listed)>,
    resend_at: Time,
    resends: u32,
    deadline: Time,
}

impl Scans {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.running.values().map(|listing| listing.resend_at.min(listing.deadline)).min()
    }

    pub(crate) fn take_finished(&mut self) -> Vec<(u64, Result<Keys, Error>)> {
        std::mem::take(&mut self.finished)
    }

    /// Starts a listing. Its result appears in [`take_finished`](Self::take_finished) under the returned ID.
    pub(crate) fn start(&mut self, cx: &mut Ctx, wanted: Wanted, deadline: Time) -> u64 {
        let Wanted { from, limit, reads_end, level } = wanted;
        // Answers to an earlier process incarnation must not match.
        let id = cx.rng.next_u64();
        if self.running.len() >= LISTS_MAX {
            self.finished.push((id, Err(Error::Refused(Refusal::Overloaded))));
            return id;
        }
        let limit = limit.clamp(1, KEYS_MAX);
        let records = records_per_member(cx, &from, limit) as u32;
        let request = List { id, from, limit: limit as u32, records, records_end: reads_end };
        let deadline = deadline.min(cx.now + cx.config.operation_max);
        let epoch = cx.epoch;
        let answers = BTreeMap::new();
        self.running
            .insert(id, Listing { request, level, epoch, answers, resend_at: cx.now, resends: 0, deadline });
        id
    }

    pub(crate) fn wake(&mut self, cx: &mut Ctx) {
        for (id, mut listing) in std::mem::take(&mut self.running) {
            if listing.deadline <= cx.now {
                let error =
                    Error::Unanswered { answered: listing.answers.len(), needed: needed(cx, listing.level) };
                self.finished.push((id, Err(error)));
                continue;
            }
            if listing.resend_at <= cx.now {
                listing.resend_at =
                    cx.now + cx.config.resend_after.saturating_mul(1 << listing.resends.min(3));
                // The first answer may only be slow, and copies of its records would slow the link further.
                let records = if listing.resends == 0 { listing.request.records } else { 0 };
                listing.resends += 1;
                for member in cx.view.members.clone() {
                    if member.node == cx.config.node {
                        self.requested(cx, member.node, cx.epoch, listing.request.clone());
                    } else if listing.epoch != cx.epoch || !listing.answers.contains_key(&member.node) {
                        let request = List { records, ..listing.request.clone() };
                        cx.send_now(member.node, Body::List(request), Urgency::Normal);
                    }
                }
            }
            self.running.insert(id, listing);
        }
    }

    pub(crate) fn listed(
        &mut self,
        cx: &Ctx,
        from: NodeId,
        store: StoreId,
        epoch: Epoch,
        mut listed: Listed,
    ) {
        let id = listed.id;
        if epoch != cx.epoch || !cx.view.is_member(from) {
            return;
        }
        let Some(listing) = self.running.get_mut(&id) else { return };
        if std::mem::replace(&mut listing.epoch, epoch) != epoch {
            listing.answers.clear();
        }
        // As for any reply, only the member's registered store counts toward a level.
        if cx.roster.known(from).is_none_or(|(_, known)| known != store) {
            listed.records.clear();
        }
        listing.answers.entry(from).or_insert((store, listed));
        if listing.answers.len() < needed(cx, listing.level) {
            return;
        }
        let end = listing.answers.values().filter_map(|(_, answer)| answer.next.clone()).min();
        let all: BTreeSet<&Bytes> = listing.answers.values().flat_map(|(_, answer)| &answer.keys).collect();
        let mut page: Vec<Bytes> =
            all.into_iter().take_while(|key| end.as_ref().is_none_or(|end| *key < end)).cloned().collect();
        let next = page.get(listing.request.limit as usize).cloned().or(end);
        page.truncate(listing.request.limit as usize);
        let candidates = page.into_iter().map(|key| {
            let key = Key::new(listing.request.from.keyspace, key);
            let agreed = Agreed::among(cx, &listing.answers, &key);
            (key.bytes, agreed)
        });
        self.finished.push((id, Ok((candidates.collect(), next))));
        self.running.remove(&id);
    }
}

/// How many members must answer for each key to be seen on as many replicas as the level needs.
fn needed(cx: &Ctx, level: Level) -> usize {
    let members = cx.view.members.len();
    let replicas = members.min(cx.view.replicas.into());
    (members + level.needed_of(replicas).unwrap_or(replicas / 2 + 1)) - replicas
}

/// How many records each member sends: its share of the page's keys, and a margin for an uneven placement.
fn records_per_member(cx: &Ctx, from: &Key, limit: usize) -> usize {
    // A read of a consensus key is a round of Paxos.
    if cx.manner_of(from.keyspace) == Some(Manner::Consensus) {
        return 0;
    }
    let share = limit * usize::from(cx.view.replicas) / cx.view.members.len().max(1);
    limit.min(share + share / 4 + 8)
}

const KEYS_MAX: usize = 1000;
