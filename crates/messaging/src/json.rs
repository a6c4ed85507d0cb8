//! Reads users' values from JSON, and notices the fields that their types drop.

use std::io;

use quorate_core::schema::{Counter, Dropped};
use serde::Serialize;
use serde::de::{DeserializeOwned, DeserializeSeed};

/// Encodes the value again to find those fields, because serde hides them inside `tag`, `untagged` and `flatten`.
pub fn decode_json<T: Serialize + DeserializeOwned>(
    json: &[u8],
    dropped: &mut Dropped,
) -> serde_json::Result<T> {
    let (value, mut expected) = (serde_json::from_slice(json)?, Expected(json));
    let is_unchanged = serde_json::to_writer(&mut expected, &value).is_ok() && expected.0.is_empty();
    if let Some(Ok(kept)) = (!is_unchanged).then(|| serde_json::to_vec(&value)) {
        dropped.compare(|counter| count(json, counter), |counter| count(&kept, counter));
    }
    Ok(value)
}

fn count(json: &[u8], counter: Counter<'_>) -> bool {
    counter.deserialize(&mut serde_json::Deserializer::from_slice(json)).is_ok()
}

/// A writer that accepts only these bytes.
struct Expected<'a>(&'a [u8]);

impl io::Write for Expected<'_> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = self.0.strip_prefix(bytes).ok_or(io::ErrorKind::InvalidData)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
