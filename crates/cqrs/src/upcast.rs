//! Converts a stored event to the current schema version.
//!
//! An upcaster works on a `serde_json::Value`, which holds an integer beyond 64 bits as the nearest float. So
//! each such integer gets a float of its own here, and that float is turned back into the integer wherever
//! the upcaster has put it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde::Serialize;
use serde_json::Value;
use serde_json::ser::{CompactFormatter, Formatter, Serializer};

use crate::{BoxError, Event};

/// Returns the JSON of the event at version `E::VERSION`.
pub(crate) fn upcast<E: Event>(json: &str, stored_version: u32) -> Result<Vec<u8>, BoxError> {
    let (json, integers) = replace_wide_integers(json)?;
    let mut event: Value = serde_json::from_str(&json)?;
    for version in stored_version..E::VERSION {
        event = E::upcast(version, event)?;
    }
    let mut out = Vec::new();
    event.serialize(&mut Serializer::with_formatter(&mut out, integers))?;
    Ok(out)
}

/// The text of each wide integer, by the bits of the float that stands for it.
struct WideIntegers<'a>(BTreeMap<u64, &'a str>);

impl Formatter for WideIntegers<'_> {
    fn write_f64<W: io::Write + ?Sized>(&mut self, writer: &mut W, value: f64) -> io::Result<()> {
        match self.0.get(&value.to_bits()) {
            Some(integer) => writer.write_all(integer.as_bytes()),
            None => CompactFormatter.write_f64(writer, value),
        }
    }
}

fn replace_wide_integers(json: &str) -> serde_json::Result<(String, WideIntegers<'_>)> {
    let mut wide = Vec::new();
    let mut taken = BTreeSet::new();
    for (start, text) in numbers(json) {
        let number: Value = serde_json::from_str(text)?;
        let bits = number.as_f64().unwrap_or_default().to_bits();
        // With serde_json's `arbitrary_precision`, a `Value` keeps the integer and is not a float.
        if number.is_f64() && !text.contains(['.', 'e', 'E']) && text != "-0" {
            wide.push((start, text, bits));
        } else {
            taken.insert(bits);
        }
    }

    let mut floats = BTreeMap::<&str, u64>::new();
    let mut replaced = String::new();
    let mut copied = 0;
    for (start, text, nearest) in wide {
        let bits = *floats.entry(text).or_insert_with(|| {
            // Neighbouring integers round to the same float, so the later ones take the next floats.
            let mut bits = nearest;
            while !taken.insert(bits) {
                bits += 1;
            }
            bits
        });
        replaced.push_str(&json[copied..start]);
        replaced.push_str(&format!("{:e}", f64::from_bits(bits)));
        copied = start + text.len();
    }
    replaced.push_str(&json[copied..]);
    let integers = floats.into_iter().map(|(text, bits)| (bits, text)).collect();
    Ok((replaced, WideIntegers(integers)))
}

/// The offset and the text of each number in valid JSON.
fn numbers(json: &str) -> Vec<(usize, &str)> {
    let bytes = json.as_bytes();
    let mut numbers = Vec::new();
    let mut is_in_string = false;
    let mut at = 0;
    while let Some(&byte) = bytes.get(at) {
        let mut length = 1;
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => length = 2,
            b'-' | b'0'..=b'9' if !is_in_string => {
                length = bytes[at..].iter().take_while(|byte| b"+-.0123456789eE".contains(byte)).count();
                numbers.push((at, &json[at..at + length]));
            }
            _ => {}
        }
        at += length;
    }
    numbers
}
