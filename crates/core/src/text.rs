//! Formatting and parsing of IDs, without an allocator. Shared with the other quorate crates.

use core::fmt::{self, Alignment, Write};
use core::num::ParseIntError;

/// Implements `FromStr` and std's radix formats for an ID that wraps an integer. `Display` writes it in
/// `radix`, after `label`.
#[doc(hidden)]
#[macro_export]
macro_rules! numeric_id {
    ($name:ident($int:ty), radix $radix:tt, label $label:literal) => {
        impl $name {
            pub(crate) const EXPECTED: &str =
                concat!("a ", stringify!($name), " (", stringify!($int), ") in ", $crate::numeric_id!(@bases $radix));
        }

        #[doc = concat!("Parses the `Display` text or a number in base ", $radix, ". `0x` always means hexadecimal.")]
        impl ::core::str::FromStr for $name {
            type Err = $crate::ParseIdError;

            fn from_str(text: &str) -> ::core::result::Result<Self, Self::Err> {
                let number = text.strip_prefix($label).unwrap_or(text);
                $crate::text::parse(number, $radix, <$int>::from_str_radix, Self::EXPECTED).map(Self)
            }
        }

        $crate::numeric_id!($name: LowerHex, UpperHex, Octal, Binary);
    };
    (@bases 16) => { "base 16" };
    (@bases $radix:tt) => { concat!("base ", $radix, ", or in base 16 after `0x`") };
    ($name:ident: $($format:ident),*) => {$(
        impl ::core::fmt::$format for $name {
            fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                ::core::fmt::$format::fmt(&self.0, f)
            }
        }
    )*};
}

/// Writes `text` with the formatter's width, fill and alignment (left by default). The precision is ignored,
/// because a truncated ID or timestamp would name another one.
pub fn pad(f: &mut fmt::Formatter<'_>, text: fmt::Arguments<'_>) -> fmt::Result {
    let Some(width) = f.width() else { return f.write_fmt(text) };
    let mut length = Length(0);
    length.write_fmt(text)?;
    let padding = width.saturating_sub(length.0);
    let before = match f.align() {
        None | Some(Alignment::Left) => 0,
        Some(Alignment::Center) => padding / 2,
        Some(Alignment::Right) => padding,
    };
    let fill = f.fill();
    (0..before).try_for_each(|_| f.write_char(fill))?;
    f.write_fmt(text)?;
    (before..padding).try_for_each(|_| f.write_char(fill))
}

struct Length(usize);

impl Write for Length {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0 += text.chars().count();
        Ok(())
    }
}

/// Formats `bytes`, at most 16, as one hexadecimal number with its leading zeros.
pub(crate) fn hex(f: &mut fmt::Formatter<'_>, bytes: &[u8]) -> fmt::Result {
    let mut buffer = [0; 32];
    let digits = &mut buffer[..2 * bytes.len()];
    for (digit, nibble) in digits.iter_mut().zip(bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf])) {
        *digit = b"0123456789abcdef"[usize::from(nibble)];
    }
    f.pad_integral(true, "0x", core::str::from_utf8(digits).expect("hexadecimal digits are ASCII"))
}

/// Parses a number in `radix`, or in hexadecimal after `0x`.
pub fn parse<T>(
    text: &str,
    radix: u32,
    from_str_radix: fn(&str, u32) -> Result<T, ParseIntError>,
    expected: &'static str,
) -> Result<T, ParseIdError> {
    let (digits, radix) = match text.strip_prefix("0x") {
        Some(digits) if !digits.starts_with('+') => (digits, 16),
        _ => (text, radix),
    };
    from_str_radix(digits, radix).map_err(|source| ParseIdError { expected, source })
}

/// The text is not a valid ID: it is empty, has an invalid digit or is out of range.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ParseIdError {
    expected: &'static str,
    source: ParseIntError,
}

impl fmt::Display for ParseIdError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invalid ID: expected {}", self.expected)
    }
}

impl core::error::Error for ParseIdError {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        Some(&self.source)
    }
}
