//! Reads the text of a setting or a secret, whatever tool wrote it.

use std::io::Read;
use std::path::Path;

use crate::cluster::error::BoxError;

/// Reads a small text file in UTF-8 or UTF-16.
pub(in crate::cluster) fn read_text(path: &Path) -> Result<String, BoxError> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > FILE_BYTES_MAX {
        return Err("it is larger than 16 MiB".into());
    }
    let utf_16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16(&Vec::from_iter(rest.chunks_exact(2).map(|pair| unit([pair[0], pair[1]])))).ok()
    };
    let text = match &bytes[..] {
        [0xff, 0xfe, rest @ ..] => utf_16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf_16(rest, u16::from_be_bytes),
        _ => String::from_utf8(bytes).ok(),
    };
    Ok(text.ok_or("it is neither UTF-8 nor UTF-16 text")?.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Environment files and manifests leave quotes, line ends and byte order marks in their values.
pub(super) fn trim(text: &str) -> &str {
    text.trim_matches(|letter: char| letter.is_whitespace() || "\"'\u{feff}".contains(letter))
}

const FILE_BYTES_MAX: usize = 16 << 20;
