use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_clocks::VersionVector;
use quorate_core::{BootId, Core, Fingerprint, NodeId, StoreId, Time};

use super::config::Config;
use super::error::Error;
use super::io::{
    Event, Input, LINKS, Output, Recovered, Reply, Request, RequestId, STATE_COUNTS, STATE_KNOWLEDGE,
    STATE_OWNER,
};
use super::knowledge::Knowledge;
use super::mend::{KEYS_MAX, Mending};
use super::message::{Message, Place};
use super::pull::Upstream;
use super::record::Record;
use super::scope::Scope;
use super::serve::{Downstream, Listed};
use super::turn::Job;
use crate::clock::StampClock;
use crate::error::ConfigError;
use crate::io::Urgency;
use crate::key::Key;
use crate::storage::{StateName, Write, owner};
use crate::wire::{Reader, WireError};
use crate::work::{Finished, ReadId, Stage, Work};

/// One site as a sans-IO state machine. Most applications use [`Site`](super::Site), which runs it on Tokio.
///
/// A driver follows the [`Core`] contract, executes each [`Work`] request, and sends [`Input::Wall`].
#[derive(Clone, Debug)]
pub struct Node {
    pub(crate) config: Config,
    pub(crate) store: StoreId,
    pub(crate) now: Time,
    pub(crate) clock: StampClock,
    pub(crate) counts: Counts,
    /// As written last.
    written: Counts,
    pub(crate) knowledge: Knowledge,
    pub(crate) stage: Stage<Promise>,
    pub(crate) out: VecDeque<Output>,
    reading: BTreeMap<ReadId, Purpose>,
    reads: u64,
    /// What waits for records to be read, in order.
    pub(crate) jobs: VecDeque<Job>,
    /// How many of the jobs, and of those of the present turn, are requests.
    pub(crate) requests: usize,
    /// What is waiting for the present read.
    pub(crate) turn: Vec<Job>,
    /// Of the removed keys that are remembered, none was removed before this change.
    pub(crate) oldest_removed: u64,
    /// Those up to this change can't be forgotten before more is known of other sites' writes.
    pub(crate) unforgettable: u64,
    /// Those whose changes come here, and those who get the changes from here: the same sites.
    pub(crate) upstreams: BTreeMap<NodeId, Upstream>,
    pub(crate) downstreams: BTreeMap<NodeId, Downstream>,
    pub(crate) mending: Mending,
    dirty: bool,
}

/// What a site counts, durable with each write.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Counts {
    /// Its own writes.
    pub(crate) writes: u64,
    /// The changes of its records, whoever wrote them.
    pub(crate) changes: u64,
    /// Up to which change removed keys have been forgotten.
    pub(crate) forgotten: u64,
    /// The removed keys that are remembered.
    pub(crate) removed: u64,
    /// The latest stamp of all that was written here or has come.
    pub(crate) latest: u64,
    /// The latest stamp among what was forgotten.
    pub(crate) buried: u64,
}

/// What may happen only once a write is durable.
#[derive(Clone, Debug)]
pub(crate) enum Promise {
    Reply { id: RequestId, result: Result<Reply, Error> },
    Send { to: NodeId, message: Box<Message> },
}

/// What a read is for.
#[derive(Clone, Debug)]
pub(crate) enum Purpose {
    /// The jobs of the present turn.
    Turn,
    /// The oldest removed keys, to be forgotten.
    Forget,
    /// Which keys have changed, for another site.
    List(Listed),
    /// The records of these keys, for another site.
    Changed(Listed, Vec<(u64, Bytes)>),
    /// A part of all records, for another site.
    Part { to: NodeId, call: u64, place: Place, known: VersionVector },
    /// The records of these keys, with what is reflected on each, for another site that can't read its own.
    Fetch { to: NodeId, call: u64, wanted: Vec<(Bytes, VersionVector)>, records: Vec<(Bytes, Record)> },
}

impl Node {
    /// Creates a site from its recovered state. `boot` must be new on each start.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid, or the recovered state is another node's or cannot be decoded.
    pub fn new(config: Config, recovered: &Recovered, boot: BootId, now: Time) -> Result<Self, ConfigError> {
        config.validate()?;
        let mut stage = Stage::new(boot);
        if let Some(write) = owner::bind(STATE_OWNER, recovered.state(STATE_OWNER), config.node)? {
            stage.write(write);
        }
        let damaged = |_| ConfigError {
            field: "recovered",
            reason: "stored metadata is corrupt or from a newer version",
        };
        let counts = recovered.state(STATE_COUNTS).map(read_counts).transpose().map_err(damaged)?;
        let counts = counts.unwrap_or_default();
        let knowledge = recovered.state(STATE_KNOWLEDGE).map(Knowledge::from_bytes).transpose();
        let mut upstreams = BTreeMap::new();
        for node in config.links.keys() {
            let key = link_key(*node);
            let link = recovered.links.iter().find(|(other, _)| *other == key);
            let upstream = Upstream::recover(link.map(|(_, value)| value), boot).map_err(damaged)?;
            upstreams.insert(*node, upstream);
        }
        // What earlier runs have given is of no account: a write is later than what it replaces, whatever the clock says.
        let mut clock = StampClock::new(0, config.drift_max);
        clock.reserved(UNRESERVED);
        Ok(Self {
            store: recovered.store,
            now,
            clock,
            counts,
            written: counts,
            knowledge: knowledge.map_err(damaged)?.unwrap_or_default(),
            stage,
            out: VecDeque::new(),
            reading: BTreeMap::new(),
            reads: 0,
            jobs: VecDeque::new(),
            requests: 0,
            turn: Vec::new(),
            oldest_removed: 0,
            unforgettable: 0,
            upstreams,
            downstreams: BTreeMap::new(),
            mending: Mending::new(boot),
            dirty: true,
            config,
        })
    }

    /// Returns the site's current status.
    pub fn status(&self) -> Status {
        let link = |(node, upstream): (&NodeId, &Upstream)| (*node, upstream.lag(self.now));
        Status {
            node: self.config.node,
            store: self.store,
            writes: self.counts.writes,
            changes: self.counts.changes,
            removed: self.counts.removed,
            links: self.upstreams.iter().map(link).collect(),
        }
    }

    /// Returns the version vector that this site has applied for all keys in `scope`.
    pub fn known(&self, scope: &Scope) -> VersionVector {
        self.with_own(self.knowledge.of_scope(scope))
    }

    pub(crate) fn with_own(&self, mut known: VersionVector) -> VersionVector {
        // A vector without room for this site claims less than is true, which is safe.
        let _ = known.raise(self.store, self.counts.writes);
        known
    }

    /// Has the storage read something, as of everything that was written before.
    pub(crate) fn read(&mut self, purpose: Purpose, work: impl FnOnce(ReadId) -> Work) {
        self.seal();
        self.reads += 1;
        let id = ReadId(self.reads);
        self.reading.insert(id, purpose);
        self.out.push_back(Output::Work(work(id)));
    }

    fn finished(&mut self, finished: Finished) {
        let (id, records, scanned) = match finished {
            Finished::Persisted(id) => return self.stage.persisted(id),
            Finished::Read { id, records } => (id, records, None),
            Finished::Scanned { id, scanned } => (id, Vec::new(), Some(scanned)),
        };
        let Some(purpose) = self.reading.remove(&id) else { return };
        match (purpose, scanned) {
            (Purpose::Turn, None) => self.turn_read(records),
            (Purpose::Turn, Some(scanned)) => self.part_read(scanned),
            (Purpose::Forget, Some(scanned)) => self.removed_read(scanned),
            (Purpose::List(listed), Some(scanned)) => self.changes_listed(listed, scanned),
            (Purpose::Changed(listed, keys), None) => self.changes_read(listed, keys, records),
            (Purpose::Fetch { to, call, wanted, records: others }, None) => {
                self.fetch_read((to, call), wanted, others, records);
            }
            (Purpose::Part { to, call, place, known }, Some(scanned)) => {
                self.part_scanned(to, call, place, known, scanned);
            }
            _ => {}
        }
    }

    /// Hands out what was written, and the counters with it.
    fn seal(&mut self) {
        if self.written != self.counts {
            self.written = self.counts;
            let Counts { writes, changes, forgotten, removed, latest, buried } = self.counts;
            let mut value = BytesMut::with_capacity(48);
            [writes, changes, forgotten, removed, latest, buried]
                .iter()
                .for_each(|count| value.put_u64_le(*count));
            self.write_state(STATE_COUNTS, value.freeze());
        }
        self.out.extend(self.stage.seal().map(Output::Work));
    }

    pub(crate) fn write_state(&mut self, name: StateName, value: Bytes) {
        self.stage.write(Write::State { name, value });
    }

    pub(crate) fn write_knowledge(&mut self) {
        if std::mem::take(&mut self.unforgettable) > 0 {
            self.oldest_removed = 0;
        }
        let value = self.knowledge.to_bytes();
        self.write_state(STATE_KNOWLEDGE, value);
    }

    pub(crate) fn write_link(&mut self, node: NodeId, value: Bytes) {
        self.stage.write(Write::Record { key: Key::new(LINKS, link_key(node)), record: Some(value) });
    }

    pub(crate) fn send(&mut self, to: NodeId, message: Message, urgency: Urgency) {
        self.out.push_back(Output::Send { to, message, urgency });
    }

    pub(crate) fn event(&mut self, event: Event) {
        self.out.push_back(Output::Event(event));
    }

    fn keep(&mut self, promise: Promise) {
        match promise {
            Promise::Reply { id, result } => self.out.push_back(Output::Reply { id, result }),
            Promise::Send { to, message } => self.send(to, *message, Urgency::Normal),
        }
    }

    /// Does whatever can be done now.
    fn wake(&mut self) {
        loop {
            while let Some(promise) = self.stage.kept() {
                self.keep(promise);
            }
            self.begin_turn();
            self.pull();
            self.fetch();
            self.serve();
            if !self.stage.has_kept() {
                break;
            }
        }
        self.seal();
    }
}

impl Core for Node {
    type Input = Input;
    type Output = Output;

    fn handle(&mut self, now: Time, input: Input) {
        self.now = self.now.max(now);
        self.dirty = true;
        match input {
            Input::Message { from, message } => {
                if !self.config.links.contains_key(&from) {
                    return self
                        .event(Event::Refused { from, reason: "the sender is not in `Config::links`" });
                }
                match message {
                    Message::Pull { settles, .. } if settles != self.config.conflicts.number() => {
                        self.event(Event::Refused {
                            from,
                            reason: "the sender uses a different `Config::conflicts`",
                        });
                    }
                    Message::Pull { call, place, known, hold, .. } => {
                        self.pulled(from, call, place, known, hold)
                    }
                    Message::Changes { call, place, behind, records, known } => {
                        self.changes(from, call, (place, behind), records, known);
                    }
                    Message::Part { call, place, from: first, records, known } => {
                        self.part(from, call, place, first, records, known);
                    }
                    Message::Fetch { call, keys } => self.fetched(from, call, keys),
                    Message::Fetched { call, records } => {
                        let mend = |(key, record)| Job::Mend { from, call, key, record };
                        self.jobs.extend(records.into_iter().take(KEYS_MAX).map(mend));
                    }
                }
            }
            Input::Deadline => {}
            Input::Wall(wall) => {
                self.clock.tell(self.now, wall);
                // If it was set back, it was wrong before, or is now. Stamps follow it either way.
                self.clock.doubt();
                if self.clock.set_back(self.now) {
                    self.clock.reserved(UNRESERVED);
                }
            }
            Input::Finished(finished) => self.finished(finished),
            Input::Request { id, request } => {
                let limit = self.config.requests_max;
                let (Request::Write { key, .. } | Request::Read { key }) = &request;
                let refused = if self.requests >= limit {
                    Error::Overloaded { limit }
                } else if key.len() > Key::BYTES_MAX {
                    Error::Invalid { field: "key", reason: "exceeds 4,096 bytes" }
                } else {
                    self.requests += 1;
                    return self.jobs.push_back(Job::Request { id, request });
                };
                self.out.push_back(Output::Reply { id, result: Err(refused) });
            }
        }
    }

    fn poll(&mut self) -> Option<Output> {
        if std::mem::take(&mut self.dirty) {
            self.wake();
        }
        self.out.pop_front()
    }

    fn deadline(&self) -> Option<Time> {
        self.pull_deadlines().chain(self.holds()).chain(self.fetch_deadline()).min()
    }

    fn fingerprint(&self) -> u64 {
        let mut hasher = Fingerprint::default();
        let Counts { writes, changes, forgotten, removed, .. } = self.counts;
        (self.store, writes, changes, forgotten, removed, &self.knowledge).hash(&mut hasher);
        (self.jobs.len(), self.turn.len(), self.stage.promised()).hash(&mut hasher);
        self.upstreams.iter().for_each(|(node, upstream)| (node, &upstream.place).hash(&mut hasher));
        hasher.finish()
    }
}

/// A snapshot of a site's state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// The node ID.
    pub node: NodeId,
    /// The store ID, which identifies the origin of this site's writes.
    pub store: StoreId,
    /// The number of local writes accepted.
    pub writes: u64,
    /// The number of record changes, local or replicated.
    pub changes: u64,
    /// The number of tombstones kept.
    pub removed: u64,
    /// This site's lag behind each linked site. Each peer reports the reverse direction.
    pub links: Vec<(NodeId, Lag)>,
}

/// The replication lag behind a linked site.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lag {
    /// Time since this site was last caught up; [`Duration::MAX`] if it has not been since startup.
    ///
    /// An idle link shows up to twice [`Config::idle`] plus a round trip. More means that the link is down or too slow,
    /// or that the peer has a corrupt record ([`Event::Damaged`]).
    pub time: Duration,
    /// An upper bound on the missing changes at last contact; `None` before any contact and during a full
    /// resynchronization.
    pub changes: Option<u64>,
}

/// Stamps are durable before anybody else sees them, so that none need be reserved.
const UNRESERVED: u64 = u64::MAX - 1;

fn link_key(node: NodeId) -> Bytes {
    Bytes::copy_from_slice(&node.get().to_be_bytes())
}

fn read_counts(bytes: &Bytes) -> Result<Counts, WireError> {
    let mut reader = Reader::new(bytes.clone());
    let mut next = || reader.u64();
    let counts = Counts {
        writes: next()?,
        changes: next()?,
        forgotten: next()?,
        removed: next()?,
        latest: next()?,
        buried: next()?,
    };
    reader.finish()?;
    Ok(counts)
}
