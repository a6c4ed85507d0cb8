use std::borrow::Cow;

use super::super::value::Value;
use super::cursor::{Cursor, locate};
use super::edn;
use super::error::{ReadError, ReadErrorKind};
use super::event::{Event, EventKind, is_nemesis};

/// Parses a Jepsen log. An event line has a process followed by a type, as in `… jepsen.util - 3 :ok :read 1`. Other
/// lines are skipped.
pub(super) fn events(text: &str) -> Result<Vec<Event<'_>>, ReadError> {
    let mut events = Vec::with_capacity(text.len() / 32);
    let (mut start, mut has_nemesis) = (0, false);
    for line in text.split('\n') {
        events.extend(event(text, start, line, &mut has_nemesis)?);
        start += line.len() + 1;
    }
    if events.is_empty() && !has_nemesis {
        let (line, column) = locate(text, 0);
        return Err(ReadError { line, column, kind: ReadErrorKind::NoEvents });
    }
    Ok(events)
}

fn event<'a>(
    text: &'a str,
    start: usize,
    line: &'a str,
    has_nemesis: &mut bool,
) -> Result<Option<Event<'a>>, ReadError> {
    let mut before = "";
    let mut rest = line;
    let kind = loop {
        rest = rest.trim_start_matches(is_blank);
        if rest.is_empty() {
            return unmarked(text, start, line);
        }
        let length = rest.find(is_blank).unwrap_or(rest.len());
        let (word, after) = rest.split_at(length);
        rest = after;
        match word.strip_prefix(':').and_then(EventKind::of) {
            Some(kind) if !before.is_empty() => break kind,
            _ => before = word,
        }
    };
    let process = match before.parse() {
        Ok(number) => Value::Int(number),
        Err(_) => Value::Word(before.into()),
    };
    if !matches!(process, Value::Int(_)) {
        *has_nemesis |= is_nemesis(&process);
        return Ok(None);
    }
    rest = rest.trim_start_matches(is_blank);
    let length = rest.find(is_blank).unwrap_or(rest.len());
    let (name, value) = rest.split_at(length);
    let at = start + line.len() - rest.len();
    let error = |at: usize, kind| {
        let (line, column) = locate(text, at);
        ReadError { line, column, kind }
    };
    let Some(function) = name.strip_prefix(':').filter(|name| !name.is_empty()) else {
        return Err(error(at, ReadErrorKind::Expected("a function such as :read")));
    };
    let mut because = Value::Nil;
    let value = match value.trim() {
        "" | "nil" => Value::Nil,
        number if number.len() < 19 && number.bytes().all(|byte| byte.is_ascii_digit()) => {
            number.parse().map_or(Value::Nil, Value::Int)
        }
        other => {
            let offset = other.as_ptr() as usize - line.as_ptr() as usize;
            let mut cursor = Cursor::new(line);
            cursor.skip(offset);
            let value = edn::value(&mut cursor, 1).map_err(|found| {
                let (line, _) = locate(text, start);
                ReadError { line, ..found }
            })?;
            because = reason(line.get(cursor.at..).unwrap_or(""));
            value
        }
    };
    let function = Cow::Borrowed(function);
    Ok(Some(Event { process, kind, function, key: None, value, error: because, offset: start as u32 }))
}

/// What stands after the value of an event: why it failed.
fn reason(text: &str) -> Value {
    let text = text.trim();
    if text.is_empty() {
        return Value::Nil;
    }
    edn::value(&mut Cursor::new(text), 1).unwrap_or_else(|_| text.into())
}

/// A line without a type is an error only where the history's own logger wrote it for a process.
fn unmarked<'a>(text: &str, start: usize, line: &str) -> Result<Option<Event<'a>>, ReadError> {
    let Some((_, said)) = line.split_once("jepsen.util - ") else { return Ok(None) };
    let first = said.split(is_blank).find(|word| !word.is_empty()).unwrap_or("");
    if first.is_empty() || !first.bytes().all(|byte| byte.is_ascii_digit()) {
        return Ok(None);
    }
    let at = start + line.len() - said.len() + first.len();
    let (line, column) = locate(text, at);
    Err(ReadError { line, column, kind: ReadErrorKind::Expected("one of :invoke, :ok, :fail and :info") })
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\r')
}
