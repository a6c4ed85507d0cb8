//! The node: owns the components, routes inputs to them, and runs the transitions that span several.

mod epoch;
mod receive;
#[cfg(feature = "driver")]
mod redundancy;
#[cfg(test)]
mod tests;

use std::hash::{Hash, Hasher};
use std::time::Duration;

use quorate_core::{BootId, Core, Fingerprint, Time};
use quorate_storage::error::InvalidConfig;
use quorate_storage::internal::outbox::ReadResult;
use quorate_storage::internal::{owner, restored};
use quorate_storage::io::{Finished, Urgency};

use super::config::{Acknowledge, Config, Start};
use super::context::Ctx;
use super::election::{Election, campaign};
use super::entry::{Change, encode};
use super::error::Error;
use super::followers::Followers;
use super::format::Segments;
use super::handshake::Handshakes;
use super::held::{Call, Held};
use super::io::{Event, Input, Output, Promotion, Reply, Request, RequestId};
use super::message::first_call;
use super::metadata::{EpochState, Group, Metadata, Restore};
use super::outbox::{Deferred, Outbox, Purpose};
use super::pull::Puller;
use super::reads::Reads;
use super::records::{Installation, Records};
use super::recovered::Recovered;
use super::restart::Restart;
use super::role::Role;
use super::status::{Lag, Status};
use super::stored_log::StoredLog;
use super::sync_state::SyncState;
use super::transfer::Transfers;
use super::writes::Writes;

/// A leader or follower as a sans-IO state machine. Most applications use [`Replica`](super::Replica), which
/// runs it on Tokio.
///
/// A driver follows the [`Core`] contract and executes each [`Output::Work`] request.
#[derive(Clone, Debug)]
pub struct Node {
    cx: Ctx,
    handshakes: Handshakes,
    restart: Restart,
    election: Election,
    followers: Followers,
    transfers: Transfers,
    puller: Puller,
    records: Records,
    writes: Writes,
    reads: Reads,
    held: Held,
    /// Whether an input has arrived since the last turn.
    is_dirty: bool,
}

impl Node {
    /// Creates a node from its recovered state. `boot` must be new on each start.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid, or the recovered state is another node's, cannot be decoded or
    /// needs an [`upgrade`](crate::protocol::upgrade).
    pub fn new(
        config: Config,
        recovered: &Recovered,
        boot: BootId,
        now: Time,
    ) -> Result<Self, InvalidConfig> {
        config.validate()?;
        let invalid = |field: &'static str, reason: &str| InvalidConfig::conflict(field, reason);
        let source = restored::source(&recovered.states).map_err(|_| {
            invalid("recovered", "the restore did not finish; restore into empty storage again")
        })?;
        let store = recovered.store;
        let stored =
            Metadata::read(&recovered.states).map_err(|error| invalid("recovered", &error.to_string()))?;
        let is_first_start = stored.is_none();
        let metadata = stored.unwrap_or_else(|| Metadata::new(&config, store));
        owner::check(&metadata.owner, config.node)?;
        let log = metadata.log(&recovered.log)?;
        let mut out = Outbox::new(boot, Output::Work);
        if is_first_start {
            for (name, value) in metadata.entries() {
                out.write_state(name, &value);
            }
        }
        let Metadata { state, sync, group, .. } = metadata;
        let is_new = state.history.get() == 0;
        if is_new {
            config.validate_start()?;
        }
        let is_backup = source.is_some() || group.store != store;
        let segments = Segments::recovered(recovered.log.iter().map(|(index, ..)| *index));
        let mut cx = Ctx {
            boot,
            store,
            now,
            inputs: 0,
            state,
            group: Group { store, ..group },
            sync,
            role: Role::Follower,
            is_epoch_durable: true,
            is_unverified: false,
            is_rolling_back: false,
            is_staging: false,
            last_fetch: first_call(boot),
            log: StoredLog::new(log, segments, config.tail_bytes_max),
            out,
            config,
        };
        cx.write_group();
        cx.out.extend(is_backup.then(restored::handled));
        let mut node = Self::with_context(cx);
        if is_backup && !is_new {
            let history = &mut node.cx.state.history;
            *history =
                restored::Rename::of(&recovered.states).map_or(*history, |rename| rename.store(*history));
            node.restored(Restore::Backup);
        }
        node.restart.begin(&mut node.cx);
        if !node.cx.is_leader() {
            node.election.await_leader(&node.cx, node.puller.is_led(&node.cx));
        }
        if is_new && node.cx.config.start == (Start::Found { leader: node.cx.config.node }) {
            node.bootstrap();
        }
        Ok(node)
    }

    fn with_context(cx: Ctx) -> Self {
        Self {
            handshakes: Handshakes::default(),
            restart: Restart::default(),
            election: Election::new(&cx),
            followers: Followers::default(),
            transfers: Transfers::default(),
            puller: Puller::new(cx.boot),
            records: Records::default(),
            writes: Writes::default(),
            reads: Reads::new(cx.log.last()),
            held: Held::default(),
            is_dirty: true,
            cx,
        }
    }

    /// Returns the node's current status.
    pub fn status(&self) -> Status {
        let Self { cx, followers, puller, .. } = self;
        let last = cx.log.last();
        let leads = cx.is_leader();
        let (leader_last, _) = puller.leader_at();
        let own = Lag {
            entries: leader_last.saturating_sub(last.index),
            bytes: puller.lag_bytes(cx),
            time: puller.fresh().map_or(Duration::MAX, |fresh| cx.now.since(fresh.time)),
        };
        let behind = |matched: u64| Lag {
            entries: last.index.saturating_sub(matched),
            bytes: cx.log.offset_at(last.index) - cx.log.offset_at(matched),
            time: cx.log.written_after(matched).map_or(Duration::ZERO, |at| cx.now.since(at)),
        };
        Status {
            node: cx.config.node,
            store: cx.store,
            epoch: cx.state.epoch,
            leader: cx.state.leader,
            leads,
            last,
            is_full: self.restart.is_ready(cx, puller.fresh().is_some()),
            lag: if leads { Lag::default() } else { own },
            replicas: followers
                .iter()
                .filter(|_| leads)
                .map(|(node, peer)| (node, behind(peer.matched)))
                .collect(),
            exposed: if leads { followers.unreplicated(cx) } else { 0 },
        }
    }

    /// Returns the reason why the node is not ready to serve, if there is one.
    pub(crate) fn readiness(&self, now: Time) -> Result<(), &'static str> {
        let Self { cx, followers, puller, .. } = self;
        let is_recent = |at: Time| now.since(at) <= cx.config.election_timeout();
        if !cx.has_log() {
            Err("no log on this node: the leader is unreachable or the group was never bootstrapped")
        } else if !self.restart.is_ready(cx, puller.fresh().is_some()) {
            Err("this node has not caught up")
        } else if cx.is_leader() {
            let heard = followers.iter().filter(|(_, follower)| is_recent(follower.last_pull)).count();
            let oldest = cx.log.written_after(followers.acknowledged(cx, cx.config.replicas()));
            // An asynchronous leader needs a follower too, once it has reached `exposed_max`.
            let needed = cx.config.replicas().max(usize::from(followers.is_exposed(cx)));
            if heard < needed {
                Err("too few followers are reachable for writes")
            } else if cx.config.replicas() > 0 && !oldest.is_none_or(is_recent) {
                Err("too few followers store the writes; check their disks and connections")
            } else {
                Ok(())
            }
        } else if cx.other_leader().is_some() && puller.fresh().is_some_and(|at| is_recent(at.time)) {
            Ok(())
        } else {
            Err("this follower has no contact with a leader, or lags behind it")
        }
    }

    fn execute(&mut self, Call { id, request, deadline }: Call) {
        let cx = &mut self.cx;
        match request {
            Request::Write { changes, acknowledge } => self.write(id, &changes, acknowledge, deadline),
            Request::Read { keys, freshness } => self.reads.submit(cx, id, keys, freshness, deadline),
            Request::Promote(_) if !cx.has_log() => cx.reply(id, Err(Error::Unfounded)),
            Request::Promote(Promotion::Lossless) if cx.is_leader() => {
                self.reads.confirm_leadership(cx, id, deadline)
            }
            Request::Promote(Promotion::Forced) if cx.is_leader() => {
                cx.reply(id, Ok(Reply::Leads(cx.state.epoch)))
            }
            Request::Promote(promotion) => {
                if let Some(candidacy) = self.election.promote(cx, &self.restart, id, promotion, deadline) {
                    self.become_candidate(candidacy);
                }
            }
        }
    }

    fn write(&mut self, id: RequestId, changes: &[Change], acknowledge: Option<Acknowledge>, deadline: Time) {
        let configured = self.cx.config.replicas();
        let needed = acknowledge.map_or(configured, |mode| mode.replicas(self.cx.config.others()));
        if let Err(error) = self.writes.admit(&self.cx, &self.followers, changes, needed) {
            return self.cx.reply(id, Err(error));
        }
        if self.restart.is_inherited() {
            self.renew_epoch();
        }
        self.append(changes);
        let index = self.cx.log.last().index;
        if configured > 0 {
            self.reads.hold_back(changes, needed.min(configured), index);
        }
        self.writes.insert(id, index, needed, deadline);
    }

    fn append(&mut self, changes: &[Change]) {
        let epoch = self.cx.state.epoch;
        self.records.apply(&mut self.cx, epoch, encode(epoch, changes), changes);
    }

    fn finished(&mut self, finished: Finished) {
        let cx = &mut self.cx;
        let Some((id, purpose, result)) = cx.out.finished(finished) else { return };
        match (purpose, result) {
            (Purpose::Checksums, checksums) => Transfers::checksums_read(cx, id, checksums),
            (Purpose::Fetch(fetch), records) => {
                self.transfers.records_read(cx, &mut self.records.repairs, *fetch, records)
            }
            (Purpose::Client(request), ReadResult::Records(records)) => {
                self.reads.records_read(cx, &mut self.records.repairs, request, id, records);
            }
            (Purpose::OwnCopies, ReadResult::Records(copies)) => {
                self.puller.copies_read(cx, &mut self.records, id, &copies)
            }
            (Purpose::Repair, ReadResult::Page(page)) => self.records.repairs.marks_read(cx, id, &page),
            (Purpose::Recheck, ReadResult::Records(stored)) => {
                self.records.repairs.rechecked(cx, id, &stored)
            }
            (Purpose::Entries { to, after }, ReadResult::Page(page)) => {
                self.followers.entries_read(cx, id, to, after, &page)
            }
            (Purpose::Clear(keyspace), ReadResult::Page(page)) => {
                self.puller.clear_read(cx, &mut self.followers, id, keyspace, page);
            }
            (Purpose::Rollback, ReadResult::Page(page)) => self.puller.rollback_read(cx, id, &page),
            (Purpose::Install(keyspace), ReadResult::Page(page)) => {
                match self.records.install_read(cx, keyspace, page) {
                    Installation::Unchanged => {}
                    Installation::Advanced => self.finish_catch_up(),
                    Installation::Failed => self.puller.discard_open(),
                }
            }
            _ => {}
        }
    }

    fn run_deferred(&mut self, action: Deferred) {
        let current = self.cx.state.epoch;
        let cx = &mut self.cx;
        match action {
            Deferred::LogSynced { generation, index } => cx.log.synced(generation, index),
            Deferred::EpochSynced(epoch) => cx.is_epoch_durable |= epoch == current,
            Deferred::Send { to, epoch, payload } if epoch == current => {
                cx.send_on(Urgency::Bulk, to, *payload)
            }
            Deferred::Send { .. } => {}
            Deferred::CaughtUp => {
                self.puller.acknowledge_again();
                cx.event(Event::Full);
            }
            Deferred::Promoted { id, epoch } => {
                cx.reply(id, if epoch == current { Ok(Reply::Leads(epoch)) } else { Err(Error::Outbid) });
            }
        }
    }

    /// Advances all components until none can make progress.
    fn turn(&mut self) {
        loop {
            while let Some(action) = self.cx.out.next_ready() {
                self.run_deferred(action);
            }
            self.advance_role();
            self.release_held();
            self.advance_data();
            if !self.cx.out.has_ready() {
                break;
            }
        }
        self.cx.flush();
    }

    fn advance_role(&mut self) {
        self.writes.expire(&mut self.cx, &self.followers);
        self.election.expire(&mut self.cx, &self.followers);
        self.reads.expire(&mut self.cx, &self.followers);
        self.finish_catch_up();
        self.restart.advance(&mut self.cx, &mut self.handshakes, self.held.overrides());
        self.handshakes.adopt_settings(&mut self.cx, self.puller.leader_at().0);
        if let Some(candidacy) = self.election.advance_pre_vote(&mut self.cx, &self.restart, &self.puller) {
            self.become_candidate(candidacy);
        }
        if let Some(won) = campaign(&mut self.cx, &self.followers) {
            self.become_leader();
            let epoch = self.cx.state.epoch;
            won.request.into_iter().for_each(|id| self.cx.out.defer(Deferred::Promoted { id, epoch }));
        }
    }

    fn release_held(&mut self) {
        for call in self.held.take() {
            self.held.retry(&mut self.cx, call).into_iter().for_each(|call| self.execute(call));
        }
    }

    fn advance_data(&mut self) {
        if self.reads.awaits_health() && self.readiness(self.cx.now).is_ok() {
            self.reads.note_health();
        }
        let Self { cx, election, followers, puller, reads, records, restart, writes, .. } = self;
        election.claim(cx, followers);
        writes.acknowledge(cx, followers);
        reads.advance(cx, followers, puller.fresh());
        if let Some(since) = reads.awaited().filter(|since| puller.lacks_report(*since)) {
            followers.confirm(cx, since);
        }
        puller.advance(cx, records, followers, restart, reads.awaited());
        records.repairs.advance(cx, followers, puller.is_matched());
        followers.serve(cx);
    }

    /// Marks the node as caught up once the durable log covers the fetched records.
    fn finish_catch_up(&mut self) {
        let cx = &mut self.cx;
        if cx.is_resyncing() || cx.sync.through().is_none_or(|through| cx.log.durable() < through) {
            return;
        }
        if !matches!(cx.sync, SyncState::New { .. }) && !cx.state.is_trusted {
            return cx.set_sync_state(SyncState::New { through: None });
        }
        cx.set_sync_state(SyncState::CaughtUp);
        if !std::mem::replace(&mut cx.state.is_trusted, true) {
            cx.group.restore = None;
            self.restart.end_probation(cx);
            cx.write_epoch_state();
            cx.write_group();
        }
        self.restart.caught_up(cx);
        cx.out.defer(Deferred::CaughtUp);
    }
}

impl Core for Node {
    type Input = Input;
    type Output = Output;

    fn handle(&mut self, now: Time, input: Input) {
        self.cx.now = self.cx.now.max(now);
        self.cx.inputs += 1;
        self.is_dirty = true;
        match input {
            Input::Message { from, message } => self.receive(from, message),
            Input::Deadline => {}
            Input::Finished(finished) => self.finished(finished),
            Input::Request { id, request, deadline } => {
                if let Some(call) = self.held.admit(&mut self.cx, Call { id, request, deadline }) {
                    self.execute(call);
                }
            }
        }
    }

    fn poll(&mut self) -> Option<Output> {
        if std::mem::take(&mut self.is_dirty) {
            self.turn();
        }
        self.cx.out.pop()
    }

    fn deadline(&self) -> Option<Time> {
        let cx = &self.cx;
        let startup = self.held.deadline().into_iter().chain(self.restart.deadline(cx));
        let requests = [self.writes.deadline(), self.reads.deadline(), self.election.deadline(cx)];
        let peers = [self.puller.deadline(cx), self.records.repairs.deadline(), self.followers.deadline(cx)];
        requests.into_iter().chain(peers).flatten().chain(startup).min()
    }

    fn fingerprint(&self) -> u64 {
        let cx = &self.cx;
        let mut hasher = Fingerprint::default();
        let EpochState { history, epoch, leader, has_led, is_trusted, .. } = cx.state;
        (cx.store, history, epoch, leader, has_led, cx.is_epoch_durable, &cx.role).hash(&mut hasher);
        (is_trusted, self.election.fingerprint()).hash(&mut hasher);
        (&*cx.log, cx.log.durable(), &cx.sync, cx.out.deferred()).hash(&mut hasher);
        for (node, peer) in self.followers.iter() {
            (node, peer.after, peer.matched, peer.is_caught_up).hash(&mut hasher);
        }
        hasher.finish()
    }
}
