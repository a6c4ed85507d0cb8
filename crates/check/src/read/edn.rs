use std::borrow::Cow;

use super::super::value::Value;
use super::cursor::{Cursor, DEPTH_MAX};
use super::error::{ReadError, ReadErrorKind};
use super::event::{Event, EventKind, Met};
use super::number;
use super::texts::Texts;

/// All events of a text: maps one after the other, or in one vector or list.
pub(super) fn events<'a>(cursor: &mut Cursor<'a>) -> Result<Vec<Event<'a>>, ReadError> {
    // Most events take more bytes; growing would copy them all again.
    let mut events = Vec::with_capacity(cursor.length() / EVENT_BYTES);
    let mut around: Option<(u8, usize)> = None;
    let (mut anything, mut is_over) = (false, false);
    let mut texts = Texts::new();
    loop {
        cursor.pass(b'\n');
        if cursor.peek() != Some(b'{') {
            skip_blank(cursor)?;
            if cursor.skip_remark() {
                continue;
            }
            skip_tags(cursor)?;
        }
        let Some(next) = cursor.peek() else { break };
        let is_first = !std::mem::replace(&mut anything, true);
        let offset = cursor.at;
        match (next, around) {
            _ if is_over => return cursor.expected("nothing more after the end of the history"),
            (b'{', _) => event(cursor, &mut texts, &mut events)?,
            (b'[' | b'(', None) if is_first => {
                cursor.skip(1);
                around = Some((if next == b'[' { b']' } else { b')' }, offset));
            }
            (close, Some((expected, _))) if close == expected => {
                cursor.skip(1);
                around = None;
                is_over = true;
            }
            (_, None) => return cursor.expected("an event in braces"),
            (_, Some(_)) => return cursor.expected("an event in braces, or the end of the history"),
        }
    }
    match around {
        Some((_, offset)) => Err(cursor.error_at(offset, ReadErrorKind::Unfinished("history"))),
        None if !anything => Err(cursor.error(ReadErrorKind::NoEvents)),
        None => Ok(events),
    }
}

fn event<'a>(
    cursor: &mut Cursor<'a>,
    texts: &mut Texts<'a>,
    events: &mut Vec<Event<'a>>,
) -> Result<(), ReadError> {
    let (offset, index) = (cursor.at, events.len());
    events.push(Event::blank(offset));
    let event = &mut events[index];
    let mut met = Met::default();
    cursor.skip(1);
    // To expect the fields in their usual order is much cheaper than to find out which one comes.
    expected(cursor, texts, ":process", event, &mut met)?;
    expected(cursor, texts, ":type", event, &mut met)?;
    expected(cursor, texts, ":f", event, &mut met)?;
    expected(cursor, texts, ":key", event, &mut met)?;
    expected(cursor, texts, ":value", event, &mut met)?;
    loop {
        skip_blank(cursor)?;
        match cursor.peek() {
            None => return Err(cursor.error_at(offset, ReadErrorKind::Unfinished("event"))),
            Some(b'}') => {
                cursor.skip(1);
                if !event.counts(&met, cursor)? {
                    events.pop();
                }
                return Ok(());
            }
            Some(b':') => {
                let name = word(cursor);
                skip_blank(cursor)?;
                field(cursor, texts, name, event, &mut met)?;
            }
            Some(_) => {
                value(cursor, 1)?;
                value(cursor, 1)?;
            }
        }
    }
}

/// Reads the field of this name if it comes next.
#[inline(always)]
fn expected<'a>(
    cursor: &mut Cursor<'a>,
    texts: &mut Texts<'a>,
    name: &str,
    event: &mut Event<'a>,
    met: &mut Met,
) -> Result<(), ReadError> {
    if cursor.pass_word(name) {
        if cursor.peek().is_some_and(|byte| BLANK[byte as usize]) {
            skip_all_blank(cursor)?;
        }
        field(cursor, texts, name, event, met)?;
        cursor.pass_word(",");
    }
    Ok(())
}

#[inline(always)]
fn field<'a>(
    cursor: &mut Cursor<'a>,
    texts: &mut Texts<'a>,
    name: &str,
    event: &mut Event<'a>,
    met: &mut Met,
) -> Result<(), ReadError> {
    let mut shared = |cursor: &mut Cursor<'a>| match texts.next(cursor) {
        Some(text) => Ok(Value::Text(text)),
        None => value(cursor, 1),
    };
    match name {
        ":process" => {
            met.process = true;
            event.process = match number::small(cursor) {
                Some(number) => Value::Int(number),
                None => value(cursor, 1)?,
            };
        }
        ":type" => {
            met.kind = true;
            let at = cursor.at;
            let name = label(cursor)?;
            let unknown = || cursor.error_at(at, ReadErrorKind::UnknownType(name.to_string()));
            event.kind = EventKind::of(&name).ok_or_else(unknown)?;
        }
        ":f" => {
            met.function = true;
            event.function = label(cursor)?;
        }
        ":key" => event.key = Some(shared(cursor)?),
        ":value" => event.value = shared(cursor)?,
        ":error" => event.error = value(cursor, 1)?,
        _ => {
            value(cursor, 1)?;
        }
    }
    Ok(())
}

/// A keyword without its colon, a symbol or a string.
#[inline(always)]
fn label<'a>(cursor: &mut Cursor<'a>) -> Result<Cow<'a, str>, ReadError> {
    match cursor.peek() {
        Some(b':') => Ok(Cow::Borrowed(&word(cursor)[1..])),
        _ => match value(cursor, 1)? {
            Value::Text(text) | Value::Word(text) => Ok(Cow::Owned(text.to_string())),
            Value::Nil => Ok(Cow::Borrowed("nil")),
            _ => cursor.expected("a keyword"),
        },
    }
}

/// One value. `depth` counts the brackets around it.
pub(super) fn value(cursor: &mut Cursor<'_>, depth: u32) -> Result<Value, ReadError> {
    skip_blank(cursor)?;
    skip_tags(cursor)?;
    let Some(next) = cursor.peek() else { return cursor.expected("a value") };
    if depth > DEPTH_MAX {
        return Err(cursor.error(ReadErrorKind::TooDeep));
    }
    match next {
        b'[' => Ok(Value::List(items(cursor, b']', depth)?.into())),
        b'(' => Ok(Value::List(items(cursor, b')', depth)?.into())),
        b'{' => map(cursor, depth),
        b'"' => text(cursor),
        b'#' if cursor.peek_second() == Some(b'{') => {
            cursor.skip(1);
            Ok(Value::set(items(cursor, b'}', depth)?))
        }
        b'#' if cursor.peek_second() == Some(b'#') => {
            let from = cursor.at;
            cursor.skip(2);
            word(cursor);
            Ok(Value::Number(cursor.slice(from).into()))
        }
        b'\\' => {
            let from = cursor.at;
            cursor.skip(1);
            cursor.next_char();
            cursor.take_while(is_word);
            Ok(Value::Word(cursor.slice(from).into()))
        }
        b'0'..=b'9' => Ok(number::edn(word(cursor))),
        b'-' | b'+' if cursor.peek_second().is_some_and(|digit| digit.is_ascii_digit()) => {
            Ok(number::edn(word(cursor)))
        }
        _ => match word(cursor) {
            "" => cursor.expected("a value"),
            "nil" => Ok(Value::Nil),
            "true" => Ok(Value::Bool(true)),
            "false" => Ok(Value::Bool(false)),
            other => Ok(Value::Word(other.into())),
        },
    }
}

fn items(cursor: &mut Cursor<'_>, close: u8, depth: u32) -> Result<Vec<Value>, ReadError> {
    let offset = cursor.at;
    cursor.skip(1);
    let mut items = Vec::new();
    loop {
        skip_blank(cursor)?;
        match cursor.peek() {
            None => return Err(cursor.error_at(offset, ReadErrorKind::Unfinished("collection"))),
            Some(byte) if byte == close => {
                cursor.skip(1);
                return Ok(items);
            }
            Some(_) => items.push(value(cursor, depth + 1)?),
        }
    }
}

fn map(cursor: &mut Cursor<'_>, depth: u32) -> Result<Value, ReadError> {
    let offset = cursor.at;
    let mut entries: Vec<(Value, Value)> = Vec::new();
    let mut flat = items(cursor, b'}', depth)?.into_iter();
    while let Some(key) = flat.next() {
        let Some(value) = flat.next() else {
            return Err(cursor.error_at(offset, ReadErrorKind::Expected("a map with a value for each key")));
        };
        entries.push((key, value));
    }
    entries.sort();
    Ok(Value::Map(entries.into()))
}

fn text(cursor: &mut Cursor<'_>) -> Result<Value, ReadError> {
    let offset = cursor.at;
    cursor.skip(1);
    let plain = cursor.take_plain();
    if cursor.pass(b'"') {
        return Ok(Value::Text(plain.into()));
    }
    let mut built = plain.to_owned();
    loop {
        built.push_str(cursor.take_plain());
        if cursor.pass(b'"') {
            return Ok(built.into());
        }
        if !cursor.pass(b'\\') {
            return Err(cursor.error_at(offset, ReadErrorKind::Unfinished("text")));
        }
        match cursor.next_char() {
            Some('n') => built.push('\n'),
            Some('t') => built.push('\t'),
            Some('r') => built.push('\r'),
            Some('b') => built.push('\u{8}'),
            Some('f') => built.push('\u{c}'),
            Some('u') => built.push(unicode(cursor)?),
            Some(plain @ ('"' | '\\' | '/' | '\'')) => built.push(plain),
            Some(_) => return cursor.expected("a valid EDN escape"),
            None => return Err(cursor.error_at(offset, ReadErrorKind::Unfinished("text"))),
        }
    }
}

/// The character of four hexadecimal digits, or of a pair of surrogates.
fn unicode(cursor: &mut Cursor<'_>) -> Result<char, ReadError> {
    let first = four_digits(cursor)?;
    if !(0xd800..0xdc00).contains(&first) {
        return char::from_u32(first).map_or_else(|| cursor.expected("a character"), Ok);
    }
    if !(cursor.pass(b'\\') && cursor.pass(b'u')) {
        return cursor.expected("the second half of a surrogate pair");
    }
    let second = four_digits(cursor)?;
    let joined = (first - 0xd800) << 10 | second.wrapping_sub(0xdc00);
    match char::from_u32(joined.wrapping_add(0x1_0000)) {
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

fn word<'a>(cursor: &mut Cursor<'a>) -> &'a str {
    cursor.take_while(is_word)
}

fn is_word(byte: u8) -> bool {
    !DELIMITER[byte as usize]
}

/// The bytes that end a word.
const DELIMITER: [bool; 256] = table(b" \t\n\r\x0b\x0c,;\"()[]{}");
/// The bytes that are blank, or may begin a comment or a discarded value.
const BLANK: [bool; 256] = table(b" \t\n\r\x0b\x0c,;#");

/// A lookup table for a set of bytes, because most bytes of a history are tested against one.
const fn table(mut members: &[u8]) -> [bool; 256] {
    let mut table = [false; 256];
    while let [byte, rest @ ..] = members {
        table[*byte as usize] = true;
        members = rest;
    }
    table
}

/// Passes blanks, comments and discarded values.
#[inline(always)]
pub(super) fn skip_blank(cursor: &mut Cursor<'_>) -> Result<(), ReadError> {
    // Mostly a comma and a blank, one of them, or none.
    cursor.pass(b',');
    cursor.pass(b' ');
    match cursor.peek() {
        Some(byte) if !BLANK[byte as usize] => Ok(()),
        _ => skip_all_blank(cursor),
    }
}

#[inline(never)]
fn skip_all_blank(cursor: &mut Cursor<'_>) -> Result<(), ReadError> {
    loop {
        match cursor.peek() {
            Some(b' ' | b'\t' | b'\n' | b'\r' | 0x0b | 0x0c | b',') => cursor.skip(1),
            Some(b';') => {
                cursor.take_while(|byte| byte != b'\n');
            }
            Some(b'#') if cursor.peek_second() == Some(b'_') => discard(cursor)?,
            _ => return Ok(()),
        }
    }
}

/// Passes `#_` and the value after it. Several in a row discard as many values.
fn discard(cursor: &mut Cursor<'_>) -> Result<(), ReadError> {
    let mut count = 0u32;
    loop {
        while cursor.peek() == Some(b'#') && cursor.peek_second() == Some(b'_') {
            cursor.skip(2);
            count += 1;
            cursor.take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | b','));
        }
        if count == 0 {
            return Ok(());
        }
        if cursor.peek() == Some(b';') {
            cursor.take_while(|byte| byte != b'\n');
            cursor.take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | b','));
            continue;
        }
        bare_value(cursor)?;
        count -= 1;
        cursor.take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | b','));
    }
}

/// A value with what is discarded inside it counted as one more level, so that nesting stays bounded.
fn bare_value(cursor: &mut Cursor<'_>) -> Result<(), ReadError> {
    let mut open: Vec<u8> = Vec::new();
    let offset = cursor.at;
    loop {
        match cursor.peek() {
            None => return Err(cursor.error_at(offset, ReadErrorKind::Unfinished("discarded value"))),
            Some(b' ' | b'\t' | b'\n' | b'\r' | 0x0b | 0x0c | b',') => {
                cursor.skip(1);
                continue;
            }
            Some(b';') => {
                cursor.take_while(|byte| byte != b'\n');
                continue;
            }
            Some(b'[' | b'(' | b'{') => {
                open.push(match cursor.peek() {
                    Some(b'[') => b']',
                    Some(b'(') => b')',
                    _ => b'}',
                });
                cursor.skip(1);
            }
            Some(b'"') => {
                text(cursor)?;
            }
            Some(close @ (b']' | b')' | b'}')) => {
                if open.pop() != Some(close) {
                    return cursor.expected("a value to discard");
                }
                cursor.skip(1);
            }
            Some(b'\\') => {
                cursor.skip(1);
                cursor.next_char();
                cursor.take_while(is_word);
            }
            Some(b'#') => {
                cursor.skip(1);
                // A tag belongs to the value after it.
                if cursor.peek().is_some_and(is_word) {
                    cursor.take_while(is_word);
                }
                continue;
            }
            Some(_) => {
                cursor.take_while(is_word);
            }
        }
        if open.is_empty() {
            return Ok(());
        }
    }
}

/// Passes tags and metadata, which say nothing that matters here: `#jepsen.history.Op{…}`, `^{:line 3} […]`.
fn skip_tags(cursor: &mut Cursor<'_>) -> Result<(), ReadError> {
    loop {
        match (cursor.peek(), cursor.peek_second()) {
            (Some(b'#'), Some(b':')) => {
                // A namespace for all keys of a map, which are used without it.
                cursor.skip(1);
                word(cursor);
            }
            (Some(b'#'), Some(second)) if second.is_ascii_alphabetic() => {
                cursor.skip(1);
                word(cursor);
            }
            (Some(b'^'), _) => {
                cursor.skip(1);
                bare_value(cursor)?;
            }
            _ => return Ok(()),
        }
        skip_blank(cursor)?;
    }
}

/// What an event takes at least, as far as room is made for them beforehand.
const EVENT_BYTES: usize = 64;
