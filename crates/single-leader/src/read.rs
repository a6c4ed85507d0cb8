//! Reads, at the leader and at its replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Time;
use quorate_storage::Key;
use quorate_storage::io::{ReadId, Work};

use super::entry::{Epoch, Mark};
use super::error::Error;
use super::format::is_intact;
use super::io::{CHECKSUMS, Freshness, RECORDS, Reply, RequestId};
use super::node::{Node, Purpose, Role};
use super::serve::Peer;
use super::standing::Standing;
use super::tentative::{Need, Sight};

/// Reads that are under way. A turn looks only at those for which something has changed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Queries {
    queries: BTreeMap<RequestId, Query>,
    deadlines: BTreeSet<(Time, RequestId)>,
    /// To be looked at once the node lacks nothing.
    due: BTreeSet<RequestId>,
    /// These wait for news of the leader, as late as this.
    for_news: BTreeSet<(Time, RequestId)>,
    /// These wait for the log to come so far, or to go on in another epoch than this.
    for_entries: BTreeSet<(u64, RequestId)>,
    epoch: Epoch,
    /// These have their values, and wait for so many replicas to have this entry.
    held: BTreeMap<usize, BTreeSet<(u64, RequestId)>>,
    /// These have their values, of what is durable with the write of this sequence.
    read: BTreeSet<(u64, RequestId)>,
}

#[derive(Clone, Debug)]
struct Query {
    keys: Vec<Bytes>,
    deadline: Time,
    after: Option<Mark>,
    /// What the leader had acknowledged by then must be seen.
    since: Option<Time>,
    /// Nothing may be shown that can still be lost.
    is_strict: bool,
    /// It was asked to lead, and does so already, unless somebody else does.
    is_promotion: bool,
    stage: Stage,
}

#[derive(Clone, Debug)]
enum Stage {
    /// The node is not fresh enough.
    Waiting,
    /// The records are being read.
    Reading(ReadId, Sight),
    /// What was read may still be lost, until the write of this sequence is durable.
    Read { values: Vec<Option<Bytes>>, sight: Sight, sequence: u64 },
}

impl Query {
    fn new(keys: Vec<Bytes>, Freshness { after, within }: Freshness, now: Time, deadline: Time) -> Self {
        let before = |staleness: Duration| {
            let staleness = u64::try_from(staleness.as_nanos()).unwrap_or(u64::MAX);
            Time::from_nanos(now.as_nanos().saturating_sub(staleness))
        };
        let (since, is_strict) = (within.map(before), within.is_some_and(|within| within.is_zero()));
        Self { keys, deadline, after, since, is_strict, is_promotion: false, stage: Stage::Waiting }
    }
}

impl Queries {
    /// The log may have lost its end: what was read before may be gone.
    pub(crate) fn begin_again(&mut self) {
        self.queries.values_mut().for_each(|query| query.stage = Stage::Waiting);
        self.due = self.queries.keys().copied().collect();
        self.held.clear();
        self.read.clear();
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Has those looked at that wait for no more than this.
    fn wake(&mut self, last: Mark, fresh: Option<Time>) {
        let is_new_epoch = std::mem::replace(&mut self.epoch, last.epoch) != last.epoch;
        while let Some((_, id)) =
            self.for_entries.first().filter(|(index, _)| is_new_epoch || *index <= last.index).copied()
        {
            self.for_entries.pop_first();
            self.due.insert(id);
        }
        while let Some((_, id)) = self.for_news.first().filter(|(since, _)| Some(*since) <= fresh).copied() {
            self.for_news.pop_first();
            self.due.insert(id);
        }
    }

    fn remove(&mut self, id: RequestId) -> Option<Query> {
        let query = self.queries.remove(&id)?;
        self.deadlines.remove(&(query.deadline, id));
        self.due.remove(&id);
        query.since.iter().for_each(|since| _ = self.for_news.remove(&(*since, id)));
        query.after.iter().for_each(|mark| _ = self.for_entries.remove(&(mark.index, id)));
        if let Stage::Read { sight, sequence, .. } = query.stage {
            self.read.remove(&(sequence, id));
            if let Some(Need { replicas, index }) = sight.need {
                self.held.entry(replicas).and_modify(|held| _ = held.remove(&(index, id)));
            }
        }
        Some(query)
    }

    /// Lets go of those that waited for so many replicas to have this entry.
    fn release(&mut self, replicas: usize, index: u64) {
        let Some(held) = self.held.get_mut(&replicas) else { return };
        let later = held.split_off(&(index + 1, RequestId(0)));
        let released = std::mem::replace(held, later);
        if held.is_empty() {
            self.held.remove(&replicas);
        }
        for (_, id) in released {
            if let Some(Query { stage: Stage::Read { sequence, .. }, .. }) = self.queries.get(&id) {
                self.read.insert((*sequence, id));
            }
        }
    }
}

impl Node {
    pub(crate) fn query(&mut self, id: RequestId, keys: Vec<Bytes>, freshness: Freshness, deadline: Time) {
        let limit = self.config.reads_max;
        if self.queries.queries.len() >= limit {
            return self.reply(id, Err(Error::Overloaded { limit }));
        }
        if keys.iter().any(|key| key.len() > Key::BYTES_MAX) {
            return self.reply(id, Err(Error::Invalid { field: "key", reason: "exceeds 4,096 bytes" }));
        }
        self.enlist(id, Query::new(keys, freshness, self.now, deadline));
    }

    /// Makes certain that this leader still is the one, as a linearizable read does.
    pub(crate) fn affirm(&mut self, id: RequestId, deadline: Time) {
        let query = Query::new(Vec::new(), Freshness::within(Duration::ZERO), self.now, deadline);
        self.enlist(id, Query { is_promotion: true, ..query });
    }

    fn enlist(&mut self, id: RequestId, query: Query) {
        self.queries.deadlines.insert((query.deadline, id));
        self.queries.queries.insert(id, query);
        self.queries.due.insert(id);
    }

    /// Begins the reads for which this node is fresh enough, and answers those that are complete.
    pub(crate) fn answer_queries(&mut self) {
        if self.is_full() {
            let (last, fresh) = (self.last(), self.fresh());
            self.queries.wake(last, fresh);
            for id in std::mem::take(&mut self.queries.due) {
                self.look(id, fresh);
            }
        }
        let levels: Vec<usize> = self.queries.held.keys().copied().collect();
        levels.into_iter().for_each(|needed| self.queries.release(needed, self.acknowledged(needed)));
        let is_leader = self.role == Role::Leader;
        let needed = self.config.acknowledge.replicas(self.config.others());
        let settled = if is_leader { self.acknowledged(needed) } else { u64::MAX };
        self.tentative.settled(settled);
        while let Some((_, id)) =
            self.queries.read.first().filter(|(sequence, _)| self.stage.is_durable(*sequence)).copied()
        {
            self.queries.read.pop_first();
            let Some(query) = self.queries.remove(id) else { continue };
            if query.is_promotion {
                let result = if is_leader { Ok(Reply::Leads(self.epoch)) } else { Err(Error::Outbid) };
                self.reply(id, result);
            } else if let Stage::Read { values, sight: Sight { at, sure, .. }, .. } = query.stage {
                let at = if at.index <= settled { at } else { sure };
                self.reply(id, Ok(Reply::Read { values, at }));
            }
        }
        if let Some(since) = self.wanted_news() {
            self.hurry(since);
        }
    }

    /// Up to when everything that the leader had acknowledged is here.
    fn fresh(&self) -> Option<Time> {
        if self.role == Role::Leader { self.confirmed() } else { self.pulling.fresh }
    }

    /// Begins a read, if this node is fresh enough.
    fn look(&mut self, id: RequestId, fresh: Option<Time>) {
        let Some(Query { after, since, stage: Stage::Waiting, .. }) = self.queries.queries.get(&id) else {
            return;
        };
        let later = after.filter(|mark| !self.log.contains(*mark));
        let since = since.filter(|since| Some(*since) > fresh);
        if let Some(mark) = later {
            // Where the log has gone on in a later epoch, an earlier one adds nothing. An entry of an earlier epoch in
            // its place says only that this log has an end that is to be taken back.
            if mark.epoch < self.last().epoch {
                return self.answer_query(id, Err(Error::Lost(mark)));
            }
            self.queries.for_entries.insert((mark.index, id));
        }
        if let Some(since) = since {
            self.queries.for_news.insert((since, id));
        }
        if later.is_none() && since.is_none() {
            self.begin(id);
        }
    }

    fn begin(&mut self, id: RequestId) {
        let Some(query) = self.queries.queries.get(&id) else { return };
        let both = |key: &Bytes| [RECORDS, CHECKSUMS].map(|keyspace| Key::new(keyspace, key.clone()));
        let keys = query.keys.iter().flat_map(both).collect();
        let sight = self.sight(&query.keys, query.after, query.is_strict);
        let read = self.read(Purpose::Query(id), |id| Work::Read { id, keys, bytes_max: usize::MAX });
        self.queries.queries.entry(id).and_modify(|query| query.stage = Stage::Reading(read, sight));
    }

    pub(crate) fn query_read(&mut self, id: RequestId, read: ReadId, mut values: Vec<Option<Bytes>>) {
        let sequence = self.stage.newest();
        let Some(query) = self.queries.queries.get_mut(&id) else { return };
        let Stage::Reading(expected, sight) = query.stage else { return };
        if expected != read {
            return;
        }
        // Records and checksums alternate.
        let pairs = query.keys.iter().zip(values.chunks_exact(2));
        let corrupt = pairs.filter(|(key, pair)| !is_intact(key, pair[0].as_ref(), pair[1].as_ref()));
        let corrupt: Vec<Bytes> = corrupt.map(|(key, _)| key.clone()).collect();
        if !corrupt.is_empty() {
            corrupt.into_iter().for_each(|key| self.corrupt(key));
            return self.answer_query(id, Err(Error::Corrupt));
        }
        let mut is_record = [true, false].into_iter().cycle();
        values.retain(|_| is_record.next() == Some(true));
        query.stage = Stage::Read { values, sight, sequence };
        match sight.need {
            Some(Need { replicas, index }) => {
                _ = self.queries.held.entry(replicas).or_default().insert((index, id));
            }
            None => _ = self.queries.read.insert((sequence, id)),
        }
    }

    fn answer_query(&mut self, id: RequestId, result: Result<Reply, Error>) {
        if self.queries.remove(id).is_some() {
            self.reply(id, result);
        }
    }

    pub(crate) fn expire_queries(&mut self) {
        while let Some((_, id)) = self.queries.deadlines.first().filter(|(at, _)| *at <= self.now).copied() {
            let promotion = self.queries.queries.get(&id).filter(|query| query.is_promotion);
            let error = match self.standing {
                _ if promotion.is_some() => self.doubt(promotion.and_then(|query| query.since)),
                Standing::Full if self.is_held(id) => Error::Unacknowledged,
                Standing::Full if self.is_full() => Error::Stale,
                _ if self.history.get() == 0 => Error::Unfounded,
                _ => Error::Filling,
            };
            self.answer_query(id, Err(error));
        }
    }

    /// Why it isn't certain that this node still leads.
    fn doubt(&self, since: Option<Time>) -> Error {
        if self.role != Role::Leader {
            return Error::Outbid;
        }
        let follows = |peer: &&Peer| peer.witness.is_some() && peer.confirmed >= since;
        let fenced = self.peers.values().filter(follows).count();
        Error::Unfenced { fenced, needed: self.config.acknowledge.fenced(self.config.others()) }
    }

    /// Whether a read has its values, and too few replicas have what they come from.
    fn is_held(&self, id: RequestId) -> bool {
        let stage = self.queries.queries.get(&id).map(|query| &query.stage);
        let Some(Stage::Read { sight: Sight { need: Some(need), .. }, .. }) = stage else { return false };
        self.acknowledged(need.replicas) < need.index
    }

    /// Somebody waits to hear how far the leader was then, or later, and no answer that is known will do.
    pub(crate) fn wanted_news(&self) -> Option<Time> {
        let (since, _) = self.queries.for_news.last()?;
        Some(*since).filter(|since| self.pulling.newest().is_none_or(|at| at < *since))
    }
}
