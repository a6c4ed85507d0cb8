use std::sync::Arc;

use super::super::value::Value;
use super::cursor::Cursor;

/// The fast path for a short unsigned integer, which most numbers are. Consumes nothing if anything else
/// comes next.
#[inline]
pub(super) fn small(cursor: &mut Cursor<'_>) -> Option<i64> {
    let before = *cursor;
    let mut number = 0i64;
    while let Some(digit @ b'0'..=b'9') = cursor.peek() {
        number = number.wrapping_mul(10).wrapping_add(i64::from(digit - b'0'));
        cursor.skip(1);
    }
    let is_whole = matches!(cursor.peek(), None | Some(b' ' | b',' | b'}' | b']' | b')' | b'\n'));
    if (1..=DIGITS_MAX).contains(&(cursor.at - before.at)) && is_whole {
        return Some(number);
    }
    *cursor = before;
    None
}

/// Parses a number as Clojure's EDN reader does, or returns `None` if it is malformed. Integers of any length
/// are equal however they are written (`+7`, `007`, `7N`). So are other numbers that differ only in leading
/// or trailing zeros. As in Clojure, `1.0` is not an integer.
pub(super) fn edn(text: &str) -> Option<Value> {
    let integer = text.strip_suffix('N').unwrap_or(text);
    if let Ok(number) = integer.parse() {
        return Some(Value::Int(number));
    }
    if let Some(decimal) = Decimal::parse(integer).filter(|decimal| decimal.is_integer) {
        return Some(Value::Number(decimal.integer().into()));
    }
    if let Some(decimal) = Decimal::parse(text) {
        let text = decimal.plain();
        return Some(Value::Number(if text.contains(['.', 'e']) { text } else { text + ".0" }.into()));
    }
    let is_ratio =
        unsigned(text).split_once('/').is_some_and(|(over, under)| is_digits(over) && is_digits(under));
    if is_ratio || is_decimal(text.strip_suffix('M').unwrap_or(text)) {
        return Some(Value::Number(Arc::from(text)));
    }
    with_radix(text)
}

/// Parses a JSON number, or returns `None` if it is malformed. JSON has one number type, so `1.0`, `10e-1`
/// and `1` are equal.
pub(super) fn json(text: &str) -> Option<Value> {
    if let Ok(number) = text.parse() {
        return Some(Value::Int(number));
    }
    match Decimal::parse(text).map(|decimal| decimal.plain()) {
        Some(plain) => Some(plain.parse().map_or_else(|_| Value::Number(plain.as_str().into()), Value::Int)),
        None => (is_decimal(text) || text == "-Infinity").then(|| Value::Number(Arc::from(text))),
    }
}

/// Parses `0x1F` or `2r101`.
fn with_radix(text: &str) -> Option<Value> {
    let (radix, digits) = match unsigned(text).split_once(['x', 'X', 'r', 'R'])? {
        ("0", digits) if unsigned(text)[1..].starts_with(['x', 'X']) => {
            (16, digits.strip_suffix('N').unwrap_or(digits))
        }
        (radix, digits) if unsigned(text)[radix.len()..].starts_with(['r', 'R']) => {
            (radix.parse().ok()?, digits)
        }
        _ => return None,
    };
    if !(2..=36).contains(&radix) || digits.starts_with(['+', '-']) {
        return None;
    }
    let sign = if text.starts_with('-') { "-" } else { "" };
    edn(&format!("{sign}{}", u128::from_str_radix(digits, radix).ok()?))
}

/// Whether this is a decimal number, with an exponent of any size.
fn is_decimal(text: &str) -> bool {
    let (mantissa, power) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    Decimal::parse(mantissa).is_some() && is_digits(unsigned(power))
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn unsigned(text: &str) -> &str {
    text.strip_prefix(['+', '-']).unwrap_or(text)
}

/// `digits` times ten to the power of `exponent`. The digits have no leading or trailing zeros.
struct Decimal<'a> {
    sign: &'a str,
    digits: String,
    exponent: i64,
    is_integer: bool,
}

impl<'a> Decimal<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (sign, rest) = match text.as_bytes().first()? {
            b'-' => text.split_at(1),
            b'+' => ("", &text[1..]),
            _ => ("", text),
        };
        let (mantissa, exponent) = match rest.split_once(['e', 'E']) {
            // A number with a larger exponent is kept as written.
            Some((mantissa, power)) => {
                (mantissa, power.parse::<i64>().ok().filter(|power| power.unsigned_abs() < EXPONENT_MAX)?)
            }
            None => (rest, 0),
        };
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        if !is_digits(whole) || !(fraction.is_empty() || is_digits(fraction)) {
            return None;
        }
        let all = format!("{whole}{fraction}");
        let digits = all.trim_start_matches('0');
        let short = digits.trim_end_matches('0');
        let exponent = exponent - fraction.len() as i64 + (digits.len() - short.len()) as i64;
        let is_integer = rest.len() == whole.len();
        if short.is_empty() {
            return Some(Self { sign: "", digits: "0".to_owned(), exponent: 0, is_integer });
        }
        Some(Self { sign, digits: short.to_owned(), exponent, is_integer })
    }

    fn integer(&self) -> String {
        format!("{}{}{}", self.sign, self.digits, "0".repeat(self.exponent.max(0) as usize))
    }

    /// Formats the number without an exponent, unless that takes many zeros.
    fn plain(&self) -> String {
        let Self { sign, digits, exponent, .. } = self;
        match *exponent {
            0..ZEROS_MAX => self.integer(),
            below if below < 0 && -below <= ZEROS_MAX => {
                let places = -below as usize;
                let padded = format!("{digits:0>width$}", width = places + 1);
                let (whole, fraction) = padded.split_at(padded.len() - places);
                format!("{sign}{whole}.{fraction}")
            }
            _ => format!("{sign}{digits}e{exponent}"),
        }
    }
}

/// Any number with this many digits fits in an `i64`.
const DIGITS_MAX: usize = 18;
const EXPONENT_MAX: u64 = 1 << 32;
/// The maximum number of zeros to write out instead of an exponent.
const ZEROS_MAX: i64 = 24;
