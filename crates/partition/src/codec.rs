//! An encoding is a byte that names the type, a byte with the format version, and little-endian fields.

use quorate_core::wire;

use crate::Error;

pub(crate) type Reader<'a> = wire::Reader<&'a [u8], Error>;

pub(crate) struct Writer(Vec<u8>);

impl Writer {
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
    let mut writer = Writer(vec![kind, VERSION]);
    write(&mut writer);
    writer.0
}

pub(crate) fn decode<T>(
    kind: u8,
    bytes: &[u8],
    read: impl FnOnce(&mut Reader<'_>) -> Result<T, Error>,
) -> Result<T, Error> {
    let mut reader = Reader::new(bytes);
    check(reader.u8()? == kind, "type")?;
    match reader.u8()? {
        VERSION => {}
        other => return Err(Error::FormatVersion(other)),
    }
    let value = read(&mut reader)?;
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

/// Adds `encode` and `decode` to a type that has `write` and `read`.
macro_rules! encoding {
    ($type:ty, $kind:literal) => {
        impl $type {
            /// Encodes the value in a versioned format that is the same on all platforms. It has no checksum.
            pub fn encode(&self) -> Vec<u8> {
                $crate::codec::encode($kind, |writer| self.write(writer))
            }

            /// Decodes and validates the result of [`encode`](Self::encode).
            ///
            /// # Errors
            ///
            /// [`Error::FormatVersion`] for another format version, [`Error::Decode`] for malformed bytes, or the
            /// error for the invariant that the value would violate.
            pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
                $crate::codec::decode($kind, bytes, Self::read)
            }
        }
    };
}
pub(crate) use encoding;

const VERSION: u8 = 1;
