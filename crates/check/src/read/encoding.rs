//! Turns the bytes of a file into text whose lines end in LF or CRLF.

use std::borrow::Cow;

use super::cursor::OffsetError;
use super::error::{ReadError, ReadErrorKind};

/// Decodes UTF-8, UTF-16 or UTF-32, and drops byte-order marks and terminal colours.
///
/// A byte that is not UTF-8 is read as Latin-1, so that different values stay different.
pub(super) fn decode(bytes: &[u8]) -> Cow<'_, str> {
    let text = transcode(bytes).0;
    let has_lone_return = text.match_indices('\r').any(|(at, _)| !text[at + 1..].starts_with('\n'));
    let is_padded = text.ends_with(PADDING);
    if has_lone_return || is_padded || text.contains(BYTE_ORDER_MARK) || text.contains(ESCAPE) {
        cleaned(&text).into()
    } else {
        text
    }
}

/// Rejects invalid characters, and drops only a leading byte-order mark. Lines end in LF.
pub(super) fn decode_strictly(bytes: &[u8]) -> Result<String, ReadError> {
    let (text, invalid) = transcode(bytes);
    let valid = &text[..invalid.unwrap_or(text.len())];
    let valid =
        valid.strip_prefix(BYTE_ORDER_MARK).unwrap_or(valid).replace("\r\n", "\n").replace('\r', "\n");
    match invalid {
        Some(_) => {
            Err(OffsetError { at: valid.len(), kind: ReadErrorKind::Expected("valid Unicode") }
                .locate(&valid))
        }
        None => Ok(valid),
    }
}

/// The column of the first byte in `line` that is not UTF-8. Lines and columns count from 1.
pub(super) fn invalid_column(bytes: &[u8], line: u32) -> Option<u32> {
    let line = bytes.split(|byte| *byte == b'\n').nth(line as usize - 1)?;
    let chunk = line.utf8_chunks().next().filter(|chunk| !chunk.invalid().is_empty())?;
    Some(chunk.valid().chars().count() as u32 + 1)
}

/// Returns the text, and where in it the first invalid character is.
fn transcode(bytes: &[u8]) -> (Cow<'_, str>, Option<usize>) {
    match bytes {
        [0xff, 0xfe, 0, 0, ..] => utf32(bytes, u32::from_le_bytes),
        [0, 0, 0xfe, 0xff, ..] => utf32(bytes, u32::from_be_bytes),
        [0xff, 0xfe, ..] | [1..=0xff, 0, 1..=0xff, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0xff, 0, 1..=0xff, ..] => utf16(bytes, u16::from_be_bytes),
        _ => match std::str::from_utf8(bytes) {
            Ok(text) => (text.into(), None),
            Err(error) => (mixed(bytes).into(), Some(error.valid_up_to())),
        },
    }
}

fn mixed(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().copied().map(char::from));
    }
    text
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> (Cow<'_, str>, Option<usize>) {
    let units = bytes.chunks_exact(2).map(|pair| unit([pair[0], pair[1]]));
    collect(char::decode_utf16(units).map(Result::ok), bytes.len() % 2 != 0)
}

fn utf32(bytes: &[u8], unit: fn([u8; 4]) -> u32) -> (Cow<'_, str>, Option<usize>) {
    let units = bytes.chunks_exact(4).map(|four| unit([four[0], four[1], four[2], four[3]]));
    collect(units.map(char::from_u32), bytes.len() % 4 != 0)
}

fn collect(chars: impl Iterator<Item = Option<char>>, is_cut: bool) -> (Cow<'static, str>, Option<usize>) {
    let mut text = String::new();
    let mut invalid = None;
    for found in chars {
        invalid = invalid.or(found.is_none().then_some(text.len()));
        text.push(found.unwrap_or(char::REPLACEMENT_CHARACTER));
    }
    let invalid = invalid.or(is_cut.then_some(text.len()));
    (text.into(), invalid)
}

fn cleaned(text: &str) -> String {
    let mut clean = String::with_capacity(text.len());
    let mut rest = text.trim_end_matches(PADDING);
    while let Some(at) = rest.find(['\r', BYTE_ORDER_MARK, ESCAPE]) {
        clean.push_str(&rest[..at]);
        rest = &rest[at..];
        let colour = rest.strip_prefix("\x1b[").and_then(|code| {
            code.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';').strip_prefix('m')
        });
        let mut chars = rest.chars();
        match chars.next() {
            Some('\r') if !["\n", "\r\n"].iter().any(|end| chars.as_str().starts_with(end)) => {
                clean.push('\n')
            }
            // Each of several concatenated files may start with a byte-order mark. Elsewhere it is part of a
            // value.
            Some(BYTE_ORDER_MARK) if !(clean.is_empty() || clean.ends_with(['\n', '}'])) => {
                clean.push(BYTE_ORDER_MARK)
            }
            Some(ESCAPE) if colour.is_none() => clean.push(ESCAPE),
            _ => {}
        }
        rest = colour.unwrap_or(chars.as_str());
    }
    clean + rest
}

const BYTE_ORDER_MARK: char = '\u{feff}';
const ESCAPE: char = '\x1b';
/// The padding that preallocation and DOS leave at the end of a file.
const PADDING: [char; 2] = ['\0', '\x1a'];
