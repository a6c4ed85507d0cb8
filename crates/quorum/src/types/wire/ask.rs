//! The encoding of a coordinator's request to a replica.

use bytes::{BufMut, BytesMut};
use quorate_clocks::VersionVector;
use quorate_core::{NodeId, StoreId};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::{Reader, ReaderExt};

use super::writer::Writer;
use crate::types::message::Ask;
use crate::types::record::{put_ordinal, put_writes, read_writes};
use crate::types::session::Dependencies;
use crate::types::version::Ordinal;

pub(super) fn encode<'a>(ask: &'a Ask, writer: &mut Writer<'a>) {
    writer.head.put_u8(match ask {
        Ask::Read => 1,
        Ask::Digest => 2,
        Ask::Tag => 3,
        Ask::Write { .. } => 4,
        Ask::Mint { .. } => 5,
        Ask::Prepare { .. } => 6,
        Ask::Accept { .. } => 7,
        Ask::Hint { .. } => 8,
        Ask::Purge { .. } => 9,
    });
    match ask {
        Ask::Read | Ask::Digest | Ask::Tag => {}
        Ask::Write { record } => writer.bytes(record),
        Ask::Mint { context, writes, value, dependencies, is_doubled } => {
            writer.head.put_u8(u8::from(*is_doubled));
            put_vector(writer.head, context);
            put_writes(writer.head, writes);
            dependencies.write_to(writer.head);
            writer.optional(value.as_ref());
        }
        Ask::Prepare { ballot } => put_ordinal(writer.head, *ballot),
        Ask::Accept { proposal, promise } => {
            put_ordinal(writer.head, promise.unwrap_or(Ordinal::ZERO));
            writer.bytes(proposal);
        }
        Ask::Hint { owner, record } => {
            writer.head.put_u64_le(owner.get());
            writer.bytes(record);
        }
        Ask::Purge { digest } => writer.head.put_u128_le(*digest),
    }
}

/// An [`Ask`] without its payload, which follows the key's bytes.
pub(super) struct Fields {
    ask: Head,
    length: Option<usize>,
}

enum Head {
    Plain(Ask),
    Write,
    Mint { is_doubled: bool, context: VersionVector, writes: Vec<u64>, dependencies: Dependencies },
    Accept(Option<Ordinal>),
    Hint(NodeId),
}

impl Fields {
    pub(super) fn read(reader: &mut Reader) -> Result<Self, WireError> {
        let plain = |ask| Ok(Self { ask: Head::Plain(ask), length: None });
        let (ask, length) = match reader.u8()? {
            1 => return plain(Ask::Read),
            2 => return plain(Ask::Digest),
            3 => return plain(Ask::Tag),
            4 => (Head::Write, Some(reader.length()?)),
            5 => {
                let is_doubled = reader.flag("doubled")?;
                let context = read_vector(reader)?;
                let writes = read_writes(reader)?;
                let dependencies = Dependencies::read_from(reader)?;
                (Head::Mint { is_doubled, context, writes, dependencies }, reader.optional_length()?)
            }
            6 => return plain(Ask::Prepare { ballot: Ordinal::decode(reader)? }),
            7 => {
                let promise = Ordinal::decode(reader)?;
                (Head::Accept((promise != Ordinal::ZERO).then_some(promise)), Some(reader.length()?))
            }
            8 => (Head::Hint(NodeId::new(reader.u64()?)), Some(reader.length()?)),
            9 => return plain(Ask::Purge { digest: reader.u128()? }),
            _ => return Err(WireError::Field("request")),
        };
        Ok(Self { ask, length })
    }

    pub(super) fn finish(self, reader: &mut Reader) -> Result<Ask, WireError> {
        let value = reader.optional_bytes(self.length)?;
        let bytes = || value.clone().ok_or(WireError::Short);
        Ok(match self.ask {
            Head::Plain(ask) => ask,
            Head::Write => Ask::Write { record: bytes()? },
            Head::Mint { is_doubled, context, writes, dependencies } => {
                Ask::Mint { context: Box::new(context), writes, value, dependencies, is_doubled }
            }
            Head::Accept(promise) => Ask::Accept { proposal: bytes()?, promise },
            Head::Hint(owner) => Ask::Hint { owner, record: bytes()? },
        })
    }
}

/// Writes a count, then each store ID and its counter.
fn put_vector(head: &mut BytesMut, vector: &VersionVector) {
    head.put_u16_le(vector.len() as u16);
    for (store, count) in vector.iter() {
        head.put_u128_le(store.get());
        head.put_u64_le(count);
    }
}

fn read_vector(reader: &mut Reader) -> Result<VersionVector, WireError> {
    let count = usize::from(reader.u16()?);
    let count = reader.room_for(count, 24)?;
    let mut counts: Vec<(StoreId, u64)> = Vec::with_capacity(count);
    for _ in 0..count {
        let entry = (StoreId::new(reader.u128()?), reader.u64()?);
        if entry.1 == 0 || counts.last().is_some_and(|last| last.0 >= entry.0) {
            return Err(WireError::Field("context"));
        }
        counts.push(entry);
    }
    VersionVector::from_counts(counts).map_err(|_| WireError::Field("context"))
}
