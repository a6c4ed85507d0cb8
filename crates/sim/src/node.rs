//! The interface of a simulated node, and its adapter for sans-IO cores.

use std::fmt;
use std::time::Duration;

use quorate_core::{NodeId, Rng, Time};

use crate::promise::DiskPromise;
use crate::violation::Violation;
use crate::world::Allowance;

pub use crate::clock::WallClock;
pub use crate::wired::{Wired, Wiring};
pub use quorate_core::{Core, Fingerprint};

/// A simulated process: a sans-IO state machine, with any simulated disk or application around it.
///
/// The required methods mirror [`quorate_core::Core`]. A [`World`](crate::World) passes an event to `handle`
/// and then executes the actions from `poll`. Model I/O with [`Action::After`], so that a crash can fall
/// between a write and its completion. See [`World`](crate::World) for an example, or [`Wiring`] to adapt an
/// existing core.
///
/// A node must be deterministic: no system clock, threads or hash-order iteration, and no randomness except
/// [`Start::rng`].
///
/// ```
/// use std::time::Duration;
/// use quorate_sim::traces::Trace;
/// use quorate_sim::{Action, Event, Node, Swarm, Time, World};
///
/// /// Counts one tick per second.
/// struct Ticker { ticks: u32, next: Time }
///
/// impl Node for Ticker {
///     type Message = ();
///     type Task = ();
///     fn handle(&mut self, now: Time, _: Event<Self>) {
///         (self.ticks, self.next) = (self.ticks + 1, now + Duration::from_secs(1));
///     }
///     fn poll(&mut self) -> Option<Action<Self>> { None }
///     fn deadline(&self) -> Option<Time> { Some(self.next) }
/// }
///
/// let (mut swarm, trace) = (Swarm::from_seed(1), Trace::new(0));
/// let mut world = World::new(&mut swarm, &trace, |start| Ok(Ticker { ticks: 0, next: start.now }));
/// world.add(1)?;
/// world.run_until(Time::from_millis(2_500))?;
/// assert!(world.alive().map(|(_, node)| node.ticks).eq([3]));
/// # Ok::<(), quorate_sim::Violation>(())
/// ```
#[doc(alias("sans-IO", "actor"))]
pub trait Node {
    /// A message between nodes.
    type Message: Clone + fmt::Debug;
    /// A local event, such as an I/O completion or a client request.
    type Task: fmt::Debug;

    /// Handles one event. `now` is the node's monotonic time.
    fn handle(&mut self, now: Time, event: Event<Self>)
    where
        Self: Sized;

    /// Returns the next action. Called after startup and after each event, until it returns `None`.
    fn poll(&mut self) -> Option<Action<Self>>
    where
        Self: Sized;

    /// Returns when [`Event::Deadline`] is next due, on the node's monotonic clock.
    fn deadline(&self) -> Option<Time>;

    /// Returns a hash of the node's state, which is sampled into the trace hash.
    ///
    /// The default is [`NO_FINGERPRINT`]: runs are then compared only by events and messages, and
    /// [`Explorer`](crate::explore::Explorer) rejects the node.
    fn fingerprint(&self) -> u64 {
        NO_FINGERPRINT
    }

    /// Returns a hash of a message, which is mixed into the trace hash to detect nondeterminism.
    ///
    /// With the default, `None`, only one message in 16 is hashed, by its [`Debug`](fmt::Debug) output,
    /// because formatting is expensive.
    fn digest(message: &Self::Message) -> Option<u64> {
        let _ = message;
        None
    }

    /// Returns whether the node is a priority fault target, such as a leader. Used by
    /// [`Victim::Prominent`](crate::faults::Victim::Prominent) and [`LeaderCrash`](crate::faults::LeaderCrash). Default: `false`.
    #[doc(alias = "is_leader")]
    fn prominent(&self) -> bool {
        false
    }

    /// Returns a one-word role to show in diagrams, or an empty string for none.
    fn role(&self) -> &'static str {
        if self.prominent() { "prominent" } else { "" }
    }

    /// Returns whether a task is disk I/O, which waits while the disk stalls. If any is, declare `stalls` in
    /// [`disk_faults`](Self::disk_faults).
    fn is_disk_task(_task: &Self::Task) -> bool {
        false
    }

    /// Declares which of [`Faults::disks`](crate::Faults::disks) the node supports. Default: none.
    ///
    /// [`Seeds`](crate::Seeds) fails a run that enables any other disk fault. Use the result as
    /// [`Promise::disks`](crate::Promise::disks).
    fn disk_faults() -> DiskPromise {
        DiskPromise::default()
    }

    /// Returns what is delivered in place of a corrupted message.
    ///
    /// The default, `None`, drops it, as a checksum would. To test a protocol without checksums, encode the
    /// message, damage the bytes using the RNG, and decode them.
    fn corrupt(_message: &Self::Message, _rng: &mut Rng) -> Option<Self::Message> {
        None
    }

    /// Describes a message in one line for the trace, which keeps the first 140 characters.
    fn describe(message: &Self::Message) -> String {
        format!("{message:?}")
    }
}

/// An input to [`Node::handle`].
#[derive(Debug)]
pub enum Event<N: Node> {
    /// A message arrived.
    Message {
        /// The sender.
        from: NodeId,
        /// The message.
        message: N::Message,
    },
    /// A task from [`Action::After`] or [`World::task`](crate::World::task) is due.
    Task(N::Task),
    /// The node's deadline has passed.
    Deadline,
}

/// An output of [`Node::poll`].
#[derive(Debug)]
pub enum Action<N: Node> {
    /// Sends a message, subject to network faults.
    Send {
        /// The recipient. A message to an unknown node is lost.
        to: NodeId,
        /// The message.
        message: N::Message,
    },
    /// Schedules a task on this node. A crash cancels it.
    After {
        /// The delay. With zero, the task runs after the events already due now.
        delay: Duration,
        /// The task to deliver as [`Event::Task`].
        task: N::Task,
    },
    /// Crashes this node, for example after a failed write, and restarts it later. Ignores
    /// [`Faults::down_max`](crate::Faults::down_max); see [`Allowance`].
    Crash {
        /// The downtime.
        lasting: Duration,
    },
    /// Ends the run with an invariant violation.
    Fail(Violation),
}

/// The context from which a node is built, initially and after each crash.
#[derive(Debug)]
pub struct Start<N> {
    /// The node's ID.
    pub node: NodeId,
    /// The incarnation number: 0 on the first start.
    pub life: u64,
    /// The node's monotonic time.
    pub now: Time,
    /// The node as it was when it crashed. Take only durable state from it.
    pub previous: Option<N>,
    /// A seeded RNG for this incarnation.
    pub rng: Rng,
    /// The node's wall clock, shared by all its incarnations.
    pub wall: WallClock,
    /// The failure budget to consult before injecting a disk failure.
    pub allowance: Allowance,
}

/// The default result of [`Node::fingerprint`], meaning that the node has no state hash.
pub const NO_FINGERPRINT: u64 = 0x6e6f_5f66_696e_6765;

impl<N: Node<Task: Clone>> Clone for Action<N> {
    fn clone(&self) -> Self {
        match self {
            Self::Send { to, message } => Self::Send { to: *to, message: message.clone() },
            Self::After { delay, task } => Self::After { delay: *delay, task: task.clone() },
            Self::Crash { lasting } => Self::Crash { lasting: *lasting },
            Self::Fail(violation) => Self::Fail(violation.clone()),
        }
    }
}
