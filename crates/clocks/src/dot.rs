//! The ID of one event.

use core::fmt;
use core::str::FromStr;

use quorate_core::StoreId;
use quorate_core::text::pad;

use crate::Error;
use crate::vector::COUNT_MAX;
use crate::wire::{Reader, parse_pair};

/// An event ID (dot): an actor and its event counter, starting at 1.
///
/// Dots sort by actor, then by counter. This is not causal order.
#[doc(alias("event id"))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dot {
    actor: StoreId,
    counter: u64,
}

impl Dot {
    /// Creates a dot, or returns `None` if `counter` is zero or above 2⁶² - 1.
    pub const fn new(actor: StoreId, counter: u64) -> Option<Self> {
        if counter == 0 || counter > COUNT_MAX { None } else { Some(Self { actor, counter }) }
    }

    /// Creates a dot whose counter is known to be in range.
    #[inline]
    pub(crate) const fn of(actor: StoreId, counter: u64) -> Self {
        debug_assert!(counter > 0 && counter <= COUNT_MAX, "a counter out of range");
        Self { actor, counter }
    }

    /// The actor that recorded the event.
    pub const fn actor(self) -> StoreId {
        self.actor
    }

    /// The event's sequence number, starting at 1.
    pub const fn counter(self) -> u64 {
        self.counter
    }

    /// Encodes the actor and counter in 24 big-endian bytes that sort like the dots.
    pub fn to_bytes(self) -> [u8; 24] {
        let mut bytes = [0; 24];
        bytes[..16].copy_from_slice(&self.actor.get().to_be_bytes());
        bytes[16..].copy_from_slice(&self.counter.to_be_bytes());
        bytes
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] if the input is not 24 bytes, or the counter is zero or above 2⁶² - 1.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let mut reader = Reader::new("a dot", bytes);
        let actor = reader.store()?;
        let counter = reader.u64()?;
        let dot = Self::new(actor, counter).ok_or(reader.malformed("counter out of range"))?;
        reader.finish()?;
        Ok(dot)
    }
}

/// Formats as `actor:counter`.
impl fmt::Display for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        pad(f, format_args!("{}:{}", self.actor, self.counter))
    }
}

impl fmt::Debug for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        pad(f, format_args!("Dot({self})"))
    }
}

/// Parses the `Display` format.
impl FromStr for Dot {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let (actor, counter) = parse_pair(text, ':', "a dot", "expected `actor:counter`")?;
        let error = Error::Malformed { what: "a dot", offset: text.len(), reason: "counter out of range" };
        Self::new(actor, counter).ok_or(error)
    }
}
