use std::borrow::Cow;

use super::super::value::Value;
use super::cursor::{Cursor, DEPTH_MAX, OffsetError, unfinished};
use super::error::ReadErrorKind;
use super::event::{Event, Events};
use super::fields::{Field, ParsedFields, skip_other_line};
use super::name::{is_cut_tag, starts_events};
use super::number;
use super::texts::Texts;

/// Parses all events: a sequence of maps, or one vector or list of them.
pub(super) fn events<'a>(cursor: &mut Cursor<'a>) -> Result<Events<'a>, OffsetError> {
    // Most events are longer than `EVENT_BYTES`, so this avoids the copy of a reallocation.
    let mut events = Events { list: Vec::with_capacity(cursor.length() / EVENT_BYTES), skipped: 0 };
    let mut enclosing: Option<(u8, usize)> = None;
    let mut has_content = false;
    let mut is_closed = false;
    let mut texts = Texts::new();
    loop {
        cursor.consume(b'\n');
        if cursor.peek() != Some(b'{') {
            skip_blank(cursor)?;
            if is_cut_tag(cursor.rest()) {
                return Err(unfinished(cursor.at, "event"));
            }
            if cursor.skip_comment() {
                continue;
            }
            if enclosing.is_none() && cursor.peek().is_some() && !starts_events(cursor.rest()) {
                skip_other_line(cursor, &mut events)?;
                continue;
            }
            let at = cursor.at;
            skip_tags(cursor)?;
            if cursor.at > at && cursor.peek().is_none() {
                return Err(unfinished(at, "event"));
            }
        }
        let Some(next) = cursor.peek() else { break };
        let offset = cursor.at;
        match (next, enclosing) {
            _ if is_closed => return cursor.expected("nothing more after the end of the history"),
            (b'{', _) => event(cursor, &mut texts, &mut events)?,
            (b'[' | b'(', None) if events.list.is_empty() => {
                cursor.skip(1);
                enclosing = Some((if next == b'[' { b']' } else { b')' }, offset));
            }
            (close, Some((expected, _))) if close == expected => {
                cursor.skip(1);
                enclosing = None;
                is_closed = true;
            }
            (_, None) => return cursor.expected("an event in braces"),
            (_, Some(_)) => return cursor.expected("an event in braces, or the end of the history"),
        }
        has_content = true;
    }
    match enclosing {
        Some((_, offset)) => Err(unfinished(offset, "history")),
        None if !has_content => Err(cursor.error(ReadErrorKind::NoEvents)),
        None => Ok(events),
    }
}

fn event<'a>(
    cursor: &mut Cursor<'a>,
    texts: &mut Texts<'a>,
    events: &mut Events<'a>,
) -> Result<(), OffsetError> {
    let offset = cursor.at;
    let index = events.list.len();
    events.list.push(Event::blank(offset));
    let event = &mut events.list[index];
    let mut parsed = ParsedFields::default();
    cursor.skip(1);
    // Trying the fields in their usual order is much cheaper than looking up each name.
    field_if_next(cursor, texts, (":process", Field::Process), event, &mut parsed)?;
    field_if_next(cursor, texts, (":type", Field::Type), event, &mut parsed)?;
    field_if_next(cursor, texts, (":f", Field::Function), event, &mut parsed)?;
    field_if_next(cursor, texts, (":key", Field::Key), event, &mut parsed)?;
    field_if_next(cursor, texts, (":value", Field::Value), event, &mut parsed)?;
    loop {
        skip_blank(cursor)?;
        let which = match cursor.peek() {
            None => return Err(unfinished(offset, "event")),
            Some(b'}') => {
                cursor.skip(1);
                return parsed.finish(events, cursor);
            }
            Some(b':') => Field::named(word(cursor)),
            Some(_) => value(cursor, 1).map(|_| Field::Unknown)?,
        };
        skip_blank(cursor)?;
        field(cursor, texts, which, event, &mut parsed)?;
    }
}

/// Reads the field of this name if it comes next.
#[inline(always)]
fn field_if_next<'a>(
    cursor: &mut Cursor<'a>,
    texts: &mut Texts<'a>,
    (name, which): (&str, Field),
    event: &mut Event<'a>,
    parsed: &mut ParsedFields,
) -> Result<(), OffsetError> {
    if cursor.consume_word(name) {
        if cursor.peek().is_some_and(|byte| BLANK[byte as usize]) {
            skip_all_blank(cursor)?;
        }
        field(cursor, texts, which, event, parsed)?;
        cursor.consume_word(",");
    }
    Ok(())
}

/// Reads the value of a field, with shortcuts for the usual forms.
#[inline(always)]
fn field<'a>(
    cursor: &mut Cursor<'a>,
    texts: &mut Texts<'a>,
    which: Field,
    event: &mut Event<'a>,
    parsed: &mut ParsedFields,
) -> Result<(), OffsetError> {
    let at = cursor.at;
    let fast_path = match (which, cursor.peek()) {
        (Field::Type, Some(b':')) => {
            parsed.set_kind(event, at, &word(cursor)[1..]);
            return Ok(());
        }
        (Field::Function, Some(b':')) => {
            event.function = Cow::Borrowed(&word(cursor)[1..]);
            return Ok(());
        }
        (_, Some(b'"')) => texts.next(cursor).map(Value::Text),
        _ => number::small(cursor).map(Value::Int),
    };
    let found = match fast_path {
        Some(found) => Ok(found),
        None if which.is_read() => value(cursor, 1),
        None => Ok(skip_value(cursor).map(|()| Value::Nil)?),
    };
    match found {
        Ok(found) => parsed.set(event, which, at, found),
        Err(error) => {
            cursor.at = at;
            skip_value(cursor).map_err(|_| error.clone())?;
            parsed.unreadable(event, which, cursor.slice(at), error);
        }
    }
    Ok(())
}

/// Skips a value that need not be valid EDN, as long as its brackets match.
fn skip_value(cursor: &mut Cursor<'_>) -> Result<(), OffsetError> {
    skip_tags(cursor)?;
    bare_value(cursor)
}

/// Parses one value. `depth` counts the brackets around it.
pub(super) fn value(cursor: &mut Cursor<'_>, depth: u32) -> Result<Value, OffsetError> {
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
        b'#' if cursor.peek_second() == Some(b'#') => numeral(cursor, |text| {
            matches!(text, "##Inf" | "##-Inf" | "##NaN").then(|| Value::Number(text.into()))
        }),
        b'#' if matches!(cursor.peek_second(), Some(b'"' | b'<')) => cursor.expected("a value"),
        b'\\' => {
            let from = cursor.at;
            cursor.skip(1);
            cursor.next_char();
            cursor.take_while(is_word);
            Ok(Value::Word(cursor.slice(from).into()))
        }
        b'0'..=b'9' => numeral(cursor, number::edn),
        b'-' | b'+' | b'.' if cursor.peek_second().is_some_and(|digit| digit.is_ascii_digit()) => {
            numeral(cursor, number::edn)
        }
        // No symbol starts with these.
        b'@' | b'^' | b'~' | b'`' | ..b' ' => cursor.expected("a value"),
        _ => match word(cursor) {
            "" => cursor.expected("a value"),
            "nil" => Ok(Value::Nil),
            "true" => Ok(Value::Bool(true)),
            "false" => Ok(Value::Bool(false)),
            other => Ok(Value::Word(other.into())),
        },
    }
}

/// Parses a word that can only be a number.
fn numeral(cursor: &mut Cursor<'_>, parse: fn(&str) -> Option<Value>) -> Result<Value, OffsetError> {
    let at = cursor.at;
    parse(word(cursor)).ok_or(OffsetError { at, kind: ReadErrorKind::Expected("a valid number") })
}

fn items(cursor: &mut Cursor<'_>, close: u8, depth: u32) -> Result<Vec<Value>, OffsetError> {
    let offset = cursor.at;
    cursor.skip(1);
    let mut items = Vec::new();
    loop {
        skip_blank(cursor)?;
        match cursor.peek() {
            None => return Err(unfinished(offset, "collection")),
            Some(byte) if byte == close => {
                cursor.skip(1);
                return Ok(items);
            }
            Some(_) => items.push(value(cursor, depth + 1)?),
        }
    }
}

fn map(cursor: &mut Cursor<'_>, depth: u32) -> Result<Value, OffsetError> {
    let offset = cursor.at;
    let mut entries: Vec<(Value, Value)> = Vec::new();
    let mut flat = items(cursor, b'}', depth)?.into_iter();
    while let Some(key) = flat.next() {
        let Some(value) = flat.next() else {
            return Err(OffsetError {
                at: offset,
                kind: ReadErrorKind::Expected("a map with a value for each key"),
            });
        };
        entries.push((key, value));
    }
    entries.sort();
    Ok(Value::Map(entries.into()))
}

fn text(cursor: &mut Cursor<'_>) -> Result<Value, OffsetError> {
    let offset = cursor.at;
    cursor.skip(1);
    let plain = cursor.take_plain();
    if cursor.consume(b'"') {
        return Ok(Value::Text(plain.into()));
    }
    let mut built = plain.to_owned();
    loop {
        built.push_str(cursor.take_plain());
        if cursor.consume(b'"') {
            return Ok(built.into());
        }
        if !cursor.consume(b'\\') {
            return Err(unfinished(offset, "text"));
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
            None => return Err(unfinished(offset, "text")),
        }
    }
}

/// Parses a `\u` escape: four hexadecimal digits, or a surrogate pair.
fn unicode(cursor: &mut Cursor<'_>) -> Result<char, OffsetError> {
    let first = four_digits(cursor)?;
    if !(0xd800..0xdc00).contains(&first) {
        return char::from_u32(first).map_or_else(|| cursor.expected("a character"), Ok);
    }
    if !(cursor.consume(b'\\') && cursor.consume(b'u')) {
        return cursor.expected("the second half of a surrogate pair");
    }
    let second = four_digits(cursor)?;
    let joined = (first - 0xd800) << 10 | second.wrapping_sub(0xdc00);
    match char::from_u32(joined.wrapping_add(0x1_0000)) {
        Some(character) if (0xdc00..0xe000).contains(&second) => Ok(character),
        _ => cursor.expected("the second half of a surrogate pair"),
    }
}

fn four_digits(cursor: &mut Cursor<'_>) -> Result<u32, OffsetError> {
    let mut number = 0;
    for _ in 0..4 {
        let digit = cursor.peek().and_then(|byte| char::from(byte).to_digit(16));
        let Some(digit) = digit else { return cursor.expected("four hexadecimal digits") };
        number = number * 16 + digit;
        cursor.skip(1);
    }
    Ok(number)
}

pub(super) fn word<'a>(cursor: &mut Cursor<'a>) -> &'a str {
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

/// Skips whitespace, comments and discarded values.
#[inline(always)]
pub(super) fn skip_blank(cursor: &mut Cursor<'_>) -> Result<(), OffsetError> {
    // The common separators are a comma, a space, both or neither.
    cursor.consume(b',');
    cursor.consume(b' ');
    match cursor.peek() {
        Some(byte) if !BLANK[byte as usize] => Ok(()),
        _ => skip_all_blank(cursor),
    }
}

#[inline(never)]
fn skip_all_blank(cursor: &mut Cursor<'_>) -> Result<(), OffsetError> {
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

/// Skips `#_` and the value after it. Several in a row discard as many values.
fn discard(cursor: &mut Cursor<'_>) -> Result<(), OffsetError> {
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

/// Skips a value without building it or recursing.
fn bare_value(cursor: &mut Cursor<'_>) -> Result<(), OffsetError> {
    let mut open: Vec<u8> = Vec::new();
    let offset = cursor.at;
    loop {
        match cursor.peek() {
            None => return Err(unfinished(offset, "value")),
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
                if !cursor.skip_string() {
                    return Err(unfinished(offset, "text"));
                }
            }
            Some(close @ (b']' | b')' | b'}')) => {
                if open.pop() != Some(close) {
                    return cursor.expected("a value");
                }
                cursor.skip(1);
            }
            Some(b'\\') => {
                cursor.skip(1);
                cursor.next_char();
                cursor.take_while(is_word);
            }
            // How Clojure used to print an object: `#<Socket addr=…>`.
            Some(b'#') if cursor.peek_second() == Some(b'<') => {
                cursor.take_while(|byte| byte != b'>' && byte != b'\n');
                cursor.consume(b'>');
            }
            // A tag belongs to the value after it, unlike `##Inf` and `#'var`.
            Some(b'#') if !matches!(cursor.peek_second(), Some(b'#' | b'\'')) => {
                word(cursor);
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

/// Skips tags and metadata, which the checkers do not need: `#jepsen.history.Op{…}`, `^{:line 3} […]`.
fn skip_tags(cursor: &mut Cursor<'_>) -> Result<(), OffsetError> {
    loop {
        match (cursor.peek(), cursor.peek_second()) {
            (Some(b'#'), Some(b':')) => {
                // A namespaced map. Its keys are read without the namespace.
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

/// A low estimate of an event's size in the file, for preallocation.
const EVENT_BYTES: usize = 64;
