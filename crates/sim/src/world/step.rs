use quorate_core::{NodeId, Time};

/// The event that was just processed, as passed to invariants.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Step {
    /// The global simulated time.
    pub at: Time,
    /// The affected node.
    pub node: Option<NodeId>,
    /// The kind of event.
    pub kind: StepKind,
}

/// The kind of a simulation event. Invariants are not called for `Network`, `Paused`, `Stalled` or `Jumped`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StepKind {
    /// The node started or restarted.
    Started,
    /// The node crashed.
    Crashed,
    /// The node handled a message.
    Message {
        /// The sender.
        from: NodeId,
    },
    /// The node handled a task.
    Task,
    /// The node's deadline passed.
    Deadline,
    /// A link fault began or ended.
    Network,
    /// The node was paused.
    Paused,
    /// The node's disk stalled.
    Stalled,
    /// The node's clocks jumped.
    Jumped,
}

impl StepKind {
    pub(crate) fn code(self) -> u64 {
        match self {
            Self::Started => 1,
            Self::Crashed => 2,
            Self::Task => 3,
            Self::Deadline => 4,
            Self::Network => 5,
            Self::Paused => 6,
            Self::Stalled => 8,
            Self::Jumped => 9,
            Self::Message { from } => (from.get() << 8) | 7,
        }
    }
}
