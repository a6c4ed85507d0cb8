//! The keys that a full session token has evicted.

use bytes::{BufMut, BytesMut};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

/// The minimum read level for a key that the session may have evicted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) enum Floor {
    /// Any level.
    #[default]
    Any,
    /// A quorum.
    Quorum,
    /// All replicas.
    All,
}

/// Bloom filters of evicted keys (Bloom 1970). A false positive makes a read contact more replicas than it
/// needs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(super) struct Forgotten {
    /// Keys whose version a quorum was known to hold.
    settled: Bits,
    /// The other keys.
    unsettled: Bits,
    /// When the latest of them was seen, in seconds since the Unix epoch.
    pub(super) when: u32,
}

type Bits = [u64; 4];

impl Forgotten {
    pub(super) fn add(&mut self, key: u64, is_settled: bool, when: u32) {
        let bits = if is_settled { &mut self.settled } else { &mut self.unsettled };
        for place in places(key) {
            bits[place / 64] |= 1 << (place % 64);
        }
        self.when = self.when.max(when);
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (bits, others) in [(&mut self.settled, &other.settled), (&mut self.unsettled, &other.unsettled)] {
            bits.iter_mut().zip(others).for_each(|(bits, others)| *bits |= others);
        }
        self.when = self.when.max(other.when);
    }

    pub(super) fn has_unsettled(&self) -> bool {
        self.unsettled != Bits::default()
    }

    /// Keeps the keys that a quorum holds. An empty filter has no encoding, so it becomes `None`.
    #[cfg(feature = "driver")]
    pub(super) fn without_unsettled(self) -> Option<Self> {
        (self.settled != Bits::default()).then_some(Self { unsettled: Bits::default(), ..self })
    }

    pub(super) fn floor(&self, key: u64) -> Floor {
        let has =
            |bits: &Bits| places(key).into_iter().all(|place| bits[place / 64] >> (place % 64) & 1 == 1);
        if has(&self.unsettled) {
            Floor::All
        } else if has(&self.settled) {
            Floor::Quorum
        } else {
            Floor::Any
        }
    }

    pub(super) fn write_to(&self, out: &mut BytesMut) {
        self.settled.iter().chain(&self.unsettled).for_each(|bits| out.put_u64_le(*bits));
        out.put_u32_le(self.when);
    }

    pub(super) fn read_from(reader: &mut Reader) -> Result<Self, WireError> {
        let mut forgotten = Self::default();
        for bits in forgotten.settled.iter_mut().chain(&mut forgotten.unsettled) {
            *bits = reader.u64()?;
        }
        forgotten.when = reader.u32()?;
        if (forgotten.settled, forgotten.unsettled) == Default::default() {
            return Err(WireError::Field("forgotten keys"));
        }
        Ok(forgotten)
    }
}

/// Three of the 256 bits.
fn places(key: u64) -> [usize; 3] {
    [0, 8, 16].map(|shift| (key >> shift) as usize % 256)
}
