//! An encoding is a byte that names the type, a byte with the format version, and little-endian fields. A
//! value is written in version 1 unless it needs version 2.

use quorate_core::wire;

use crate::Error;

pub(crate) type Reader<'a> = wire::Reader<&'a [u8], Error>;

pub(crate) struct Writer(Vec<u8>);

impl Writer {
    /// Marks the encoding as version 2.
    pub(crate) fn extended(&mut self) -> &mut Self {
        self.0[1] = 2;
        self
    }

    pub(crate) fn is_extended(&self) -> bool {
        self.0[1] == 2
    }

    pub(crate) fn u8(&mut self, value: u8) -> &mut Self {
        self.0.push(value);
        self
    }

    pub(crate) fn u32(&mut self, value: u32) -> &mut Self {
        self.0.extend(value.to_le_bytes());
        self
    }

    pub(crate) fn u64(&mut self, value: u64) -> &mut Self {
        self.0.extend(value.to_le_bytes());
        self
    }

    pub(crate) fn count(&mut self, count: usize) -> &mut Self {
        self.u32(u32::try_from(count).expect("no list in memory has 2^32 items"))
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.count(bytes.len()).0.extend(bytes);
        self
    }
}

pub(crate) fn encode(kind: u8, write: impl FnOnce(&mut Writer)) -> Vec<u8> {
    let mut writer = Writer(vec![kind, 1]);
    write(&mut writer);
    writer.0
}

/// `extend` runs after `read`, with a flag that says whether the fields of version 2 follow.
pub(crate) fn decode<T>(
    kind: u8,
    bytes: &[u8],
    read: impl FnOnce(&mut Reader<'_>) -> Result<T, Error>,
    extend: impl FnOnce(&mut T, &mut Reader<'_>, bool) -> Result<(), Error>,
) -> Result<T, Error> {
    let mut reader = Reader::new(bytes);
    check(reader.u8()? == kind, "type")?;
    let is_extended = match reader.u8()? {
        version @ 1..=2 => version == 2,
        other => return Err(Error::FormatVersion(other)),
    };
    let mut value = read(&mut reader)?;
    extend(&mut value, &mut reader, is_extended)?;
    reader.finish()?;
    Ok(value)
}

pub(crate) fn bytes<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], Error> {
    let length = reader.count(1)?;
    reader.bytes(length)
}

/// Reads a version, epoch or ID. The bound lets later increments go unchecked.
pub(crate) fn counter(reader: &mut Reader<'_>, field: &'static str) -> Result<u64, Error> {
    let value = reader.u64()?;
    check(value < 1 << 63, field).map(|()| value)
}

pub(crate) fn check(valid: bool, field: &'static str) -> Result<(), Error> {
    if valid { Ok(()) } else { Err(invalid(field)) }
}

pub(crate) fn invalid(field: &'static str) -> Error {
    wire::Error::Field(field).into()
}

/// Adds `encode`, `decode` and serde to a type that has `write` and `read`.
macro_rules! encoding {
    ($type:ty, $kind:literal) => {
        $crate::codec::encoding!($type, $kind, |_, _, _| Ok(()), Self::encode);
    };
    ($type:ty, $kind:literal, $extend:expr, $serialize:expr) => {
        impl $type {
            /// Encodes the value in a versioned format that is the same on all platforms. It has no checksum.
            pub fn encode(&self) -> Vec<u8> {
                $crate::codec::encode($kind, |writer| self.write(writer))
            }

            /// Decodes and validates the result of [`encode`](Self::encode).
            ///
            /// # Errors
            ///
            /// [`Error::FormatVersion`] for another format version, [`Error::Decode`] for malformed bytes, or
            /// the error for the invariant that the value would violate.
            pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
                $crate::codec::decode($kind, bytes, Self::read, $extend)
            }
        }

        /// Serializes as bytes, in the type's own versioned format.
        #[cfg(feature = "serde")]
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_bytes(&$serialize(self))
            }
        }

        #[cfg(feature = "serde")]
        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                Self::decode(&bytes::Bytes::deserialize(deserializer)?).map_err(serde::de::Error::custom)
            }
        }
    };
}
pub(crate) use encoding;
