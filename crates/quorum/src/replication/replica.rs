//! The replica: stores this node's records, and answers the coordinators' requests.
//!
//! A request passes through these steps:
//!
//! 1. [`Replica::requested`] checks that the request is of this epoch, and that this node may serve its key.
//! 2. [`Replica::submit`] has the driver load the key's record, unless the record is in memory.
//! 3. [`apply`] computes the answer and the new record.
//! 4. [`Replica::answer`] holds the answer back until the state that it reports is durable. A quorum that has
//!    acknowledged a write, or has shown it to a reader, therefore still has it after a crash.
//!
//! State transfer, anti-entropy and record repair reach the records through the same queue, as other kinds of
//! [`Job`].

mod apply;
mod arrivals;
mod counters;
mod dot_requests;
mod drain;
mod held;
mod ticket;

use std::collections::VecDeque;
use std::collections::hash_map::Entry;
use std::hash::{Hash, Hasher};

use bytes::Bytes;
use quorate_clocks::hybrid::HybridStamp;
use quorate_core::{Fingerprint, NodeId};
use quorate_storage::internal::keys::{KeyHasher, KeyMap};
use quorate_storage::{Key, Write};

use self::arrivals::Arrivals;
pub(crate) use self::counters::{Counters, DotsEntry};
use self::dot_requests::{DotRequests, Earlier};
use self::drain::Drain;
use self::held::{Change, Held};
pub(crate) use self::ticket::Ticket;
use crate::replication::context::standing::Leftovers;
use crate::replication::context::{Asker, ClockCheck, Ctx, Deferred, Role};
use crate::types::error::Refusal;
use crate::types::io::{Event, Output};
use crate::types::message::{Answer, Ask, CallId, Epoch, Request};
use crate::types::record::{Record, Stored, Traits, copy_digest};

/// The records that are being worked on.
///
/// A record is read once and stays in memory until its changes are durable. Jobs on one key run in order.
#[derive(Clone, Debug)]
pub(crate) struct Replica {
    slots: KeyMap<Slot>,
    /// Written keys, by batch.
    unpersisted: VecDeque<(u64, Key)>,
    /// Requests that wait for a record, or whose answer waits for a write.
    waiting: usize,
    dot_requests: DotRequests,
    arrivals: Arrivals,
    /// Whether the bounds of the timestamps cover the records that were stored before this start.
    covers_older_records: bool,
    counters: Counters,
    pub(crate) drain: Drain,
}

/// Follows what happens to the records. The replica calls it synchronously and lends it the keys.
pub(crate) trait Observer {
    /// A record was written or deleted. The change is not durable yet.
    fn changed(&mut self, cx: &Ctx, key: &Key, before: Traits, after: Traits);
    /// A loaded record is corrupt or has a wrong timestamp.
    fn damaged(&mut self, cx: &mut Ctx, key: &Key);
    /// The record is no longer damaged.
    fn repaired(&mut self, key: &Key);
    /// Another node proposes on this consensus key.
    fn contended(&mut self, key: &Key);
    /// The record for a [`Job::Push`], and the batch that makes it durable.
    fn push(&mut self, cx: &mut Ctx, to: NodeId, key: &Key, record: Option<(&Record, &Bytes)>, batch: u64);
}

#[derive(Clone, Debug)]
enum Slot {
    /// The record is being read.
    Loading {
        /// The epoch in which the read began.
        epoch: Epoch,
        /// The job that caused the read. It is apart from the later ones, so that the usual case needs no
        /// allocation.
        first: Job,
        later: Vec<Job>,
    },
    Held(Held),
}

/// Work on one record.
#[derive(Clone, Debug)]
pub(crate) enum Job {
    /// Answer a coordinator.
    Request { from: NodeId, call: CallId, ask: Ask },
    /// Merge a record from state transfer. If it `replaces`, a damaged one gives way to it, or is deleted if
    /// it is empty.
    Transferred { transfer: u64, record: Bytes, replaces: bool },
    /// Find out whether the record has this digest.
    Compare { asker: Asker, digest: u128 },
    /// Replace a damaged record with that of the other replicas.
    Rebuild { record: Option<Bytes> },
    /// Read the record for a stale replica.
    Push { to: NodeId },
    /// Delete a leftover.
    Remove,
}

impl Replica {
    pub(crate) fn new(cx: &Ctx, counters: Counters, is_storage_empty: bool) -> Self {
        let slots = KeyMap::with_hasher(KeyHasher::new(cx.store));
        let arrivals = Arrivals::new(cx.store, cx.now, counters.stamp_bound);
        Self {
            slots,
            unpersisted: VecDeque::new(),
            waiting: 0,
            dot_requests: DotRequests::default(),
            arrivals,
            covers_older_records: is_storage_empty,
            counters,
            drain: Drain::default(),
        }
    }

    /// Bounds the timestamps of the records that a backup or the previous release may have stored, by the first
    /// reading of the clock that the peers confirm after each start.
    pub(crate) fn cover_older_records(&mut self, cx: &mut Ctx) {
        if self.covers_older_records || cx.clock_check != ClockCheck::Agrees {
            return;
        }
        let Some(wall) = cx.clock.time(cx.now) else { return };
        let bound = HybridStamp::at(wall + cx.config.drift_max);
        self.covers_older_records = true;
        self.counters.cover_stamp(cx, bound);
        self.arrivals.raise_stamp_bounds(bound);
    }

    /// The number of requests that wait for a read or a sync.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting
    }

    /// Whether all changes of a key's record are durable.
    pub(crate) fn is_durable(&self, cx: &Ctx, key: &Key) -> bool {
        !matches!(self.slots.get(key), Some(Slot::Held(held)) if !cx.outbox.is_durable(held.sequence))
    }

    /// Continues under a new actor ID, so that dots which this store has lost are not assigned again.
    pub(crate) fn change_actor(&mut self, cx: &mut Ctx) {
        self.counters.change_actor(cx);
    }

    /// Advances the counter that peers use to detect a rollback.
    pub(crate) fn new_mark(&mut self, cx: &mut Ctx) {
        self.counters.new_mark(cx);
    }

    pub(crate) fn write_counters(&mut self, cx: &mut Ctx) {
        self.counters.write_floor(cx);
        self.counters.new_mark(cx);
    }

    /// Handles a coordinator's request.
    pub(crate) fn requested(
        &mut self,
        cx: &mut Ctx,
        observer: &mut impl Observer,
        request: Request,
        ask: Ask,
    ) {
        let Request { from, call, .. } = request;
        let has_data_type = cx.data_type_of(request.key.keyspace).is_some();
        // An update of a set, map or counter must not be applied twice, so it is refused if a repeat could go
        // unnoticed.
        if let (Ask::Mint { value, .. }, true) = (&ask, has_data_type) {
            let Some((ticket, _)) = Ticket::split(value.as_ref()) else {
                return cx.reply(from, call, Answer::Refused(Refusal::Keyspace));
            };
            if !self.dot_requests.can_detect_repeat(cx, &call, ticket) {
                return cx.reply(from, call, Answer::Refused(Refusal::Changed));
            }
        }
        let is_mint = matches!(ask, Ask::Mint { .. });
        // A repeated request for a dot gets the same answer, because a second dot would be a second write.
        let earlier = if is_mint { self.dot_requests.note(call) } else { None };
        if let Some(Earlier::Refused(refusal)) = earlier {
            return cx.reply(from, call, Answer::Refused(refusal));
        }
        if let Err(refusal) = self.admit(cx, &request, &ask) {
            if earlier == Some(Earlier::Admitted) {
                // The first copy has succeeded, so a refusal would wrongly tell the coordinator that the
                // write had no effect.
                return;
            }
            if is_mint {
                self.dot_requests.refuse(call, refusal);
            }
            return cx.reply(from, call, Answer::Refused(refusal));
        }
        if has_data_type && ask == Ask::Tag {
            if cx.has_unmerged_replica(&request.key) {
                return cx.reply(from, call, Answer::Refused(Refusal::Restored));
            }
            self.waiting += 1;
            self.drain.ticket_issued(cx);
            let ticket = Ticket { boot: cx.boot, position: self.dot_requests.count };
            let batch = if cx.is_storage_overdue() { self.pending_batch(cx) } else { 0 };
            return self.answer(cx, batch, from, call, ticket.to_answer());
        }
        // The record shows the first request's value, or what has replaced it.
        let ask = if earlier.is_some() { Ask::Read } else { ask };
        self.waiting += 1;
        if let Ask::Mint { .. } = ask {
            self.drain.write_admitted();
        }
        self.submit(cx, observer, request.key, Job::Request { from, call, ask });
    }

    /// A batch that becomes durable only after all the storage work so far.
    ///
    /// An update that goes to a stalled replica has an unknown outcome, so the ticket of a replica with
    /// overdue storage waits for this batch. A refusal would instead fail the updates of a cluster whose
    /// disks are all slow.
    fn pending_batch(&mut self, cx: &mut Ctx) -> u64 {
        if cx.outbox.newest_unpersisted().is_none() {
            self.counters.new_mark(cx);
        }
        cx.outbox.newest_unpersisted().expect("a new mark is a write")
    }

    /// Checks that this node may serve a request now.
    fn admit(&self, cx: &mut Ctx, request: &Request, ask: &Ask) -> Result<(), Refusal> {
        cx.check_epoch(request.from, request.epoch)?;
        let manner = cx.manner_of(request.key.keyspace).ok_or(Refusal::Keyspace)?;
        if manner != request.manner {
            return Err(Refusal::Manner(manner));
        }
        if self.waiting >= cx.config.requests_max {
            return Err(Refusal::Overloaded);
        }
        if self.drain.has_begun {
            let has_data_type = cx.data_type_of(request.key.keyspace).is_some();
            // Another replica can do this work, unless the request is an update with this replica's ticket.
            match ask {
                Ask::Tag if has_data_type => return Err(Refusal::Overloaded),
                Ask::Mint { .. } if !has_data_type => return Err(Refusal::Overloaded),
                _ => {}
            }
        }
        // A current replica that is catching up may have lost a promise, or a copy that a quorum relies on.
        // It can still store writes. A joining replica may answer, because a quorum of the current ones is
        // asked too.
        let is_behind = may_store(cx, &request.key)? && !cx.standing.is_caught_up;
        if is_behind && !matches!(ask, Ask::Write { .. }) {
            return Err(Refusal::Filling);
        }
        Ok(())
    }

    /// Runs a job as soon as the key's record is in memory.
    pub(crate) fn submit(&mut self, cx: &mut Ctx, observer: &mut impl Observer, key: Key, job: Job) {
        match self.slots.entry(key) {
            Entry::Occupied(mut slot) => match slot.get_mut() {
                Slot::Loading { later, .. } => later.push(job),
                Slot::Held(held) => {
                    let mut held = std::mem::take(held);
                    let key = slot.key().clone();
                    self.run(cx, observer, &key, &mut held, job);
                    self.slots.insert(key, Slot::Held(held));
                }
            },
            Entry::Vacant(slot) => {
                cx.backlog.load_started(cx.now);
                cx.outbox.push(Output::Load { key: slot.key().clone() });
                slot.insert(Slot::Loading { epoch: cx.epoch, first: job, later: Vec::new() });
            }
        }
    }

    /// Deletes a leftover without reading it. If the record was in memory, returns what it was.
    pub(crate) fn erase(&mut self, cx: &mut Ctx, key: &Key) -> Option<Traits> {
        match self.slots.get_mut(key) {
            Some(Slot::Loading { later, .. }) => later.push(Job::Remove),
            Some(Slot::Held(held)) if held.bytes.is_some() => {
                let before = held.traits();
                let removed = self.store(cx, key, Change::removed());
                self.slots.insert(key.clone(), Slot::Held(removed));
                return Some(before);
            }
            Some(Slot::Held(_)) => {}
            None => _ = cx.outbox.write(Write::Record { key: key.clone(), record: None }),
        }
        None
    }

    /// Runs the jobs that have waited for a record.
    pub(crate) fn loaded(
        &mut self,
        cx: &mut Ctx,
        observer: &mut impl Observer,
        key: Key,
        bytes: Option<Bytes>,
    ) {
        let (epoch, first, later) = match self.slots.remove(&key) {
            Some(Slot::Loading { epoch, first, later }) => (epoch, first, later),
            Some(held) => {
                self.slots.insert(key, held);
                return;
            }
            None => return,
        };
        cx.backlog.load_ended(cx.now);
        let mut held = Held::load(bytes.map(|bytes| Stored::decode((&key).into(), bytes)));
        if held.bytes.as_ref().is_some_and(|bytes| cx.is_void(bytes)) {
            held.mark_void();
        }
        if held.is_damaged {
            observer.damaged(cx, &key);
        }
        // The key may have moved during the read. A write now could land behind the scan that deletes
        // leftovers.
        let moved = if epoch == cx.epoch { None } else { may_store(cx, &key).err() };
        for (place, job) in std::iter::once(first).chain(later).enumerate() {
            let refusal = match &job {
                // It may repeat a request for a dot that was just refused. The record would pass for a
                // success.
                Job::Request { call, ask: Ask::Read, .. } if place > 0 => self.dot_requests.refusal(call),
                Job::Request { ask: Ask::Read, .. }
                | Job::Push { .. }
                | Job::Compare { .. }
                | Job::Remove => None,
                Job::Request { .. } | Job::Transferred { .. } | Job::Rebuild { .. } => moved,
            };
            match refusal {
                Some(refusal) => {
                    self.finish(cx, observer, &key, held.sequence, job, Answer::Refused(refusal))
                }
                None => self.run(cx, observer, &key, &mut held, job),
            }
        }
        // An unchanged record need not stay in memory.
        if held.sequence != 0 {
            self.slots.insert(key, Slot::Held(held));
        }
    }

    /// Runs a job on a record that is in memory.
    fn run(&mut self, cx: &mut Ctx, observer: &mut impl Observer, key: &Key, held: &mut Held, job: Job) {
        if let Job::Push { to } = job {
            let _ = held.read();
            return observer.push(cx, to, key, held.record.as_ref().zip(held.bytes.as_ref()), held.sequence);
        }
        if let Job::Compare { asker, digest } = job {
            let is_same = !held.is_damaged
                && held
                    .bytes
                    .as_ref()
                    .zip(held.manner)
                    .is_some_and(|(bytes, manner)| copy_digest(bytes, manner) == digest);
            let lacking = (!is_same).then(|| key.clone());
            return cx.outbox.defer(held.sequence, Deferred::Compared { asker, lacking });
        }
        let answer = match self.apply(cx, observer, key, held, &job) {
            Ok((answer, Some(change))) => {
                if held.is_damaged {
                    observer.repaired(key);
                }
                let before = held.traits();
                *held = self.store(cx, key, change);
                observer.changed(cx, key, before, held.traits());
                answer
            }
            Ok((answer, None)) => answer,
            Err(refusal) => {
                if let Job::Transferred { .. } = job {
                    cx.event(Event::Damaged { key: key.clone() });
                }
                Answer::Refused(refusal)
            }
        };
        self.finish(cx, observer, key, held.sequence, job, answer);
    }

    /// Adds a change to the open batch.
    fn store(&mut self, cx: &mut Ctx, key: &Key, change: Change) -> Held {
        let mut held = Held::changed(change, cx.write_time());
        if let Some(Record::LastWriter(latest)) = &held.record {
            self.arrivals.note(key, cx.now, latest.stamp.hybrid);
            self.counters.cover_stamp(cx, latest.stamp.hybrid);
        }
        let record = held.bytes.as_ref().map(|record| Stored::encode(record, held.written, key.into()));
        held.sequence = cx.outbox.write(Write::Record { key: key.clone(), record });
        self.counters.count_batch(cx, held.sequence);
        cx.use_keyspace(key.keyspace);
        assert!(
            !cx.outbox.is_durable(held.sequence),
            "a changed record stays in memory until its batch is durable"
        );
        let is_in_order = self.unpersisted.back().is_none_or(|(batch, _)| *batch <= held.sequence);
        assert!(is_in_order, "the written keys are sorted by batch");
        self.unpersisted.push_back((held.sequence, key.clone()));
        held
    }

    /// Reports a job's result once `batch` is durable.
    fn finish(
        &mut self,
        cx: &mut Ctx,
        observer: &mut impl Observer,
        key: &Key,
        batch: u64,
        job: Job,
        answer: Answer,
    ) {
        match job {
            Job::Request { from, call, ask } => {
                if let Ask::Mint { .. } = ask {
                    self.drain.write_applied(cx, batch);
                    if let Answer::Refused(refusal) = &answer {
                        self.dot_requests.refuse(call, *refusal);
                    }
                }
                self.answer(cx, batch, from, call, answer);
            }
            Job::Transferred { transfer, record, replaces } => {
                let refused =
                    (matches!(answer, Answer::Refused(_)) && !replaces).then(|| (key.clone(), record));
                cx.outbox.defer(batch, Deferred::Transferred { transfer, refused });
            }
            Job::Rebuild { .. } => observer.repaired(key),
            Job::Push { .. } | Job::Compare { .. } | Job::Remove => {}
        }
    }

    /// Replies once `batch` is durable, and also the epoch that the reply will carry.
    pub(crate) fn answer(&mut self, cx: &mut Ctx, batch: u64, to: NodeId, call: CallId, answer: Answer) {
        if let Some(batch) =
            [batch, cx.outbox.epoch_batch].into_iter().find(|batch| !cx.outbox.is_durable(*batch))
        {
            return cx.outbox.defer(batch, Deferred::Answer { to, call, answer });
        }
        debug_assert!(self.waiting > 0, "each admitted request is answered once");
        self.waiting = self.waiting.saturating_sub(1);
        cx.reply(to, call, answer);
    }

    /// Drops the records whose changes are durable from memory.
    pub(crate) fn evict_durable(&mut self, cx: &Ctx) {
        let count = self.unpersisted.partition_point(|(batch, _)| cx.outbox.is_durable(*batch));
        for (_, key) in self.unpersisted.drain(..count) {
            let Entry::Occupied(slot) = self.slots.entry(key) else { continue };
            if matches!(slot.get(), Slot::Held(held) if cx.outbox.is_durable(held.sequence)) {
                slot.remove();
            }
        }
    }
}

impl Hash for Replica {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let slots = self.slots.iter().map(|(key, slot)| {
            let mut hasher = Fingerprint::default();
            match slot {
                Slot::Loading { later, .. } => (key, later.len()).hash(&mut hasher),
                Slot::Held(held) => (key, &held.bytes).hash(&mut hasher),
            }
            hasher.finish()
        });
        // The sum does not depend on the order of the map.
        (slots.fold(0, u64::wrapping_add), self.waiting).hash(state);
    }
}

/// Refuses a key that may not be stored here now. Returns whether this node is a current replica, not a
/// joining one.
fn may_store(cx: &Ctx, key: &Key) -> Result<bool, Refusal> {
    let role = cx.role(key);
    match (role, cx.standing.leftovers) {
        (Role::Outsider, _) => Err(Refusal::NotOwner),
        // The storage scan may be about to delete what is stored under the key.
        (_, Leftovers::Everything) | (Role::Joining, Leftovers::Unowned) => Err(Refusal::Filling),
        _ => Ok(role == Role::Current),
    }
}
