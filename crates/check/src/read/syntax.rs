//! Checks a file against the grammar of its format, which the parsers relax.

use std::collections::BTreeSet;

use serde::de::IgnoredAny;

use super::cursor::{Cursor, DEPTH_MAX, OffsetError, unfinished};
use super::error::ReadErrorKind;
use super::name::Format;
use super::{edn, log};

pub(super) fn check(text: &str, format: Format) -> Result<(), OffsetError> {
    match format {
        Format::JsonLines => json(text),
        Format::Edn | Format::PorcupineKv => {
            let mut cursor = Cursor::new(text);
            while skip_blank(&mut cursor, 0)?.is_some() {
                element(&mut cursor, 0)?;
            }
            Ok(())
        }
        // Nothing else tells a value from the start of a longer one.
        Format::JepsenLog if !text.ends_with('\n') => Err(unfinished(text.len(), "line")),
        Format::JepsenLog => log::values(text).try_for_each(|mut cursor| element(&mut cursor, 1)),
    }
}

fn json(text: &str) -> Result<(), OffsetError> {
    let Some(error) =
        serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>().find_map(Result::err)
    else {
        return Ok(());
    };
    let line_start: usize = text.split_inclusive('\n').take(error.line() - 1).map(str::len).sum();
    let at = (line_start + error.column()).saturating_sub(1);
    Err(OffsetError { at, kind: ReadErrorKind::Expected("valid JSON") })
}

/// Skips whitespace, comments and discarded elements, and returns the next byte.
fn skip_blank(cursor: &mut Cursor<'_>, depth: u32) -> Result<Option<u8>, OffsetError> {
    loop {
        cursor.take_while(|byte| byte.is_ascii_whitespace() || byte == b',');
        match (cursor.peek(), cursor.peek_second()) {
            (Some(b';'), _) => _ = cursor.take_while(|byte| byte != b'\n'),
            (Some(b'#'), Some(b'_')) if depth <= DEPTH_MAX => {
                cursor.skip(2);
                element(cursor, depth + 1)?;
            }
            (next, _) => return Ok(next),
        }
    }
}

fn element(cursor: &mut Cursor<'_>, depth: u32) -> Result<(), OffsetError> {
    let Some(next) = skip_blank(cursor, depth)? else { return cursor.expected("a value") };
    let start = *cursor;
    let is_valid = match (next, cursor.peek_second()) {
        _ if depth > DEPTH_MAX + 1 => return Err(cursor.error(ReadErrorKind::TooDeep)),
        (b'[', _) => return collection(cursor, b']', depth).map(drop),
        (b'(', _) => return collection(cursor, b')', depth).map(drop),
        (b'{', _) => {
            let items = collection(cursor, b'}', depth)?;
            items.len() % 2 == 0 && are_unique(items.into_iter().step_by(2))
        }
        (b'#', Some(b'{')) => {
            cursor.skip(1);
            are_unique(collection(cursor, b'}', depth)?.into_iter())
        }
        (b'#', Some(b':' | b'a'..=b'z' | b'A'..=b'Z')) => {
            is_symbol(edn::word(cursor)[1..].trim_start_matches(':'))
                && element(cursor, depth + 1).map(|()| true)?
        }
        (b'"' | b'\\' | b'#' | b'0'..=b'9', _) | (b'+' | b'-' | b'.', Some(b'0'..=b'9')) => {
            edn::value(cursor, 1)?;
            is_literal(cursor.slice(start.at))
        }
        (b':', _) => is_name(&edn::word(cursor)[1..]),
        _ => is_symbol(edn::word(cursor)),
    };
    if is_valid { Ok(()) } else { start.expected("valid EDN") }
}

/// Returns the text of each item.
fn collection<'a>(cursor: &mut Cursor<'a>, close: u8, depth: u32) -> Result<Vec<&'a str>, OffsetError> {
    let start = cursor.at;
    let mut items = Vec::new();
    cursor.skip(1);
    while skip_blank(cursor, depth)?.ok_or_else(|| unfinished(start, "collection"))? != close {
        let at = cursor.at;
        element(cursor, depth + 1)?;
        items.push(cursor.slice(at));
    }
    cursor.skip(1);
    Ok(items)
}

fn are_unique<'a>(mut items: impl Iterator<Item = &'a str>) -> bool {
    let mut seen = BTreeSet::new();
    items.all(|item| seen.insert(item))
}

/// Whether a string, character or number that the parser accepts is also standard.
fn is_literal(text: &str) -> bool {
    match text.split_at(1) {
        ("\"", rest) => !rest.split(r"\\").any(|part| part.contains(r"\/") || part.contains(r"\'")),
        ("\\", name) => {
            let is_code = |hex: &str| hex.len() == 4 && hex.bytes().all(|byte| byte.is_ascii_hexdigit());
            name.chars().count() == 1
                || ["newline", "return", "space", "tab", "backspace", "formfeed"].contains(&name)
                || name.strip_prefix('u').is_some_and(is_code)
        }
        _ => {
            let starts_with_digit = |text: &str| text.starts_with(|c: char| c.is_ascii_digit());
            let has_leading_zero =
                text.trim_start_matches(['+', '-']).strip_prefix('0').is_some_and(starts_with_digit);
            !has_leading_zero
                && text.split_once('.').is_none_or(|(_, fraction)| starts_with_digit(fraction))
                && text.split_once('/').is_none_or(|(_, divisor)| !divisor.starts_with('0'))
        }
    }
}

fn is_symbol(text: &str) -> bool {
    text == "/" || is_name(text)
}

/// A keyword without its colon, or a symbol: one part, or a prefix and a part.
fn is_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_alphanumeric() || ".*+!-_?$%&=<>:#'".contains(c);
    let is_part =
        |part: &str| !part.is_empty() && !part.starts_with([':', '#', '\'']) && part.chars().all(is_allowed);
    text.splitn(2, '/').all(is_part)
}
