//! Users' values as short, single lines.

use quorate_core::svg::truncate;

/// A value that shares its line with other text.
pub(crate) fn short(text: &str) -> String {
    line(text, VALUE_CHARS_MAX)
}

/// Escapes control characters, so that a value can neither add lines nor control a terminal.
pub(crate) fn line(text: &str, chars_max: usize) -> String {
    let mut line = String::new();
    for c in truncate(text, chars_max).chars() {
        if c.is_control() { line.extend(c.escape_debug()) } else { line.push(c) }
    }
    line
}

/// Two labelled values on two lines. Long ones are cut to the part around their first difference.
pub(crate) fn contrast(values: [(&str, &str); 2]) -> String {
    let texts = values.map(|(_, text)| text);
    let common = texts[0].chars().zip(texts[1].chars()).take_while(|(one, other)| one == other).count();
    let is_long = texts.iter().any(|text| text.chars().count() > CONTRAST_CHARS_MAX);
    let skipped = if is_long { common.saturating_sub(CONTRAST_CHARS_MAX / 2) } else { 0 };
    let (width, cut) = (values[0].0.len().max(values[1].0.len()) + 1, if skipped > 0 { "…" } else { "" });
    let lines = [0, 1].map(|side| {
        let (label, rest) =
            (format!("{}:", values[side].0), String::from_iter(texts[side].chars().skip(skipped)));
        format!("  {label:width$} {cut}{}", line(&rest, CONTRAST_CHARS_MAX))
    });
    lines.join("\n")
}

const VALUE_CHARS_MAX: usize = 80;
const CONTRAST_CHARS_MAX: usize = 160;
