//! Reads, on the leader and on followers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Time;
use quorate_storage::Key;
use quorate_storage::io::ReadId;

use super::context::Ctx;
use super::entry::{Change, Epoch, Mark};
use super::error::Error;
use super::followers::Followers;
use super::format::{is_intact, read_with_checksums};
use super::io::{Freshness, Reply, RequestId};
use super::moment::Moment;
use super::outbox::Purpose;
use super::repair::Repairs;
use super::sync_state::SyncState;
use super::tentative::{Need, Tentative, Visibility};

/// Reads in flight. A turn visits only those whose condition has changed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reads {
    queries: BTreeMap<RequestId, Query>,
    deadlines: BTreeSet<(Time, RequestId)>,
    /// Reads to check once the node has caught up.
    due: BTreeSet<RequestId>,
    /// Reads that wait for the node to be healthy.
    for_health: BTreeSet<RequestId>,
    /// Reads that wait for the leader's position at or after a time.
    for_leader: BTreeSet<(Moment, RequestId)>,
    /// Reads that wait for the log to reach an index, or to continue in a later epoch than `epoch`.
    for_entries: BTreeSet<(u64, RequestId)>,
    epoch: Epoch,
    /// Reads that have their values and wait for a number of followers to hold an index.
    for_followers: BTreeMap<usize, BTreeSet<(u64, RequestId)>>,
    /// Reads that have their values and wait for a storage batch to be durable.
    for_sync: BTreeSet<(u64, RequestId)>,
    tentative: Tentative,
}

#[derive(Clone, Debug)]
struct Query {
    keys: Vec<Bytes>,
    deadline: Time,
    after: Option<Mark>,
    /// The read must include the writes acknowledged before this time.
    since: Option<Moment>,
    /// Whether the read has no staleness bound, and so needs a healthy node.
    needs_health: bool,
    /// Whether the read must return nothing that can still be lost.
    is_strict: bool,
    /// A promotion of the current leader, which only confirms its leadership.
    is_promotion: bool,
    stage: Stage,
}

#[derive(Clone, Debug)]
enum Stage {
    /// The node is not fresh enough.
    Waiting,
    Reading(ReadId, Visibility),
    /// The values can be lost until the batch with this sequence number is durable.
    Read {
        values: Vec<Option<Bytes>>,
        visibility: Visibility,
        sequence: u64,
    },
}

impl Query {
    fn new(keys: Vec<Bytes>, Freshness { after, within }: Freshness, now: Moment, deadline: Time) -> Self {
        let before = |staleness| now.checked_sub(staleness).unwrap_or_default();
        let since = within.filter(|within| *within != Duration::MAX).map(before);
        let needs_health = within.is_none();
        let is_strict = within.is_some_and(|within| within.is_zero());
        Self {
            keys,
            deadline,
            after,
            since,
            needs_health,
            is_strict,
            is_promotion: false,
            stage: Stage::Waiting,
        }
    }

    fn timeout_error(&self, cx: &Ctx, followers: &Followers) -> Error {
        let is_unacknowledged = matches!(
            self.stage,
            Stage::Read { visibility: Visibility { need: Some(need), .. }, .. }
                if followers.acknowledged(cx, need.replicas) < need.index
        );
        match cx.sync {
            _ if self.is_promotion && !cx.is_leader() => Error::Outbid,
            _ if self.is_promotion => {
                let needed = cx.config.acknowledge.fenced(cx.config.others());
                Error::Unfenced { fenced: followers.fenced(self.since), needed }
            }
            SyncState::CaughtUp if is_unacknowledged => Error::Unacknowledged,
            SyncState::CaughtUp if !cx.is_resyncing() => Error::Stale,
            _ if !cx.has_log() => Error::Unfounded,
            _ => Error::Filling,
        }
    }
}

impl Reads {
    pub(crate) fn new(last: Mark) -> Self {
        Self { tentative: Tentative::inherit(last), ..Self::default() }
    }

    pub(crate) fn became_leader(&mut self, last: Mark) {
        self.restart();
        self.tentative = Tentative::inherit(last);
    }

    /// Hides the changes at `index` until this many followers hold them.
    pub(crate) fn hold_back(&mut self, changes: &[Change], replicas: usize, index: u64) {
        self.tentative.changed(changes, replicas, index);
    }

    /// Starts all reads over, because their values may be rolled back.
    pub(crate) fn restart(&mut self) {
        self.queries.values_mut().for_each(|query| query.stage = Stage::Waiting);
        self.due = self.queries.keys().copied().collect();
        self.for_health
            .extend(self.queries.iter().filter(|(_, query)| query.needs_health).map(|(id, _)| *id));
        self.for_leader.extend(self.queries.iter().filter_map(|(id, query)| Some((query.since?, *id))));
        self.for_followers.clear();
        self.for_sync.clear();
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    pub(crate) fn awaits_health(&self) -> bool {
        !self.for_health.is_empty()
    }

    /// Marks as due the reads that wait for the node to be healthy, which it is now.
    pub(crate) fn note_health(&mut self) {
        self.due.extend(std::mem::take(&mut self.for_health));
    }

    /// Marks as due the reads that this log position or freshness satisfies.
    fn wake(&mut self, last: Mark, fresh: Option<Moment>) {
        let is_new_epoch = std::mem::replace(&mut self.epoch, last.epoch) != last.epoch;
        while let Some((_, id)) =
            self.for_entries.first().filter(|(index, _)| is_new_epoch || *index <= last.index).copied()
        {
            self.for_entries.pop_first();
            self.due.insert(id);
        }
        while let Some((_, id)) = self.for_leader.first().filter(|(since, _)| Some(*since) <= fresh).copied()
        {
            self.for_leader.pop_first();
            self.due.insert(id);
        }
    }

    fn remove(&mut self, id: RequestId) -> Option<Query> {
        let query = self.queries.remove(&id)?;
        self.deadlines.remove(&(query.deadline, id));
        self.due.remove(&id);
        self.for_health.remove(&id);
        query.since.iter().for_each(|since| _ = self.for_leader.remove(&(*since, id)));
        query.after.iter().for_each(|mark| _ = self.for_entries.remove(&(mark.index, id)));
        if let Stage::Read { visibility, sequence, .. } = query.stage {
            self.for_sync.remove(&(sequence, id));
            if let Some(Need { replicas, index }) = visibility.need {
                self.for_followers.entry(replicas).and_modify(|held| _ = held.remove(&(index, id)));
            }
        }
        Some(query)
    }

    /// Releases the reads that waited for this many followers to hold `index`.
    fn release(&mut self, replicas: usize, index: u64) {
        let Some(held) = self.for_followers.get_mut(&replicas) else { return };
        let later = held.split_off(&(index + 1, RequestId(0)));
        let released = std::mem::replace(held, later);
        if held.is_empty() {
            self.for_followers.remove(&replicas);
        }
        for (_, id) in released {
            if let Some(Query { stage: Stage::Read { sequence, .. }, .. }) = self.queries.get(&id) {
                self.for_sync.insert((*sequence, id));
            }
        }
    }

    pub(crate) fn submit(
        &mut self,
        cx: &mut Ctx,
        id: RequestId,
        keys: Vec<Bytes>,
        freshness: Freshness,
        deadline: Time,
    ) {
        let limit = cx.config.reads_max;
        if self.queries.len() >= limit {
            return cx.reply(id, Err(Error::Overloaded { limit }));
        }
        if keys.iter().any(|key| key.len() > Key::BYTES_MAX) {
            return cx.reply(id, Err(Error::Invalid { field: "key", reason: "exceeds 4,096 bytes" }));
        }
        self.insert(id, Query::new(keys, freshness, cx.moment(), deadline));
    }

    /// Answers a promotion of the current leader with a linearizable read of no keys.
    pub(crate) fn confirm_leadership(&mut self, cx: &Ctx, id: RequestId, deadline: Time) {
        let query = Query::new(Vec::new(), Freshness::within(Duration::ZERO), cx.moment(), deadline);
        self.insert(id, Query { is_promotion: true, ..query });
    }

    fn insert(&mut self, id: RequestId, query: Query) {
        self.deadlines.insert((query.deadline, id));
        // Also while the node catches up: only the pulls that a read waits for are confirmed without a clock.
        self.for_leader.extend(query.since.map(|since| (since, id)));
        self.for_health.extend(query.needs_health.then_some(id));
        self.queries.insert(id, query);
        self.due.insert(id);
    }

    /// The latest time for which a read needs the leader's position.
    pub(crate) fn awaited(&self) -> Option<Moment> {
        self.for_leader.last().map(|(since, _)| *since)
    }

    /// Starts the reads for which this node is fresh enough, and answers those that are complete.
    ///
    /// A follower holds all writes that were acknowledged before `pulled`.
    pub(crate) fn advance(&mut self, cx: &mut Ctx, followers: &Followers, pulled: Option<Moment>) {
        if cx.is_caught_up() {
            let fresh = if cx.is_leader() { followers.confirmed(cx) } else { pulled };
            self.wake(cx.log.last(), fresh);
            std::mem::take(&mut self.due).into_iter().for_each(|id| self.start(cx, followers, id, fresh));
        }
        let levels: Vec<usize> = self.for_followers.keys().copied().collect();
        levels.into_iter().for_each(|needed| self.release(needed, followers.acknowledged(cx, needed)));
        let settled =
            if cx.is_leader() { followers.acknowledged(cx, cx.config.replicas()) } else { u64::MAX };
        self.tentative.settled(settled);
        while let Some((_, id)) =
            self.for_sync.first().filter(|(batch, _)| cx.out.is_durable(*batch)).copied()
        {
            self.for_sync.pop_first();
            let Some(query) = self.remove(id) else { continue };
            if query.is_promotion {
                cx.reply(
                    id,
                    if cx.is_leader() { Ok(Reply::Leads(cx.state.epoch)) } else { Err(Error::Outbid) },
                );
            } else if let Stage::Read { values, visibility: Visibility { at, safe, .. }, .. } = query.stage {
                cx.reply(id, Ok(Reply::Read { values, at: if at.index <= settled { at } else { safe } }));
            }
        }
    }

    /// Reads the records if this node is fresh enough, and otherwise queues the read for what it lacks.
    fn start(&mut self, cx: &mut Ctx, followers: &Followers, id: RequestId, fresh: Option<Moment>) {
        let Some(query @ Query { stage: Stage::Waiting, .. }) = self.queries.get_mut(&id) else { return };
        let missing = query.after.filter(|mark| !cx.log.contains(*mark));
        let since = query.since.filter(|since| Some(*since) > fresh);
        // No entry of an epoch can follow one of a later epoch. An entry of an earlier epoch at that index
        // only means that this log will be rolled back.
        if let Some(mark) = missing.filter(|mark| mark.epoch < cx.log.last().epoch) {
            return self.fail(cx, id, Error::Lost(mark));
        }
        self.for_entries.extend(missing.map(|mark| (mark.index, id)));
        self.for_leader.extend(since.map(|since| (since, id)));
        if missing.is_none() && since.is_none() && !self.for_health.contains(&id) {
            let read = read_with_checksums(&query.keys);
            let visibility =
                self.tentative.visibility(cx, followers, &query.keys, query.after, query.is_strict);
            query.stage = Stage::Reading(cx.read(Purpose::Client(id), read, usize::MAX), visibility);
        }
    }

    pub(crate) fn records_read(
        &mut self,
        cx: &mut Ctx,
        repairs: &mut Repairs,
        id: RequestId,
        read: ReadId,
        mut values: Vec<Option<Bytes>>,
    ) {
        let Some(query) = self.queries.get_mut(&id) else { return };
        let Stage::Reading(expected, visibility) = query.stage else { return };
        if expected != read {
            return;
        }
        // Records and checksums alternate.
        let pairs = query.keys.iter().zip(values.chunks_exact(2));
        let corrupt = pairs.filter(|(key, pair)| !is_intact(key, pair[0].as_ref(), pair[1].as_ref()));
        if corrupt.map(|(key, _)| repairs.report_wanted(cx, key.clone())).count() > 0 {
            return self.fail(cx, id, Error::Corrupt);
        }
        let mut is_record = [true, false].into_iter().cycle();
        values.retain(|_| is_record.next() == Some(true));
        let sequence = cx.out.newest_batch();
        query.stage = Stage::Read { values, visibility, sequence };
        match visibility.need {
            Some(Need { replicas, index }) => {
                self.for_followers.entry(replicas).or_default().insert((index, id))
            }
            None => self.for_sync.insert((sequence, id)),
        };
    }

    fn fail(&mut self, cx: &mut Ctx, id: RequestId, error: Error) {
        self.remove(id);
        cx.reply(id, Err(error));
    }

    pub(crate) fn expire(&mut self, cx: &mut Ctx, followers: &Followers) {
        while let Some((_, id)) = self.deadlines.first().filter(|(at, _)| *at <= cx.now).copied() {
            self.deadlines.pop_first();
            if let Some(query) = self.remove(id) {
                cx.reply(id, Err(query.timeout_error(cx, followers)));
            }
        }
    }
}
