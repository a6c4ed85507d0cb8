use std::borrow::Cow;

use super::super::value::Value;
use super::cursor::Cursor;
use super::error::{ReadError, ReadErrorKind};

/// An invocation or completion in a history file.
#[derive(Clone, PartialEq, Debug)]
pub struct Event<'a> {
    /// The client's number or name.
    pub process: Value,
    /// The event's type.
    pub kind: EventKind,
    /// The operation's name, without a leading colon.
    pub function: Cow<'a, str>,
    /// The `key` field, if present.
    pub key: Option<Value>,
    /// The argument or the response.
    pub value: Value,
    /// The `error` field, or [`Value::Nil`].
    pub error: Value,
    /// The byte offset in the file.
    pub(super) offset: u32,
}

/// A Jepsen event type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EventKind {
    /// The operation was invoked.
    Invoke,
    /// The operation took effect.
    Ok,
    /// The operation had no effect.
    Fail,
    /// The outcome is unknown.
    Info,
}

/// How to interpret a failed compare-and-set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FailedCas {
    /// The register did not hold the expected value. Porcupine reads Jepsen text logs this way.
    Mismatch,
    /// The failure says nothing about the register, as in Knossos.
    Nothing,
}

/// How to interpret a read of nil from a register or map entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NilRead {
    /// No value was present. This is the default, and it detects lost writes.
    Absent,
    /// The response was not recorded and matches any state, as in Knossos. This can hide lost writes.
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

    /// Whether this is a client event rather than a nemesis event. Fails if a required field is missing.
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
