//! The replica role: stores this node's records.

mod apply;
mod arrivals;
mod held;

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};

use bytes::Bytes;
use quorate_core::{Fingerprint, NodeId, StoreId, Time};

pub(crate) use self::apply::write_of;
use self::arrivals::Arrivals;
use self::held::Held;
use crate::error::Refusal;
use crate::io::Urgency;
use crate::key::{Key, KeyHasher, KeyMap, KeyspaceId};
use crate::leaderless::io::{Event, Output};
use crate::leaderless::message::{Answer, Ask, Body, CallId, Epoch};
use crate::leaderless::node::Node;
use crate::leaderless::outbox::Promise;
use crate::leaderless::record::{Stored, Takeover};
use crate::manner::Manner;
use crate::storage::Write;

/// The keys that are being worked on.
///
/// A key's record is read once, and stays here until all that was changed of it is durable. Requests on it are carried out
/// one after another on what stands here, and no answer goes out before everything that it tells of is durable.
#[derive(Clone, Debug)]
pub(crate) struct Replica {
    slots: KeyMap<Slot>,
    /// Keys with writes that may be durable by now, by the sequence of the write.
    unpersisted: VecDeque<(u64, Key)>,
    /// Requests that wait for a record, or whose answer waits for a write.
    waiting: usize,
    minted: Minted,
    arrivals: Arrivals,
}

/// The latest requests for dots, and why those were refused that were.
#[derive(Clone, Debug, Default)]
struct Minted {
    known: BTreeMap<CallId, Option<Refusal>>,
    order: VecDeque<CallId>,
}

impl Minted {
    /// What has become of a request that comes again; `None` if it is new.
    fn note(&mut self, call: CallId) -> Option<Option<Refusal>> {
        if let Some(outcome) = self.known.get(&call) {
            return Some(*outcome);
        }
        self.known.insert(call, None);
        self.order.push_back(call);
        if self.order.len() > MINTED_MAX {
            if let Some(oldest) = self.order.pop_front() {
                self.known.remove(&oldest);
            }
        }
        None
    }

    fn refusal(&self, call: &CallId) -> Option<Refusal> {
        self.known.get(call).copied().flatten()
    }

    fn refuse(&mut self, call: CallId, refusal: Refusal) {
        if let Some(outcome) = self.known.get_mut(&call) {
            *outcome = Some(refusal);
        }
    }
}

#[derive(Clone, Debug)]
enum Slot {
    /// The record is being read, since this epoch, for this job and those that have come since.
    Loading(Epoch, Job, Vec<Job>),
    Held(Held),
}

/// Something to be done with a record.
#[derive(Clone, Debug)]
pub(crate) enum Job {
    /// A request.
    Request { from: NodeId, call: CallId, ask: Ask },
    /// A record that was pulled.
    Pulled { fill: u64, record: Bytes },
    /// What the other owners have of a record that is damaged here.
    Rebuild { record: Option<Bytes> },
    /// Another owner lacks it.
    Send { to: NodeId },
    /// It must not count any more.
    Remove,
}

impl Replica {
    pub(crate) fn new(store: StoreId, now: Time) -> Self {
        let slots = KeyMap::with_hasher(KeyHasher::new(store));
        let arrivals = Arrivals::new(store, now);
        Self { slots, unpersisted: VecDeque::new(), waiting: 0, minted: Minted::default(), arrivals }
    }

    /// How many requests wait for a record, or for a write to be durable.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting
    }

    pub(crate) fn is_working_on(&self, key: &Key) -> bool {
        self.slots.contains_key(key)
    }

    /// An answer went out.
    pub(crate) fn answered(&mut self) {
        self.waiting = self.waiting.saturating_sub(1);
    }

    /// Lets go of records whose changes are durable.
    pub(crate) fn persisted(&mut self, persisted: u64) {
        while let Some((sequence, key)) = self.unpersisted.front() {
            if *sequence > persisted {
                return;
            }
            let is_done = matches!(self.slots.get(key), Some(Slot::Held(held)) if held.sequence <= persisted);
            if is_done {
                self.slots.remove(key);
            }
            self.unpersisted.pop_front();
        }
    }
}

impl Hash for Replica {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let slots = self.slots.iter().map(|(key, slot)| {
            let mut hasher = Fingerprint::default();
            match slot {
                Slot::Loading(.., later) => (key, later.len()).hash(&mut hasher),
                Slot::Held(held) => (key, &held.bytes).hash(&mut hasher),
            }
            hasher.finish()
        });
        // They are in no order.
        (slots.fold(0, u64::wrapping_add), self.waiting).hash(state);
    }
}

impl Node {
    pub(crate) fn requested(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        call: CallId,
        key: Key,
        manner: Manner,
        ask: Ask,
    ) {
        if let Ask::Hint { owner, record } = ask {
            return self.hint_requested(from, epoch, call, key, manner, owner, record);
        }
        let is_mint = matches!(ask, Ask::Mint { .. });
        // A request for a dot that comes twice gets the answer again: a second dot would be a second write.
        let known = if is_mint { self.replica.minted.note(call) } else { None };
        let refusal = match known.flatten() {
            Some(refusal) => Some(refusal),
            None => self.admit(from, epoch, &key, manner, &ask).err(),
        };
        if let Some(refusal) = refusal {
            match known {
                // It was done, whatever has changed since.
                Some(None) => return,
                Some(Some(_)) => {}
                None if is_mint => self.replica.minted.refuse(call, refusal),
                None => {}
            }
            return self.send(from, Body::Reply { call, answer: Answer::Refused(refusal) }, Urgency::Normal);
        }
        // The record tells what the first request has put into it, or what has replaced that.
        let ask = if known.is_some() { Ask::Read } else { ask };
        self.replica.waiting += 1;
        self.work(key, Job::Request { from, call, ask });
    }

    /// Whether a request may be carried out here and now.
    fn admit(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        key: &Key,
        manner: Manner,
        ask: &Ask,
    ) -> Result<(), Refusal> {
        if epoch != self.epoch {
            return Err(self.refuse_epoch(from, epoch));
        }
        let keyspace = self.config.keyspaces.get(&key.keyspace).ok_or(Refusal::Keyspace)?;
        if keyspace.manner != manner {
            return Err(Refusal::Manner(keyspace.manner));
        }
        if self.replica.waiting >= self.config.requests_max {
            return Err(Refusal::Overloaded);
        }
        let is_current = self.may_keep(key)?;
        // What was lost may have been a promise, or the only copy that a quorum relies on. A write, however, is a copy
        // like any other; and an owner to be is asked beside a whole set of old ones.
        let lacks = !self.standing.is_full && is_current;
        if lacks && !matches!(ask, Ask::Write { .. }) {
            return Err(Refusal::Filling);
        }
        Ok(())
    }

    /// Refuses a key of which nothing may be stored here now. True if this node owns it already, and is not merely to.
    fn may_keep(&self, key: &Key) -> Result<bool, Refusal> {
        let (is_owner, is_current) = self.view.owns(&*self.config.strategy, key, self.config.node);
        if !is_owner {
            return Err(Refusal::NotOwner);
        }
        if self.is_clean(is_current) { Ok(is_current) } else { Err(Refusal::Filling) }
    }

    /// Carries a job out as soon as the key's record is here.
    pub(crate) fn work(&mut self, key: Key, job: Job) {
        match self.replica.slots.get_mut(&key) {
            Some(Slot::Loading(.., later)) => later.push(job),
            Some(Slot::Held(held)) => {
                let mut held = std::mem::take(held);
                self.carry_out(&key, &mut held, job);
                self.replica.slots.insert(key, Slot::Held(held));
            }
            None => {
                self.replica.slots.insert(key.clone(), Slot::Loading(self.epoch, job, Vec::new()));
                self.outbox.push(Output::Load { key });
            }
        }
    }

    pub(crate) fn loaded(&mut self, key: Key, bytes: Option<Bytes>) {
        let (epoch, first, later) = match self.replica.slots.remove(&key) {
            Some(Slot::Loading(epoch, first, later)) => (epoch, first, later),
            Some(held) => return drop(self.replica.slots.insert(key, held)),
            None => return,
        };
        let mut held = Held::load(bytes.map(|bytes| Stored::decode((&key).into(), bytes)));
        held.is_damaged |= held.bytes.as_ref().is_some_and(|bytes| self.is_void(bytes));
        if held.is_damaged {
            self.damaged(&key);
        }
        // The key may have gone to others meanwhile. What was written now, the survey that removes leftovers would miss.
        let gone = if epoch == self.epoch { None } else { self.may_keep(&key).err() };
        for (place, job) in std::iter::once(first).chain(later).enumerate() {
            let refusal = match &job {
                // It may repeat a request for a dot that was refused just now: the record would pass for its success.
                Job::Request { call, ask: Ask::Read, .. } if place > 0 => self.replica.minted.refusal(call),
                Job::Request { ask: Ask::Read, .. } | Job::Send { .. } | Job::Remove => None,
                Job::Request { .. } | Job::Pulled { .. } | Job::Rebuild { .. } => gone,
            };
            match refusal {
                Some(refusal) => self.end_job(&key, held.sequence, job, Answer::Refused(refusal)),
                None => self.carry_out(&key, &mut held, job),
            }
        }
        // Unless something was changed, there is nothing to wait for.
        if held.sequence != 0 {
            self.replica.slots.insert(key, Slot::Held(held));
        }
    }

    fn carry_out(&mut self, key: &Key, held: &mut Held, job: Job) {
        if let Job::Send { to } = job {
            let _ = held.read();
            return self.send_record(to, key, held.record.as_ref(), held.bytes.as_ref(), held.sequence);
        }
        let answer = match self.apply(key, held, &job) {
            Ok((answer, Some(change))) => {
                let before = held.traits();
                *held = Held::changed(change, self.write_time());
                if held.manner == Some(Manner::LastWriter) {
                    self.replica.arrivals.note(key, self.now);
                }
                self.changed(key, before, held.traits());
                let stored = |record| Stored { record, written: held.written }.encode(key.into());
                let write = Write::Record { key: key.clone(), record: held.bytes.clone().map(stored) };
                held.sequence = self.outbox.write(write);
                self.count_batch(held.sequence);
                self.use_keyspace(key.keyspace);
                self.replica.unpersisted.push_back((held.sequence, key.clone()));
                answer
            }
            Ok((answer, None)) => answer,
            Err(refusal) => {
                if let Job::Pulled { .. } = job {
                    self.event(Event::Damaged { key: key.clone() });
                }
                Answer::Refused(refusal)
            }
        };
        self.end_job(key, held.sequence, job, answer);
    }

    /// Tells whoever waits for a job, once the write of this sequence is durable.
    fn end_job(&mut self, key: &Key, sequence: u64, job: Job, answer: Answer) {
        match job {
            Job::Request { from, call, ask } => {
                if let (Ask::Mint { .. }, Answer::Refused(refusal)) = (ask, &answer) {
                    self.replica.minted.refuse(call, *refusal);
                }
                self.promise(sequence, Promise::Answer { to: from, call, answer })
            }
            Job::Pulled { fill, .. } => self.promise(sequence, Promise::FillStored { fill }),
            Job::Rebuild { .. } => self.damage.mended(key),
            Job::Send { .. } | Job::Remove => {}
        }
    }

    pub(crate) fn takeover(&self, key: &Key) -> Takeover {
        let (_, is_current) = self.view.owns(&*self.config.strategy, key, self.config.node);
        if self.standing.is_full && is_current { Takeover::Late } else { Takeover::Whole }
    }

    pub(crate) fn manner_of(&self, keyspace: KeyspaceId) -> Option<Manner> {
        self.config.keyspaces.get(&keyspace).map(|keyspace| keyspace.manner)
    }
}

/// How many requests for dots are remembered, so that one that the network doubles makes one dot.
const MINTED_MAX: usize = 16_384;
