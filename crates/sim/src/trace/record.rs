use std::fmt;
use std::time::Duration;

use quorate_core::{NodeId, Time};

/// A timestamped event in a [`Trace`](crate::trace::Trace).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// The global simulated time.
    pub at: Time,
    /// The event.
    pub what: What,
}

/// The kind and details of a trace event.
#[doc(alias = "trace event")]
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum What {
    /// A message was sent.
    Sent {
        /// The message's ID within the run.
        message: u64,
        /// The sender.
        from: NodeId,
        /// The recipient.
        to: NodeId,
    },
    /// A message arrived.
    Delivered {
        /// The message's ID within the run.
        message: u64,
        /// The sender.
        from: NodeId,
        /// The recipient.
        to: NodeId,
        /// When it was sent.
        sent: Time,
        /// The message's description.
        label: String,
    },
    /// A message was lost.
    Lost {
        /// The message's ID within the run.
        message: u64,
        /// The sender.
        from: NodeId,
        /// The recipient.
        to: NodeId,
        /// When it was sent.
        sent: Time,
        /// The cause of the loss.
        how: Loss,
        /// The message's description.
        label: String,
    },
    /// A node handled a task.
    Task {
        /// The node's ID.
        node: NodeId,
        /// The task's `Debug` output.
        label: String,
    },
    /// A node's deadline passed.
    Deadline {
        /// The node's ID.
        node: NodeId,
    },
    /// A node was started.
    Started {
        /// The node's ID.
        node: NodeId,
        /// The incarnation number: 0 on the first start.
        life: u64,
    },
    /// A node crashed.
    Crashed {
        /// The node's ID.
        node: NodeId,
    },
    /// A node's role changed.
    Role {
        /// The node's ID.
        node: NodeId,
        /// The new role, or an empty string for none.
        role: &'static str,
    },
    /// A node was paused.
    Paused {
        /// The node's ID.
        node: NodeId,
        /// The duration.
        lasting: Duration,
    },
    /// A node's disk stalled.
    Stalled {
        /// The node's ID.
        node: NodeId,
        /// The duration.
        lasting: Duration,
    },
    /// A node's clocks jumped.
    Jumped {
        /// The node's ID.
        node: NodeId,
        /// The forward jump of both clocks.
        ahead: Duration,
        /// The additional step of the wall clock, in nanoseconds.
        wall_nanos: i64,
    },
    /// Links were cut, slowed or clogged.
    Links {
        /// The fault's ID.
        number: u64,
        /// The kind of fault: `cut`, `slow` or `clog`.
        fault: &'static str,
        /// The affected links.
        label: String,
    },
    /// A link fault was healed.
    Mended {
        /// The fault's ID.
        number: u64,
    },
    /// All faults ended.
    Healed,
    /// A note from [`Trace::line`](crate::trace::Trace::line).
    Note(String),
    /// An invariant was violated.
    Violated {
        /// The node involved, if any.
        node: Option<NodeId>,
        /// The invariant's name.
        invariant: String,
        /// What went wrong.
        detail: String,
    },
}

/// The cause of a message loss.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Loss {
    /// Dropped when sent, at random or because the link was cut.
    Dropped,
    /// Its link was cut when it would have arrived.
    Cut,
    /// The recipient was down or did not exist.
    Down,
    /// The message was corrupted and discarded.
    Damaged,
}

impl Record {
    /// Whether it has a line of its own: a message has one when it arrives or is lost.
    pub(crate) fn has_line(&self) -> bool {
        !matches!(self.what, What::Sent { .. } | What::Role { .. })
    }
}

/// One line with the time, the node, the event and its label.
impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = self.at.to_string();
        let mut line = |who: &str, what: &str, label: &str| {
            f.write_str(format!("{at:>12}  {who:<8}  {what:<9} {label}").trim_end())
        };
        let node_line = |node: &NodeId| format!("n{node}");
        match &self.what {
            What::Sent { from, to, .. } => line(&format!("n{from} -> n{to}"), "send", ""),
            What::Delivered { from, to, label, .. } => line(&format!("n{from} -> n{to}"), "deliver", label),
            What::Lost { from, to, how, label, .. } => line(&format!("n{from} -> n{to}"), how.word(), label),
            What::Task { node, label } => line(&node_line(node), "task", label),
            What::Deadline { node } => line(&node_line(node), "deadline", ""),
            What::Started { node, life } => line(&node_line(node), "START", &format!("life {life}")),
            What::Crashed { node } => line(&node_line(node), "CRASH", ""),
            What::Role { node, role } => line(&node_line(node), "role", role),
            What::Paused { node, lasting } => line(&node_line(node), "PAUSE", &format!("for {lasting:?}")),
            What::Stalled { node, lasting } => line(&node_line(node), "STALL", &format!("for {lasting:?}")),
            What::Jumped { node, ahead, wall_nanos } => {
                let label = format!("clock {ahead:?} ahead, wall clock {wall_nanos} ns");
                line(&node_line(node), "JUMP", &label)
            }
            What::Links { fault, label, .. } => line("--------", fault, label),
            What::Mended { number } => line("--------", "mended", &number.to_string()),
            What::Healed => line("--------", "healed", "all"),
            What::Note(note) => match super::subject(note) {
                Some((node, rest)) => line(&node_line(&node), "", rest),
                None => line("", "", note),
            },
            What::Violated { invariant, detail, .. } => {
                line("VIOLATED", "", &format!("{invariant}: {detail}"))
            }
        }
    }
}

impl Loss {
    fn word(self) -> &'static str {
        match self {
            Self::Dropped => "dropped",
            Self::Cut => "cut off",
            Self::Down => "unheard",
            Self::Damaged => "damaged",
        }
    }
}
