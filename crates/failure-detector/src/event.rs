//! A peer's status and its changes, and the inputs and outputs of the sans-IO watcher.

use std::time::Duration;

use quorate_core::{BootId, NodeId, Time};

use crate::heartbeat::Heartbeat;

/// The local view of a peer's liveness.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Status {
    /// No heartbeat has arrived yet, and [`Config::first_wait`](crate::Config::first_wait) has not elapsed.
    Awaited,
    /// The peer is considered alive.
    Trusted,
    /// The peer missed its deadline. It may be down, slow or unreachable.
    Suspected,
}

/// An input to a [`Watcher`](crate::Watcher).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Input {
    /// A heartbeat arrived, on its own or with other traffic.
    Heartbeat {
        /// The sender. Unwatched peers are ignored.
        from: NodeId,
        /// The sender's process incarnation.
        boot: BootId,
        /// The heartbeat.
        heartbeat: Heartbeat,
    },
    /// An application message, request or response arrived from a peer.
    Traffic {
        /// The sender. Unwatched peers are ignored.
        from: NodeId,
        /// The sender's process incarnation, if known.
        boot: Option<BootId>,
        /// When it arrived, no later than now.
        at: Time,
    },
    /// An application message was sent and may replace a heartbeat. If it can queue behind other data, report
    /// it only after the peer has answered.
    Sent {
        /// The recipient. Unwatched peers are ignored.
        to: NodeId,
        /// When it was sent, no later than now.
        at: Time,
    },
    /// The timer fired: check deadlines and send due heartbeats.
    Deadline,
}

/// An action that a [`Watcher`](crate::Watcher) requests from its driver.
#[derive(Clone, Copy, PartialEq, Debug)]
#[non_exhaustive]
pub enum Output {
    /// Send a heartbeat. Best-effort delivery is enough.
    Send {
        /// The recipient.
        to: NodeId,
        /// The heartbeat.
        heartbeat: Heartbeat,
    },
    /// Report a status change to the application.
    Event(Event),
}

/// A change in a peer's [`Status`].
#[derive(Clone, Copy, PartialEq, Debug)]
#[non_exhaustive]
pub enum Event {
    /// The peer became suspected.
    Suspected {
        /// The peer.
        node: NodeId,
        /// The time since its last heartbeat or message, excluding local pauses. `None` if nothing has
        /// arrived.
        silence: Option<Duration>,
        /// The detector's suspicion, in its unit.
        suspicion: f64,
    },
    /// The peer became trusted, or restarted.
    Trusted {
        /// The peer.
        node: NodeId,
        /// The cause of the change.
        why: Trust,
    },
    /// The subscriber lagged and lost events. Read the current state from `FailureDetector::peers`. A
    /// [`Watcher`](crate::Watcher) does not emit this.
    Missed {
        /// The number of lost events.
        count: u64,
    },
}

/// Why a peer is trusted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Trust {
    /// Its first heartbeat arrived.
    First,
    /// A heartbeat or message arrived while it was suspected: a false positive or a healed partition.
    Again,
    /// Its process or its detector restarted, whether or not it was suspected.
    Restarted,
}
