//! serde support for the IDs.

use core::fmt;
use core::marker::PhantomData;

use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{BootId, ClusterId, NodeId, StoreId};

struct IdVisitor<T>(PhantomData<T>);

/// Serializes as a `u64`.
impl Serialize for NodeId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(self.get())
    }
}

/// Human-readable formats also accept a string, as in a map key.
impl<'de> Deserialize<'de> for NodeId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            deserializer.deserialize_any(IdVisitor::<Self>(PhantomData))
        } else {
            u64::deserialize(deserializer).map(Self::new)
        }
    }
}

impl Visitor<'_> for IdVisitor<NodeId> {
    type Value = NodeId;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(NodeId::EXPECTED)
    }

    fn visit_u64<E: Error>(self, id: u64) -> Result<NodeId, E> {
        Ok(NodeId::new(id))
    }

    fn visit_i64<E: Error>(self, id: i64) -> Result<NodeId, E> {
        u64::try_from(id).map(NodeId::new).map_err(|_| E::invalid_value(Unexpected::Signed(id), &self))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<NodeId, E> {
        text.parse().map_err(|_| E::invalid_value(Unexpected::Str(text), &self))
    }
}

// Not numbers: random IDs exceed the integers of TOML and JavaScript, and a format that infers types would
// read the digits `10` as ten.
macro_rules! hexadecimal {
    ($($name:ident($int:ty)),*) => {$(
        /// Serializes as the `Display` text in human-readable formats, and as big-endian bytes in others.
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                if serializer.is_human_readable() {
                    serializer.collect_str(self)
                } else {
                    serializer.serialize_bytes(&self.get().to_be_bytes())
                }
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                if deserializer.is_human_readable() {
                    deserializer.deserialize_str(IdVisitor::<Self>(PhantomData))
                } else {
                    deserializer.deserialize_bytes(IdVisitor::<Self>(PhantomData))
                }
            }
        }

        impl Visitor<'_> for IdVisitor<$name> {
            type Value = $name;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "a string with {}", $name::EXPECTED)
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<$name, E> {
                text.parse().map_err(|_| E::invalid_value(Unexpected::Str(text), &self))
            }

            fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<$name, E> {
                let wrong = |_| E::invalid_length(bytes.len(), &concat!("the bytes of a ", stringify!($int)));
                bytes.try_into().map(<$int>::from_be_bytes).map($name::new).map_err(wrong)
            }
        }
    )*};
}

hexadecimal!(ClusterId(u64), BootId(u64), StoreId(u128));
