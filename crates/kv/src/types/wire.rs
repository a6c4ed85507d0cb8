//! The binary encoding of commands, stored records and calls. The design page has the rules.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::internal::Scratch;
use quorate_core::internal::write_varint;
use quorate_core::wire::{self, Buffer, Error};
pub(crate) use quorate_core::{wire_enum, wire_struct};
use quorate_raft::feed::Keys;

pub(crate) type Reader = wire::Reader<Bytes>;
/// Reads a record in place, without a `Bytes` that owns it.
pub(crate) type SliceReader<'a> = wire::Reader<&'a [u8]>;

pub(crate) trait Wire: Sized {
    fn write(&self, out: &mut Vec<u8>);
    fn read(reader: &mut Reader) -> Result<Self, Error>;
}

/// Encodes a value after the format's version.
pub(crate) fn encode(value: &impl Wire) -> Bytes {
    encode_with(|out| value.write(out)).into_bytes()
}

pub(crate) fn encode_with(write: impl FnOnce(&mut Vec<u8>)) -> Scratch {
    let mut out = Scratch::default();
    out.push(VERSION);
    write(&mut out);
    out
}

pub(crate) fn decode<T: Wire>(bytes: Bytes) -> Result<T, Error> {
    decode_with(bytes, T::read)
}

pub(crate) fn decode_with<B: Buffer, T>(
    bytes: B,
    read: impl FnOnce(&mut wire::Reader<B>) -> Result<T, Error>,
) -> Result<T, Error> {
    let mut reader = wire::Reader::new(bytes);
    if reader.u8()? != VERSION {
        return Err(Error::Field("format version"));
    }
    let value = read(&mut reader)?;
    reader.finish()?;
    Ok(value)
}

/// Encoded values, each after its length. They are decoded only where they are used.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Packed(pub(crate) Bytes);

impl Packed {
    /// It ends before an item that is cut short.
    pub(crate) fn items(self) -> impl Iterator<Item = Bytes> {
        let mut reader = Reader::new(self.0);
        std::iter::from_fn(move || Bytes::read(&mut reader).ok()).fuse()
    }

    /// It ends before an item that does not decode.
    pub(crate) fn values<T: Wire>(self) -> impl Iterator<Item = T> {
        self.items().map_while(|item| decode(item).ok())
    }

    pub(crate) fn push(value: &impl Wire, out: &mut Vec<u8>) {
        write_bytes(&encode_with(|out| value.write(out)), out);
    }
}

impl Wire for Packed {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
    }

    fn read(reader: &mut Reader) -> Result<Self, Error> {
        Bytes::read(reader).map(Self)
    }
}

impl Wire for u64 {
    fn write(&self, out: &mut Vec<u8>) {
        write_varint(*self, |byte| out.push(byte));
    }

    fn read(reader: &mut Reader) -> Result<Self, Error> {
        reader.varint()
    }
}

impl Wire for bool {
    fn write(&self, out: &mut Vec<u8>) {
        out.push((*self).into());
    }

    fn read(reader: &mut Reader) -> Result<Self, Error> {
        reader.flag("flag")
    }
}

impl Wire for Duration {
    fn write(&self, out: &mut Vec<u8>) {
        u64::try_from(self.as_nanos()).unwrap_or(u64::MAX).write(out);
    }

    fn read(reader: &mut Reader) -> Result<Self, Error> {
        reader.varint().map(Self::from_nanos)
    }
}

impl Wire for Bytes {
    fn write(&self, out: &mut Vec<u8>) {
        write_bytes(self, out);
    }

    fn read(reader: &mut Reader) -> Result<Self, Error> {
        let length = count(reader)?;
        reader.bytes(length)
    }
}

impl Wire for String {
    fn write(&self, out: &mut Vec<u8>) {
        write_bytes(self.as_bytes(), out);
    }

    fn read(reader: &mut Reader) -> Result<Self, Error> {
        Self::from_utf8(Bytes::read(reader)?.into()).map_err(|_| Error::Field("text"))
    }
}

impl Wire for Keys {
    fn write(&self, out: &mut Vec<u8>) {
        write_bytes(self.start(), out);
        self.end().is_some().write(out);
        if let Some(end) = self.end() {
            write_bytes(end, out);
        }
    }

    fn read(reader: &mut Reader) -> Result<Self, Error> {
        let (start, end) = <(Bytes, Option<Bytes>)>::read(reader)?;
        Ok(end.map_or_else(|| Self::starting_at(&start), |end| Self::range(&start, end)))
    }
}

impl<T: Wire> Wire for Option<T> {
    fn write(&self, out: &mut Vec<u8>) {
        self.is_some().write(out);
        if let Some(value) = self {
            value.write(out);
        }
    }

    fn read(reader: &mut Reader) -> Result<Self, Error> {
        reader.optional(T::read)
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn write(&self, out: &mut Vec<u8>) {
        (self.len() as u64).write(out);
        self.iter().for_each(|item| item.write(out));
    }

    fn read(reader: &mut Reader) -> Result<Self, Error> {
        let count = count(reader)?;
        // An item takes more memory than input, so a large count allocates only as its items are read.
        let mut items = Self::with_capacity(count.min(128));
        for _ in 0..count {
            items.push(T::read(reader)?);
        }
        Ok(items)
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
    }

    fn read(reader: &mut Reader) -> Result<Self, Error> {
        Ok((A::read(reader)?, B::read(reader)?))
    }
}

pub(crate) fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    (bytes.len() as u64).write(out);
    out.extend_from_slice(bytes);
}

fn count(reader: &mut Reader) -> Result<usize, Error> {
    let count = usize::try_from(reader.varint()?).map_err(|_| Error::Short)?;
    reader.room_for(count, 1)
}

const VERSION: u8 = 1;
