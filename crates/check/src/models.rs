//! Built-in models: registers, a key-value store, a counter, a queue, a set, a lock and a list.

mod additions;
mod bounds;
mod counter;
mod fifo;
mod growth;
mod kv;
mod list;
mod lock;
mod pieces;
mod projection;
mod queue;
mod register;
mod rope;
mod schedule;
mod sequence;
mod set;
mod texts;
mod trie;

use std::fmt;

use super::value::Value;

pub use counter::Counter;
pub use kv::Kv;
pub use list::AppendList;
pub use lock::Lock;
pub use queue::Queue;
pub use register::{CasRegister, Register};
pub use set::Set;

/// A request to a built-in model. A model treats calls that it does not support as illegal.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Call {
    /// Returns the whole state of a register, counter, list or set.
    Read,
    /// Sets the value.
    Write(Value),
    /// Compare-and-set. A [`Value::Bool`] output reports whether the value matched.
    #[doc(alias = "compare-and-swap")]
    Cas {
        /// The required current value.
        expected: Value,
        /// The value to store.
        new: Value,
    },
    /// Appends text to a value, or an item to a list.
    Append(Value),
    /// Adds an item to a set. A [`Value::Bool`] output reports whether it was new.
    Add(Value),
    /// Removes an item from a set. A [`Value::Bool`] output reports whether it was present.
    Remove(Value),
    /// Tests set membership. The output is a [`Value::Bool`].
    Contains(Value),
    /// Adds to a counter. A [`Value::Int`] output is the new total.
    Increment(i64),
    /// Adds an item to the back of a queue.
    Enqueue(Value),
    /// Removes and returns the front of a queue, or returns [`Value::Nil`] if it is empty.
    Dequeue,
    /// Acquires the lock. The output `false` means that it was already held.
    Acquire,
    /// Releases the lock. The output `false` means that it was not held.
    Release,
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read => f.write_str("read"),
            Self::Write(value) => write!(f, "write {value}"),
            Self::Cas { expected, new } => write!(f, "cas {expected} {new}"),
            Self::Append(value) => write!(f, "append {value}"),
            Self::Add(value) => write!(f, "add {value}"),
            Self::Remove(value) => write!(f, "remove {value}"),
            Self::Contains(value) => write!(f, "contains {value}"),
            Self::Increment(delta) => write!(f, "increment {delta}"),
            Self::Enqueue(value) => write!(f, "enqueue {value}"),
            Self::Dequeue => f.write_str("dequeue"),
            Self::Acquire => f.write_str("acquire"),
            Self::Release => f.write_str("release"),
        }
    }
}

/// Returns `after` unless the output is a boolean other than `expected`.
fn if_outcome_matches<S>(output: Option<&Value>, expected: bool, after: S) -> Option<S> {
    match output {
        Some(Value::Bool(answer)) => (*answer == expected).then_some(after),
        _ => Some(after),
    }
}
