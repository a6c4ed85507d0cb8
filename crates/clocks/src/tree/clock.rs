//! The interval tree clock: an identity and an event tree, with the paper's fork, event, peek and join.

use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;

use super::bits::{BitReader, BitWriter};
use super::event::{Events, STEP_MAX};
use super::identity::Identity;
use crate::{Causality, Error};

/// An interval tree clock (ITC): causality tracking for a changing set of processes, without assigned IDs.
///
/// Create one [`seed`](Self::seed) per system and [`fork`](Self::fork) all other clocks from existing ones.
/// When a process leaves, [`join`](Self::join) its clock into another, which lets the trees shrink.
///
/// ```
/// use quorate_clocks::{Causality, IntervalTreeClock};
/// let mut a = IntervalTreeClock::seed();
/// let mut b = a.fork()?;
/// a.event()?;
/// b.event()?;
/// assert_eq!(a.compare(&b), Causality::Concurrent);
/// let message = b.peek(); // attach this to a message
/// a.merge(&message)?;
/// a.event()?;
/// assert_eq!(a.compare(&b), Causality::After);
/// a.join(&mut b)?; // b leaves, and a owns the whole interval again
/// assert_eq!(a.to_string(), "1; (1, 1, 0)");
/// a.event()?; // an event also simplifies the history
/// assert_eq!(a.to_string(), "1; 2");
/// # Ok::<(), quorate_clocks::Error>(())
/// ```
///
/// `==` compares identity and history. [`compare`](Self::compare) uses only the history.
///
/// # Cost
///
/// 48 bytes, plus 4 heap bytes per identity node and 16 per history node. Operations are linear in the node
/// count. An event that keeps the tree's shape and a merge that adds nothing do not allocate. Forking the
/// same clock n times gives depth n, so spread forks across clocks and join unused ones.
///
/// # Limits
///
/// A tree has at most 256 levels and 65,536 nodes. A call uses up to 200 bytes of stack per level (50 KiB in
/// total) in an optimised build, and eight times that in a debug build.
///
/// A forged history can fill a clock to the node limit. The clock can still record events, but rejects merges
/// that need new nodes until the owners of the fragmented parts record events. Reject messages that are far
/// larger than is normal for the group.
#[doc(alias("ITC"))]
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct IntervalTreeClock {
    id: Identity,
    events: Events,
}

impl IntervalTreeClock {
    /// The most that one merge or join may raise the highest event count: 2⁴⁸. Exhausting a clock takes
    /// 16,384 such steps.
    pub const STEP_MAX: u64 = STEP_MAX;

    /// Creates the first clock, which owns the whole identity interval. Call it only once per system.
    pub fn seed() -> Self {
        Self { id: Identity::all(), events: Events::none() }
    }

    /// Splits this clock's identity and returns a new clock with the same history. Forking an anonymous clock
    /// gives another anonymous clock.
    ///
    /// ```
    /// use quorate_clocks::{Causality, IntervalTreeClock};
    ///
    /// let mut parent = IntervalTreeClock::seed();
    /// let mut child = parent.fork()?; // The new process needs no ID.
    /// parent.event()?;
    /// child.event()?;
    /// assert_eq!(parent.compare(&child), Causality::Concurrent);
    /// # Ok::<(), quorate_clocks::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::TreeTooDeep`] at 256 levels, or [`Error::TreeTooLarge`] if either clock would have no room
    /// for an event.
    pub fn fork(&mut self) -> Result<Self, Error> {
        let (mine, theirs) = self.id.split()?;
        self.events.check_room(&mine)?;
        self.events.check_room(&theirs)?;
        self.id = mine;
        Ok(Self { id: theirs, events: self.events.clone() })
    }

    /// Records a local, send or receive event.
    ///
    /// # Errors
    ///
    /// [`Error::Anonymous`] if the clock has no identity, or [`Error::Exhausted`].
    pub fn event(&mut self) -> Result<(), Error> {
        if self.id.is_none() {
            return Err(Error::Anonymous);
        }
        self.events.record_event(&self.id)
    }

    /// Returns an anonymous copy of the history, to attach to a message or a version.
    #[must_use]
    pub fn peek(&self) -> Self {
        Self { id: Identity::none(), events: self.events.clone() }
    }

    /// Merges the history of `other` without changing identities. On receiving a message, call this and then
    /// [`event`](Self::event).
    ///
    /// # Errors
    ///
    /// [`Error::StepTooFar`] if `other` is more than [`STEP_MAX`](Self::STEP_MAX) ahead, or
    /// [`Error::TreeTooLarge`] if the result has too many nodes. Either is also returned if the result would
    /// leave no room for a local event.
    pub fn merge(&mut self, other: &Self) -> Result<(), Error> {
        self.events.join(&other.events, &self.id)
    }

    /// Absorbs the history and identity of `other`, which becomes anonymous.
    ///
    /// # Errors
    ///
    /// [`Error::Overlap`] if the identities overlap because a clock was copied or restored twice, or the
    /// errors of [`merge`](Self::merge). Both clocks are unchanged.
    pub fn join(&mut self, other: &mut Self) -> Result<(), Error> {
        let id = self.id.sum(&other.id)?;
        self.events.join(&other.events, &id)?;
        self.id = id;
        other.id = Identity::none();
        Ok(())
    }

    /// Whether the clock has no identity and so cannot record events.
    pub fn is_anonymous(&self) -> bool {
        self.id.is_none()
    }

    /// Returns the causal order of this history relative to `other`.
    pub fn compare(&self, other: &Self) -> Causality {
        Causality::of(!other.events.leq(&self.events), !self.events.leq(&other.events))
    }

    /// Whether this history includes all of `other` ([`Causality::After`] or [`Causality::Equal`]). Costs
    /// half as much as [`compare`](Self::compare).
    pub fn descends(&self, other: &Self) -> bool {
        other.events.leq(&self.events)
    }

    /// Encodes the identity and history as a bit stream. The seed takes one byte.
    ///
    /// An inner identity node takes one bit and a leaf two. A history node takes two bits if it adds no
    /// events, and 2⌊log₂ n⌋ + 3 bits if it adds n.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bits = BitWriter::new();
        self.id.write_to(&mut bits);
        self.events.write_to(&mut bits);
        bits.into_bytes()
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes). The encoding is canonical.
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] for invalid input, including trees that are too large or not normalised, and
    /// trailing bits.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let mut bits = BitReader::new(bytes);
        let clock = Self { id: Identity::read_from(&mut bits)?, events: Events::read_from(&mut bits)? };
        clock.events.check_room(&clock.id).map_err(|_| bits.malformed("no room for an event"))?;
        bits.finish()?;
        Ok(clock)
    }
}

/// The order of the histories, `None` for concurrent or for equal histories of different identities.
impl PartialOrd for IntervalTreeClock {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        self.compare(other).ordering().filter(|order| order.is_ne() || self == other)
    }
}

/// Identity and history in the paper's notation: `(1, 0); (0, 1, 0)`.
impl fmt::Display for IntervalTreeClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.id, self.events)
    }
}

impl fmt::Debug for IntervalTreeClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "IntervalTreeClock({self})")
    }
}
