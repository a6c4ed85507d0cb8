use std::fmt;
use std::sync::Arc;

use super::super::model::{Access, Decision, Effect, Model, Projection, Span};
use super::super::roles::Roles;
use super::super::value::Value;
use super::register::changes_nothing;
use super::rope::{PIECE_BYTES, Rope};
use super::{Call, bounds, growth, if_outcome_matches, projection, texts};

/// A key-value store model. Supports [`Call::Read`], [`Call::Write`], [`Call::Cas`] and [`Call::Append`] of
/// text.
///
/// The operation's key selects the entry. An absent entry can read as [`Value::Nil`] or as an empty string,
/// and appending creates it. Writing [`Value::Nil`] deletes it.
#[doc(alias = "key-value")]
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Kv {
    /// The initial value of each entry.
    pub initial: Value,
}

/// The state of one entry.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Entry {
    /// A string.
    Text(Rope),
    /// Any other value.
    Other(Value),
}

impl Entry {
    fn new(value: &Value) -> Self {
        match value {
            Value::Text(text) => Self::Text(Rope::new(text)),
            other => Self::Other(other.clone()),
        }
    }

    fn is(&self, value: &Value) -> bool {
        match (self, value) {
            (Self::Text(rope), Value::Text(text)) => rope.is(text),
            (Self::Other(held), value) => held == value,
            _ => false,
        }
    }

    fn with(&self, suffix: &Value) -> Option<Self> {
        match (self, suffix) {
            (Self::Other(Value::Nil), suffix) => Some(Self::new(suffix)),
            (Self::Text(rope), Value::Text(suffix)) => Some(Self::Text(rope.with(suffix))),
            _ => None,
        }
    }
}

impl Model for Kv {
    type State = Entry;
    type Input = Call;
    type Output = Value;

    fn initial(&self) -> Entry {
        Entry::new(&self.initial)
    }

    fn step(&self, state: &Entry, input: &Call, output: Option<&Value>) -> Option<Entry> {
        match input {
            Call::Read => output.is_none_or(|read| reads_as(state, read)).then(|| state.clone()),
            Call::Write(value) => Some(Entry::new(value)),
            Call::Cas { expected, new } => {
                let matched = state.is(expected);
                if_outcome_matches(output, matched, ())
                    .map(|()| if matched { Entry::new(new) } else { state.clone() })
            }
            Call::Append(suffix) => state.with(suffix),
            _ => None,
        }
    }

    fn weight(&self, _: &Entry) -> usize {
        size_of::<Entry>() + PIECE_BYTES
    }

    fn effect(&self, input: &Call, output: Option<&Value>) -> Effect {
        match input {
            Call::Read => Effect::Observe,
            Call::Append(_) => Effect::Grow,
            _ if changes_nothing(input, output) => Effect::Observe,
            _ => Effect::Any,
        }
    }

    fn foresees(&self, state: &Entry, input: &Call, output: Option<&Value>) -> bool {
        match (input, state, output) {
            (Call::Read, Entry::Text(rope), Some(Value::Text(read))) => rope.begins(read),
            (Call::Read, Entry::Text(_), Some(_)) => false,
            _ => true,
        }
    }

    fn still_foresees(&self, state: &Entry, by: &Call, input: &Call, output: Option<&Value>) -> bool {
        match (state, by, input, output) {
            (Entry::Text(rope), Call::Append(Value::Text(suffix)), Call::Read, Some(Value::Text(read))) => {
                ends_at(read, rope.len(), suffix)
            }
            _ => self.foresees(state, input, output),
        }
    }

    fn may_restore(&self, by: &Call, input: &Call, output: Option<&Value>) -> bool {
        match (by, input, output) {
            (Call::Write(set) | Call::Cas { new: set, .. }, Call::Read, Some(read)) => match (set, read) {
                (Value::Text(set), Value::Text(read)) => read.starts_with(&**set),
                (Value::Nil, _) => true,
                (set, read) => set == read,
            },
            _ => true,
        }
    }

    fn is_blind(&self, input: &Call) -> bool {
        matches!(input, Call::Write(_) | Call::Append(Value::Text(_)))
    }

    fn access(&self, input: &Call, output: Option<&Value>) -> Access<Entry> {
        match (input, output) {
            // An empty string can also mean an absent entry, so the state is ambiguous.
            (Call::Read, Some(Value::Text(text))) if text.is_empty() => Access::Other,
            (Call::Read, Some(read)) => Access::Read(Entry::new(read)),
            (Call::Write(value), _) => Access::Write(Entry::new(value)),
            (Call::Cas { expected, .. }, Some(Value::Bool(false))) => Access::Avoid(Entry::new(expected)),
            (Call::Cas { expected, new }, Some(Value::Bool(true))) if expected == new => {
                Access::Read(Entry::new(expected))
            }
            (Call::Cas { expected, new }, None | Some(Value::Bool(true))) => {
                Access::Update { from: Entry::new(expected), to: Entry::new(new) }
            }
            _ => Access::Other,
        }
    }

    fn roles(&self, operations: &[Span<'_, Call, Value>]) -> Option<Roles> {
        if operations.iter().any(|span| matches!(span.call, Call::Append(_))) {
            texts::roles(&self.initial, operations)
        } else {
            Roles::by_access(self, operations)
        }
    }

    fn decide(&self, operations: &[Span<'_, Call, Value>]) -> Decision {
        let decision = if self.initial == Value::Nil { growth::text(operations) } else { Decision::Unclear };
        match decision {
            Decision::Unclear if bounds::entries(&self.initial, operations) => Decision::Impossible,
            Decision::Unclear if bounds::concatenations(&self.initial, operations) => Decision::Impossible,
            decision => decision,
        }
    }

    fn project(
        &self,
        operations: &[Span<'_, Call, Value>],
        keeps: &dyn Fn(usize) -> bool,
    ) -> Option<Projection<Value>> {
        if self.initial == Value::Nil { projection::text(operations, keeps) } else { None }
    }

    fn spell(&self, state: &Entry) -> String {
        state.to_string()
    }
}

/// Whether `suffix` ends `text` at `end`.
fn ends_at(text: &Arc<str>, end: usize, suffix: &str) -> bool {
    text.as_bytes().get(..end).is_some_and(|beginning| beginning.ends_with(suffix.as_bytes()))
}

fn reads_as(state: &Entry, read: &Value) -> bool {
    let is_empty = matches!(read, Value::Text(text) if text.is_empty());
    state.is(read) || (is_empty && *state == Entry::Other(Value::Nil))
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(rope) => rope.fmt(f),
            Self::Other(value) => value.fmt(f),
        }
    }
}
