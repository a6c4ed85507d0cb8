//! The encodings, fields and numbers of a trace file.

/// Decodes UTF-8, UTF-16 or UTF-32, detected by a byte-order mark or by the zero bytes of the first
/// character.
pub(super) fn decode(bytes: &[u8]) -> String {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&Vec::from_iter(bytes.chunks_exact(2).map(|b| unit([b[0], b[1]]))))
    };
    let utf32 = |unit: fn([u8; 4]) -> u32| {
        let units = bytes.chunks_exact(4).map(|b| unit([b[0], b[1], b[2], b[3]]));
        units.map(|unit| char::from_u32(unit).unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
    };
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [1..=0xff, 0, 0, 0, ..] => utf32(u32::from_le_bytes),
        [0, 0, 0xfe, 0xff, ..] | [0, 0, 0, 1..=0xff, ..] => utf32(u32::from_be_bytes),
        [0xff, 0xfe, ..] | [1..=0xff, 0, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0xff, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    }
}

/// The non-empty fields of a line before its comment, without their quotes.
pub(super) fn fields(line: &str) -> Vec<&str> {
    let mut rest = line.split('#').next().unwrap_or_default().trim_matches(is_gap);
    let mut fields = Vec::new();
    while !rest.is_empty() {
        let (field, after) = match rest.strip_prefix(QUOTES) {
            Some(quoted) => quoted.split_once(QUOTES).unwrap_or((quoted, "")),
            None => rest.split_once(is_gap).unwrap_or((rest, "")),
        };
        let field = field.trim();
        if !field.is_empty() {
            fields.push(field);
        }
        rest = after.trim_start_matches(is_gap);
    }
    match fields[..] {
        // A spreadsheet can hold the whole line in one cell.
        [cell] => cell.split_whitespace().collect(),
        _ => fields,
    }
}

fn is_gap(c: char) -> bool {
    c.is_whitespace() || matches!(c, ',' | ';' | '|' | '\u{feff}' | '\0' | '\x1a')
}

/// Whether a field is a number of any sign, size or precision.
pub(super) fn is_numeric(field: &str) -> bool {
    field.contains(|c: char| c.is_ascii_digit()) && field.parse::<f64>().is_ok()
}

/// Parses a decimal number exactly. Returns `None` unless its value is a `u64`.
pub(super) fn whole_number(field: &str) -> Option<u64> {
    let (mantissa, exponent) = field.split_once(['e', 'E']).unwrap_or((field, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    // `1.000` is one in some locales and a thousand in others.
    let is_ambiguous = mantissa == field && fraction.len() == 3 && whole.len() <= 3 && whole != "0";
    if is_ambiguous || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let fraction = fraction.trim_end_matches('0');
    let digits: u128 =
        if fraction.is_empty() { whole.parse() } else { [whole, fraction].concat().parse() }.ok()?;
    let shift = exponent.parse::<i32>().ok()?.checked_sub(i32::try_from(fraction.len()).ok()?)?;
    let scale = 10u128.checked_pow(shift.unsigned_abs())?;
    let value =
        if shift < 0 { (digits % scale == 0).then(|| digits / scale) } else { digits.checked_mul(scale) };
    u64::try_from(value?).ok()
}

const QUOTES: [char; 6] = ['"', '\'', '“', '”', '‘', '’'];
