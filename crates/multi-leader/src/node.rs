use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_clocks::{HybridStamp, VersionVector};
use quorate_core::{BootId, Core, Fingerprint, NodeId, StoreId, Time};
use quorate_storage::Key;
use quorate_storage::error::ConfigError;
use quorate_storage::internal::clock::StampClock;
use quorate_storage::internal::config::Broken;
use quorate_storage::internal::stage::Stage;
use quorate_storage::io::{Finished, ReadId, Urgency, Work};

use super::audit::Audit;
use super::catch_up::CatchUp;
use super::config::Config;
use super::error::{Error, UNLINKED};
use super::evict::Evicted;
use super::header::Header;
use super::horizon::Stability;
use super::index::Index;
use super::io::{Event, Input, Output, Recovered, Reply, Request, RequestId};
use super::knowledge::Knowledge;
use super::mend::{Fetch, Mending};
use super::message::Message;
use super::metadata::{Counts, Identity, Metadata};
use super::pull::Upstream;
use super::recovery::{Pass, Recovery};
use super::scope::Scope;
use super::serve::{Downstream, Listed, Page};
use super::stamp::{time_of, tolerance};
use super::turn::Job;

/// One site as a sans-IO state machine. Most applications use [`Site`](super::Site), which runs it on Tokio.
///
/// A driver follows the [`Core`] contract, executes each [`Work`] request, and sends [`Input::Wall`].
#[derive(Clone, Debug)]
pub struct Node {
    pub(crate) config: Config,
    pub(crate) store: StoreId,
    pub(crate) boot: BootId,
    pub(crate) identity: Identity,
    pub(crate) now: Time,
    /// The last wall clock reading, and when it was taken.
    wall: Option<(Time, Time)>,
    pub(crate) clock: StampClock,
    pub(crate) counts: Counts,
    /// As written last.
    written: Counts,
    pub(crate) knowledge: Knowledge,
    pub(crate) evicted: Evicted,
    pub(crate) stability: Stability,
    pub(crate) index: Index,
    pub(crate) audit: Option<Audit>,
    pub(crate) recovery: Recovery,
    /// Scratch space for encoding records.
    pub(crate) buffer: BytesMut,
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
    pub(crate) catch_ups: Vec<CatchUp>,
    dirty: bool,
}

/// What may happen only once a write is durable.
#[derive(Clone, Debug)]
pub(crate) enum Promise {
    Reply { id: RequestId, result: Result<Reply, Error> },
    Send { to: NodeId, message: Box<Message> },
    CaughtUp { with: NodeId, as_of: Time },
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
    Part(Page),
    /// Records for a peer whose copies are corrupt.
    Fetch(Fetch),
    /// The change index from this change, to check a part against.
    Audit(Page, u64),
    /// A page of an index or of the records, to load or rebuild the indexes.
    Recover(Pass),
}

impl Node {
    /// Creates a site from its recovered state. `boot` must be random on each start, also after a restore: it keeps
    /// version numbers from being reused.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid, or the recovered state is corrupt, another node's, or written under
    /// another conflict policy.
    pub fn new(config: Config, recovered: &Recovered, boot: BootId, now: Time) -> Result<Self, ConfigError> {
        config.validate().map_err(Broken::logged)?;
        let Metadata { counts, identity, knowledge, evicted, upstreams, lost_checkpoint, writes } =
            Metadata::open(&config, recovered, boot)?;
        let mut stage = Stage::new(boot);
        writes.into_iter().for_each(|write| stage.write(write));
        let damage = lost_checkpoint.then_some(Event::MetadataDamaged { what: "a link's checkpoint" });
        // What earlier runs have given is of no account: a write is later than what it replaces, whatever the clock says.
        let mut clock = StampClock::new(0, config.drift_max);
        clock.reserved(UNRESERVED);
        Ok(Self {
            store: recovered.store,
            boot,
            identity,
            now,
            wall: None,
            clock,
            counts,
            written: counts,
            knowledge,
            evicted,
            stability: Stability::default(),
            index: Index::new(boot.get()),
            audit: None,
            recovery: if counts.keys == 0 { Recovery::Done } else { Recovery::Due },
            buffer: BytesMut::new(),
            stage,
            out: damage.into_iter().map(Output::Event).collect(),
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
            catch_ups: Vec::new(),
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

    /// Allows the next site that is heard as `peer` to be of another cluster. The two clusters then become one, and
    /// their records merge. This cannot be undone. The permission ends when the site stops.
    ///
    /// # Errors
    ///
    /// Fails if `peer` is not in [`Config::links`].
    pub fn merge_with(&mut self, peer: NodeId) -> Result<(), Error> {
        self.upstreams.get_mut(&peer).ok_or(UNLINKED)?.peer.may_merge = true;
        Ok(())
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.recovery == Recovery::Done
    }

    pub(crate) fn known_of_key(&self, key: &[u8]) -> VersionVector {
        self.with_own(self.knowledge.of_key(key))
    }

    /// Adds the writes of the current epoch. Those of earlier epochs are in `knowledge`.
    fn with_own(&self, mut known: VersionVector) -> VersionVector {
        if self.counts.writes > self.identity.writes_before {
            // A vector without room for this site claims less than is true, which is safe.
            let _ = known.raise(self.identity.epochs.current, self.counts.writes);
        }
        known
    }

    /// Returns the wall clock in milliseconds, if it is known.
    pub(crate) fn wall(&self) -> Option<u64> {
        self.wall.map(|(wall, at)| time_of(HybridStamp::at(wall + self.now.since(at))).millis())
    }

    pub(crate) fn is_far_ahead(&self, stamp: HybridStamp) -> bool {
        self.wall().is_some_and(|wall| stamp.millis().saturating_sub(wall) > tolerance(self.config.drift_max))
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
            (Purpose::Fetch(fetch), None) => self.fetch_read(fetch, records),
            (Purpose::Audit(page, first), Some(scanned)) => self.audit_scanned(page, first, scanned),
            (Purpose::Recover(pass), Some(scanned)) => self.recovery_scanned(pass, scanned),
            (Purpose::Part(page), Some(scanned)) => self.part_scanned(page, scanned),
            _ => {}
        }
    }

    /// Hands out what was written, and the counters with it.
    fn seal(&mut self) {
        if self.written != self.counts {
            self.written = self.counts;
            self.stage.write(self.counts.write());
        }
        if std::mem::take(&mut self.evicted.is_dirty) {
            self.stage.write(self.evicted.write());
        }
        self.out.extend(self.stage.seal().map(Output::Work));
    }

    pub(crate) fn write_identity(&mut self) {
        self.stage.write(self.identity.write());
    }

    pub(crate) fn write_knowledge(&mut self) {
        if std::mem::take(&mut self.unforgettable) > 0 {
            self.oldest_removed = 0;
        }
        self.stage.write(self.knowledge.write());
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
            Promise::CaughtUp { with, as_of } => {
                self.upstreams.entry(with).and_modify(|link| link.even = Some(as_of));
            }
        }
    }

    fn receive(&mut self, from: NodeId, message: Message) {
        let Some(link) = self.upstreams.get(&from) else {
            return self.refuse(from, "the sender is not in `Config::links`");
        };
        match message {
            Message::Pull { settles, .. } if settles != self.config.conflicts.number() => {
                self.refuse(from, "the sender uses a different `Config::conflicts`");
            }
            Message::Pull { call, place, mut known, hold, .. } => {
                let header = Header::detach(&mut known);
                if self.admit(from, header.as_ref()) {
                    self.upstreams.entry(from).and_modify(Upstream::reset_backoff);
                    self.pulled(from, (call, hold), place, known, header);
                }
            }
            Message::Changes { call, place, behind, records, known } => {
                self.changes(from, call, (place, behind), records, known);
            }
            Message::Part { call, place, from: first, records, known } => {
                self.part(from, call, place, first, records, known);
            }
            // These have no header, so the last pull or reply decides.
            Message::Fetch { .. } | Message::Fetched { .. } if !link.peer.is_admitted => {}
            Message::Fetch { call, keys } => self.answer_fetch(from, call, keys),
            Message::Fetched { call, records } => self.fetched(from, call, records),
        }
    }

    /// Does whatever can be done now.
    fn wake(&mut self) {
        loop {
            while let Some(promise) = self.stage.kept() {
                self.keep(promise);
            }
            self.recover();
            if self.is_ready() {
                self.begin_turn();
                self.pull();
                self.fetch();
                self.serve();
            }
            if !self.stage.has_kept() {
                break;
            }
        }
        self.answer_catch_ups();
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
            Input::Message { from, message } => self.receive(from, message),
            Input::Deadline => {}
            Input::Wall(wall) => {
                self.wall = Some((wall, self.now));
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
        let deadlines = self.pull_deadlines().chain(self.holds()).chain(self.fetch_deadlines());
        let links = deadlines.min().filter(|_| self.recovery == Recovery::Done);
        self.catch_ups.iter().map(|call| call.deadline).chain(links).min()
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
    /// The store ID, from which the origins of this site's writes are derived.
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
    /// Time since this site was last caught up; [`Duration::MAX`] if it has not been since startup. It is measured when
    /// the status is taken, so it does not show that a recent write has arrived.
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
