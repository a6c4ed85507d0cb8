//! Timestamps, tags and ballots, which order the writes to a key.

use quorate_clocks::VersionVector;
use quorate_clocks::hybrid::HybridStamp;
use quorate_core::{StoreId, Time};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

/// The version of a key that a reader has seen: a version vector for a causal key, or a last-writer-wins
/// timestamp.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) enum Seen {
    #[default]
    Nothing,
    Dots(Box<VersionVector>),
    Stamp(Stamp),
}

/// The timestamp of a last-writer-wins value. The later one wins, and the store ID breaks ties.
#[doc(alias = "timestamp")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) struct Stamp {
    /// The hybrid logical clock reading.
    pub(crate) hybrid: HybridStamp,
    /// The coordinator's store ID.
    pub(crate) store: StoreId,
}

/// A cluster-wide unique version number: an ABD tag or a Paxos ballot.
///
/// The counter is a Lamport clock. A node durably reserves counters in blocks before using them. Otherwise it
/// could crash during a write and then give the same tag to a different value.
#[doc(alias = "ballot")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) struct Ordinal {
    /// The Lamport counter.
    pub(crate) counter: u64,
    /// The issuer's store ID, or an ID that it has derived from that one at a restart or restore.
    pub(crate) store: StoreId,
}

impl Ordinal {
    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        Ok(Self { counter: reader.u64()?, store: StoreId::new(reader.u128()?) })
    }

    /// The smallest ordinal.
    pub(crate) const ZERO: Self = Self { counter: 0, store: StoreId::new(0) };
}

/// Issues counters that no earlier process incarnation of this store has used.
#[derive(Clone, Debug)]
pub(crate) struct Ordinals {
    store: StoreId,
    last: u64,
    /// The highest durably reserved counter.
    reserved: u64,
    /// The highest counter whose reservation is being written.
    reserving: u64,
    /// The highest plausible counter. A higher one is corrupt or forged.
    limit: u64,
}

impl Ordinals {
    /// Starts after the counters that earlier incarnations may have used.
    pub(crate) fn new(store: StoreId, reserved: u64) -> Self {
        Self { store, last: reserved, reserved, reserving: reserved, limit: LIMIT_MIN }
    }

    /// Raises the limit to the wall clock in nanoseconds, which no cluster's count of writes can reach. The
    /// limit grows faster than real counters, so a false counter just below it does not exhaust them.
    pub(crate) fn tell(&mut self, wall: Time) {
        self.limit = self.limit.max(wall.as_nanos());
    }

    /// The next counter, above all observed ones. `None` until more are reserved.
    pub(crate) fn next(&mut self) -> Option<Ordinal> {
        if self.last >= self.reserved {
            return None;
        }
        self.last += 1;
        Some(Ordinal { counter: self.last, store: self.store })
    }

    /// Observes another node's counter. Returns `false` if it is implausibly high.
    pub(crate) fn observe(&mut self, seen: Ordinal) -> bool {
        if seen.counter > self.limit {
            return false;
        }
        self.last = self.last.max(seen.counter);
        true
    }

    /// Skips counters that an old copy of the storage may not know to be used.
    pub(crate) fn skip(&mut self, random: u8) {
        self.last = self.last.saturating_add((u64::from(random) + 1) << 36);
    }

    /// The next bound to reserve, once half of the reserved range is used.
    pub(crate) fn reserve_next(&mut self) -> Option<u64> {
        if self.reserving.saturating_sub(self.last) > RESERVATION / 2 {
            return None;
        }
        self.reserving = self.last.saturating_add(RESERVATION);
        Some(self.reserving)
    }

    /// Records that a reservation is durable.
    pub(crate) fn reserved(&mut self, reserved: u64) {
        self.reserved = self.reserved.max(reserved);
    }

    pub(crate) fn last(&self) -> u64 {
        self.last
    }
}

/// How many counters are reserved at a time.
const RESERVATION: u64 = 1 << 20;
/// The limit while the wall clock is unknown or far behind: two years of one write per nanosecond.
const LIMIT_MIN: u64 = 1 << 56;
