//! serde support, built on the binary encodings and their validation.
//!
//! Human-readable formats use hexadecimal text, and others use bytes. Sets and messages are structs, so
//! that their payloads use their own serde implementations.

use alloc::vec::Vec;
use core::fmt;
use core::marker::PhantomData;

use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::bounded::Interval;
use crate::causal::{CausalMessage, Missing};
use crate::hybrid::{HybridStamp, UniqueStamp};
use crate::lamport::LamportStamp;
use crate::vector::Retired;
use crate::{Dot, DottedSet, Error, IntervalTreeClock, LamportClock, VectorClock, VersionVector};

macro_rules! by_bytes {
    ($read:ident: $($type:ty),*) => {$(
        #[cfg_attr(docsrs, doc(cfg(feature = "serde")))]
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let bytes = self.to_bytes();
                if serializer.is_human_readable() {
                    serializer.collect_str(&Hex(bytes.as_ref()))
                } else {
                    serializer.serialize_bytes(bytes.as_ref())
                }
            }
        }

        #[cfg_attr(docsrs, doc(cfg(feature = "serde")))]
        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = |text: &str| Self::from_bytes(&unhex(text)?);
                let form = Form { bytes: Self::from_bytes, text };
                if deserializer.is_human_readable() {
                    deserializer.deserialize_str(form)
                } else {
                    deserializer.$read(form)
                }
            }
        }
    )*};
}

by_bytes!(deserialize_bytes: Dot, LamportStamp, LamportClock, Interval, Missing);
// Variable-size types use `byte_buf`, which allocates. `bytes` may pass through a fixed buffer (4,096 bytes
// in ciborium).
by_bytes!(deserialize_byte_buf: VersionVector, VectorClock, Retired, IntervalTreeClock);

macro_rules! by_text {
    ($($type:ty),*) => {$(
        /// Uses the `Display` text in human-readable formats, and bytes otherwise.
        #[cfg_attr(docsrs, doc(cfg(feature = "serde")))]
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                if serializer.is_human_readable() {
                    serializer.collect_str(self)
                } else {
                    serializer.serialize_bytes(&self.to_bytes())
                }
            }
        }

        #[cfg_attr(docsrs, doc(cfg(feature = "serde")))]
        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let form = Form { bytes: Self::from_bytes, text: str::parse };
                if deserializer.is_human_readable() {
                    deserializer.deserialize_str(form)
                } else {
                    deserializer.deserialize_bytes(form)
                }
            }
        }
    )*};
}

by_text!(HybridStamp, UniqueStamp);

struct Hex<'a>(&'a [u8]);

impl fmt::Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

fn unhex(text: &str) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::with_capacity(text.len() / 2);
    for (index, pair) in text.as_bytes().chunks(2).enumerate() {
        let Some(byte) = hex_byte(pair) else {
            let reason = "not in lower-case hexadecimal";
            return Err(Error::Malformed { what: "a clock's text form", offset: 2 * index, reason });
        };
        bytes.push(byte);
    }
    Ok(bytes)
}

/// Refuses upper-case digits, so that each value has one text form.
fn hex_byte(pair: &[u8]) -> Option<u8> {
    let digit = |letter: u8| match letter {
        b'0'..=b'9' => Some(letter - b'0'),
        b'a'..=b'f' => Some(letter - b'a' + 10),
        _ => None,
    };
    let &[high, low] = pair else { return None };
    Some(digit(high)? << 4 | digit(low)?)
}

/// Accepts both bytes and text. serde buffers tagged, untagged and flattened types, and its buffer claims to
/// be human-readable even when it holds a binary format's bytes.
struct Form<T> {
    bytes: fn(&[u8]) -> Result<T, Error>,
    text: fn(&str) -> Result<T, Error>,
}

impl<'de, T> Visitor<'de> for Form<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the binary form, as bytes or as text")
    }

    fn visit_bytes<E: serde::de::Error>(self, bytes: &[u8]) -> Result<T, E> {
        (self.bytes)(bytes).map_err(E::custom)
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<T, E> {
        (self.text)(text).map_err(E::custom)
    }

    // A format without a type for bytes gives them as a sequence.
    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<T, A::Error> {
        let mut bytes = Vec::new();
        while let Some(byte) = sequence.next_element()? {
            if bytes.len() == BYTES_MAX {
                return Err(A::Error::custom(format_args!("encoded clock exceeds {BYTES_MAX} bytes")));
            }
            bytes.push(byte);
        }
        self.visit_bytes(&bytes)
    }
}

#[derive(Serialize)]
#[serde(rename = "DottedSet")]
struct SetOut<'a, T> {
    clock: &'a VersionVector,
    held: Vec<u64>,
    values: Vec<&'a T>,
}

#[derive(Deserialize)]
#[serde(rename = "DottedSet", bound = "T: Deserialize<'de>", deny_unknown_fields)]
struct SetIn<T> {
    clock: VersionVector,
    held: Bounded<u64>,
    values: Bounded<T>,
}

/// The clock, how many values each of its actors has, and the values.
#[cfg_attr(docsrs, doc(cfg(feature = "serde")))]
impl<T: Serialize> Serialize for DottedSet<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let held = self.held().collect();
        let values = self.values().collect();
        SetOut { clock: self.context(), held, values }.serialize(serializer)
    }
}

#[cfg_attr(docsrs, doc(cfg(feature = "serde")))]
impl<'de, T: Deserialize<'de>> Deserialize<'de> for DottedSet<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let set = SetIn::deserialize(deserializer)?;
        Self::from_parts(set.clock, &set.held.0, set.values.0).map_err(D::Error::custom)
    }
}

#[derive(Serialize)]
#[serde(rename = "CausalMessage")]
struct MessageOut<'a, T> {
    dot: Dot,
    clock: &'a VersionVector,
    payload: &'a T,
}

#[derive(Deserialize)]
#[serde(rename = "CausalMessage", deny_unknown_fields)]
struct MessageIn<T> {
    dot: Dot,
    clock: VersionVector,
    payload: T,
}

/// Dot, clock and payload.
#[cfg_attr(docsrs, doc(cfg(feature = "serde")))]
impl<T: Serialize> Serialize for CausalMessage<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        MessageOut { dot: self.dot(), clock: self.clock(), payload: &self.payload }.serialize(serializer)
    }
}

#[cfg_attr(docsrs, doc(cfg(feature = "serde")))]
impl<'de, T: Deserialize<'de>> Deserialize<'de> for CausalMessage<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let MessageIn { dot, clock, payload } = MessageIn::deserialize(deserializer)?;
        let message = Self::new(dot.actor(), clock, payload).filter(|message| message.dot() == dot);
        message.ok_or_else(|| {
            D::Error::custom(format_args!(
                "causal message's dot {dot} does not match its sender's clock entry"
            ))
        })
    }
}

/// A length-limited sequence. With zero-sized elements, a claimed length would otherwise take unbounded time.
struct Bounded<T>(Vec<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Bounded<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Elements(PhantomData))
    }
}

struct Elements<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for Elements<T> {
    type Value = Bounded<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at most {ELEMENTS_MAX} elements")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Bounded<T>, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = sequence.next_element()? {
            if elements.len() == ELEMENTS_MAX {
                return Err(A::Error::custom(format_args!("dotted set exceeds {ELEMENTS_MAX} elements")));
            }
            elements.push(element);
        }
        Ok(Bounded(elements))
    }
}

const ELEMENTS_MAX: usize = 65_535;
// The largest encoding: a vector clock with the maximum number of actors.
const BYTES_MAX: usize = 16 + 3 + 26 * ELEMENTS_MAX;
