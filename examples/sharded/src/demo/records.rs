//! The input file: one line for each key, with a tab before its value.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_core::Rng;

use crate::BoxError;
use crate::client::ENTRY_BYTES_MAX;
use crate::store::Entry;

/// Reads and checks the whole file. Empty lines are skipped, and a line without a tab has an empty value.
pub(crate) fn read(path: &Path) -> Result<Vec<Entry>, BoxError> {
    let name = path.display();
    let file = std::fs::read(path).map_err(|error| error.to_string()).and_then(to_utf8);
    let file = Bytes::from(file.map_err(|error| format!("{name}: {error}"))?);
    let end = if file.contains(&b'\n') { b'\n' } else { b'\r' };
    let lines = file.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&file).split(|byte| *byte == end);
    let lines = lines.map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    let mut filled = lines.clone().filter(|line| !line.is_empty()).peekable();
    for (separator, kind) in [(b',', "commas"), (b';', "semicolons")] {
        if !file.contains(&b'\t')
            && filled.peek().is_some()
            && filled.clone().all(|line| line.contains(&separator))
        {
            return Err(
                format!("{name}: its lines have {kind} but no tab; save it as tab-separated text").into()
            );
        }
    }
    if filled.peek().is_some() && filled.all(|line| line.starts_with(b"\"") && line.ends_with(b"\"")) {
        return Err(
            format!("{name}: its fields are in quotes; save it as tab-separated text without them").into()
        );
    }
    let mut entries = Vec::new();
    for (line, number) in lines.zip(1..) {
        let mut fields = line.splitn(2, |byte| *byte == b'\t').map(|field| file.slice_ref(field));
        let (key, value) = (fields.next().unwrap_or_default(), fields.next().unwrap_or_default());
        match key.len() + value.len() {
            _ if line.is_empty() => {}
            ..=ENTRY_BYTES_MAX => entries.push((key, value)),
            bytes => {
                return Err(
                    format!("{name}:{number}: {bytes} bytes, over the limit of {ENTRY_BYTES_MAX}").into()
                );
            }
        }
    }
    if entries.is_empty() { Err(format!("{name}: the file has no keys").into()) } else { Ok(entries) }
}

/// Converts UTF-16, as Windows saves it. Without a byte order mark, its first character shows the order.
fn to_utf8(file: Vec<u8>) -> Result<Vec<u8>, String> {
    let unit = match file[..] {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, ..] | [_, 0, 0, 0, ..] => {
            return Err("it is not UTF-8 or UTF-16 text".into());
        }
        [0xff, 0xfe, ..] | [_, 0, _, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, _, 0, _, ..] => u16::from_be_bytes,
        _ => return Ok(file),
    };
    let units = Vec::from_iter(file.chunks_exact(2).map(|pair| unit([pair[0], pair[1]])));
    let text = String::from_utf16(&units).ok().filter(|_| file.len() % 2 == 0);
    text.map(String::into_bytes)
        .ok_or_else(|| "it starts as UTF-16, but is not valid; save it as UTF-8".into())
}

/// Writes a file of made-up words, with about 100 bytes a line.
pub(super) fn generate(directory: &Path, keys: u32) -> Result<PathBuf, BoxError> {
    let mut rng = Rng::from_seed(1);
    let mut word = |length| {
        let alphabets = [&b"bcdfghjklmnprstvwz"[..], b"aeiou"].into_iter().cycle().take(length);
        String::from_iter(alphabets.map(|letters| char::from(letters[rng.index(letters.len())])))
    };
    let path = directory.join("words.tsv");
    std::fs::write(&path, String::from_iter((0..keys).map(|_| word(10) + "\t" + &word(90) + "\n")))?;
    Ok(path)
}

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
