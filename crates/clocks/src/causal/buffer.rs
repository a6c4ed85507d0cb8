//! The causal buffer's main path: broadcasting, receiving and delivering.
//!
//! A received message *waits* until its dependencies are ready, is *ready* until it is polled, and is then
//! *delivered*.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use quorate_core::StoreId;

use super::message::CausalMessage;
use super::received::{Received, Refused};
use crate::config::{Invalid, rejected, require};
use crate::vector::Retired;
use crate::{Dot, Error, VersionVector};

/// The limits of a [`CausalBuffer`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Deserialize, serde::Serialize),
    serde(default, deny_unknown_fields)
)]
pub struct CausalConfig {
    /// The maximum number of messages waiting for dependencies, at least 1. Up to twice as many can be ready
    /// but not yet polled. Each holds its payload and clock. A full buffer returns new messages to the
    /// caller, so allow for all broadcasts made in the time it takes to fetch a missing one.
    pub waiting_max: usize,
    /// How far a message may be ahead of local delivery, in broadcasts per actor, at least 1. This limits how
    /// many retransmissions a peer can make this node request.
    pub ahead_max: u64,
    /// The maximum number of actors in the group and in a message's clock, from 1 to
    /// [`VersionVector::ACTORS_MAX`]. Retired actors count until they are [compacted](CausalBuffer::compact).
    /// A waiting message uses up to 24 bytes per actor. Use twice the largest expected group size.
    pub actors_max: usize,
}

impl Default for CausalConfig {
    /// 1,024 messages, 65,536 ahead, 1,024 actors.
    fn default() -> Self {
        Self { waiting_max: 1_024, ahead_max: 65_536, actors_max: 1_024 }
    }
}

impl CausalConfig {
    pub(crate) fn validate(&self) -> Result<(), Invalid<'_>> {
        let actors = (1..=VersionVector::ACTORS_MAX).contains(&self.actors_max);
        require(self.waiting_max > 0, "waiting_max", &self.waiting_max, "at least 1")?;
        require(self.ahead_max > 0, "ahead_max", &self.ahead_max, "at least 1")?;
        require(actors, "actors_max", &self.actors_max, "from 1 to 65,535")
    }
}

#[cfg(feature = "std")]
impl quorate_core::Checkable for CausalConfig {
    fn check(&self) -> Result<(), quorate_core::InvalidConfig> {
        self.validate().map_err(crate::config::shared)
    }
}

/// A causal broadcast buffer: holds each message until everything its sender had sent or delivered is
/// delivered.
///
/// Pass messages to [`receive`](Self::receive) in any order, duplicates included, and take them from
/// [`poll`](Self::poll). The buffer does no I/O; [`missing`](Self::missing) lists the messages to fetch.
/// Nodes may deliver concurrent messages in different orders. Members need not be known in advance. A node's
/// own broadcast counts as delivered immediately.
///
/// ```
/// use quorate_clocks::delivery::CausalConfig;
/// use quorate_clocks::{CausalBuffer, StoreId};
/// let new = |actor| CausalBuffer::new(StoreId::new(actor), CausalConfig::default());
/// let (mut a, mut b, mut c) = (new(1)?, new(2)?, new(3)?);
/// let question = a.broadcast("who is there?")?;
/// b.receive(question.clone())?;
/// assert_eq!(b.poll().expect("delivered").payload, "who is there?");
/// let answer = b.broadcast("me")?;
///
/// c.receive(answer)?; // overtakes the question, and waits for it
/// assert!(c.poll().is_none());
/// let missing = c.missing();
/// assert_eq!(
///     (missing[0].actor, missing[0].first, missing[0].last),
///     (StoreId::new(1), 1, 1)
/// );
/// c.receive(question)?;
/// assert_eq!(c.poll().expect("delivered").payload, "who is there?");
/// assert_eq!(c.poll().expect("delivered").payload, "me");
/// # Ok::<(), quorate_clocks::Error>(())
/// ```
///
/// # Restarts
///
/// Persist [`delivered`](Self::delivered) atomically with the effects of the polled messages, and
/// [`resume`](Self::resume) from it. Each message then takes effect once. Also persist the vector before
/// sending a broadcast that it counts.
///
/// A crash loses buffered messages. They are accepted again when a peer resends them, so members should
/// exchange their delivered vectors periodically.
///
/// # Members that leave
///
/// Each node calls [`retire`](Self::retire). The actor keeps an entry in each clock until the group prunes it
/// as follows. Other actors can keep broadcasting meanwhile.
///
/// 1. Each member calls [`freeze`](Self::freeze) and sends its vector and [`retired`](Self::retired) list to
///    a coordinator.
/// 2. The coordinator merges the lists, calls [`Retired::settle`] with the vectors, and distributes the
///    result.
/// 3. Each member calls [`compact`](Self::compact) with it. An actor is left out if the members had delivered
///    different numbers of its messages. In that case, exchange the missing messages and repeat.
///
/// ```
/// # use quorate_clocks::{CausalBuffer, StoreId};
/// # use quorate_clocks::delivery::CausalConfig;
/// # use quorate_clocks::vector::Retired;
/// # let new = |actor| CausalBuffer::<()>::new(StoreId::new(actor), CausalConfig::default());
/// # let (mut a, mut b, gone) = (new(1)?, new(2)?, StoreId::new(3));
/// a.retire(gone)?;
/// b.retire(gone)?;
/// let mut list = Retired::new();
/// list.merge(a.retired())?;
/// list.merge(b.retired())?;
/// list.settle([a.freeze()?, b.freeze()?])?;
/// assert_eq!((a.compact(&list)?, b.compact(&list)?), (1, 1));
/// # Ok::<(), quorate_clocks::Error>(())
/// ```
///
/// # Cost
///
/// An in-order message costs one pass over its clock and the delivered vector. A waiting message costs two
/// passes, plus logarithmic work for each actor it waits for.
#[doc(alias("causal broadcast", "causal delivery", "CBCAST"))]
#[derive(Clone, Debug)]
pub struct CausalBuffer<T> {
    actor: StoreId,
    pub(super) config: CausalConfig,
    // Counted when a message is polled, so that a restart in between loses none.
    pub(super) delivered: VersionVector,
    // Counts ready messages too, so that their dependents can become ready. Has all actors of `delivered`.
    // Together with the senders of waiting messages, it stays within `actors_max`.
    pub(super) accepted: VersionVector,
    pub(super) ready: VecDeque<CausalMessage<T>>,
    pub(super) waiting: BTreeMap<Dot, CausalMessage<T>>,
    // The first unmet dependency of each waiting message, by the actor that it waits for.
    pub(super) dependents: BTreeMap<StoreId, BTreeSet<Dependency>>,
    pub(super) retired: Retired,
    // Whether messages from actors retired in `accepted` are rejected.
    pub(super) frozen: bool,
}

impl<T> CausalBuffer<T> {
    /// Creates the buffer of a new actor. The [`StoreId`] must not have been used before.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if a field is out of range.
    pub fn new(actor: StoreId, config: CausalConfig) -> Result<Self, Error> {
        Self::resume(actor, VersionVector::new(), config)
    }

    /// Creates a message for the caller to send to the other members. It depends on all polled messages and
    /// on this node's earlier broadcasts.
    ///
    /// ```
    /// use quorate_clocks::delivery::CausalConfig;
    /// use quorate_clocks::{CausalBuffer, StoreId};
    ///
    /// let mut buffer = CausalBuffer::new(StoreId::new(1), CausalConfig::default())?;
    /// let message = buffer.broadcast("hello")?; // Send it to each other member.
    /// assert_eq!(message.payload, "hello");
    /// assert!(buffer.poll().is_none()); // The sender's own message counts as delivered.
    /// # Ok::<(), quorate_clocks::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the payload with [`Error::Retired`], [`Error::Exhausted`] or [`Error::TooManyActors`].
    pub fn broadcast(&mut self, payload: T) -> Result<CausalMessage<T>, Refused<T>> {
        match self.count_own() {
            Ok(dot) => Ok(CausalMessage { dot, clock: self.delivered.clone(), payload }),
            Err(error) => Err(Refused { message: payload, error }),
        }
    }

    /// Buffers a message from a peer. Call [`poll`](Self::poll) afterwards.
    ///
    /// ```
    /// use quorate_clocks::delivery::CausalConfig;
    /// use quorate_clocks::{CausalBuffer, StoreId};
    ///
    /// let mut sender = CausalBuffer::new(StoreId::new(1), CausalConfig::default())?;
    /// let mut receiver = CausalBuffer::new(StoreId::new(2), CausalConfig::default())?;
    /// let first = sender.broadcast("first")?;
    /// let second = sender.broadcast("second")?;
    ///
    /// receiver.receive(second)?;
    /// assert!(receiver.poll().is_none()); // It waits for the first message.
    /// receiver.receive(first)?;
    /// assert_eq!(receiver.poll().map(|message| message.payload), Some("first"));
    /// # Ok::<(), quorate_clocks::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Leaves the buffer unchanged and returns the message with:
    ///
    /// - [`Error::TooManyWaiting`], [`Error::TooManyReady`], [`Error::TooFarAhead`] or
    ///   [`Error::TooManyActors`] if it exceeds a limit of [`CausalConfig`].
    /// - [`Error::ActorReused`] if it depends on broadcasts that this actor has not made.
    /// - [`Error::Retired`] if its sender was [compacted](Self::compact), or is retired while the buffer is
    ///   [frozen](Self::freeze).
    #[expect(clippy::result_large_err, reason = "the message is handed back as it came, without a box")]
    pub fn receive(&mut self, message: CausalMessage<T>) -> Result<Received, Refused<CausalMessage<T>>> {
        let dot = message.dot;
        if self.retired.contains(dot.actor()) {
            return Err(Refused { message, error: Error::Retired { actor: dot.actor() } });
        }
        if self.accepted.contains(dot) || self.waiting.contains_key(&dot) {
            return Ok(Received::Duplicate);
        }
        let unmet = match self.check(&message) {
            Ok(unmet) => unmet,
            Err(error) => return Err(Refused { message, error }),
        };
        let limit = self.config.waiting_max;
        let Some(unmet) = unmet else {
            if self.ready.len() >= limit {
                return Err(Refused { message, error: Error::TooManyReady { limit } });
            }
            self.make_ready(message);
            if !self.waiting.is_empty() {
                self.wake(Vec::from([dot.actor()]));
            }
            return Ok(Received::Ready);
        };
        if self.waiting.len() >= limit {
            return Err(Refused { message, error: Error::TooManyWaiting { limit } });
        }
        self.index_waiting(unmet);
        self.waiting.insert(dot, message);
        Ok(Received::Waiting)
    }

    /// Delivers the next message in causal order, or returns `None` if none is ready.
    ///
    /// ```
    /// use quorate_clocks::CausalBuffer;
    ///
    /// fn print_ready(buffer: &mut CausalBuffer<String>) {
    ///     while let Some(message) = buffer.poll() {
    ///         println!("{}", message.payload);
    ///     }
    /// }
    /// ```
    pub fn poll(&mut self) -> Option<CausalMessage<T>> {
        let message = self.ready.pop_front()?;
        let actor = message.dot.actor();
        let counter = message.dot.counter();
        self.delivered.raise(actor, counter).expect("`accepted` has this actor, and is within the limit");
        Some(message)
    }

    /// Restores a buffer from the last persisted [`delivered`](Self::delivered) vector. The vector must count
    /// all of this actor's broadcasts that a peer may have seen.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if a field is out of range, or [`Error::TooManyActors`] if the vector exceeds
    /// `actors_max`.
    pub fn resume(actor: StoreId, delivered: VersionVector, config: CausalConfig) -> Result<Self, Error> {
        config.validate().map_err(rejected)?;
        if delivered.len() > config.actors_max {
            return Err(Error::TooManyActors { limit: config.actors_max });
        }
        let accepted = delivered.clone();
        let retired = Retired::new();
        let ready = VecDeque::new();
        let waiting = BTreeMap::new();
        let dependents = BTreeMap::new();
        Ok(Self { actor, config, delivered, accepted, ready, waiting, dependents, retired, frozen: false })
    }

    /// The number of broadcasts per actor that were polled, made by this node, or skipped by
    /// [`advance`](Self::advance). Ready messages do not count until they are polled. Persist this vector for
    /// [`resume`](Self::resume).
    pub const fn delivered(&self) -> &VersionVector {
        &self.delivered
    }

    /// The number of messages waiting for dependencies.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Counts a local broadcast and returns its dot.
    fn count_own(&mut self) -> Result<Dot, Error> {
        if self.retired.contains(self.actor) {
            return Err(Error::Retired { actor: self.actor });
        }
        if !self.accepted.has_entry(self.actor) {
            self.check_actor_limit(&self.accepted, Some(self.actor))?;
        }
        let dot = self.accepted.increment(self.actor)?;
        self.delivered.raise(self.actor, dot.counter()).expect("it has no more actors than `accepted`");
        Ok(dot)
    }

    /// Validates a message and returns its first unmet dependency.
    fn check(&self, message: &CausalMessage<T>) -> Result<Option<Dependency>, Error> {
        let sender = message.dot.actor();
        let clock = &message.clock;
        if self.frozen && self.accepted.is_retired(sender) {
            return Err(Error::Retired { actor: sender });
        }
        self.check_own(clock)?;
        if clock.len() > self.config.actors_max {
            return Err(Error::TooManyActors { limit: self.config.actors_max });
        }
        if !self.accepted.has_entry(sender) {
            self.check_actor_limit(&self.accepted, Some(sender))?;
        }
        let mut first = None;
        for (index, last, accepted) in self.beyond(message, 0) {
            let claimed = last.counter();
            let limit = accepted.saturating_add(self.config.ahead_max);
            if claimed > limit {
                return Err(Error::TooFarAhead { actor: last.actor(), claimed, limit });
            }
            if first.is_none() {
                first = Dependency::of(message.dot, index, last, accepted);
            }
        }
        Ok(first)
    }

    /// Detects a rollback of this node: `clock` must not count more of its broadcasts than it has made.
    pub(super) fn check_own(&self, clock: &VersionVector) -> Result<(), Error> {
        if self.retired.contains(self.actor) { Ok(()) } else { self.accepted.vouch(self.actor, clock) }
    }

    /// The entries of the message's clock, from `start` on, that exceed `accepted`. Its own entry is
    /// included.
    pub(super) fn beyond<'a>(
        &'a self,
        message: &'a CausalMessage<T>,
        start: usize,
    ) -> impl Iterator<Item = (usize, Dot, u64)> + 'a {
        let beyond = message.clock.beyond(&self.accepted, start);
        beyond.filter(|(_, last, _)| !self.retired.contains(last.actor()))
    }

    fn index_waiting(&mut self, unmet: Dependency) {
        self.dependents.entry(unmet.actor).or_default().insert(unmet);
    }

    fn make_ready(&mut self, message: CausalMessage<T>) {
        let actor = message.dot.actor();
        let counter = message.dot.counter();
        self.accepted.raise(actor, counter).expect("`receive` has checked that its sender fits");
        self.ready.push_back(message);
    }

    /// Rechecks the messages that wait for these actors, then their dependents.
    pub(super) fn wake(&mut self, mut actors: Vec<StoreId>) {
        while let Some(actor) = actors.pop() {
            while let Some(Dependency { message: dot, index, .. }) = self.take_met(actor) {
                let Some(message) = self.waiting.get(&dot) else {
                    debug_assert!(false, "each entry of `dependents` belongs to a waiting message");
                    continue;
                };
                // Dependencies before `index` are already met.
                let mut rest = self.beyond(message, index);
                let unmet =
                    rest.find_map(|(index, last, accepted)| Dependency::of(dot, index, last, accepted));
                drop(rest);
                if let Some(unmet) = unmet {
                    self.index_waiting(unmet);
                } else if let Some(message) = self.waiting.remove(&dot) {
                    self.make_ready(message);
                    actors.push(dot.actor());
                }
            }
        }
    }

    /// Removes one dependency on `actor` that is now met.
    fn take_met(&mut self, actor: StoreId) -> Option<Dependency> {
        let accepted = self.accepted.get(actor);
        let queue = self.dependents.get_mut(&actor)?;
        if queue.first()?.counter > accepted && !self.retired.contains(actor) {
            return None;
        }
        let met = queue.pop_first();
        if queue.is_empty() {
            self.dependents.remove(&actor);
        }
        met
    }
}

/// A message's first unmet dependency. It sorts by `counter` first, so an actor's dependencies are met in
/// order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Dependency {
    counter: u64,
    pub(super) message: Dot,
    actor: StoreId,
    // The actor's index in the message's clock.
    index: usize,
}

impl Dependency {
    /// The unmet dependency on the actor of `last`, if any. A message does not depend on itself.
    fn of(message: Dot, index: usize, last: Dot, accepted: u64) -> Option<Self> {
        let counter = last.counter() - u64::from(last == message);
        (counter > accepted).then_some(Self { counter, message, actor: last.actor(), index })
    }
}
