use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};

use quorate_core::{BootId, Core, Fingerprint, NodeId, StoreId, Time};
use quorate_storage::KeyspaceId;
use quorate_storage::error::ConfigError;
use quorate_storage::internal::restored;
use quorate_storage::internal::stage::Stage;
use quorate_storage::io::{Finished, ReadId, Urgency, Work};

use super::config::{Config, Start};
use super::entry::{Epoch, Mark};
use super::error::Error;
use super::follow::Pulling;
use super::format::{Migration, Segments};
use super::handshake::{Contact, Settings};
use super::install::Installer;
use super::io::{Event, Input, Output, Promotion, Recovered, Reply, Request, RequestId, STATE_OWNER};
use super::lead::Writes;
use super::log::Log;
use super::message::{Body, Message};
use super::metadata::{Group, Metadata};
use super::promote::{Candidacy, Canvass};
use super::read::Queries;
use super::repair::Repairs;
use super::restart::{Restart, Restore};
use super::serve::Peer;
use super::standing::Standing;
use super::tentative::Tentative;
use super::transfer::Fetch;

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
    /// The ID of the cluster instance and its log; zero while none is known.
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
    pub(crate) reading: BTreeMap<ReadId, Purpose>,
    reads: u64,
    pub(crate) contacts: BTreeMap<NodeId, Contact>,
    pub(crate) group: Group,
    pub(crate) segments: Segments,
    /// While this is set, the node ignores messages and holds requests back.
    pub(crate) migration: Option<Migration>,
    pub(crate) restart: Restart,
    pub(crate) repairs: Repairs,
    pub(crate) installer: Installer,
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
    /// The node has caught up.
    Full,
    /// A promotion is complete.
    Leads { id: RequestId, epoch: Epoch },
}

/// What a read is for.
#[derive(Clone, Debug)]
pub(crate) enum Purpose {
    /// Entries behind this one, for a node that is behind those at hand.
    Entries { to: NodeId, after: Mark },
    /// The checksums for the [`Fetch`](Self::Fetch) that follows.
    Checksums,
    /// Records for a peer.
    Fetch(Box<Fetch>),
    /// A page in format 1.
    Migrate,
    /// Somebody's read.
    Query(RequestId),
    /// What is to be removed.
    Clear(KeyspaceId),
    /// A page that an installation erases or moves.
    Install(KeyspaceId),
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
        let invalid = |field, reason| ConfigError { field, reason };
        let source = restored::source(&recovered.states).map_err(|_| {
            invalid("recovered", "the restore did not finish; restore into empty storage again")
        })?;
        let metadata = Metadata::read(recovered)
            .map_err(|_| invalid("recovered", "stored metadata is corrupt or from a newer version"))?;
        let (owner, log) = (metadata.bind(config.node)?, metadata.log(recovered)?);
        let Metadata { reign, standing, group, migration, .. } = metadata;
        let is_new = reign.history.get() == 0;
        if matches!(config.start, Start::Found { leader } if is_new && !config.members.contains(&leader)) {
            let error = invalid("start", "the initial leader must be in `members`");
            return Err(error.logged(format_args!("got {:?} and members {:?}", config.start, config.members)));
        }
        let (store, settings, is_format_2) = (recovered.store, Settings::of(&config), group.is_some());
        let group = group.unwrap_or(Group { store, is_unfollowed: false, restore: None, settings });
        let is_backup = source.is_some() || group.store != store;
        let mut node = Self {
            boot,
            store,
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
            segments: Segments::recovered(recovered.log.iter().map(|(index, ..)| *index)),
            log,
            standing,
            stage: Stage::new(boot),
            out: VecDeque::new(),
            reading: BTreeMap::new(),
            reads: 0,
            contacts: BTreeMap::new(),
            group: Group { store, ..group },
            migration,
            restart: Restart::default(),
            repairs: Repairs::default(),
            installer: Installer::default(),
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
        if !is_format_2 {
            owner.iter().for_each(|owner| node.write_state(STATE_OWNER, owner));
            node.write_reign();
            node.write_base();
            node.write_standing();
        }
        node.write_group();
        if is_backup {
            node.stage.write(restored::handled());
        }
        if is_backup && !is_new {
            node.history = restored::Rename::of(&recovered.states)
                .map_or(node.history, |rename| rename.store(node.history));
            node.restored(Restore::Backup);
        }
        node.migrate();
        if is_new && node.config.start == (Start::Found { leader: node.config.node }) {
            node.bootstrap();
        }
        Ok(node)
    }

    /// Starts a request.
    pub(crate) fn execute(&mut self, id: RequestId, request: Request, deadline: Time) {
        match request {
            Request::Write { changes, acknowledge } => self.write(id, &changes, acknowledge, deadline),
            Request::Read { keys, freshness } => self.query(id, keys, freshness, deadline),
            Request::Promote(_) if self.history.get() == 0 => self.reply(id, Err(Error::Unfounded)),
            Request::Promote(Promotion::Lossless) if self.role == Role::Leader => self.affirm(id, deadline),
            Request::Promote(promotion) => self.promote(id, promotion, deadline),
        }
    }

    fn finished(&mut self, finished: Finished) {
        let id = match finished {
            Finished::Persisted(id) => return self.stage.persisted(id),
            Finished::Read { id, .. } | Finished::Scanned { id, .. } => id,
        };
        let Some(purpose) = self.reading.remove(&id) else { return };
        match (purpose, finished) {
            (Purpose::Checksums, checksums) => self.checksums_read(id, checksums),
            (Purpose::Fetch(fetch), records) => self.records_read(*fetch, records),
            (Purpose::Query(query), Finished::Read { records, .. }) => self.query_read(query, id, records),
            (purpose, Finished::Scanned { scanned, .. }) => match purpose {
                Purpose::Entries { to, after } => self.entries_read(to, after, id, &scanned),
                Purpose::Clear(keyspace) => self.clear_read(id, keyspace, &scanned),
                Purpose::Install(keyspace) => self.install_read(keyspace, scanned),
                Purpose::Rewind => self.rewind_read(id, &scanned),
                Purpose::Migrate => self.migrate_page(scanned),
                _ => {}
            },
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
            Promise::Full => {
                self.pulling.tell_again();
                self.event(Event::Full);
            }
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
            if self.migration.is_some() {
                self.release();
                break;
            }
            self.expire();
            self.settle();
            self.resume();
            self.adopt_settings();
            self.canvass();
            self.campaign();
            self.release();
            self.claim();
            self.acknowledge();
            self.answer_queries();
            self.advance_staging();
            self.install();
            self.follow();
            self.repair();
            self.serve();
            if !self.stage.has_kept() {
                break;
            }
        }
        self.seal();
    }

    /// Hands out what was written, with the promise that the log is durable then.
    fn seal(&mut self) {
        let last = self.log.last().index;
        self.stage.extend(self.segments.close(last));
        self.trim();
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
        if self.pulling.rewind.is_some() || self.migration.is_some() {
            return;
        }
        while goes_on(&self.log) && self.log.base().index < self.durable {
            self.log.trim();
        }
        self.stage.extend(self.segments.trim(self.log.base().index));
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
        self.standing == Standing::Full && !self.pulling.is_replacing()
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
            Input::Message { from, message } if self.migration.is_none() => self.message(from, message),
            Input::Message { .. } | Input::Deadline => {}
            Input::Finished(finished) => self.finished(finished),
            Input::Request { id, request, deadline } => self.submit(id, request, deadline),
        }
    }

    fn poll(&mut self) -> Option<Output> {
        if std::mem::take(&mut self.dirty) {
            self.turn();
        }
        self.out.pop_front()
    }

    fn deadline(&self) -> Option<Time> {
        if self.migration.is_some() {
            return self.restart_deadline();
        }
        let requests = [self.requests_deadline(), self.promotion_deadline(), self.restart_deadline()];
        let times = [self.claims_deadline(), self.pull_deadline(), self.repairs.deadline()];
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
