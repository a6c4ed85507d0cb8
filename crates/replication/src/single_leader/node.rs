use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};

use bytes::Bytes;
use quorate_core::{BootId, Core, Fingerprint, NodeId, StoreId, Time};

use super::config::{Config, Start};
use super::entry::{Epoch, Mark};
use super::error::Error;
use super::follow::Pulling;
use super::io::{
    Event, Input, LOG, Output, Promotion, Recovered, Reply, Request, RequestId, STATE_BASE, STATE_OWNER,
    STATE_REIGN, STATE_STANDING, log_key,
};
use super::lead::Writes;
use super::log::{Log, read_base};
use super::message::{Body, Message};
use super::promote::{Candidacy, Canvass};
use super::read::Queries;
use super::reign::read_reign;
use super::serve::Peer;
use super::standing::Standing;
use super::tentative::Tentative;
use crate::error::ConfigError;
use crate::io::Urgency;
use crate::key::{Key, KeyspaceId};
use crate::storage::{Write, owner};
use crate::wire::Reader;
use crate::work::{Finished, ReadId, Stage, Work};

/// A leader or follower as a sans-IO state machine. Most applications use [`Replica`](super::Replica), which runs it on
/// Tokio.
///
/// A driver follows the [`Core`] contract and executes each [`Work`] request.
#[derive(Clone, Debug)]
pub struct Node {
    pub(crate) config: Config,
    pub(crate) boot: BootId,
    pub(crate) store: StoreId,
    pub(crate) now: Time,
    /// The store that founded the log; zero while none is known.
    pub(crate) history: StoreId,
    pub(crate) epoch: Epoch,
    /// Whose epoch it is, as far as is known.
    pub(crate) leader: Option<NodeId>,
    /// Whether this node has led in this epoch: then it goes on after a restart.
    pub(crate) has_led: bool,
    /// Whether the epoch is durable: nothing is said in it before.
    pub(crate) speaks: bool,
    pub(crate) role: Role,
    pub(crate) log: Log,
    /// Whether this store has ever had all that its node had acknowledged: then it always knows what it lacks.
    pub(crate) is_trusted: bool,
    /// The last entry that was here, and acknowledged, before everything was removed.
    pub(crate) floor: Mark,
    pub(crate) started: Time,
    /// Up to which index the log is durable.
    pub(crate) durable: u64,
    /// Counts how often the log has lost its end: what was being written before says nothing of what is there now.
    pub(crate) generation: u64,
    /// The last index for which a promise was made.
    promised: u64,
    pub(crate) standing: Standing,
    pub(crate) stage: Stage<Promise>,
    pub(crate) out: VecDeque<Output>,
    reading: BTreeMap<ReadId, Purpose>,
    reads: u64,
    /// The store that each node was last heard with.
    stores: BTreeMap<NodeId, StoreId>,
    /// Who has asked for entries in this epoch.
    pub(crate) peers: BTreeMap<NodeId, Peer>,
    pub(crate) claim_at: Time,
    pub(crate) canvass: Option<Canvass>,
    /// The last one. Each boot begins elsewhere.
    pub(crate) canvasses: u64,
    /// When this node offers to lead, unless it hears of a leader.
    pub(crate) offer_at: Option<Time>,
    pub(crate) pulling: Pulling,
    pub(crate) writes: Writes,
    pub(crate) queries: Queries,
    pub(crate) tentative: Tentative,
    dirty: bool,
}

/// What a node does in its epoch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Role {
    Leader,
    Candidate(Candidacy),
    Replica,
}

/// What may happen only once a write is durable.
#[derive(Clone, Debug)]
pub(crate) enum Promise {
    /// The log is durable up to here, unless it has lost its end since.
    Durable { generation: u64, index: u64 },
    /// The epoch is durable.
    Reign(Epoch),
    /// A message goes out, unless there is another epoch.
    Send { to: NodeId, epoch: Epoch, body: Box<Body> },
    /// A promotion is complete.
    Leads { id: RequestId, epoch: Epoch },
}

/// What a read is for.
#[derive(Clone, Debug)]
pub(crate) enum Purpose {
    /// Entries behind this one, for a node that is behind those at hand.
    Entries { to: NodeId, after: Mark },
    /// Records for a node that lacks them, as of this index at the latest.
    Fetch { to: NodeId, call: u64, through: u64, keys: Vec<Bytes> },
    /// Somebody's read.
    Query(RequestId),
    /// What is to be removed.
    Clear(KeyspaceId),
    /// The end of the log, which was lost.
    Rewind,
}

impl Node {
    /// Creates a node from its recovered state. `boot` must be new on each start.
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
        let state = |name| recovered.state(name);
        let reign = state(STATE_REIGN).map(read_reign).transpose().map_err(damaged)?;
        let base = state(STATE_BASE).map(|bytes| read_base(&mut Reader::new(bytes.clone())));
        let standing = state(STATE_STANDING).map(Standing::from_bytes).transpose().map_err(damaged)?;
        let standing = standing.unwrap_or(Standing::New { through: None });
        let mut log = Log::new(base.transpose().map_err(damaged)?.unwrap_or_default());
        // What is being removed needn't be whole.
        let entries = if standing == Standing::Clearing { &[] } else { &recovered.log[..] };
        for (index, epoch, len) in entries {
            if log.push_known(*epoch, *len) != *index {
                return Err(ConfigError {
                    field: "recovered",
                    reason: "the stored log has a gap; rejoin with empty storage",
                });
            }
        }
        let is_new = reign.is_none();
        if let (true, Start::Found { leader }) = (is_new, config.start) {
            if !config.members.contains(&leader) {
                return Err(ConfigError {
                    field: "start",
                    reason: "the initial leader must be in `members`",
                });
            }
        }
        let reign = reign.unwrap_or_default();
        let mut node = Self {
            boot,
            store: recovered.store,
            now,
            history: reign.history,
            epoch: reign.epoch,
            leader: reign.leader,
            has_led: reign.has_led,
            speaks: true,
            role: Role::Replica,
            is_trusted: reign.is_trusted,
            floor: reign.floor,
            started: now,
            durable: log.last().index,
            promised: log.last().index,
            generation: 0,
            tentative: Tentative::inherit(log.last()),
            log,
            standing,
            stage,
            out: VecDeque::new(),
            reading: BTreeMap::new(),
            reads: 0,
            stores: BTreeMap::new(),
            peers: BTreeMap::new(),
            claim_at: now,
            canvass: None,
            canvasses: boot.get() >> 1,
            offer_at: None,
            pulling: Pulling::new(boot),
            writes: Writes::default(),
            queries: Queries::default(),
            dirty: true,
            config,
        };
        let founder = if let Start::Found { leader } = node.config.start { Some(leader) } else { None };
        // Without a predecessor, there is nothing that it can have acknowledged.
        node.is_trusted |= is_new && founder.is_some();
        if is_new && founder == Some(node.config.node) {
            node.history = node.store;
            node.standing = Standing::Full;
            node.write_standing();
            node.reign(Epoch { number: 1, store: node.store }, Some(node.config.node));
            node.lead();
        } else if node.has_led && node.standing == Standing::Full {
            // Only what was durable here has ever been sent, so the log goes on where it ends.
            node.role = Role::Leader;
        } else if !node.is_led() {
            node.offer_after(node.turn_to_offer());
        }
        Ok(node)
    }

    fn message(&mut self, from: NodeId, message: Message) {
        let Message { history, store, boot, epoch, body } = message;
        if from == self.config.node || !self.config.members.contains(&from) {
            return self.refuse(from, "the sender is not a peer in `Config::members`");
        }
        if self.history != history && self.history.get() != 0 && history.get() != 0 {
            // A founder that has lost its storage founds another log.
            if self.role == Role::Leader && self.history == self.store && self.peers.is_empty() {
                self.reign(self.epoch, None);
                self.offer_at = None;
                self.event(Event::Unfollowed { by: from });
            }
            return self.refuse(from, "the sender has a different log: the group was bootstrapped twice");
        }
        self.recognise(from, store);
        if history.get() != 0 && self.history.get() == 0 {
            self.history = history;
            self.write_reign();
        }
        if epoch < self.epoch {
            let answer = match (self.leader, &body) {
                (Some(by), _) => Body::Claim { by },
                // Nobody may know any more whose epoch it is, and who would lead has to hear of it.
                (None, Body::Canvass { call }) => self.standpoint(*call),
                _ => return,
            };
            if self.speaks {
                self.send(from, answer, Urgency::Normal);
            }
            return;
        }
        let owner = if let Body::Claim { by } = body { Some(by) } else { None };
        if epoch > self.epoch {
            self.reign(epoch, owner);
            owner.into_iter().for_each(|leader| self.event(Event::Epoch { epoch, leader }));
        } else if let (Some(leader), None) = (owner, self.leader) {
            self.leader = owner;
            self.write_reign();
            self.event(Event::Epoch { epoch, leader });
        }
        match body {
            Body::Claim { by } => {
                // It is about to lead.
                let later = self.now + self.silence();
                self.offer_at = self.offer_at.map(|at| if by == from { at.max(later) } else { at });
            }
            Body::Canvass { call } if self.speaks => {
                let body = self.standpoint(call);
                self.send(from, body, Urgency::Normal);
            }
            Body::Canvass { .. } => {}
            Body::Canvassed { call, last, witness, is_led } => {
                self.canvassed(from, call, (last, witness), is_led);
            }
            Body::Pull { call, after, durable, is_full, witness, hold, heard } => {
                self.pulled(from, boot, (call, heard), (after, durable), (is_full, witness), hold);
            }
            Body::Entries { call, after, entries, last, offset, age } => {
                self.entries(from, call, after, entries, (last, offset, age));
            }
            Body::Off { call, first, base } => self.off(from, call, first, base),
            Body::Fetch { call, wanted } => self.fetch_requested(from, call, wanted),
            Body::Fetched { call, through, records, next } => {
                self.fetched(from, call, through, records, next)
            }
        }
    }

    /// A node that comes back with another store has forgotten everything.
    ///
    /// A late message of the lost one counts as it would have before: whatever it vouches for, the new store has by the
    /// time it [counts](Self::confirmed_for) itself. To tell which of two is the later one isn't needed.
    fn recognise(&mut self, node: NodeId, store: StoreId) {
        if self.stores.insert(node, store).is_some_and(|before| before != store) {
            self.peers.remove(&node);
            self.event(Event::Replaced { node, store });
        }
    }

    fn finished(&mut self, finished: Finished) {
        let (id, records, scanned) = match finished {
            Finished::Persisted(id) => return self.stage.persisted(id),
            Finished::Read { id, records } => (id, records, None),
            Finished::Scanned { id, scanned } => (id, Vec::new(), Some(scanned)),
        };
        let Some(purpose) = self.reading.remove(&id) else { return };
        match (purpose, scanned) {
            (Purpose::Entries { to, after }, Some(scanned)) => self.entries_read(to, after, id, &scanned),
            (Purpose::Fetch { to, call, through, .. }, Some(scanned)) => {
                self.records_scanned(to, call, through, scanned);
            }
            (Purpose::Fetch { to, call, through, keys }, None) => {
                self.records_read(to, call, through, keys, records);
            }
            (Purpose::Query(query), None) => self.query_read(query, id, records),
            (Purpose::Clear(keyspace), Some(scanned)) => self.clear_read(id, keyspace, &scanned),
            (Purpose::Rewind, Some(scanned)) => self.rewind_read(id, &scanned),
            _ => {}
        }
    }

    /// Has the storage read something, as of everything that was written before.
    pub(crate) fn read(&mut self, purpose: Purpose, work: impl FnOnce(ReadId) -> Work) -> ReadId {
        self.seal();
        self.reads += 1;
        let id = ReadId(self.reads);
        self.reading.insert(id, purpose);
        self.out.push_back(Output::Work(work(id)));
        id
    }

    fn keep(&mut self, promise: Promise) {
        match promise {
            Promise::Durable { generation, index } if generation == self.generation => {
                self.durable = self.durable.max(index);
            }
            Promise::Reign(epoch) => self.speaks |= epoch == self.epoch,
            Promise::Send { to, epoch, body } if epoch == self.epoch => self.send(to, *body, Urgency::Bulk),
            Promise::Leads { id, epoch } => {
                let result = if epoch == self.epoch { Ok(Reply::Leads(epoch)) } else { Err(Error::Outbid) };
                self.reply(id, result);
            }
            Promise::Durable { .. } | Promise::Send { .. } => {}
        }
    }

    /// Does whatever can be done now.
    fn turn(&mut self) {
        loop {
            while let Some(promise) = self.stage.kept() {
                self.keep(promise);
            }
            self.expire();
            self.settle();
            self.canvass();
            self.campaign();
            self.claim();
            self.acknowledge();
            self.answer_queries();
            self.follow();
            self.serve();
            if !self.stage.has_kept() {
                break;
            }
        }
        self.seal();
    }

    /// Hands out what was written, with the promise that the log is durable then.
    fn seal(&mut self) {
        self.trim();
        let last = self.log.last().index;
        if last > self.promised {
            self.promised = last;
            self.stage.promise(Promise::Durable { generation: self.generation, index: last });
            self.writes.appended(last, self.now);
        }
        self.out.extend(self.stage.seal().map(Output::Work));
    }

    /// Keeps the log within its bound. It may exceed it by an eighth, so that the base isn't written each time.
    fn trim(&mut self) {
        let max = self.config.log_bytes_max;
        if self.log.bytes() > max.saturating_add(max / 8) {
            self.trim_while(|log| log.bytes() > max);
        }
    }

    /// Drops the oldest entries. Who lacks them has to fetch all records.
    pub(crate) fn trim_while(&mut self, goes_on: impl Fn(&Log) -> bool) {
        if self.pulling.rewind.is_some() {
            return;
        }
        while goes_on(&self.log) && self.log.base().index < self.durable {
            let Some(index) = self.log.trim() else { break };
            self.stage.write(Write::Record { key: Key::new(LOG, log_key(index)), record: None });
        }
        self.write_base();
    }

    /// The log is another one, which ends here.
    pub(crate) fn log_replaced(&mut self) {
        self.generation += 1;
        self.promised = self.log.last().index;
        self.durable = self.durable.min(self.promised);
        self.writes.truncated(self.promised);
        // Others may have what was here before: that is no acknowledgement of what will take its place.
        let log = &self.log;
        self.peers.values_mut().filter(|peer| !log.contains(peer.after)).for_each(|peer| peer.matched = 0);
    }

    pub(crate) fn send(&mut self, to: NodeId, body: Body, urgency: Urgency) {
        let Self { history, store, boot, epoch, .. } = *self;
        let message = Message { history, store, boot, epoch, body };
        self.out.push_back(Output::Send { to, message, urgency });
    }

    pub(crate) fn reply(&mut self, id: RequestId, result: Result<Reply, Error>) {
        self.out.push_back(Output::Reply { id, result });
    }

    pub(crate) fn event(&mut self, event: Event) {
        self.out.push_back(Output::Event(event));
    }

    pub(crate) fn refuse(&mut self, from: NodeId, reason: &'static str) {
        self.event(Event::Refused { from, reason });
    }

    /// Whether the records are exactly what the log makes, and nothing is missing.
    pub(crate) fn is_full(&self) -> bool {
        self.standing == Standing::Full && self.pulling.rewind.is_none()
    }

    pub(crate) fn last(&self) -> Mark {
        self.log.last()
    }
}

impl Core for Node {
    type Input = Input;
    type Output = Output;

    fn handle(&mut self, now: Time, input: Input) {
        self.now = self.now.max(now);
        self.dirty = true;
        match input {
            Input::Message { from, message } => self.message(from, message),
            Input::Deadline => {}
            Input::Finished(finished) => self.finished(finished),
            Input::Request { id, request, deadline } => match request {
                Request::Write { changes, acknowledge } => self.write(id, &changes, acknowledge, deadline),
                Request::Read { keys, freshness } => self.query(id, keys, freshness, deadline),
                Request::Promote(_) if self.history.get() == 0 => self.reply(id, Err(Error::Unfounded)),
                Request::Promote(Promotion::Lossless) if self.role == Role::Leader => {
                    self.affirm(id, deadline)
                }
                Request::Promote(promotion) => self.promote(id, promotion, deadline),
            },
        }
    }

    fn poll(&mut self) -> Option<Output> {
        if std::mem::take(&mut self.dirty) {
            self.turn();
        }
        self.out.pop_front()
    }

    fn deadline(&self) -> Option<Time> {
        let requests = [self.requests_deadline(), self.promotion_deadline()];
        let times = [self.claims_deadline(), self.pull_deadline()];
        requests.into_iter().chain(times).flatten().chain(self.holds()).min()
    }

    fn fingerprint(&self) -> u64 {
        let mut hasher = Fingerprint::default();
        (self.store, self.history, self.epoch, self.leader, self.has_led, self.speaks, &self.role)
            .hash(&mut hasher);
        (self.is_trusted, self.canvass.is_some(), self.offer_at.is_some()).hash(&mut hasher);
        (&self.log, self.durable, &self.standing, self.stage.promised()).hash(&mut hasher);
        for (node, peer) in &self.peers {
            (node, peer.after, peer.matched, peer.is_full).hash(&mut hasher);
        }
        hasher.finish()
    }
}
