//! Finds the broadcasts that waiting messages depend on, so that the caller can fetch them.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use quorate_core::StoreId;

use super::buffer::CausalBuffer;
use crate::wire::Reader;
use crate::{Dot, Error, VersionVector};

impl<T> CausalBuffer<T> {
    /// The maximum number of ranges that [`missing`](Self::missing) returns.
    pub const MISSING_MAX: usize = 65_535;

    /// Returns the ranges of broadcasts that waiting messages depend on and that have not arrived, sorted by
    /// actor.
    ///
    /// Request them from their senders or any other member. If the result has
    /// [`MISSING_MAX`](Self::MISSING_MAX) ranges, call again after those arrive. The cost is linear in the
    /// clocks of the waiting messages, plus logarithmic work per awaited actor.
    pub fn missing(&self) -> Vec<Missing> {
        // The range of missing dependencies for each actor.
        let mut needed: BTreeMap<StoreId, Missing> = BTreeMap::new();
        for message in self.waiting.values() {
            for (_, last, accepted) in self.beyond(message, 0) {
                let actor = last.actor();
                // A message does not depend on itself.
                let last = last.counter() - u64::from(last == message.dot);
                if last == accepted {
                    continue;
                }
                if let Some(range) = needed.get_mut(&actor) {
                    range.last = range.last.max(last);
                } else if needed.len() < Self::MISSING_MAX {
                    needed.insert(actor, Missing { actor, first: accepted + 1, last });
                }
            }
        }
        // The messages that are waiting themselves split those ranges.
        let mut missing = Vec::new();
        for Missing { actor, mut first, last } in needed.into_values() {
            let arrived = self.waiting.range(Dot::of(actor, first)..=Dot::of(actor, last));
            // A sentinel past the range closes the last gap.
            for stop in arrived.map(|(dot, _)| dot.counter()).chain([last + 1]) {
                if missing.len() == Self::MISSING_MAX {
                    return missing;
                }
                if first < stop {
                    missing.push(Missing { actor, first, last: stop - 1 });
                }
                first = stop + 1;
            }
        }
        missing
    }
}

/// An inclusive range of one actor's broadcasts that have not arrived.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Missing {
    /// The sender.
    pub actor: StoreId,
    /// The first missing sequence number.
    pub first: u64,
    /// The last missing sequence number.
    pub last: u64,
}

impl Missing {
    /// Encodes `actor`, `first` and `last` in 32 big-endian bytes.
    pub fn to_bytes(self) -> [u8; 32] {
        let mut bytes = [0; 32];
        bytes[..16].copy_from_slice(&self.actor.get().to_be_bytes());
        bytes[16..24].copy_from_slice(&self.first.to_be_bytes());
        bytes[24..].copy_from_slice(&self.last.to_be_bytes());
        bytes
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] if the input is not 32 bytes, or the range is empty or outside 1 to 2⁶² - 1.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let mut reader = Reader::new("a range of missing messages", bytes);
        let actor = reader.store()?;
        let first = reader.u64()?;
        let last = reader.u64()?;
        if first == 0 || first > last || last > VersionVector::COUNT_MAX {
            return Err(reader.malformed("sequence number range is empty or out of bounds"));
        }
        reader.finish()?;
        Ok(Self { actor, first, last })
    }
}
