//! The `Forwarded` header of RFC 7239.
//!
//! It is parsed from the right. The left part may come from the client, whose unbalanced quote would
//! otherwise swallow what the proxies appended.

use std::net::IpAddr;

/// The `for` address of each element of one header line, last element first. It is `None` for an element that
/// is malformed or names no address, as with `unknown` or an obfuscated identifier.
pub(super) fn hops(line: &[u8]) -> impl Iterator<Item = Option<IpAddr>> {
    rsplit_unquoted(line, b',').map(address)
}

fn address(element: &[u8]) -> Option<IpAddr> {
    let mut values = rsplit_unquoted(element, b';').filter_map(|pair| {
        let (name, value) = pair.split_at_checked(4)?;
        name.eq_ignore_ascii_case(b"for=").then_some(value)
    });
    // Section 4 allows each parameter once.
    let (Some(value), None) = (values.next(), values.next()) else { return None };
    match value {
        [b'"', quoted @ .., b'"'] => node(&unescape(quoted)?),
        token => node(token),
    }
}

/// Parses a node of section 6. Its port, which may be obfuscated, is ignored.
fn node(text: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(text).ok()?;
    match text.strip_prefix('[') {
        Some(rest) => {
            let (host, port) = rest.split_once(']')?;
            if port.is_empty() || port.starts_with(':') { host.parse().ok() } else { None }
        }
        // Some proxies omit the brackets of an IPv6 address.
        None => text.parse().ok().or_else(|| text.split_once(':')?.0.parse().ok()),
    }
}

fn unescape(quoted: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = quoted.iter().copied();
    let mut plain = Vec::with_capacity(quoted.len());
    while let Some(byte) = bytes.next() {
        plain.push(if byte == b'\\' { bytes.next()? } else { byte });
    }
    Some(plain)
}

/// Splits at each `separator` outside quoted strings, from the right. Parts are trimmed, and empty ones
/// skipped.
fn rsplit_unquoted(text: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(text);
    let mut is_quoted = false;
    let parts = std::iter::from_fn(move || {
        let text = rest?;
        let at = (0..text.len()).rfind(|&at| {
            // Read from the right, a quoted string ends at its opening quote. That one follows `=`, so a
            // quote that follows a backslash is an escaped one inside the string.
            if text[at] == b'"' && !(is_quoted && text[..at].ends_with(b"\\")) {
                is_quoted = !is_quoted;
            }
            text[at] == separator && !is_quoted
        });
        rest = at.map(|at| &text[..at]);
        Some(&text[at.map_or(0, |at| at + 1)..])
    });
    parts.map(<[u8]>::trim_ascii).filter(|part| !part.is_empty())
}
