//! The state of a breaker in one word, so that every change of it is one compare-and-swap.

use super::Counts;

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
pub(crate) struct CallResult {
    pub(crate) failed: bool,
    pub(crate) slow: bool,
}

impl CallResult {
    /// The result assigned to a hung probe.
    pub(crate) const HUNG: Self = Self { failed: true, slow: true };
}

/// `kind:3 epoch:29 in_flight:8 done:8 failed:8 slow:8`, from the top. The counts are those of the probes,
/// and zero unless half-open. The epoch grows with every transition; a permit carries the one it was given
/// in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct StateWord(pub(crate) u64);

/// The largest count that fits in 8 bits.
pub(crate) const PROBES_MAX: u32 = 255;

const EPOCH_BITS: u32 = 29;
const EPOCH_MASK: u32 = (1 << EPOCH_BITS) - 1;
// The position of each probe count in the word.
const IN_FLIGHT: u32 = 24;
const DONE: u32 = 16;
const FAILED: u32 = 8;
const SLOW: u32 = 0;

/// [`BreakerState`], and the short state between two of those.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Closed,
    Open,
    HalfOpen,
    ForcedOpen,
    ForcedClosed,
    MetricsOnly,
    /// A transition is in progress. Calls are rejected instead of waiting for it.
    InTransition,
}

impl Kind {
    /// A transition rejects calls, so it shows as open.
    pub(crate) fn to_public(self) -> BreakerState {
        match self {
            Self::Closed => BreakerState::Closed,
            Self::Open | Self::InTransition => BreakerState::Open,
            Self::HalfOpen => BreakerState::HalfOpen,
            Self::ForcedOpen => BreakerState::ForcedOpen,
            Self::ForcedClosed => BreakerState::ForcedClosed,
            Self::MetricsOnly => BreakerState::MetricsOnly,
        }
    }
}

impl StateWord {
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
            _ => Kind::InTransition,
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

    /// The results of the completed probes.
    pub(crate) fn probe_counts(self) -> Counts {
        Counts { total: self.done().into(), failed: self.field(FAILED).into(), slow: self.field(SLOW).into() }
    }

    /// Adds an in-flight probe. The caller has checked for a free slot.
    pub(crate) const fn with_probe(self) -> Self {
        debug_assert!(self.in_flight() < PROBES_MAX, "the count must not carry into the epoch");
        Self(self.0 + (1 << IN_FLIGHT))
    }

    /// Removes an in-flight probe without a result.
    pub(crate) const fn without_probe(self) -> Self {
        Self(self.0 - (1 << IN_FLIGHT))
    }

    /// Completes an in-flight probe.
    pub(crate) const fn with_probe_result(self, result: CallResult) -> Self {
        let counted = (1 << DONE) + ((result.failed as u64) << FAILED) + ((result.slow as u64) << SLOW);
        Self(self.without_probe().0 + counted)
    }
}
