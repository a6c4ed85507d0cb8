//! JSON histories. serde_json parses each event, after [`Strict`] has rewritten what it would reject or round.

use std::borrow::Cow;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::super::value::Value;
use super::cursor::{Cursor, DEPTH_MAX};
use super::error::{ReadError, ReadErrorKind};
use super::event::{Event, EventKind, Met};
use super::number;

/// All events of a text: objects one after the other, or in one array.
pub(super) fn events<'a>(cursor: &mut Cursor<'a>) -> Result<Vec<Event<'a>>, ReadError> {
    let mut events = Vec::new();
    skip_blank(cursor);
    while cursor.skip_remark() {
        skip_blank(cursor);
    }
    let start = cursor.at;
    let in_array = cursor.pass(b'[');
    let mut anything = in_array;
    loop {
        skip_blank(cursor);
        if cursor.skip_remark() {
            continue;
        }
        match cursor.peek() {
            Some(b'{') => events.extend(event(cursor)?),
            Some(b']') if in_array => {
                cursor.skip(1);
                skip_blank(cursor);
                return if cursor.peek().is_none() { Ok(events) } else { cursor.expected("nothing more") };
            }
            Some(_) => return cursor.expected("an event in braces"),
            None if in_array => return Err(cursor.error_at(start, ReadErrorKind::Unfinished("array"))),
            None if !anything => return Err(cursor.error(ReadErrorKind::NoEvents)),
            None => return Ok(events),
        }
        anything = true;
        if in_array {
            skip_blank(cursor);
            if !cursor.pass(b',') && cursor.peek() != Some(b']') {
                return cursor.expected("a comma or the end of the array");
            }
        } else {
            // Lines cut from an array keep their commas.
            skip_blank(cursor);
            cursor.pass(b',');
        }
    }
}

fn event<'a>(cursor: &mut Cursor<'a>) -> Result<Option<Event<'a>>, ReadError> {
    let (mut event, mut met) = (Event::blank(cursor.at), Met::default());
    let strict = Strict::scan(cursor);
    let Value::Map(fields) = strict.parse(cursor, Keys::InFileOrder)? else {
        return cursor.expected("an event in braces");
    };
    for ((name, value), at) in fields.iter().zip(strict.fields) {
        let Value::Text(name) = name else { continue };
        let label = || match value {
            Value::Text(text) => Ok(text.strip_prefix(':').unwrap_or(text)),
            _ => Err(cursor.error_at(at, ReadErrorKind::Expected("a string"))),
        };
        match &**name {
            "process" => (event.process, met.process) = (value.clone(), true),
            "type" => {
                let name = label()?;
                let unknown = || cursor.error_at(at, ReadErrorKind::UnknownType(name.to_owned()));
                (event.kind, met.kind) = (EventKind::of(name).ok_or_else(unknown)?, true);
            }
            "f" => (event.function, met.function) = (Cow::Owned(label()?.to_owned()), true),
            "key" => event.key = Some(value.clone()),
            "value" => event.value = value.clone(),
            "error" => event.error = value.clone(),
            _ => {}
        }
    }
    Ok(event.counts(&met, cursor)?.then_some(event))
}

pub(super) fn value(cursor: &mut Cursor<'_>) -> Result<Value, ReadError> {
    skip_blank(cursor);
    Strict::scan(cursor).parse(cursor, Keys::Sorted)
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
    /// The file offsets of the outermost object's values.
    fields: Vec<usize>,
    /// Where and why the scan stopped before the end of the value.
    stop: Option<(usize, ReadErrorKind)>,
}

impl Strict {
    fn scan(cursor: &mut Cursor<'_>) -> Self {
        let (mut strict, mut open) = (Self::default(), Vec::new());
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
                (':', _) if open.len() == 1 => {
                    skip_blank(cursor);
                    strict.fields.push(cursor.at);
                }
                ('-' | '0'..='9', _) => {
                    cursor.take_while(|byte| byte.is_ascii_alphanumeric() || b"-+.".contains(&byte));
                    rewritten = Some(strict.numbers.len().to_string());
                    strict.numbers.push(number::json(cursor.slice(at)));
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

    fn parse(&self, cursor: &Cursor<'_>, keys: Keys) -> Result<Value, ReadError> {
        let seed = Seed { numbers: &self.numbers, keys };
        let mut json = serde_json::Deserializer::from_str(&self.json);
        seed.deserialize(&mut json).and_then(|value| json.end().map(|()| value)).map_err(|error| {
            if let (true, Some((at, kind))) = (error.is_eof(), &self.stop) {
                return cursor.error_at(*at, kind.clone());
            }
            let message = error.to_string();
            let known = ["`:`", "`,` or `}`", "`,` or `]`"].into_iter().find(|what| message.contains(what));
            let at = self.offsets.get(error.column().saturating_sub(1)).copied().unwrap_or(cursor.at);
            cursor.error_at(at, ReadErrorKind::Expected(known.unwrap_or("valid JSON")))
        })
    }
}

/// Builds a [`Value`]. Unlike `serde_json::Value`, it keeps repeated keys.
#[derive(Clone, Copy)]
struct Seed<'a> {
    numbers: &'a [Value],
    keys: Keys,
}

#[derive(Clone, Copy, PartialEq)]
enum Keys {
    Sorted,
    InFileOrder,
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

    fn visit_bool<E>(self, truth: bool) -> Result<Value, E> {
        Ok(truth.into())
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
        let (inner, mut entries) = (Self { keys: Keys::Sorted, ..self }, Vec::new());
        while let Some(entry) = map.next_entry_seed(inner, inner)? {
            entries.push(entry);
        }
        if self.keys == Keys::Sorted {
            entries.sort();
        }
        Ok(Value::Map(entries.into()))
    }
}

fn skip_blank(cursor: &mut Cursor<'_>) {
    cursor.take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
}
