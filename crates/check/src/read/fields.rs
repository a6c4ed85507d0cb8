//! The fields of an EDN or JSON event, and the text between events.

use std::borrow::Cow;

use super::super::txn::Access;
use super::super::value::Value;
use super::cursor::{Cursor, OffsetError};
use super::error::ReadErrorKind;
use super::event::{Event, EventKind, Events, is_nemesis};

/// What a field of an event holds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    Process,
    Type,
    Function,
    Key,
    Value,
    Error,
    Time,
    /// A name that recorders use for a response's value.
    Result,
    /// Known to hold no value of the operation.
    Ignored,
    Unknown,
}

/// The parser's state within one event. The event itself is filled in place, because moving it takes as long
/// as parsing it.
#[derive(Default)]
pub(super) struct ParsedFields {
    pub(super) kind: bool,
    has_result: bool,
    /// The first field that could not be read. It is an error only in a client's event.
    error: Option<OffsetError>,
}

impl Field {
    pub(super) fn named(name: &str) -> Self {
        let name = name.strip_prefix(':').unwrap_or(name);
        NAMES
            .iter()
            .find(|(known, _)| known.eq_ignore_ascii_case(name))
            .map_or_else(|| Self::with_unit(name), |found| found.1)
    }

    /// Recognizes names such as `time_ms` and `timestampNanos`.
    fn with_unit(name: &str) -> Self {
        let name = name.to_ascii_lowercase().replace(['_', '-'], "");
        let units = ["s", "ms", "us", "ns", "secs", "seconds", "millis", "micros", "nanos"];
        let has_unit = |stem: &&str| name.strip_prefix(stem).is_some_and(|unit| units.contains(&unit));
        if name != "times" && ["time", "timestamp", "ts"].iter().any(has_unit) {
            Self::Time
        } else {
            Self::Unknown
        }
    }

    /// Whether the field's content matters.
    pub(super) const fn is_read(self) -> bool {
        !matches!(self, Self::Ignored | Self::Unknown)
    }
}

impl ParsedFields {
    /// Stores the value of a field that starts at `at`.
    pub(super) fn set(&mut self, event: &mut Event<'_>, field: Field, at: usize, value: Value) {
        let label = |value: &Value| match value {
            Value::Text(text) | Value::Word(text) => text.trim().trim_start_matches(':').to_owned(),
            Value::Nil => String::new(),
            other => other.to_string(),
        };
        match field {
            Field::Process => event.process = value,
            Field::Type if value == Value::Nil => {}
            Field::Type => self.set_kind(event, at, &label(&value)),
            Field::Function => event.function = Cow::Owned(label(&value)),
            Field::Key => event.key = Some(value),
            Field::Value if event.has_value && event.value != value => {
                self.error.get_or_insert(OffsetError {
                    at,
                    kind: ReadErrorKind::Expected("one value in each event"),
                });
            }
            Field::Value => (event.value, event.has_value) = (value, true),
            Field::Error => event.error = value,
            Field::Time => event.time = value,
            Field::Result => (event.has_unknown_field, self.has_result) = (true, value != Value::Nil),
            Field::Ignored => {}
            Field::Unknown => event.has_unknown_field = true,
        }
    }

    #[inline]
    pub(super) fn set_kind(&mut self, event: &mut Event<'_>, at: usize, name: &str) {
        let kind = match EventKind::of(name) {
            Some(_) if self.kind => ReadErrorKind::Expected("one type in each event"),
            Some(kind) => return (event.kind, self.kind) = (kind, true),
            None => ReadErrorKind::UnknownType(name.to_owned()),
        };
        self.error.get_or_insert(OffsetError { at, kind });
    }

    /// Records a field whose value, `text`, is not valid in the file's syntax.
    pub(super) fn unreadable(&mut self, event: &mut Event<'_>, field: Field, text: &str, error: OffsetError) {
        match field {
            Field::Error => event.error = text.into(),
            Field::Result => (event.has_unknown_field, self.has_result) = (true, true),
            _ => _ = self.error.get_or_insert(error),
        }
    }

    /// Checks the last of `events`, which ends at `cursor`, and drops it unless it is a client's event.
    #[inline]
    pub(super) fn finish(self, events: &mut Events<'_>, cursor: &Cursor<'_>) -> Result<(), OffsetError> {
        let Some(event) = events.list.last_mut() else { return Ok(()) };
        // A null value beside a result was only copied from the invocation.
        event.has_value &= !(self.has_result && event.kind == EventKind::Ok && event.value == Value::Nil);
        let at = event.offset as usize;
        let is_anonymous = event.process == Value::Nil;
        let is_other_record = || {
            let is_bare = event.function.is_empty() && !event.has_value && !self.kind;
            (is_bare || (event.kind == EventKind::Info && !is_transaction(&event.value)))
                && !cursor.slice(at).contains("invoke")
        };
        if is_nemesis(&event.process) || (is_anonymous && is_other_record()) {
            events.list.pop();
            events.skipped += 1;
            return Ok(());
        }
        let missing = |field| Err(OffsetError { at, kind: ReadErrorKind::Missing(field) });
        match self.error {
            Some(error) => Err(error),
            // Elle needs no process for a completed transaction.
            None if is_anonymous && (event.kind == EventKind::Invoke || !is_transaction(&event.value)) => {
                missing("process")
            }
            None if !self.kind => missing("type"),
            None => Ok(()),
        }
    }
}

/// Whether `value` is a list of micro-operations, such as `[[:r :x nil]]`.
pub(super) fn is_transaction(value: &Value) -> bool {
    let Value::List(items) = value else { return false };
    !items.is_empty() && items.iter().all(|item| Access::parse(item).is_some())
}

/// Names the function of transactions that have none, as Elle allows. Other invocations need one.
pub(super) fn name_functions(events: &mut [Event<'_>]) -> Result<(), OffsetError> {
    let is_unnamed = |event: &Event<'_>| event.function.is_empty();
    if events.iter().any(|event| is_unnamed(event) && is_transaction(&event.value)) {
        for event in events.iter_mut().filter(|event| is_unnamed(event)) {
            event.function = Cow::Borrowed("txn");
        }
    }
    match events.iter().find(|event| is_unnamed(event) && event.kind == EventKind::Invoke) {
        Some(event) => Err(OffsetError { at: event.offset as usize, kind: ReadErrorKind::Missing("f") }),
        None => Ok(()),
    }
}

/// Skips a line of other text between events. It fails if the line may be part of an event: if it names an
/// event's field or type, or if the file ends in it with a brace unmatched.
pub(super) fn skip_other_line(cursor: &mut Cursor<'_>, events: &mut Events<'_>) -> Result<(), OffsetError> {
    let at = cursor.at;
    let line = cursor.take_while(|byte| byte != b'\n').to_ascii_lowercase();
    let is_suspect = ["process", "type", "value", "invoke", "ok", "fail"]
        .iter()
        .any(|name| line.contains(&format!(":{name}")) || line.contains(&format!("\"{name}\"")));
    let is_cut = cursor.peek().is_none() && line.matches('{').count() != line.matches('}').count();
    if is_suspect || is_cut {
        return Err(OffsetError { at, kind: ReadErrorKind::Expected("an event in braces") });
    }
    events.skipped += 1;
    Ok(())
}

const NAMES: [(&str, Field); 16] = [
    ("process", Field::Process),
    ("type", Field::Type),
    ("f", Field::Function),
    ("value", Field::Value),
    ("time", Field::Time),
    ("index", Field::Ignored),
    ("key", Field::Key),
    ("error", Field::Error),
    ("timestamp", Field::Time),
    ("ts", Field::Time),
    ("result", Field::Result),
    ("output", Field::Result),
    ("return", Field::Result),
    ("response", Field::Result),
    ("node", Field::Ignored),
    ("exception", Field::Ignored),
];
