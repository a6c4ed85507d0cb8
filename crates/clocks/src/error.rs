//! The crate's error type.

use core::time::Duration;

use quorate_core::{Outcome, StoreId, Time};

use crate::hybrid::HybridStamp;

/// An error from a clock, vector, set or causal buffer.
///
/// The failed call changed nothing, although `BoundedClock::commit_wait` may have
/// slept.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A counter is at its maximum. Normal counting takes centuries to get there, so the state is probably
    /// corrupt or forged. Start a new actor with a new `StoreId`.
    #[error("clock counter overflow: nothing changed; check for corrupt state and start a new actor")]
    Exhausted,

    /// A received timestamp is further ahead than `LamportClock::step_max` or
    /// `IntervalTreeClock::STEP_MAX` allows. The sender is faulty, or this clock
    /// missed that many events and must resume from a trusted timestamp.
    #[error(
        "logical time {received} rejected: the limit is {limit}; check the sender or resume from a trusted time"
    )]
    StepTooFar {
        /// The rejected time. For an interval tree clock, its highest event count.
        received: u64,
        /// The largest acceptable time.
        limit: u64,
    },

    /// A received hybrid timestamp is further ahead of the local wall clock than
    /// `HybridConfig::drift_max` allows. Drop the message and check time
    /// synchronisation on both machines. `received - limit` is the excess, and
    /// `HybridClock::lead_of` gives the whole lead.
    #[doc(alias("clock skew"))]
    #[error(
        "timestamp {received:#} rejected: the peer is ahead of the local wall clock by `drift_max` plus {:?} \
         (the limit is {limit:#}); check time synchronisation on both nodes",
        .received.since(*.limit)
    )]
    Drift {
        /// The rejected timestamp.
        received: HybridStamp,
        /// The local wall clock plus `drift_max`: the exclusive upper limit.
        limit: HybridStamp,
    },

    /// The next timestamp would exceed the persisted upper bound. Call
    /// `HybridClock::propose_bound`, persist and confirm the proposal, then retry.
    #[error(
        "timestamp {wanted} not issued: it exceeds the persisted bound {bound}; \
         call `propose_bound`, persist the proposal, then `confirm` it"
    )]
    BoundReached {
        /// The timestamp that would have been issued.
        wanted: HybridStamp,
        /// The persisted upper bound.
        bound: HybridStamp,
    },

    /// A clock from `HybridClock::open` could not write its next bound. The next call tries again.
    #[cfg(feature = "std")]
    #[error("timestamp not issued: cannot write the clock's file ({kind}); check its disk, then retry")]
    #[non_exhaustive]
    BoundNotStored {
        /// The kind of the I/O error.
        kind: std::io::ErrorKind,
    },

    /// The wall clock is more than `HybridConfig::leap_max` past the persisted bound. Bounds cannot decrease,
    /// so following a wrong clock would keep this node's timestamps in the future. Correct the clock. If the
    /// node really was down that long, raise `leap_max` or call `HybridClock::propose_leap`.
    #[error(
        "no bound proposed: wall clock {wall} is more than `leap_max` past the persisted bound {bound}; \
         correct the clock or, if it is right, raise `leap_max` or call `propose_leap`"
    )]
    Leap {
        /// The wall clock reading.
        wall: HybridStamp,
        /// The persisted upper bound.
        bound: HybridStamp,
    },

    /// The actor is retired and cannot record events: use a new `StoreId`. Also returned for a vector or set
    /// that predates the actor's [pruning](crate::vector::Retired): fetch the current state from a peer.
    #[error(
        "operation rejected: actor {actor} is retired; use a new `StoreId`, or fetch current state from a peer"
    )]
    Retired {
        /// The retired actor.
        actor: StoreId,
    },

    /// The result would exceed the actor limit. Retire and compact unused actors, or look for a peer that
    /// generates spurious IDs.
    #[error("operation rejected: more than {limit} actors; retire and compact unused actors")]
    TooManyActors {
        /// The maximum number of actors.
        limit: usize,
    },

    /// The result would exceed the sibling limit. Read the siblings and write one resolved value with their
    /// context.
    #[error(
        "update rejected: more than {limit} concurrent values; read them and write one value with their context"
    )]
    TooManySiblings {
        /// The maximum number of siblings.
        limit: usize,
    },

    /// A received vector counts more events from an actor than that actor has recorded.
    ///
    /// The actor's state was lost or rolled back, or two nodes share a `StoreId`. Continuing would reuse
    /// event IDs and silently lose data. Wipe this node's state and rejoin with a new `StoreId`.
    ///
    /// Verify the claim before wiping anything. A sender can forge a vector, for example the context of a
    /// [`DottedSet::put`](crate::DottedSet::put). In that case, only reject the request.
    #[error(
        "vector rejected: it counts {claimed} events from actor {actor}, which has recorded only {known}; \
         check for rolled-back state, a duplicate `StoreId` or a forged vector"
    )]
    ActorReused {
        /// The actor.
        actor: StoreId,
        /// The local event count.
        known: u64,
        /// The event count in the received vector.
        claimed: u64,
    },

    /// Two interval tree clocks have overlapping identities, because one was copied instead of forked.
    #[error("join rejected: the clock identities overlap; create clocks with `fork` instead of copying them")]
    Overlap,

    /// An interval tree clock without an identity cannot record events. It came from `peek` or was consumed
    /// by `join`.
    #[error("event not recorded: the interval tree clock has no identity; `fork` a clock that has one")]
    Anonymous,

    /// An identity tree would exceed the depth limit. Fork a clock with a larger share, or join unused
    /// clocks.
    #[error(
        "fork rejected: the identity tree would exceed {limit} levels; fork another clock or join unused ones"
    )]
    TreeTooDeep {
        /// The maximum depth.
        limit: usize,
    },

    /// An identity or event tree would exceed the node limit, or have no room for a local event. Join unused
    /// clocks. Discard a received history that is far larger than is normal for the group.
    #[error("operation rejected: the interval tree would exceed {limit} nodes; join unused clocks")]
    TreeTooLarge {
        /// The maximum number of tree nodes.
        limit: usize,
    },

    /// A configuration field is out of range.
    #[error("invalid config field `{field}`: must be {reason}")]
    Config {
        /// The field's name.
        field: &'static str,
        /// The valid range.
        reason: &'static str,
    },

    /// The causal buffer's queue of waiting messages is full. Fetch the missing (`CausalBuffer::missing`)
    /// messages, then retry this one.
    #[error(
        "causal buffer full: {limit} messages await dependencies; fetch those listed by `missing`, then retry"
    )]
    TooManyWaiting {
        /// The limit, `CausalConfig::waiting_max`.
        limit: usize,
    },

    /// The causal buffer's ready queue is full. Poll (`CausalBuffer::poll`) it, then retry.
    #[error("causal buffer full: the limit of {limit} ready messages is reached; call `poll`, then retry")]
    TooManyReady {
        /// The limit, `CausalConfig::waiting_max`.
        limit: usize,
    },

    /// The actor cannot be retired or pruned while it has values in the set or ready messages in the buffer.
    /// Overwrite or remove the values, or poll the messages.
    #[error(
        "operation rejected: actor {actor} still has values or ready messages; replace or poll them first"
    )]
    ActorInUse {
        /// The actor.
        actor: StoreId,
    },

    /// A causal message is further ahead of local delivery than
    /// `CausalConfig::ahead_max` allows. Transfer a peer's state, then call
    /// `CausalBuffer::advance`.
    #[error(
        "sequence number {claimed} of actor {actor} rejected: `ahead_max` allows up to {limit}; \
         transfer a peer's state, then call `advance`"
    )]
    TooFarAhead {
        /// The sender of the message or of its dependency.
        actor: StoreId,
        /// The actor's sequence number in the message's clock.
        claimed: u64,
        /// The highest sequence number currently accepted.
        limit: u64,
    },

    /// Commit wait would take longer than `BoundedConfig::wait_max`. The timestamp is
    /// not known to have passed.
    #[error(
        "commit wait for {until} incomplete: it needs {wait:?} but `wait_max` is {limit:?}; \
         check the clock, then repeat the wait, not the write"
    )]
    WaitTooLong {
        /// The awaited timestamp.
        until: Time,
        /// The remaining wait.
        wait: Duration,
        /// The configured `wait_max`.
        limit: Duration,
    },

    /// Commit wait slept for `BoundedConfig::wait_max`, but the time source stopped
    /// or stepped back. The timestamp is not known to have passed.
    #[error(
        "commit wait incomplete: the clock stopped or stepped back; check it, then repeat the wait, not the write"
    )]
    Stalled,

    /// The bytes or text are not a valid encoding.
    #[error("cannot decode {what} at byte {offset}: {reason}; check the input's source and type")]
    Malformed {
        /// The kind of value being decoded.
        what: &'static str,
        /// The byte offset at which decoding failed.
        offset: usize,
        /// The defect found.
        reason: &'static str,
    },
}

impl Error {
    /// Whether the failed operation took effect.
    ///
    /// Returns [`Outcome::Unknown`] for a failed commit wait (`BoundedClock::commit_wait`), because the
    /// caller has usually written by then: repeat the wait, not the write. Otherwise returns
    /// [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::WaitTooLong { .. } | Self::Stalled => Outcome::Unknown,
            _ => Outcome::NotDone,
        }
    }
}

quorate_core::impl_has_outcome!(Error);
