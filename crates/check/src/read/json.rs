//! JSON histories. serde_json parses each field that matters, after [`Strict`] has rewritten what it would
//! reject or round. Other fields are skipped, so they may hold `NaN`, bad escapes or any nesting.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::super::value::Value;
use super::cursor::{Cursor, DEPTH_MAX, OffsetError, unfinished};
use super::error::ReadErrorKind;
use super::event::{Event, Events};
use super::fields::{Field, ParsedFields, skip_other_line};
use super::name::starts_events;
use super::number;
use super::texts::Texts;

/// Parses all events: a sequence of objects, or one array of them.
pub(super) fn events<'a>(cursor: &mut Cursor<'a>) -> Result<Events<'a>, OffsetError> {
    let mut events = Events::default();
    let mut texts = Texts::new();
    let mut array = None;
    let mut has_content = false;
    let mut is_closed = false;
    loop {
        // Lines cut from an array keep their commas.
        cursor.take_while(|byte| is_blank(byte) || byte == b',');
        if cursor.skip_comment() {
            continue;
        }
        match (cursor.peek(), array) {
            (None, Some(start)) => return Err(unfinished(start, "array")),
            (None, None) if !has_content => return Err(cursor.error(ReadErrorKind::NoEvents)),
            (None, None) => return Ok(events),
            (Some(_), None) if !starts_events(cursor.rest()) => {
                skip_other_line(cursor, &mut events)?;
                continue;
            }
            _ if is_closed => return cursor.expected("nothing more"),
            (Some(b'{'), _) => event(cursor, &mut texts, &mut events)?,
            (Some(b'['), None) if events.list.is_empty() => {
                array = Some(cursor.at);
                cursor.skip(1);
            }
            (Some(b']'), Some(_)) => {
                array = None;
                is_closed = true;
                cursor.skip(1);
            }
            _ => return cursor.expected("an event in braces"),
        }
        has_content = true;
    }
}

fn event<'a>(
    cursor: &mut Cursor<'a>,
    texts: &mut Texts<'a>,
    events: &mut Events<'a>,
) -> Result<(), OffsetError> {
    let offset = cursor.at;
    let mut event = Event::blank(offset);
    let mut parsed = ParsedFields::default();
    let expected = |cursor: &Cursor<'_>, what| match cursor.peek() {
        Some(_) => cursor.expected(what),
        None => Err(unfinished(offset, "object")),
    };
    cursor.skip(1);
    skip_blank(cursor);
    while !cursor.consume(b'}') {
        if cursor.peek() != Some(b'"') {
            return expected(cursor, "a field name in double quotes");
        }
        let Value::Text(name) = shared(cursor, texts)? else { return expected(cursor, "a field name") };
        skip_blank(cursor);
        if !cursor.consume(b':') {
            return expected(cursor, "`:`");
        }
        skip_blank(cursor);
        let field = Field::named(&name);
        let at = cursor.at;
        let found = if field.is_read() {
            shared(cursor, texts)
        } else {
            Ok(skip_value(cursor).map(|()| Value::Nil)?)
        };
        match found {
            Ok(found) => parsed.set(&mut event, field, at, found),
            Err(error) => {
                cursor.at = at;
                skip_value(cursor).map_err(|_| error.clone())?;
                parsed.unreadable(&mut event, field, cursor.slice(at), error);
            }
        }
        skip_blank(cursor);
        if !cursor.consume(b',') && cursor.peek() != Some(b'}') {
            return expected(cursor, "`,` or `}`");
        }
        skip_blank(cursor);
    }
    events.list.push(event);
    parsed.finish(events, cursor)
}

/// Parses a value, with fast paths for plain strings and small integers.
fn shared<'a>(cursor: &mut Cursor<'a>, texts: &mut Texts<'a>) -> Result<Value, OffsetError> {
    let fast_path = texts.next(cursor).map(Value::Text).or_else(|| number::small(cursor).map(Value::Int));
    fast_path.map_or_else(|| value(cursor), Ok)
}

pub(super) fn value(cursor: &mut Cursor<'_>) -> Result<Value, OffsetError> {
    skip_blank(cursor);
    Strict::scan(cursor).parse(cursor)
}

/// Skips a value that need not be valid JSON, as long as its brackets match.
fn skip_value(cursor: &mut Cursor<'_>) -> Result<(), OffsetError> {
    let offset = cursor.at;
    let mut depth = 0usize;
    loop {
        match cursor.peek() {
            Some(b'"') if cursor.skip_string() => {}
            Some(b'[' | b'{') => (depth, cursor.at) = (depth + 1, cursor.at + 1),
            Some(b']' | b'}') if depth > 0 => (depth, cursor.at) = (depth - 1, cursor.at + 1),
            Some(b',' | b']' | b'}') if depth == 0 => return cursor.expected("a value"),
            Some(b'"') | None => return Err(unfinished(offset, "value")),
            Some(_) => {
                _ = cursor.take_while(|byte| !b"\"[]{}".contains(&byte) && (depth > 0 || byte != b','))
            }
        }
        if depth == 0 {
            return Ok(());
        }
    }
}

/// One value, rewritten as a line of standard JSON.
///
/// Histories may contain numbers of any size or spelling (`1e999`, `007`, `-Infinity`) and unescaped control
/// characters in strings. The numbers are replaced by indices into `numbers`, and the characters are escaped.
#[derive(Default)]
struct Strict {
    json: String,
    numbers: Vec<Value>,
    /// The file offset of each byte of `json`.
    offsets: Vec<usize>,
    /// Where and why the scan stopped before the end of the value.
    stop: Option<(usize, ReadErrorKind)>,
}

impl Strict {
    fn scan(cursor: &mut Cursor<'_>) -> Self {
        let mut strict = Self::default();
        let mut open = Vec::new();
        loop {
            let at = cursor.at;
            let in_string = matches!(open.last(), Some((_, "string")));
            let Some(next) = cursor.next_char() else {
                strict.stop = open.pop().map(|(at, what)| (at, ReadErrorKind::Unfinished(what)));
                return strict;
            };
            let mut rewritten = None;
            match (next, in_string) {
                ('"', true) | (']' | '}', false) => _ = open.pop(),
                ('\\', true) => _ = cursor.next_char(),
                (..' ', true) => rewritten = Some(format!("\\u{:04x}", u32::from(next))),
                (_, true) => {}
                ('"', _) => open.push((at, "string")),
                ('[' | '{', _) if open.len() >= DEPTH_MAX as usize => {
                    return Self { stop: Some((at, ReadErrorKind::TooDeep)), ..strict };
                }
                ('[', _) => open.push((at, "array")),
                ('{', _) => open.push((at, "object")),
                ('-' | '0'..='9', _) => {
                    cursor.take_while(|byte| byte.is_ascii_alphanumeric() || b"-+.".contains(&byte));
                    rewritten = Some(strict.numbers.len().to_string());
                    let Some(number) = number::json(cursor.slice(at)) else {
                        return Self {
                            stop: Some((at, ReadErrorKind::Expected("a valid number"))),
                            ..strict
                        };
                    };
                    strict.numbers.push(number);
                }
                ('a'..='z', _) => _ = cursor.take_while(|byte| byte.is_ascii_alphabetic()),
                _ => {}
            }
            let text = rewritten.as_deref().unwrap_or(cursor.slice(at));
            strict.json.extend(text.chars().map(|c| if c == '\n' { ' ' } else { c }));
            strict.offsets.resize(strict.json.len(), at);
            if open.is_empty() {
                return strict;
            }
        }
    }

    fn parse(&self, cursor: &Cursor<'_>) -> Result<Value, OffsetError> {
        let seed = Seed { numbers: &self.numbers };
        let mut json = serde_json::Deserializer::from_str(&self.json);
        seed.deserialize(&mut json).and_then(|value| json.end().map(|()| value)).map_err(|error| {
            if let (true, Some((at, kind))) = (error.is_eof(), &self.stop) {
                return OffsetError { at: *at, kind: kind.clone() };
            }
            let message = error.to_string();
            let known = ["`:`", "`,` or `}`", "`,` or `]`"].into_iter().find(|what| message.contains(what));
            let at = self.offsets.get(error.column().saturating_sub(1)).copied().unwrap_or(cursor.at);
            OffsetError { at, kind: ReadErrorKind::Expected(known.unwrap_or("valid JSON")) }
        })
    }
}

/// Builds a [`Value`]. Unlike `serde_json::Value`, it keeps repeated keys.
#[derive(Clone, Copy)]
struct Seed<'a> {
    numbers: &'a [Value],
}

impl<'de> DeserializeSeed<'de> for Seed<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Value, D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Seed<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Nil)
    }

    fn visit_bool<E>(self, boolean: bool) -> Result<Value, E> {
        Ok(boolean.into())
    }

    fn visit_u64<E>(self, index: u64) -> Result<Value, E> {
        Ok(self.numbers[index as usize].clone())
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(text.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element_seed(self).transpose())
            .collect::<Result<_, _>>()
            .map(Value::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = map.next_entry_seed(self, self)? {
            entries.push(entry);
        }
        entries.sort();
        Ok(Value::Map(entries.into()))
    }
}

fn skip_blank(cursor: &mut Cursor<'_>) {
    cursor.take_while(is_blank);
}

fn is_blank(byte: u8) -> bool {
    byte.is_ascii_whitespace()
}
