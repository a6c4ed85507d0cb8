//! The state of a breaker in one word, so that every change of it is one compare-and-swap.

/// The state of a circuit breaker.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[non_exhaustive]
pub enum BreakerState {
    /// Calls are admitted and counted.
    Closed,
    /// Calls are rejected until the open period ends.
    Open,
    /// A limited number of probe calls are admitted to test for recovery.
    HalfOpen,
    /// Manual override: all calls are rejected.
    ForcedOpen,
    /// Manual override: all calls are admitted and none is counted.
    ForcedClosed,
    /// Manual override: calls are admitted and counted, but the breaker does not open.
    MetricsOnly,
}

/// How a call ended, as far as the breaker cares.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Ending {
    pub(crate) failed: bool,
    pub(crate) slow: bool,
}

impl Ending {
    /// The result assigned to a hung probe.
    pub(crate) const HUNG: Self = Self { failed: true, slow: true };
}

/// `kind:3 epoch:29 in_flight:8 done:8 failed:8 slow:8`, from the top. The counts are those of the probes, and zero
/// unless half-open. The epoch grows with every transition; a permit carries the one it was given in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Word(pub(crate) u64);

/// The largest count that fits in 8 bits.
pub(crate) const PROBES_MAX: u32 = 255;

const EPOCH_BITS: u32 = 29;
const EPOCH_MASK: u32 = (1 << EPOCH_BITS) - 1;
const IN_FLIGHT: u32 = 24;
const DONE: u32 = 16;
const FAILED: u32 = 8;
const SLOW: u32 = 0;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Closed,
    Open,
    HalfOpen,
    ForcedOpen,
    ForcedClosed,
    MetricsOnly,
    /// A transition is in progress. Calls are rejected instead of waiting for it.
    Moving,
}

impl Word {
    pub(crate) const fn new(kind: Kind, epoch: u32) -> Self {
        Self((kind as u64) << 61 | ((epoch & EPOCH_MASK) as u64) << 32)
    }

    pub(crate) const fn kind(self) -> Kind {
        match self.0 >> 61 {
            0 => Kind::Closed,
            1 => Kind::Open,
            2 => Kind::HalfOpen,
            3 => Kind::ForcedOpen,
            4 => Kind::ForcedClosed,
            5 => Kind::MetricsOnly,
            _ => Kind::Moving,
        }
    }

    pub(crate) const fn epoch(self) -> u32 {
        (self.0 >> 32) as u32 & EPOCH_MASK
    }

    /// The word of the next epoch.
    pub(crate) const fn next(self, kind: Kind) -> Self {
        Self::new(kind, self.epoch().wrapping_add(1))
    }

    const fn field(self, shift: u32) -> u32 {
        (self.0 >> shift) as u32 & 0xff
    }

    pub(crate) const fn in_flight(self) -> u32 {
        self.field(IN_FLIGHT)
    }

    pub(crate) const fn done(self) -> u32 {
        self.field(DONE)
    }

    pub(crate) const fn failed(self) -> u32 {
        self.field(FAILED)
    }

    pub(crate) const fn slow(self) -> u32 {
        self.field(SLOW)
    }

    /// Adds an in-flight probe. The caller has checked for a free slot.
    pub(crate) const fn with_probe(self) -> Self {
        Self(self.0 + (1 << IN_FLIGHT))
    }

    /// Removes an in-flight probe without a result.
    pub(crate) const fn without_probe(self) -> Self {
        Self(self.0 - (1 << IN_FLIGHT))
    }

    /// Completes an in-flight probe.
    pub(crate) const fn with_ending(self, ending: Ending) -> Self {
        let counted = (1 << DONE) + ((ending.failed as u64) << FAILED) + ((ending.slow as u64) << SLOW);
        Self(self.without_probe().0 + counted)
    }
}
