//! Logical time (Lamport 1978, "Time, Clocks, and the Ordering of Events in a Distributed System").

use core::fmt;
use core::str::FromStr;

use quorate_core::NodeId;
use quorate_core::text::pad;

use crate::Error;
use crate::sync::{Ordering, PaddedAtomic};
use crate::wire::{Reader, parse_pair};

/// A Lamport timestamp: a logical time and a node ID, in 16 bytes.
///
/// Timestamps are totally ordered by time, then by node. If one event happened before another, it has the
/// smaller timestamp. The converse does not hold; see the [`guide`](crate::guide).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct LamportStamp {
    /// The logical time; a node's first event has 1.
    pub time: u64,
    /// The issuing node, which breaks ties.
    pub node: NodeId,
}

impl LamportStamp {
    /// Encodes the time and node in big-endian bytes that sort like the timestamps.
    pub fn to_bytes(self) -> [u8; 16] {
        ((u128::from(self.time) << 64) | u128::from(self.node.get())).to_be_bytes()
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] if the input is not 16 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let mut reader = Reader::new("a Lamport stamp", bytes);
        let stamp = Self { time: reader.u64()?, node: NodeId::new(reader.u64()?) };
        reader.finish()?;
        Ok(stamp)
    }
}

/// Formats as `time@node`, such as `17@3`.
impl fmt::Display for LamportStamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        pad(f, format_args!("{}@{}", self.time, self.node))
    }
}

impl fmt::Debug for LamportStamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        pad(f, format_args!("LamportStamp({self})"))
    }
}

/// Parses the `Display` format.
impl FromStr for LamportStamp {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let (time, node) = parse_pair(text, '@', "a Lamport stamp", "expected `time@node`")?;
        Ok(Self { time, node })
    }
}

/// A Lamport logical clock. Use [`SharedLamportClock`] to share one between threads.
///
/// To continue after a restart, persist the last time for [`resume`](Self::resume), or the whole clock with
/// [`to_bytes`](Self::to_bytes).
///
/// ```
/// use quorate_clocks::{LamportClock, NodeId};
///
/// let mut sender = LamportClock::new(NodeId::new(1));
/// let mut receiver = LamportClock::new(NodeId::new(2));
/// let sent = sender.tick()?;
/// assert!(receiver.receive(sent)? > sent);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias("logical clock"))]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LamportClock {
    node: NodeId,
    time: u64,
    step_max: u64,
}

impl LamportClock {
    /// The default for [`step_max`](Self::step_max): 2⁴⁸ events. Exhausting a clock takes 65,536 such steps.
    pub const STEP_MAX: u64 = 1 << 48;

    /// Creates a clock at time zero.
    pub const fn new(node: NodeId) -> Self {
        Self::resume(node, 0)
    }

    /// Issues a timestamp for a local or send event.
    ///
    /// ```
    /// use quorate_clocks::{LamportClock, NodeId};
    ///
    /// let mut clock = LamportClock::new(NodeId::new(1));
    /// let first = clock.tick()?;
    /// assert!(clock.tick()? > first);
    /// # Ok::<(), quorate_clocks::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Exhausted`] after 2⁶⁴ - 1 events.
    pub fn tick(&mut self) -> Result<LamportStamp, Error> {
        self.time = self.time.checked_add(1).ok_or(Error::Exhausted)?;
        Ok(LamportStamp { time: self.time, node: self.node })
    }

    /// Issues a timestamp for a receive event, greater than `received` and all earlier local ones.
    ///
    /// ```
    /// use quorate_clocks::{LamportClock, NodeId};
    ///
    /// let mut sender = LamportClock::new(NodeId::new(1));
    /// let mut receiver = LamportClock::new(NodeId::new(2));
    /// sender.tick()?;
    /// let sent = sender.tick()?;
    /// receiver.receive(sent)?;
    /// assert_eq!(receiver.time(), 3);
    /// # Ok::<(), quorate_clocks::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::StepTooFar`] if `received` is more than [`step_max`](Self::step_max) ahead, or
    /// [`Error::Exhausted`].
    pub fn receive(&mut self, received: LamportStamp) -> Result<LamportStamp, Error> {
        self.time = step(self.time, received.time, self.step_max)?;
        Ok(LamportStamp { time: self.time, node: self.node })
    }

    /// Creates a clock that continues after `time`.
    pub const fn resume(node: NodeId, time: u64) -> Self {
        Self { node, time, step_max: Self::STEP_MAX }
    }

    /// Sets how far ahead of the clock a received timestamp may be. A small limit stops a faulty peer from
    /// exhausting the counter. A large one lets a new node join a long-running cluster.
    #[must_use]
    pub const fn step_max(mut self, steps: u64) -> Self {
        self.step_max = steps;
        self
    }

    /// The time of the latest event; zero before the first.
    pub const fn time(&self) -> u64 {
        self.time
    }

    /// Encodes the last timestamp (16 bytes) and [`step_max`](Self::step_max) (8 bytes), big-endian.
    pub fn to_bytes(&self) -> [u8; 24] {
        let mut bytes = [0; 24];
        bytes[..16].copy_from_slice(&LamportStamp { time: self.time, node: self.node }.to_bytes());
        bytes[16..].copy_from_slice(&self.step_max.to_be_bytes());
        bytes
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] if the input is not 24 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let mut reader = Reader::new("a Lamport clock", bytes);
        let time = reader.u64()?;
        let node = NodeId::new(reader.u64()?);
        let step_max = reader.u64()?;
        reader.finish()?;
        Ok(Self { node, time, step_max })
    }
}

/// A lock-free Lamport clock that threads can share.
///
/// Each call returns a distinct timestamp. A thread that has seen another thread's timestamp gets greater
/// ones. Convert to and from [`LamportClock`] to store or send the clock.
///
/// ```
/// use quorate_clocks::lamport::SharedLamportClock;
/// use quorate_clocks::NodeId;
///
/// let clock = SharedLamportClock::new(NodeId::new(1));
/// std::thread::scope(|scope| {
///     scope.spawn(|| clock.tick());
///     scope.spawn(|| clock.tick());
/// });
/// assert_eq!(clock.time(), 2);
/// ```
#[derive(Debug)]
pub struct SharedLamportClock {
    time: PaddedAtomic,
    node: NodeId,
    step_max: u64,
}

impl SharedLamportClock {
    /// Creates a clock at time zero.
    pub fn new(node: NodeId) -> Self {
        Self::resume(node, 0)
    }

    /// Issues a timestamp for a local or send event.
    ///
    /// # Errors
    ///
    /// [`Error::Exhausted`] after 2⁶⁴ - 1 events.
    pub fn tick(&self) -> Result<LamportStamp, Error> {
        self.advance(|time| time.checked_add(1).ok_or(Error::Exhausted))
    }

    /// Issues a timestamp for a receive event, greater than `received` and all earlier local ones.
    ///
    /// # Errors
    ///
    /// [`Error::StepTooFar`] if `received` is more than [`step_max`](Self::step_max) ahead, or
    /// [`Error::Exhausted`].
    pub fn receive(&self, received: LamportStamp) -> Result<LamportStamp, Error> {
        self.advance(|time| step(time, received.time, self.step_max))
    }

    /// Creates a clock that continues after `time`.
    pub fn resume(node: NodeId, time: u64) -> Self {
        Self { time: PaddedAtomic::new(time), node, step_max: LamportClock::STEP_MAX }
    }

    /// Sets how far ahead a received timestamp may be; see [`LamportClock::step_max`].
    #[must_use]
    pub fn step_max(mut self, steps: u64) -> Self {
        self.step_max = steps;
        self
    }

    /// The time of the latest event; zero before the first.
    pub fn time(&self) -> u64 {
        self.time.load(Ordering::Relaxed)
    }

    // Relaxed is enough: all threads see one modification order of an atomic, and a stamp guards no other
    // memory.
    fn advance(&self, next: impl Fn(u64) -> Result<u64, Error>) -> Result<LamportStamp, Error> {
        let mut time = self.time.load(Ordering::Relaxed);
        loop {
            let wanted = next(time)?;
            match self.time.compare_exchange_weak(time, wanted, Ordering::Relaxed, Ordering::Relaxed) {
                Ok(_) => return Ok(LamportStamp { time: wanted, node: self.node }),
                Err(current) => time = current,
            }
        }
    }
}

impl From<LamportClock> for SharedLamportClock {
    fn from(clock: LamportClock) -> Self {
        Self::resume(clock.node, clock.time).step_max(clock.step_max)
    }
}

/// Takes a snapshot of the shared clock.
impl From<&SharedLamportClock> for LamportClock {
    fn from(clock: &SharedLamportClock) -> Self {
        Self { node: clock.node, time: clock.time(), step_max: clock.step_max }
    }
}

fn step(time: u64, received: u64, step_max: u64) -> Result<u64, Error> {
    let limit = time.saturating_add(step_max);
    if received > limit {
        return Err(Error::StepTooFar { received, limit });
    }
    time.max(received).checked_add(1).ok_or(Error::Exhausted)
}
