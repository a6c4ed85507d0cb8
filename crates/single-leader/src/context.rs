//! The state that all components of a node share: its configuration, stored metadata, log and outbox.

use bytes::Bytes;
use quorate_core::{BootId, NodeId, StoreId, Time};
use quorate_storage::KeyspaceId;
use quorate_storage::internal::outbox::Read;
use quorate_storage::io::{ReadId, Urgency};

use super::config::Config;
use super::error::Error;
use super::format::{STATE_EPOCH, STATE_GROUP, STATE_SYNC};
use super::io::{Event, Output, Reply, RequestId};
use super::log::Log;
use super::message::{Message, Payload};
use super::metadata::{EpochState, Group};
use super::moment::Moment;
use super::outbox::{Deferred, Outbox, Purpose};
use super::role::Role;
use super::stored_log::StoredLog;
use super::sync_state::SyncState;

/// The context that the node passes to a component with each call. It holds no component.
#[derive(Clone, Debug)]
pub(crate) struct Ctx {
    pub(crate) config: Config,
    pub(crate) boot: BootId,
    pub(crate) store: StoreId,
    pub(crate) now: Time,
    /// How many inputs the node has received.
    pub(crate) inputs: u64,
    pub(crate) state: EpochState,
    pub(crate) group: Group,
    pub(crate) sync: SyncState,
    pub(crate) role: Role,
    /// The node sends nothing in an epoch until the epoch is durable.
    pub(crate) is_epoch_durable: bool,
    /// A restarted leader that has not heard from enough peers. It serves no follower and holds writes back.
    pub(crate) is_unverified: bool,
    /// Whether the log's tail is being read for a rollback. Only [`Resync`](super::resync::Resync) sets it.
    pub(crate) is_rolling_back: bool,
    /// Whether a rollback or state transfer is being staged. Only [`Resync`](super::resync::Resync) sets it.
    pub(crate) is_staging: bool,
    /// The ID of the last request for records.
    pub(crate) last_fetch: u64,
    pub(crate) log: StoredLog,
    pub(crate) out: Outbox,
}

impl Ctx {
    pub(crate) fn moment(&self) -> Moment {
        Moment { time: self.now, inputs: self.inputs }
    }

    pub(crate) fn peers(&self) -> Vec<NodeId> {
        self.config.members.iter().copied().filter(|node| *node != self.config.node).collect()
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }

    /// Whether this node began the current epoch. It may not be the leader yet, or any more.
    pub(crate) fn owns_epoch(&self) -> bool {
        self.state.leader == Some(self.config.node)
    }

    /// The epoch's leader or candidate, if it is known and is another node.
    pub(crate) fn other_leader(&self) -> Option<NodeId> {
        self.state.leader.filter(|leader| *leader != self.config.node)
    }

    /// The node to pull entries from.
    pub(crate) fn upstream(&self) -> Option<NodeId> {
        match &self.role {
            Role::Leader => None,
            Role::Candidate(candidacy) => candidacy.donor,
            Role::Follower => self.other_leader(),
        }
    }

    /// Whether this node knows the log of any cluster instance.
    pub(crate) fn has_log(&self) -> bool {
        self.state.history.get() != 0
    }

    /// Whether the group waits for this node to lead again.
    pub(crate) fn is_restored_leader(&self) -> bool {
        self.group.restore.is_some() && self.owns_epoch()
    }

    /// Whether the log is known not to be a prefix of the upstream's.
    pub(crate) fn is_resyncing(&self) -> bool {
        self.is_rolling_back || self.is_staging
    }

    /// Whether entries or records are being discarded.
    pub(crate) fn is_discarding(&self) -> bool {
        self.sync == SyncState::Clearing || self.is_rolling_back
    }

    /// Whether the records match the log, and include all that this node has acknowledged.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.sync == SyncState::CaughtUp && !self.is_resyncing()
    }

    /// Whether `to` may get entries and records from here. A leader serves all nodes, and a follower its
    /// candidate.
    pub(crate) fn may_serve(&self, to: NodeId) -> bool {
        let to_candidate =
            self.role == Role::Follower && self.state.leader == Some(to) && !self.is_discarding();
        self.is_epoch_durable && !self.is_unverified && (self.is_leader() || to_candidate)
    }

    pub(crate) fn next_fetch_id(&mut self) -> u64 {
        self.last_fetch += 1;
        self.last_fetch
    }

    pub(crate) fn send(&mut self, to: NodeId, payload: Payload) {
        self.send_on(Urgency::Normal, to, payload);
    }

    pub(crate) fn send_on(&mut self, urgency: Urgency, to: NodeId, payload: Payload) {
        let EpochState { history, epoch, .. } = self.state;
        let message = Message { history, store: self.store, boot: self.boot, epoch, payload };
        self.out.push(Output::Send { to, message, urgency });
    }

    /// Sends on the bulk lane after the next sync, so that no peer learns of a write that a crash could undo
    /// here.
    pub(crate) fn send_after_sync(&mut self, to: NodeId, payload: Payload) {
        self.out.defer(Deferred::Send { to, epoch: self.state.epoch, payload: Box::new(payload) });
    }

    pub(crate) fn reply(&mut self, id: RequestId, result: Result<Reply, Error>) {
        self.out.push(Output::Reply { id, result });
    }

    pub(crate) fn event(&mut self, event: Event) {
        self.out.push(Output::Event(event));
    }

    /// Reports a dropped message.
    pub(crate) fn refuse(&mut self, from: NodeId, reason: &'static str) {
        self.event(Event::Refused { from, reason });
    }

    pub(crate) fn write_epoch_state(&mut self) {
        self.out.write_state(STATE_EPOCH, &self.state.encode());
    }

    pub(crate) fn write_group(&mut self) {
        self.out.write_state(STATE_GROUP, &self.group.encode());
    }

    pub(crate) fn write_sync_state(&mut self) {
        self.out.write_state(STATE_SYNC, &self.sync.encode());
    }

    pub(crate) fn set_sync_state(&mut self, sync: SyncState) {
        self.sync = sync;
        self.write_sync_state();
    }

    /// Sends nothing more until the preceding writes are durable.
    pub(crate) fn await_epoch_sync(&mut self) {
        self.is_epoch_durable = false;
        self.out.defer(Deferred::EpochSynced(self.state.epoch));
    }

    /// Starts a read that sees all earlier writes.
    pub(crate) fn read(&mut self, purpose: Purpose, read: Read, bytes_max: usize) -> ReadId {
        self.flush();
        self.out.read(purpose, read, bytes_max)
    }

    /// Reads a page of the size of one message.
    pub(crate) fn scan(&mut self, purpose: Purpose, keyspace: KeyspaceId, from: Bytes) -> ReadId {
        self.read(purpose, Read::Scan(keyspace, from), self.config.batch_bytes_max)
    }

    /// Queues the open batch with the new log entries.
    pub(crate) fn flush(&mut self) {
        self.log.close_segment(&mut self.out);
        // The log may exceed its limit by an eighth, so that the base is not written with each batch.
        let max = self.config.log_bytes_max;
        if self.log.bytes() > max.saturating_add(max / 8) {
            self.compact_while(|log| log.bytes() > max);
        }
        self.log.await_sync(&mut self.out, self.now);
        self.out.flush();
    }

    /// Drops the oldest entries, unless a rollback is reading the log.
    pub(crate) fn compact_while(&mut self, is_too_long: impl Fn(&Log) -> bool) {
        if !self.is_rolling_back {
            self.log.compact_while(&mut self.out, is_too_long);
        }
    }
}
