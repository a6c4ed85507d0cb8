//! The binary and text forms of a hybrid timestamp.

use core::fmt;
use core::str::FromStr;

use quorate_core::text::pad;

use super::HybridStamp;
use crate::Error;
use crate::wire::Reader;

impl HybridStamp {
    /// Encodes eight big-endian bytes that sort like the timestamps.
    pub const fn to_bytes(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] if the input is not eight bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let mut reader = Reader::new("a hybrid stamp", bytes);
        let stamp = Self(reader.u64()?);
        reader.finish()?;
        Ok(stamp)
    }
}

/// Formats as 15 digits of milliseconds, a dot and 5 digits of counter. The text sorts like the timestamps.
/// `{:#}` formats as [RFC 3339](HybridStamp::to_rfc3339).
impl fmt::Display for HybridStamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            return self.fmt_rfc3339(f);
        }
        pad(f, format_args!("{:015}.{:05}", self.millis(), self.counter()))
    }
}

impl fmt::Debug for HybridStamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        pad(f, format_args!("HybridStamp({self})"))
    }
}

/// Parses the `Display` format or [RFC 3339](HybridStamp::parse_rfc3339).
impl FromStr for HybridStamp {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        if text.contains(':') {
            return Self::parse_rfc3339(text);
        }
        let malformed = |offset, reason| Error::Malformed { what: "a hybrid stamp", offset, reason };
        let bytes = text.as_bytes();
        if bytes.len() != TEXT_LENGTH {
            return Err(malformed(bytes.len().min(TEXT_LENGTH), "not 21 characters long"));
        }
        let mut parts = [0u64; 2];
        for (offset, byte) in bytes.iter().enumerate() {
            match (offset, byte) {
                (MILLIS_DIGITS, b'.') => {}
                (MILLIS_DIGITS, _) => return Err(malformed(offset, "expected `.`")),
                (_, b'0'..=b'9') => {
                    let part = &mut parts[usize::from(offset > MILLIS_DIGITS)];
                    *part = *part * 10 + u64::from(byte - b'0');
                }
                _ => return Err(malformed(offset, "not a digit")),
            }
        }
        let [millis, counter] = parts;
        let counter =
            u16::try_from(counter).map_err(|_| malformed(MILLIS_DIGITS + 1, "counter above 16 bits"))?;
        Self::new(millis, counter).ok_or(malformed(0, "milliseconds above 48 bits"))
    }
}

const MILLIS_DIGITS: usize = 15;
const TEXT_LENGTH: usize = MILLIS_DIGITS + 6;
