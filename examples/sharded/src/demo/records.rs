//! The input file: one line for each key, with a tab before its value.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_core::Rng;

use crate::BoxError;
use crate::client::ENTRY_BYTES_MAX;
use crate::range::Entry;

/// Reads and checks the whole file. Empty lines are skipped, and a line without a tab has an empty value.
pub(crate) fn read(path: &Path) -> Result<Vec<Entry>, BoxError> {
    let name = path.display();
    let file = Bytes::from(std::fs::read(path).map_err(|error| format!("{name}: {error}"))?);
    let mut entries = Vec::new();
    for (line, number) in
        file.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&file).split(|byte| *byte == b'\n').zip(1..)
    {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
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
