//! The state that all components of a site share: its configuration, clock, stored metadata, index and
//! outbox.

use bytes::{Bytes, BytesMut};
use quorate_clocks::hybrid::HybridStamp;
use quorate_clocks::{Dot, VersionVector};
use quorate_core::{BootId, NodeId, StoreId, Time};
use quorate_storage::KeyspaceId;
use quorate_storage::internal::clock::StampClock;
use quorate_storage::internal::outbox::{self, Read};
use quorate_storage::io::Urgency;

use super::config::Config;
use super::error::Error;
use super::evicted::Evicted;
use super::index::{Index, Slot, Stored, write_entry};
use super::io::{CHANGES, Event, LONG, Output, RECORDS, REMOVED, Reply, RequestId};
use super::knowledge::Knowledge;
use super::message::{Header, Message, Payload};
use super::metadata::{Counts, Identity, Metadata};
use super::origins::is_long;
use super::purpose::Purpose;
use super::roster::{Admission, Peers};
use super::scope::Scope;
use super::stamp::{time_of, tolerance};
use super::version::Version;

/// The context that the node passes to a component with each call. It holds no component.
#[derive(Clone, Debug)]
pub(crate) struct Ctx {
    pub(crate) config: Config,
    /// The largest stored record that fits in a message with its key.
    pub(crate) sendable_bytes_max: usize,
    pub(crate) store: StoreId,
    pub(crate) boot: BootId,
    pub(crate) now: Time,
    pub(crate) clock: StampClock,
    /// The last wall clock reading, and when it was taken.
    wall: Option<(Time, Time)>,
    /// When the wall clock last stepped by more than the [`tolerance`].
    pub(crate) stepped_at: Option<Time>,
    pub(crate) identity: Identity,
    pub(crate) counts: Counts,
    /// The counts in the last batch that had them.
    written: Counts,
    pub(crate) knowledge: Knowledge,
    pub(crate) evicted: Evicted,
    pub(crate) index: Index,
    /// Whether the index of long contexts needs another pass.
    pub(crate) may_have_long: bool,
    /// How many reads that [have a vector](Purpose::has_vector) are in flight.
    pub(crate) reads_with_vector: usize,
    pub(crate) peers: Peers,
    /// Scratch space for encoding records.
    buffer: BytesMut,
    pub(crate) out: outbox::Outbox<Output, Deferred, Purpose>,
}

/// An action that waits until the preceding writes are durable.
#[derive(Clone, Debug)]
pub(crate) enum Deferred {
    Reply { id: RequestId, result: Result<Reply, Error> },
    Send { to: NodeId, message: Message },
    CaughtUp { with: NodeId, as_of: Time },
}

impl Ctx {
    /// Queues the first batch of `metadata`.
    pub(crate) fn new(config: Config, metadata: Metadata, store: StoreId, boot: BootId, now: Time) -> Self {
        let Metadata { counts, identity, knowledge, evicted, writes, .. } = metadata;
        let mut out = outbox::Outbox::new(boot, Output::Work);
        out.extend(writes);
        // The clock need not survive a restart, because a write's timestamp exceeds those of the versions it
        // replaces.
        let mut clock = StampClock::new(0, config.drift_max);
        clock.reserved(UNRESERVED);
        Self {
            peers: Peers::new(config.links.keys().copied()),
            config,
            sendable_bytes_max: usize::MAX,
            store,
            boot,
            now,
            clock,
            wall: None,
            stepped_at: None,
            identity,
            counts,
            written: counts,
            knowledge,
            evicted,
            index: Index::new(boot.get()),
            may_have_long: true,
            reads_with_vector: 0,
            buffer: BytesMut::new(),
            out,
        }
    }

    /// Timestamps follow the wall clock even if it was set back.
    pub(crate) fn set_wall(&mut self, wall: Time) {
        let expected = self.wall();
        self.wall = Some((wall, self.now));
        let step = expected.zip(self.wall()).map_or(0, |(expected, actual)| expected.abs_diff(actual));
        if step > tolerance(self.config.drift_max) {
            self.stepped_at = Some(self.now);
        }
        self.clock.tell(self.now, wall);
        self.clock.doubt();
        if self.clock.set_back(self.now) {
            self.clock.reserved(UNRESERVED);
        }
    }

    /// Returns the wall clock in milliseconds, if it is known.
    pub(crate) fn wall(&self) -> Option<u64> {
        self.wall.map(|(wall, at)| time_of(HybridStamp::at(wall + self.now.since(at))).millis())
    }

    pub(crate) fn is_far_ahead(&self, stamp: HybridStamp) -> bool {
        self.wall().is_some_and(|wall| stamp.millis().saturating_sub(wall) > tolerance(self.config.drift_max))
    }

    /// Makes later local writes follow `stamp`, unless it is too far ahead of the clock.
    pub(crate) fn observe(&mut self, stamp: HybridStamp) {
        let _ = self.clock.observe(self.now, time_of(stamp));
        self.counts.latest = self.counts.latest.max(stamp.as_u64());
    }

    /// The writes that this site has applied for all keys in `scope`.
    pub(crate) fn known(&self, scope: &Scope) -> VersionVector {
        self.with_own(self.knowledge.of_scope(scope))
    }

    /// The writes that this site has applied for `key`.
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

    /// The ID of the next local write, unless the counter is exhausted.
    pub(crate) fn next_dot(&self) -> Option<Dot> {
        Dot::new(self.identity.epochs.current, self.counts.writes + 1)
    }

    /// Makes `version` a new write of this site. Returns `None`, changing nothing, if `context` has no room
    /// for it.
    pub(crate) fn reissue(&mut self, version: &mut Version, context: &mut VersionVector) -> Option<()> {
        let dot = self.next_dot()?;
        context.raise(dot.actor(), dot.counter()).ok()?;
        self.counts.writes = dot.counter();
        version.dot = dot;
        Some(())
    }

    /// The header of a message to `to`.
    pub(crate) fn header(&self, to: NodeId) -> Header {
        let roster = &self.identity.roster;
        Header {
            boot: self.boot.get(),
            wall: self.wall().unwrap_or(0),
            witness: roster.members().next().map_or(0, |(store, _)| store),
            digest: roster.digest(),
            roster: if self.peers.shares(to, roster) { Vec::new() } else { roster.members().collect() },
        }
    }

    /// Checks that a message is from this cluster, and stores the members that it adds to the roster.
    pub(crate) fn admit(&mut self, from: NodeId, header: &Header) -> bool {
        match self.peers.admit(&mut self.identity.roster, self.config.node, from, header) {
            Admission::Admitted { has_new_members: false } => return true,
            Admission::Admitted { has_new_members: true } => {
                self.write_identity();
                return true;
            }
            Admission::Undecided => {}
            Admission::OtherCluster => self.refuse(from, OTHER_CLUSTER),
        }
        false
    }

    /// Reports a dropped message, and ignores the sender's fetches until it is admitted again.
    pub(crate) fn refuse(&mut self, from: NodeId, reason: &'static str) {
        self.peers.expel(from);
        self.event(Event::Refused { from, reason });
    }

    pub(crate) fn send(&mut self, to: NodeId, message: Message) {
        self.out.push(Output::Send { to, message, urgency: Urgency::Normal });
    }

    /// Sends after the next sync, so that no peer learns of a write that a crash could undo here.
    pub(crate) fn send_after_sync(&mut self, to: NodeId, payload: Payload) {
        self.out.defer(Deferred::Send { to, message: Message::new(payload) });
    }

    pub(crate) fn reply(&mut self, id: RequestId, result: Result<Reply, Error>) {
        self.out.push(Output::Reply { id, result });
    }

    pub(crate) fn event(&mut self, event: Event) {
        self.out.push(Output::Event(event));
    }

    /// Reports the versions that lost a conflict, if there are any.
    pub(crate) fn report_conflict(&mut self, key: &Bytes, lost: Vec<Version>) {
        if !lost.is_empty() {
            self.event(Event::Conflict { key: key.clone(), lost });
        }
    }

    pub(crate) fn write_identity(&mut self) {
        self.out.write(self.identity.write());
    }

    pub(crate) fn write_record(&mut self, key: &Bytes, stored: &Stored) {
        self.out.write(stored.write(key, &mut self.buffer));
        if is_long(&stored.record) {
            self.out.write(write_entry(LONG, stored.change, Some(key)));
            self.may_have_long = true;
        }
    }

    /// Removes a record that corruption has moved to an unused key. Its original key counts as corrupt.
    pub(crate) fn remove_stray(&mut self, key: &Bytes) {
        self.out.remove(RECORDS, key.clone());
        self.event(Event::MetadataDamaged { what: "a record's key" });
    }

    /// Adds a key's index entries, and returns its previous slot.
    pub(crate) fn index_key(&mut self, key: &Bytes, slot: Slot) -> Option<Slot> {
        self.out.write(write_entry(CHANGES, slot.change, Some(key)));
        if slot.is_removed {
            self.out.write(write_entry(REMOVED, slot.change, Some(key)));
        }
        self.index.set(key, Some(slot))
    }

    /// Starts a read of records that sees all earlier writes.
    pub(crate) fn read(&mut self, purpose: Purpose, keys: Vec<Bytes>, bytes_max: usize) {
        self.flush();
        self.reads_with_vector += usize::from(purpose.has_vector());
        self.out.read(purpose, Read::keys(RECORDS, keys), bytes_max);
    }

    /// Starts a scan that sees all earlier writes.
    pub(crate) fn scan(&mut self, purpose: Purpose, keyspace: KeyspaceId, from: Bytes, bytes_max: usize) {
        self.flush();
        self.reads_with_vector += usize::from(purpose.has_vector());
        self.out.read(purpose, Read::Scan(keyspace, from), bytes_max);
    }

    /// Queues the open batch with the metadata that has changed.
    pub(crate) fn flush(&mut self) {
        if self.written != self.counts {
            self.written = self.counts;
            self.out.write(self.counts.write());
        }
        if std::mem::take(&mut self.evicted.is_dirty) {
            self.out.write(self.evicted.write());
        }
        self.out.flush();
    }
}

/// Timestamps are durable before any client or peer sees them, so the clock needs no reservations.
const UNRESERVED: u64 = u64::MAX - 1;

const OTHER_CLUSTER: &str = "the sender's storage belongs to another cluster, so nothing is replicated; correct the \
                             address or the storage, or call `merge_with` to combine both data sets";
