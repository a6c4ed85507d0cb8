//! Serial numbers, which order the connection attempts of one process.

use std::sync::atomic::{AtomicU64, Ordering};

/// An attempt's 24-bit number. Zero, the default, means that the hello has none.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Serial(u32);

impl Serial {
    pub(crate) const fn from_wire([low, middle, high]: [u8; 3]) -> Self {
        Self(u32::from_le_bytes([low, middle, high, 0]))
    }

    pub(crate) const fn to_wire(self) -> [u8; 3] {
        let [bytes @ .., _] = self.0.to_le_bytes();
        bytes
    }

    /// Whether this attempt is known to be the later one. The numbers wrap, so distant ones have no order.
    pub(crate) fn follows(self, other: Self) -> bool {
        self.0 != 0 && other.0 != 0 && (1..WINDOW).contains(&(self.0.wrapping_sub(other.0) & SERIAL_MAX))
    }
}

/// An endpoint's counter. One for each peer would restart when the peer is removed and added again.
#[derive(Default)]
pub(crate) struct Serials(AtomicU64);

impl Serials {
    pub(crate) fn next(&self) -> Serial {
        Serial((self.0.fetch_add(1, Ordering::Relaxed) % u64::from(SERIAL_MAX)) as u32 + 1)
    }
}

const SERIAL_MAX: u32 = (1 << 24) - 1;
const WINDOW: u32 = 1 << 16;
