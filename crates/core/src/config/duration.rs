//! Durations as text such as `"250ms"` or `"1m 30s"`, for
//! `#[serde(with = "quorate_core::config::duration")]`.
//!
//! A number without a unit is an error, except `"0"`.

use core::{fmt, time::Duration};

use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Parses a duration. Returns `None` if the text is malformed or the duration overflows.
pub fn parse(mut text: &str) -> Option<Duration> {
    // The terms are added one by one, because `humantime` panics if their sum reaches exactly 2^64 seconds.
    let mut sum = Duration::ZERO;
    loop {
        let unit = text.find(char::is_alphabetic).unwrap_or(text.len());
        let end = text[unit..].find(|c: char| c.is_ascii_digit()).map_or(text.len(), |length| unit + length);
        sum = sum.checked_add(humantime::parse_duration(&text[..end]).ok()?)?;
        text = &text[end..];
        if text.is_empty() {
            return Some(sum);
        }
    }
}

/// Writes a duration as text.
///
/// # Errors
///
/// Those of the serializer.
pub fn serialize<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&humantime::format_duration(*duration))
}

/// Reads a duration from text.
///
/// # Errors
///
/// The value is not text that [`parse`] accepts.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    deserializer.deserialize_str(TextVisitor)
}

/// The same for `Option<Duration>`. Add `#[serde(default)]` to allow a missing field.
pub mod option {
    use super::{Deserialize, Deserializer, Duration, Serialize, Serializer, Text};

    /// Writes a duration as text, or none.
    ///
    /// # Errors
    ///
    /// Those of the serializer.
    pub fn serialize<S: Serializer>(duration: &Option<Duration>, serializer: S) -> Result<S::Ok, S::Error> {
        duration.map(Text).serialize(serializer)
    }

    /// Reads a duration from text, or none.
    ///
    /// # Errors
    ///
    /// The value is neither none nor text that [`parse`](super::parse) accepts.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
        Ok(Option::<Text>::deserialize(deserializer)?.map(|text| text.0))
    }
}

struct Text(Duration);

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serialize(&self.0, serializer)
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserialize(deserializer).map(Self)
    }
}

struct TextVisitor;

impl Visitor<'_> for TextVisitor {
    type Value = Duration;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a duration with a unit, such as \"250ms\" or \"1m 30s\"")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Duration, E> {
        parse(text).ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
    }
}
