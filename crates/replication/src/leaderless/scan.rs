//! Lists the keys of a keyspace in order, for scans.
//!
//! Every member is asked for its next keys. The union of the answers is complete up to the lowest position that any of
//! them reached. It may include deleted keys, so the caller reads each one.

#![cfg_attr(not(feature = "driver"), expect(dead_code, reason = "only `Store` starts a listing"))]

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::{NodeId, Time};

use crate::key::after;
use crate::leaderless::peers::message::{Extension, List, Listed};
use crate::leaderless::record::{Record, Stored};
use crate::storage::checksum::Location;
use crate::{Body, Epoch, Error, Key, Level, Node, Output, Refusal, ScanId, Scanned, Urgency};

/// A page of keys, and the start of the next one.
pub(crate) type Keys = (Vec<Bytes>, Option<Bytes>);

#[derive(Clone, Debug, Default)]
pub(crate) struct Lists {
    /// Listings that this node coordinates.
    running: BTreeMap<u64, Listing>,
    /// Scans of the local storage, and who asked in which epoch.
    serving: BTreeMap<ScanId, (NodeId, Epoch, List)>,
    pub(crate) finished: Vec<(u64, Result<Keys, Error>)>,
}

#[derive(Clone, Debug)]
struct Listing {
    request: List,
    level: Level,
    epoch: Epoch,
    answers: BTreeMap<NodeId, Listed>,
    resend_at: Time,
    resends: u32,
    deadline: Time,
}

impl Lists {
    pub(crate) fn wake(&self) -> Option<Time> {
        self.running.values().map(|listing| listing.resend_at.min(listing.deadline)).min()
    }

    pub(crate) fn is_serving(&self, scan: ScanId) -> bool {
        self.serving.contains_key(&scan)
    }
}

impl Node {
    /// Starts a listing. Its result appears in [`Lists::finished`] under the returned ID.
    pub(crate) fn list(&mut self, from: Key, limit: usize, level: Level, deadline: Time) -> u64 {
        // Answers to an earlier process incarnation must not match.
        let id = self.rng.next_u64();
        if self.lists.running.len() >= LISTS_MAX {
            self.lists.finished.push((id, Err(Error::Refused(Refusal::Overloaded))));
            return id;
        }
        let request = List { id, from, limit: limit.clamp(1, KEYS_MAX) as u32 };
        let deadline = deadline.min(self.now + self.config.operation_max);
        let (epoch, answers) = (self.epoch, BTreeMap::new());
        self.lists.running.insert(
            id,
            Listing { request, level, epoch, answers, resend_at: self.now, resends: 0, deadline },
        );
        id
    }

    pub(crate) fn wake_lists(&mut self) {
        for (id, mut listing) in std::mem::take(&mut self.lists.running) {
            if listing.deadline <= self.now {
                let error =
                    Error::Unanswered { answered: listing.answers.len(), needed: self.needed(listing.level) };
                self.lists.finished.push((id, Err(error)));
                continue;
            }
            if listing.resend_at <= self.now {
                listing.resend_at =
                    self.now + self.config.resend_after.saturating_mul(1 << listing.resends.min(3));
                listing.resends += 1;
                for member in self.view.members.clone() {
                    if member.node == self.config.node {
                        self.list_requested(member.node, self.epoch, listing.request.clone());
                    } else if listing.epoch != self.epoch || !listing.answers.contains_key(&member.node) {
                        self.send_extension(
                            member.node,
                            &Extension::List(listing.request.clone()),
                            Urgency::Normal,
                        );
                    }
                }
            }
            self.lists.running.insert(id, listing);
        }
    }

    /// How many members must answer for each key to be seen on as many replicas as the level needs.
    fn needed(&self, level: Level) -> usize {
        let members = self.view.members.len();
        let replicas = members.min(self.view.replicas.into());
        (members + level.needed_of(replicas).unwrap_or(replicas / 2 + 1)) - replicas
    }

    pub(crate) fn list_requested(&mut self, from: NodeId, epoch: Epoch, list: List) {
        if epoch != self.epoch {
            if self.refuse_epoch(from, epoch) == Refusal::OwnerBehind {
                self.send(from, Body::View(self.view.clone()), Urgency::Normal);
            }
        } else if self.standing.is_full
            && self.config.keyspaces.contains_key(&list.from.keyspace)
            && self.lists.serving.len() < LISTS_MAX
        {
            let id = self.scans.number();
            self.outbox.seal();
            let Key { keyspace, bytes } = list.from.clone();
            let bytes_max = (list.limit as usize).saturating_mul(1024).min(SCAN_BYTES_MAX);
            self.outbox.push(Output::Scan { id, keyspace, from: bytes, bytes_max });
            self.lists.serving.insert(id, (from, epoch, list));
        }
    }

    pub(crate) fn list_scanned(&mut self, id: ScanId, scanned: Scanned) {
        let Some((to, _, list)) = self.lists.serving.remove(&id).filter(|(_, epoch, _)| *epoch == self.epoch)
        else {
            return;
        };
        let mut next = scanned.records.last().filter(|_| !scanned.ended).map(|(key, _)| after(key));
        let is_deleted = |key: &Bytes, record: Bytes| {
            let stored = Stored::decode(Location::record(list.from.keyspace, key), record);
            Record::decode(&stored.record).is_ok_and(|record| record.tombstone().is_some())
        };
        let mut keys = scanned
            .records
            .into_iter()
            .filter_map(|(key, record)| (!is_deleted(&key, record)).then_some(key));
        let page = keys.by_ref().take(list.limit as usize).collect();
        next = keys.next().or(next);
        let listed = Listed { id: list.id, keys: page, next };
        if to == self.config.node {
            self.listed(to, self.epoch, listed);
        } else {
            self.send_extension(to, &Extension::Listed(listed), Urgency::Normal);
        }
    }

    pub(crate) fn listed(&mut self, from: NodeId, epoch: Epoch, listed: Listed) {
        let id = listed.id;
        let Some(needed) = self.lists.running.get(&id).map(|listing| self.needed(listing.level)) else {
            return;
        };
        let is_current = epoch == self.epoch && self.view.is_member(from);
        let Some(listing) = self.lists.running.get_mut(&id).filter(|_| is_current) else { return };
        if std::mem::replace(&mut listing.epoch, epoch) != epoch {
            listing.answers.clear();
        }
        listing.answers.insert(from, listed);
        if listing.answers.len() < needed {
            return;
        }
        let end = listing.answers.values().filter_map(|answer| answer.next.clone()).min();
        let all: BTreeSet<&Bytes> = listing.answers.values().flat_map(|answer| &answer.keys).collect();
        let mut page: Vec<Bytes> =
            all.into_iter().take_while(|key| end.as_ref().is_none_or(|end| *key < end)).cloned().collect();
        let next = page.get(listing.request.limit as usize).cloned().or(end);
        page.truncate(listing.request.limit as usize);
        self.lists.finished.push((id, Ok((page, next))));
        self.lists.running.remove(&id);
    }
}

/// The maximum number of listings that a node coordinates, and that it serves.
const LISTS_MAX: usize = 256;
const KEYS_MAX: usize = 1000;
const SCAN_BYTES_MAX: usize = 256 << 10;
