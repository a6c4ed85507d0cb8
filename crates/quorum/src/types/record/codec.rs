//! The encoding of a record, which is both stored and sent.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_clocks::DottedSet;
use quorate_clocks::hybrid::HybridStamp;
use quorate_core::{StoreId, Time};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;
use xxhash_rust::xxh3::xxh3_64;

use super::duplicates::REPLACED_MAX;
use super::{Acceptor, Latest, Proposal, Record, Sibling, Tagged};
use crate::types::crdt::State;
use crate::types::keyspace::Manner;
use crate::types::session::Dependencies;
use crate::types::version::{Ordinal, Stamp};

impl Record {
    /// Encodes the format version, mode, body and a 4-byte checksum, which keeps a corrupt record from being
    /// merged.
    pub(crate) fn encode(&self) -> Bytes {
        let siblings = match self {
            Self::Causal(set) => set.to_bytes(encode_sibling),
            _ => Vec::new(),
        };
        let length = match self {
            Self::LastWriter(Latest { value, .. }) | Self::Register(Tagged { value, .. }) => {
                value.as_ref().map_or(0, Bytes::len)
            }
            Self::Causal(_) => siblings.len(),
            Self::Consensus(acceptor) => proposal_length(&acceptor.accepted),
            Self::Crdt(state) => state.encoded_len(),
        };
        let mut out = BytesMut::with_capacity(HEAD + length);
        let is_extended = matches!(self, Self::Crdt(_) | Self::LastWriter(Latest { expires: Some(_), .. }));
        out.put_u8(if is_extended { VERSION_EXTENDED } else { VERSION });
        out.put_u8(self.manner().to_u8());
        match self {
            Self::Causal(_) => out.put_slice(&siblings),
            Self::Crdt(state) => state.encode(&mut out),
            Self::LastWriter(latest) => {
                out.put_u64_le(latest.stamp.hybrid.as_u64());
                out.put_u128_le(latest.stamp.store.get());
                if let Some(expires) = latest.expires {
                    out.put_u64_le(expires.as_nanos());
                }
                latest.dependencies.write_to(&mut out);
                put_value(&mut out, latest.value.as_ref());
            }
            Self::Register(tagged) => {
                put_ordinal(&mut out, tagged.tag);
                out.put_u32_le(tagged.deleted);
                put_value(&mut out, tagged.value.as_ref());
            }
            Self::Consensus(acceptor) => {
                put_ordinal(&mut out, acceptor.promised);
                out.put_u8(u8::from(acceptor.is_copy));
                put_proposal(&mut out, &acceptor.accepted);
            }
        }
        let checksum = xxh3_64(&out) as u32;
        out.put_u32_le(checksum);
        out.freeze()
    }

    /// Verifies the checksum and returns the record's mode. Costs a tenth of decoding.
    pub(crate) fn check(bytes: &[u8]) -> Result<Manner, WireError> {
        let Some((body, sum)) = bytes.split_last_chunk::<4>().filter(|(body, _)| body.len() >= 2) else {
            return Err(WireError::Short);
        };
        if u32::from_le_bytes(*sum) != xxh3_64(body) as u32 {
            return Err(WireError::Field("checksum"));
        }
        match body[0] {
            VERSION => Manner::from_u8(body[1]).ok_or(WireError::Field("manner")),
            VERSION_EXTENDED => match Manner::from_u8(body[1]) {
                Some(manner @ (Manner::Causal | Manner::LastWriter)) => Ok(manner),
                _ => Err(WireError::Field("manner")),
            },
            other => Err(WireError::Version(other)),
        }
    }

    /// The timestamp of a last-writer-wins record that has passed [`check`](Self::check).
    pub(crate) fn stamp(bytes: &[u8]) -> Option<Stamp> {
        let (head, rest) = bytes.split_first_chunk::<2>()?;
        let (hybrid, rest) = rest.split_first_chunk()?;
        let (store, _) = rest.split_first_chunk()?;
        let hybrid = u64::from_le_bytes(*hybrid);
        let store = u128::from_le_bytes(*store);
        let stamp = Stamp { hybrid: HybridStamp::from_u64(hybrid), store: StoreId::new(store) };
        (head[1] == Manner::LastWriter.to_u8()).then_some(stamp)
    }

    /// Reads [`encode`](Self::encode) back. Values are slices of `bytes`.
    pub(crate) fn decode(bytes: &Bytes) -> Result<Self, WireError> {
        Self::decode_checked(bytes, Self::check(bytes)?)
    }

    /// Decodes bytes for which [`check`](Self::check) has returned `manner`.
    pub(crate) fn decode_checked(bytes: &Bytes, manner: Manner) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes.slice(2..bytes.len() - 4));
        let is_extended = bytes[0] == VERSION_EXTENDED;
        let record = match manner {
            Manner::Causal if is_extended => Self::Crdt(Box::new(State::decode(&mut reader)?)),
            Manner::Causal => {
                let rest = reader.rest();
                let set = DottedSet::from_bytes(&rest, |value| decode_sibling(rest.slice_ref(value)))
                    .map_err(|_| WireError::Field("siblings"))?;
                Self::Causal(set)
            }
            Manner::LastWriter => {
                let hybrid = HybridStamp::from_u64(reader.u64()?);
                let stamp = Stamp { hybrid, store: StoreId::new(reader.u128()?) };
                let expires = if is_extended { Some(Time::from_nanos(reader.u64()?)) } else { None };
                let dependencies = Dependencies::read_from(&mut reader)?;
                Self::LastWriter(Latest { stamp, dependencies, expires, value: read_value(&mut reader)? })
            }
            Manner::Register => {
                let tag = Ordinal::decode(&mut reader)?;
                let deleted = reader.u32()?;
                Self::Register(Tagged { tag, deleted, value: read_value(&mut reader)? })
            }
            Manner::Consensus => {
                let promised = Ordinal::decode(&mut reader)?;
                let is_copy = reader.flag("copy")?;
                Self::Consensus(Acceptor { promised, accepted: read_proposal(&mut reader)?, is_copy })
            }
        };
        reader.finish()?;
        Ok(record)
    }
}

fn encode_sibling(sibling: &Sibling, out: &mut Vec<u8>) {
    let mut bytes = BytesMut::with_capacity(HEAD + sibling.value.as_ref().map_or(0, Bytes::len));
    sibling.dependencies.write_to(&mut bytes);
    bytes.put_u64_le(sibling.write);
    put_writes(&mut bytes, &sibling.replaced);
    bytes.put_u32_le(sibling.deleted);
    put_value(&mut bytes, sibling.value.as_ref());
    out.extend_from_slice(&bytes);
}

fn decode_sibling(bytes: Bytes) -> Option<Sibling> {
    let mut reader = Reader::new(bytes);
    let dependencies = Dependencies::read_from(&mut reader).ok()?;
    let write = reader.u64().ok()?;
    let replaced = read_writes(&mut reader).ok()?;
    let deleted = reader.u32().ok()?;
    Some(Sibling { value: read_value(&mut reader).ok()?, dependencies, write, replaced, deleted })
}

/// Writes a count and the write IDs.
pub(crate) fn put_writes(out: &mut BytesMut, writes: &[u64]) {
    out.put_u8(writes.len() as u8);
    writes.iter().for_each(|write| out.put_u64_le(*write));
}

pub(crate) fn read_writes(reader: &mut Reader) -> Result<Vec<u64>, WireError> {
    let count = usize::from(reader.u8()?);
    if count > REPLACED_MAX {
        return Err(WireError::Field("number of writes"));
    }
    (0..count).map(|_| reader.u64()).collect()
}

pub(crate) fn put_ordinal(out: &mut BytesMut, ordinal: Ordinal) {
    out.put_u64_le(ordinal.counter);
    out.put_u128_le(ordinal.store.get());
}

/// Writes a presence flag and the value, which ends the record.
fn put_value(out: &mut BytesMut, value: Option<&Bytes>) {
    out.put_u8(u8::from(value.is_some()));
    if let Some(value) = value {
        out.put_slice(value);
    }
}

fn read_value(reader: &mut Reader) -> Result<Option<Bytes>, WireError> {
    let is_some = reader.flag("value")?;
    let rest = reader.rest();
    match (is_some, rest.is_empty()) {
        (true, _) => Ok(Some(rest)),
        (false, true) => Ok(None),
        (false, false) => Err(WireError::Trailing),
    }
}

/// Writes the ballot, the lineage and the value, which ends the record.
pub(crate) fn put_proposal(out: &mut BytesMut, proposal: &Proposal) {
    out.reserve(proposal_length(proposal));
    put_ordinal(out, proposal.ballot);
    out.put_u8(u8::from(proposal.is_cut));
    out.put_u8(proposal.lineage.len() as u8);
    for change in &proposal.lineage {
        put_ordinal(out, *change);
    }
    put_value(out, proposal.value.as_ref());
}

fn proposal_length(proposal: &Proposal) -> usize {
    ORDINAL_BYTES * (1 + proposal.lineage.len()) + 3 + proposal.value.as_ref().map_or(0, Bytes::len)
}

pub(crate) fn read_proposal(reader: &mut Reader) -> Result<Proposal, WireError> {
    let ballot = Ordinal::decode(reader)?;
    let is_cut = reader.flag("lineage")?;
    let count = usize::from(reader.u8()?);
    if count > Proposal::LINEAGE_MAX {
        return Err(WireError::Field("lineage"));
    }
    let mut lineage: Vec<Ordinal> = Vec::with_capacity(count);
    for _ in 0..count {
        let change = Ordinal::decode(reader)?;
        if lineage.last().is_some_and(|last| *last >= change) || (change > ballot && ballot != Ordinal::ZERO)
        {
            return Err(WireError::Field("lineage"));
        }
        lineage.push(change);
    }
    Ok(Proposal { ballot, value: read_value(reader)?, lineage, is_cut })
}

const VERSION: u8 = 1;
/// A set, map or counter, or a value with a time to live.
const VERSION_EXTENDED: u8 = 2;
const ORDINAL_BYTES: usize = 24;
/// The usual size of a record without its value.
const HEAD: usize = 64;
