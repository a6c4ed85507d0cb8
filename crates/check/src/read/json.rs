use std::borrow::Cow;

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
    object(cursor, 1, |cursor, name| {
        match &*name {
            "process" => (event.process, met.process) = (value(cursor, 2)?, true),
            "type" => {
                let at = cursor.at;
                let name = label(cursor)?;
                let unknown = || cursor.error_at(at, ReadErrorKind::UnknownType(name.to_string()));
                (event.kind, met.kind) = (EventKind::of(&name).ok_or_else(unknown)?, true);
            }
            "f" => (event.function, met.function) = (label(cursor)?, true),
            "key" => event.key = Some(value(cursor, 2)?),
            "value" => event.value = value(cursor, 2)?,
            "error" => event.error = value(cursor, 2)?,
            _ => {
                value(cursor, 2)?;
            }
        }
        Ok(())
    })?;
    Ok(event.counts(&met, cursor)?.then_some(event))
}

/// A string, with or without the colon of a keyword.
fn label<'a>(cursor: &mut Cursor<'a>) -> Result<Cow<'a, str>, ReadError> {
    if cursor.peek() != Some(b'"') {
        return cursor.expected("a string");
    }
    Ok(match string(cursor)? {
        Cow::Borrowed(text) => Cow::Borrowed(text.strip_prefix(':').unwrap_or(text)),
        Cow::Owned(text) => Cow::Owned(text.strip_prefix(':').map_or_else(|| text.clone(), str::to_owned)),
    })
}

fn object<'a>(
    cursor: &mut Cursor<'a>,
    depth: u32,
    mut field: impl FnMut(&mut Cursor<'a>, Cow<'a, str>) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    let offset = cursor.at;
    if depth > DEPTH_MAX {
        return Err(cursor.error(ReadErrorKind::TooDeep));
    }
    cursor.skip(1);
    skip_blank(cursor);
    if cursor.pass(b'}') {
        return Ok(());
    }
    loop {
        skip_blank(cursor);
        match cursor.peek() {
            Some(b'"') => {}
            None => return Err(cursor.error_at(offset, ReadErrorKind::Unfinished("object"))),
            Some(_) => return cursor.expected("the name of a field"),
        }
        let name = string(cursor)?;
        skip_blank(cursor);
        if !cursor.pass(b':') {
            return cursor.expected("a colon");
        }
        skip_blank(cursor);
        field(cursor, name)?;
        skip_blank(cursor);
        if cursor.pass(b'}') {
            return Ok(());
        }
        if !cursor.pass(b',') {
            return match cursor.peek() {
                None => Err(cursor.error_at(offset, ReadErrorKind::Unfinished("object"))),
                Some(_) => cursor.expected("a comma or a closing brace"),
            };
        }
    }
}

pub(super) fn value(cursor: &mut Cursor<'_>, depth: u32) -> Result<Value, ReadError> {
    skip_blank(cursor);
    if depth > DEPTH_MAX {
        return Err(cursor.error(ReadErrorKind::TooDeep));
    }
    match cursor.peek() {
        Some(b'{') => {
            let mut entries = Vec::new();
            object(cursor, depth, |cursor, name| {
                let item = value(cursor, depth + 1)?;
                entries.push((Value::Text(name.into()), item));
                Ok(())
            })?;
            entries.sort();
            Ok(Value::Map(entries.into()))
        }
        Some(b'[') => array(cursor, depth),
        Some(b'"') => string(cursor).map(|text| Value::Text(text.into())),
        Some(b'-' | b'0'..=b'9') => Ok(number::json(
            cursor.take_while(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'+' | b'.')),
        )),
        Some(_) => {
            let at = cursor.at;
            match cursor.take_while(|byte| byte.is_ascii_alphabetic()) {
                "null" => Ok(Value::Nil),
                "true" => Ok(Value::Bool(true)),
                "false" => Ok(Value::Bool(false)),
                _ => Err(cursor.error_at(at, ReadErrorKind::Expected("a value"))),
            }
        }
        None => cursor.expected("a value"),
    }
}

fn array(cursor: &mut Cursor<'_>, depth: u32) -> Result<Value, ReadError> {
    let offset = cursor.at;
    cursor.skip(1);
    let mut items = Vec::new();
    skip_blank(cursor);
    if cursor.pass(b']') {
        return Ok(Value::List(items.into()));
    }
    loop {
        items.push(value(cursor, depth + 1)?);
        skip_blank(cursor);
        if cursor.pass(b']') {
            return Ok(Value::List(items.into()));
        }
        if !cursor.pass(b',') {
            return match cursor.peek() {
                None => Err(cursor.error_at(offset, ReadErrorKind::Unfinished("array"))),
                Some(_) => cursor.expected("a comma or a closing bracket"),
            };
        }
    }
}

fn string<'a>(cursor: &mut Cursor<'a>) -> Result<Cow<'a, str>, ReadError> {
    let offset = cursor.at;
    cursor.skip(1);
    let plain = cursor.take_while(|byte| byte != b'"' && byte != b'\\');
    if cursor.pass(b'"') {
        return Ok(Cow::Borrowed(plain));
    }
    let mut built = plain.to_owned();
    loop {
        built.push_str(cursor.take_while(|byte| byte != b'"' && byte != b'\\'));
        if cursor.pass(b'"') {
            return Ok(Cow::Owned(built));
        }
        if !cursor.pass(b'\\') {
            return Err(cursor.error_at(offset, ReadErrorKind::Unfinished("string")));
        }
        match cursor.next_char() {
            Some('n') => built.push('\n'),
            Some('t') => built.push('\t'),
            Some('r') => built.push('\r'),
            Some('b') => built.push('\u{8}'),
            Some('f') => built.push('\u{c}'),
            Some('u') => built.push(unicode(cursor)?),
            Some(plain @ ('"' | '\\' | '/')) => built.push(plain),
            Some(_) => return cursor.expected("a valid JSON escape"),
            None => return Err(cursor.error_at(offset, ReadErrorKind::Unfinished("string"))),
        }
    }
}

/// The character of four hexadecimal digits, or of a pair of surrogates.
pub(super) fn unicode(cursor: &mut Cursor<'_>) -> Result<char, ReadError> {
    let first = four_digits(cursor)?;
    if !(0xd800..0xdc00).contains(&first) {
        return char::from_u32(first).map_or_else(|| cursor.expected("a character"), Ok);
    }
    if !(cursor.pass(b'\\') && cursor.pass(b'u')) {
        return cursor.expected("the second half of a surrogate pair");
    }
    let second = four_digits(cursor)?;
    let joined = (first - 0xd800) << 10 | second.wrapping_sub(0xdc00);
    match char::from_u32(joined + 0x1_0000) {
        Some(character) if (0xdc00..0xe000).contains(&second) => Ok(character),
        _ => cursor.expected("the second half of a surrogate pair"),
    }
}

fn four_digits(cursor: &mut Cursor<'_>) -> Result<u32, ReadError> {
    let mut number = 0;
    for _ in 0..4 {
        let digit = cursor.peek().and_then(|byte| char::from(byte).to_digit(16));
        let Some(digit) = digit else { return cursor.expected("four hexadecimal digits") };
        number = number * 16 + digit;
        cursor.skip(1);
    }
    Ok(number)
}

fn skip_blank(cursor: &mut Cursor<'_>) {
    cursor.take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
}
