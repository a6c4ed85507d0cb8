use std::borrow::Cow;

use super::super::value::Value;
use super::cursor::Cursor;
use super::error::{ReadError, ReadErrorKind};

/// A line of a recorded history.
#[derive(Clone, PartialEq, Debug)]
pub struct Event<'a> {
    /// Who.
    pub process: Value,
    /// Whether an operation begins or how it ends.
    pub kind: EventKind,
    /// What is asked, without a colon.
    pub function: Cow<'a, str>,
    /// The object, where it is named apart from the value.
    pub key: Option<Value>,
    /// The argument, or the answer.
    pub value: Value,
    /// What is told of why it failed, beside the value.
    pub error: Value,
    /// Where it stands, in bytes from the start.
    pub(super) offset: u32,
}

/// Whether an operation begins or how it ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EventKind {
    /// It begins.
    Invoke,
    /// It took effect.
    Ok,
    /// It had no effect.
    Fail,
    /// Nobody knows.
    Info,
}

/// What a compare-and-set that failed tells of the register.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FailedCas {
    /// It found another value than it expected. So porcupine reads Jepsen's text logs.
    Mismatch,
    /// Nothing: it may have failed for another reason. So Knossos reads every history.
    Nothing,
}

/// What a read of nil tells of a register or a map's entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NilRead {
    /// That it holds nothing. A client that writes down the answer of an empty register means that, and so does one
    /// that lost a write.
    Absent,
    /// Nothing: the answer may not have been written down. So Knossos reads it, which then overlooks lost writes.
    Nothing,
}

impl EventKind {
    pub(super) fn of(name: &str) -> Option<Self> {
        Some(match name {
            "invoke" | "Invoke" => Self::Invoke,
            "ok" | "Ok" => Self::Ok,
            "fail" | "Fail" => Self::Fail,
            "info" | "Info" => Self::Info,
            _ => return None,
        })
    }
}

/// Which fields of an event were met. The event itself is filled where it stays, because moving its many parts takes as
/// long as reading them.
#[derive(Default)]
pub(super) struct Met {
    pub(super) process: bool,
    pub(super) kind: bool,
    pub(super) function: bool,
}

impl Event<'_> {
    /// One of which no field was met yet.
    pub(super) const fn blank(offset: usize) -> Self {
        Self {
            process: Value::Nil,
            kind: EventKind::Invoke,
            function: Cow::Borrowed(""),
            key: None,
            value: Value::Nil,
            error: Value::Nil,
            offset: offset as u32,
        }
    }

    /// Whether it tells of an operation: the nemesis' do not. It is an error if anything is missing that must be there.
    #[inline]
    pub(super) fn counts(&self, met: &Met, cursor: &Cursor<'_>) -> Result<bool, ReadError> {
        let missing = |field| Err(cursor.error_at(self.offset as usize, ReadErrorKind::Missing(field)));
        match met {
            Met { process: false, .. } => missing("process"),
            _ if is_nemesis(&self.process) => Ok(false),
            Met { kind: false, .. } => missing("type"),
            Met { function: false, .. } => missing("f"),
            _ => Ok(true),
        }
    }
}

pub(super) fn is_nemesis(process: &Value) -> bool {
    match process {
        Value::Word(name) => name.trim_start_matches(':').starts_with("nemesis"),
        Value::Text(name) => name.starts_with("nemesis"),
        Value::Nil => true,
        _ => false,
    }
}
