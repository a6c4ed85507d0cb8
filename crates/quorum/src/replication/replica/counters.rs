//! The replica's durable counters.

use std::time::Duration;

use bytes::BufMut;
use quorate_clocks::hybrid::HybridStamp;
use quorate_core::{BootId, StoreId};
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128};

use crate::replication::context::{Ctx, Deferred};
use crate::types::io::{STATE_DOTS, STATE_FLOOR, STATE_STAMPS};
use crate::types::record::Record;

#[derive(Clone, Debug)]
pub(crate) struct Counters {
    /// The highest ballot or tag counter of a purged register. A register without a record continues above
    /// it.
    pub(super) floor: u64,
    /// No last-writer-wins record that this release has stored here has a later timestamp.
    pub(super) stamp_bound: HybridStamp,
    /// Changes at each restart or restore, and whenever this store drops dots that live on elsewhere.
    incarnation: u32,
    /// The highest counter among this actor's dots in purged records.
    pub(super) purged_dots: u64,
    /// The number of starts and of batches that changed records. Peers use it to detect a rollback.
    batches: u64,
    /// The sequence of the last batch that was counted.
    counted: u64,
}

/// The counters that share the metadata entry [`STATE_DOTS`].
#[derive(Default)]
pub(crate) struct DotsEntry {
    pub(crate) incarnation: u32,
    pub(crate) purged_dots: u64,
    pub(crate) batches: u64,
}

impl Counters {
    pub(crate) fn new(
        floor: u64,
        stamp_bound: HybridStamp,
        DotsEntry { incarnation, purged_dots, batches }: DotsEntry,
    ) -> Self {
        Self { floor, stamp_bound, incarnation, purged_dots, batches, counted: 0 }
    }

    pub(crate) fn batches(&self) -> u64 {
        self.batches
    }

    /// The ID under which this store assigns dots.
    pub(crate) fn actor(&self, store: StoreId) -> StoreId {
        if self.incarnation == 0 {
            return store;
        }
        StoreId::new(xxh3_128(&[&store.get().to_le_bytes()[..], &self.incarnation.to_le_bytes()].concat()))
    }

    /// Chooses an actor ID that this store has not used. The caller stores it.
    ///
    /// The incarnation is a hash of the process incarnation, because an old copy of the storage does not know
    /// which ones were used.
    pub(crate) fn next_incarnation(&mut self, boot: BootId) {
        let earlier = self.incarnation;
        let hash = xxh3_64_with_seed(&earlier.to_le_bytes(), boot.get()) as u32;
        // Zero is the first incarnation.
        self.incarnation = if hash == 0 || hash == earlier { earlier.wrapping_add(1).max(1) } else { hash };
    }

    pub(super) fn change_actor(&mut self, cx: &mut Ctx) {
        self.next_incarnation(cx.boot);
        let earlier = std::mem::replace(&mut cx.actor, self.actor(cx.store));
        assert_ne!(cx.actor, earlier, "dots that may have been lost are not assigned again");
        self.write_dots(cx);
    }

    /// Keeps the counters of a purged tombstone from being reused.
    pub(super) fn purged(&mut self, cx: &mut Ctx, record: &Record) {
        let (floor, dots) = match record {
            Record::Consensus(acceptor) => (acceptor.promised.counter, 0),
            Record::Register(tagged) => (tagged.tag.counter, 0),
            Record::Causal(set) => (0, set.context().get(cx.actor)),
            Record::LastWriter(_) | Record::Crdt(_) => (0, 0),
        };
        if dots > self.purged_dots {
            self.purged_dots = dots;
            self.write_dots(cx);
        }
        if floor > self.floor {
            self.floor = floor;
            self.write_floor(cx);
        }
    }

    /// Raises the bound of the timestamps in the open batch, if a record in it needs that.
    pub(super) fn cover_stamp(&mut self, cx: &mut Ctx, stamp: HybridStamp) {
        if stamp > self.stamp_bound {
            self.stamp_bound = HybridStamp::at(stamp.time() + STAMP_BOUND_STEP).max(stamp);
            cx.outbox.write_state(STATE_STAMPS, &self.stamp_bound.as_u64().to_le_bytes());
        }
    }

    /// Counts the open batch, once.
    pub(super) fn count_batch(&mut self, cx: &mut Ctx, sequence: u64) {
        if std::mem::replace(&mut self.counted, sequence) != sequence {
            self.new_mark(cx);
        }
    }

    pub(super) fn new_mark(&mut self, cx: &mut Ctx) {
        self.batches += 1;
        let sequence = self.write_dots(cx);
        cx.outbox
            .defer(sequence, Deferred::Mark { generation: cx.standing.generation, counter: self.batches });
    }

    pub(super) fn write_floor(&self, cx: &mut Ctx) {
        cx.outbox.write_state(STATE_FLOOR, &self.floor.to_le_bytes());
    }

    fn write_dots(&self, cx: &mut Ctx) -> u64 {
        let mut value = [0; 20];
        let mut out = &mut value[..];
        out.put_u32_le(self.incarnation);
        out.put_u64_le(self.purged_dots);
        out.put_u64_le(self.batches);
        cx.outbox.write_state(STATE_DOTS, &value)
    }
}

/// How far the bound of the timestamps is raised beyond a record's, so that few batches write it.
const STAMP_BOUND_STEP: Duration = Duration::from_millis(500);
