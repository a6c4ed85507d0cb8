//! Coordinates key listings.
//!
//! Each member is asked for its next keys. The union of the answers is complete up to the lowest position
//! that any of them reached. It may include deleted keys, so the caller reads each one.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::{NodeId, Time};
use quorate_storage::Key;
use quorate_storage::io::Urgency;

use super::{LISTS_MAX, Scans};
use crate::replication::context::Ctx;
use crate::types::error::{Error, Refusal};
use crate::types::level::Level;
use crate::types::message::{Body, Epoch, List, Listed};

/// A page of keys, and the start of the next one.
pub(crate) type Keys = (Vec<Bytes>, Option<Bytes>);

#[derive(Clone, Debug)]
pub(super) struct Listing {
    request: List,
    level: Level,
    epoch: Epoch,
    answers: BTreeMap<NodeId, Listed>,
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
    pub(crate) fn start(
        &mut self,
        cx: &mut Ctx,
        from: Key,
        limit: usize,
        level: Level,
        deadline: Time,
    ) -> u64 {
        // Answers to an earlier process incarnation must not match.
        let id = cx.rng.next_u64();
        if self.running.len() >= LISTS_MAX {
            self.finished.push((id, Err(Error::Refused(Refusal::Overloaded))));
            return id;
        }
        let request = List { id, from, limit: limit.clamp(1, KEYS_MAX) as u32 };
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
                listing.resends += 1;
                for member in cx.view.members.clone() {
                    if member.node == cx.config.node {
                        self.requested(cx, member.node, cx.epoch, listing.request.clone());
                    } else if listing.epoch != cx.epoch || !listing.answers.contains_key(&member.node) {
                        cx.send_now(member.node, Body::List(listing.request.clone()), Urgency::Normal);
                    }
                }
            }
            self.running.insert(id, listing);
        }
    }

    pub(crate) fn listed(&mut self, cx: &Ctx, from: NodeId, epoch: Epoch, listed: Listed) {
        let id = listed.id;
        if epoch != cx.epoch || !cx.view.is_member(from) {
            return;
        }
        let Some(listing) = self.running.get_mut(&id) else { return };
        if std::mem::replace(&mut listing.epoch, epoch) != epoch {
            listing.answers.clear();
        }
        listing.answers.insert(from, listed);
        if listing.answers.len() < needed(cx, listing.level) {
            return;
        }
        let end = listing.answers.values().filter_map(|answer| answer.next.clone()).min();
        let all: BTreeSet<&Bytes> = listing.answers.values().flat_map(|answer| &answer.keys).collect();
        let mut page: Vec<Bytes> =
            all.into_iter().take_while(|key| end.as_ref().is_none_or(|end| *key < end)).cloned().collect();
        let next = page.get(listing.request.limit as usize).cloned().or(end);
        page.truncate(listing.request.limit as usize);
        self.finished.push((id, Ok((page, next))));
        self.running.remove(&id);
    }
}

/// How many members must answer for each key to be seen on as many replicas as the level needs.
fn needed(cx: &Ctx, level: Level) -> usize {
    let members = cx.view.members.len();
    let replicas = members.min(cx.view.replicas.into());
    (members + level.needed_of(replicas).unwrap_or(replicas / 2 + 1)) - replicas
}

const KEYS_MAX: usize = 1000;
